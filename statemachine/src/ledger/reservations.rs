//! `Reserve` and `ReleaseReservation` (`spec/05-reservations.md`, R6.13). `work` allocates and
//! releases the addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Ledger;
use super::rejections::{check_same_source, malformed, not_held_outcome};
use super::retention::retention_when_deleted;
use crate::change::Event;
use crate::command::{ReleaseReservation, Reserve, ReserveSpec, Retention};
use crate::mode::Mode;
use crate::object::{ObjectId, ReservationId, Source};
use crate::outcome::{Outcome, Rejection};
use crate::row::ReservationRow;
use crate::waiting::Waiting;
use crate::{Family, Name};

/// The highest `start + replicas`.
const MAX_ORDINAL: u64 = 1 << 31;

/// Rejects a spec whose lists are too long: R5.5.
fn check_lengths(spec: &ReserveSpec) -> Result<(), Rejection> {
    for (field, length, most, what) in [
        (
            "ipam.antrea.io/ippools",
            spec.pools.len(),
            ReserveSpec::POOLS_MAX,
            "pools",
        ),
        (
            "ipam.antrea.io/pod-ips",
            spec.fixed.len(),
            ReserveSpec::FIXED_MAX,
            "addresses",
        ),
        (
            "metadata.labels",
            spec.namespace_labels.len(),
            ReserveSpec::LABELS_MAX,
            "labels of the Namespace",
        ),
    ] {
        if length > most {
            return Err(malformed(
                field,
                &format!("{length} {what}"),
                &format!("at most {most} {what}"),
            ));
        }
    }
    Ok(())
}

/// Rejects a spec that exceeds a limit, or that the mode does not support: R5.5, R17.8.
fn check_spec(mode: Mode, spec: &ReserveSpec) -> Result<(), Rejection> {
    if u64::from(spec.start) + u64::from(spec.replicas) > MAX_ORDINAL {
        return Err(malformed(
            "spec.ordinals.start",
            &spec.start.to_string(),
            "start + replicas at most 2147483648",
        ));
    }
    if spec.headroom > ReserveSpec::HEADROOM_MAX {
        return Err(malformed(
            "holdfast.dev/headroom",
            &spec.headroom.to_string(),
            "at most 65536",
        ));
    }
    check_lengths(spec)?;

    let pools: BTreeSet<&Name> = spec.pools.iter().collect();
    if pools.len() < spec.pools.len() {
        return Err(malformed(
            "ipam.antrea.io/ippools",
            &spec.pools.join(","),
            "a list without duplicate pools",
        ));
    }
    let fixed: BTreeSet<&IpAddr> = spec.fixed.iter().collect();
    if fixed.len() < spec.fixed.len() {
        let listed: Vec<String> = spec.fixed.iter().map(IpAddr::to_string).collect();
        return Err(malformed(
            "ipam.antrea.io/pod-ips",
            &listed.join(","),
            "a list without duplicate addresses",
        ));
    }

    let of = |family| {
        spec.fixed
            .iter()
            .filter(move |address| Family::of(**address) == family)
            .count()
    };
    if mode == Mode::Antrea && Family::ALL.into_iter().any(|family| of(family) > 1) {
        let listed: Vec<String> = spec.fixed.iter().map(IpAddr::to_string).collect();
        let allowed = "at most one address of each family, because antrea-agent rejects more";
        return Err(malformed(
            "ipam.antrea.io/pod-ips",
            &listed.join(","),
            allowed,
        ));
    }
    if spec.when_deleted == Retention::Retain {
        return Err(malformed(
            "holdfast.dev/when-deleted",
            "retain",
            "release, or a duration",
        ));
    }
    Ok(())
}

impl Ledger {
    /// Records a reservation's spec, and reconciles its ordinals if the spec or the UID is new:
    /// R5.7 to R5.9, R1.15, R6.15, R6.17, R6.18, R18.24.
    pub(super) fn reserve(
        &mut self,
        source: &Source,
        reserve: &Reserve,
    ) -> Result<Outcome, Rejection> {
        let Reserve { id, uid, spec } = reserve;
        let old = self.tables().reservations().get(id).cloned();
        self.check_replicas(spec, old.as_ref())?;
        check_spec(self.mode(), spec)?;
        if let Some(row) = old.as_ref().filter(|row| row.spec.is_some()) {
            check_same_source("StatefulSet", &id.to_string(), &row.source, source)?;
            if row.uid == *uid && row.spec.as_ref() == Some(spec) {
                return Ok(Outcome::default());
            }
        } else if spec.pools.is_empty() && !self.has_ordinals(id) {
            return Ok(Outcome::default());
        }
        if old.is_none() {
            self.check_namespace_reservation_limit(id)?;
        }
        let taken_over = old
            .as_ref()
            .filter(|row| row.uid != *uid && !row.uid.is_empty());
        let left = taken_over.map(|row| retention_when_deleted(self.mode(), row));
        let stamp = self.emit(Event::Put(ObjectId::Reservation(id.clone())));
        let row = ReservationRow {
            source: source.clone(),
            uid: uid.clone(),
            spec: Some(spec.clone()),
            when_deleted: spec.when_deleted,
            waiting: old.as_ref().and_then(|row| row.waiting.clone()),
            stamp,
            pending: old.and_then(|row| row.pending),
        };
        self.put(id.clone(), row);
        if !self.reconcile_reservation(id, left) {
            self.set_reservation_waiting(id, vec![Waiting::Queued]);
        }
        Ok(Outcome::default())
    }

    /// Refuses more replicas than the settings allow, unless as many are recorded already: R5.6.
    fn check_replicas(
        &self,
        spec: &ReserveSpec,
        old: Option<&ReservationRow>,
    ) -> Result<(), Rejection> {
        let most = self.tables().settings().max_replicas;
        let recorded = old
            .and_then(|row| row.spec.as_ref())
            .map_or(0, |spec| spec.replicas);
        if spec.replicas > most && spec.replicas > recorded {
            let allowed = format!("at most {most} (the setting maxReplicas)");
            return Err(malformed(
                "spec.replicas",
                &spec.replicas.to_string(),
                &allowed,
            ));
        }
        Ok(())
    }

    /// Refuses another reservation in a Namespace that has as many as it may: R5.31.
    fn check_namespace_reservation_limit(&self, id: &ReservationId) -> Result<(), Rejection> {
        let first = ReservationId::start_of_namespace(id.namespace.clone());
        let mut of_namespace = self.tables().reservations().range(first..);
        let last = of_namespace.nth(ReserveSpec::PER_NAMESPACE_MAX - 1);
        if last.is_some_and(|(last, _)| last.namespace == id.namespace) {
            let most = ReserveSpec::PER_NAMESPACE_MAX;
            let allowed = format!(
                "a Namespace with fewer than {most} StatefulSets that have or request addresses"
            );
            return Err(malformed("metadata.namespace", &id.namespace, &allowed));
        }
        Ok(())
    }

    /// Removes a reservation's spec, and starts a reconcile that only releases: R6.13.
    pub(super) fn release_reservation(
        &mut self,
        source: &Source,
        release: &ReleaseReservation,
    ) -> Result<Outcome, Rejection> {
        let id = &release.id;
        let Some(mut row) = self.tables().reservations().get(id).cloned() else {
            return Ok(not_held_outcome(None, None));
        };
        if row.spec.is_none() {
            return Ok(self.release_undeclared(source, release, &row));
        }
        check_same_source("StatefulSet", &id.to_string(), &row.source, source)?;
        if row.uid != release.uid {
            return Ok(not_held_outcome(Some(row.uid), Some(row.stamp.revision)));
        }
        row.spec = None;
        row.stamp = self.emit(Event::Deleted(ObjectId::Reservation(id.clone())));
        row.waiting = None;
        self.put(id.clone(), row);
        self.reconcile_releases_only(id);
        Ok(Outcome::default())
    }

    /// Releases the adopted addresses of a StatefulSet that was deleted before it was declared:
    /// R16.35.
    fn release_undeclared(
        &mut self,
        source: &Source,
        release: &ReleaseReservation,
        row: &ReservationRow,
    ) -> Outcome {
        if row.source != *source || row.uid != release.uid || row.uid.is_empty() {
            return not_held_outcome(None, None);
        }
        let before = self.now.revision;
        self.reconcile_releases_only(&release.id);
        let is_pending = self
            .tables()
            .reservations()
            .get(&release.id)
            .is_some_and(|row| row.pending.is_some());
        if self.now.revision == before && !is_pending {
            not_held_outcome(None, None)
        } else {
            Outcome::default()
        }
    }

    /// Records or clears the pending reasons of a reservation: R5.28, R5.29.
    pub(super) fn set_reservation_waiting(&mut self, id: &ReservationId, waiting: Vec<Waiting>) {
        let Some(mut row) = self.tables().reservations().get(id).cloned() else {
            return;
        };
        let object = ObjectId::Reservation(id.clone());
        match (&row.waiting, waiting.is_empty()) {
            (None, true) => return,
            (Some(_), true) => {
                row.stamp = self.emit(Event::Met { object, item: None });
                row.waiting = None;
            }
            (Some((_, old)), false) if *old == waiting => return,
            (recorded, false) => {
                let since = recorded.as_ref().map(|(since, _)| *since);
                row.stamp = self.emit(Event::Waits {
                    object,
                    item: None,
                    waiting: waiting.clone(),
                });
                row.waiting = Some((since.unwrap_or(row.stamp.revision), waiting));
            }
        }
        self.put(id.clone(), row);
    }
}
