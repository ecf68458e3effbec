//! Per-kind digests, which show in which row kinds two replicas diverge.

use std::collections::BTreeMap;

use super::key::row_kind_tag;

/// The digests of all kinds of rows, by tag. Their sum is the digest of the ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KindDigests(BTreeMap<u8, u128>);

impl KindDigests {
    /// These digests, by tag.
    pub fn new(sums: impl IntoIterator<Item = (u8, u128)>) -> KindDigests {
        KindDigests(sums.into_iter().filter(|(_, sum)| *sum != 0).collect())
    }

    /// The digests, by tag. A kind without rows has none.
    pub fn sums(&self) -> impl Iterator<Item = (u8, u128)> + '_ {
        self.0.iter().map(|(tag, sum)| (*tag, *sum))
    }

    pub(super) fn get(&self, tag: u8) -> u128 {
        self.0.get(&tag).copied().unwrap_or(0)
    }

    /// The names of the kinds in which two ledgers differ.
    pub fn differing(&self, other: &KindDigests) -> Vec<&'static str> {
        let differs =
            |kind: &crate::kinds::KindName| self.0.get(&kind.tag) != other.0.get(&kind.tag);
        crate::kinds::KINDS
            .iter()
            .filter(|kind| differs(kind))
            .map(|kind| kind.name)
            .collect()
    }

    pub(super) fn add(&mut self, key: &[u8], digest: u128) {
        self.update_digest(key, |sum| sum.wrapping_add(digest));
    }

    pub(super) fn subtract(&mut self, key: &[u8], digest: u128) {
        self.update_digest(key, |sum| sum.wrapping_sub(digest));
    }

    fn update_digest(&mut self, key: &[u8], change: impl Fn(u128) -> u128) {
        let Some(tag) = row_kind_tag(key) else { return };
        let sum = change(self.0.get(&tag).copied().unwrap_or(0));
        if sum == 0 {
            self.0.remove(&tag);
        } else {
            self.0.insert(tag, sum);
        }
    }
}
