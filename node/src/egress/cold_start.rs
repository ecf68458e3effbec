//! Lets the Pods in the journal start after a reboot while no leader is reachable.
//!
//! A checkpoint on disk lists the traffic that needs no Egress: the cluster's CIDRs, and for each
//! local Pod the destinations to which no Egress applies. That traffic passes, and all other
//! external traffic of these Pods is dropped. A stale checkpoint is therefore safe, unless an
//! Egress has since been applied to traffic that it lists.

use std::collections::HashMap;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_cni::{Directory, Record};
use prost::Message;
use tracing::warn;

use super::desired_state::{DesiredState, key_by_address};
use super::options::GatewayOptions;
use super::plan::Plan;
use super::state::State;
use super::tables;
use crate::files;
use crate::netlink::network::Network;
use crate::netlink::socket::Netlink;

/// How long to wait for the leader first. In an ordinary reboot it responds as soon as kube-proxy
/// has its rules, and it knows the Egresses that were created meanwhile.
const LEADER_GRACE: Duration = Duration::from_secs(10);
/// How long the data plane waits for the disk. A failover must not wait for one that hangs.
const SYNC_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// A checkpoint to write, or `None` to remove it. The sender is dropped when that is done.
type Write = (Option<v1::NodeOrder>, Sender<()>);

pub struct ColdStart {
    node: String,
    directory: Directory,
    grace_end: Instant,
    checkpoint: Option<v1::NodeOrder>,
    writer: Sender<Write>,
}

/// The file has its own directory, because [`files::write_atomically`] allows one writer per
/// directory.
fn checkpoint_path(directory: &Directory) -> PathBuf {
    directory.0.join("egress/checkpoint")
}

impl ColdStart {
    pub fn open(node: String, directory: Directory) -> io::Result<ColdStart> {
        let file = checkpoint_path(&directory);
        let (writer, queue) = channel();
        let checkpoint = fs::read(&file)
            .ok()
            .and_then(|bytes| v1::NodeOrder::decode(&*bytes).ok());
        thread::Builder::new()
            .name("checkpoint".to_owned())
            .spawn(move || run_checkpoint_writer(&file, &queue))?;
        Ok(ColdStart {
            node,
            directory,
            grace_end: Instant::now() + LEADER_GRACE,
            checkpoint,
            writer,
        })
    }

    /// The epoch of each IP that the Node was assigned, as far as the disk knows.
    pub(super) fn list_epochs(&self) -> impl Iterator<Item = (String, u64)> {
        let saved = self.checkpoint.iter().flat_map(|order| &order.assignments);
        let items = saved.flat_map(|assignments| &assignments.items);
        items.map(|item| (item.address.clone(), item.epoch))
    }

    /// Removes the checkpoint. An agent without the gateway would let it go stale.
    pub fn remove_checkpoint(directory: &Directory) -> io::Result<()> {
        files::remove_if_exists(&checkpoint_path(directory))
    }

    /// Brings the checkpoint up to date with a leader's orders. A Node whose journal is empty needs
    /// only the epochs of its IPs.
    pub(super) fn save_checkpoint(&mut self, orders: &DesiredState) {
        let has_records = fs::read_dir(self.directory.journal())
            .is_ok_and(|mut records| records.next().is_some());
        let mut checkpoint = has_records.then(|| build_checkpoint(&self.node, orders));
        if let Some(epochs) = build_epochs(orders) {
            checkpoint.get_or_insert_default().assignments = Some(epochs);
        }
        if checkpoint == self.checkpoint {
            return;
        }
        let listed = std::mem::replace(&mut self.checkpoint, checkpoint.clone())
            .unwrap_or_default()
            .routes;
        let is_revoked = key_by_address(listed, |route| &route.address).any(|(address, old)| {
            orders.routes.get(&address).is_some_and(|route| {
                route.pod_uid == old.pod_uid && strip_egress_ips(route) != strip_egress_ips(&old)
            })
        });
        let (done, written) = channel();
        if self.writer.send((checkpoint, done)).is_ok() && is_revoked {
            written.recv_timeout(SYNC_TIMEOUT).ok();
        }
    }

    /// Writes the tables for the Pods in the journal, which unblocks their ADDs. A previous agent's
    /// tables are kept.
    pub(super) fn restore_tables(
        &self,
        netfilter: &Netlink,
        options: &GatewayOptions,
        network: &Network,
        state: &State,
    ) -> io::Result<()> {
        if Instant::now() < self.grace_end || state.readings().has_inherited {
            return Ok(());
        }
        let Some(orders) = self.build_desired_state(&self.directory.records()?, options) else {
            return Ok(());
        };
        let plan = Plan::new(&self.node, options, &orders, network, [].into());
        tables::write_tables(netfilter, &plan, &[].into())?;
        let pods: HashMap<_, _> = orders
            .routes
            .into_iter()
            .map(|(address, route)| (address, route.pod_uid))
            .collect();
        if std::mem::replace(&mut state.readings().restored, pods).is_empty() {
            warn!(
                "no leader is reachable; starting known Pods from the checkpoint, and dropping the external traffic of \
                 those that an Egress selects"
            );
        }
        state.pods.send_modify(|_| ());
        Ok(())
    }

    /// Builds a desired state from the checkpoint and the journal. It has no egress IP.
    pub(super) fn build_desired_state(
        &self,
        journal: &[Record],
        options: &GatewayOptions,
    ) -> Option<DesiredState> {
        let checkpoint = self
            .checkpoint
            .as_ref()
            .filter(|order| order.topology.is_some() && !journal.is_empty())?;
        let listed: HashMap<IpAddr, _> =
            key_by_address(&checkpoint.routes, |route| &route.address).collect();
        let mut routes = Vec::new();
        for Record { add, addresses, .. } in journal {
            for address in addresses.iter().map(|assigned| assigned.address.addr()) {
                let known = listed
                    .get(&address)
                    .filter(|route| route.pod_uid == add.pod.uid && !options.drops_unknown_pods);
                let route = v1::PodRoute {
                    address: address.to_string(),
                    pod_uid: add.pod.uid.clone(),
                    node: self.node.clone(),
                    ..known.map_or_else(
                        || v1::PodRoute {
                            selected: true,
                            ..v1::PodRoute::default()
                        },
                        |route| strip_egress_ips(route),
                    )
                };
                routes.push((known.is_none(), route));
            }
        }
        // Of two routes for one address, the later one counts.
        routes.sort_by_key(|(is_unknown, _)| *is_unknown);
        let routes = routes.into_iter().map(|(_, route)| route).collect();
        let mut orders = DesiredState::default();
        orders.apply_order(v1::NodeOrder {
            topology: checkpoint.topology.clone(),
            routes,
            ..v1::NodeOrder::default()
        });
        Some(orders)
    }
}

fn build_checkpoint(node: &str, orders: &DesiredState) -> v1::NodeOrder {
    fn texts(all: &[impl ToString]) -> Vec<String> {
        all.iter().map(ToString::to_string).collect()
    }
    let nodes = orders.nodes.iter().map(|(name, all)| v1::topology::Node {
        name: name.clone(),
        addresses: texts(all),
        vlans: Vec::new(),
    });
    let nodes = nodes.collect();
    let networks = texts(&orders.networks);
    let pools = texts(&orders.pools);
    let topology = Some(v1::Topology {
        nodes,
        networks,
        pools,
        ..v1::Topology::default()
    });
    let has_bypass = |route: &v1::PodRoute| {
        !route.selected
            || route
                .by_destination
                .iter()
                .any(|destination| destination.egress.is_empty())
    };
    let routes = orders
        .routes
        .values()
        .filter(|route| route.node == node && has_bypass(route))
        .map(strip_egress_ips)
        .collect();
    v1::NodeOrder {
        topology,
        routes,
        ..v1::NodeOrder::default()
    }
}

/// `None` if the Node has no IP of a pool.
fn build_epochs(orders: &DesiredState) -> Option<v1::Assignments> {
    let placed = orders
        .assignments
        .values()
        .filter(|assignment| assignment.epoch != 0);
    let items: Vec<_> = placed
        .map(|assignment| v1::Assignment {
            address: assignment.address.clone(),
            epoch: assignment.epoch,
            ..v1::Assignment::default()
        })
        .collect();

    (!items.is_empty()).then(|| v1::Assignments {
        items,
        ..v1::Assignments::default()
    })
}

/// The result drops the traffic that would use an egress IP, and does not change in a failover.
fn strip_egress_ips(route: &v1::PodRoute) -> v1::PodRoute {
    let by_destination = route
        .by_destination
        .iter()
        .map(|destination| v1::DestinationRoute {
            destinations: destination.destinations.clone(),
            egress: destination.egress.clone(),
            ..v1::DestinationRoute::default()
        });
    v1::PodRoute {
        address: route.address.clone(),
        pod_uid: route.pod_uid.clone(),
        node: route.node.clone(),
        selected: route.selected,
        by_destination: by_destination.collect(),
        ..v1::PodRoute::default()
    }
}

/// Writes the newest checkpoint. If that fails, there is none until a retry succeeds.
fn run_checkpoint_writer(file: &Path, writes: &Receiver<Write>) {
    let mut unwritten = None;
    loop {
        let first = match writes.recv_timeout(RETRY_INTERVAL) {
            Err(RecvTimeoutError::Disconnected) => return,
            first => first.ok(),
        };
        let (mut checkpoints, _done): (Vec<_>, Vec<_>) =
            first.into_iter().chain(writes.try_iter()).unzip();
        let is_retry = checkpoints.is_empty();
        let Some(checkpoint) = checkpoints.pop().or(unwritten.take()) else {
            continue;
        };
        let put =
            |order: &v1::NodeOrder| files::write_atomically(file, &order.encode_to_vec(), 0o600);
        if let Err(error) = checkpoint
            .as_ref()
            .map_or_else(|| files::remove_if_exists(file), put)
        {
            let removed = files::remove_if_exists(file);
            if !is_retry {
                warn!(%error, ?removed, "cannot write the checkpoint; after a reboot, Pods will wait for the leader");
            }
            unwritten = Some(checkpoint);
        }
    }
}
