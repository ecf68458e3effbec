//! Sessions, and which Nodes are live: `spec/22-sessions.md`.

use std::collections::BTreeSet;

use holdfast_statemachine::row::Policy;
use holdfast_statemachine::session::{Life, Liveness, PutSessions, Session, SessionState};
use holdfast_statemachine::{Event, Name, Outcome};

use super::outcome::malformed;
use super::{Model, Verdict};

/// Whether a session's boot or IPs exceed the limits: R22.6.
fn is_too_large(session: &Session) -> bool {
    session.boot.len() > 512
        || matches!(&session.state, SessionState::Restarting { holds } if holds.len() > 1_024)
}

impl Model {
    /// Sets the liveness, and then the listed sessions in Node name order: R22.1, R22.4 to R22.6,
    /// R11.23.
    pub(super) fn put_sessions(&mut self, put: &PutSessions) -> Verdict {
        let nodes: BTreeSet<Name> = put.sessions.iter().map(|(node, _)| node.clone()).collect();
        if put.sessions.len() > 32
            || nodes.iter().any(|node| !(1..=253).contains(&node.len()))
            || put
                .sessions
                .iter()
                .any(|(_, session)| session.as_ref().is_some_and(is_too_large))
        {
            return Err(malformed("sessions"));
        }
        self.set_liveness(put.liveness);
        for node in nodes {
            let new = put
                .sessions
                .iter()
                .rfind(|(of, _)| *of == node)
                .and_then(|(_, session)| session.clone());
            let old = self.sessions.remove(&node);
            self.sessions
                .extend(new.clone().map(|session| (node.clone(), session)));
            if old != new {
                self.node_causes.insert(
                    node.clone(),
                    self.cause.clone().expect("a command has a cause"),
                );
                self.emit(match (old, new) {
                    (None, Some(session)) => Event::SessionBegun { node, session },
                    (Some(_), Some(session)) => Event::SessionChanged { node, session },
                    (_, None) => Event::SessionEnded { node },
                });
            }
        }
        Ok(Outcome::default())
    }

    /// Records what makes a Node live: R22.3.
    pub(super) fn set_liveness(&mut self, liveness: Liveness) {
        if self.liveness.unwrap_or_default() != liveness {
            self.liveness = Some(liveness);
            self.emit(Event::Liveness(liveness));
        }
    }

    /// A Node's state, from the liveness, its session and its readiness: R22.8, R22.9, R22.12.
    pub(super) fn life(&self, node: &Name) -> Life {
        let away = if self.settings().policy == Policy::ConsistentHash {
            Life::Live
        } else {
            Life::Away
        };
        let [ready, under_session, under_both] =
            match self.sessions.get(node).map(|session| &session.state) {
                Some(SessionState::Active) => [Life::Live, Life::Live, Life::NotReady],
                Some(SessionState::Restarting { .. }) => [away, away, Life::NoAgent],
                Some(SessionState::Vanished) => [away, Life::NoAgent, Life::NoAgent],
                Some(SessionState::Withdrawn) | None => [Life::NoAgent; 3],
            };
        match (self.liveness.unwrap_or_default(), self.nodes[node].ready) {
            (Liveness::Kubelet, true) => Life::Live,
            (Liveness::Kubelet, false) => Life::NotReady,
            (_, true) => ready,
            (Liveness::Session, false) => under_session,
            (Liveness::Both, false) => under_both,
        }
    }
}
