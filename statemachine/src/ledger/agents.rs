//! Node agent registration (R21.2 to R21.6).

use super::Ledger;
use super::rejections::{malformed, unknown};
use crate::Name;
use crate::attachment::{AgentRow, DeleteAgent, PutAgent};
use crate::change::Event;
use crate::command::Kubelet;
use crate::outcome::{Outcome, Rejection};

/// The longest text that an agent may send, in bytes.
pub(super) const TEXT_MAX: usize = 512;

/// Rejects the first text that is empty or too long: R21.6.
pub(super) fn check_field_lengths(texts: &[(&str, &Name)]) -> Result<(), Rejection> {
    match texts
        .iter()
        .find(|(_, text)| text.is_empty() || text.len() > TEXT_MAX)
    {
        Some((field, text)) => Err(malformed(field, text, "1 to 512 bytes")),
        None => Ok(()),
    }
}

impl Ledger {
    /// Registers a Node's agent, unless the Node is out of service or has another machine's
    /// attachments: R21.2, R21.3.
    pub(super) fn put_agent(&mut self, put: &PutAgent) -> Result<Outcome, Rejection> {
        let PutAgent {
            node,
            machine,
            boot,
        } = put.clone();
        check_field_lengths(&[("machine", &machine), ("boot", &boot)])?;
        match self.tables().nodes().get(&node) {
            None => return Err(unknown("Node", &node)),
            Some(row) if row.kubelet == Kubelet::OutOfService => {
                return Err(Rejection::OutOfService { node });
            }
            Some(_) => {}
        }
        let old = self.tables().agents().get(&node);
        match old.map(|old| (old.machine == machine, old.boot == boot)) {
            Some((true, true)) => return Ok(Outcome::default()),
            Some((false, false)) if self.tables().attachments_on(&node).next().is_some() => {
                return Err(Rejection::OtherAgent { node });
            }
            _ => {}
        }
        let detached = old.map_or_default(|old| old.detached.clone());
        if old.is_some_and(|old| old.boot != boot) {
            self.end_reports(&node, None);
        }

        let stamp = self.emit(Event::AgentAccepted {
            node: node.clone(),
            boot: boot.clone(),
        });
        self.put(
            node,
            AgentRow {
                machine,
                boot,
                detached,
                stamp,
            },
        );
        Ok(Outcome::default())
    }

    /// Removes an agent, unless its Node exists and still has attachments: R21.5, R21.24.
    pub(super) fn delete_agent(&mut self, delete: &DeleteAgent) -> Result<Outcome, Rejection> {
        self.require_agent(&delete.node, &delete.boot)?;
        let tables = self.tables();
        if !tables.nodes().contains_key(&delete.node)
            || tables.attachments_on(&delete.node).next().is_none()
        {
            self.remove_agent(&delete.node);
        }
        Ok(Outcome::default())
    }

    /// Removes a Node's agent: R21.5. The Node's attachments end by their deadline, so that no
    /// command has to end thousands.
    pub(super) fn remove_agent(&mut self, node: &Name) {
        if self.remove::<AgentRow>(node).is_some() {
            self.emit(Event::AgentRemoved { node: node.clone() });
            self.end_reports(node, None);
        }
    }

    /// The Node's agent, if it has this boot ID. A command from another boot is stale: R21.4.
    pub(super) fn require_agent(&self, node: &Name, boot: &Name) -> Result<&AgentRow, Rejection> {
        check_field_lengths(&[("boot", boot)])?;
        let row = self
            .tables()
            .agents()
            .get(node)
            .filter(|row| row.boot == *boot);
        row.ok_or_else(|| Rejection::NoAgent { node: node.clone() })
    }

    /// Whether a Node has an agent, or every Node if it is not known which: R19.13.
    pub(super) fn has_agent(&self, node: Option<&Name>) -> bool {
        let agents = self.tables().agents();
        let nodes = self.tables().nodes();
        node.map_or_else(
            || nodes.keys().all(|node| agents.contains_key(node)),
            |node| agents.contains_key(node),
        )
    }
}
