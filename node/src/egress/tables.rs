//! Writes the tables of a plan, and reads their counters.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::OnceLock;

use netlink_packet_netfilter::nftables::InetHookNumber::PreRouting;
use tracing::warn;

use super::checks::read_sysctl;
use super::faults::Faults;
use super::fence;
use super::plan::Plan;
use super::ruleset::{self, BRIDGE, INET, SelectedTraffic, TUNNEL};
use super::state::State;
use crate::netlink::conntrack;
use crate::netlink::nft::{self, Hook, KernelTable, Rule, Table, TableId, Transaction};
use crate::netlink::socket::Netlink;

/// The kernel loads these on demand, unless they are built in.
const MODULES: &str = "nf_tables nft_ct nft_nat nft_chain_nat nft_fib_inet nft_reject_inet nft_limit nft_meta_bridge nft_socket";

/// The data plane's part of the fence.
pub fn read_fence_checks(netlink: &Netlink) -> io::Result<KernelTable> {
    Ok(KernelTable::read(netlink, fence::TABLE)?
        .filter_by_name(|name| !fence::is_in_grant_table(name)))
}

/// Commits the fence's checks, and removes the tables that forward. Returns whether the fence was
/// missing.
pub fn write_fence_only(netlink: &Netlink, plan: &Plan) -> io::Result<bool> {
    let mut transaction = Transaction::begin();
    let was_missing = update_fence(&mut transaction, netlink, plan)?;

    for id in [INET, TUNNEL, BRIDGE] {
        if !KernelTable::read(netlink, id)?.is_empty() {
            transaction.remove_table(id);
        }
    }
    commit(transaction, netlink).map(|()| was_missing)
}

/// Commits the differences, if any. Returns whether the table that steers Pods was missing.
pub fn write_tables(
    netlink: &Netlink,
    plan: &Plan,
    deselected: &SelectedTraffic,
) -> io::Result<bool> {
    let mut transaction = Transaction::begin();
    update_fence(&mut transaction, netlink, plan)?;

    let inet = KernelTable::read(netlink, INET)?;
    let was_missing = inet.is_empty();
    let known: BTreeSet<_> = inet.set_elements("pods").map(|(pod, _)| pod).collect();
    let new_pods = || {
        plan.local_pods()
            .map(|(pod, _)| pod)
            .filter(|pod| !known.contains(pod))
    };

    for (id, table, present) in [
        (INET, Some(plan.build_inet_table()), inet),
        (
            TUNNEL,
            plan.tunnel_mtu.map(|_| plan.build_tunnel_table()),
            KernelTable::read(netlink, TUNNEL)?,
        ),
        (
            BRIDGE,
            plan.build_bridge_table(deselected),
            KernelTable::read(netlink, BRIDGE)?,
        ),
    ] {
        match table {
            Some(table) => {
                transaction.reconcile_table(&table, &present);
                if id == INET || (id == BRIDGE && plan.bridges().next().is_some()) {
                    transaction.ensure_elements_absent(&ruleset::build_seen_set(id, new_pods()));
                }
            }
            None if present.is_empty() => {}
            None => transaction.remove_table(id),
        }
    }
    commit(transaction, netlink).map(|()| was_missing)
}

/// Newer kernels refuse rules that write to a packet, if a user namespace owns the network.
fn forbids_header_writes(netlink: &Netlink) -> bool {
    static IS_FORBIDDEN: OnceLock<bool> = OnceLock::new();

    *IS_FORBIDDEN.get_or_init(|| {
        let mut table = Table::new(TableId(TUNNEL.0, "holdfast-trial"));
        table.add_chain("trial", None, []);

        let mut trial = Transaction::begin();
        trial.ensure_table(&table);
        trial.append_rule(table.id, "trial", &Rule::any().set_ether_daddr([0; 6]));
        trial.remove_table(table.id);

        let result = trial.commit(netlink);
        result.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    })
}

/// Whether the kernel has `CONFIG_NF_TABLES_BRIDGE`.
pub fn can_filter_bridges(netlink: &Netlink) -> bool {
    static IS_SUPPORTED: OnceLock<bool> = OnceLock::new();
    if let Some(is_supported) = IS_SUPPORTED.get() {
        return *is_supported;
    }

    let mut table = Table::new(TableId(BRIDGE.0, "holdfast-trial"));
    table.add_chain("trial", Some(Hook::Filter(PreRouting, 0)), []);

    let mut trial = Transaction::begin();
    trial.ensure_table(&table);
    trial.remove_table(table.id);

    match trial.commit(netlink) {
        Ok(()) => *IS_SUPPORTED.get_or_init(|| true),
        Err(error) => {
            warn!(%error, "nftables cannot filter bridges");
            // Any other error may pass, so the next call tries again.
            if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Unsupported) {
                IS_SUPPORTED.get_or_init(|| false);
            }
            false
        }
    }
}

/// Ends the mappings of these floating IPs and Pod IPs in the previous agent's table.
pub fn end_floating_mappings(
    netlink: &Netlink,
    mut ended: Vec<(IpAddr, IpAddr)>,
    faults: &mut Faults,
) -> io::Result<()> {
    if !ended.is_empty() {
        let present = KernelTable::read(netlink, INET)?;
        ended.retain(|(address, _)| {
            present
                .set_elements(ruleset::FLOATING_HERE)
                .any(|(open, _)| open == *address)
        });
    }
    if ended.is_empty() {
        return Ok(());
    }

    let [removed, added] = ruleset::build_ended_sets(&ended);
    let mut transaction = Transaction::begin();
    transaction.ensure_elements_absent(&removed);
    transaction.ensure_elements(&added);
    transaction.commit(netlink)?;

    let is_ended = |connection: &conntrack::Connection| {
        ended.iter().any(|(address, _)| {
            [connection.original_destination.ip(), connection.source.ip()].contains(address)
        })
    };
    let removal = conntrack::Entry::list(netlink, is_ended)
        .and_then(|entries| conntrack::Entry::remove_all(netlink, &entries));
    faults.tolerate(
        "cannot remove the connections of a Pod that has ended",
        removal,
    );
    Ok(())
}

/// Returns whether the fence is missing.
fn update_fence(transaction: &mut Transaction, netlink: &Netlink, plan: &Plan) -> io::Result<bool> {
    let checks = read_fence_checks(netlink)?;
    if checks.is_empty() {
        transaction.ensure_table(&fence::build_closed_table());
    }

    transaction.reconcile_table(&plan.build_fence_checks(), &checks);
    fence::arp::update_table(transaction, netlink, &plan.fenced_networks(), &plan.uplinks)?;
    Ok(checks.is_empty())
}

fn commit(transaction: Transaction, netlink: &Netlink) -> io::Result<()> {
    match transaction.commit(netlink) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Unsupported) => {
            Err(io::Error::other(format!(
                "{error}: a kernel module may be missing: run `modprobe -a {MODULES}`"
            )))
        }
        Err(error)
            if error.kind() == ErrorKind::PermissionDenied && forbids_header_writes(netlink) =>
        {
            Err(io::Error::other(
                "nftables: the Egress gateway rewrites packet headers, which this kernel forbids \
                 in a user namespace: run the Node outside one, as in rootful kind, a privileged \
                 LXC container or a VM",
            ))
        }
        result => result,
    }
}

/// Creates [`ruleset::build_nat_hook_table`]'s table, which exists for as long as this socket is
/// open.
pub fn pin_nat_hooks(netlink: &Netlink) -> io::Result<()> {
    let mut transaction = Transaction::begin();
    transaction.create_owned_table(&ruleset::build_nat_hook_table());
    transaction.commit(netlink)
}

pub fn read_counters(netlink: &Netlink, plan: &Plan, state: &State) -> io::Result<()> {
    let inet = nft::read_counters(netlink, INET)?;
    let bridge = nft::read_counters(netlink, BRIDGE)?;
    let snat_failures = conntrack::read_insert_failures(netlink)?;
    let sent = plan
        .orders
        .assignments
        .iter()
        .filter_map(|(address, assignment)| {
            Some((
                *address,
                (
                    assignment.egress.clone(),
                    *inet.get(&ruleset::exit_chain_name(*address))?.first()?,
                ),
            ))
        });
    let sum = |chain, tables| {
        [&inet, &bridge]
            .iter()
            .take(tables)
            .filter_map(|counters| counters.get(chain)?.first())
            .map(|counter| counter.packets)
            .sum()
    };
    // With br_netfilter, a packet that passes the bridge table also passes the inet table.
    let passing_tables = if read_sysctl("bridge/bridge-nf-call-iptables") == Some(1) {
        1
    } else {
        2
    };
    let mut readings = state.readings();
    readings.dropped = ruleset::DROP_CHAINS
        .map(|reason| (reason, sum(reason, 2)))
        .into();
    readings.unknown = sum(ruleset::PASSED, passing_tables);
    readings.sent = sent.collect();
    readings.snat_failures = snat_failures;
    Ok(())
}
