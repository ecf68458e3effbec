//! Modifies and inspects a Node's nftables ruleset as other programs would.

use std::fmt::Write;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use nix::sys::socket::{self, AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType};
use rustix::net::{netlink, sockopt};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

use super::Lab;
use super::host::{Host, MEMORY};

const NFNL_SUBSYS_NFTABLES: u16 = 10;
const NFT_MSG_NEWGEN: u16 = 15;
const NFT_MSG_GETGEN: u16 = 16;
const NLM_F_REQUEST: u16 = 1;

/// The generation number of the ruleset. Every transaction of any program raises it.
pub fn generation(node: u8) -> u32 {
    let kind = |message: u16| ((NFNL_SUBSYS_NFTABLES << 8) | message).to_ne_bytes();
    let open = || {
        socket::socket(
            AddressFamily::Netlink,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            SockProtocol::NetlinkNetFilter,
        )
    };
    let netlink = Host::Node(node).enter(open).expect("a netlink socket");
    // `nlmsghdr` and `nfgenmsg`. In the answer, `NFTA_GEN_ID` comes right after them.
    let request: [&[u8]; 4] = [
        &20_u32.to_ne_bytes(),
        &kind(NFT_MSG_GETGEN),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 12],
    ];
    socket::send(netlink.as_raw_fd(), &request.concat(), MsgFlags::empty())
        .expect("the kernel takes it");
    let mut answer = [0; 128];
    socket::recv(netlink.as_raw_fd(), &mut answer, MsgFlags::empty()).expect("the kernel answers");
    assert_eq!(answer[4..6], kind(NFT_MSG_NEWGEN), "{answer:?}");
    u32::from_be_bytes(*answer[24..].first_chunk().expect("it is long enough"))
}

/// Flushes the ruleset, as a firewall does when it reloads. The same transaction restores the CNI's
/// table.
pub const FLUSH: &str =
    r#"cni=$(nft list table inet cni); printf 'flush ruleset\n%s\n' "$cni" | nft --file -"#;

/// Commits ever larger batches like those of a full sync of kube-proxy, until one holds the commit
/// mutex this long. Returns how long that one held it.
pub fn hold_commit_mutex(node: u8, least: Duration) -> Duration {
    /// The size that was enough the last time.
    static TABLES: AtomicU32 = AtomicU32::new(4);
    let host = Host::Node(node);
    let file = format!("{MEMORY}/full-sync.nft");
    loop {
        let tables = TABLES.load(Ordering::Relaxed);
        std::fs::write(
            &file,
            (0..tables).map(table_of_services).collect::<String>(),
        )
        .expect("writes");
        let held = std::thread::scope(|scope| {
            let sync = scope.spawn(|| host.shell(&format!("nft --file {file}")));
            let mut longest = Duration::ZERO;
            while !sync.is_finished() {
                // This takes the mutex, too, and commits nothing.
                let began = Instant::now();
                host.shell("nft --check add table ip probe");
                longest = longest.max(began.elapsed());
            }
            longest
        });
        let delete: Vec<String> = (0..tables)
            .map(|table| format!("delete table ip proxy-{table}"))
            .collect();
        host.shell(&format!("nft '{}'", delete.join("; ")));
        if held >= least {
            return held;
        }
        assert!(
            tables < 100,
            "{tables} tables held the commit mutex for only {held:?}"
        );
        TABLES.store(
            if held < least / 2 {
                2 * tables
            } else {
                tables + tables / 2
            },
            Ordering::Relaxed,
        );
    }
}

/// Each Service has an anonymous map, for which the kernel searches all earlier ones of its table.
/// So the time grows steeply with the size of a table, and evenly with the number of tables.
fn table_of_services(table: u32) -> String {
    let mut batch = format!("table ip proxy-{table} {{\nchain endpoint {{ }}\n");
    for service in 0..2_000 {
        writeln!(
            batch,
            "chain service-{service} {{ numgen random mod 2 vmap {{ 0 : goto endpoint, 1 : drop }}; }}"
        )
        .expect("writing to a string cannot fail");
    }
    batch + "}\n"
}

/// Gives the nftables sockets of a process the send buffer that `net.core.wmem_max` would allow in a
/// user namespace. The kernel doubles it, and refuses a larger transaction.
pub fn limit_transactions(process: u32, bytes: usize) {
    let id = Pid::from_raw(process.cast_signed()).expect("it is positive");
    let handle = pidfd_open(id, PidfdFlags::empty()).expect("the process runs");

    let mut limited = 0;
    for entry in std::fs::read_dir(format!("/proc/{process}/fd")).expect("the process runs") {
        let name = entry.expect("an entry").file_name();
        let number = name.to_string_lossy().parse().expect("a number");
        if let Ok(socket) = pidfd_getfd(&handle, number, PidfdGetfdFlags::empty())
            && sockopt::socket_domain(&socket) == Ok(rustix::net::AddressFamily::NETLINK)
            && sockopt::socket_protocol(&socket) == Ok(Some(netlink::NETFILTER))
        {
            sockopt::set_socket_send_buffer_size_force(&socket, bytes).expect("root may set it");
            limited += 1;
        }
    }
    assert!(limited > 0, "the process has no such socket");
}

/// Gives a Node kube-proxy's chains for so many Services, until the next case.
pub fn add_services(lab: &mut Lab, node: u8, services: usize) {
    let file = format!("{MEMORY}/services");
    std::fs::write(&file, rules_of_kube_proxy(services)).expect("writes");
    lab.change(
        Host::Node(node),
        &format!("timeout 60 iptables-nft-restore < {file}"),
        "nft delete table ip nat",
    );
}

/// How long it takes to dump those chains. iptables-nft starts again after every transaction.
#[track_caller]
pub fn time_iptables_save(node: u8, services: usize) -> Duration {
    let began = Instant::now();
    let mut save = Host::Node(node).command("timeout");
    let saved = save
        .args(["180", "iptables-nft-save", "-t", "nat"])
        .output()
        .expect("it starts");

    let took = began.elapsed();
    let chains = String::from_utf8_lossy(&saved.stdout)
        .matches(":KUBE-SVC-")
        .count();
    assert_eq!(chains, services, "iptables-save has not ended in {took:?}");
    took
}

/// The table `nat` of kube-proxy in iptables mode, for Services with three endpoints each.
fn rules_of_kube_proxy(services: usize) -> String {
    let mut chains = "*nat\n:KUBE-SERVICES - [0:0]\n:KUBE-MARK-MASQ - [0:0]\n".to_owned();
    let mut rules = String::new();
    let mut add = |chain: &str, text: &str| {
        writeln!(chains, ":{chain} - [0:0]").and(writeln!(rules, "{text}"))
    };
    for number in 0..services {
        let service = format!("KUBE-SVC-{number}");
        let host = format!("{}.{}", number / 250, number % 250);
        let comment = format!("-m comment --comment default/service-{number}");
        let rule = format!(
            "-A KUBE-SERVICES -d 10.97.{host}/32 -p tcp {comment} -m tcp --dport 80 -j {service}"
        );
        add(&service, &rule).expect("writing to a string cannot fail");
        for third in 1..=3 {
            let endpoint = format!("KUBE-SEP-{number}-{third}");
            let address = format!("10.{third}.{host}");
            let three = [
                format!(
                    "-A {service} {comment} -m statistic --mode random --probability 0.3 -j {endpoint}"
                ),
                format!("-A {endpoint} -s {address}/32 {comment} -j KUBE-MARK-MASQ"),
                format!(
                    "-A {endpoint} -p tcp {comment} -m tcp -j DNAT --to-destination {address}:80"
                ),
            ];
            add(&endpoint, &three.join("\n")).expect("writing to a string cannot fail");
        }
    }
    chains + &rules + "COMMIT\n"
}
