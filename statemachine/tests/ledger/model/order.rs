//! What cluster version 5 knows of previous owners: `spec/28-allocation-order.md`, and the rules
//! for records and confirmed addresses.

use std::net::IpAddr;

use holdfast_statemachine::address::offset;
use holdfast_statemachine::address_user::UserKind;
use holdfast_statemachine::command::{ReservationId, ReserveSpec};
use holdfast_statemachine::row::{
    AllocationOrder, CoolingRow, DisplacedRow, Holder, PodRef, RememberedRow, SetAsideReason,
};
use holdfast_statemachine::set_aside::SetAside;
use holdfast_statemachine::{Event, Family, Mode, Name, Outcome, PoolId, Revision};

use super::outcome::malformed;
use super::search::Wanted;
use super::usable::{list, parsed_subnet};
use super::{Model, Verdict};

/// Whether `owner` gets back what was set aside for `former`: R27.3.
pub fn succeeds(former: &Holder, owner: &Holder, identity: Option<&Name>) -> bool {
    match (former, owner) {
        (Holder::Ordinal { id, ordinal, .. }, Holder::Pod { pod, .. }) => {
            id.namespace == pod.namespace && pod.name == format!("{}-{ordinal}", id.set_name())
        }
        (Holder::Pod { pod: former, .. }, Holder::Pod { pod, .. }) => {
            former.namespace == pod.namespace && former.name == *identity.unwrap_or(&pod.name)
        }
        (Holder::Ordinal { ordinal: a, .. }, Holder::Ordinal { ordinal: b, .. }) if a != b => false,
        (Holder::Observed { .. }, _) => false,
        _ => super::same_owner(former, owner),
    }
}

fn displaced_key(owner: &Holder, identity: Option<&Name>) -> Option<ReservationId> {
    let name = match owner {
        Holder::Ordinal { id, .. } => id.set_name().into(),
        Holder::Pod { pod, .. } => identity.unwrap_or(&pod.name).clone(),
        _ => return None,
    };
    Some(ReservationId::from_encoded(
        owner.namespace()?.clone(),
        name,
    ))
}

impl Model {
    fn remembers(&self) -> bool {
        self.clock.rules >= 5 && self.mode() == Mode::Standalone
    }

    /// Whether a pool's order, or else the ledger's, is `reuse-last`: R28.1.
    pub(super) fn reuses_last(&self, pool: &PoolId) -> bool {
        let own = self
            .pool_options
            .get(pool)
            .and_then(|options| options.allocation_order);
        self.remembers() && own.or(self.order) == Some(AllocationOrder::ReuseLast)
    }

    /// Sets the ledger's allocation order: R28.2.
    pub(super) fn put_order(&mut self, order: AllocationOrder) -> Outcome {
        if order != self.order.unwrap_or_default() {
            self.order = Some(order);
            self.emit(Event::Settings);
        }
        Outcome::default()
    }

    /// Starts a cool-down, and records its reason: R27.16.
    pub(super) fn cool(&mut self, address: IpAddr, row: CoolingRow, reason: SetAsideReason) {
        self.uncool(address);
        if self.remembers() && row.until.is_some() {
            self.reasons.insert(address, reason);
        }
        self.cooling.insert(address, row);
    }

    pub(super) fn uncool(&mut self, address: IpAddr) {
        self.cooling.remove(&address);
        self.reasons.remove(&address);
    }

    pub(super) fn is_recorded(&self, address: IpAddr) -> bool {
        self.reasons.get(&address) == Some(&SetAsideReason::Record) && !self.is_closed(address)
    }

    /// The holder of an address, if it is an ordinal, an Egress or a Pod with an identity: R28.3.
    pub(super) fn static_owner(&self, address: IpAddr) -> Option<Holder> {
        match self.grants.get(&address)?.holder.clone() {
            Holder::Pod { pod, source } => {
                let name = self.identities.get(&address)?.identity.name.clone();
                Some(Holder::Pod {
                    pod: PodRef { name, ..pod },
                    source,
                })
            }
            Holder::Named { .. } | Holder::Observed { .. } => None,
            holder => Some(holder),
        }
    }

    /// Remembers an address for its owner, instead of any earlier one: R28.4.
    pub(super) fn remember(&mut self, address: IpAddr, owner: Holder, was_confirmed: bool) {
        if self.remembers() {
            self.remembered.insert(
                address,
                RememberedRow::new(owner, self.time(), was_confirmed),
            );
        }
    }

    pub(super) fn is_remembered_for_owner(&self, address: IpAddr) -> bool {
        self.remembered
            .get(&address)
            .is_some_and(RememberedRow::has_owner)
    }

    /// The remembered addresses that may return to an owner: R28.7.
    pub(super) fn remembered_for(
        &self,
        owner: &Holder,
        identity: Option<&Name>,
    ) -> Vec<(IpAddr, &RememberedRow)> {
        let returns = |address: IpAddr| {
            self.pool_giving(address)
                .is_some_and(|pool| self.reuses_last(pool))
                || self
                    .users_naming(address)
                    .iter()
                    .any(|user| user.kind == UserKind::ServiceSpec)
        };
        let all = self.remembered.iter().map(|(address, row)| (*address, row));
        all.filter(|(address, row)| {
            returns(*address) && self.may_return(*address, &row.owner, owner, identity)
        })
        .collect()
    }

    /// The search goes backwards for a Pod without an identity, and for a displaced owner: R28.9,
    /// R28.10.
    pub(super) fn goes_down(
        &self,
        owner: &Holder,
        identity: Option<&Name>,
        pools: &[PoolId],
    ) -> bool {
        let recorded = self.cooling.iter().filter(|(address, row)| {
            self.is_recorded(**address) && self.may_return(**address, &row.former, owner, identity)
        });
        let remembered = self
            .remembered_for(owner, identity)
            .into_iter()
            .map(|(address, _)| address);
        let mut missed = recorded.map(|(address, _)| *address).chain(remembered);

        match owner {
            Holder::Named { .. } => false,
            Holder::Pod { .. } if identity.is_none() => true,
            _ => {
                displaced_key(owner, identity).is_some_and(|key| self.displaced.contains_key(&key))
                    || missed.any(|address| pools.iter().any(|pool| self.gives(pool, address)))
            }
        }
    }

    /// Pass 1 or 2 in one pool: R28.8, R28.9.
    pub(super) fn search_reusing_last(
        &self,
        wanted: &Wanted<'_>,
        pool: &PoolId,
        pass: u32,
        open: &dyn Fn(&IpAddr) -> bool,
    ) -> Option<Vec<IpAddr>> {
        let row = &self.pools[pool];
        let is_fresh = |address: &IpAddr| {
            open(address)
                && !self.is_remembered_for_owner(*address)
                && !self.cooling.contains_key(address)
        };
        let is_unused =
            |address: &IpAddr| is_fresh(address) && !self.remembered.contains_key(address);
        let subnet = row
            .wanted
            .subnet
            .as_ref()
            .map(|subnet| parsed_subnet(subnet).unwrap());
        let is_for_routers = |address: IpAddr| {
            subnet.is_some_and(|subnet| {
                offset(address, if address.is_ipv4() { 8 } else { 128 })
                    .is_none_or(|above| above > subnet.last())
            })
        };

        // All blocks of a length that the search may take, the best first.
        let list_blocks = |length: usize, admits: &dyn Fn(&IpAddr) -> bool| {
            let mut blocks = Vec::new();
            for range in &row.ranges {
                let addresses: Vec<_> = list(*range)
                    .map(|address| admits(&address).then_some(address))
                    .collect();
                let here: Vec<Vec<IpAddr>> = addresses
                    .windows(length)
                    .filter_map(|block| block.iter().copied().collect())
                    .collect();
                blocks.extend(here);
            }
            if wanted.goes_down {
                blocks.reverse();
            }
            blocks.sort_by_key(|block| wanted.goes_down && is_for_routers(block[length - 1]));
            blocks
        };

        let roomy = wanted.count + if pass == 1 { wanted.headroom } else { 0 };
        for admits in [&is_unused as &dyn Fn(&IpAddr) -> bool, &is_fresh, open] {
            for length in [roomy, wanted.count] {
                if let Some(block) = list_blocks(length, admits).into_iter().next() {
                    return Some(block);
                }
            }
        }

        let mut single = list_blocks(1, open).concat();
        single.sort_by_key(|address| (!is_fresh(address), !is_unused(address)));
        let picked = single
            .get(..wanted.count)
            .filter(|_| !wanted.block_required)?;
        Some(
            row.ranges
                .iter()
                .flat_map(|range| list(*range))
                .filter(|address| picked.contains(address))
                .collect(),
        )
    }

    /// The item that a record sets aside, if any: R27.18, R27.19, R28.10.
    pub(super) fn admit_record(&mut self, item: &SetAside) -> Option<SetAside> {
        let mut item = item.clone();
        let address = item.address;
        item.pool = self.pool_giving(address).unwrap_or(&item.pool).clone();

        let holder = self.grants.get(&address).map(|row| &row.holder);
        let former = self.cooling.get(&address).map(|row| &row.former);
        let remembered = self
            .remembered
            .get(&address)
            .filter(|row| row.has_owner() && self.reuses_last(&item.pool))
            .map(|row| &row.owner);
        let identity = self.identities.get(&address).map(|row| &row.identity.name);
        let is_others = match holder.or(former).or(remembered) {
            Some(other) => !succeeds(&item.owner, other, identity),
            None => self.others_headroom(&item.owner).contains_key(&address),
        };
        if let Some(key) = displaced_key(&item.owner, None).filter(|_| is_others) {
            if self.reuses_last(&item.pool) {
                let row = DisplacedRow::new(self.time());
                self.displaced.entry(key).or_insert(row);
            }
            return None;
        }

        let recorded = self.cooling.iter().filter(|(address, row)| {
            self.reasons.get(address) == Some(&SetAsideReason::Record)
                && row.pool == item.pool
                && row.former.namespace() == item.owner.namespace()
        });
        let quota = self
            .pools
            .get(&item.pool)
            .and_then(|row| row.wanted.tenants.quota);
        quota
            .is_none_or(|quota| recorded.count() < quota as usize)
            .then_some(item)
    }

    /// Whether ordinals that require a block follow records and memories: R27.21.
    pub(super) fn keeps_contiguity(
        &self,
        spec: &ReserveSpec,
        needs: &[Holder],
        pools: &[PoolId],
    ) -> bool {
        let found: Vec<Option<(PoolId, IpAddr)>> = needs
            .iter()
            .map(|owner| self.returning((owner, None), &spec.namespace_labels, pools, None))
            .collect();
        let was_held = |owner, address| {
            !self.is_recorded(address)
                || self
                    .remembered
                    .get(&address)
                    .is_some_and(|row| succeeds(&row.owner, owner, None))
        };
        if needs.iter().zip(&found).all(|(owner, found)| {
            found
                .as_ref()
                .is_some_and(|(_, address)| was_held(owner, *address))
        }) {
            return true;
        }

        let Some((pool, first)) = &found[0] else {
            return false;
        };
        let range = self.pools[pool]
            .ranges
            .iter()
            .find(|range| range.contains(*first))
            .unwrap();
        let block: Vec<IpAddr> = list(*range)
            .filter(|address| address >= first)
            .take(needs.len())
            .collect();
        let back: Vec<IpAddr> = found
            .iter()
            .flatten()
            .map(|(_, address)| *address)
            .collect();
        let Holder::Ordinal { id, ordinal, .. } = &needs[0] else {
            unreachable!("only ordinals form blocks")
        };
        let previous = ordinal
            .checked_sub(1)
            .and_then(|ordinal| self.current(id, ordinal, Family::of(*first)));
        let is_fresh = |address| {
            !self.cooling.contains_key(address) && !self.is_remembered_for_owner(*address)
        };
        block.len() == needs.len()
            && previous.is_none_or(|previous| offset(previous, 1) == Some(*first))
            && found[..back.len()].iter().all(Option::is_some)
            && block.starts_with(&back)
            && block[back.len()..].iter().all(|address| {
                self.open_to(*address, &needs[0])
                    && (was_held(&needs[0], *first) || is_fresh(address))
            })
    }

    /// Confirms each address that a static owner holds with the given revision: R25.18.
    pub(super) fn confirm(&mut self, addresses: &[(IpAddr, Revision)]) -> Verdict {
        if addresses.len() > 256 {
            return Err(malformed("addresses"));
        }
        for (address, revision) in addresses {
            if self.static_owner(*address).is_some()
                && self.grants[address].stamp.revision == *revision
            {
                self.confirmed.insert(*address);
            }
        }
        Ok(Outcome::default())
    }

    /// Whether an address is confirmed as soon as it is allocated to this owner: R25.19.
    pub(super) fn has_used(
        &self,
        address: IpAddr,
        owner: &Holder,
        identity: Option<&Name>,
    ) -> bool {
        use SetAsideReason::{Import, Record, Restore, Retention};
        let reason = self
            .reasons
            .get(&address)
            .filter(|_| succeeds(&self.cooling[&address].former, owner, identity));
        let remembered = self
            .remembered
            .get(&address)
            .filter(|row| succeeds(&row.owner, owner, identity));
        matches!(reason, Some(Record | Restore | Import))
            || remembered.map_or(reason == Some(&Retention), |row| row.was_confirmed)
    }

    /// R25.23. `prefix` selects one sandbox by its fingerprint.
    pub(super) fn end_reports(&mut self, node: &Name, prefix: &str) {
        for user in self.named.clone().into_keys() {
            if user.kind == UserKind::Sandbox
                && user.namespace == *node
                && user.name.starts_with(prefix)
            {
                self.named.remove(&user);
                self.emit(Event::Withheld {
                    user,
                    addresses: Vec::new(),
                });
            }
        }
    }
}
