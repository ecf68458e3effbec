//! Index of each reservation's superseded addresses, in the groups that are released together.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::holders::LOWEST;
use crate::Family;
use crate::holder::Holder;
use crate::object::{PoolId, ReservationId};
use crate::row::GrantRow;

/// The superseded addresses by reservation, family and pool. No map or group is empty.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::ledger) struct Superseded(BTreeMap<ReservationId, BTreeMap<(Family, PoolId), Group>>);

#[derive(Clone, Debug, Default)]
struct Group {
    addresses: BTreeSet<IpAddr>,
    /// Where the next search begins. It changes the cost of a search, and never which groups it
    /// finds unused.
    last_used: Option<IpAddr>,
}

impl PartialEq for Group {
    fn eq(&self, other: &Group) -> bool {
        self.addresses == other.addresses
    }
}

/// The result of [`Superseded::search`].
#[derive(Default)]
pub(in crate::ledger) struct Search {
    /// One used address of each group that has any.
    pub used: Vec<IpAddr>,
    /// All addresses of the other groups.
    pub unused: BTreeSet<IpAddr>,
}

impl Superseded {
    /// Searches each group of a reservation for a used address. A search continues where the last
    /// one ended, so replacing all Pods, in any order, takes one pass over the addresses in all.
    pub(in crate::ledger) fn search(
        &self,
        id: &ReservationId,
        mut is_used: impl FnMut(IpAddr) -> bool,
    ) -> Search {
        let mut search = Search::default();
        for group in self.0.get(id).into_iter().flat_map(BTreeMap::values) {
            let first = group.last_used.unwrap_or(LOWEST);
            let all = &group.addresses;
            let mut wrapping = all.range(first..).chain(all.range(..first));
            match wrapping.find(|address| is_used(**address)) {
                Some(address) => search.used.push(*address),
                None => search.unused.extend(all),
            }
        }
        search
    }

    /// Lets the next search begin at the addresses that this one found in use.
    pub(in crate::ledger) fn resume_after(&mut self, id: &ReservationId, search: &Search) {
        let groups = self
            .0
            .get_mut(id)
            .into_iter()
            .flat_map(BTreeMap::values_mut);
        for group in groups {
            let mut used = search.used.iter().copied();
            group.last_used = used.find(|address| group.addresses.contains(address));
        }
    }

    /// Adds or removes a grant, if it is superseded.
    pub(super) fn index_grant(&mut self, address: IpAddr, grant: &GrantRow, is_added: bool) {
        let Holder::Ordinal {
            id, former: true, ..
        } = &grant.holder
        else {
            return;
        };

        let key = (Family::of(address), grant.pool.clone());
        let groups = self.0.entry(id.clone()).or_default();
        let addresses = &mut groups.entry(key.clone()).or_default().addresses;
        if is_added {
            addresses.insert(address);
            return;
        }

        addresses.remove(&address);
        if addresses.is_empty() {
            groups.remove(&key);
        }
        if groups.is_empty() {
            self.0.remove(id);
        }
    }
}

#[test]
fn replacing_all_pods_in_any_order_tests_each_address_a_few_times() {
    const PODS: u32 = 1_000;
    let id = ReservationId::for_stateful_set("n", "s");
    let pool = PoolId {
        kind: crate::PoolKind::IpPool,
        name: "old".into(),
    };
    let address = |ordinal: u32| IpAddr::V4(ordinal.into());
    let all: BTreeSet<IpAddr> = (0..PODS).map(address).collect();

    // These steps give ascending, descending and scattered orders.
    for step in [1, PODS - 1, 387] {
        let group = Group {
            addresses: all.clone(),
            last_used: None,
        };
        let groups = [((Family::V4, pool.clone()), group)].into();
        let mut superseded = Superseded([(id.clone(), groups)].into());

        let mut used = all.clone();
        let mut tests = 0;
        for nth in 0..PODS {
            used.remove(&address(nth * step % PODS));
            let search = superseded.search(&id, |address| {
                tests += 1;
                used.contains(&address)
            });
            assert_eq!(search.unused == all, used.is_empty(), "step {step}");
            superseded.resume_after(&id, &search);
        }
        assert!(tests <= 3 * PODS, "{tests} tests with step {step}");
    }
}
