//! The first act of a boot's first agent: it closes from the checkpoint, before it has a leader.

use std::collections::BTreeMap;
use std::io;
use std::time::Instant;

use holdfast_cni::Directory;
use tracing::{info, warn};

use super::checkpoint::Checkpoint;
use super::desired_state::DesiredState;
use super::identity::{Identifier, Sandboxes, Ties};
use super::options::GatewayOptions;
use super::plan::Plan;
use super::ruleset::INET;
use super::tables;
use crate::netlink::network::Network;
use crate::netlink::nft::KernelTable;
use crate::netlink::socket::Netlink;

/// What the agent knows before it has a leader.
pub struct ColdStart {
    pub(super) directory: Directory,
    pub(super) checkpoint: Checkpoint,
    pub(super) orders: DesiredState,
    pub(super) identifier: Identifier,
    /// Whether the kernel's tables are from the checkpoint, and not from an earlier agent.
    pub(super) has_closed: bool,
}

impl ColdStart {
    /// Reads the checkpoint, and writes the tables unless an earlier agent has left its own.
    pub fn close(node: &str, options: &GatewayOptions, directory: Directory) -> ColdStart {
        let began = Instant::now();
        let mut start = ColdStart::read(node, options, directory);
        if !options.forwards() || start.orders.nodes.is_empty() {
            return start;
        }

        match start.write_tables(node, options) {
            Ok(false) => {}
            Ok(true) => {
                start.has_closed = true;
                info!(
                    took_ms = began.elapsed().as_millis(),
                    "closed from the checkpoint"
                );
            }
            Err(error) => warn!(%error, will_retry = true, "cannot close from the checkpoint"),
        }
        start
    }

    pub(super) fn read(node: &str, options: &GatewayOptions, directory: Directory) -> ColdStart {
        let checkpoint = Checkpoint::read(&directory);
        let ties = Ties::new(node.to_owned(), checkpoint.list_ties());
        let sandboxes = Sandboxes::new(options.cni_results.clone(), directory.clone());

        ColdStart {
            directory,
            orders: checkpoint.build_desired_state(),
            identifier: Identifier::new(ties, sandboxes, checkpoint.list_other_ranges()),
            checkpoint,
            has_closed: false,
        }
    }

    /// Lets the journal's records of this boot count.
    pub fn set_boot(&mut self, boot: &str) {
        self.identifier.sandboxes.boot = Some(boot.to_owned());
    }

    /// Removes the checkpoint.
    pub fn remove_checkpoint(directory: &Directory) -> io::Result<()> {
        Checkpoint::remove(directory)
    }

    /// Returns whether there were no tables.
    fn write_tables(&mut self, node: &str, options: &GatewayOptions) -> io::Result<bool> {
        let netfilter = Netlink::open_netfilter()?;
        if !KernelTable::read(&netfilter, INET)?.is_empty() {
            return Ok(false);
        }

        let route = Netlink::open_route()?;
        let network = Network::read(&route)?;
        let filters_bridges = tables::can_filter_bridges(&netfilter);

        self.identifier.ties.is_closed = true;
        let cluster = self.orders.describe_cluster(node);
        self.orders.pods = self.identifier.identify(
            &route,
            &network,
            options,
            &cluster,
            filters_bridges,
            Instant::now(),
        );

        let mut plan = Plan::new(node, options, &self.orders, &network, BTreeMap::new());
        plan.filters_bridges = filters_bridges;
        tables::write_tables(&netfilter, &plan, &BTreeMap::new())?;
        Ok(true)
    }
}
