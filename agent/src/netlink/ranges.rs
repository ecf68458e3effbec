//! An interval map over all addresses of one IP family, such as a flattened longest prefix match
//! table.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::ip::{Family, first_address_after};

/// The first address of each range, in order. A range ends where the next begins, and has another
/// value than that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ranges<T>(Vec<(IpAddr, T)>);

impl<T: PartialEq> Ranges<T> {
    /// `first` is the value up to the first of the `starts`, which ascend.
    pub fn new(
        family: Family,
        first: T,
        starts: impl IntoIterator<Item = (IpAddr, T)>,
    ) -> Ranges<T> {
        let mut starts = starts.into_iter().peekable();
        let zero = family.default_route().addr();
        let first = starts
            .next_if(|(start, _)| *start == zero)
            .unwrap_or((zero, first));
        Ranges::from_starts([first].into_iter().chain(starts))
    }

    /// Each address has the value of its longest prefix, or else `rest`. Prefixes of the other
    /// family are ignored.
    pub fn by_longest_prefix(
        family: Family,
        rest: T,
        prefixes: impl IntoIterator<Item = (IpNet, T)>,
    ) -> Ranges<T>
    where
        T: Copy,
    {
        let mut prefixes: Vec<_> = prefixes
            .into_iter()
            .filter(|(prefix, _)| Family::from_address(prefix.addr()) == family)
            .collect();
        // Prefixes nest, so in this order no range begins inside the next prefix.
        prefixes.sort_by_key(|(prefix, _)| prefix.prefix_len());
        let mut starts = BTreeMap::<IpAddr, T>::new();
        for (prefix, value) in prefixes {
            if let Some(end) = first_address_after(prefix) {
                let outer = starts
                    .range(..=end)
                    .next_back()
                    .map_or(rest, |(_, outer)| *outer);
                starts.insert(end, outer);
            }
            starts.insert(prefix.network(), value);
        }
        Ranges::new(family, rest, starts)
    }

    fn from_starts(starts: impl Iterator<Item = (IpAddr, T)>) -> Ranges<T> {
        let mut starts: Vec<_> = starts.collect();
        starts.dedup_by(|later, earlier| later.1 == earlier.1);
        Ranges(starts)
    }
}

impl<T> Ranges<T> {
    pub fn family(&self) -> Family {
        Family::from_address(self.0[0].0)
    }

    pub fn value_at(&self, address: IpAddr) -> &T {
        &self.0[self
            .0
            .partition_point(|(start, _)| *start <= address)
            .saturating_sub(1)]
        .1
    }

    pub fn uniform_value(&self) -> Option<&T> {
        (self.0.len() == 1).then(|| &self.0[0].1)
    }

    pub fn starts(&self) -> impl Iterator<Item = (IpAddr, &T)> {
        self.0.iter().map(|(start, value)| (*start, value))
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|(_, value)| value)
    }

    pub fn map<U: PartialEq>(&self, mut change: impl FnMut(&T) -> U) -> Ranges<U> {
        Ranges::from_starts(self.0.iter().map(|(start, value)| (*start, change(value))))
    }

    /// Combines the two values of each address.
    pub fn zip<U, V: PartialEq>(
        &self,
        other: &Ranges<U>,
        combine: impl Fn(&T, &U) -> V,
    ) -> Ranges<V> {
        let starts: BTreeSet<_> = self
            .0
            .iter()
            .map(|range| range.0)
            .chain(other.0.iter().map(|range| range.0))
            .collect();
        Ranges::from_starts(
            starts
                .into_iter()
                .map(|start| (start, combine(self.value_at(start), other.value_at(start)))),
        )
    }
}

#[test]
fn the_longest_prefix_decides_in_any_order() {
    let all = [
        "0.0.0.0/0",
        "0.0.0.0/2",
        "64.0.0.0/2",
        "64.0.0.0/4",
        "112.0.0.0/4",
        "72.1.2.3/5",
        "255.0.0.0/8",
        "::/1",
    ];
    for chosen in 0..1usize << all.len() {
        let prefixes = all
            .iter()
            .enumerate()
            .filter(|(at, _)| (chosen >> at) & 1 == 1);
        let mut prefixes: Vec<(IpNet, _)> = prefixes
            .map(|(at, cidr)| (cidr.parse().expect("a CIDR"), Some(at)))
            .collect();
        prefixes.reverse();
        let ranges = Ranges::by_longest_prefix(Family::V4, None, prefixes.iter().copied());
        for address in (0..=255u8)
            .flat_map(|first| [[first, 0, 0, 0], [first, 255, 255, 255]])
            .map(IpAddr::from)
        {
            let matching = prefixes
                .iter()
                .filter(|(prefix, _)| prefix.contains(&address));
            let longest = matching
                .max_by_key(|(prefix, _)| prefix.prefix_len())
                .and_then(|(_, value)| *value);
            assert_eq!(
                *ranges.value_at(address),
                longest,
                "{address} in {prefixes:?}"
            );
        }
    }
}
