//! Keeps on disk what the Node needs to close without a leader: the cluster's CIDRs, what could
//! select a Pod, and each Pod's verdict.
//!
//! A stale checkpoint is safe, unless an Egress has since been applied to traffic that it lets pass.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use holdfast_api::v1;
use holdfast_cni::Directory;
use prost::Message;
use tracing::warn;

use super::desired_state::{DesiredState, key_by_address, parse_all};
use super::identity::tags::Tag;
use super::identity::{Identifier, Tie};
use crate::files;
use crate::netlink::ip::Networks;

/// How long the data plane waits for the disk. A failover must not wait for one that hangs.
const SYNC_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The file's content. Releases up to 0.7.0 wrote a `NodeOrder`, and read only the first two
/// fields.
#[derive(Clone, PartialEq, Message)]
pub struct Checkpoint {
    #[prost(message, optional, tag = "6")]
    topology: Option<v1::Topology>,
    /// The verdicts of the ties.
    #[prost(message, repeated, tag = "8")]
    routes: Vec<v1::PodRoute>,
    #[prost(message, repeated, tag = "100")]
    ties: Vec<SavedTie>,
    /// As in [`DesiredState::pod_ranges`] and [`Identifier::other_ranges`].
    #[prost(string, repeated, tag = "101")]
    pod_ranges: Vec<String>,
    #[prost(string, repeated, tag = "102")]
    other_ranges: Vec<String>,
    /// As in `ReportExtension.earlier_epochs`. Field 4 of earlier releases has those of routed IPs too,
    /// and so is not read.
    #[prost(btree_map = "string, uint64", tag = "103")]
    pub epochs: BTreeMap<String, u64>,
}

/// As in [`Tie`].
#[derive(Clone, PartialEq, Message)]
struct SavedTie {
    #[prost(string, tag = "1")]
    uid: String,
    #[prost(string, tag = "2")]
    address: String,
    #[prost(uint32, tag = "3")]
    tag: u32,
    #[prost(string, tag = "4")]
    container: String,
    #[prost(string, optional, tag = "5")]
    reported: Option<String>,
}

fn format_all<T: ToString>(all: impl IntoIterator<Item = T>) -> Vec<String> {
    all.into_iter().map(|item| item.to_string()).collect()
}

impl Checkpoint {
    /// A file that is missing or damaged counts as empty.
    pub fn read(directory: &Directory) -> Checkpoint {
        let bytes = fs::read(checkpoint_path(directory)).unwrap_or_default();
        Checkpoint::decode(&*bytes).unwrap_or_default()
    }

    /// An agent without the gateway would let it go stale.
    pub fn remove(directory: &Directory) -> io::Result<()> {
        files::remove_if_exists(&checkpoint_path(directory))
    }

    fn with_pods(&self, orders: &DesiredState, identifier: &Identifier) -> Checkpoint {
        let ties = identifier.ties.list();
        let save = |tie: &Tie| SavedTie {
            uid: tie.uid.clone(),
            address: tie.address.to_string(),
            tag: tie.tag.0,
            container: tie.container.clone(),
            reported: tie.reported.clone(),
        };

        Checkpoint {
            epochs: self.epochs.clone(),
            topology: (!orders.nodes.is_empty()).then(|| build_topology(orders)),
            routes: ties.iter().filter_map(|tie| tie.verdict.clone()).collect(),
            ties: ties.iter().map(save).collect(),
            pod_ranges: format_all(orders.pod_ranges.cidrs()),
            other_ranges: format_all(identifier.other_ranges.cidrs()),
        }
    }

    /// It has no egress IP and no route.
    pub fn build_desired_state(&self) -> DesiredState {
        let mut orders = DesiredState::default();
        orders.apply_order(v1::NodeOrder {
            topology: self.topology.clone(),
            ..v1::NodeOrder::default()
        });
        orders.pod_ranges = parse_all(&self.pod_ranges).into_iter().collect();
        orders
    }

    /// Whether an agent of 0.8.0 or later has written it.
    pub fn has_selectors(&self) -> bool {
        self.topology
            .as_ref()
            .is_some_and(|topology| topology.selectors.is_some())
    }

    pub fn list_other_ranges(&self) -> Networks {
        parse_all(&self.other_ranges).into_iter().collect()
    }

    pub fn list_ties(&self) -> Vec<Tie> {
        let verdicts = self.index_routes();
        let restore = |(address, saved): (_, &SavedTie)| Tie {
            uid: saved.uid.clone(),
            address,
            tag: Tag(saved.tag),
            container: saved.container.clone(),
            reported: saved.reported.clone(),
            verdict: verdicts
                .get(&(&saved.uid, &saved.address))
                .copied()
                .cloned(),
        };
        if !self.ties.is_empty() {
            return key_by_address(&self.ties, |tie| &tie.address)
                .map(restore)
                .collect();
        }

        // An earlier release has saved only verdicts. No link has the tag 0.
        let without_link = |(address, route): (_, &v1::PodRoute)| Tie {
            uid: route.pod_uid.clone(),
            address,
            tag: Tag(0),
            container: String::new(),
            reported: None,
            verdict: Some(route.clone()),
        };
        key_by_address(&self.routes, |route| &route.address)
            .map(without_link)
            .collect()
    }

    fn index_routes(&self) -> HashMap<(&String, &String), &v1::PodRoute> {
        let routes = self.routes.iter();
        routes
            .map(|route| ((&route.pod_uid, &route.address), route))
            .collect()
    }

    /// Whether a Pod has another verdict than in an earlier checkpoint.
    fn revokes(&self, earlier: &Checkpoint) -> bool {
        let verdicts = self.index_routes();
        earlier
            .index_routes()
            .into_iter()
            .any(|(pod, old)| verdicts.get(&pod).is_some_and(|new| *new != old))
    }
}

/// The file has its own directory, because [`files::write_atomically`] allows one writer per
/// directory.
fn checkpoint_path(directory: &Directory) -> PathBuf {
    directory.0.join("egress/checkpoint")
}

fn build_topology(orders: &DesiredState) -> v1::Topology {
    let nodes = orders
        .nodes
        .iter()
        .map(|(name, addresses)| v1::topology::Node {
            name: name.clone(),
            addresses: format_all(addresses),
            vlans: Vec::new(),
        });

    v1::Topology {
        nodes: nodes.collect(),
        networks: format_all(&orders.networks),
        pools: format_all(&orders.pools),
        selectors: Some(orders.selectors.kinds),
        unselected: format_all(&orders.selectors.unselected),
        ..v1::Topology::default()
    }
}

/// A checkpoint to write. The sender is dropped when that is done.
type Write = (Vec<u8>, Sender<()>);

pub struct CheckpointWriter {
    last: Checkpoint,
    writes: Sender<Write>,
}

impl CheckpointWriter {
    pub fn start(directory: &Directory, last: Checkpoint) -> io::Result<CheckpointWriter> {
        let file = checkpoint_path(directory);
        let (writes, queue) = channel();
        thread::Builder::new()
            .name("checkpoint".to_owned())
            .spawn(move || run_writer(&file, &queue))?;
        Ok(CheckpointWriter { last, writes })
    }

    pub fn save_pods(&mut self, orders: &DesiredState, identifier: &Identifier) {
        self.save(self.last.with_pods(orders, identifier));
    }

    pub fn save_epochs(&mut self, epochs: impl Iterator<Item = (IpAddr, u64)>) {
        let epochs = epochs
            .map(|(address, epoch)| (address.to_string(), epoch))
            .collect();
        if epochs != self.last.epochs {
            self.save(Checkpoint {
                epochs,
                ..self.last.clone()
            });
        }
    }

    /// Waits for the disk only if a reboot would bring back a verdict that no longer holds.
    fn save(&mut self, checkpoint: Checkpoint) {
        if checkpoint == self.last {
            return;
        }

        let (done, written) = channel();
        let is_queued = self.writes.send((checkpoint.encode_to_vec(), done)).is_ok();
        if is_queued && checkpoint.revokes(&self.last) {
            written.recv_timeout(SYNC_TIMEOUT).ok();
        }
        self.last = checkpoint;
    }
}

/// Writes the newest checkpoint, and retries if that fails.
fn run_writer(file: &Path, writes: &Receiver<Write>) {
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

        if let Err(error) = files::write_atomically(file, &checkpoint, 0o600) {
            if !is_retry {
                let stripped = strip_verdicts(file).or_else(|_| files::remove_if_exists(file));
                warn!(%error, ?stripped, "cannot write the checkpoint; after a reboot, Pods will wait for the leader");
            }
            unwritten = Some(checkpoint);
        }
    }
}

/// Leaves only the cluster's CIDRs in a stale file, so that it closes for all Pods. It is rewritten
/// in place, because a full disk has no room for another.
fn strip_verdicts(file: &Path) -> io::Result<()> {
    let mut checkpoint = Checkpoint::decode(&*fs::read(file)?)?;
    checkpoint.routes.clear();
    if let Some(topology) = &mut checkpoint.topology {
        topology.unselected.clear();
        topology.selectors = Some(v1::topology::Selectors {
            has_egresses: true,
            has_floating_pools: true,
        });
    }

    let bytes = checkpoint.encode_to_vec();
    let mut output = fs::File::options().write(true).open(file)?;
    io::Write::write_all(&mut output, &bytes)?;
    output.set_len(bytes.len() as u64)?;
    output.sync_all()
}
