//! Keeps a listener's anonymous and authenticated connections within their limits.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use crate::limits::Limits;
use crate::pool::{Close, Connection, Pool};

/// The minimum interval between two warnings of one kind. A client may cause thousands in a second.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Rate-limits a warning.
#[derive(Default)]
pub struct WarningLimiter(Option<Instant>);

impl WarningLimiter {
    pub fn should_log(&mut self) -> bool {
        let is_due = self.0.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if is_due {
            self.0 = Some(Instant::now());
        }
        is_due
    }
}

pub struct Admission {
    limits: Limits,
    state: Mutex<State>,
}

struct State {
    last_id: u64,
    anonymous: Pool<IpAddr>,
    authenticated: Pool<String>,
    anonymous_full: WarningLimiter,
    authenticated_full: WarningLimiter,
}

impl Admission {
    pub fn new(limits: Limits) -> Admission {
        let state = State {
            last_id: 0,
            anonymous: Pool::new(),
            authenticated: Pool::new(),
            anonymous_full: WarningLimiter::default(),
            authenticated_full: WarningLimiter::default(),
        };
        Admission {
            limits,
            state: Mutex::new(state),
        }
    }

    /// At the limit, this closes another anonymous connection.
    pub fn admit_anonymous(self: &Arc<Admission>, from: IpAddr, socket: Arc<dyn Close>) -> Ticket {
        let mut state = self.state.lock();
        let limit = self.limits.anonymous;
        if state.anonymous.len() >= limit
            && let Some(from) = state.anonymous.close_oldest_of_largest()
            && state.anonymous_full.should_log()
        {
            warn!(%from, limit, "too many unauthenticated connections; closing the oldest");
        }
        let id = state.last_id + 1;
        state.last_id = id;
        state.anonymous.insert(
            id,
            from.to_canonical(),
            Connection {
                accepted: Instant::now(),
                socket,
            },
        );
        Ticket {
            id,
            admission: self.clone(),
        }
    }

    pub fn is_full(&self) -> bool {
        self.state.lock().anonymous.len() >= self.limits.anonymous
    }

    /// Closes the anonymous connections that have timed out. Returns the earliest time at which the
    /// next one can.
    pub fn close_expired(&self) -> Instant {
        let mut state = self.state.lock();
        let now = Instant::now();
        while let Some((id, accepted)) = state.anonymous.oldest() {
            if accepted + self.limits.timeout > now {
                return accepted + self.limits.timeout;
            }
            state.anonymous.close(id);
        }
        now + self.limits.timeout
    }
}

/// The handle by which a server reports a connection's client.
#[derive(Clone)]
pub struct Ticket {
    id: u64,
    admission: Arc<Admission>,
}

impl Ticket {
    /// Counts the connection as one of this client, unless it has a client already. Returns whether
    /// it is still open.
    ///
    /// Beyond the limit, the client with the most connections loses its newest, which may be this
    /// one.
    pub fn authenticate(&self, client: impl FnOnce() -> String) -> bool {
        let mut state = self.admission.state.lock();
        let limit = self.admission.limits.authenticated;
        if let Some((_, connection)) = state.anonymous.remove(self.id) {
            state.authenticated.insert(self.id, client(), connection);
        }
        if state.authenticated.len() > limit
            && let Some(client) = state.authenticated.close_newest_of_largest()
            && state.authenticated_full.should_log()
        {
            warn!(
                client,
                limit, "too many authenticated connections for the open file limit; closing one"
            );
        }
        state.authenticated.contains(self.id)
    }

    /// Takes the connection out of all limits, so that the listener never closes it.
    pub fn exempt(&self) {
        let mut state = self.admission.state.lock();
        state.anonymous.remove(self.id);
        state.authenticated.remove(self.id);
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ticket({})", self.id)
    }
}
