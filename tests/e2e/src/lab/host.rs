//! The hosts and addresses that `tests/e2e/lan/hosts` creates.

use std::fmt;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::Command;

use holdfast_test_support::run;
use nix::sched::{CloneFlags, setns};

/// A tmpfs that only this LAN sees.
pub const MEMORY: &str = "/run/holdfast-lab";

/// An IPv4 and an IPv6 address. A family is an index of this.
pub type Dual = [IpAddr; 2];
pub const V4: usize = 0;
pub const V6: usize = 1;

/// The addresses of the Egress `main`.
pub const MAIN: Dual = of_pools(1);
/// The addresses of a second Egress.
pub const SECOND: Dual = of_pools(2);
/// Further addresses of the outside host. Whatever is sent to them must come from an egress IP.
pub const PARTNER: Dual = [
    IpAddr::V4(Ipv4Addr::new(203, 0, 113, 2)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 2)),
];

pub const NODES: [u8; 4] = [1, 2, 3, 4];
/// The first Pod of each Node. The Egress `main` selects these.
pub const SELECTED: [Host; 4] = [
    Host::Pod(1, 'a'),
    Host::Pod(2, 'a'),
    Host::Pod(3, 'a'),
    Host::Pod(4, 'a'),
];
/// The second Pod of each Node.
pub const OTHERS: [Host; 4] = [
    Host::Pod(1, 'b'),
    Host::Pod(2, 'b'),
    Host::Pod(3, 'b'),
    Host::Pod(4, 'b'),
];

/// The addresses of the usual pools that end in this number.
pub const fn of_pools(last: u8) -> Dual {
    let six = Ipv6Addr::new(0xfd88, 0, 0, 0, 0, 0, 0xe, last as u16);
    [
        IpAddr::V4(Ipv4Addr::new(10, 88, 200, last)),
        IpAddr::V6(six),
    ]
}

/// The namespace that has the addresses of many more Pods.
pub const MANY: Host = Host::Pod(2, 'b');

/// The address of one of these Pods, for a number from 1 to 1,000.
pub const fn of_many(number: u32) -> IpAddr {
    IpAddr::V4(Ipv4Addr::from_bits(
        Ipv4Addr::new(10, 242, 4, 0).to_bits() + number,
    ))
}

/// Whether an address lies in the part of the LAN, or of the second network, that is kept for
/// ExternalIPPools.
pub fn is_of_pools(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(four) => matches!(
            four.octets(),
            [10, 88, 200..=207, _] | [172, 29, 0, 10..=19]
        ),
        IpAddr::V6(six) => matches!(six.segments(), [0xfd88, 0, 0, 0, 0, 0, 0xe, _]),
    }
}

#[track_caller]
pub fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

/// The MAC of the host of the LAN that has this number.
pub const fn mac(number: u8) -> [u8; 6] {
    [2, 0x88, 0, 0, 0, number]
}

/// A network namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    /// The test itself, the API server and the replicas run here.
    Router,
    Outside,
    Neighbour,
    Node(u8),
    /// Pod `a` or `b` of a Node.
    Pod(u8, char),
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Host::Router => f.write_str("router"),
            Host::Outside => f.write_str("outside"),
            Host::Neighbour => f.write_str("neighbour"),
            Host::Node(node) => write!(f, "node{node}"),
            Host::Pod(node, letter) => write!(f, "pod{node}{letter}"),
        }
    }
}

impl Host {
    pub fn addresses(self) -> Dual {
        let on_lan = |number: u8, last: u8| {
            [
                format!("10.88.{number}.{last}"),
                format!("fd88::{number}:{last}"),
            ]
        };
        let last = if matches!(self, Host::Pod(_, 'a')) {
            11
        } else {
            12
        };
        let texts = match self {
            Host::Router => on_lan(0, 1),
            Host::Outside => ["203.0.113.1", "2001:db8::1"].map(str::to_owned),
            Host::Neighbour => on_lan(5, 1),
            Host::Node(node) => on_lan(node, 1),
            Host::Pod(node @ (1 | 2), _) => [
                format!("10.24{node}.0.{last}"),
                format!("fd44:{node}::{last}"),
            ],
            Host::Pod(node, _) => on_lan(node, last),
        };
        texts.map(|text| ip(&text))
    }

    /// The sources that the outside sees without an Egress. Routed Pods are masqueraded.
    pub fn usual_sources(self) -> Dual {
        match self {
            Host::Pod(node @ (1 | 2), _) => Host::Node(node).addresses(),
            _ => self.addresses(),
        }
    }

    /// Calls a function on this host. The sockets that it makes stay there.
    pub fn enter<T: Send>(self, function: impl FnOnce() -> T + Send) -> T {
        let namespace = File::open(format!("/run/netns/{self}")).expect("the host exists");
        let inside = || {
            setns(namespace, CloneFlags::CLONE_NEWNET).expect("root may enter it");
            function()
        };
        std::thread::scope(|scope| scope.spawn(inside).join()).expect("the function does not panic")
    }

    /// The command that runs a program on this host. The program keeps the command's process id.
    pub fn command(self, program: &str) -> Command {
        if self == Host::Router {
            return Command::new(program);
        }
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.to_string(), program]);
        command
    }

    /// Runs a script in `tests/e2e/lan`, and returns what it printed.
    #[track_caller]
    pub fn shell(self, script: &str) -> String {
        let scripts = concat!(env!("CARGO_MANIFEST_DIR"), "/lan");
        run(self
            .command("bash")
            .args(["-ec", script])
            .current_dir(scripts))
        .expect(0)
        .out
    }

    /// Does `add` or `delete` for addresses of `eth0`. The host never chooses them as its own
    /// source.
    #[track_caller]
    pub fn change_addresses(self, verb: &str, [four, six]: Dual) {
        self.shell(&format!("ip address {verb} {four}/32 dev eth0"));
        self.shell(&format!(
            "ip address {verb} {six}/128 dev eth0 preferred_lft 0"
        ));
    }

    /// The addresses of pools that are on its interfaces.
    pub fn egress_addresses(self) -> Vec<IpAddr> {
        self.enter(|| {
            let all = nix::ifaddrs::getifaddrs()
                .expect("Linux lists them")
                .filter_map(|interface| {
                    let address = interface.address?;
                    let four = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
                    four.or_else(|| address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))
                });
            all.filter(|address| is_of_pools(*address)).collect()
        })
    }
}
