//! What an agent knows of its pool's gateway. The real probes need a socket.

use std::time::{Duration, Instant};

use holdfast_api::v1;

/// Four probes in a row go unanswered.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_200);
/// The pause between two probes, and their timeout.
pub const NOTICE_TIME: Duration = Duration::from_millis(6_200);

#[derive(Default)]
pub struct GatewayProbes {
    /// `None` until the first answer or timeout.
    has_answer: Option<bool>,
    lost_since: Option<Instant>,
    /// When the agent sent a probe that has neither been answered nor timed out.
    pending_since: Option<Instant>,
    digests: Vec<u64>,
}

impl GatewayProbes {
    pub fn set_lost(&mut self, is_lost: bool, now: Instant) {
        self.lost_since = is_lost.then(|| self.lost_since.unwrap_or(now));
    }

    /// Whether the agent has noticed a change since its last report.
    pub fn has_news(&self, now: Instant) -> bool {
        match self.lost_since {
            Some(at) => self.has_answer == Some(true) && now >= at + NOTICE_TIME,
            None => self.has_answer == Some(false),
        }
    }

    /// Puts the result into a report. Only a current agent has `mappings`, and probes at once for
    /// each new one.
    pub fn fill_report(
        &mut self,
        health: &mut v1::NodeHealth,
        mappings: Option<&mut v1::FloatingMappings>,
        now: Instant,
    ) {
        let digests = mappings.iter().flat_map(|mappings| &mappings.digests);
        let digests: Vec<u64> = digests.copied().collect();
        if self.has_answer.is_none() || digests.iter().any(|new| !self.digests.contains(new)) {
            self.pending_since.get_or_insert(now);
        }
        self.digests = digests;

        let has_timed_out = self.has_answer == Some(false)
            || self.lost_since.is_some_and(|at| now >= at + NOTICE_TIME)
            || self
                .pending_since
                .is_some_and(|at| now >= at + PROBE_TIMEOUT);
        if self.lost_since.is_none() || has_timed_out {
            self.has_answer = Some(self.lost_since.is_none());
            self.pending_since = None;
        }

        health.lan_pools.push("lan".into());
        if let Some(has_answer) = self.has_answer {
            let why = if has_answer {
                ""
            } else {
                "the gateway does not answer"
            };
            health.gateway_faults.insert("lan".into(), why.into());
        }
        if self.pending_since.is_some()
            && let Some(mappings) = mappings
        {
            mappings.pools_in_probing.push("lan".into());
        }
    }
}
