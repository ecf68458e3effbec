//! Addresses that a pool withholds: those of its subnet, of Nodes and of other objects, and its
//! exclusions (R25.1 to R25.7, R25.16, R25.17).

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Ledger;
use super::derived::holders::OwnerKey;
use super::derived::waiters::Condition;
use super::rejections::check_at_most;
use crate::address_user::{AddressUser, NamedAddresses, UserKind, Withhold};
use crate::change::Event;
use crate::command::{Grant, Owner, PodOwner, PutNode, PutPool};
use crate::free_space::FreeSpace;
use crate::holder::Holder;
use crate::object::{ObjectId, PoolId, Source};
use crate::outcome::{Outcome, Rejection};
use crate::owner_kind::EgressOwner;
use crate::row::{NodeAddresses, NodeRow, PoolExclusions, PoolOptions};
use crate::{Action, Range, Withheld};

/// The most holders that one outcome notes. An exclusion may cover thousands.
const WITHHELD_NOTES_MAX: usize = 16;

impl Ledger {
    /// Why an address is withheld from new holders: R25.1. It may still have a current holder.
    pub fn withheld(&self, address: IpAddr) -> Option<Withheld> {
        self.derived().find_withheld(
            self.tables(),
            self.spaces().pool_containing(address)?,
            address,
        )
    }

    /// The withheld addresses of a pool that nobody holds, ascending. They do not count in its
    /// usage.
    pub fn list_idle(&self, pool: &PoolId) -> impl Iterator<Item = Range> + '_ {
        self.spaces()
            .free_space(pool)
            .into_iter()
            .flat_map(FreeSpace::list_idle)
    }

    /// The withheld addresses of a pool, held or not, ascending.
    pub fn list_withheld(&self, pool: &PoolId) -> impl Iterator<Item = Range> + '_ {
        self.spaces()
            .free_space(pool)
            .into_iter()
            .flat_map(FreeSpace::withheld)
    }

    /// Why an address is withheld from an owner. An object that names it on that owner's behalf is
    /// no reason: R25.17.
    pub fn withheld_from(&self, address: IpAddr, owner: &Holder) -> Option<Withheld> {
        self.find_withheld_from(address, &OwnerKey::from_holder(owner))
    }

    fn find_withheld_from(&self, address: IpAddr, owner: &OwnerKey) -> Option<Withheld> {
        match self.withheld(address)? {
            Withheld::NamedBy(_) => self
                .find_refusing_user(address, owner)
                .cloned()
                .map(Withheld::NamedBy),
            why => Some(why),
        }
    }

    /// Whether an address is withheld, but not from the returning owner for which it waits: R27.1.
    pub(super) fn is_withheld_only_from_others(&self, address: IpAddr, owner: &Holder) -> bool {
        let yields =
            |user: &AddressUser| matches!(user.kind, UserKind::ServiceSpec | UserKind::Sandbox);
        self.users_naming(address).all(yields) && self.withheld_from(address, owner).is_none()
    }

    /// The objects that name an address, in order: R25.16.
    pub fn users_naming(&self, address: IpAddr) -> impl Iterator<Item = &AddressUser> {
        self.derived()
            .users_by_address
            .get(&address)
            .into_iter()
            .flatten()
    }

    /// Why an owner cannot have an address that [`Ledger::blocking_holder`] leaves to it: R25.3,
    /// R25.4, R25.17.
    pub(super) fn why_request_is_withheld(
        &self,
        address: IpAddr,
        owner: &OwnerKey,
    ) -> Option<Withheld> {
        let space = self.spaces().free_space_containing(address)?;
        if !space.is_withheld(address) {
            return None;
        }

        // A closed address is left only to its previous owner, and adoption records what is in use
        // already.
        if space.is_closed(address) || self.is_adopting() {
            return None;
        }
        self.find_withheld_from(address, owner)
    }

    /// The first object that names an address, and not on behalf of this owner: R25.17.
    fn find_refusing_user(&self, address: IpAddr, owner: &OwnerKey) -> Option<&AddressUser> {
        let claim = match owner {
            OwnerKey::Reservation(id) => id.claim_name().map(|claim| {
                AddressUser::new(UserKind::IpamClaim, id.namespace.clone(), claim.into())
            }),
            _ => None,
        };

        let is_claimed = || {
            self.users_naming(address)
                .any(|other| Some(other) == claim.as_ref())
        };
        let admits = |user: &AddressUser| match (user.kind, owner) {
            // The ledger holds the IPs that Antrea allocated to a Service under its name.
            (UserKind::Service | UserKind::ServiceSpec, OwnerKey::Named(name)) => {
                *name == user.to_string()
            }
            (UserKind::ServiceSpec, _) => self
                .tables()
                .remembered()
                .get(&address)
                .is_some_and(|row| OwnerKey::from_holder(&row.owner) == *owner),
            (UserKind::Sandbox, OwnerKey::Pod(namespace, name)) => {
                user.sandbox_pod() == Some((namespace, name))
            }
            (UserKind::Sandbox, OwnerKey::Reservation(id)) => {
                user.sandbox_pod().is_some_and(|(namespace, name)| {
                    id.namespace == namespace
                        && (is_claimed()
                            || name
                                .rsplit_once('-')
                                .is_some_and(|(set, _)| set == id.set_name()))
                })
            }
            (UserKind::Service | UserKind::Sandbox, _) => false,
            (UserKind::CiliumPolicy, _) => {
                matches!(owner, OwnerKey::Egress(name) if matches!(EgressOwner::parse(name), EgressOwner::CiliumPolicy(_)))
            }
            // Of several claims that name one address, the first to request it gets it.
            (UserKind::IpamClaim, _) => is_claimed(),
            (UserKind::VmPod, OwnerKey::Pod(namespace, name)) => {
                (namespace, name) == (&user.namespace, &user.name)
            }
            (UserKind::VmPod, _) => claim
                .as_ref()
                .is_some_and(|claim| claim.namespace == user.namespace),
        };
        self.users_naming(address).find(|user| !admits(user))
    }

    /// The precondition of a request for an address. `None` if the owner can have it although it is
    /// withheld or in quarantine.
    pub(super) fn requested_address_condition(
        &self,
        owner: &OwnerKey,
        pools: &[PoolId],
        address: IpAddr,
    ) -> Option<Condition> {
        let space = self
            .find_pool_containing(pools, address)
            .and_then(|pool| self.spaces().free_space(pool));
        let is_admitted = self.users_naming(address).next().is_some()
            && space.is_some_and(|space| !space.is_held(address))
            && self.find_withheld_from(address, owner).is_none();

        let is_in_own_quarantine = space.is_some_and(|space| space.is_closed(address))
            && matches!(owner, OwnerKey::Reservation(id) if self.is_quarantined_for(address, &id.namespace));

        if is_admitted || is_in_own_quarantine {
            return None;
        }
        Some(Condition::Address {
            pools: pools.to_vec(),
            address,
        })
    }

    /// Replaces the addresses that an object names, even those outside every pool: R25.16.
    pub(super) fn withhold(&mut self, withhold: &Withhold) -> Result<Outcome, Rejection> {
        let Withhold { user, addresses } = withhold;
        check_at_most(
            "addresses",
            addresses.len(),
            Withhold::ADDRESSES_MAX,
            "addresses",
        )?;
        if self
            .tables()
            .named_addresses()
            .get(user)
            .map_or(addresses.is_empty(), |row| row.addresses == *addresses)
        {
            return Ok(Outcome::default());
        }

        if user.kind != UserKind::Sandbox || self.accepts_report(user) {
            self.set_named_addresses(user, addresses);
        }
        Ok(Outcome::default())
    }

    pub(super) fn set_named_addresses(&mut self, user: &AddressUser, addresses: &[IpAddr]) {
        self.emit(Event::Withheld {
            user: user.clone(),
            addresses: addresses.to_vec(),
        });
        if addresses.is_empty() {
            self.remove::<NamedAddresses>(user);
        } else {
            self.put(user.clone(), NamedAddresses::new(addresses.to_vec()));
        }
    }

    /// The lowest addresses that a command concerns and that are both held and withheld: R25.5.
    pub fn list_held_withheld(&self, action: &Action) -> Vec<(IpAddr, Holder, Withheld)> {
        let tables = self.tables();
        let addresses: BTreeSet<IpAddr> = match action {
            Action::PutPool { put, .. } => {
                let held = self
                    .list_withheld(&put.pool)
                    .flat_map(|range| tables.grants().range(range.first()..=range.last()));
                let held = held.filter(|(address, grant)| {
                    self.withheld_from(*address, &grant.holder).is_some()
                });
                held.map(|(address, _)| address)
                    .take(WITHHELD_NOTES_MAX)
                    .collect()
            }
            Action::PutNode { put, .. } => tables
                .node_addresses()
                .get(&put.name)
                .into_iter()
                .flat_map(|row| &row.addresses)
                .copied()
                .collect(),
            Action::Grant(Grant {
                owner:
                    Owner::Pod(PodOwner {
                        ordinal: Some(_), ..
                    }),
                addresses,
                ..
            }) => addresses.iter().copied().collect(),
            Action::Withhold(withhold) => withhold.addresses.iter().copied().collect(),
            _ => BTreeSet::new(),
        };

        let held = |address| {
            let holder = tables.grants().get(&address)?.holder;
            self.withheld_from(address, &holder)
                .map(|why| (address, holder, why))
        };
        addresses
            .into_iter()
            .filter_map(held)
            .take(WITHHELD_NOTES_MAX)
            .collect()
    }

    /// Declares a pool, and replaces its excluded ranges and its options: R25.6, R25.7, R28.2.
    pub(super) fn declare_pool(
        &mut self,
        source: &Source,
        put: &PutPool,
        exclude: &[Range],
        options: &PoolOptions,
    ) -> Result<Outcome, Rejection> {
        check_at_most("exclude", exclude.len(), PutPool::EXCLUDE_MAX, "ranges")?;
        let revision = self.now.revision;
        let outcome = self.put_pool(source, put)?;

        let tables = self.tables();
        let has_exclusions = tables
            .pool_exclusions()
            .get(&put.pool)
            .map_or(exclude.is_empty(), |row| row.ranges == exclude);
        let has_options = tables
            .pool_options()
            .get(&put.pool)
            .cloned()
            .unwrap_or_default()
            == *options;
        if has_exclusions && has_options {
            return Ok(outcome);
        }

        if *options == PoolOptions::default() {
            self.remove::<PoolOptions>(&put.pool);
        } else {
            self.put(put.pool.clone(), options.clone());
        }
        if exclude.is_empty() {
            self.remove::<PoolExclusions>(&put.pool);
        } else {
            self.put(
                put.pool.clone(),
                PoolExclusions {
                    ranges: exclude.to_vec(),
                },
            );
        }
        if let Some(row) = self
            .tables()
            .pools()
            .get(&put.pool)
            .filter(|_| self.now.revision == revision)
            .cloned()
        {
            self.record_pool(source, put, row.ranges, row.waiting);
        }
        Ok(outcome)
    }

    /// Declares a Node, and replaces its own addresses: R25.6, R25.7.
    pub(super) fn declare_node(
        &mut self,
        source: &Source,
        put: &PutNode,
        addresses: &[IpAddr],
    ) -> Result<Outcome, Rejection> {
        check_at_most(
            "addresses",
            addresses.len(),
            PutNode::ADDRESSES_MAX,
            "addresses",
        )?;

        let name = &put.name;
        let revision = self.now.revision;
        let outcome = self.put_node(source, put)?;
        if self
            .tables()
            .node_addresses()
            .get(name)
            .map_or(addresses.is_empty(), |row| row.addresses == addresses)
        {
            return Ok(outcome);
        }

        if addresses.is_empty() {
            self.remove::<NodeAddresses>(name);
        } else {
            self.put(
                name.clone(),
                NodeAddresses {
                    addresses: addresses.to_vec(),
                },
            );
        }

        // If only the addresses have changed, no `Put` has been emitted yet: R25.6.
        if let Some(row) = self
            .tables()
            .nodes()
            .get(name)
            .filter(|_| self.now.revision == revision)
            .cloned()
        {
            let stamp = self.emit(Event::Put(ObjectId::Node(name.clone())));
            self.node_causes
                .insert(name.clone(), self.now.cause.clone());
            self.put(name.clone(), NodeRow { stamp, ..row });
        }
        Ok(outcome)
    }
}
