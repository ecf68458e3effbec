//! Other programs that change a Node's network configuration, simulated by scripts.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{Node, Pod};
use holdfast_e2e::lab::host::{MAIN, NODES, OTHERS, SELECTED, V4, V6};
use holdfast_e2e::lab::nftables::FLUSH;
use holdfast_e2e::lab::route::{Route, expect_sources, expect_usual_sources};
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::lab::{Lab, uplink};

/// The promise is 200 ms. This has slack for a busy machine, and is too short for a periodic check.
const REPAIR: Duration = Duration::from_millis(1_500);

enum Habit {
    /// On all Nodes it marks the Pods' packets, sets sysctls, and adds an `ip rule` for its mark.
    Marks {
        mark: u32,
        sysctls: &'static [(&'static str, u8)],
        rule: Option<&'static str>,
    },
    /// It runs a script on these Nodes, one at a time. The agent counts a repair with this label.
    Deletes {
        script: &'static str,
        nodes: &'static [u8],
        what: &'static str,
    },
    RecreatesUplink(u8),
}

const SRC_VALID_MARK: &[(&str, u8)] = &[
    ("ipv4/conf/all/src_valid_mark", 1),
    ("ipv4/conf/all/rp_filter", 1),
];
const DELETE_RULES: &str = "for family in -4 -6; do ip $family rule flush protocol 76; done";
const DELETE_ROUTES: &str =
    "for family in -4 -6; do ip $family route flush table all protocol 76; done";
const DELETE_ADDRESSES: &str =
    "ip address delete 10.88.200.1/32 dev eth0; ip address delete fd88::e:1/128 dev eth0";

/// node2 is the Egress Node.
const NEIGHBOURS: [(&str, Habit); 13] = [
    (
        "Calico with WireGuard",
        Habit::Marks {
            mark: 0x0010_0000,
            sysctls: SRC_VALID_MARK,
            rule: Some("priority 99 not fwmark 0x100000/0x100000 lookup 1"),
        },
    ),
    (
        "Cilium with the cluster ID 1",
        Habit::Marks {
            mark: 0x1234_0f01,
            sysctls: &[("ipv4/conf/all/rp_filter", 0)],
            rule: Some("priority 9 fwmark 0x200/0xf00 lookup 2004"),
        },
    ),
    (
        "Cilium with the cluster ID 125",
        Habit::Marks {
            mark: 0x7d,
            sysctls: &[],
            rule: None,
        },
    ),
    // These are the agent's neutral mark, and the one that it routes into the tunnel.
    (
        "Cilium with the cluster ID 126",
        Habit::Marks {
            mark: 0x7e,
            sysctls: &[],
            rule: None,
        },
    ),
    (
        "Cilium with the cluster ID 127",
        Habit::Marks {
            mark: 0x7f,
            sysctls: SRC_VALID_MARK,
            rule: None,
        },
    ),
    (
        "kube-vip",
        Habit::Marks {
            mark: 0x40,
            sysctls: &[],
            rule: None,
        },
    ),
    (
        "Tailscale",
        Habit::Marks {
            mark: 0x0004_0000,
            sysctls: SRC_VALID_MARK,
            rule: Some("priority 5210 fwmark 0x80000/0xff0000 lookup main"),
        },
    ),
    (
        "firewalld flushes the ruleset",
        Habit::Deletes {
            script: FLUSH,
            nodes: &[1, 2, 3],
            what: "tables",
        },
    ),
    (
        "systemd-networkd deletes foreign rules",
        Habit::Deletes {
            script: DELETE_RULES,
            nodes: &[1, 2],
            what: "routes",
        },
    ),
    (
        "systemd-networkd deletes foreign routes",
        Habit::Deletes {
            script: DELETE_ROUTES,
            nodes: &[2, 4],
            what: "routes",
        },
    ),
    (
        "NetworkManager deletes foreign addresses",
        Habit::Deletes {
            script: DELETE_ADDRESSES,
            nodes: &[2],
            what: "addresses",
        },
    ),
    (
        "NetworkManager re-creates the uplink",
        Habit::RecreatesUplink(2),
    ),
    (
        "systemd-networkd re-creates the uplink of a bridge",
        Habit::RecreatesUplink(3),
    ),
];

pub fn their_marks_change_nothing_and_their_damage_is_repaired(lab: &mut Lab) {
    lab.main_egress_on(2);
    for (neighbour, habit) in NEIGHBOURS {
        println!("{neighbour}");
        match habit {
            Habit::Marks {
                mark,
                sysctls,
                rule,
            } => {
                for node in NODES.map(Node) {
                    for (name, value) in sysctls {
                        lab.set_sysctl(node, name, *value);
                    }
                    if let Some(rule) = rule {
                        lab.change(
                            node,
                            &format!("ip rule add {rule}"),
                            &format!("ip rule delete {rule}"),
                        );
                    }
                }
                check_marks(lab, mark);
                // This fails if the agent has deleted a rule that is not its own.
                lab.undo_changes();
            }
            Habit::Deletes {
                script,
                nodes,
                what,
            } => {
                for node in nodes {
                    check_repair(lab, *node, script, what);
                }
            }
            Habit::RecreatesUplink(node) => check_new_uplink(lab, node),
        }
        lab.judge();
    }
}

/// All traffic takes the way that it would without the mark, and keeps the mark.
fn check_marks(lab: &mut Lab, mark: u32) {
    let between = |pod| {
        OTHERS
            .into_iter()
            .flat_map(move |to| [V4, V6].map(|family| Route::new(pod, to, family)))
    };
    let within: Vec<(Route, IpAddr)> = SELECTED
        .into_iter()
        .flat_map(between)
        .map(|it| (it, it.connect().source))
        .collect();
    let table = format!(
        "nft --file - <<< 'table inet neighbour {{
            counter marked {{ }}
            counter changed {{ }}
            chain mark-packets {{
                type filter hook prerouting priority mangle
                meta l4proto {{ tcp, udp }} ct original proto-dst 7 meta mark set {mark}
            }}
            chain check-packets {{
                type filter hook postrouting priority 300
                meta iif > 0 meta l4proto {{ tcp, udp }} ct original proto-dst 7 jump compare
            }}
            chain compare {{
                counter name marked
                meta mark != {mark} counter name changed
            }}
        }}'"
    );
    for node in NODES.map(Node) {
        lab.change(node, &table, "nft delete table inet neighbour");
    }
    let flows = Flows::to_partner(&SELECTED);
    expect_sources(&SELECTED, MAIN);
    expect_usual_sources(&OTHERS);
    for (route, source) in within {
        route.expect_source(source);
    }
    flows.expect_answers();
    for node in NODES.map(Node) {
        let is_zero = |name| {
            node.shell(&format!("nft list counter inet neighbour {name}"))
                .contains("packets 0 ")
        };
        assert!(!is_zero("marked"), "{node} has marked no packet");
        assert!(is_zero("changed"), "{node} has changed the mark {mark:#x}");
    }
}

fn check_repair(lab: &mut Lab, node: u8, script: &str, what: &str) {
    let flows = Flows::to_partner(&SELECTED);
    let placed = lab.replicas.placements();
    flows.expect_answers();
    let repairs = lab.agent(node).count("egress_repairs", what);
    Node(node).shell(script);
    let damaged = SystemTime::now();
    until(
        "the repair is counted",
        || lab.agent(node).count("egress_repairs", what),
        |it| *it > repairs,
    );
    flows.expect_answers();
    until(
        "all flows have an egress IP",
        || flows.sources(),
        |all| all.iter().all(|it| MAIN.contains(it)),
    );
    let took = damaged.elapsed().unwrap_or_default();
    println!("  node{node} passed traffic again within {took:.0?}");
    assert!(took < REPAIR, "the repair on node{node} took {took:?}");
    expect_sources(&SELECTED, MAIN);
    excuse_leaks(lab, damaged);
    assert_eq!(lab.replicas.placements(), placed);
    assert!(
        lab.agent(node)
            .log()
            .iter()
            .any(|line| line.contains("restored kernel")),
        "node{node} has not logged it"
    );
}

/// Until a repair, packets leave as they would without a gateway. Asserts that none did so later.
#[track_caller]
pub fn excuse_leaks(lab: &Lab, damaged: SystemTime) {
    // Each flow begins a new one in this time.
    lab.observer.watch_for(11 * Flows::PAUSE);
    let late = lab
        .observer
        .take_leaks()
        .into_iter()
        .find(|it| it.at > damaged + REPAIR);
    assert!(
        late.is_none(),
        "a packet left with a wrong source long after {damaged:?}: {late:?}"
    );
}

/// Some kernels keep a netdev chain when its link is deleted, but without a hook.
fn check_new_uplink(lab: &mut Lab, node: u8) {
    lab.replicas.move_to("main", &MAIN, node);
    uplink::recreate(node);
    lab.expect_sessions();
    lab.expect_working_links();
    lab.replicas.move_to("main", &MAIN, node);
    expect_sources(&SELECTED, MAIN);
    let _flows = Flows::to_partner(&[Pod(node, 'a')]);
    lab.agent(node).kill();
    lab.expect_takeover(node);
    assert!(
        !Node(node).egress_addresses().is_empty(),
        "only the fence keeps the Node silent"
    );
    lab.revive();
}
