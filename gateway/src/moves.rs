//! The leader's part of a planned move, and of the hand-over of its connections. No clock and no
//! I/O.
//!
//! 1. The ledger places an IP elsewhere. Its holder keeps it until the next Node has answered.
//! 2. The holder closes its fence, and reports the connections. It keeps them too, in case this
//!    leader fails.
//! 3. The next Node gets them with the IP, and again on each new stream.
//! 4. It reports that it hosts the IP. That ends the move.
//!
//! A hand-over that the next Node may have had before is incomplete, because that Node may have
//! opened flows since, and lost them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

use holdfast_api::gateway::{
    HAND_OVER_LIFETIME, HAND_OVER_MAX, SMALL_HAND_OVER_MAX, limit_hand_overs, mark_incomplete,
};
use holdfast_api::v1;
use holdfast_gateway_core::IpCause;
use holdfast_statemachine::Name;
use tracing::{debug, info, warn};

use crate::metrics::Metrics;
use crate::options::to_millis;

pub struct Moves {
    by_ip: BTreeMap<IpAddr, Move>,
    metrics: Metrics,
}

struct Move {
    from: Name,
    /// The next Node, and the epoch of its placement. The Node is unknown until the ledger was
    /// compared.
    to: Option<Name>,
    epoch: u64,
    /// Whether the next Node has reported since the move began.
    has_answered: bool,
    /// Whether a leader may have assigned this placement. If so, the connections are complete for
    /// no later one.
    may_be_assigned: bool,
    /// Why the holder keeps the IP, as last logged.
    blocker: Option<IpCause>,
    began: Instant,
    hand_over: Option<HandOver>,
}

struct HandOver {
    message: v1::HandOver,
    received: Instant,
    /// Whether the next Node's current stream has had it.
    is_sent: bool,
}

impl Move {
    fn new(from: Name, epoch: u64, now: Instant) -> Move {
        Move {
            from,
            to: None,
            epoch,
            has_answered: false,
            may_be_assigned: false,
            blocker: None,
            began: now,
            hand_over: None,
        }
    }

    fn leads_to(&self, node: &Name) -> bool {
        self.to.as_ref() == Some(node)
    }
}

impl Moves {
    pub fn new(metrics: Metrics) -> Moves {
        Moves {
            by_ip: BTreeMap::new(),
            metrics,
        }
    }

    /// Ends the moves that the ledger has overtaken. `placed` returns the epoch of an IP's
    /// placement.
    pub fn end_obsolete(&mut self, placed: impl Fn(IpAddr) -> Option<u64>) {
        let is_obsolete = |address: &IpAddr, planned: &mut Move| {
            placed(*address).is_none_or(|now| now != planned.epoch && planned.may_be_assigned)
        };

        for (_, ended) in self.by_ip.extract_if(.., is_obsolete) {
            if let Some(hand_over) = ended.hand_over {
                discard(
                    &self.metrics,
                    &hand_over.message,
                    "the IP's assignment has changed again",
                );
            }
        }
    }

    /// Directs an IP's move to its placement. If there is none, one begins from `holder`. Returns
    /// whether the next Node must be asked for a report.
    pub fn direct(
        &mut self,
        address: IpAddr,
        holder: Option<&Name>,
        to: &Name,
        epoch: u64,
        now: Instant,
    ) -> bool {
        if let Some(holder) = holder {
            self.by_ip
                .entry(address)
                .or_insert_with(|| Move::new(holder.clone(), epoch, now));
        }
        let Some(planned) = self
            .by_ip
            .get_mut(&address)
            .filter(|planned| !planned.leads_to(to) || planned.epoch != epoch)
        else {
            return false;
        };

        if planned.from != *to {
            info!(%address, from = %planned.from, %to, epoch, "moving an egress IP");
        }
        planned.to = Some(to.clone());
        planned.epoch = epoch;
        planned.has_answered = false;
        true
    }

    /// Records a Node's report. Returns whether a move has waited for it.
    pub fn record_report(&mut self, node: &Name) -> bool {
        let mut was_awaited = false;
        for planned in self
            .by_ip
            .values_mut()
            .filter(|planned| planned.leads_to(node))
        {
            was_awaited |= !std::mem::replace(&mut planned.has_answered, true);
        }
        was_awaited
    }

    pub fn has_answer(&self, address: IpAddr) -> bool {
        self.by_ip
            .get(&address)
            .is_none_or(|planned| planned.has_answered)
    }

    /// Logs why an IP stays on its holder, once for each reason.
    pub fn record_blocker(&mut self, address: IpAddr, cause: IpCause, now: Instant) {
        if let Some(planned) = self.by_ip.get_mut(&address)
            && planned.blocker.as_ref() != Some(&cause)
        {
            let why = cause.to_string();
            let waited_ms = to_millis(now - planned.began);
            info!(%address, node = %planned.from, why, waited_ms, "the egress IP stays until its next Node is ready");
            planned.blocker = Some(cause);
        }
    }

    pub fn record_assignment(&mut self, address: IpAddr) {
        self.by_ip
            .entry(address)
            .and_modify(|planned| planned.may_be_assigned = true);
    }

    /// Ends the move of an IP that its next Node hosts.
    pub fn finish(&mut self, address: IpAddr) {
        self.by_ip.remove(&address);
    }

    /// Takes the connections of an IP that the reporting Node may still hold, or has released under
    /// the previous leader.
    pub fn receive(
        &mut self,
        node: &Name,
        address: IpAddr,
        mut message: v1::HandOver,
        now: Instant,
    ) {
        // They count only for the placement that the previous leader has named.
        if message.epoch != 0 && !self.by_ip.contains_key(&address) {
            mark_incomplete(&mut message);
            let continued = Move {
                may_be_assigned: true,
                ..Move::new(node.clone(), message.epoch, now)
            };
            self.by_ip.insert(address, continued);
        }

        match self
            .by_ip
            .get_mut(&address)
            .filter(|planned| planned.from == *node)
        {
            // Each new stream repeats it.
            Some(Move {
                hand_over: Some(_), ..
            }) => {}
            Some(planned) => planned.hand_over = Some(accept(node, message, now)),
            // Each deletion of an Egress ends here, which is no fault.
            None => {
                let connections = message.connections.len();
                debug!(%address, connections, "no other Node takes the IP; discarding its connections");
                self.metrics
                    .discarded_connections
                    .inc_by(connections as u64);
            }
        }
    }

    /// Discards the connections of an IP that its Node has released too late, unless they are here
    /// already.
    pub fn reject(&self, address: IpAddr, message: &v1::HandOver) {
        if message.epoch == 0
            || self
                .by_ip
                .get(&address)
                .is_some_and(|planned| planned.hand_over.is_none())
        {
            discard(&self.metrics, message, "the IP has moved without them");
        }
    }

    pub fn expire_hand_overs(&mut self, now: Instant) {
        for planned in self.by_ip.values_mut() {
            if let Some(expired) = planned
                .hand_over
                .take_if(|hand_over| now >= hand_over.received + HAND_OVER_LIFETIME)
            {
                discard(
                    &self.metrics,
                    &expired.message,
                    "the next Node has not taken the IP in time",
                );
            }
        }
    }

    /// The IPs that move away from a Node, each with the epoch of its placement.
    pub fn list_departures(&self, node: &Name) -> impl Iterator<Item = (IpAddr, u64)> {
        self.by_ip
            .iter()
            .filter(move |(_, planned)| planned.from == *node)
            .map(|(address, planned)| (*address, planned.epoch))
    }

    /// A Node has a new stream, on which it must answer again, and get its hand-overs again.
    pub fn reset_stream(&mut self, node: &Name) {
        for planned in self
            .by_ip
            .values_mut()
            .filter(|planned| planned.leads_to(node))
        {
            planned.has_answered = false;

            if let Some(sent) = planned
                .hand_over
                .as_mut()
                .filter(|hand_over| hand_over.is_sent)
            {
                let lost =
                    limit_hand_overs(std::slice::from_mut(&mut sent.message), SMALL_HAND_OVER_MAX);
                count_discarded(
                    &self.metrics,
                    &sent.message.address,
                    lost[0],
                    "too many to send again",
                );
                mark_incomplete(&mut sent.message);
                sent.is_sent = false;
            }
        }
    }

    pub fn has_unsent(&self, node: &Name) -> bool {
        let mut arrivals = self
            .by_ip
            .values()
            .filter(|planned| planned.leads_to(node) && planned.may_be_assigned);
        arrivals.any(|planned| {
            planned
                .hand_over
                .as_ref()
                .is_some_and(|hand_over| !hand_over.is_sent)
        })
    }

    /// `is_assigned` returns whether the Node is assigned an IP in an epoch.
    pub fn take_unsent(
        &mut self,
        node: &Name,
        is_assigned: impl Fn(IpAddr, u64) -> bool,
    ) -> Vec<v1::HandOver> {
        let arrivals = self
            .by_ip
            .iter_mut()
            .filter(|(ip, planned)| planned.leads_to(node) && is_assigned(**ip, planned.epoch));
        let mut unsent = Vec::new();
        for hand_over in arrivals
            .filter_map(|(_, planned)| planned.hand_over.as_mut())
            .filter(|hand_over| !hand_over.is_sent)
        {
            hand_over.is_sent = true;
            unsent.push(hand_over.message.clone());
        }

        let lost = limit_hand_overs(&mut unsent, HAND_OVER_MAX as usize);
        for (hand_over, connections) in unsent.iter().zip(lost) {
            count_discarded(
                &self.metrics,
                &hand_over.address,
                connections,
                "too many move to one Node at once",
            );
        }
        unsent
    }
}

fn accept(node: &Name, message: v1::HandOver, now: Instant) -> HandOver {
    let connections = message.connections.len();
    info!(address = message.address, %node, connections, "received the connections of an egress IP");
    HandOver {
        message,
        received: now,
        is_sent: false,
    }
}

fn discard(metrics: &Metrics, hand_over: &v1::HandOver, why: &str) {
    count_discarded(
        metrics,
        &hand_over.address,
        hand_over.connections.len(),
        why,
    );
}

fn count_discarded(metrics: &Metrics, address: &str, connections: usize, why: &str) {
    if connections > 0 {
        warn!(
            address,
            connections, why, "discarded handed-over connections"
        );
        metrics.discarded_connections.inc_by(connections as u64);
    }
}
