//! Keeps one copy of each name that many rows have in common, such as those of pools and Namespaces.
//!
//! Every command and every stored row brings copies of its own. Which copy a row has decides nothing.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::Name;
use crate::attachment::AttachmentId;
use crate::holder::{Holder, PodRef};
use crate::kinds::Kind;
use crate::object::{Source, StatefulSetId};
use crate::row::{
    AdoptionRow, AgentRow, AttachmentRow, Clock, CoolingRow, EgressRest, EgressRow, GrantRow, LostRow, NodeRow,
    OrdinalRow, PlacementRow, PoolRow, PoolUse, PoolWork, ReservationRow, RetiredRow,
};
use crate::session::{Liveness, Session};
use crate::settings::Settings;

/// The interned names.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    all: BTreeSet<Name>,
    /// When there are this many, those that nobody else has are dropped.
    sweep_at: usize,
}

impl Names {
    fn intern(&mut self, name: &mut Name) {
        if let Some(known) = self.all.get(name) {
            name.clone_from(known);
            return;
        }
        if self.all.len() >= self.sweep_at {
            self.all.retain(|name| Name::strong_count(name) != Some(1));
            self.sweep_at = self.all.len() * 2;
        }
        self.all.insert(name.clone());
    }

    fn of_set(&mut self, id: &mut StatefulSetId) {
        self.intern(&mut id.namespace);
        self.intern(&mut id.name);
    }

    fn of_pod(&mut self, pod: &mut PodRef) {
        self.intern(&mut pod.namespace);
        pod.interface.iter_mut().for_each(|interface| self.intern(interface));
    }

    fn of_source(&mut self, source: &mut Source) {
        if let Source::Manifests(name) = source {
            self.intern(name);
        }
    }

    fn of_holder(&mut self, holder: &mut Holder) {
        match holder {
            Holder::Ordinal { id, .. } => self.of_set(id),
            Holder::Named { source, .. } => self.of_source(source),
            Holder::Pod { pod, source } => {
                self.of_pod(pod);
                self.of_source(source);
            }
            Holder::Egress { .. } | Holder::Observed { .. } => {}
        }
    }
}

/// A kind of row whose names may be interned.
pub(super) trait Intern: Kind {
    /// Replaces the names that other rows have too by the interned ones.
    fn intern(&mut self, _key: &mut Self::Key, _names: &mut Names) {}
}

macro_rules! too_few_to_intern {
    ($($row:ident),*) => { $( impl Intern for $row {} )* };
}

too_few_to_intern!(Clock, Settings, PoolRow, PoolUse, RetiredRow, PoolWork, ReservationRow, LostRow, AdoptionRow);
too_few_to_intern!(EgressRow, EgressRest, PlacementRow, NodeRow, AgentRow, Liveness, Session);

impl Intern for GrantRow {
    fn intern(&mut self, _: &mut IpAddr, names: &mut Names) {
        names.intern(&mut self.pool.name);
        names.of_holder(&mut self.holder);
    }
}

impl Intern for CoolingRow {
    fn intern(&mut self, _: &mut IpAddr, names: &mut Names) {
        names.intern(&mut self.pool.name);
        names.of_holder(&mut self.former);
    }
}

impl Intern for OrdinalRow {
    fn intern(&mut self, (id, _): &mut (StatefulSetId, u32), names: &mut Names) {
        names.of_set(id);
        if let Some(bound) = &mut self.pod {
            names.of_pod(&mut bound.pod);
            names.of_source(&mut bound.source);
            bound.pools.iter_mut().for_each(|pool| names.intern(pool));
        }
    }
}

impl Intern for AttachmentRow {
    fn intern(&mut self, id: &mut AttachmentId, names: &mut Names) {
        names.of_pod(&mut self.pod);
        let gateways = self.addresses.iter_mut().map(|address| &mut address.gateway);
        for name in [&mut id.node, &mut id.interface, &mut self.network, &mut self.boot].into_iter().chain(gateways) {
            names.intern(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_names_become_one_and_unused_ones_are_dropped() {
        let mut names = Names::default();
        let [mut first, mut second] = ["pool", "pool"].map(Name::from);
        names.intern(&mut first);
        (0..1_000).for_each(|number| names.intern(&mut format!("gone-{number}").into()));
        names.intern(&mut second);
        assert!(Name::ptr_eq(&first, &second));
        assert!(names.all.len() < 10, "{} names are kept", names.all.len());
    }
}
