//! The data plane's status, which the session reports to the leader.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use holdfast_api::ports::SHARED_UDP_BLOCK;
use holdfast_api::v1;
use prost::Message;
use tokio::sync::mpsc::UnboundedSender;

use super::claims::Claims;
use super::identity::is_selected;
use super::plan::Plan;
use super::state::State;
use crate::netlink::network::Network;
use crate::netlink::nft::Count;

/// The most Node IPs in a report.
const OWN_ADDRESSES_MAX: usize = 512;
/// The most bytes of routes that it reports to a new leader. A heartbeat must stay below 4 MiB.
const ROUTE_BYTES_MAX: usize = 3 << 19;
/// The number of additional Nodes to probe, so that a broken tunnel is detected before it is used.
pub const NEIGHBOURS: usize = 3;

/// Identifies an order across all streams.
#[derive(Clone, Copy, Default, PartialEq, PartialOrd)]
pub struct OrderId {
    pub stream: u64,
    pub number: u64,
}

#[derive(Clone, Default, PartialEq)]
pub struct DataPlaneStatus {
    pub report: v1::NodeReport,
    /// The last order whose routes are in the kernel.
    pub applied: OrderId,
    /// The Nodes to probe through the tunnel.
    pub peers: BTreeSet<String>,
    /// The floating IPs that the kernel keeps from any other Pod. `None` while the previous agent's
    /// tables are in use.
    pub guarded_ips: Option<BTreeSet<IpAddr>>,
    /// The mappings that the health in `report` has judged.
    pub mappings: Option<v1::FloatingMappings>,
    pub faults: Option<v1::ScopedFaults>,
    pub sandboxes: v1::Sandboxes,
    /// It rises when a new link needs the leader's word that no selected Pod is starting.
    pub questions: u64,
}

pub struct Reporter {
    pub next: DataPlaneStatus,
    sent: Option<DataPlaneStatus>,
    session: UnboundedSender<DataPlaneStatus>,
    state: Arc<State>,
}

impl Reporter {
    pub fn new(session: UnboundedSender<DataPlaneStatus>, state: Arc<State>) -> Reporter {
        Reporter {
            next: DataPlaneStatus::default(),
            sent: None,
            session,
            state,
        }
    }

    /// Chooses the Nodes to probe through the tunnel.
    pub fn choose_peers(&mut self, node: &str, plan: &Plan) {
        let nodes = &plan.orders.nodes;
        let later = nodes
            .range::<str, _>((Excluded(node), Unbounded))
            .map(|(name, _)| name);
        let neighbours = later
            .chain(nodes.keys().take_while(|name| name.as_str() < node))
            .take(NEIGHBOURS);

        let egress_nodes = plan
            .local_pods()
            .flat_map(|(_, pod)| pod.egress_nodes())
            .map(str::to_owned);
        self.next.peers = egress_nodes.chain(neighbours.cloned()).collect();
    }

    /// Records that the kernel has this plan, which reflects the orders up to `applied`.
    pub fn record_plan(&mut self, node: &str, plan: &Plan, applied: OrderId) {
        self.next.applied = applied;

        let routes = plan.orders.routes.values();
        let selected = routes
            .filter(|route| is_selected(route))
            .scan(0, |bytes, route| {
                let is_local = route.node == node;
                let mut route = route.clone();
                // Of another Node's Pod, the leader reads only sources and ports. Its CIDRs would
                // crowd out other Pods.
                for by_destination in route.by_destination.iter_mut().filter(|_| !is_local) {
                    by_destination.destinations = Vec::new();
                }
                *bytes += route.encoded_len();
                (*bytes <= ROUTE_BYTES_MAX).then_some(route)
            });
        self.state.readings().routes = selected.collect();

        let local = plan
            .orders
            .routes
            .iter()
            .filter(|(_, route)| route.node == node);
        let pods = local.map(|(address, route)| (*address, route.pod_uid.clone()));
        self.state.pods.send_replace(Some(pods.collect()));
    }

    /// Sends the status if it has changed, or if there are connections to hand over.
    pub fn send_status(
        &mut self,
        claims: &Claims,
        network: &Network,
        hand_overs: Vec<v1::HandOver>,
    ) {
        let readings = self.state.readings();
        let carried = claims.all.iter().map(|(address, claim)| {
            let Count { packets, bytes } = readings
                .sent
                .get(address)
                .map_or_default(|(_, count)| *count);

            v1::CarriedAddress {
                address: address.to_string(),
                epoch: claim.epoch,
                realised: claim.is_hosted() && (claim.epoch == 0 || claims.leased.covers(*address)),
                obstacle: claim.blocker.clone().unwrap_or_default(),
                packets,
                bytes,
                is_probed: !claim.is_routed,
                kept_shared_block: SHARED_UDP_BLOCK,
                ..v1::CarriedAddress::default()
            }
        });
        self.next.report.carried = carried.collect();
        // kube-proxy puts the addresses of all Services on a dummy link.
        let own = network.node_addresses().filter(|address| {
            network
                .links
                .get(&address.link)
                .is_some_and(|link| link.kind != "dummy")
        });
        self.next.report.own_addresses = own
            .map(|address| address.network.addr().to_string())
            .take(OWN_ADDRESSES_MAX)
            .collect();
        if self.sent.as_ref() != Some(&self.next) || !hand_overs.is_empty() {
            let mut standing = self.sent.insert(self.next.clone()).clone();
            standing.report.hand_overs = hand_overs;
            // The session is gone only when the agent ends.
            drop(self.session.send(standing));
        }
    }
}
