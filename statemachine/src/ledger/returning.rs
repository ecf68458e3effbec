//! Gives an owner that returns under its name the addresses that are set aside or remembered for
//! it (R27.1 to R27.5, R28.7).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use super::Ledger;
use super::derived::holders::OwnerKey;
use super::derived::previous_owners::locate_owner;
use super::networks::DEFAULT_INTERFACE;
use super::plan::Needed;
use super::tenants::Tenant;
use crate::address::offset;
use crate::address_user::UserKind;
use crate::command::{Contiguity, ReservationId, ReserveSpec};
use crate::row::{Holder, PodRef, PoolId, SetAsideReason};
use crate::{Millis, Name, rules};

/// Why an address may return to an owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evidence {
    Closed,
    Cooling,
    Recorded,
    Remembered,
}

/// An address that may return to an owner.
#[derive(Clone, Debug)]
struct Candidate {
    address: IpAddr,
    owner: Holder,
    since: Millis,
    evidence: Evidence,
}

impl Candidate {
    /// Whether nobody has promised the address to its owner.
    fn is_preference(&self) -> bool {
        matches!(self.evidence, Evidence::Recorded | Evidence::Remembered)
    }
}

type ByOrdinal = BTreeMap<u32, Vec<Candidate>>;

fn build_holder(id: &ReservationId, ordinal: u32) -> Holder {
    Holder::Ordinal {
        id: id.clone(),
        ordinal,
        former: false,
    }
}

/// An owner that needs an address.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claimant<'a> {
    pub(super) holder: &'a Holder,
    pub(super) tenant: Option<Tenant<'a>>,
    /// The name of a Pod's identity, if it has one: R27.10.
    pub(super) identity: Option<&'a Name>,
}

/// Whether an address was set aside for another interface than the one that needs an address:
/// R27.2.
fn is_for_other_interface(former: &Holder, claimant: &Holder) -> bool {
    let Holder::Pod { pod, .. } = claimant else {
        return false;
    };
    match former {
        Holder::Pod { pod: previous, .. } => previous.interface != pod.interface,
        Holder::Ordinal { id, .. } => {
            id.is_secondary() == (pod.interface.as_deref() == Some(DEFAULT_INTERFACE))
        }
        Holder::Named { .. } | Holder::Egress { .. } | Holder::Observed { .. } => false,
    }
}

impl Ledger {
    /// Whether the rules for returning owners apply. In mode `antrea`, Antrea's records decide who
    /// has an address.
    pub(super) fn returns_addresses(&self) -> bool {
        rules::returns_addresses(self.now.rules) && !self.is_antrea_mode()
    }

    /// The address that an owner outside reservations gets back from these pools: R27.1 to R27.4.
    /// If it requests an address, only that one qualifies.
    pub(super) fn find_returning_address(
        &self,
        claimant: Claimant<'_>,
        pools: &[PoolId],
        requested: Option<IpAddr>,
    ) -> Option<(PoolId, IpAddr)> {
        if !self.returns_addresses() {
            return None;
        }

        let mut candidates = self.list_candidates(claimant);
        candidates
            .retain(|candidate| requested.is_none_or(|requested| requested == candidate.address));
        let (pool, chosen) = self.choose_returning_address(claimant, pools, &candidates)?;
        Some((pool, chosen.address))
    }

    /// Whether an owner outside reservations that got no address back searches downwards: R28.9.
    pub(super) fn allocates_top_down(&self, claimant: Claimant<'_>, pools: &[PoolId]) -> bool {
        let is_marked = match (claimant.holder, claimant.identity) {
            (Holder::Pod { .. }, None) => return true,
            (Holder::Pod { pod, .. }, Some(identity)) => {
                self.tables()
                    .displaced()
                    .contains_key(&ReservationId::from_encoded(
                        pod.namespace.clone(),
                        identity.clone(),
                    ))
            }
            (Holder::Ordinal { id, ordinal, .. }, _) => {
                return self.has_displaced_ordinal(id, &[*ordinal], pools);
            }
            (Holder::Egress { .. }, _) => false,
            _ => return false,
        };
        is_marked || self.has_preference_in(&self.list_candidates(claimant), pools)
    }

    /// The same for these ordinals, which ascend: R28.10.
    pub(super) fn has_displaced_ordinal(
        &self,
        id: &ReservationId,
        ordinals: &[u32],
        pools: &[PoolId],
    ) -> bool {
        // No other order has a direction.
        if !pools.iter().any(|pool| self.reuses_last(pool)) {
            return false;
        }

        // The mark stands for a record that was skipped, because another owner had the address.
        let (name, _) = locate_owner(&build_holder(id, 0));
        if self.tables().displaced().contains_key(&name) {
            return true;
        }

        self.list_candidates_by_ordinal(id, ordinals)
            .values()
            .any(|candidates| self.has_preference_in(candidates, pools))
    }

    fn has_preference_in(&self, candidates: &[Candidate], pools: &[PoolId]) -> bool {
        candidates.iter().any(|candidate| {
            candidate.is_preference()
                && self
                    .find_pool_containing(pools, candidate.address)
                    .is_some()
        })
    }

    /// Grants each ordinal in need the address that it gets back: R27.5. Returns `false` if the
    /// budget ran out first.
    pub(super) fn return_addresses_to_ordinals(
        &mut self,
        id: &ReservationId,
        spec: &ReserveSpec,
    ) -> bool {
        if !self.returns_addresses() {
            return true;
        }
        // During an adoption any address may be in use, and an unusable pool stops all allocation.
        if self.is_adopting() || self.find_unusable_pools(id, spec).is_some() {
            return true;
        }
        if !self.may_have_candidates(id) {
            return true;
        }

        // An ordinal with a fixed address may get no other.
        let mut needs = self.list_needed_addresses(id, spec);
        needs.retain(|needed| needed.fixed.is_empty());

        let mut due = Vec::new();
        for needed in &needs {
            let mut by_ordinal = self.list_candidates_by_ordinal(id, &needed.ordinals);

            // A required block outranks an address that nobody has promised to its ordinal.
            if spec.contiguity == Contiguity::Required
                && !self.keeps_contiguity(id, spec, needed, &by_ordinal)
            {
                for candidates in by_ordinal.values_mut() {
                    candidates.retain(|candidate| !candidate.is_preference());
                }
            }
            due.extend(
                by_ordinal
                    .into_iter()
                    .map(|(ordinal, candidates)| (ordinal, needed, candidates)),
            );
        }
        due.sort_by_key(|(ordinal, needed, _)| (*ordinal, needed.family));

        for (ordinal, needed, candidates) in due {
            let Some((pool, chosen)) =
                self.choose_for_ordinal(id, spec, ordinal, needed, &candidates)
            else {
                continue;
            };
            if !self.has_budget() {
                return false;
            }

            self.supersede_current_address(id, ordinal, needed.family);
            self.grant_address(chosen.address, &pool, build_holder(id, ordinal));
        }
        true
    }

    /// Spares most reconciles the list of their needs.
    fn may_have_candidates(&self, id: &ReservationId) -> bool {
        let owner = OwnerKey::Reservation(id.clone());
        if !self.holders().cooling_addresses_of(&owner).is_empty() {
            return true;
        }

        let (name, _) = locate_owner(&build_holder(id, 0));
        let previous_owners = &self.derived().previous_owners;
        previous_owners
            .list_remembered(name, 0..=u32::MAX)
            .next()
            .is_some()
    }

    /// Whether ordinals that require a block may follow their preferences: R27.21.
    fn keeps_contiguity(
        &self,
        id: &ReservationId,
        spec: &ReserveSpec,
        needed: &Needed,
        by_ordinal: &ByOrdinal,
    ) -> bool {
        let choose = |ordinal: &u32| {
            let candidates = by_ordinal.get(ordinal)?;
            let (_, candidate) = self.choose_for_ordinal(id, spec, *ordinal, needed, candidates)?;
            Some(candidate)
        };
        let chosen: Vec<Option<&Candidate>> = needed.ordinals.iter().map(choose).collect();
        let Some(Some(first)) = chosen.first() else {
            return false;
        };

        // The ledger itself has given them these addresses, in as many blocks as they grew in.
        let was_held = |candidate: &Candidate| {
            candidate.evidence != Evidence::Recorded
                || self
                    .tables()
                    .remembered()
                    .get(&candidate.address)
                    .is_some_and(|row| row.owner.is_succeeded_by(&candidate.owner, None))
        };
        if chosen
            .iter()
            .all(|candidate| candidate.is_some_and(was_held))
        {
            return true;
        }

        // Otherwise they must continue the block, or begin one, and it must hold the rest.
        let previous = needed.ordinals[0].checked_sub(1).and_then(|ordinal| {
            self.holders()
                .reservation_holdings(id)?
                .current(needed.family)
                .get(ordinal)
        });
        if previous.is_some_and(|previous| offset(previous, 1) != Some(first.address)) {
            return false;
        }

        // A record alone must not steer a block into what others had.
        let may_take = |address: IpAddr| {
            let tables = self.tables();
            was_held(first)
                || !(tables.cooling().contains_key(&address) || self.has_static_memory(address))
        };
        let range = self
            .spaces()
            .free_space_containing(first.address)
            .and_then(|space| space.range_of(first.address));
        let Some(range) = range else {
            return false;
        };

        // A block grows only at its end, so the ordinals without a candidate must come last.
        if !chosen.is_sorted_by_key(Option::is_none) {
            return false;
        }
        chosen.iter().zip(0..).all(|(candidate, position)| {
            let address = offset(first.address, position);
            let Some(address) = address.filter(|address| range.contains(*address)) else {
                return false;
            };
            match candidate {
                Some(candidate) => candidate.address == address,
                None => self.can_grow_into(id, spec, address) && may_take(address),
            }
        })
    }

    fn choose_for_ordinal<'a>(
        &self,
        id: &ReservationId,
        spec: &ReserveSpec,
        ordinal: u32,
        needed: &Needed,
        candidates: &'a [Candidate],
    ) -> Option<(PoolId, &'a Candidate)> {
        let claimant = Claimant {
            holder: &build_holder(id, ordinal),
            tenant: Some(Tenant {
                namespace: &id.namespace,
                labels: &spec.namespace_labels,
            }),
            identity: None,
        };
        self.choose_returning_address(claimant, &needed.pools, candidates)
    }

    /// Chooses which of its previous addresses an owner gets back from these pools: R27.1, R27.2.
    fn choose_returning_address<'a>(
        &self,
        claimant: Claimant<'_>,
        pools: &[PoolId],
        candidates: &'a [Candidate],
    ) -> Option<(PoolId, &'a Candidate)> {
        let qualified = candidates.iter().filter_map(|candidate| {
            let pool = self.find_pool_containing(pools, candidate.address)?;

            // A closed address counts against the quota already, and nobody else can have it.
            if candidate.evidence != Evidence::Closed
                && !self.is_available(claimant, pool, candidate)
            {
                return None;
            }
            Some((pool, candidate))
        });

        let best = qualified.min_by_key(|(_, candidate)| {
            let is_remembered = candidate.evidence == Evidence::Remembered;
            (
                is_for_other_interface(&candidate.owner, claimant.holder),
                candidate.evidence != Evidence::Closed,
                is_remembered,
                Reverse(candidate.since),
                is_remembered && matches!(candidate.owner, Holder::Ordinal { former: true, .. }),
                candidate.address,
            )
        });
        best.map(|(pool, candidate)| (pool.clone(), candidate))
    }

    fn is_available(&self, claimant: Claimant<'_>, pool: &PoolId, candidate: &Candidate) -> bool {
        let address = candidate.address;
        let Some(space) = self.spaces().free_space(pool) else {
            return false;
        };

        if space.is_held(address) || space.is_leaving(address) {
            return false;
        }
        // A cool-down for a later holder outranks the memory of an earlier one: R28.7.
        if candidate.evidence == Evidence::Remembered && space.is_cooling(address) {
            return false;
        }
        // A Service or a sandbox may withhold the address for this very owner: R25.17.
        if space.is_withheld(address)
            && !self.is_withheld_only_from_others(address, &candidate.owner)
        {
            return false;
        }

        claimant
            .tenant
            .is_none_or(|tenant| self.find_tenant_denial(pool, tenant, 1).is_none())
    }

    fn read_set_aside(&self, address: IpAddr) -> Option<Candidate> {
        let row = self.tables().cooling().get(&address)?;
        let evidence = match self.tables().reasons().get(&address) {
            _ if row.is_closed() => Evidence::Closed,
            Some(SetAsideReason::Record) => Evidence::Recorded,
            _ => Evidence::Cooling,
        };
        Some(Candidate {
            address,
            owner: row.former,
            since: row.since,
            evidence,
        })
    }

    fn list_set_aside_for(&self, owner: &OwnerKey) -> Vec<Candidate> {
        let addresses = self.holders().cooling_addresses_of(owner).into_iter();
        addresses
            .filter_map(|address| self.read_set_aside(address))
            .collect()
    }

    /// The addresses that any kind of owner with this name has freed, and may get back: R28.7.
    fn list_remembered_for(
        &self,
        name: ReservationId,
        ordinals: RangeInclusive<u32>,
    ) -> impl Iterator<Item = Candidate> {
        let addresses = self
            .derived()
            .previous_owners
            .list_remembered(name, ordinals);
        addresses.filter_map(|address| {
            // Under `lowest`, too, a Service must not cost an owner its address.
            let pool = self.pool_with(address)?;
            let may_return = self.reuses_last(pool)
                || self
                    .users_naming(address)
                    .any(|user| user.kind == UserKind::ServiceSpec);
            if !may_return {
                return None;
            }

            let row = self.tables().remembered().get(&address)?;
            Some(Candidate {
                address,
                owner: row.owner,
                since: row.since,
                evidence: Evidence::Remembered,
            })
        })
    }

    fn list_candidates_by_ordinal(&self, id: &ReservationId, ordinals: &[u32]) -> ByOrdinal {
        let mut all = self.list_set_aside_for(&OwnerKey::Reservation(id.clone()));
        if let Some((first, last)) = ordinals.first().zip(ordinals.last()) {
            all.extend(
                self.list_remembered_for(locate_owner(&build_holder(id, 0)).0, *first..=*last),
            );
        }

        let mut by_ordinal = ByOrdinal::new();
        for candidate in all {
            if let Holder::Ordinal {
                id: owner, ordinal, ..
            } = &candidate.owner
                && owner == id
                && ordinals.binary_search(ordinal).is_ok()
            {
                by_ordinal.entry(*ordinal).or_default().push(candidate);
            }
        }
        by_ordinal
    }

    fn list_candidates(&self, claimant: Claimant<'_>) -> Vec<Candidate> {
        let Claimant {
            holder, identity, ..
        } = claimant;
        let mut all = if let Holder::Pod { pod, .. } = holder {
            self.list_candidates_for_pod(pod, identity)
        } else {
            let mut all = self.list_set_aside_for(&OwnerKey::from_holder(holder));
            let (name, ordinal) = locate_owner(holder);
            all.extend(self.list_remembered_for(name, ordinal..=ordinal));
            all
        };
        all.retain(|candidate| candidate.owner.is_succeeded_by(holder, identity));
        all
    }

    /// The addresses of a Pod's name or identity, and of the StatefulSet in its name: R27.3, R27.4.
    fn list_candidates_for_pod(&self, pod: &PodRef, identity: Option<&Name>) -> Vec<Candidate> {
        let in_namespace = |name: Name| ReservationId::from_encoded(pod.namespace.clone(), name);

        let name = identity.unwrap_or(&pod.name);
        let mut all = self.list_set_aside_for(&OwnerKey::Pod(pod.namespace.clone(), name.clone()));
        all.extend(self.list_remembered_for(in_namespace(name.clone()), 0..=0));

        // Only a static owner waits for an address that another Pod still has attached.
        if identity.is_none() {
            all.retain(|candidate| self.attachments_of(candidate.address).next().is_none());
        }

        // A Pod can return before its StatefulSet.
        if let Some((set, ordinal)) = pod.name.rsplit_once('-')
            && let Ok(ordinal) = ordinal.parse()
        {
            let set = in_namespace(set.into());
            let cooling = self.holders().cooling_addresses_of_set(&set);
            all.extend(cooling.filter_map(|address| self.read_set_aside(address)));
            all.extend(self.list_remembered_for(set, ordinal..=ordinal));
        }

        // The Pod would wait for itself.
        all.retain(|candidate| {
            self.attachments_of(candidate.address)
                .all(|(_, row)| row.pod.uid != pod.uid)
        });
        all
    }
}
