//! The speaker against a scripted router on loopback. The Egress tier has real routers.

use std::io::{Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::time::Duration;

use holdfast_api::v1::BgpConfig;
use holdfast_api::v1::bgp_config::Peer;
use netgauze_bgp_pkt::BgpMessage;
use netgauze_bgp_pkt::capabilities::BgpCapability;

use super::Speaker;
use super::messages::{self, Capabilities, Received, med_for_epoch};
use super::peering::Peering;

const PATIENCE: Duration = Duration::from_secs(30);
const UPDATE: u8 = 2;
const NOTIFICATION: u8 = 3;
const KEEPALIVE: u8 = 4;
const ROUTE_REFRESH: u8 = 5;
const END_OF_RIB: &str = "0000 0000";
/// 192.0.2.1/32 with the epoch 7: `ORIGIN`, `AS_PATH`, `NEXT_HOP` and MED.
const ROUTE: &str =
    "0000 001b 40010100 4002060201fa56ea01 4003047f000001 800404fffffff6 20c0000201";

fn hex(text: &str) -> Vec<u8> {
    let digits = text.replace(' ', "");
    (0..digits.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap())
        .collect()
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn config(address: &str, port: u16, local_asn: u32, asn: u32) -> BgpConfig {
    let peer = Peer {
        address: address.to_owned(),
        port: port.into(),
        asn,
        ttl: 1,
        ..Peer::default()
    };
    BgpConfig {
        policy: "racks".to_owned(),
        local_asn,
        router_id: "10.0.0.1".to_owned(),
        peers: vec![peer],
    }
}

fn peering(config: &BgpConfig) -> Peering {
    Peering::new(config, &config.peers[0]).unwrap()
}

fn body(message: &BgpMessage) -> Vec<u8> {
    let mut bytes = Vec::new();
    messages::write_message(&mut bytes, message);
    bytes.split_off(19)
}

/// A speaker that announces [`ROUTE`] to a router in AS 65001.
fn start() -> (Speaker, TcpListener) {
    let speaker = Speaker::start().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    rustix::net::sockopt::set_socket_timeout(
        &listener,
        rustix::net::sockopt::Timeout::Recv,
        Some(PATIENCE),
    )
    .unwrap();
    speaker.configure(config(
        "127.0.0.1",
        listener.local_addr().unwrap().port(),
        4_200_000_001,
        65_001,
    ));
    speaker.announce_routes([(ip("192.0.2.1"), 7), (ip("2001:db8::1"), 7)].into());
    (speaker, listener)
}

#[track_caller]
fn expect_error(speaker: &Speaker, words: &str) {
    let (sender, changes) = mpsc::channel();
    speaker.on_change(move || sender.send(()).unwrap_or_default());
    while !speaker
        .peer_statuses()
        .iter()
        .any(|peer| peer.error.contains(words))
    {
        assert!(
            changes.recv_timeout(PATIENCE).is_ok(),
            "{:?}",
            speaker.peer_statuses()
        );
    }
}

struct Router {
    stream: TcpStream,
    /// The restart time in the speaker's OPEN, in seconds.
    restart_time: u16,
}

impl Router {
    /// Accepts a connection, and answers its OPEN.
    fn accept(listener: &TcpListener, asn: u32) -> Router {
        let mut router = Router {
            stream: listener.accept().unwrap().0,
            restart_time: 0,
        };
        router.stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let Ok(BgpMessage::Open(open)) = messages::parse(&router.read().unwrap()) else {
            panic!("no OPEN")
        };
        assert_eq!(
            (open.my_as(), open.my_asn4(), open.hold_time()),
            (23_456, 4_200_000_001, 3)
        );
        for capability in open.capabilities() {
            if let BgpCapability::GracefulRestartCapability(restart) = capability {
                assert!(
                    !restart.graceful_notification(),
                    "routes would outlast the hold time"
                );
                router.restart_time = restart.time();
            }
        }
        let own = peering(&config("127.0.0.1", 179, asn, 4_200_000_001));
        router.send(1, &body(&messages::build_open(&own, false, PATIENCE)));
        router
    }

    fn establish(listener: &TcpListener) -> Router {
        let mut router = Router::accept(listener, 65_001);
        router.send(KEEPALIVE, &[]);
        router.expect(UPDATE, ROUTE);
        router.expect(UPDATE, END_OF_RIB);
        router
    }

    fn send(&mut self, kind: u8, body: &[u8]) {
        let length = u16::try_from(19 + body.len()).unwrap().to_be_bytes();
        let parts: [&[u8]; 4] = [&[0xff; 16], &length, &[kind], body];
        self.stream.write_all(&parts.concat()).unwrap();
    }

    /// The next message other than a KEEPALIVE. `None` at the end of the connection.
    fn read(&mut self) -> Option<Vec<u8>> {
        loop {
            let mut message = vec![0; 19];
            self.stream.read_exact(&mut message).ok()?;
            message.resize(u16::from_be_bytes([message[16], message[17]]).into(), 0);
            self.stream.read_exact(&mut message[19..]).unwrap();
            if message[18] != KEEPALIVE {
                return Some(message);
            }
        }
    }

    #[track_caller]
    fn expect(&mut self, kind: u8, body: &str) {
        assert_eq!(self.read().unwrap()[18..], [vec![kind], hex(body)].concat());
    }
}

#[test]
fn routes_follow_the_placements_and_a_stop_withdraws_them() {
    let (speaker, listener) = start();
    let mut router = Router::establish(&listener);
    let status = &speaker.peer_statuses()[0];
    assert_eq!(
        (status.state.as_str(), status.ipv4, status.ipv6),
        ("Established", true, false)
    );
    router.send(UPDATE, b"not a route");
    router.send(ROUTE_REFRESH, &hex("0001 00 01"));
    router.expect(UPDATE, ROUTE);
    speaker.announce_routes([(ip("192.0.2.1"), 8)].into());
    router.expect(UPDATE, &ROUTE.replace("fffffff6", "fffffff5"));
    speaker.announce_routes([].into());
    router.expect(UPDATE, "0005 20c0000201 0000");
    speaker.stop(None);
    router.expect(NOTIFICATION, "06 02");
}

#[test]
fn only_a_planned_restart_has_a_long_restart_time() {
    let (speaker, listener) = start();
    let mut usual = Router::establish(&listener);
    let stopping = std::thread::spawn(move || speaker.stop(Some(Duration::from_secs(50))));
    assert_eq!(usual.read(), None);
    let mut last = Router::establish(&listener);
    assert_eq!(last.read(), None);
    assert_eq!((usual.restart_time, last.restart_time), (3, 50));
    stopping.join().unwrap();
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_failed_session_reports_its_error_and_reconnects() {
    let (speaker, listener) = start();
    Router::accept(&listener, 65_002).expect(NOTIFICATION, "02 02");
    expect_error(
        &speaker,
        "the router has ASN 65002, but the BGPPolicy says 65001",
    );
    let mut router = Router::establish(&listener);
    router.send(NOTIFICATION, &hex("06 01"));
    expect_error(
        &speaker,
        "NOTIFICATION: CeaseError, MaximumNumberOfPrefixesReached",
    );
    Router::establish(&listener).expect(NOTIFICATION, "04 00");
    expect_error(&speaker, "the hold timer expired");
    let mut router = Router::establish(&listener);
    speaker.configure(BgpConfig::default());
    router.expect(NOTIFICATION, "06 06");
}

#[test]
fn a_peer_that_keeps_failing_keeps_its_status() {
    let (speaker, listener) = start();
    Router::accept(&listener, 65_002).expect(NOTIFICATION, "02 02");
    expect_error(&speaker, "the router has ASN 65002");
    let _retry = Router::accept(&listener, 65_001);
    assert_eq!(speaker.peer_statuses()[0].state, "Idle");
}

#[test]
fn a_router_that_demands_a_longer_hold_time_is_explained() {
    let mut notification = [vec![0xff; 16], hex("0017 03 02 06 0003")].concat();
    let error = messages::take_message(&mut notification).err().unwrap();
    assert!(
        error
            .to_string()
            .contains("lower the router's minimum hold time"),
        "{error}"
    );
}

#[test]
fn a_hold_time_below_three_seconds_is_refused() {
    let own = peering(&config("127.0.0.1", 179, 1, 1));
    for hold_seconds in 0..5 {
        let open = messages::build_open(
            &Peering {
                hold_seconds,
                ..own.clone()
            },
            false,
            PATIENCE,
        );
        let BgpMessage::Open(open) = open else {
            panic!("no OPEN")
        };
        assert_eq!(
            messages::validate_open(&own, &open).is_ok(),
            hold_seconds >= 3,
            "{hold_seconds}"
        );
    }
}

#[test]
fn an_invalid_peer_names_its_field() {
    let speaker = Speaker::start().unwrap();
    let mut long = config("127.0.0.1", 179, 1, 2);
    long.peers[0].password = vec![b'x'; 81];
    speaker.configure(long);
    expect_error(
        &speaker,
        "the password is 81 bytes long, but must be at most 80",
    );
    speaker.configure(config("tor", 179, 1, 2));
    expect_error(&speaker, "address is \"tor\", but must be an IP address");
}

#[test]
fn updates_suit_the_family_and_the_router() {
    let route = |local_asn, four_octet_as, next_hop: &str, address: &str| {
        let peering = peering(&config(next_hop, 179, local_asn, 65_001));
        let offered = Capabilities {
            four_octet_as,
            ..Capabilities::default()
        };
        body(
            &messages::build_announcement(&peering, offered, ip(next_hop), ip(address), 7).unwrap(),
        )
    };
    let internal = "0000 003e 40010100 400200 800404fffffff6 40050400000064 \
        800e26 0002 01 10 fd000000000000000000000000000001 00 80 20010db8000000000000000000000001";
    assert_eq!(route(65_001, true, "fd00::1", "2001:db8::1"), hex(internal));
    let two_octets = "0000 0022 40010100 40020402015ba0 4003040a000001 800404fffffff6 c011060201fa56ea01 20c0000201";
    assert_eq!(
        route(4_200_000_001, false, "10.0.0.1", "192.0.2.1"),
        hex(two_octets)
    );
    assert_eq!(
        body(&messages::build_end_of_rib(&peering(&config(
            "fd00::1", 179, 1, 2
        )))),
        hex("0000 0006 800f03 0002 01")
    );
}

#[test]
fn a_newer_epoch_has_a_lower_med_beyond_32_bits_too() {
    for epoch in [0, 1 << 31, 1 << 32, 1 << 40] {
        assert!(med_for_epoch(epoch + 1) < med_for_epoch(epoch), "{epoch}");
    }
}

#[test]
fn a_message_is_taken_only_when_whole_and_of_a_legal_length() {
    let mut buffer = Vec::new();
    for byte in [vec![0xff; 16], hex("0017 02 0000 0000")].concat() {
        assert!(matches!(messages::take_message(&mut buffer), Ok(None)));
        buffer.push(byte);
    }
    assert!(matches!(
        messages::take_message(&mut buffer),
        Ok(Some(Received::Update))
    ));
    assert!(buffer.is_empty());
    for header in ["0000 02", "0012 04", "1001 02", "0013 09"] {
        assert!(
            messages::take_message(&mut [vec![0xff; 16], hex(header)].concat()).is_err(),
            "{header}"
        );
    }
}

#[test]
fn an_open_may_have_the_extended_lengths_of_rfc_9072() {
    let unknown = format!("c8 ff {}", "00".repeat(255));
    let parameters = format!("02 0101 {unknown} 02 000a 4104 fa56ea02 4002 0078");
    let open = format!(
        "{} 0131 01 04 5ba0 005a 0a000002 ff ff 0111 {parameters}",
        "ff".repeat(16)
    );

    let Ok(Some(Received::Open(parsed))) = messages::take_message(&mut hex(&open)) else {
        panic!("it is refused");
    };
    let peering = peering(&config("127.0.0.1", 179, 65_001, 4_200_000_002));
    let offered = messages::validate_open(&peering, &parsed).unwrap();
    assert!(offered.four_octet_as && offered.graceful_restart);

    let cut = open.replace("02 000a", "02 000b");
    assert!(messages::take_message(&mut hex(&cut)).is_err());
}
