//! Grants to named owners and Pods, and Sweep: pages 7, 9 and 14 of `spec/`.

use std::net::IpAddr;

use holdfast_statemachine::command::{
    DeleteEgress, DeleteNode, DeletePool, Gone, Grant, Labels, ObjectId, Owner, OwnerRef, PodOwner,
    ReleaseGrant, ReleaseReservation, ReservationId, Sweep,
};
use holdfast_statemachine::outcome::Note;
use holdfast_statemachine::row::{BoundPod, Holder};
use holdfast_statemachine::{
    Family, Name, Outcome, PoolId, PoolKind, Rejection, Revision, Source, Waiting,
};

use super::outcome::{kind_of, malformed, not_held};
use super::reservation::pod_ref;
use super::search::{Wanted, same_owner};
use super::{Model, Verdict};

fn holder_of(owner: &Owner, source: &Source) -> Holder {
    match owner {
        Owner::Named { name, uid } => Holder::Named {
            name: name.clone(),
            uid: uid.clone(),
            source: source.clone(),
        },
        Owner::Pod(pod) => Holder::Pod {
            pod: pod_ref(pod),
            source: source.clone(),
        },
    }
}

/// Only the source that requested a grant or a binding, or `api`, may end it: R1.14.
pub(super) fn may_end(
    source: &Source,
    recorded: &Source,
    kind: &str,
    owner: &OwnerRef,
) -> Result<(), Rejection> {
    if source == recorded || *source == Source::Api {
        return Ok(());
    }
    let name = match owner {
        OwnerRef::Named(name) => name.clone(),
        OwnerRef::Pod(namespace, name) => format!("{namespace}/{name}").into(),
    };
    Err(Rejection::OtherSource {
        kind: kind.into(),
        name,
        source_of: recorded.clone(),
    })
}

fn uid_and_source(holder: &Holder) -> (&Name, &Source) {
    match holder {
        Holder::Named { uid, source, .. } => (uid, source),
        Holder::Pod { pod, source } => (&pod.uid, source),
        _ => panic!("{holder} is no owner"),
    }
}

impl Model {
    fn held_by(&self, owner: &Holder) -> Vec<IpAddr> {
        self.grants
            .iter()
            .filter(|(_, row)| same_owner(&row.holder, owner))
            .map(|(address, _)| *address)
            .collect()
    }

    /// What a Pod holds outside reservations: R9.7.
    pub(super) fn held_by_pod(&self, namespace: &Name, name: &Name) -> Vec<IpAddr> {
        let of = |holder: &Holder| matches!(holder, Holder::Pod { pod, .. } if pod.namespace == *namespace && pod.name == *name);
        self.grants
            .iter()
            .filter(|(_, row)| of(&row.holder))
            .map(|(address, _)| *address)
            .collect()
    }

    /// Validates a Grant, and then binds the Pod or allocates to the owner: R9.5, R7.2, R7.5.
    pub(super) fn grant(&mut self, source: &Source, grant: &Grant) -> Verdict {
        let of_ordinal = matches!(
            &grant.owner,
            Owner::Pod(PodOwner {
                ordinal: Some(_),
                ..
            })
        );
        if (grant.pools.is_empty() || grant.pools.len() > 16) && !of_ordinal {
            return Err(malformed("pools"));
        }
        for family in Family::ALL {
            if grant
                .addresses
                .iter()
                .filter(|address| Family::of(**address) == family)
                .count()
                > 1
                && !of_ordinal
            {
                return Err(malformed("addresses"));
            }
        }
        match &grant.owner {
            Owner::Named { name, .. } if name.is_empty() => return Err(malformed("owner.name")),
            Owner::Pod(pod) if pod.uid.is_empty() => return Err(malformed("owner.uid")),
            Owner::Pod(
                pod @ PodOwner {
                    ordinal: Some((id, ordinal)),
                    ..
                },
            ) if self.is_bindable(source, pod, id, *ordinal) => {
                self.may_bind(source, pod, id, *ordinal)?;
                let has_taken = self.take_over(source, pod, (id, *ordinal), &grant.pools);
                self.bind(source, pod, id, *ordinal, &grant.pools);
                if has_taken && self.reservations[id].spec.is_some() {
                    self.begin_work(id, true, None);
                }
                return Ok(Outcome::default());
            }
            Owner::Pod(pod) if self.bound_where(|b| b.pod.uid == pod.uid).is_some() => {
                return Ok(Outcome::default());
            }
            _ => {}
        }
        self.grant_owner(source, &holder_of(&grant.owner, source), grant)
    }

    /// Whether binding a Pod that is bound nowhere yet ends nothing of another source: R7.7.
    pub(super) fn may_bind(
        &self,
        source: &Source,
        pod: &PodOwner,
        id: &ReservationId,
        ordinal: u32,
    ) -> Result<(), Rejection> {
        self.may_end_former(
            source,
            &Holder::Pod {
                pod: pod_ref(pod),
                source: source.clone(),
            },
        )?;
        let there = self
            .ordinals
            .get(&(id.clone(), ordinal))
            .and_then(|row| row.pod.as_ref());
        let elsewhere =
            self.bound_where(|b| b.pod.namespace == pod.namespace && b.pod.name == pod.name);
        let elsewhere = elsewhere.and_then(|at| self.ordinals[&at].pod.as_ref());
        for bound in there.into_iter().chain(elsewhere) {
            let owner = OwnerRef::Pod(bound.pod.namespace.clone(), bound.pod.name.clone());
            may_end(source, &bound.source, "Pod", &owner)?;
        }
        Ok(())
    }

    /// Whether the source may end all that an owner of this name holds with another UID: R9.14.
    pub(super) fn may_end_former(&self, source: &Source, owner: &Holder) -> Result<(), Rejection> {
        let name = match owner {
            Holder::Pod { pod, .. } => OwnerRef::Pod(pod.namespace.clone(), pod.name.clone()),
            Holder::Named { name, .. } => OwnerRef::Named(name.clone()),
            _ => panic!("{owner} is no owner"),
        };
        for address in self.held_by(owner) {
            let (uid, recorded) = uid_and_source(&self.grants[&address].holder);
            if uid != uid_and_source(owner).0 {
                may_end(source, recorded, "owner", &name)?;
            }
        }
        Ok(())
    }

    /// Allocates to an owner, unless it or its predecessor holds addresses already: R9.6, R3.29,
    /// R9.8, R9.10, R9.12, R9.13.
    fn grant_owner(&mut self, source: &Source, owner: &Holder, grant: &Grant) -> Verdict {
        let pools: Vec<PoolId> = grant
            .pools
            .iter()
            .map(|name| PoolId {
                kind: grant.kind,
                name: name.clone(),
            })
            .collect();
        if let Some(unknown) = pools.iter().find(|pool| !self.pools.contains_key(*pool)) {
            return Err(Rejection::Unknown {
                kind: kind_of(unknown),
                name: unknown.name.clone(),
            });
        }
        self.may_end_former(source, owner)?;
        let held = self.held_by(owner);
        if let Some(first) = held.first() {
            let recorded = self.grants[first].holder.clone();
            let same_uid = uid_and_source(&recorded).0 == uid_and_source(owner).0;
            if same_uid || matches!(owner, Holder::Named { .. }) {
                if let Some(address) = self.misfit(&held, &pools, &grant.addresses) {
                    let pool = self.grants[&address].pool.clone();
                    return Err(Rejection::OwnerHolds {
                        owner: recorded,
                        address,
                        pool,
                    });
                }
                for address in held.into_iter().filter(|_| !same_uid) {
                    self.transfer(address, owner);
                }
                return Ok(Outcome::default());
            }
            for address in held {
                self.free(address);
            }
        }
        self.grant_new((owner, None), grant, &pools)
    }

    /// The first held address that does not fit the request, if there is one: R9.9, R9.11.
    fn misfit(&self, held: &[IpAddr], pools: &[PoolId], asked: &[IpAddr]) -> Option<IpAddr> {
        let fits = |address: &IpAddr| {
            let mut of_family = asked
                .iter()
                .filter(|a| Family::of(**a) == Family::of(*address));
            let pool = &self.grants[address].pool;
            pools.contains(pool)
                && self.gives(pool, *address)
                && of_family.next().is_none_or(|a| a == address)
        };
        let one_fits = |family| {
            held.iter()
                .any(|address| Family::of(*address) == family && fits(address))
        };
        if let Some(misfit) = held.iter().find(|address| !one_fits(Family::of(**address))) {
            return Some(*misfit);
        }
        let covered = |family| held.iter().any(|address| Family::of(*address) == family);
        let mut families = pools.iter().map(|pool| self.family(pool));
        families.any(|family| !covered(family)).then(|| held[0])
    }

    /// Allocates one address of each family of the pools, or nothing: R9.1 to R9.4, R4.16, R20.10.
    pub(super) fn grant_new(
        &mut self,
        (owner, identity): (&Holder, Option<&Name>),
        grant: &Grant,
        pools: &[PoolId],
    ) -> Verdict {
        let mut found = Vec::new();
        for family in Family::ALL {
            let asked = grant
                .addresses
                .iter()
                .copied()
                .find(|address| Family::of(*address) == family);
            let of_family: Vec<PoolId> = pools
                .iter()
                .filter(|pool| self.family(pool) == family)
                .cloned()
                .collect();

            match self.choose_one((owner, identity), grant, pools, &of_family, asked) {
                Ok(one) => found.extend(one),
                Err(rejection) => found.push(
                    self.quarantined(owner, grant, &of_family, asked)
                        .ok_or(rejection)?,
                ),
            }
        }
        let addresses: Vec<IpAddr> = found.iter().map(|(_, address)| *address).collect();
        self.judge(&addresses, owner);
        for (pool, address) in found {
            self.take_as(address, &pool, owner, identity);
        }
        Ok(Outcome::default())
    }

    /// The address of one family, if it has pools or a requested address.
    fn choose_one(
        &self,
        (owner, identity): (&Holder, Option<&Name>),
        grant: &Grant,
        pools: &[PoolId],
        of_family: &[PoolId],
        asked: Option<IpAddr>,
    ) -> Result<Vec<(PoolId, IpAddr)>, Rejection> {
        let labels = match &grant.owner {
            Owner::Named { .. } => Labels::new(),
            Owner::Pod(pod) => pod.namespace_labels.clone(),
        };
        let barred = |pool: &PoolId| match &grant.owner {
            Owner::Named { .. } => None,
            Owner::Pod(pod) => self.barred(pool, &pod.namespace, &pod.namespace_labels, 1),
        };

        if let Some(returning) = self.returning((owner, identity), &labels, of_family, asked) {
            return Ok(vec![returning]);
        }
        if let Some(barred) = self.awaiting_pool(of_family) {
            return Err(Rejection::Barred(barred));
        }
        if let Some(address) = asked {
            let pool = of_family.iter().find(|pool| self.gives(pool, address));
            let named = if of_family.is_empty() {
                pools
            } else {
                of_family
            };
            let pool = pool.ok_or(Rejection::AddressOutside {
                address,
                pools: named.to_vec(),
            })?;
            if let Some(by) = self.taken_by(address, owner) {
                return Err(Rejection::AddressHeld { address, by });
            }
            if let Some(why) = self.withheld_by_name(address, owner) {
                return Err(Rejection::AddressWithheld { address, why });
            }
            if let Some(why) = barred(pool) {
                return Err(Rejection::Barred(why));
            }
            return Ok(vec![(pool.clone(), address)]);
        }
        if of_family.is_empty() {
            return Ok(Vec::new());
        }

        let open: Vec<PoolId> = of_family
            .iter()
            .filter(|pool| barred(pool).is_none())
            .cloned()
            .collect();
        let Some(last) = open.last() else {
            return Err(Rejection::Barred(
                barred(&of_family[0]).expect("none is open"),
            ));
        };
        let wanted = Wanted {
            owner,
            goes_down: self.goes_down(owner, identity, &open),
            count: 1,
            headroom: 0,
            block_required: false,
        };
        self.search(&wanted, &open).ok_or_else(|| {
            let room = self.room(last, 1);
            Rejection::PoolExhausted {
                pool: room.pool,
                needed: room.needed,
                free: room.free,
                largest_free_run: room.largest_free_run,
            }
        })
    }

    /// What a floating owner that gets nothing else takes over within its Namespace: R29.23.
    fn quarantined(
        &self,
        owner: &Holder,
        grant: &Grant,
        pools: &[PoolId],
        asked: Option<IpAddr>,
    ) -> Option<(PoolId, IpAddr)> {
        let Owner::Pod(pod) = &grant.owner else {
            return None;
        };
        let mut open = pools.iter().filter(|pool| {
            owner.is_floating()
                && self
                    .barred(pool, &pod.namespace, &pod.namespace_labels, 0)
                    .is_none()
        });

        open.find_map(|pool| {
            let usable = self.cooling.iter().filter(|(address, _)| {
                self.gives(pool, **address)
                    && asked.is_none_or(|asked| asked == **address)
                    && self.is_quarantined_for(**address, owner)
                    && self.withheld_by_name(**address, owner).is_none()
            });
            let (address, _) = usable.min_by_key(|(address, row)| (row.since, **address))?;
            Some((pool.clone(), *address))
        })
    }

    /// Unbinds a Pod, or releases an owner's addresses: R7.9 to R7.12, R9.15 to R9.17.
    pub(super) fn release_grant(&mut self, source: &Source, release: &ReleaseGrant) -> Verdict {
        let (held, bound) = match &release.owner {
            OwnerRef::Named(name) => {
                let owner = Holder::Named {
                    name: name.clone(),
                    uid: "".into(),
                    source: source.clone(),
                };
                (self.held_by(&owner), None)
            }
            OwnerRef::Pod(namespace, name) => {
                let bound =
                    self.bound_where(|b| b.pod.namespace == *namespace && b.pod.name == *name);
                (self.held_by_pod(namespace, name), bound)
            }
        };
        if let Some((id, ordinal)) = &bound {
            let row = &self.ordinals[&(id.clone(), *ordinal)];
            let pod = row.pod.as_ref().expect("it is bound");
            let right = pod.pod.uid == release.uid;
            let other = held
                .iter()
                .any(|address| *uid_and_source(&self.grants[address].holder).0 == release.uid);
            if right || !other {
                may_end(source, &pod.source, "Pod", &release.owner)?;
            }
            if !right && !other {
                return Ok(not_held(Some((pod.pod.uid.clone(), row.stamp.revision))));
            }
            if right {
                let is_own = |address: &IpAddr| {
                    *uid_and_source(&self.grants[address].holder).0 == release.uid
                };
                let own: Vec<IpAddr> = held.iter().copied().filter(is_own).collect();
                for address in &own {
                    may_end(
                        source,
                        uid_and_source(&self.grants[address].holder).1,
                        "owner",
                        &release.owner,
                    )?;
                }
                for (id, ordinal) in self.all_bound_where(|bound| bound.pod.uid == release.uid) {
                    self.unbind(&id, ordinal);
                    self.work_on_ordinal(&id, ordinal);
                }
                for address in own {
                    self.free(address);
                }
                return Ok(Outcome::default());
            }
        }
        let Some(first) = held.first() else {
            return Ok(not_held(None));
        };
        let (uid, recorded) = uid_and_source(&self.grants[first].holder);
        may_end(source, recorded, "owner", &release.owner)?;
        let named = |address: &IpAddr| {
            release
                .revision
                .is_none_or(|r| self.grants[address].stamp.revision == r)
        };
        let going: Vec<IpAddr> = held.iter().copied().filter(named).collect();
        if *uid != release.uid || going.is_empty() {
            return Ok(not_held(Some((
                uid.clone(),
                self.grants[first].stamp.revision,
            ))));
        }
        for address in going {
            self.free(address);
        }
        Ok(Outcome::default())
    }

    /// Deletes the listed objects that have not changed since the list began, and counts the
    /// others: R14.1 to R14.5, R14.8.
    pub(super) fn sweep(&mut self, source: &Source, sweep: &Sweep) -> Verdict {
        if sweep.gone.len() > 256 {
            return Err(malformed("gone"));
        }
        let unchanged: Vec<bool> = sweep
            .gone
            .iter()
            .map(|gone| {
                self.stamp_of(&gone.object, &gone.uid)
                    .is_some_and(|revision| revision <= gone.unchanged_since)
            })
            .collect();
        let mut left_alone = 0;
        for (gone, unchanged) in sweep.gone.iter().zip(unchanged) {
            if !unchanged || !self.sweep_one(source, gone) {
                left_alone += 1;
            }
        }
        let notes = if left_alone > 0 {
            vec![Note::LeftAlone {
                objects: left_alone,
            }]
        } else {
            Vec::new()
        };
        Ok(Outcome {
            notes,
            ..Outcome::default()
        })
    }

    /// When an object changed last: R14.2, R14.6, R14.7.
    fn stamp_of(&self, object: &ObjectId, uid: &Name) -> Option<Revision> {
        let stamp = match object {
            ObjectId::Pool(id) => self.pools.get(id)?.stamp,
            ObjectId::Reservation(id) => self.reservations.get(id)?.stamp,
            ObjectId::Egress(name) => self.egresses.get(name)?.stamp,
            ObjectId::Node(name) => self.nodes.get(name)?.stamp,
            ObjectId::Pod(namespace, name) => {
                let is_pod = |b: &BoundPod| {
                    (&b.pod.namespace, &b.pod.name, &b.pod.uid) == (namespace, name, uid)
                };
                if let Some(at) = self.bound_where(is_pod) {
                    self.ordinals[&at].stamp
                } else {
                    let held = self.held_by_pod(namespace, name).into_iter();
                    held.map(|address| self.grants[&address].stamp)
                        .max_by_key(|stamp| stamp.revision)?
                }
            }
        };
        Some(stamp.revision)
    }

    /// Deletes one object. `false` if it is left alone: R14.4.
    fn sweep_one(&mut self, source: &Source, gone: &Gone) -> bool {
        let before = self.clock.revision;
        let uid = gone.uid.clone();
        let verdict = match &gone.object {
            ObjectId::Pool(pool) => self.delete_pool(
                source,
                &DeletePool {
                    pool: pool.clone(),
                    uid,
                },
            ),
            ObjectId::Reservation(id) => self.release_reservation(
                source,
                &ReleaseReservation {
                    id: id.clone(),
                    uid,
                },
            ),
            ObjectId::Egress(name) => self.delete_egress(
                source,
                &DeleteEgress {
                    name: name.clone(),
                    uid,
                },
            ),
            ObjectId::Node(name) => self.delete_node(
                source,
                &DeleteNode {
                    name: name.clone(),
                    uid,
                },
            ),
            ObjectId::Pod(namespace, name) => {
                let is_pod = |b: &BoundPod| {
                    (&b.pod.namespace, &b.pod.name, &b.pod.uid) == (namespace, name, &uid)
                };
                let is_own = if let Some(at) = self.bound_where(is_pod) {
                    self.ordinals[&at]
                        .pod
                        .as_ref()
                        .is_some_and(|bound| bound.source == *source)
                } else {
                    let held = self.held_by_pod(namespace, name);
                    held.first()
                        .is_some_and(|at| uid_and_source(&self.grants[at].holder) == (&uid, source))
                };
                if !is_own {
                    return false;
                }
                let owner = OwnerRef::Pod(namespace.clone(), name.clone());
                self.release_grant(
                    source,
                    &ReleaseGrant {
                        owner,
                        uid,
                        revision: None,
                    },
                )
            }
        };
        let left_to_do = match &gone.object {
            ObjectId::Reservation(id) => self
                .reservations
                .get(id)
                .is_some_and(|row| row.pending.is_some()),
            _ => false,
        };
        verdict.is_ok_and(|outcome| outcome.notes.is_empty())
            && (self.clock.revision > before || left_to_do)
    }

    /// An address of this pool for an item of an Egress, or what the item waits for: R10.13,
    /// R10.14, R16.7.
    pub(super) fn one_for_egress(
        &self,
        name: &Name,
        pool: &PoolId,
        asked: Option<IpAddr>,
    ) -> Result<IpAddr, Waiting> {
        if !self.pools.contains_key(pool) {
            return Err(Waiting::UnknownPool {
                pools: vec![pool.clone()],
            });
        }
        debug_assert_eq!(pool.kind, PoolKind::ExternalIpPool);
        if let Some(address) = asked {
            if !self.gives(pool, address) {
                return Err(Waiting::AddressOutside {
                    address,
                    pools: vec![pool.clone()],
                });
            }
            return match self.taken_by(address, &Holder::Egress { name: name.clone() }) {
                Some(by) => Err(Waiting::AddressHeld { address, by }),
                None => self
                    .withheld_by_name(address, &Holder::Egress { name: name.clone() })
                    .map_or(Ok(address), |why| {
                        Err(Waiting::AddressWithheld { address, why })
                    }),
            };
        }
        if self.adopting() {
            return Err(Waiting::NotAdopted);
        }
        let owner = Holder::Egress { name: name.clone() };
        if let Some((_, address)) = self.returning(
            (&owner, None),
            &Labels::new(),
            std::slice::from_ref(pool),
            None,
        ) {
            return Ok(address);
        }
        let wanted = Wanted {
            owner: &owner,
            goes_down: self.goes_down(&owner, None, std::slice::from_ref(pool)),
            count: 1,
            headroom: 0,
            block_required: false,
        };
        match self.search(&wanted, std::slice::from_ref(pool)) {
            Some(found) => Ok(found[0].1),
            None => Err(Waiting::Exhausted {
                family: self.family(pool),
                tried: vec![self.room(pool, 1)],
            }),
        }
    }
}
