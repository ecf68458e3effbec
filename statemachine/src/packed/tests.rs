use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::{Bound, RangeBounds};

use proptest::prelude::*;

use super::PackedMap;
use super::page::ENTRIES_MAX;
use crate::Name;
use crate::object::ReservationId;

type Key = (ReservationId, u32);
type Value = (Option<ReservationId>, (Name, (u64, IpAddr)));

fn set(number: u32) -> ReservationId {
    let namespace = if number < 3 { "" } else { "é" };
    ReservationId::for_stateful_set(namespace, format!("set-{number}"))
}

fn any_key() -> impl Strategy<Value = Key> {
    (0..8u32, 0..200u32).prop_map(|(number, ordinal)| (set(number), ordinal))
}

fn any_value() -> impl Strategy<Value = Value> {
    let name = (0..70usize).prop_map(|length| Name::from("é".repeat(length)));
    let number = (any::<u64>(), 0..64u32).prop_map(|(number, shift)| number >> shift);
    (
        proptest::option::of((0..30u32).prop_map(set)),
        (name, (number, any::<IpAddr>())),
    )
}

fn any_bound() -> impl Strategy<Value = Bound<Key>> {
    prop_oneof![
        Just(Bound::Unbounded),
        any_key().prop_map(Bound::Included),
        any_key().prop_map(Bound::Excluded)
    ]
}

/// Puts a value under so many keys from one on, or removes them. So pages are split, and come to be
/// empty.
fn any_change() -> impl Strategy<Value = (Key, u32, bool, Option<Value>)> {
    (
        any_key(),
        1..150u32,
        any::<bool>(),
        proptest::option::of(any_value()),
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_packed_map_behaves_like_a_btree_map_and_frees_unused_names(
        steps in prop::collection::vec((any_change(), any_key(), (any_bound(), any_bound())), 1..24),
    ) {
        let mut packed = PackedMap::<Key, Value>::default();
        let mut plain = BTreeMap::new();
        for (((id, first), count, ascending, value), asked, bounds) in steps {
            for nth in 0..count {
                let key = (id.clone(), if ascending { first + nth } else { first + count - nth });
                if let Some(value) = &value {
                    prop_assert_eq!(packed.insert(&key, value), plain.insert(key, value.clone()));
                } else {
                    prop_assert_eq!(packed.remove(&key), plain.remove(&key));
                }
            }
            prop_assert_eq!((packed.len(), packed.get(&asked)), (plain.len(), plain.get(&asked).cloned()));
            let inside = plain.clone().into_iter().filter(|(key, _)| bounds.contains(key));
            prop_assert!(packed.keys_in(bounds.clone()).eq(plain.keys().filter(|key| bounds.contains(*key)).cloned()));
            prop_assert!(packed.range(bounds.clone()).eq(inside));
            let sets = plain.iter().flat_map(|((id, _), (other, _))| [Some(id), other.as_ref()]).flatten();
            let names: BTreeSet<&Name> = sets.flat_map(|id| [&id.namespace, id.encoded_name()]).collect();
            prop_assert_eq!(packed.footprint().1, names.len());
        }
        for (key, value) in plain {
            prop_assert_eq!(packed.remove(&key), Some(value));
        }
        prop_assert_eq!(packed.footprint(), (0, 0));
    }
}

#[test]
fn pages_are_at_least_half_full_for_any_insertion_order() {
    let count = 20 * ENTRIES_MAX;
    let orders: [fn(usize) -> usize; 4] = [
        |nth| nth,
        |nth| 10_000 - nth,
        |nth| nth * 7_919 % 10_007,
        // A full page, and then descending keys, each of which belongs at its end.
        |nth| if nth < ENTRIES_MAX { nth } else { 10_000 - nth },
    ];
    for order in orders {
        let mut packed = PackedMap::<usize, ()>::default();
        (0..count).for_each(|nth| assert_eq!(packed.insert(&order(nth), &()), None));
        let (pages, _) = packed.footprint();
        assert!((20..=40).contains(&pages), "{pages} pages");
    }
}
