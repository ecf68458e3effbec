//! The nftables table `arp holdfast-fence`.
//!
//! Linux answers ARP for any of its addresses on any link. The lease is checked only on uplinks, so
//! no other link may answer for an egress IP, including one that appears while no agent runs.

use std::collections::BTreeMap;
use std::io;
use std::sync::OnceLock;

use netlink_packet_netfilter::NetfilterProtoFamily;
use netlink_packet_netfilter::nftables::InetHookNumber;
use tracing::warn;

use super::rules::match_hooked_links;
use crate::netlink::ip::Networks;
use crate::netlink::nft::{Field, Hook, KernelTable, Rule, Table, TableId, Transaction};
use crate::netlink::socket::Netlink;

pub const TABLE: TableId = TableId(NetfilterProtoFamily::ARP, "holdfast-fence");
const NF_ARP_OUT: InetHookNumber = InetHookNumber::Other(1);
const ARPOP_REPLY: [u8; 2] = [0, 2];

/// Adds the table's changes to a transaction, unless the kernel cannot filter ARP.
pub fn update_table(
    transaction: &mut Transaction,
    netlink: &Netlink,
    fenced: &Networks,
    uplinks: &BTreeMap<u32, &str>,
) -> io::Result<()> {
    let present = KernelTable::read(netlink, TABLE)?;
    if !present.is_empty() || is_supported(netlink) {
        transaction.reconcile_table(&build_table(fenced, uplinks), &present);
    }
    Ok(())
}

fn build_table(fenced: &Networks, uplinks: &BTreeMap<u32, &str>) -> Table {
    let mut table = Table::new(TABLE);
    table.add_interval_set("fenced", fenced);
    let reply = Rule::arp()
        .equals(Field::Network(6, 2), ARPOP_REPLY)
        .in_set(Field::Network(14, 4), "fenced");
    let checked = match_hooked_links(uplinks).map(Rule::accept);
    table.add_chain(
        "replies",
        Some(Hook::Filter(NF_ARP_OUT, 0)),
        checked.chain([reply.discard()]),
    );
    table
}

fn is_supported(netlink: &Netlink) -> bool {
    static IS_SUPPORTED: OnceLock<bool> = OnceLock::new();
    *IS_SUPPORTED.get_or_init(|| {
        let mut trial = Transaction::begin();
        trial.ensure_table(&build_table(&Networks::default(), &BTreeMap::new()));
        trial.remove_table(TABLE);
        let why = "without CONFIG_NF_TABLES_ARP, the lease filter misses a second interface on the LAN unless it has an address";
        trial
            .commit(netlink)
            .inspect_err(|error| warn!(%error, "{why}"))
            .is_ok()
    })
}
