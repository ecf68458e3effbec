//! The packed map (a `BTreeMap` of pages) and the packed set.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use super::names::Names;
use super::pack::{Pack, Packer, Unpacker};
use super::page::{ENTRIES_MAX, Page};

/// An ordered map. Its methods are those of a `BTreeMap`, but they return copies.
#[derive(Clone)]
pub struct PackedMap<K, V> {
    /// No page is empty. Its key is at most that of its first entry, and above those of the pages
    /// before it.
    pages: BTreeMap<K, Page>,
    names: Names,
    len: usize,
    /// The entry that is being put.
    buffer: Vec<u8>,
    values: PhantomData<V>,
}

impl<K, V> Default for PackedMap<K, V> {
    fn default() -> Self {
        PackedMap {
            pages: BTreeMap::new(),
            names: Names::default(),
            len: 0,
            buffer: Vec::new(),
            values: PhantomData,
        }
    }
}

impl<K: Pack + Ord + Clone, V: Pack> PackedMap<K, V> {
    /// How many entries there are.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value of a key.
    pub fn get(&self, key: &K) -> Option<V> {
        Some(
            Unpacker::new(self.entry(key)?, &self.names)
                .take::<(K, V)>()
                .1,
        )
    }

    /// Whether a key has a value.
    pub fn contains_key(&self, key: &K) -> bool {
        self.entry(key).is_some()
    }

    fn entry(&self, key: &K) -> Option<&[u8]> {
        let (_, page) = self.pages.range(..=key).next_back()?;
        binary_search_page(page, &self.names, key)
            .ok()
            .map(|at| page.entry(at))
    }

    /// All entries, ascending.
    pub fn iter(&self) -> impl Iterator<Item = (K, V)> {
        self.range(..)
    }

    /// All keys, ascending.
    pub fn keys(&self) -> impl Iterator<Item = K> {
        self.keys_in(..)
    }

    /// All values, by ascending key.
    pub fn values(&self) -> impl Iterator<Item = V> {
        self.iter().map(|(_, value)| value)
    }

    /// The entries whose keys are in a range, ascending.
    pub fn range<R: RangeBounds<K>>(
        &self,
        range: R,
    ) -> impl Iterator<Item = (K, V)> + use<'_, K, V, R> {
        let end = (Bound::Unbounded, range.end_bound().cloned());
        self.entries(range.start_bound())
            .map_while(move |mut entry| {
                let key = entry.take();
                end.contains(&key).then(|| (key, entry.take()))
            })
    }

    /// The keys in a range, ascending. This is cheaper than [`PackedMap::range`].
    pub fn keys_in<R: RangeBounds<K>>(
        &self,
        range: R,
    ) -> impl Iterator<Item = K> + use<'_, K, V, R> {
        let end = (Bound::Unbounded, range.end_bound().cloned());
        self.entries(range.start_bound())
            .map(|mut entry| entry.take())
            .take_while(move |key| end.contains(key))
    }

    fn entries<'a>(
        &'a self,
        from: Bound<&K>,
    ) -> impl Iterator<Item = Unpacker<'a>> + use<'a, K, V> {
        let first = match from {
            Bound::Included(key) | Bound::Excluded(key) => {
                self.pages.range(..=key).next_back().zip(Some(key))
            }
            Bound::Unbounded => None,
        };
        let (pages, mut skipped) = match first {
            Some(((lowest, page), key)) => match (binary_search_page(page, &self.names, key), from)
            {
                (Ok(at), Bound::Excluded(_)) => (self.pages.range(lowest..), at + 1),
                (Ok(at) | Err(at), _) => (self.pages.range(lowest..), at),
            },
            None => (self.pages.range::<K, _>(..), 0),
        };
        pages.flat_map(move |(_, page)| {
            (std::mem::take(&mut skipped)..page.len())
                .map(move |at| Unpacker::new(page.entry(at), &self.names))
        })
    }

    /// Puts a value, and returns the one that it replaces.
    pub(crate) fn insert(&mut self, key: &K, value: &V) -> Option<V> {
        self.buffer.clear();
        let mut packer = Packer::new(&mut self.buffer, &mut self.names);
        packer.plain(key);
        packer.plain(value);
        if self
            .pages
            .first_key_value()
            .is_none_or(|(lowest, _)| key < lowest)
        {
            let first = self.pages.pop_first().map(|(_, page)| page);
            self.pages.insert(key.clone(), first.unwrap_or_default());
        }
        // Stored rows come in ascending order, and need no search.
        let (page, is_last) = match self.pages.iter_mut().next_back() {
            Some((lowest, last)) if lowest <= key => (last, true),
            _ => (
                self.pages
                    .range_mut(..=key)
                    .next_back()
                    .expect("the first page is low enough")
                    .1,
                false,
            ),
        };
        let (at, old) = match binary_search_page(page, &self.names, key) {
            Ok(at) => (at, Some(take_entry::<K, V>(page, &mut self.names, at))),
            Err(at) => (at, None),
        };
        page.insert(at, &self.buffer);
        self.len += usize::from(old.is_none());
        if page.len() > ENTRIES_MAX {
            // Ascending keys leave full pages behind.
            let behind = page.split_off(if is_last && at == ENTRIES_MAX {
                at
            } else {
                ENTRIES_MAX / 2
            });
            self.pages
                .insert(Unpacker::new(behind.entry(0), &self.names).take(), behind);
        }
        old
    }

    /// Removes a key, and returns its value.
    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let (lowest, page) = self.pages.range_mut(..=key).next_back()?;
        let at = binary_search_page(page, &self.names, key).ok()?;
        let old = take_entry::<K, V>(page, &mut self.names, at);
        self.len -= 1;
        if page.len() == 0 {
            let lowest = lowest.clone();
            self.pages.remove(&lowest);
        }
        Some(old)
    }

    /// How many pages and interned names there are.
    #[cfg(test)]
    pub(super) fn footprint(&self) -> (usize, usize) {
        (self.pages.len(), self.names.len())
    }
}

/// Where a key is in a page, or else where it belongs. The last entry is tried first, for keys that
/// ascend.
fn binary_search_page<K: Pack + Ord>(page: &Page, names: &Names, key: &K) -> Result<usize, usize> {
    let mut low = 0;
    let mut high = page.len();
    let mut at = high.saturating_sub(1);
    while low < high {
        match Unpacker::new(page.entry(at), names).take::<K>().cmp(key) {
            Ordering::Less => low = at + 1,
            Ordering::Equal => return Ok(at),
            Ordering::Greater => high = at,
        }
        at = low.midpoint(high);
    }
    Err(low)
}

/// Takes an entry out of its page, and returns its value.
fn take_entry<K: Pack, V: Pack>(page: &mut Page, names: &mut Names, at: usize) -> V {
    let mut read = Vec::new();
    let (_, value) = Unpacker::new(page.entry(at), names)
        .recording_name_ids(&mut read)
        .take::<(K, V)>();
    for number in read {
        names.release(number);
    }
    page.remove(at);
    value
}

impl<K: Pack + Ord + Clone, V: Pack + PartialEq> PartialEq for PackedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<K: Pack + Ord + Clone + fmt::Debug, V: Pack + fmt::Debug> fmt::Debug for PackedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// An ordered set, which is packed likewise.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PackedSet<T: Pack + Ord + Clone>(PackedMap<T, ()>);

impl<T: Pack + Ord + Clone> Default for PackedSet<T> {
    fn default() -> Self {
        PackedSet(PackedMap::default())
    }
}

impl<T: Pack + Ord + Clone> PackedSet<T> {
    pub(crate) fn contains(&self, value: &T) -> bool {
        self.0.contains_key(value)
    }

    pub(crate) fn first(&self) -> Option<T> {
        self.0.keys().next()
    }

    /// The values from this one on, ascending.
    pub(crate) fn iter_from(&self, first: &T) -> impl Iterator<Item = T> + use<'_, T> {
        self.0
            .entries(Bound::Included(first))
            .map(|mut entry| entry.take())
    }

    pub(crate) fn insert(&mut self, value: &T) {
        self.0.insert(value, &());
    }

    pub(crate) fn set(&mut self, value: &T, is_member: bool) {
        if is_member {
            self.insert(value);
        } else {
            self.remove(value);
        }
    }

    pub(crate) fn remove(&mut self, value: &T) {
        self.0.remove(value);
    }
}
