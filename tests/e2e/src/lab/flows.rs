//! Background traffic.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use super::host::Host;
use super::route::Route;
use super::ticker::Ticker;
use super::wait::until;

/// Sends numbered datagrams there and back. Each route has one flow that lasts, and begins a new
/// one now and then, because NAT treats the two differently.
pub struct Flows(Ticker<State>);

struct State {
    flows: Vec<Flow>,
    pause: Duration,
    sent: u64,
}

struct Flow {
    route: Route,
    client: UdpSocket,
    server: UdpSocket,
    destination: SocketAddr,
    /// How many datagrams have come back, and the highest number among them.
    returned: u64,
    highest: u64,
    /// The most datagrams in a row that have not.
    longest_gap: u64,
    /// The source that the server saw last, and all that it saw.
    source: Option<IpAddr>,
    all_sources: BTreeSet<IpAddr>,
}

impl Flows {
    pub const PAUSE: Duration = Duration::from_millis(20);

    /// Starts flows of both families that must never leave under another source than an egress IP.
    pub fn to_partner(pods: &[Host]) -> Flows {
        Flows::start(&Route::to_partner(pods), Flows::PAUSE)
    }

    pub fn start(routes: &[Route], pause: Duration) -> Flows {
        let flows = routes.iter().copied().map(Flow::new).collect();
        Flows(Ticker::start(
            State {
                flows,
                pause,
                sent: 0,
            },
            |state| {
                state.sent += 1;
                for flow in &mut state.flows {
                    flow.exchange(state.sent);
                }
                state.pause
            },
        ))
    }

    /// Waits until each flow has got a datagram back that was sent after this call.
    #[track_caller]
    pub fn expect_answers(&self) {
        let sent = self.0.state().sent;
        until(
            "no flow is stuck",
            || self.each(|it| (it.highest <= sent).then_some(it.route)),
            Vec::is_empty,
        );
    }

    /// Asserts that every datagram so far has come back.
    #[track_caller]
    pub fn expect_no_loss(&self) {
        self.expect_answers();
        let lost = self
            .each(|it| (it.returned < it.highest).then(|| (it.route, it.highest - it.returned)));
        assert!(lost.is_empty(), "so many datagrams were lost: {lost:#?}");
    }

    /// The source that the server saw last, for each flow of which it has seen anything.
    pub fn sources(&self) -> Vec<IpAddr> {
        self.each(|it| it.source)
    }

    /// Every source that a server has seen.
    pub fn all_sources(&self) -> BTreeSet<IpAddr> {
        self.each(|it| Some(it.all_sources.clone()))
            .into_iter()
            .flatten()
            .collect()
    }

    /// The longest time for which a flow has lost all datagrams, among the gaps that have ended.
    pub fn longest_gap(&self) -> Duration {
        let gap = self.each(|it| Some(it.longest_gap)).into_iter().max();
        self.0.state().pause * u32::try_from(gap.unwrap_or(0)).unwrap_or(u32::MAX)
    }

    fn each<T>(&self, look: impl Fn(&Flow) -> Option<T>) -> Vec<T> {
        self.0.state().flows.iter().filter_map(look).collect()
    }
}

impl Flow {
    fn new(route: Route) -> Flow {
        let [client, server] = route.udp_sockets(0).expect("two sockets");
        client
            .set_nonblocking(true)
            .and(server.set_nonblocking(true))
            .expect("they need not block");
        let destination = SocketAddr::new(
            route.dials.ip(),
            server.local_addr().expect("it is bound").port(),
        );
        let (returned, highest, longest_gap, source, all_sources) = Default::default();
        Flow {
            route,
            client,
            server,
            destination,
            returned,
            highest,
            longest_gap,
            source,
            all_sources,
        }
    }

    /// A datagram that cannot be sent counts as lost.
    fn exchange(&mut self, number: u64) {
        let mut buffer = number.to_be_bytes();
        drop(self.client.send_to(&buffer, self.destination));
        if number.is_multiple_of(10) {
            let unused_port = u16::try_from(10_000 + number / 10 % 20_000).expect("it fits");
            drop(
                self.client
                    .send_to(&buffer, (self.destination.ip(), unused_port)),
            );
        }
        while let Ok((_, source)) = self.server.recv_from(&mut buffer) {
            self.source = Some(source.ip());
            self.all_sources.insert(source.ip());
            drop(self.server.send_to(&buffer, source));
        }
        while self.client.recv(&mut buffer).is_ok() {
            self.returned += 1;
            let number = u64::from_be_bytes(buffer);
            self.longest_gap = self
                .longest_gap
                .max(number.saturating_sub(self.highest + 1));
            self.highest = self.highest.max(number);
        }
    }
}
