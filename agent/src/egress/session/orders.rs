//! Applies the leader's orders: first to the fence, then to the lease, and last to the data plane.

use std::io;
use std::mem::{replace, take};
use std::time::Instant;

use holdfast_api::gateway::digest_route;
use holdfast_api::v1;
use rand::RngExt;
use tracing::{debug, warn};

use super::{COMMIT_FAILURES_MAX, Output, Session, ShutdownAck};
use crate::egress::data_plane::Event;
use crate::egress::desired_state::key_by_address;
use crate::egress::fence::{CommittedFence, Epochs, Leased};
use crate::egress::status::OrderId;

impl Session {
    pub(super) fn handle_order(
        &mut self,
        mut order: v1::NodeOrder,
        extension: &v1::OrderExtension,
        now: Instant,
    ) {
        let Some(stream) = &mut self.stream else {
            return;
        };

        self.failpoints.stop_if_set("answered");
        stream.pace.record_order(&order, now, self.random.random());
        self.topology.join(&mut order);
        if let Some(update) = &order.floating {
            self.floating_digest = update.digest;
        }

        stream.received.number = take(&mut order.number);
        let id = stream.received;
        let lease = take(&mut order.lease);
        let ack = if take(&mut order.farewell) {
            Some(ShutdownAck::WithRestartLease)
        } else if extension.may_stop_without_restart_lease {
            Some(ShutdownAck::WithoutRestartLease)
        } else {
            None
        };

        // The grant is only noted here, because this order's removals must be committed first.
        if lease != 0 {
            stream.grant = Some((lease, ack));
            if let Some(questions) = stream.unanswered.take() {
                let stream = stream.received.stream;
                self.orders.push(Event::Answered { questions, stream });
            }
            self.witness
                .record_grant(stream.lease, take(&mut order.is_leader_busy), now);
            self.idle_until = match take(&mut order.idle_ms) {
                0 => None,
                _ => Some(stream.pace.deadline()),
            };
        }

        if let Some(all) = &order.assignments {
            let carried: Epochs = key_by_address(&all.items, |assignment| &assignment.address)
                .map(|(address, assignment)| (address, assignment.epoch))
                .collect();
            debug!(
                order = id.number,
                ips = carried.len(),
                "received the assignments"
            );
            self.record_lapsed_ips(&carried, id);
            self.fence.set_allowed_ips(carried);
            let permitted = extension.long_lease_ips.iter();
            self.permitted_long_ips = permitted.filter_map(|ip| ip.parse().ok()).collect();
            self.outbox.set_awaited(&all.awaited_hand_overs);
        }

        if let Some(config) = order.witnesses.take()
            && let Err(error) = self.witness.configure(config)
        {
            warn!(%error, will_retry = true, "cannot save the new witnesses; the previous ones stay in effect");
        }
        self.is_heartbeat_due = take(&mut order.report_now);

        if let Some(ranges) = &extension.peer_ranges {
            let cidrs = ranges.cidrs.iter().filter_map(|cidr| cidr.parse().ok());
            self.outputs
                .push(Output::DataPlane(Event::PeerRanges(cidrs.collect())));
        }
        if let Some(ranges) = &extension.pod_ranges {
            let cidrs = ranges.cidrs.iter().filter_map(|cidr| cidr.parse().ok());
            self.outputs
                .push(Output::DataPlane(Event::PodRanges(cidrs.collect())));
        }
        if let Some(is_observer) = extension.is_gateway_observer {
            self.outputs
                .push(Output::DataPlane(Event::GatewayObserver(is_observer)));
        }

        if order != v1::NodeOrder::default() {
            self.update_route_digests(&order);
            self.orders.push(Event::Order(id, Box::new(order)));
        }
    }

    /// Another Egress may have got an IP while this Node had no lease, and the old SNAT rules last
    /// until the data plane completes a pass. The leader does not return an IP that is still reported.
    ///
    /// A leased IP is reported as released sooner, because its next Node waits for that.
    fn record_lapsed_ips(&mut self, assigned: &Epochs, order: OrderId) {
        let mut removed = self.fence.allowed_ips().clone();
        removed.retain(|address, _| !assigned.contains_key(address));
        if removed.is_empty() {
            return;
        }

        let leased = self.fence.read_leased();
        for (address, epoch) in removed {
            if !leased.covers(address) {
                debug!(%address, epoch, "reporting a lapsed IP until its rules are gone");
                self.lapsed_ips.insert(address, (epoch, order));
            }
        }
    }

    fn update_route_digests(&mut self, order: &v1::NodeOrder) {
        if order.all_routes {
            self.route_digests = Some(v1::RouteDigests::default());
        }
        let Some(digests) = &mut self.route_digests else {
            return;
        };
        for address in &order.ended_routes {
            digests.by_address.remove(address);
        }
        digests.by_address.extend(
            order
                .routes
                .iter()
                .map(|route| (route.address.clone(), digest_route(route))),
        );
    }

    pub(super) fn handle_commit(&mut self, written: io::Result<CommittedFence>) {
        let before = self.fence.allowed_ips().len();
        match written.and_then(|committed| self.fence.handle_commit(committed)) {
            Ok(has_new_rules) => {
                self.commit_failures = None;

                // New rules may have removed its timer, so it is armed again.
                if has_new_rules {
                    self.restart_lease = None;
                }

                let has_removed = self.fence.allowed_ips().len() < before;
                if has_removed {
                    self.failpoints.stop_if_set("fenced");
                } else if !self.orders.is_empty() && self.fence.is_committed() {
                    self.failpoints.stop_if_set("assigned");
                }
                self.is_heartbeat_due = has_new_rules || has_removed;
            }
            Err(error) => {
                let count = self
                    .commit_failures
                    .take()
                    .map_or(0, |(count, _)| count)
                    .saturating_add(1);
                if count <= COMMIT_FAILURES_MAX {
                    warn!(%error, will_retry = true, "failed to update the lease filter");
                }
                self.commit_failures = Some((count, error.to_string()));
            }
        }
    }

    /// Activates the lease that the leader has granted, once every removal from the fence is
    /// committed.
    pub(super) fn grant_lease(&mut self) {
        let Some(stream) = &mut self.stream else {
            return;
        };

        // This leader may not wait for a long lease that only an earlier stream has permitted.
        let may_grant =
            self.fence.may_grant() && (stream.has_granted || !self.fence.has_stale_long_ips());
        if may_grant && let Some((regular, ack)) = stream.grant.take() {
            // The ledger has the restart lease only if the Node keeps its addresses.
            let keeps_ips =
                ack == Some(ShutdownAck::WithRestartLease) && !self.fence.allowed_ips().is_empty();
            let key = match self.restart_lease {
                Some(restart) if keeps_ips => restart,
                _ => regular,
            };

            match self.fence.grant_lease(key) {
                Ok(true) => {
                    self.has_shutdown_ack = ack.is_some();
                    self.outputs.push(Output::Renewed {
                        is_first_of_stream: !replace(&mut stream.has_granted, true),
                    });
                    self.failpoints.stop_if_set("renewed");
                }
                // The next heartbeat arms another.
                Ok(false) => {}
                Err(error) => debug!(key, %error, "failed to activate the lease"),
            }
        }

        // From this number, the leader concludes that no earlier lease or removed IP is in effect.
        if stream.has_granted && self.fence.is_committed() {
            stream.last_enforced = stream.received.number;
        }
    }

    /// Passes on the orders that the fence enforces, and the state of the lease.
    pub(super) fn update_data_plane(&mut self, now: Instant) {
        if self.fence.is_committed() {
            self.outputs
                .extend(self.orders.drain(..).map(Output::DataPlane));
        }

        // An idle agent counts as leased between its heartbeats, which spares the data plane two
        // passes for each. Once an answer is overdue, the map of floating IPs must expire.
        let idle_until = self.idle_until.filter(|_| self.is_idle());
        let leased_until = self.fence.lease_end().max(idle_until);
        let is_leased = leased_until.is_some_and(|end| now < end);
        let leased = if is_leased {
            Leased::All
        } else if self.fence.long_lease_end().is_some_and(|end| now < end) {
            Leased::Only(self.fence.long_ips().clone())
        } else {
            Leased::NONE
        };
        if leased == self.leased {
            return;
        }

        let mut allowed = self.fence.allowed_ips().keys();
        if allowed.any(|address| self.leased.covers(*address) && !leased.covers(*address)) {
            self.outputs.push(Output::Lapsed);
        }
        self.leased = leased.clone();
        self.outputs.push(Output::DataPlane(Event::Leased(leased)));
    }
}
