//! Writes the tables of a plan, and reads their counters.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::OnceLock;

use holdfast_api::ports::TUPLE_LIFETIME;
use netlink_packet_netfilter::nftables::InetHookNumber::PreRouting;
use tracing::warn;

use super::fence;
use super::plan::Plan;
use super::ruleset::{self, BRIDGE, BRIDGE_HOOKS, INET, INET_HOOKS, SelectedTraffic, TUNNEL};
use super::state::State;
use crate::netlink::conntrack;
use crate::netlink::ip::octets;
use crate::netlink::nft::{
    self, Count, Hook, KernelTable, Rule, Table, TableId, Transaction, Value,
};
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
    let has_timers = inet.has_chain(ruleset::COMMANDS);
    transaction.reconcile_table(&plan.build_inet_table(), &inet);
    if !has_timers {
        transaction.ensure_elements(&ruleset::build_timer_set());
    }
    start_listening(&mut transaction, netlink, plan, &inet)?;

    let tunnel = plan.tunnel_mtu.map(|_| plan.build_tunnel_table());
    update_table(&mut transaction, netlink, TUNNEL, tunnel)?;
    update_table(
        &mut transaction,
        netlink,
        BRIDGE,
        plan.build_bridge_table(deselected),
    )?;
    update_hook_tables(&mut transaction, netlink, plan, plan.list_selected_pods())?;
    commit(transaction, netlink).map(|()| was_missing)
}

/// Starts the plan's timers in the transaction that gives their IPs rules.
fn start_listening(
    transaction: &mut Transaction,
    netlink: &Netlink,
    plan: &Plan,
    present: &KernelTable,
) -> io::Result<()> {
    // A table that was flushed, or is that of 0.7.0, has heard nothing.
    let otherwise = (!present.has_chain(ruleset::UNMATCHED)).then_some(TUPLE_LIFETIME);
    let started: BTreeMap<_, _> = plan
        .egress_ips()
        .filter_map(|address| {
            Some((
                address,
                plan.listening.get(&address).copied().or(otherwise)?,
            ))
        })
        .collect();
    if started.is_empty() {
        return Ok(());
    }

    // Before Linux 6.12, an element's timeout cannot be changed.
    let mut all = nft::read_expiries(netlink, INET, ruleset::LISTENING)?;
    all.extend(started);
    transaction.replace_set_elements(&ruleset::build_listening_set(all.into_iter()));
    Ok(())
}

/// Commits only the tables that outlast a flush. They last for as long as this socket is open.
pub fn write_hook_tables(netlink: &Netlink, plan: &Plan) -> io::Result<()> {
    // The previous agent's tables flag only the packets of the Pods that they know.
    let inet = KernelTable::read(netlink, INET)?;
    let selected = inet.set_elements(ruleset::SELECTED).map(|(pod, _)| pod);

    let mut transaction = Transaction::begin();
    update_hook_tables(&mut transaction, netlink, plan, selected.collect())?;
    commit(transaction, netlink)
}

fn update_hook_tables(
    transaction: &mut Transaction,
    netlink: &Netlink,
    plan: &Plan,
    selected: Vec<IpAddr>,
) -> io::Result<()> {
    update_table(
        transaction,
        netlink,
        INET_HOOKS,
        Some(plan.build_inet_hooks(selected)),
    )?;
    update_table(
        transaction,
        netlink,
        BRIDGE_HOOKS,
        plan.build_bridge_hooks(),
    )
}

fn update_table(
    transaction: &mut Transaction,
    netlink: &Netlink,
    id: TableId,
    wanted: Option<Table>,
) -> io::Result<()> {
    let present = KernelTable::read(netlink, id)?;
    match wanted {
        Some(table) => transaction.reconcile_table(&table, &present),
        None if present.is_empty() => {}
        None => transaction.remove_table(id),
    }
    Ok(())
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

/// Removes these Pods and their floating IPs from tables that otherwise stay.
pub fn remove_pods(netlink: &Netlink, pods: &BTreeSet<IpAddr>) -> io::Result<()> {
    let mut transaction = Transaction::begin();

    for id in [INET, TUNNEL, BRIDGE, INET_HOOKS, BRIDGE_HOOKS] {
        let present = KernelTable::read(netlink, id)?;
        for pod in pods {
            transaction.remove_keys(id, &present, *pod, |_| true);
        }

        let leads_to_pod =
            |value: &Value| pods.iter().any(|pod| *value == Value::Data(octets(*pod)));
        let mappings = present.set_elements(ruleset::FLOATING);
        for (address, _) in mappings.filter(|(_, value)| leads_to_pod(value)) {
            transaction.remove_keys(id, &present, address, |set| {
                set.starts_with(ruleset::FLOATING)
            });
        }
    }
    transaction.commit(netlink)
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
    let count = |counters: &BTreeMap<String, Vec<Count>>, chain| {
        counters
            .get(chain)
            .and_then(|all| all.first())
            .map_or(0, |count| count.packets)
    };

    let mut readings = state.readings();
    readings.dropped = ruleset::DROP_CHAINS
        .map(|reason| (reason, count(&inet, reason) + count(&bridge, reason)))
        .into();
    readings.unknown = count(&inet, ruleset::PASSED);
    readings.sent = sent.collect();
    readings.snat_failures = snat_failures;
    Ok(())
}
