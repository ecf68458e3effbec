//! What happens to open connections when their egress IP moves.

use std::io::{self, ErrorKind, Read, Write};
use std::time::{Duration, Instant, SystemTime};

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::frame::Content;
use holdfast_e2e::lab::host::Host::{Neighbour, Pod};
use holdfast_e2e::lab::host::{MAIN, SELECTED, V4, V6};
use holdfast_e2e::lab::route::{Connection, Route, expect_sources};
use holdfast_e2e::lab::ticker::Ticker;
use holdfast_e2e::lab::wait::until;

const MILLISECOND: Duration = Duration::from_millis(1);

/// A download of 10 MB/s.
struct Stream {
    connection: Connection,
    buffer: Vec<u8>,
    began: Instant,
    sent: usize,
    received: usize,
    last_arrival: Instant,
    longest_gap: Duration,
}

impl Stream {
    fn start(route: Route) -> Ticker<Stream> {
        let connection = route.connect();
        connection
            .client
            .set_nonblocking(true)
            .and(connection.server.set_nonblocking(true))
            .expect("they need not block");
        let began = Instant::now();
        let buffer = vec![0; 1 << 18];
        let longest_gap = Duration::ZERO;
        let stream = Stream {
            connection,
            buffer,
            began,
            sent: 0,
            received: 0,
            last_arrival: began,
            longest_gap,
        };
        Ticker::start(stream, Stream::tick)
    }

    fn tick(&mut self) -> Duration {
        let bytes = |done: io::Result<usize>| match done {
            Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
            done => done.expect("the stream survives"),
        };
        let due =
            10 * usize::try_from(self.began.elapsed().as_micros()).expect("it fits") - self.sent;
        self.sent += bytes(
            self.connection
                .server
                .write(&self.buffer[..due.min(self.buffer.len())]),
        );
        let arrived = bytes(self.connection.client.read(&mut self.buffer));
        if arrived > 0 {
            self.received += arrived;
            self.longest_gap = self.longest_gap.max(self.last_arrival.elapsed());
            self.last_arrival = Instant::now();
        }
        MILLISECOND
    }
}

#[track_caller]
fn expect_progress(stream: &Ticker<Stream>) {
    let goal = stream.state().sent + 3_000_000;
    until(
        "the stream goes on",
        || stream.state().received,
        |received| *received > goal,
    );
}

/// The idle connections are those of Pods on the drained Node, on the next one, and elsewhere.
pub fn all_survive_a_drain(lab: &mut Lab) {
    lab.main_egress_on(2);
    let routes = Route::to_partner(&SELECTED);
    let idle: Vec<Connection> = routes
        .iter()
        .cycle()
        .take(100)
        .map(|route| route.connect())
        .collect();
    // This Pod's Node gets no address, so it is the last to learn of the move.
    let far = Route::to_partner(&[Pod(3, 'a')])[V4];
    let stream = Stream::start(far);
    let datagrams = Flows::start(&[far], MILLISECOND);
    lab.observer.ask_every(MILLISECOND);
    expect_progress(&stream);

    let began = SystemTime::now();
    stream.state().longest_gap = Duration::ZERO;
    lab.replicas.holdfast("drain node2");
    lab.replicas.expect_realised(&MAIN, |carrier| carrier != 2);
    expect_progress(&stream);
    datagrams.expect_answers();
    let of_stream = stream.state().longest_gap;
    drop(stream);
    drop(datagrams);

    let frames = lab.observer.since(began);
    let [of_udp, of_arp] = [Content::Udp, Content::Claim].map(|content| {
        let seen: Vec<_> = frames
            .iter()
            .filter(|it| it.source == MAIN[V4] && it.content == content)
            .collect();
        seen.windows(2)
            .filter_map(|pair| pair[1].at.duration_since(pair[0].at).ok())
            .max()
            .unwrap_or_default()
    });
    println!(
        "longest gaps: TCP at 10 MB/s {of_stream:.0?}, UDP each ms {of_udp:.0?}, ARP each ms {of_arp:.0?}"
    );
    println!("the addresses went to {:?}", lab.replicas.carriers());
    for (number, connection) in idle.iter().enumerate() {
        if number < 50 {
            connection.download(1);
        }
        connection.upload(1);
        connection.download(1);
    }
}

/// The agent is stopped after it has changed its tables, while conntrack still has the connection.
pub fn a_former_egress_node_forwards_no_reply(lab: &mut Lab) {
    lab.main_egress_on(2);
    let mut connection = Route::to_partner(&[Pod(1, 'a')])[V4].connect();
    lab.agent(2).stop_at("unmapped");
    lab.objects.confine(&["four"], Some("nobody"));
    lab.agent(2).expect_stopped();
    connection
        .server
        .write_all(b"late")
        .and(connection.client.set_nonblocking(true))
        .expect("it is open");
    lab.observer.watch(10);
    lab.agent(2).process().go_on();
    assert_eq!(
        connection
            .client
            .read(&mut [0; 4])
            .map_err(|error| error.kind()),
        Err(ErrorKind::WouldBlock)
    );
}

/// The server speaks first, so the next Node knows a connection only if the Pod was tickled.
///
/// Failure mode: "A Node dies".
pub fn those_of_other_nodes_survive_a_power_cut(lab: &mut Lab) {
    lab.main_egress_on(2);
    let pods = [Pod(1, 'a'), Pod(3, 'a'), Pod(4, 'a')];
    let idle: Vec<Connection> = Route::to_partner(&pods)
        .into_iter()
        .map(Route::connect)
        .collect();
    Cut::off_the_lan(2);
    lab.agent(2).kill();
    lab.expect_takeover(2);
    expect_sources(&pods, MAIN);
    for connection in &idle {
        connection.download(1);
        connection.upload(1);
    }
}

/// The bridge of node4 has conntrack see these connections, although they are none of the Egress.
pub fn those_of_a_bridged_pod_within_its_lan_are_left_alone(lab: &mut Lab) {
    lab.main_egress_on(2);
    let on_lan = [V4, V6].map(|family| Route::new(Pod(4, 'a'), Neighbour, family).connect());
    lab.replicas.move_to("main", &MAIN, 4);
    expect_sources(&[Pod(4, 'a')], MAIN);
    lab.agent(4).expect_renewals(1);
    for connection in &on_lan {
        connection.upload(1);
        connection.download(1);
    }
}
