//! Finds the other objects that a translation reads.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Namespace, Network, Object};
use holdfast_statemachine::Name;
use holdfast_statemachine::command::ReservationId;

/// A lookup of the other objects on which the translation of a StatefulSet or a Pod depends.
pub trait ObjectLookup {
    /// Looks up a network, a pool or a StatefulSet.
    fn object(&self, key: &Key) -> Option<Object>;

    /// Whether networks are read at all, so that one which is missing deserves a warning.
    fn has_networks(&self) -> bool;

    /// The networks of all Namespaces for which `is_wanted` is true.
    fn find_networks(&self, _is_wanted: &dyn Fn(&Network) -> bool) -> Vec<Network> {
        Vec::new()
    }

    /// Whether the ledger has a declaration of this reservation.
    fn is_reserved(&self, _: &ReservationId) -> bool {
        false
    }
}

/// No other objects.
impl ObjectLookup for () {
    fn object(&self, _: &Key) -> Option<Object> {
        None
    }

    fn has_networks(&self) -> bool {
        false
    }
}

/// The objects of manifests.
impl ObjectLookup for BTreeMap<Key, &Object> {
    fn object(&self, key: &Key) -> Option<Object> {
        self.get(key).map(|object| (*object).clone())
    }

    fn find_networks(&self, is_wanted: &dyn Fn(&Network) -> bool) -> Vec<Network> {
        let networks = self
            .range(Key::cluster(Kind::Network, Name::default())..)
            .map_while(|(_, object)| match object {
                Object::Network(network) => Some(&**network),
                _ => None,
            });
        networks
            .filter(|network| is_wanted(network))
            .cloned()
            .collect()
    }

    fn has_networks(&self) -> bool {
        true
    }
}

/// The objects of manifests, and the reservations that earlier manifests have declared.
pub(super) struct ManifestLookup<'a> {
    pub objects: BTreeMap<Key, &'a Object>,
    pub reserved: &'a BTreeSet<ReservationId>,
}

impl<'a> ManifestLookup<'a> {
    pub fn new(
        objects: impl IntoIterator<Item = &'a Object>,
        reserved: &'a BTreeSet<ReservationId>,
    ) -> ManifestLookup<'a> {
        let objects = objects.into_iter().map(|object| {
            let reference = object.reference();
            let key = Key {
                kind: object.kind(),
                namespace: reference.namespace.unwrap_or_default(),
                name: reference.name,
            };
            (key, object)
        });

        ManifestLookup {
            objects: objects.collect(),
            reserved,
        }
    }

    pub fn find_namespace(&self, name: &Name) -> Option<&'a Namespace> {
        let key = Key::cluster(Kind::Namespace, name.clone());
        match self.objects.get(&key)? {
            Object::Namespace(namespace) => Some(namespace),
            _ => None,
        }
    }
}

impl ObjectLookup for ManifestLookup<'_> {
    fn object(&self, key: &Key) -> Option<Object> {
        self.objects.object(key)
    }

    fn find_networks(&self, is_wanted: &dyn Fn(&Network) -> bool) -> Vec<Network> {
        self.objects.find_networks(is_wanted)
    }

    fn has_networks(&self) -> bool {
        true
    }

    fn is_reserved(&self, id: &ReservationId) -> bool {
        self.reserved.contains(id)
    }
}
