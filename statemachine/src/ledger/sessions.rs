//! `PutSessions`, and queries of agent sessions (`spec/22-sessions.md`).

use std::collections::BTreeMap;

use super::Ledger;
use super::agents::TEXT_MAX;
use super::nodes::check_node_name;
use super::rejections::check_at_most;
use crate::Name;
use crate::change::Event;
use crate::outcome::{Outcome, Rejection};
use crate::rules::leases_floating_ips_longer;
use crate::session::{LONG_LEASE_SUFFIX, Liveness, PutSessions, Session, SessionState};

/// Limits the size of the command, and so the work of its entry: R22.6.
fn check_bounds(ledger: &Ledger, put: &PutSessions) -> Result<(), Rejection> {
    check_at_most("sessions", put.sessions.len(), PutSessions::MAX, "sessions")?;
    for (node, session) in &put.sessions {
        check_node_name("node", ledger.parse_long_lease(node).unwrap_or(node))?;
        let Some(session) = session else { continue };
        check_at_most("boot", session.boot.len(), TEXT_MAX, "bytes")?;
        if let SessionState::Restarting { holds } = &session.state {
            check_at_most("holds", holds.len(), Session::HOLDS_MAX, "addresses")?;
        }
    }
    Ok(())
}

impl Ledger {
    /// The source of Node liveness.
    pub fn liveness(&self) -> Liveness {
        self.tables().liveness()
    }

    /// All sessions, by the name of the Node. The Node need not be declared: R22.2.
    pub fn sessions(&self) -> impl Iterator<Item = (&Name, &Session)> {
        let rows = self.tables().sessions().iter();
        rows.filter(|(name, _)| self.parse_long_lease(name).is_none())
    }

    /// The records of the long leases of floating IPs, by the name of the Node: R22.13.
    pub fn long_leases(&self) -> impl Iterator<Item = (&str, &Session)> {
        let rows = self.tables().sessions().iter();
        rows.filter_map(|(name, record)| Some((self.parse_long_lease(name)?, record)))
    }

    /// The Node whose long lease has this name.
    fn parse_long_lease<'a>(&self, name: &'a str) -> Option<&'a str> {
        name.strip_suffix(LONG_LEASE_SUFFIX)
            .filter(|_| leases_floating_ips_longer(self.tables().clock().rules))
    }

    /// The session of a Node, if it has one.
    pub fn session(&self, node: &str) -> Option<&Session> {
        self.tables().sessions().get(node)
    }

    /// Sets what makes a Node live, and replaces the session of each listed Node: R22.4, R22.5.
    pub(super) fn put_sessions(&mut self, put: &PutSessions) -> Result<Outcome, Rejection> {
        check_bounds(self, put)?;
        self.set_liveness(put.liveness);
        for (node, session) in put.sessions.iter().cloned().collect::<BTreeMap<_, _>>() {
            self.set_session(node, session);
        }
        Ok(Outcome::default())
    }

    pub(super) fn set_liveness(&mut self, liveness: Liveness) {
        if liveness != self.liveness() {
            self.emit(Event::Liveness(liveness));
            self.put((), liveness);
        }
    }

    fn set_session(&mut self, node: Name, session: Option<Session>) {
        let old = self.session(&node);
        if old == session.as_ref() {
            return;
        }

        // Only the next leader reads this record, and it changes with each floating Pod.
        if self.parse_long_lease(&node).is_some() {
            match session {
                Some(record) => self.put(node, record),
                None => _ = self.remove::<Session>(&node),
            }
            return;
        }

        let is_new = old.is_none();
        self.node_causes
            .insert(node.clone(), self.now.cause.clone());
        let event = if let Some(session) = session {
            self.put(node.clone(), session.clone());
            if is_new {
                Event::SessionBegun { node, session }
            } else {
                Event::SessionChanged { node, session }
            }
        } else {
            self.remove::<Session>(&node);
            Event::SessionEnded { node }
        };
        self.emit(event);
    }
}
