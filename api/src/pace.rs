//! An agent's heartbeat intervals, stream timeout and reconnect delay.

use std::time::{Duration, Instant};

use crate::v1;

/// The longest time between two heartbeats of an agent that is not idle. A lease lasts for at least
/// six.
const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// The timeout for the response to a stream's first report, which waits for the ledger.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
/// The reconnect delay, and the maximum jitter that an idle agent adds to it.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
const IDLE_RECONNECT_JITTER: Duration = Duration::from_secs(5);
/// The shortest pause between two calls of `Agent.Heartbeat`.
pub const IPAM_HEARTBEAT: Duration = Duration::from_secs(3);

/// The timing of one `Gateway.Session` stream.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    lease: Duration,
    last_order_at: Instant,
    has_grant: bool,
    /// When the next heartbeat is due, if the last grant has made the agent idle.
    idle_until: Option<Instant>,
}

impl Pace {
    /// Starts timing a stream whose `Welcome` has this lease duration.
    pub fn new(lease: Duration, now: Instant) -> Pace {
        Pace {
            lease,
            last_order_at: now,
            has_grant: false,
            idle_until: None,
        }
    }

    /// The time between two heartbeats of an agent that is not idle.
    pub fn heartbeat(lease: Duration) -> Duration {
        HEARTBEAT_INTERVAL_MAX.min(lease / 6)
    }

    /// Updates the timers for a received order.
    pub fn handle_order(&mut self, order: &v1::NodeOrder, now: Instant) {
        self.record_order(order, now, rand::random());
    }

    /// As [`Pace::handle_order`], with `jitter` from 0 to 1 in place of a random number.
    pub fn record_order(&mut self, order: &v1::NodeOrder, now: Instant, jitter: f64) {
        self.last_order_at = now;
        if order.lease != 0 {
            self.has_grant = true;
            self.idle_until =
                (order.idle_ms != 0).then(|| now + apply_jitter(order.idle_ms, jitter));
        }
    }

    /// The time until which no heartbeat is due. `None` unless the agent is idle.
    pub fn idle_until(&self) -> Option<Instant> {
        self.idle_until
    }

    /// When the stream times out, unless an order arrives. Reconnecting is faster than waiting for
    /// TCP to retransmit.
    pub fn deadline(&self) -> Instant {
        match self.idle_until {
            None if self.has_grant => self.last_order_at + self.lease / 2,
            until => {
                until.map_or(self.last_order_at, |until| until.max(self.last_order_at))
                    + self.lease.max(FIRST_RESPONSE_TIMEOUT)
            }
        }
    }
}

/// The delay before reconnecting. `is_idle` is whether the last grant, on any stream, made the
/// agent idle.
///
/// Idle agents add jitter, so that thousands of TLS handshakes do not delay the Nodes that host
/// IPs.
pub fn reconnect_pause(is_idle: bool) -> Duration {
    if is_idle {
        RECONNECT_DELAY + IDLE_RECONNECT_JITTER.mul_f64(rand::random())
    } else {
        RECONNECT_DELAY
    }
}

/// The pause after a call of `Agent.Heartbeat` that was answered with this `pause_ms`, or with 0 if
/// none was.
pub fn ipam_pause(pause_ms: u32) -> Duration {
    apply_jitter(pause_ms, rand::random()).max(IPAM_HEARTBEAT)
}

/// Subtracts up to a fifth, so that agents that started together drift apart.
fn apply_jitter(millis: u32, jitter: f64) -> Duration {
    Duration::from_millis(millis.into()).mul_f64(1.0 - jitter / 5.0)
}

#[test]
fn only_a_grant_begins_and_ends_idleness() {
    let now = Instant::now();
    let second = Duration::from_secs(1);
    let order = |lease, idle_ms| v1::NodeOrder {
        lease,
        idle_ms,
        ..Default::default()
    };
    let mut pace = Pace::new(second * 2, now);
    assert_eq!(pace.deadline(), now + FIRST_RESPONSE_TIMEOUT);
    pace.handle_order(&order(1, 10_000), now);
    pace.handle_order(&order(0, 0), now + second);
    let until = pace.idle_until().expect("it is idle");
    assert!((now + second * 7..=now + second * 10).contains(&until));
    assert_eq!(pace.deadline(), until + FIRST_RESPONSE_TIMEOUT);
    pace.handle_order(&order(2, 0), now + second);
    assert_eq!(
        (pace.idle_until(), pace.deadline()),
        (None, now + second * 2)
    );
}
