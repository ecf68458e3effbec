//! Pods outside reservations whose addresses outlive them (R27.10 to R27.13).

use std::net::IpAddr;

use super::Ledger;
use super::agents::check_field_lengths;
use super::rejections::malformed;
use crate::command::ObjectId;
use crate::row::{GrantRow, Holder, IdentityRow, PodRef};
use crate::set_aside::{AttachRetained, PodIdentity, RetainPod, SetAside};
use crate::{Event, Outcome, Rejection, Source};

/// Rejects an identity without a retention, or whose name has an invalid length: R27.10.
pub(super) fn check_identity(identity: &PodIdentity) -> Result<(), Rejection> {
    if identity.retention == 0 {
        return Err(malformed("holdfast.dev/when-deleted", "0", "at least 1 ms"));
    }
    check_field_lengths(&[("holdfast.dev/identity", &identity.name)])
}

impl Ledger {
    /// Attaches a Pod whose returning addresses are found by its identity, not by its name: R27.12.
    pub(super) fn attach_retained(
        &mut self,
        source: &Source,
        command: &AttachRetained,
    ) -> Result<Outcome, Rejection> {
        let AttachRetained { attach, identity } = command;
        check_identity(identity)?;

        self.record_attachment(attach, |ledger| {
            if let Some(pod) = ledger.find_other_pod_with_identity(&attach.pod, identity) {
                return Err(Rejection::OtherPod { pod });
            }

            let addresses = ledger.allocate_exclusively(source, attach, Some(&identity.name))?;
            ledger.set_identity(&attach.pod, Some(identity));
            Ok(addresses)
        })
    }

    /// Sets or clears the identity of all direct grants of a Pod: R27.11.
    pub(super) fn retain_pod(&mut self, command: &RetainPod) -> Result<Outcome, Rejection> {
        let RetainPod { pod, identity } = command;
        identity.iter().try_for_each(check_identity)?;

        if !self.has_identity(pod, identity.as_ref()) {
            self.emit(Event::Put(ObjectId::Pod(
                pod.namespace.clone(),
                pod.name.clone(),
            )));
            self.set_identity(pod, identity.as_ref());
        }
        Ok(Outcome::default())
    }

    /// Whether every address that a Pod holds outside reservations has this identity, or none for
    /// `None`.
    pub fn has_identity(&self, pod: &PodRef, identity: Option<&PodIdentity>) -> bool {
        let addresses = self.granted_to_pod(&pod.namespace, &pod.name, &pod.uid);
        addresses.iter().all(|address| {
            self.tables()
                .identities()
                .get(address)
                .map(|row| &row.identity)
                == identity
        })
    }

    pub(super) fn set_identity(&mut self, pod: &PodRef, identity: Option<&PodIdentity>) {
        for address in self.granted_to_pod(&pod.namespace, &pod.name, &pod.uid) {
            match identity {
                Some(identity) => self.put(
                    address,
                    IdentityRow::new(pod.namespace.clone(), identity.clone()),
                ),
                None => _ = self.remove::<IdentityRow>(&address),
            }
        }
    }

    /// The holder of the lowest address that another Pod holds under an identity.
    pub(super) fn find_other_pod_with_identity(
        &self,
        pod: &PodRef,
        identity: &PodIdentity,
    ) -> Option<PodRef> {
        let addresses = self
            .derived()
            .addresses_by_identity
            .get(&(pod.namespace.clone(), identity.name.clone()))?;
        addresses.iter().find_map(
            |address| match self.tables().grants().get(address)?.holder {
                Holder::Pod { pod: other, .. } if other.uid != pod.uid => Some(other),
                _ => None,
            },
        )
    }

    /// How a held address is set aside at its release, if its Pod has an identity: R27.13.
    pub(super) fn plan_pod_retention(&self, address: IpAddr) -> Option<SetAside> {
        let row = self.tables().identities().get(&address)?;
        let GrantRow { pool, holder, .. } = self.tables().grants().get(&address)?;

        let cool_down = self
            .tables()
            .pools()
            .get(&pool)
            .map_or(0, |row| row.wanted.cool_down);
        Some(
            SetAside::new(address, pool, row.identity.successor_of(&holder))
                .strictly_for(row.identity.retention.max(cool_down)),
        )
    }
}
