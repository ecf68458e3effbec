//! The time of each agent's last heartbeat, to detect cloned machines and the end of deleted Nodes.
//!
//! To the ledger, a machine with a copy of a Node's disk looks like that Node after a reboot. Only
//! the original's heartbeats distinguish them.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use holdfast_api::pace::IPAM_HEARTBEAT;
use holdfast_statemachine::Name;
use holdfast_statemachine::attachment::PutAgent;
use parking_lot::Mutex;

/// The heartbeat interval for this number of agents. Up to 5,000 agents send about 500 heartbeats
/// per second in total.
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
    /// Counts as a heartbeat of every recorded agent, which may have been in contact with the
    /// previous leader.
    began: Instant,
    last_heartbeats: HashMap<Name, Heartbeat>,
}

/// The last accepted heartbeat of a Node.
struct Heartbeat {
    boot: Name,
    at: Instant,
    skipping: Skipping,
}

/// Whether an agent may skip heartbeats, because its reports on the gateway's stream count instead.
#[derive(Clone, Copy, PartialEq)]
enum Skipping {
    Off,
    Allowed,
    /// The agent does not know yet that it must call again.
    Revoked,
}

impl Term {
    fn get_or_start(known: &mut Option<Term>, term_number: u64, now: Instant) -> &mut Term {
        known.take_if(|term| term.number != term_number);
        known.get_or_insert_with(|| Term {
            number: term_number,
            began: now,
            last_heartbeats: HashMap::new(),
        })
    }
}

impl LastSeen {
    /// Whether a Node's agent has sent a heartbeat in this term.
    pub fn has_heartbeat(&self, term_number: u64, node: &Name) -> bool {
        let term = self.0.lock();
        term.as_ref().is_some_and(|term| {
            term.number == term_number && term.last_heartbeats.contains_key(node)
        })
    }

    /// Whether some running agents may not have sent a heartbeat in this term yet.
    pub fn is_early_in_term(&self, term_number: u64, silence: Duration, now: Instant) -> bool {
        let term = self.0.lock();
        term.as_ref().is_none_or(|term| {
            term.number != term_number || now.saturating_duration_since(term.began) < silence
        })
    }

    /// Whether a Node's agent has sent no heartbeat for this long, within this term.
    pub fn is_silent(
        &self,
        term_number: u64,
        node: &Name,
        silence: Duration,
        now: Instant,
    ) -> bool {
        let mut term = self.0.lock();
        let term = Term::get_or_start(&mut term, term_number, now);
        now.saturating_duration_since(
            term.last_heartbeats
                .get(node)
                .map_or(term.began, |heartbeat| heartbeat.at),
        ) >= silence
    }

    /// Lets the reports of a Node's stream count as heartbeats, until its next call.
    pub fn allow_skipping(&self, node: &Name) {
        let mut term = self.0.lock();
        if let Some(last) = term
            .as_mut()
            .and_then(|term| term.last_heartbeats.get_mut(node))
        {
            last.skipping = Skipping::Allowed;
        }
    }

    /// Ends the skipping of the agents that are not `recorded` with their boot ID, as after a Node
    /// is fenced.
    pub fn revoke_skipping(&self, is_recorded: impl Fn(&Name, &Name) -> bool) {
        let mut term = self.0.lock();
        for (node, last) in term.iter_mut().flat_map(|term| &mut term.last_heartbeats) {
            if last.skipping == Skipping::Allowed && !is_recorded(node, &last.boot) {
                last.skipping = Skipping::Revoked;
            }
        }
    }

    /// Records a report of the gateway's stream. Returns `false` once after a revocation: the
    /// stream must then end, which makes the agent call again.
    pub fn try_record_report(&self, agent: &PutAgent, now: Instant) -> bool {
        let mut term = self.0.lock();
        let last = term
            .as_mut()
            .and_then(|term| term.last_heartbeats.get_mut(&agent.node));
        let Some(last) = last.filter(|heartbeat| heartbeat.boot == agent.boot) else {
            return true;
        };

        match last.skipping {
            Skipping::Off => {}
            Skipping::Allowed => last.at = now,
            Skipping::Revoked => {
                last.skipping = Skipping::Off;
                return false;
            }
        }
        true
    }

    /// Records a heartbeat. Returns `false` instead if another agent of the Node may be alive.
    /// `is_recorded` says whether the ledger's agent for the Node has this boot ID, and is `None`
    /// if there is none.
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
            // Prune only before the map would grow, so that a heartbeat takes amortized constant
            // time.
            if term.last_heartbeats.len() == term.last_heartbeats.capacity()
                && !term.last_heartbeats.contains_key(&agent.node)
            {
                term.last_heartbeats
                    .retain(|_, heartbeat| is_recent(heartbeat.at));
            }
            let is_taken = term
                .last_heartbeats
                .get(&agent.node)
                .is_some_and(|heartbeat| heartbeat.boot != agent.boot && is_recent(heartbeat.at));
            if is_taken || (is_recorded.is_some() && is_recent(term.began)) {
                return false;
            }
        }

        let heartbeat = Heartbeat {
            boot: agent.boot.clone(),
            at: now,
            skipping: Skipping::Off,
        };
        term.last_heartbeats.insert(agent.node.clone(), heartbeat);
        true
    }
}

#[test]
fn another_boot_waits_until_the_recorded_one_is_silent() {
    let last_seen = LastSeen::default();
    let start = Instant::now();
    for (second, term, boot, is_recorded, expected) in [
        (0, 1, "a", None, true),
        (0, 1, "b", None, false),
        (20, 1, "a", Some(true), true),
        (29, 1, "b", Some(false), false),
        (30, 1, "b", Some(false), true),
        (60, 2, "c", Some(false), false),
        (70, 2, "c", Some(false), true),
    ] {
        let agent = PutAgent {
            node: "n".into(),
            machine: "m".into(),
            boot: boot.into(),
        };
        let now = start + Duration::from_secs(second);
        assert_eq!(
            last_seen.try_record_heartbeat(term, &agent, is_recorded, heartbeat_timeout(1), now),
            expected,
            "{boot} at {second} s"
        );
    }
}

#[test]
fn reports_keep_a_node_alive_only_while_its_boot_may_skip_heartbeats() {
    let last_seen = LastSeen::default();
    let start = Instant::now();
    let silence = heartbeat_timeout(5_000);
    let node = Name::from("n");
    let agent = |boot: &str| PutAgent {
        node: node.clone(),
        machine: "m".into(),
        boot: boot.into(),
    };
    let report = |boot, timeouts| {
        let now = start + silence * timeouts;
        let may_continue = last_seen.try_record_report(&agent(boot), now);
        (may_continue, last_seen.is_silent(1, &node, silence, now))
    };
    assert!(last_seen.try_record_heartbeat(1, &agent("a"), Some(true), silence, start));
    assert_eq!(report("a", 1), (true, true));

    last_seen.allow_skipping(&node);
    last_seen.revoke_skipping(|_, boot| boot == "a");
    assert_eq!(report("b", 1), (true, true));
    assert_eq!(report("a", 1), (true, false));

    last_seen.revoke_skipping(|_, _| false);
    assert_eq!(report("a", 2), (false, true));
    assert_eq!(report("a", 2), (true, true));
}
