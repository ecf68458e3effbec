//! The addresses with which a sandbox runs, although it has no attachment for them (R25.21 to
//! R25.23).

use std::net::IpAddr;

use super::Ledger;
use crate::address_user::{AddressUser, UserKind};
use crate::attachment::{Attach, AttachmentId};
use crate::{Name, Rejection, Withheld};

/// The most such sandboxes of one Node. It bounds what a Node can keep from others.
const PER_NODE_MAX: usize = 256;

impl Ledger {
    fn list_reported_sandboxes(&self, node: &Name) -> impl Iterator<Item = &AddressUser> {
        let first = AddressUser::new(UserKind::Sandbox, node.clone(), Name::default());
        let users = self
            .tables()
            .named_addresses()
            .range(first..)
            .map(|(user, _)| user);
        users.take_while(move |user| user.kind == UserKind::Sandbox && user.namespace == *node)
    }

    /// Nothing would end a report that arrives after its Detach, or without an agent: R25.21.
    pub(super) fn accepts_report(&self, sandbox: &AddressUser) -> bool {
        let node = &sandbox.namespace;
        let is_running = self
            .tables()
            .agents()
            .get(node)
            .zip(sandbox.parse_sandbox())
            .is_some_and(|(agent, (fingerprint, _))| !agent.detached.contains(&fingerprint));

        is_running
            && self
                .list_reported_sandboxes(node)
                .filter(|other| *other != sandbox)
                .count()
                < PER_NODE_MAX
    }

    /// Ends the report of one sandbox, or with `None` all reports of a Node: R25.23.
    pub(super) fn end_reports(&mut self, node: &Name, only: Option<&AttachmentId>) {
        let is_ended = |user: &&AddressUser| {
            only.is_none_or(|id| {
                user.parse_sandbox()
                    .is_some_and(|(fingerprint, _)| fingerprint == id.fingerprint())
            })
        };
        let ended: Vec<AddressUser> = self
            .list_reported_sandboxes(node)
            .filter(is_ended)
            .cloned()
            .collect();
        for user in ended {
            self.set_named_addresses(&user, &[]);
        }
    }

    /// Rejects an address that another Pod's sandbox uses, or a sandbox on another Node: R25.22.
    pub(super) fn check_not_reported_by_other(
        &self,
        attach: &Attach,
        address: IpAddr,
    ) -> Result<(), Rejection> {
        let is_own = |user: &AddressUser| {
            user.namespace == attach.id.node
                && user.sandbox_pod() == Some((&attach.pod.namespace, &attach.pod.name))
        };

        match self
            .users_naming(address)
            .find(|user| user.kind == UserKind::Sandbox && !is_own(user))
        {
            Some(user) => Err(Rejection::AddressWithheld {
                address,
                why: Withheld::NamedBy(user.clone()),
            }),
            None => Ok(()),
        }
    }
}
