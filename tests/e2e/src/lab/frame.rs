//! The Ethernet frames that the observer sends and reads. They are parsed by offset, which is cheap
//! in a debug build.

use std::net::{IpAddr, Ipv6Addr};
use std::time::SystemTime;

use etherparse::PacketBuilder;
use holdfast_announce::frame;

use super::host::{Host, PARTNER, is_of_pools, mac};

const OBSERVER: [u8; 6] = mac(9);
const ROUTER: [u8; 6] = mac(0);
const NEIGHBOUR: [u8; 6] = mac(5);

/// A frame in which a Node uses an egress IP, or which goes to the partner without one.
#[derive(Clone, Copy, Debug)]
pub struct Frame {
    /// When the kernel received it.
    pub at: SystemTime,
    /// That of the Node, also if its bridge has forwarded the frame of a Pod.
    pub mac: [u8; 6],
    /// The source of IP, the sender of ARP, or the target of a neighbour advertisement.
    pub source: IpAddr,
    pub content: Content,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// ARP, or a neighbour advertisement.
    Claim,
    Udp,
    Tcp,
    EchoRequest,
    /// Errors of ICMP are among these, and a Node may send those from its own address.
    Other,
}

impl Frame {
    /// How many bytes of a frame are looked at.
    pub const HEAD: usize = 78;

    /// `None` for a frame that is of no interest.
    pub fn read(head: &[u8; Frame::HEAD], at: SystemTime) -> Option<Frame> {
        let mut mac = field::<6>(head, 6);
        mac[4] = 0;
        if matches!(mac, ROUTER | NEIGHBOUR) {
            return None;
        }
        let four = |offset| IpAddr::from(field::<4>(head, offset));
        let six = |offset| IpAddr::from(field::<16>(head, offset));
        let (source, destination, content) = match field::<2>(head, 12) {
            [0x08, 0x06] => (four(28), four(38), Content::Claim),
            [0x08, 0x00] => (four(26), four(30), Content::of(head[23], head[34])),
            [0x86, 0xdd] => match Content::of(head[20], head[54]) {
                Content::Claim => (six(62), six(38), Content::Claim),
                content => (six(22), six(38), content),
            },
            _ => return None,
        };
        let counts =
            is_of_pools(source) || (PARTNER.contains(&destination) && content != Content::Other);
        counts.then_some(Frame {
            at,
            mac,
            source,
            content,
        })
    }
}

impl Content {
    fn of(protocol: u8, icmp_type: u8) -> Content {
        match (protocol, icmp_type) {
            (6, _) => Content::Tcp,
            (17, _) => Content::Udp,
            (1, 8) | (58, 128) => Content::EchoRequest,
            (58, 136) => Content::Claim,
            _ => Content::Other,
        }
    }
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    *bytes[offset..].first_chunk().expect("it lies in the head")
}

/// The ARP request or the neighbour solicitation that asks the whole LAN for an address.
pub fn question(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(four) => {
            let request = [0x08, 0x06, 0, 1, 0x08, 0x00, 6, 4, 0, 1];
            let parts: [&[u8]; 7] = [
                &[0xff; 6],
                &OBSERVER,
                &request,
                &OBSERVER,
                &[10, 88, 0, 9],
                &[0; 6],
                &four.octets(),
            ];
            parts.concat()
        }
        IpAddr::V6(six) => {
            let [.., high, middle, low] = six.octets();
            let group = [
                0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, high, middle, low,
            ];
            let headers = PacketBuilder::ethernet2(OBSERVER, [0x33, 0x33, 0xff, high, middle, low])
                .ipv6(
                    Ipv6Addr::new(0xfd88, 0, 0, 0, 0, 0, 0, 9).octets(),
                    group,
                    255,
                )
                .icmpv6_raw(135, 0, [0; 4]);
            let target_and_own_mac: [&[u8]; 3] = [&six.octets(), &[1, 1], &OBSERVER];
            let mut frame = Vec::new();
            headers
                .write(&mut frame, &target_and_own_mac.concat())
                .expect("it is short");
            frame
        }
    }
}

/// What a router sends whether or not it hears a Node: it asks for an absent host, and advertises
/// itself.
pub fn build_router_chatter() -> [Vec<u8>; 2] {
    let [four, six] = Host::Router.addresses();
    [
        frame::solicitation(ROUTER, four, IpAddr::from([10, 88, 9, 9])),
        frame::announcement(ROUTER, six),
    ]
    .map(|built| built.expect("it is short"))
}
