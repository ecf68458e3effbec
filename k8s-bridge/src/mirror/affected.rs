//! Maps ledger changes to the Kubernetes objects that they affect.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::command::{ObjectId, ReservationId};
use holdfast_statemachine::row::{EgressItemRow, Holder, PodRef, ReservationRow};
use holdfast_statemachine::{Change, Event, Name, PoolId, PoolKind};

use crate::ledger::term_ledger::TermLedger;

/// The objects whose condition reasons may be stale.
///
/// A reason depends on many rows: a waiting pool names the pool that blocks it, and an unassigned
/// Egress counts the Nodes that cannot host it.
#[derive(Debug, Default, PartialEq)]
pub struct StaleReasons {
    /// Pools that wait.
    pools: bool,
    /// All pools, because their totals exclude withheld addresses.
    totals: bool,
    /// Egresses that wait, or that have an address without a Node.
    egresses: bool,
    /// Egresses on these Nodes, whose readiness may have changed.
    nodes: BTreeSet<Name>,
}

impl StaleReasons {
    pub fn is_empty(&self) -> bool {
        *self == StaleReasons::default()
    }

    pub fn merge(&mut self, other: StaleReasons) {
        self.pools |= other.pools;
        self.totals |= other.totals;
        self.egresses |= other.egresses;
        self.nodes.extend(other.nodes);
    }

    pub fn keys(&self, ledger: &TermLedger) -> Vec<Key> {
        ledger.read(|ledger| {
            let tables = ledger.tables();
            let mut keys = Vec::new();
            if self.totals {
                keys.extend(tables.pools().keys().map(Key::pool));
            } else if self.pools {
                let waiting = tables
                    .pools()
                    .iter()
                    .filter(|(_, row)| row.waiting.is_some());
                keys.extend(waiting.map(|(id, _)| Key::pool(id)));
            }
            if self.egresses {
                let has_steady_node = |address| {
                    tables
                        .placements()
                        .get(&address)
                        .is_some_and(|placement| !self.nodes.contains(&placement.node))
                };
                let gives_reason = |item: &EgressItemRow| {
                    item.pool.is_some() && !item.granted().is_some_and(has_steady_node)
                };
                let egresses = tables
                    .egresses()
                    .iter()
                    .filter(|(_, row)| row.items.iter().any(gives_reason));
                keys.extend(egresses.map(|(name, _)| Key::egress(name)));
            }
            keys
        })
    }

    /// The StatefulSets whose Reservations may have stale numbers: the waiting ones, and those with
    /// headroom, which ends before the next held address.
    pub fn stateful_sets(&self, ledger: &TermLedger) -> Vec<Key> {
        if !self.pools {
            return Vec::new();
        }
        ledger.read(|ledger| {
            let has_headroom =
                |row: &ReservationRow| row.spec.as_ref().is_some_and(|spec| spec.headroom > 0);
            let rows = ledger.tables().reservations().iter();
            rows.filter(|(_, row)| row.waiting.is_some() || has_headroom(row))
                .map(|(id, _)| Key::owner_of(id))
                .collect()
        })
    }
}

/// The Pod that holds an address for one of its interfaces: R21.12.
pub fn attached_pod(holder: &Holder) -> Option<Key> {
    match holder {
        Holder::Pod { pod, .. } if pod.interface.is_some() => {
            Some(Key::pod(&pod.namespace, &pod.name))
        }
        _ => None,
    }
}

/// The objects that some changes affect.
#[derive(Debug, Default, PartialEq)]
pub struct Affected {
    keys: BTreeSet<Key>,
    /// Ordinals whose pools may show another Pod, or the Pod at another address.
    ordinals: BTreeSet<(ReservationId, u32)>,
    /// Addresses that are no longer restricted to their previous owner, or whose cool-down has
    /// ended.
    reopened: BTreeSet<IpAddr>,
    /// Addresses whose attachments have changed. An IPAMClaim's status names its Pod.
    reattached: BTreeSet<IpAddr>,
    /// Ordinals that got an address.
    granted: BTreeSet<(ReservationId, u32)>,
    /// Pods that got an address for an interface.
    attached: BTreeSet<Key>,
    /// StatefulSets whose Reservations are stale.
    pub reservations: BTreeSet<ReservationId>,
    pub reasons: StaleReasons,
}

impl Affected {
    pub fn from_changes(changes: &[Change]) -> Affected {
        let mut affected = Affected::default();
        for change in changes {
            affected.add_event(&change.event);
        }
        affected
    }

    /// The objects whose status is stale, apart from condition reasons.
    pub fn keys(self, ledger: &TermLedger) -> BTreeSet<Key> {
        let Affected {
            mut keys,
            ordinals,
            reopened,
            reattached,
            ..
        } = self;
        if !reattached.is_empty() {
            ledger.read(|ledger| {
                keys.extend(reattached.iter().filter_map(|address| {
                    match ledger.tables().grants().get(address)?.holder {
                        Holder::Ordinal { id, .. } if id.claim_name().is_some() => {
                            Some(Key::owner_of(&id))
                        }
                        _ => None,
                    }
                }));
            });
        }
        if !reopened.is_empty() {
            ledger.read(|ledger| {
                keys.extend(
                    reopened
                        .iter()
                        .filter_map(|address| ledger.pool_with(*address))
                        .map(Key::pool),
                );
            });
        }
        if !ordinals.is_empty() {
            ledger.read(|ledger| {
                for (id, ordinal) in &ordinals {
                    let held = ledger.addresses_of_ordinal(id, *ordinal);
                    let grants = held
                        .iter()
                        .filter_map(|address| ledger.tables().grants().get(address));
                    keys.extend(grants.map(|grant| Key::pool(&grant.pool)));
                }
            });
        }
        keys
    }

    /// The Pods that need another reconcile. One that was bound before its ordinal got an address
    /// may run without it. One that got an address for an interface may have ended before that, and
    /// no watch shows its end again.
    pub fn pods_to_reconcile(&self, ledger: &TermLedger) -> Vec<Key> {
        let attached = self.attached.iter().cloned();
        if self.granted.is_empty() {
            return attached.collect();
        }
        ledger.read(|ledger| {
            let ordinals = ledger.tables().ordinals();
            let bound = self.granted.iter().filter_map(|at| ordinals.get(at)?.pod);
            let key = |pod: &PodRef| Key::pod(&pod.namespace, &pod.name);
            bound.map(|bound| key(&bound.pod)).chain(attached).collect()
        })
    }

    fn add_pool(&mut self, pool: &PoolId) {
        self.keys.insert(Key::pool(pool));
        self.reasons.pools = true;
        self.reasons.egresses |= pool.kind == PoolKind::ExternalIpPool;
    }

    fn add_egress(&mut self, name: &Name) {
        self.keys.insert(Key::egress(name));
    }

    fn add_holder(&mut self, holder: &Holder) {
        match holder {
            Holder::Egress { name } => self.add_egress(name),
            Holder::Ordinal { id, ordinal, .. } => {
                // Its Pod may begin or cease to use an address of another pool: R7.8.
                self.ordinals.insert((id.clone(), *ordinal));
                self.reservations.insert(id.clone());
            }
            _ => {}
        }
    }

    fn add_grantee(&mut self, holder: &Holder) {
        if let Holder::Ordinal { id, ordinal, .. } = holder {
            self.granted.insert((id.clone(), *ordinal));
        } else if let Some(pod) = attached_pod(holder) {
            self.attached.insert(pod);
        }
    }

    fn add_object(&mut self, object: &ObjectId) {
        match object {
            ObjectId::Pool(pool) => self.add_pool(pool),
            ObjectId::Egress(name) => self.add_egress(name),
            ObjectId::Node(name) => {
                self.reasons.egresses = true;
                self.reasons.nodes.insert(name.clone());
            }
            ObjectId::Reservation(id) => drop(self.reservations.insert(id.clone())),
            ObjectId::Pod(..) => {}
        }
    }

    fn add_event(&mut self, event: &Event) {
        self.reasons.totals |= matches!(
            event,
            Event::Put(ObjectId::Node(_))
                | Event::Deleted(ObjectId::Node(_))
                | Event::Rules { .. }
                | Event::Withheld { .. }
        );

        match event {
            Event::Put(object)
            | Event::Deleted(object)
            | Event::Waits { object, .. }
            | Event::Met { object, .. } => {
                self.add_object(object);
            }
            Event::Granted { pool, holder, .. } => {
                self.add_pool(pool);
                self.add_holder(holder);
                self.add_grantee(holder);
            }
            Event::Released { pool, holder, .. } => {
                self.add_pool(pool);
                self.add_holder(holder);
            }
            Event::Transferred { pool, from, to, .. } => {
                self.add_pool(pool);
                self.add_holder(from);
                self.add_holder(to);
                self.add_grantee(to);
            }
            Event::Bound { id, ordinal, .. }
            | Event::Unbound { id, ordinal, .. }
            | Event::Running { id, ordinal, .. } => {
                self.ordinals.insert((id.clone(), *ordinal));
                // An ordinal that is not wanted is kept while it has a Pod.
                self.reservations.insert(id.clone());
            }
            Event::Placed { egress, .. } | Event::Unplaced { egress, .. } => {
                self.add_egress(egress);
                self.reasons.egresses = true;
            }
            Event::Pinned { egress, .. } => self.add_egress(egress),
            Event::Drained { .. }
            | Event::Excluded { .. }
            | Event::Settings
            | Event::Liveness(_) => {
                self.reasons.egresses = true;
            }
            Event::SessionBegun { node, .. }
            | Event::SessionChanged { node, .. }
            | Event::SessionEnded { node } => {
                self.add_object(&ObjectId::Node(node.clone()));
            }
            Event::Retired { pool, .. } => self.add_pool(pool),
            Event::Cooled { address }
            | Event::SetAside { address, .. }
            | Event::PodsEnded { address, .. }
            | Event::Declined { address, .. } => {
                self.reopened.insert(*address);
            }
            Event::Retained { id, .. } => drop(self.reservations.insert(id.clone())),
            Event::Attached { address, .. }
            | Event::Detached {
                had: Some((address, _)),
                ..
            } => {
                self.reattached.insert(*address);
            }
            // No status shows these.
            Event::PodLost { .. }
            | Event::Fenced { .. }
            | Event::AgentAccepted { .. }
            | Event::AgentRemoved { .. }
            | Event::Detached { .. }
            | Event::AdoptionBegun { .. }
            | Event::Conflict(_)
            | Event::AdoptionEnded { .. }
            | Event::Witnesses { .. }
            | Event::FloatingPlaced(_)
            | Event::FloatingUnplaced(_)
            | Event::Withheld { .. }
            | Event::Rules { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_statemachine::change::{Cause, MoveReason};
    use holdfast_statemachine::row::PodRef;

    use super::*;

    fn of(event: Event) -> (Vec<String>, usize, bool) {
        let change = Change {
            revision: 1,
            index: 1,
            at: 0,
            cause: Cause::Deadline,
            event,
        };
        let Affected {
            keys,
            ordinals,
            reasons,
            ..
        } = Affected::from_changes(&[change]);
        (
            keys.iter().map(ToString::to_string).collect(),
            ordinals.len(),
            reasons.egresses,
        )
    }

    #[test]
    #[expect(clippy::too_many_lines, reason = "a table of cases")]
    fn a_change_affects_the_objects_that_show_it() {
        let pool = |kind, name: &str| PoolId {
            kind,
            name: name.into(),
        };
        let ip_pool = || pool(PoolKind::IpPool, "p");
        let external = || pool(PoolKind::ExternalIpPool, "e");
        let address = [10, 0, 0, 2].into();
        let id = ReservationId::for_stateful_set("db", "pg");
        let ordinal = |former| Holder::Ordinal {
            id: id.clone(),
            ordinal: 0,
            former,
        };
        let egress = |name: &str| Holder::Egress { name: name.into() };
        let pod = PodRef {
            namespace: "db".into(),
            name: "pg-0".into(),
            uid: "u".into(),
            container_id: None,
            interface: None,
        };
        let keys = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect::<Vec<_>>();
        let waits = |object| Event::Waits {
            object,
            item: None,
            waiting: Vec::new(),
        };
        for (event, expected) in [
            (
                Event::Put(ObjectId::Pool(ip_pool())),
                (keys(&["IPPool p"]), 0, false),
            ),
            (
                Event::Put(ObjectId::Pool(external())),
                (keys(&["ExternalIPPool e"]), 0, true),
            ),
            (Event::Put(ObjectId::Node("n".into())), (keys(&[]), 0, true)),
            (
                waits(ObjectId::Egress("web".into())),
                (keys(&["Egress web"]), 0, false),
            ),
            (
                waits(ObjectId::Reservation(id.clone())),
                (keys(&[]), 0, false),
            ),
            (
                Event::Granted {
                    address,
                    pool: ip_pool(),
                    holder: ordinal(false),
                },
                (keys(&["IPPool p"]), 1, false),
            ),
            (
                Event::Granted {
                    address,
                    pool: external(),
                    holder: egress("web"),
                },
                (keys(&["ExternalIPPool e", "Egress web"]), 0, true),
            ),
            (
                Event::Transferred {
                    address,
                    pool: external(),
                    from: egress("a"),
                    to: egress("b"),
                },
                (keys(&["ExternalIPPool e", "Egress a", "Egress b"]), 0, true),
            ),
            (
                Event::Released {
                    address,
                    pool: ip_pool(),
                    holder: ordinal(true),
                    cooling_until: None,
                },
                (keys(&["IPPool p"]), 1, false),
            ),
            (
                Event::Bound {
                    id: id.clone(),
                    ordinal: 0,
                    pod: pod.clone(),
                },
                (keys(&[]), 1, false),
            ),
            (
                Event::Unbound {
                    id: id.clone(),
                    ordinal: 0,
                    pod,
                },
                (keys(&[]), 1, false),
            ),
            (
                Event::Unplaced {
                    address,
                    egress: "web".into(),
                    from: "n".into(),
                    why: MoveReason::NodeGone,
                },
                (keys(&["Egress web"]), 0, true),
            ),
            (Event::Cooled { address }, (keys(&[]), 0, false)),
        ] {
            assert_eq!(of(event.clone()), expected, "{event:?}");
        }
    }

    #[test]
    fn grants_waits_and_retention_affect_the_reservation() {
        let id = ReservationId::for_stateful_set("db", "pg");
        let address = [10, 0, 0, 2].into();
        let pool = PoolId {
            kind: PoolKind::IpPool,
            name: "p".into(),
        };
        let object = ObjectId::Reservation(id.clone());
        let ordinal = Holder::Ordinal {
            id: id.clone(),
            ordinal: 0,
            former: false,
        };
        let other = Holder::Egress { name: "web".into() };
        for (event, is_shown) in [
            (
                Event::Waits {
                    object: object.clone(),
                    item: None,
                    waiting: Vec::new(),
                },
                true,
            ),
            (
                Event::Met {
                    object: object.clone(),
                    item: None,
                },
                true,
            ),
            (Event::Deleted(object), true),
            (
                Event::Granted {
                    address,
                    pool: pool.clone(),
                    holder: ordinal.clone(),
                },
                true,
            ),
            (
                Event::Transferred {
                    address,
                    pool: pool.clone(),
                    from: ordinal.clone(),
                    to: other.clone(),
                },
                true,
            ),
            (
                Event::Released {
                    address,
                    pool: pool.clone(),
                    holder: ordinal,
                    cooling_until: None,
                },
                true,
            ),
            (
                Event::Retained {
                    id: id.clone(),
                    ordinal: 0,
                    until: Some(1),
                },
                true,
            ),
            (
                Event::Granted {
                    address,
                    pool,
                    holder: other,
                },
                false,
            ),
            (Event::Cooled { address }, false),
        ] {
            let change = Change {
                revision: 1,
                index: 1,
                at: 0,
                cause: Cause::Deadline,
                event,
            };
            let affected = Affected::from_changes(std::slice::from_ref(&change)).reservations;
            assert_eq!(affected.contains(&id), is_shown, "{change:?}");
        }
    }
}
