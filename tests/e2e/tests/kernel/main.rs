//! The Egress gateway on a distribution's kernel: VLANs, bonds, and modules that load on demand or
//! not at all.
//!
//! The control plane and most Pods stay outside the VM, in a lab of the Egress tier.

mod cgroup_v2;
mod floating;
mod guest;
mod vm;

use std::net::{IpAddr, UdpSocket};
use std::process::ExitCode;
use std::time::Duration;

use holdfast_e2e::case;
use holdfast_e2e::harness::{self, Kind};
use holdfast_e2e::lab::host::Host::{Outside, Pod, Router};
use holdfast_e2e::lab::host::{MAIN, V4, ip};
use holdfast_e2e::lab::objects::{POOLS, applied_to};
use holdfast_e2e::lab::route::Route;
use holdfast_e2e::lab::wait::{extend_patience, until};
use holdfast_e2e::lan::{self, Case, Suite};
use serde_json::json;

use self::guest::{Guest, USER_NAMESPACES};

fn main() -> ExitCode {
    // Under emulation, one pass of an agent can take over a minute if it has to load modules.
    extend_patience(Duration::from_mins(2));

    let cases: &[Case<Guest>] = &[
        case!(a_missing_module_is_reported_and_loaded_once_it_is_there),
        case!(a_flowtable_on_a_pods_link_is_reported),
        case!(vlans_and_bonds_carry_traffic_and_are_fenced),
        case!(floating::both_directions_use_the_vlan_of_its_pool),
    ];
    let node: &[Case<cgroup_v2::Site>] =
        &[case!(async cgroup_v2::a_node_runs_a_pod_within_its_limits)];

    lan::main(vec![
        Suite::new("kernel", cases),
        Suite::new(USER_NAMESPACES, &cases[2..]).alone(),
        Suite::new("node", node).alone(),
    ])
}

/// Waits until the outside host sees the guest's Pod under this source. `None` stands for no packet
/// in half a second.
#[track_caller]
fn expect_source_of_guest_pod(guest: &mut Guest, source: Option<IpAddr>) {
    let server = Outside
        .enter(|| UdpSocket::bind("203.0.113.1:7"))
        .expect("the port is free");
    server
        .set_read_timeout(Some(Duration::from_millis(500)))
        .expect("Linux has it");
    let send = || {
        guest.shell("nsenter --net=/run/netns/pod6a bash -c 'echo > /dev/udp/203.0.113.1/7'");
        server.recv_from(&mut [0]).ok().map(|(_, seen)| seen.ip())
    };

    let what = format!("pod6a sends from {source:?}");
    until(&what, send, |seen| *seen == source);
}

fn a_missing_module_is_reported_and_loaded_once_it_is_there(guest: &mut Guest) {
    let pod = Pod(6, 'a');
    let objects = &guest.lab.objects;
    objects.create_pod("pod6a", pod, &pod.addresses()[..1]);
    objects.confine(&POOLS[..1], Some("node1"));
    objects.confine(&POOLS[1..], Some("node6"));
    objects.create_egress_with(
        "main",
        &[pod],
        json!({"externalIPPool": POOLS[0], "egressIP": MAIN[V4]}),
    );
    objects.create_egress_with(
        "hosted",
        &[Pod(1, 'a')],
        json!({"externalIPPool": POOLS[1]}),
    );
    objects.expect_fault("main", "AgentMissing");
    guest.shell(
        "mkdir -p /run/modprobe.d
         for it in nft_reject_inet vxlan; do echo install $it /bin/false > /run/modprobe.d/$it.conf; done",
    );
    guest.start_agent(6, "failed to program");
    guest
        .lab
        .objects
        .expect_denied("main", &["nft_reject_inet"]);
    let message = guest.lab.objects.expect_fault("main", "NoRules");
    println!("{message}");
    guest
        .lab
        .objects
        .expect_unassigned("hosted", "nft_reject_inet");
    let explained = guest.lab.replicas.holdfast("explain default/pod6a");
    assert!(
        explained.contains("has not confirmed") && !explained.contains("dropped"),
        "{explained}"
    );
    expect_source_of_guest_pod(guest, Some(pod.addresses()[V4]));

    guest.shell("rm /run/modprobe.d/nft_reject_inet.conf");
    guest.lab.objects.expect_denied("main", &["VXLAN"]);
    expect_source_of_guest_pod(guest, None);
    guest.shell("rm /run/modprobe.d/vxlan.conf");
    expect_source_of_guest_pod(guest, Some(MAIN[V4]));
    guest.lab.objects.expect_assigned("hosted", 6);
    guest.shell(
        message
            .split('`')
            .nth(1)
            .expect("the message has a command"),
    );
}

fn a_flowtable_on_a_pods_link_is_reported(guest: &mut Guest) {
    let pod = Pod(6, 'a');
    guest
        .lab
        .objects
        .create_pod("pod6a", pod, &pod.addresses()[..1]);
    guest.lab.objects.confine(&POOLS, Some("node1"));
    guest.lab.objects.create_egress("main", &[pod], MAIN);
    guest.start_agent(6, "accepted");
    expect_source_of_guest_pod(guest, Some(MAIN[V4]));

    guest.shell("ip netns exec node6 nft 'table inet fast { flowtable pods { hook ingress priority 0; devices = { pod6a }; }; }'");
    guest.expect_warning(6, "the flowtable fast/pods");
    guest.shell("ip netns exec node6 nft delete table inet fast");
}

/// Each Egress with its IP, and a route that takes it. The first Pod uses two VLANs.
fn declare_egresses(guest: &Guest) -> [(&'static str, IpAddr, Route); 4] {
    let all = [
        (
            "v30",
            "172.31.30.10",
            Some(("172.31.30.1", 24, 30)),
            Pod(1, 'a'),
            "203.0.113.1",
            "0.0.0.0/0",
        ),
        (
            "v30-six",
            "fd31:30::10",
            Some(("fd31:30::1", 64, 30)),
            Pod(1, 'a'),
            "2001:db8::1",
            "::/0",
        ),
        (
            "v31",
            "172.31.31.10",
            Some(("172.31.31.1", 24, 31)),
            Pod(1, 'a'),
            "203.0.113.2",
            "203.0.113.2/32",
        ),
        (
            "untagged",
            "10.88.60.1",
            None,
            Pod(2, 'a'),
            "203.0.113.1",
            "0.0.0.0/0",
        ),
    ];
    all.map(|(name, address, subnet, pod, server, destinations)| {
        let subnet =
            subnet.map(|(gateway, length, vlan)| json!({"gateway": gateway, "prefixLength": length, "vlan": vlan}));
        guest.lab.objects.create_pool(name, address, address, subnet);
        guest.confine_pool(name);
        let pods = if name == "v30" { vec![pod, Pod(6, 'a')] } else { vec![pod] };
        let mut egress = harness::egress(name, &json!({"externalIPPool": name, "appliedTo": applied_to(&pods)}));
        egress["metadata"]["annotations"] = json!({"holdfast.dev/destinations": destinations});
        guest.lab.objects.create(Kind::Egress, &egress);
        (name, ip(address), Route::to(pod, Outside, ip(server)))
    })
}

fn list_vlan_links(guest: &mut Guest, node: u8) -> String {
    guest.shell(&format!(
        "ip -netns node{node} -brief link show type vlan | cut -d' ' -f1 | sort | xargs"
    ))
}

fn vlans_and_bonds_carry_traffic_and_are_fenced(guest: &mut Guest) {
    guest
        .lab
        .objects
        .create_pod("pod6a", Pod(6, 'a'), &Pod(6, 'a').addresses()[..1]);
    let egresses = declare_egresses(guest);
    let expect_traffic = |guest: &Guest, node: u8| {
        for (name, address, route) in egresses {
            guest.lab.objects.expect_assigned(name, node);
            route.expect_source(address);
        }
    };
    guest.start_agent(6, "hosting egress IPs");
    expect_traffic(guest, 6);
    expect_source_of_guest_pod(guest, Some(egresses[0].1));
    assert_eq!(
        list_vlan_links(guest, 6),
        "veth-hf.30@bond0 veth-hf.31@bond0"
    );
    let connections = egresses.map(|(.., route)| route.connect());
    guest.shell("ip link set node6-eth0 down");
    for connection in &connections {
        connection.upload(20_000);
    }

    // The agent changes nothing on the administrator's link, but names the setting.
    guest.shell("ip -netns node7 link add bond0.31 link bond0 up type vlan id 31");
    guest.start_agent(7, "accepted");
    let warning = guest.expect_warning(7, "rp_filter");
    let setting = warning.rsplit(' ').next().expect("it has words");
    guest.shell(&format!("nsenter --net=/run/netns/node7 sysctl {setting}"));
    assert_eq!(list_vlan_links(guest, 7), "bond0.31@bond0 veth-hf.30@bond0");

    let expect_fence = |guest: &mut Guest, node: u8| {
        let answered = || {
            egresses
                .iter()
                .filter(|(_, address, _)| Route::to(Outside, Router, *address).ping().is_ok())
                .count()
        };
        until("every IP answers", answered, |count| {
            *count == egresses.len()
        });
        guest.stop_agent(node, "KILL");
        guest.lab.replicas.expect_session(node, "none");
        assert_eq!(
            [(); 3].map(|()| answered()),
            [0; 3],
            "node{node} has no lease"
        );
        expect_source_of_guest_pod(guest, None);
        let listed = guest.shell(&format!("ip -netns node{node} address"));
        assert!(
            egresses
                .iter()
                .all(|(_, address, _)| listed.contains(&address.to_string())),
            "{listed}"
        );
    };
    guest.lab.replicas.holdfast("drain node7");
    expect_fence(guest, 6);
    guest.lab.replicas.holdfast("undrain node7");
    // Without an agent, node6 cannot follow the move.
    guest
        .lab
        .objects
        .expect_denied("v30", &["Pods on Node node6 have no way out"]);
    guest.lab.objects.delete(Kind::Pod, "pod6a");
    expect_traffic(guest, 7);
    for connection in &connections {
        connection.download(20_000);
    }
    expect_fence(guest, 7);

    guest.start_agent(7, "accepted");
    guest.lab.objects.patch(
        Kind::ExternalIpPool,
        "v31",
        &json!({"spec": {"subnetInfo": {"vlan": 32}}}),
    );
    guest.expect_warning(7, "allow VLAN 32");
    guest.lab.objects.expect_denied("v31", &["allow VLAN 32"]);
    guest.lab.objects.delete(Kind::Egress, "v31");
    guest.lab.objects.delete(Kind::ExternalIpPool, "v31");
    until(
        "the unused link is removed",
        || list_vlan_links(guest, 7),
        |it| it == "bond0.31@bond0 veth-hf.30@bond0",
    );
    guest.stop_agent(7, "TERM");
    guest.clean_up(7);
    assert_eq!(list_vlan_links(guest, 7), "bond0.31@bond0");
}
