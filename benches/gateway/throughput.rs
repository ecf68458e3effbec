//! TCP throughput and new connections a second through the agents' tunnel, beside a bare VXLAN link
//! with one SNAT rule. The same for a Pod that no Egress selects, beside one on a Node without an
//! agent.
//!
//! The two take short turns, so that the machine's other load affects both alike. The reference has
//! Nodes of its own on the same LAN, because on the agents' Nodes it would pass their rules too.
//! Links are veths, so CPU is the only limit.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Once;
use std::time::{Duration, Instant};

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::{Host, MAIN, MANY, V4, ip, of_many};
use holdfast_e2e::lab::route::Route;
use holdfast_e2e::lab::wait::{PATIENCE, until};
use holdfast_test_support::ROOT;
use rustix::net::sockopt::set_socket_linger;
use serde_json::json;

const POD: Host = Host::Pod(2, 'a');
const BARE_POD: Host = Host::Pod(6, 'a');
/// Its traffic does not pass the router, where the lab's observer would capture it.
pub const SERVER: Host = Host::Neighbour;
const TURN: Duration = Duration::from_millis(100);
/// New connections go to this many ports, so that neither side runs out of source ports.
const LISTENERS: usize = 64;
/// What the lab's four Nodes can host, less a few. Further Egresses select their Pods, and have no
/// Node.
const HOSTED_MAX: u32 = 1000;

/// A client, and the source that the server must see.
type Client = (Host, IpAddr);
/// Takes one turn, and returns its rate.
type Turn = fn(Client, &[TcpListener]) -> f64;

pub fn run(lab: &mut Lab, quick: bool) -> Vec<(String, String)> {
    let (egresses, turns) = if quick { (50, 25) } else { (5000, 75) };
    add_bare_nodes();
    for node in [1, 2, 6, 7] {
        // Closed connections must not fill the conntrack table.
        lab.set_sysctl(
            Host::Node(node),
            "netfilter/nf_conntrack_tcp_timeout_close",
            1,
        );
    }
    lab.main_egress_on(1);
    let unselected = [
        (Host::Pod(2, 'b'), ip("10.88.2.1")),
        (Host::Pod(6, 'b'), ip("10.88.6.1")),
    ];
    let mut rows = compare(
        "of a Pod that no Egress selects ÷ the same without an agent",
        unselected,
        turns,
    );
    rows.extend(compare_tunnels("1 Egress", turns));
    add_egresses(lab, egresses - 1);
    rows.extend(compare_tunnels(&format!("{egresses} Egresses"), turns));
    add_destinations(lab);
    rows.extend(compare_tunnels(
        &format!("{egresses} Egresses, and 100 destinations for the Pod"),
        turns,
    ));
    rows
}

/// Adds the Nodes without an agent, unless an earlier part has.
pub fn add_bare_nodes() {
    static ADDED: Once = Once::new();
    ADDED.call_once(|| {
        Host::Router.shell(&format!("'{ROOT}/benches/gateway/bare'"));
    });
}

/// Each has a Pod of its own on the measured Pod's Node.
fn add_egresses(lab: &Lab, count: u32) {
    lab.objects.set_capacities(Some(255));
    lab.objects
        .create_pool("many", "10.88.204.1", "10.88.223.254", None);
    for number in 1..=count {
        let name = format!("many-{number}");
        lab.objects.create_pod(&name, MANY, &[of_many(number)]);
        lab.objects
            .create_egress_with(&name, &[&name], json!({"externalIPPool": "many"}));
        if number.is_multiple_of(250) || number == count {
            expect_in_kernel(&format!(
                "nft list set inet holdfast selected4 | grep -Fw {}",
                of_many(number)
            ));
            let hosted = usize::try_from(number.min(HOSTED_MAX)).expect("it is small");
            until(
                "the Nodes host their IPs",
                || lab.replicas.carriers().len(),
                |found| *found >= hosted,
            );
        }
    }
}

fn add_destinations(lab: &Lab) {
    let others = (1..100).map(|third| IpAddr::V4(Ipv4Addr::new(198, 18, third, 1)));
    let cidrs: Vec<_> = others
        .chain([SERVER.addresses()[V4]])
        .map(|it| format!("{it}/32"))
        .collect();
    let annotations = json!({"holdfast.dev/destinations": cidrs.join(",")});
    lab.objects.patch(
        Kind::Egress,
        "main",
        &json!({"metadata": {"annotations": annotations}}),
    );
    expect_in_kernel("nft list map inet holdfast pods4 | grep 'goto pods-'");
}

/// Waits until a search in the rules of the measured Pod's Node prints something.
fn expect_in_kernel(search: &str) {
    until(
        search,
        || Host::Node(2).shell(&format!("{search} || true")),
        |found| !found.is_empty(),
    );
}

fn compare_tunnels(case: &str, turns: usize) -> Vec<(String, String)> {
    let clients = [(POD, MAIN[V4]), (BARE_POD, ip("10.88.7.2"))];
    compare(
        &format!("through the tunnel ÷ a bare VXLAN link with one SNAT rule, {case}"),
        clients,
        turns,
    )
}

fn compare(case: &str, clients: [Client; 2], turns: usize) -> Vec<(String, String)> {
    for (pod, source) in clients {
        Route::new(pod, SERVER, V4).expect_source(source);
    }
    let listen = |_| TcpListener::bind((SERVER.addresses()[V4], 0)).expect("a free port");
    let listeners: Vec<_> = SERVER.enter(|| (0..LISTENERS).map(listen).collect());
    let measures: [(&str, &str, usize, Turn); 2] = [
        ("TCP throughput", "Gbit/s", 1, gigabits),
        ("New connections a second", "a second", 0, connections),
    ];
    let rows = measures.map(|(what, unit, digits, turn)| {
        let rates: Vec<_> = (0..turns)
            .map(|_| clients.map(|client| turn(client, &listeners)))
            .collect();
        let [ours, bare] = [0, 1].map(|at| median(rates.iter().map(|it| it[at])));
        let ratio = median(rates.iter().map(|it| it[0] / it[1]));
        (
            format!("{what} {case}"),
            format!("{ratio:.2} ({ours:.digits$} and {bare:.digits$} {unit})"),
        )
    });
    rows.into()
}

pub fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Returns the client's end and the server's. The caller is in the client's namespace.
fn connect(listener: &TcpListener, source: IpAddr) -> (TcpStream, TcpStream) {
    let address: SocketAddr = listener.local_addr().expect("it is bound");
    let client = TcpStream::connect_timeout(&address, PATIENCE).expect("the server is reachable");
    let (server, seen) = listener.accept().expect("the client has connected");
    assert_eq!(seen.ip(), source, "the connection took another path");
    (client, server)
}

/// One connection, on which the client sends.
fn gigabits((pod, source): Client, listeners: &[TcpListener]) -> f64 {
    let (client, server) = pod.enter(|| connect(&listeners[0], source));
    measure_gigabits(client, server)
}

/// Sends from one end of a connection to the other for one turn.
pub fn measure_gigabits(mut sender: TcpStream, mut receiver: TcpStream) -> f64 {
    const BLOCK: u32 = 128 << 10;

    // A reset would discard the data that is under way.
    set_socket_linger(&sender, None).expect("Linux has it");

    let began = Instant::now();
    let mut blocks = 0u32;
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let block = vec![0; BLOCK as usize];
            while began.elapsed() < TURN {
                sender.write_all(&block).expect("the receiver reads");
            }
        });
        let mut block = vec![0; BLOCK as usize];
        while receiver.read_exact(&mut block).is_ok() {
            blocks += 1;
        }
    });
    f64::from(blocks) * f64::from(BLOCK) * 8e-9 / began.elapsed().as_secs_f64()
}

/// One connection after the other, each a handshake and a reset.
fn connections((pod, source): Client, listeners: &[TcpListener]) -> f64 {
    pod.enter(|| {
        let began = Instant::now();
        let mut count = 0u32;
        for listener in listeners
            .iter()
            .cycle()
            .take_while(|_| began.elapsed() < TURN)
        {
            let (client, _server) = connect(listener, source);
            set_socket_linger(&client, Some(Duration::ZERO)).expect("Linux has it");
            drop(client);
            count += 1;
        }
        f64::from(count) / began.elapsed().as_secs_f64()
    })
}
