//! The periods in which the members of one witness set were quiet.

use std::ops::RangeInclusive;
use std::time::Instant;

/// A member is *quiet* while no lease that it has vouched for is valid.
pub(super) struct QuietSpans {
    /// One for each member about which the leader has evidence.
    pub spans: Vec<RangeInclusive<Instant>>,
    pub blocking_quorum: usize,
}

impl QuietSpans {
    pub fn starts(&self) -> impl Iterator<Item = Instant> {
        self.spans.iter().map(|span| *span.start())
    }

    /// Whether every majority of the set had a quiet member at this moment.
    pub fn has_blocking_quorum_at(&self, moment: Instant) -> bool {
        let quiet = self.spans.iter().filter(|span| span.contains(&moment));
        quiet.count() >= self.blocking_quorum
    }
}
