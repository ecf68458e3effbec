//! Failed API writes, by object.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_k8s_objects::key::Key;
use jiff::Timestamp;

/// The objects whose last write failed. Each stays until it is up to date or deleted.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Failures {
    listed: BTreeMap<Key, (Timestamp, String)>,
    /// The objects beyond [`Failures::LISTED_MAX`].
    unlisted: BTreeSet<Key>,
}

impl Failures {
    /// The maximum number of objects whose error is kept. While the API server is unreachable,
    /// every write fails.
    pub const LISTED_MAX: usize = 100;
    const REASON_BYTES_MAX: usize = 1_024;

    /// Records the latest failure of an object.
    pub fn add(&mut self, object: &Key, at: Timestamp, mut why: String) {
        if self.listed.len() >= Failures::LISTED_MAX && !self.listed.contains_key(object) {
            self.unlisted.insert(object.clone());
            return;
        }
        why.truncate(why.floor_char_boundary(Failures::REASON_BYTES_MAX));
        self.unlisted.remove(object);
        self.listed.insert(object.clone(), (at, why));
    }

    /// Clears the failure of an object that is up to date or deleted.
    pub fn remove(&mut self, object: &Key) {
        if self.listed.remove(object).is_none() {
            self.unlisted.remove(object);
        }
    }

    /// At most [`Failures::LISTED_MAX`] of the objects, each with the time and the reason of its
    /// newest failure.
    pub fn listed(&self) -> impl Iterator<Item = (&Key, &(Timestamp, String))> {
        self.listed.iter()
    }

    /// The number of failed objects, listed or not.
    pub fn total(&self) -> usize {
        self.listed.len() + self.unlisted.len()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_k8s_objects::Kind;

    use super::*;

    #[test]
    fn all_objects_are_counted_and_some_are_listed() {
        let key = |number: usize| Key::cluster(Kind::Egress, format!("egress-{number:03}").into());
        let mut failures = Failures::default();
        for number in 0..150 {
            failures.add(&key(number), Timestamp::UNIX_EPOCH, "\u{fc}".repeat(600));
        }
        // An object that fails again is counted once.
        failures.add(&key(0), Timestamp::UNIX_EPOCH, "again".into());
        failures.add(&key(149), Timestamp::UNIX_EPOCH, "again".into());
        assert_eq!(
            (failures.total(), failures.listed().count()),
            (150, Failures::LISTED_MAX)
        );
        let whys: Vec<&str> = failures
            .listed()
            .map(|(_, (_, why))| why.as_str())
            .collect();
        assert_eq!(whys[0], "again");
        assert!(whys[1..].iter().all(|why| why.len() == 1_024));
        // There is room again for one that is not listed.
        failures.remove(&key(1));
        failures.remove(&key(120));
        failures.add(&key(149), Timestamp::UNIX_EPOCH, "again".into());
        assert_eq!(
            (failures.total(), failures.listed().count()),
            (148, Failures::LISTED_MAX)
        );
        assert!(failures.listed().any(|(object, _)| *object == key(149)));
    }
}
