//! Modifies and inspects a Node's nftables ruleset as other programs would.

use std::fmt::Write;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use nix::sys::socket::{self, AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType};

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
