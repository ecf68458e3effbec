//! The engine that renews leases. It has no state about Pods, placements or other Nodes, so load
//! cannot delay it.
//!
//! It only continues a lease that the coordinator has granted, and only while each heartbeat
//! follows the previous one within a lease. The coordinator waits longer than that before it
//! declares a Node lost, so the two need no lock.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_api::v1;
use tracing::debug;

use crate::messages::{STALL_THRESHOLD, StreamOutput};

pub struct Renewer {
    lease: Duration,
    delegations: BTreeMap<u64, Delegation>,
}

struct Delegation {
    until: Instant,
    /// A renewal repeats the number of the last order, because it changes nothing that an agent
    /// acknowledges.
    number: u64,
}

/// A heartbeat that may be answered once it is in the coordinator's queue.
#[derive(Clone, Copy)]
pub struct Renewal {
    stream: u64,
    lease_key: u32,
    received: Instant,
}

impl Renewer {
    pub fn new(lease: Duration) -> Renewer {
        Renewer {
            lease,
            delegations: BTreeMap::new(),
        }
    }

    /// Updates the delegation from the coordinator's output for a stream.
    pub fn handle_output(&mut self, stream: u64, output: &StreamOutput) {
        match output {
            StreamOutput::Delegate { until, number } => {
                // The renewer may have answered a heartbeat that the coordinator has yet to read.
                let until = match self.delegations.get(&stream) {
                    Some(previous) => previous.until.max(*until),
                    None => *until,
                };
                let number = *number;
                self.delegations
                    .insert(stream, Delegation { until, number });
            }
            StreamOutput::Order(order, _) => {
                if let Some(delegation) = self.delegations.get_mut(&stream) {
                    delegation.number = order.number;
                }
            }
            StreamOutput::RevokeDelegation | StreamOutput::Close => {
                _ = self.delegations.remove(&stream);
            }
            StreamOutput::Welcome(_) | StreamOutput::Refuse(_) => {}
        }
    }

    /// Returns `None` if the coordinator has to answer.
    pub fn begin_renewal(
        &self,
        stream: u64,
        report: &v1::NodeReport,
        now: Instant,
    ) -> Option<Renewal> {
        let delegation = self.delegations.get(&stream)?;

        // Only the coordinator knows whether it has declared the Node lost since.
        if now >= delegation.until {
            return None;
        }
        // The agent has armed no lease that could be granted.
        if report.lease == 0 {
            return None;
        }
        // A stopping agent needs a restart lease or a shutdown ack.
        if report.last_lease_ms.is_some() {
            return None;
        }

        Some(Renewal {
            stream,
            lease_key: report.lease,
            received: now,
        })
    }

    /// Returns the grant. `is_leader` and `now` must be read after the heartbeat was queued for the
    /// coordinator. The coordinator has handled all inputs from before `caught_up`.
    pub fn finish_renewal(
        &mut self,
        renewal: Renewal,
        is_leader: bool,
        caught_up: Instant,
        now: Instant,
    ) -> Option<v1::NodeOrder> {
        let stream = renewal.stream;

        // The next leader waits only for the leases that were armed before its election.
        if !is_leader {
            debug!(
                stream,
                "not renewing the lease: this replica is not the leader"
            );
            return None;
        }

        // The coordinator may have declared the Node lost before the heartbeat was in its queue.
        let delegation = self.delegations.get_mut(&stream)?;
        if now >= delegation.until {
            let late_by = now - delegation.until;
            debug!(
                stream,
                ?late_by,
                "not renewing the lease: the heartbeat was queued too late"
            );
            return None;
        }

        delegation.until = renewal.received + self.lease;
        Some(v1::NodeOrder {
            number: delegation.number,
            lease: renewal.lease_key,
            is_leader_busy: now > caught_up + STALL_THRESHOLD,
            ..v1::NodeOrder::default()
        })
    }
}

#[test]
fn a_heartbeat_that_is_queued_late_or_by_a_deposed_leader_gets_no_grant() {
    let lease = Duration::from_secs(3);
    let start = Instant::now();
    let mut renewer = Renewer::new(lease);
    let report = v1::NodeReport {
        lease: 7,
        ..Default::default()
    };
    assert!(renewer.begin_renewal(1, &report, start).is_none());
    renewer.handle_output(
        1,
        &StreamOutput::Delegate {
            until: start + lease,
            number: 4,
        },
    );
    let renewal = renewer
        .begin_renewal(1, &report, start)
        .expect("it is delegated");
    assert_eq!(
        renewer.finish_renewal(renewal, true, start, start + lease),
        None
    );
    assert_eq!(renewer.finish_renewal(renewal, false, start, start), None);
    assert_eq!(
        renewer
            .finish_renewal(renewal, true, start, start)
            .map(|grant| (grant.lease, grant.number)),
        Some((7, 4))
    );
}
