//! The fence: the kernel drops every frame from an Egress address, unless the Node carries it under a live lease.
//!
//! A lease is an element of a set that expires by itself. It is *armed* before its heartbeat is sent, and the answer
//! only points a rule at it. So nothing that happens to the agent lengthens a lease (docs/rules/22-sessions.md).
//!
//! The table has two writers. The session alone says what is let through, by [`Fence`]. The data plane says what is
//! looked at, by [`checks`].

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use netlink_packet_netfilter::NetfilterProtoFamily;

use crate::netlink::ip::{Family, Networks};
use crate::netlink::nft::{Field, Hook, Present, Rule, SetKind, Table, TableId, Transaction, Value};
use crate::netlink::socket::Netlink;

pub const TABLE: TableId = TableId(NetfilterProtoFamily::NetDev, "holdfast-fence");

/// Addresses with the epochs of their placements.
pub type Epochs = BTreeMap<IpAddr, u64>;

/// A lease whose timer runs in the kernel.
#[derive(Clone, Copy)]
pub struct Lease {
    pub key: u32,
    /// About when it expires. Nothing is safe by this time: the kernel's timer alone counts.
    pub end: Instant,
}

pub struct Fence {
    netlink: Netlink,
    carried: Epochs,
    /// The lease in force, unless that is a predecessor's.
    lease: Option<Lease>,
    last_key: u32,
    is_declared: bool,
}

impl Fence {
    /// Reads what a predecessor has left, and changes nothing.
    pub fn open() -> io::Result<Fence> {
        let netlink = Netlink::netfilter()?;
        let present = Present::read(&netlink, TABLE)?;
        let epoch = |value: &Value| match value {
            Value::Comment(text) => text.strip_prefix("epoch ")?.parse().ok(),
            _ => None,
        };
        let carried = present.addresses("carried").map(|(address, it)| (address, epoch(it).unwrap_or(0))).collect();
        // The rule may still point at a key of the predecessor, which must not be armed again. The keys of one process
        // follow each other, and its first renewal takes the rule away from that key.
        Ok(Fence { netlink, carried, lease: None, last_key: rand::random(), is_declared: false })
    }

    pub fn carried(&self) -> &Epochs {
        &self.carried
    }

    pub fn lease_end(&self) -> Option<Instant> {
        self.lease.map(|lease| lease.end)
    }

    /// Starts the timer of a new lease, which lets nothing through yet.
    pub fn arm(&mut self, length: Duration) -> io::Result<Lease> {
        let mut transaction = Transaction::begin();
        if !self.is_declared {
            check_kernel(&self.netlink)?;
            transaction.declare(&grants());
            transaction.refill(&carried(&self.carried));
        }
        let lease = self.add_lease(&mut transaction, length);
        let armed = transaction.commit(&self.netlink);
        // Somebody may have removed the table.
        if std::mem::replace(&mut self.is_declared, armed.is_ok()) && armed.is_err() {
            return self.arm(length);
        }
        armed.map(|()| lease)
    }

    /// Does both in one transaction, so that a new lease never covers an address that the Node has lost meanwhile.
    pub fn obey(&mut self, lease: Option<Lease>, addresses: Option<Epochs>) -> io::Result<()> {
        let mut transaction = Transaction::begin();
        if let Some(addresses) = &addresses {
            transaction.refill(&carried(addresses));
        }
        self.commit(transaction, lease)?;
        if let Some(addresses) = addresses {
            self.carried = addresses;
        }
        Ok(())
    }

    /// Renews the lease without a leader. The kernel refuses this once the lease has lapsed, because then another Node
    /// may have found the addresses unanswered.
    pub fn prolong(&mut self, length: Duration) -> io::Result<()> {
        let Some(former) = self.lease else { return Ok(()) };
        let mut transaction = Transaction::begin();
        transaction.remove_elements(TABLE, "leases", [&former.key.to_ne_bytes().to_vec()]);
        let lease = self.add_lease(&mut transaction, length);
        self.commit(transaction, Some(lease))
    }

    fn add_lease(&mut self, transaction: &mut Transaction, length: Duration) -> Lease {
        self.last_key = self.last_key.wrapping_add(1).max(1);
        transaction.add_elements(TABLE, "leases", [(&self.last_key.to_ne_bytes().to_vec(), &Value::Timeout(length))]);
        Lease { key: self.last_key, end: Instant::now() + length }
    }

    fn commit(&mut self, mut transaction: Transaction, lease: Option<Lease>) -> io::Result<()> {
        if let Some(lease) = lease {
            transaction.replace_rules(TABLE, "lease", &[Rule::any().set_has("leases", lease.key).accept()]);
        }
        transaction.commit(&self.netlink).inspect_err(|_| self.is_declared = false)?;
        self.lease = lease.or(self.lease);
        Ok(())
    }
}

/// The session's part of the table. While it is empty, it lets nothing through.
pub fn grants() -> Table {
    let mut table = carried(&Epochs::new());
    table.timed_set("leases");
    table.chain("lease", None, []);
    table
}

/// The epochs are kept with the addresses, so that a successor knows which placements it finds.
fn carried(addresses: &Epochs) -> Table {
    let mut table = Table::new(TABLE);
    let elements = addresses.iter().map(|(address, epoch)| (*address, Value::Comment(format!("epoch {epoch}"))));
    table.map("carried", SetKind::Plain, elements);
    table
}

/// The data plane's part of the table.
pub fn checks(fenced: &Networks, uplinks: &[String]) -> Table {
    let advertisement = Rule::ip(Family::V6).is(Field::Network(6, 1), [58]).is(Field::Network(40, 1), [136]);
    // A frame speaks for an address as its source, as the sender in ARP, or as the target of a neighbour advertisement.
    let claims = [
        (Rule::ip(Family::V4), Field::Source),
        (Rule::ip(Family::V6), Field::Source),
        (Rule::arp(), Field::Network(14, 4)),
        (advertisement, Field::Network(48, 16)),
    ];
    let fenced_claims = claims.into_iter().map(|(rule, field)| (rule.within(field, "fenced"), field));
    let foreign = fenced_claims.clone().map(|(rule, field)| rule.outside(field, "carried").discard());
    let mut table = Table::new(TABLE);
    table.networks("fenced", fenced);
    table.chain("fence", None, foreign.chain(fenced_claims.map(|(rule, _)| rule.goto("if-leased"))));
    table.chain("if-leased", None, [Rule::any().jump("lease"), Rule::any().counter().discard()]);
    for uplink in uplinks {
        table.chain(&format!("uplink-{uplink}"), Some(Hook::Egress(uplink.clone())), [Rule::any().goto("fence")]);
    }
    table
}

/// Makes a chain at the egress hook, and removes it in the same transaction.
fn check_kernel(netlink: &Netlink) -> io::Result<()> {
    let mut table = Table::new(TableId(NetfilterProtoFamily::NetDev, "holdfast-check"));
    table.chain("check", Some(Hook::Egress("lo".to_owned())), []);
    let mut transaction = Transaction::begin();
    transaction.declare(&table);
    transaction.remove_table(table.id);
    let needed = "the fence needs a kernel with NETFILTER_EGRESS and NF_TABLES_NETDEV";
    transaction.commit(netlink).map_err(|error| io::Error::other(format!("{needed} ({error})")))
}
