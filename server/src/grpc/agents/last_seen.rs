//! The time of each agent's last heartbeat, to detect cloned machines and the end of deleted Nodes.
//!
//! To the ledger, a machine with a copy of a Node's disk looks like that Node after a reboot. Only the original's
//! heartbeats distinguish them.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use holdfast_api::pace::IPAM_HEARTBEAT;
use holdfast_statemachine::Name;
use holdfast_statemachine::attachment::PutAgent;
use parking_lot::Mutex;

/// The heartbeat interval for this number of agents. Up to 5,000 agents send about 500 heartbeats per second in total.
pub fn heartbeat_interval(agents: usize) -> Duration {
    Duration::from_millis(agents as u64 * 2).clamp(IPAM_HEARTBEAT, Duration::from_secs(10))
}

/// How long an agent must be silent before another agent of its Node may replace it.
pub fn heartbeat_timeout(agents: usize) -> Duration {
    heartbeat_interval(agents) * 3 + Duration::from_secs(1)
}

/// The heartbeats of the current term.
#[derive(Default)]
pub struct LastSeen(Mutex<Option<Term>>);

struct Term {
    number: u64,
    /// Counts as a heartbeat of every recorded agent, which may have been in contact with the previous leader.
    began: Instant,
    /// The boot and the time of the last heartbeat of each Node.
    last_heartbeats: HashMap<Name, (Name, Instant)>,
}

impl Term {
    fn get_or_start(known: &mut Option<Term>, term_number: u64, now: Instant) -> &mut Term {
        known.take_if(|term| term.number != term_number);
        known.get_or_insert_with(|| Term { number: term_number, began: now, last_heartbeats: HashMap::new() })
    }
}

impl LastSeen {
    /// Whether a Node's agent has sent a heartbeat in this term.
    pub fn has_heartbeat(&self, term_number: u64, node: &Name) -> bool {
        let term = self.0.lock();
        term.as_ref().is_some_and(|term| term.number == term_number && term.last_heartbeats.contains_key(node))
    }

    /// Whether some running agents may not have sent a heartbeat in this term yet.
    pub fn is_early_in_term(&self, term_number: u64, silence: Duration, now: Instant) -> bool {
        let term = self.0.lock();
        term.as_ref()
            .is_none_or(|term| term.number != term_number || now.saturating_duration_since(term.began) < silence)
    }

    /// Whether a Node's agent has sent no heartbeat for this long, within this term.
    pub fn is_silent(&self, term_number: u64, node: &Name, silence: Duration, now: Instant) -> bool {
        let mut term = self.0.lock();
        let term = Term::get_or_start(&mut term, term_number, now);
        now.saturating_duration_since(term.last_heartbeats.get(node).map_or(term.began, |(_, at)| *at)) >= silence
    }

    /// Records a heartbeat. Returns `false` instead if another agent of the Node may be alive. `is_recorded` says
    /// whether the ledger's agent for the Node has this boot ID, and is `None` if there is none.
    pub fn try_record_heartbeat(
        &self,
        term_number: u64,
        agent: &PutAgent,
        is_recorded: Option<bool>,
        silence: Duration,
        now: Instant,
    ) -> bool {
        let mut term = self.0.lock();
        let term = Term::get_or_start(&mut term, term_number, now);
        if is_recorded != Some(true) {
            let is_recent = |at: Instant| now.saturating_duration_since(at) < silence;
            // Prune only before the map would grow, so that a heartbeat takes amortized constant time.
            if term.last_heartbeats.len() == term.last_heartbeats.capacity()
                && !term.last_heartbeats.contains_key(&agent.node)
            {
                term.last_heartbeats.retain(|_, (_, at)| is_recent(*at));
            }
            let is_taken =
                term.last_heartbeats.get(&agent.node).is_some_and(|(boot, at)| *boot != agent.boot && is_recent(*at));
            if is_taken || (is_recorded.is_some() && is_recent(term.began)) {
                return false;
            }
        }
        term.last_heartbeats.insert(agent.node.clone(), (agent.boot.clone(), now));
        true
    }
}

#[test]
fn another_boot_waits_until_the_recorded_one_is_silent() {
    let (last_seen, start) = (LastSeen::default(), Instant::now());
    for (second, term, boot, is_recorded, expected) in [
        (0, 1, "a", None, true),
        (0, 1, "b", None, false),
        (20, 1, "a", Some(true), true),
        (29, 1, "b", Some(false), false),
        (30, 1, "b", Some(false), true),
        (60, 2, "c", Some(false), false),
        (70, 2, "c", Some(false), true),
    ] {
        let agent = PutAgent { node: "n".into(), machine: "m".into(), boot: boot.into() };
        let now = start + Duration::from_secs(second);
        assert_eq!(
            last_seen.try_record_heartbeat(term, &agent, is_recorded, heartbeat_timeout(1), now),
            expected,
            "{boot} at {second} s"
        );
    }
}
