//! Many Egresses, each with a Pod of its own: 40, or 1,000 in a soak.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant, SystemTime};

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::frame::Content;
use holdfast_e2e::lab::host::{Host, MANY, NODES, PARTNER, V4, mac, of_many};
use holdfast_e2e::lab::route::Route;
use holdfast_e2e::lab::wait::until;
use holdfast_test_support::soak;
use serde_json::json;

/// An Egress and its Pod, which have the same name.
struct Pair {
    name: String,
    pod: IpAddr,
    source: IpAddr,
}

impl Pair {
    fn new(number: u32) -> Pair {
        let source = IpAddr::V4(Ipv4Addr::from_bits(
            Ipv4Addr::new(10, 88, 204, 0).to_bits() + number,
        ));
        Pair {
            name: format!("many-{number}"),
            pod: of_many(number),
            source,
        }
    }
}

pub fn many_egresses_rest_and_fail_over(lab: &mut Lab) {
    // No Node hosts more than 255 addresses (R11.2), so four Nodes have room for all and three have
    // not.
    let (count, capacity) = if soak() { (1000, 255) } else { (40, 11) };
    lab.objects.set_capacities(Some(capacity));
    let pairs: Vec<Pair> = (1..=count).map(Pair::new).collect();
    lab.objects
        .create_pool("many", "10.88.204.1", "10.88.207.254", None);
    let mut made = 0;
    for some in pairs.chunks(100) {
        for Pair { name, pod, source } in some {
            lab.objects.create_pod(name, MANY, &[*pod]);
            lab.objects.create_egress_with(
                name,
                &[name],
                json!({"externalIPPool": "many", "egressIP": source}),
            );
        }
        made += some.len();
        until(
            "all are realised",
            || lab.replicas.carriers().len(),
            |realised| *realised == made,
        );
    }
    for pair in &pairs {
        until(
            "its status is written",
            || lab.objects.assignment(&pair.name).0,
            |node| !node.is_empty(),
        );
    }
    println!(
        "{count} Egresses at rest take of one core: {}",
        load_at_rest(lab)
    );

    let room = 3 * capacity;
    let (victim, lost, staying) = fullest_node(lab, &pairs);
    let moving = room - staying.len();
    let took = fail_over(lab, victim, &lost, moving);
    println!(
        "a Node with {} of {count} addresses was lost, and {moving} had room: {took:.2?}",
        lost.len()
    );

    let (victim, lost, staying) = fullest_node(lab, &pairs);
    for pair in &staying[..pairs.len() - room] {
        lab.objects.delete(Kind::Egress, &pair.name);
    }
    until(
        "there is room",
        || lab.replicas.carriers().len(),
        |realised| *realised == room,
    );
    let took = fail_over(lab, victim, &lost, lost.len());
    println!(
        "a Node with {} of {room} addresses was lost, and all had room: {took:.2?}",
        lost.len()
    );
}

/// Among the Nodes without these Pods, the one that hosts most. Also returns its pairs, and the
/// others.
fn fullest_node<'a>(lab: &Lab, pairs: &'a [Pair]) -> (u8, Vec<&'a Pair>, Vec<&'a Pair>) {
    let carriers = until(
        "all are realised",
        || lab.replicas.carriers(),
        |realised| realised.len() == pairs.len(),
    );
    let carried = |node: &u8| carriers.values().filter(|it| *it == node).count();
    let node = [1, 3, 4]
        .into_iter()
        .max_by_key(carried)
        .expect("there are three");
    let (its, others) = pairs.iter().partition(|it| carriers[&it.source] == node);
    (node, its, others)
}

/// Loses a Node, and returns how long it takes until `moving` of its addresses flow again. The rest
/// have no room, and wait until the Node is back.
fn fail_over(lab: &mut Lab, victim: u8, lost: &[&Pair], moving: usize) -> Duration {
    let route = Route::to(MANY, Host::Outside, PARTNER[V4]);
    let routes: Vec<Route> = lost
        .iter()
        .map(|it| Route {
            binds: it.pod,
            ..route
        })
        .collect();
    let sources: Vec<IpAddr> = lost.iter().map(|it| it.source).collect();
    let flows = Flows::start(&routes, Duration::from_millis(100));
    until(
        "each Pod has its source",
        || flows.sources(),
        |seen| *seen == sources,
    );
    let began = SystemTime::now();
    let cut = Cut::off_the_lan(victim);
    lab.agent(victim).kill();
    let firsts = || {
        let mut firsts = BTreeMap::new();
        for frame in lab
            .observer
            .since(began)
            .iter()
            .filter(|it| it.content == Content::Udp && it.mac != mac(victim))
        {
            firsts.entry(frame.source).or_insert(frame.at);
        }
        firsts
    };
    let firsts = until(
        "the addresses that have room flow again",
        firsts,
        |firsts| firsts.len() == moving,
    );
    cut.mend();
    lab.revive();
    flows.expect_answers();
    assert_eq!(flows.sources(), sources);
    firsts
        .into_values()
        .max()
        .expect("some have moved")
        .duration_since(began)
        .unwrap_or_default()
}

/// What the agents and the leader use while nothing but renewals happens.
fn load_at_rest(lab: &mut Lab) -> String {
    let group = &lab.replicas.group;
    let mut processes = vec![(
        "leader".to_owned(),
        group.replicas[group.leader()]
            .as_ref()
            .expect("it runs")
            .id(),
    )];
    processes
        .extend(NODES.map(|node| (Host::Node(node).to_string(), lab.agent(node).process().id())));
    let before: Vec<Duration> = processes.iter().map(|(_, id)| cpu_time(*id)).collect();
    let began = Instant::now();
    lab.observer.watch(if soak() { 2000 } else { 400 });
    let shares = processes.iter().zip(before).map(|((name, id), before)| {
        format!(
            "{name} {:.1} %",
            100.0
                * cpu_time(*id)
                    .saturating_sub(before)
                    .div_duration_f64(began.elapsed())
        )
    });
    shares.collect::<Vec<_>>().join(", ")
}

/// The sum of `utime` and `stime`, as proc(5) calls them.
fn cpu_time(process: u32) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).expect("it runs");
    let fields = stat.rsplit_once(") ").expect("it has a name").1.split(' ');
    let ticks: u64 = fields
        .skip(11)
        .take(2)
        .map(|it| it.parse::<u64>().expect("a number"))
        .sum();
    Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second())
}
