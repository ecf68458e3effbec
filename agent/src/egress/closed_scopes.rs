//! Finds the scopes whose nftables rules the kernel refuses, and writes all others. No clock and no
//! I/O.
//!
//! A transaction fails as a whole, and its error names no scope: a module is missing, or the rules
//! are too large. But a failed one changes nothing, so trials are harmless.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use holdfast_backoff::ExponentialBackoff;
use tracing::debug;

use super::faults::Scope;

/// How long a scope stays closed, by the number of its relapses.
const RETRY_BACKOFF: ExponentialBackoff = ExponentialBackoff {
    min: Duration::from_secs(5),
    max: Duration::from_mins(5),
    jitter: 0.0,
};
/// A scope *relapses* if it is refused so soon after it has opened again. That happens to an IP
/// whose Pods use another IP while it is closed, and whose rules fit only without them.
const RELAPSE_WINDOW: Duration = Duration::from_secs(30);
/// The most scopes that are tried as the only cause of a refusal. Each trial builds all tables.
const SINGLE_TRIALS_MAX: usize = 32;

/// The scopes that need rules, each with a digest of those.
pub type Digests = BTreeMap<Scope, u64>;

struct Refusal {
    why: String,
    digest: u64,
    retry_at: Instant,
    relapses: u32,
}

impl Refusal {
    fn is_retry_due(&self, digest: u64, now: Instant) -> bool {
        now >= self.retry_at || (digest != self.digest && self.relapses == 0)
    }
}

/// How a scope's rules compare with the kernel's. The first is the likeliest to be refused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Added,
    Modified,
    None,
}

pub struct ClosedScopes {
    closed: BTreeMap<Scope, Refusal>,
    /// When each scope has opened again, and its relapses until then.
    reopened: BTreeMap<Scope, (Instant, u32)>,
    written: Digests,
}

impl ClosedScopes {
    /// `inherited` has the scopes that the previous agent has written.
    pub fn new(inherited: impl Iterator<Item = Scope>) -> ClosedScopes {
        ClosedScopes {
            closed: BTreeMap::new(),
            reopened: BTreeMap::new(),
            written: inherited.map(|scope| (scope, 0)).collect(),
        }
    }

    /// Each closed scope, with the kernel's error.
    pub fn list(&self) -> impl Iterator<Item = (Scope, &str)> {
        let closed = self.closed.iter();
        closed.map(|(scope, refusal)| (*scope, refusal.why.as_str()))
    }

    pub fn retain(&mut self, is_needed: impl Fn(Scope) -> bool) {
        self.closed.retain(|scope, _| is_needed(*scope));
    }

    /// Only the Node of an IP has the rules that relapse. Once the IP has moved on, the rules for
    /// this Node's own Pods must not wait.
    pub fn retain_relapses(&mut self, is_assigned: impl Fn(Scope) -> bool) {
        self.reopened.retain(|scope, _| is_assigned(*scope));
        self.closed
            .retain(|scope, refusal| refusal.relapses == 0 || is_assigned(*scope));
    }

    /// Writes as many of the `wanted` scopes as the kernel takes. `write` commits the tables, with
    /// rules that drop in place of the scopes that it is given.
    ///
    /// It fails only if the kernel refuses the tables even with every scope closed.
    pub fn write_scopes(
        &mut self,
        wanted: &Digests,
        now: Instant,
        mut write: impl FnMut(&BTreeSet<Scope>) -> io::Result<()>,
    ) -> io::Result<()> {
        let known: BTreeSet<Scope> = self.closed.keys().copied().collect();
        self.reopened
            .retain(|_, (since, _)| now < *since + RELAPSE_WINDOW);

        // The first failure may be a race with another writer, for which nothing must close.
        let mut closed = match write(&known).or_else(|_| write(&known)) {
            Ok(()) => known,
            Err(error) => self.close_suspects(wanted, known, error, &mut write)?,
        };

        // Each has a transaction of its own, so an error is that scope's.
        for (&scope, &digest) in wanted {
            let is_due = self
                .closed
                .get(&scope)
                .is_none_or(|refusal| refusal.is_retry_due(digest, now));
            if !is_due || !closed.remove(&scope) {
                continue;
            }

            let previous = self.closed.remove(&scope);
            if let Err(error) = write(&closed) {
                closed.insert(scope);
                self.record_refusal(scope, digest, &error, now);
            } else if let Some(previous) = previous {
                self.reopened.insert(scope, (now, previous.relapses));
            }
        }

        self.written.clone_from(wanted);
        self.written.retain(|scope, _| !closed.contains(scope));
        Ok(())
    }

    fn record_refusal(&mut self, scope: Scope, digest: u64, error: &io::Error, now: Instant) {
        let reopened = self.reopened.remove(&scope);
        let relapses = reopened.map_or(0, |(_, relapses)| relapses + 1);

        let refusal = Refusal {
            why: error.to_string(),
            digest,
            retry_at: now + RETRY_BACKOFF.delay_after(relapses),
            relapses,
        };
        self.closed.insert(scope, refusal);
    }

    /// Closes more and more scopes until the kernel takes the tables, and returns those. A scope
    /// that passes traffic with the rules that it has is the last to close.
    fn close_suspects(
        &self,
        wanted: &Digests,
        mut closed: BTreeSet<Scope>,
        mut error: io::Error,
        write: &mut impl FnMut(&BTreeSet<Scope>) -> io::Result<()>,
    ) -> io::Result<BTreeSet<Scope>> {
        // After a restart every scope looks changed, although most pass traffic.
        let changed: BTreeSet<(Change, Scope)> = wanted
            .iter()
            .map(|(scope, digest)| (self.find_change(*scope, *digest), *scope))
            .filter(|(change, scope)| *change != Change::None && !closed.contains(scope))
            .collect();
        for (_, scope) in changed.into_iter().take(SINGLE_TRIALS_MAX) {
            closed.insert(scope);
            if write(&closed).is_ok() {
                return Ok(closed);
            }
            closed.remove(&scope);
        }

        for change in [Change::Added, Change::Modified, Change::None] {
            let before = closed.len();
            let suspects = wanted
                .iter()
                .filter(|(scope, digest)| self.find_change(**scope, **digest) == change);
            closed.extend(suspects.map(|(scope, _)| *scope));
            if closed.len() == before {
                continue;
            }

            debug!(%error, ?closed, "the kernel refuses the rules; closing scopes");
            match write(&closed) {
                Ok(()) => return Ok(closed),
                Err(next) => error = next,
            }
        }
        Err(error)
    }

    fn find_change(&self, scope: Scope, digest: u64) -> Change {
        match self.written.get(&scope) {
            None => Change::Added,
            Some(written) if *written != digest => Change::Modified,
            Some(_) => Change::None,
        }
    }
}
