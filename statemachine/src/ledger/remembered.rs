//! The allocation order, and the addresses that static owners have freed (R28.1 to R28.6).

use std::net::IpAddr;

use super::Ledger;
use super::derived::previous_owners::find_memory_scope;
use crate::free_space::FreeSpace;
use crate::remembered::PER_NAMESPACE_MAX;
use crate::row::{AllocationOrder, Holder, RememberedRow};
use crate::{Event, Outcome, PoolId, rules};

impl Ledger {
    /// Whether the ledger remembers addresses and stores the reasons for setting them aside.
    pub(crate) fn remembers_owners(&self) -> bool {
        rules::remembers_owners(self.tables().clock().rules) && !self.is_antrea_mode()
    }

    /// The order in which a pool allocates: R28.1.
    pub fn allocation_order(&self, pool: &PoolId) -> AllocationOrder {
        if !self.remembers_owners() {
            return AllocationOrder::Lowest;
        }

        let tables = self.tables();
        let own = tables
            .pool_options()
            .get(pool)
            .and_then(|options| options.allocation_order);
        own.unwrap_or_else(|| tables.default_order())
    }

    pub(super) fn reuses_last(&self, pool: &PoolId) -> bool {
        self.allocation_order(pool) == AllocationOrder::ReuseLast
    }

    /// Sets the allocation order of the pools that have none of their own: R28.2.
    pub(super) fn put_allocation_order(&mut self, order: AllocationOrder) -> Outcome {
        if order != self.tables().default_order() {
            self.emit(Event::Settings);
            self.put((), order);
        }
        Outcome::default()
    }

    /// The owner that gets a free address back because it had it, if its pool's order says so.
    pub(super) fn find_remembered_owner(&self, address: IpAddr) -> Option<RememberedRow> {
        let pool = self
            .pool_with(address)
            .filter(|pool| self.reuses_last(pool))?;
        let space = self.spaces().free_space(pool)?;
        self.tables()
            .remembered()
            .get(&address)
            .filter(|row| row.has_owner() && space.is_free(address) && !space.is_cooling(address))
    }

    /// The number of a pool's addresses that are [remembered](super::IpState::Remembered).
    pub fn count_remembered(&self, pool: &PoolId) -> u128 {
        let space = self
            .spaces()
            .free_space(pool)
            .filter(|_| self.reuses_last(pool));
        space.map_or(0, FreeSpace::count_remembered)
    }

    /// The owner under whose name a held address can return: R28.3.
    pub(super) fn find_static_owner(&self, address: IpAddr, holder: &Holder) -> Option<Holder> {
        match holder {
            Holder::Ordinal { .. } | Holder::Egress { .. } => Some(holder.clone()),
            Holder::Pod { .. } => Some(
                self.tables()
                    .identities()
                    .get(&address)?
                    .identity
                    .successor_of(holder),
            ),
            Holder::Named { .. } | Holder::Observed { .. } => None,
        }
    }

    /// Remembers the last owner of a free address, within its Namespace's limit: R28.4, R28.6.
    pub(super) fn remember_address(&mut self, address: IpAddr, owner: Holder, was_confirmed: bool) {
        if !self.remembers_owners() {
            return;
        }
        self.put_memory(
            address,
            RememberedRow::new(owner, self.now.time, was_confirmed),
        );
    }

    /// Remembers that any other owner has used an address, unless a static one has: R28.11.
    pub(super) fn remember_use(&mut self, address: IpAddr, pool: &PoolId) {
        if rules::remembers_all_uses(self.now.rules)
            && self.reuses_last(pool)
            && !self.has_static_memory(address)
        {
            self.put_memory(address, RememberedRow::without_owner(self.now.time));
        }
    }

    /// Whether an address is remembered for a static owner.
    pub fn has_static_memory(&self, address: IpAddr) -> bool {
        self.tables()
            .remembered()
            .get(&address)
            .is_some_and(|row| row.has_owner())
    }

    fn put_memory(&mut self, address: IpAddr, row: RememberedRow) {
        let namespace = find_memory_scope(&row);
        self.put(address, row);

        // A Namespace can push out only its own addresses.
        let index = &self.derived().previous_owners;
        if index.remembered_per_namespace.get(&namespace) > PER_NAMESPACE_MAX
            && let Some(oldest) = index.find_oldest_remembered(&namespace)
        {
            self.remove::<RememberedRow>(&oldest);
        }
    }
}
