//! Invariant checks. `holdfast check` and the tests check the whole ledger; debug builds also check
//! the modified rows after every entry.

use std::collections::BTreeMap;
#[cfg(debug_assertions)]
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::ops::Bound;

use super::Ledger;
use super::derived::Deadline;
use super::derived::holders::OwnerKey;
use crate::attachment::{AttachmentId, AttachmentRow};
use crate::command::{Kubelet, Retention};
use crate::free_space::FreeSpace;
use crate::holder::Holder;
use crate::object::ReservationId;
use crate::row::{AdoptionRow, EgressItemRow, PlacementRow};
use crate::{Family, Key, Name, rules};

/// The highest address.
const LAST: IpAddr = IpAddr::V6(std::net::Ipv6Addr::new(
    0xffff, 0xffff, 0xffff, 0xffff, 0xffff, 0xffff, 0xffff, 0xffff,
));

/// An invariant that does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the invariant.
    pub invariant: &'static str,
    /// A description of the violation.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.what)
    }
}

impl Ledger {
    /// All violations; none in a sound ledger. This costs as much as [`Ledger::from_rows`].
    pub fn check(&self) -> Vec<Violation> {
        let mut found = Vec::new();
        let mut after = None;
        loop {
            let (of_part, last) = self.check_part(after.as_ref(), usize::MAX);
            found.extend(of_part);
            after = match last {
                Some(last) => Some(last),
                None => break,
            };
        }
        self.check_counts(&mut found);
        self.check_capacity(&mut found);
        self.check_egresses(&mut found);
        self.check_overlap(&mut found);
        found.extend(self.check_conflicts());
        let waiting = self.list_satisfiable_waiters().into_iter();
        found.extend(waiting.map(|what| Violation {
            invariant: "no pending request can be satisfied",
            what,
        }));
        let scheduler = self.scheduler().check().into_iter();
        found.extend(scheduler.map(|what| Violation {
            invariant: "the scheduler's indexes are consistent",
            what,
        }));
        self.check_derived(&mut found);
        found
    }

    fn check_conflicts(&self) -> Option<Violation> {
        let row = self.tables().adoption()?;
        let whole = row.conflicts.len() as u64;
        let others = row.others.len() as u64;
        let counted = if row.complete {
            others == 0
        } else {
            row.conflicts_total == whole + others
        };
        let what = format!(
            "{} conflicts, {whole} stored in full and {others} as hashes",
            row.conflicts_total
        );
        let right = counted && whole == row.conflicts_total.min(AdoptionRow::CONFLICTS_MAX as u64);
        (!right).then_some(Violation {
            invariant: "every conflict is counted once",
            what,
        })
    }

    fn check_grant(&self, address: IpAddr) -> Option<Violation> {
        let grant = self.tables().grants().get(&address)?;
        let space = self.spaces().free_space(&grant.pool);
        let held = space.is_some_and(|space| space.is_held(address));
        let retired = self.tables().retired().get(&grant.pool);
        let in_retired =
            retired.is_some_and(|row| row.ranges.iter().any(|range| range.contains(address)));
        let known = match &grant.holder {
            Holder::Ordinal {
                id,
                ordinal,
                former: false,
            } => self.current_address(id, *ordinal, Family::of(address)) == Some(address),
            Holder::Ordinal {
                id,
                ordinal,
                former: true,
            } => {
                let former = self
                    .holders()
                    .reservation_holdings(id)
                    .and_then(|held| held.superseded(Family::of(address)).get(ordinal));
                former.is_some_and(|former| former.contains(&address))
            }
            Holder::Named { .. } | Holder::Pod { .. } => self
                .holders()
                .owner_holds(OwnerKey::from_holder(&grant.holder), address),
            Holder::Egress { .. } | Holder::Observed { .. } => true,
        };
        if known && (held || (!self.is_in_effective_ranges(&grant.pool, address) && in_retired)) {
            return None;
        }
        let what = format!("{address} of {}, held by {}", grant.pool, grant.holder);
        Some(Violation {
            invariant: "every held address lies in its pool",
            what,
        })
    }

    /// A cooling address is free, its cool-down ends, and its pool, if it has one, keeps it from
    /// others.
    fn check_cooling(&self, address: IpAddr) -> Option<Violation> {
        let row = self.tables().cooling().get(&address)?;
        let ends = match row.until {
            Some(until) => self
                .derived()
                .deadlines
                .contains(&(until, Deadline::CoolDown(address))),
            None => self.may_be_in_use(address),
        };
        let is_kept_in = |space: &FreeSpace| {
            if row.is_closed() {
                space.is_closed(address)
            } else {
                space.is_cooling(address)
            }
        };
        let kept = self
            .spaces()
            .free_space_containing(address)
            .is_none_or(is_kept_in);
        let free = !self.tables().grants().contains_key(&address);
        let what = format!("{address}: {row:?}");
        (!(ends && kept && free)).then_some(Violation {
            invariant: "a cool-down is on a free address, and ends",
            what,
        })
    }

    fn check_placement(&self, address: IpAddr) -> Option<Violation> {
        let row = self.tables().placements().get(&address)?;
        let agrees = self.scheduler().placement(address) == Some((row.node.clone(), row.pinned));
        let held = self
            .tables()
            .grants()
            .get(&address)
            .map(|grant| grant.holder)
            == Some(Holder::Egress {
                name: row.egress.clone(),
            });
        let what = format!("{address} of Egress {} on Node {}", row.egress, row.node);
        (!agrees || !held).then_some(Violation {
            invariant: "an egress IP is on at most one Node",
            what,
        })
    }

    /// An ordinal of a previous StatefulSet (R6.16) is not wanted, and if it has no Pod, its
    /// retention ends.
    fn check_ordinal(&self, id: &ReservationId, ordinal: u32) -> Option<Violation> {
        let row = self.tables().ordinals().get(&(id.clone(), ordinal))?;
        let left = row.left?;
        // Otherwise a later entry still has to reconcile it.
        let reservation = self
            .tables()
            .reservations()
            .get(id)
            .filter(|row| row.pending.is_none())?;
        let spec = reservation.spec.as_ref();
        let wanted = spec.is_some_and(|spec| spec.wanted().contains(&ordinal));
        let ends = left != Retention::Retain && (row.pod.is_some() || row.retained.is_some());
        let what = format!("ordinal {ordinal} of {id}: {row:?}");
        (wanted || !ends).then_some(Violation {
            invariant: "ordinals of a previous StatefulSet expire",
            what,
        })
    }

    /// An agent's Node must be in service or, from cluster version 3,
    /// deleted: R21.3, R21.5, R21.24.
    fn check_agent(&self, node: &Name) -> Option<Violation> {
        let row = self.tables().agents().get(node)?;
        let in_service = match self.tables().nodes().get(node) {
            Some(row) => row.kubelet != Kubelet::OutOfService,
            None => crate::rules::keeps_agents_of_deleted_nodes(self.tables().clock().rules),
        };
        let what = format!("machine {} as Node {node}", row.machine);
        (!in_service).then_some(Violation {
            invariant: "only a declared Node in service has an agent",
            what,
        })
    }

    /// An attachment has at most one address of a family, and shares none
    /// illegally: R21.1, R21.12, R21.20.
    fn check_attachment(&self, id: &AttachmentId) -> Option<Violation> {
        let row = self.tables().attachments().get(id)?;
        let families: Vec<Family> = row
            .addresses
            .iter()
            .map(|one| Family::of(one.address))
            .collect();
        if !matches!(families[..], [_] | [Family::V4, Family::V6]) {
            let what = format!("{id}: {:?}", row.addresses);
            return Some(Violation {
                invariant: "an attachment has an address, and at most one of a family",
                what,
            });
        }
        for address in row.addresses.iter().map(|one| one.address) {
            if let Some((other, _)) = self.find_illegal_sharer(address, id, row) {
                let what = format!("{address} is on {other} and on {id}");
                return Some(Violation {
                    invariant: "an address is on one interface of one Pod",
                    what,
                });
            }
            let is_kept = self
                .tables()
                .cooling()
                .get(&address)
                .is_some_and(|row| row.is_closed());
            if !is_kept && !self.tables().grants().contains_key(&address) {
                let what = format!("{address} on {id}");
                return Some(Violation {
                    invariant: "an attached address is allocated or retained",
                    what,
                });
            }
        }
        None
    }

    /// Another Pod's or interface's attachment of an address, unless the two are a live migration:
    /// R21.1, R26.6.
    fn find_illegal_sharer(
        &self,
        address: IpAddr,
        id: &AttachmentId,
        row: &AttachmentRow,
    ) -> Option<(&AttachmentId, &AttachmentRow)> {
        let user = |id: &AttachmentId, row: &AttachmentRow| {
            (id.node.clone(), id.interface.clone(), row.pod.uid.clone())
        };
        // Only earlier attachments count, so that each pair is reported once.
        let earlier = self
            .attachments_of(address)
            .filter(|(other, _)| *other < id);
        let mut others = earlier.filter(|(other, theirs)| user(other, theirs) != user(id, row));
        let (first, theirs) = others.next()?;
        let may_be_migration = rules::supports_ipam_claims(self.tables().clock().rules)
            && first.node != id.node
            && theirs.pod.uid != row.pod.uid
            && theirs.pod.namespace == row.pod.namespace;
        if may_be_migration {
            others.find(|(id, row)| user(id, row) != user(first, theirs))
        } else {
            Some((first, theirs))
        }
    }

    /// `used + free = total`, counted from rows.
    fn check_counts(&self, found: &mut Vec<Violation>) {
        for (pool, row) in self.tables().pools() {
            let total = row
                .ranges
                .iter()
                .fold(0u128, |sum, range| sum.saturating_add(range.len()));
            let total = total - self.spaces().free_space(pool).map_or(0, FreeSpace::idle);
            let held = row
                .ranges
                .iter()
                .flat_map(|range| self.tables().grants().keys_in(range.first()..=range.last()));
            let cooling = row
                .ranges
                .iter()
                .flat_map(|range| self.tables().cooling().range(range.first()..=range.last()));
            let used = (held.count() + cooling.filter(|(_, row)| row.is_closed()).count()) as u128;
            let usage = self.usage(pool).unwrap_or_default();
            if usage.total != total || usage.used != used || usage.free != total - used {
                let what = format!("{pool}: {usage:?}, but {used} of {total} are held");
                found.push(Violation {
                    invariant: "used + free = total",
                    what,
                });
            }
        }
    }

    fn check_capacity(&self, found: &mut Vec<Violation>) {
        // Otherwise the next entries still have addresses to move.
        if self.has_unfinished_work {
            return;
        }
        let mut loads: BTreeMap<&Name, u32> = BTreeMap::new();
        for row in self.tables().placements().values() {
            *loads.entry(&row.node).or_default() += 1;
        }
        for (node, load) in loads {
            let default = self.tables().settings().default_capacity;
            let capacity = self
                .tables()
                .nodes()
                .get(node)
                .map(|row| row.capacity.unwrap_or(default));
            if capacity.is_none_or(|capacity| load > capacity) {
                let what = format!("Node {node} hosts {load} of {capacity:?}");
                found.push(Violation {
                    invariant: "no Node exceeds its egress IP capacity",
                    what,
                });
            }
        }
    }

    fn check_egresses(&self, found: &mut Vec<Violation>) {
        for (name, row) in self.tables().egresses() {
            for address in row.items.iter().filter_map(EgressItemRow::granted) {
                let holder = self
                    .tables()
                    .grants()
                    .get(&address)
                    .map(|grant| grant.holder);
                if holder != Some(Holder::Egress { name: name.clone() }) {
                    let what =
                        format!("Egress {name} lists {address}, which is held by {holder:?}");
                    found.push(Violation {
                        invariant: "an address has at most one holder",
                        what,
                    });
                }
            }
        }
    }

    fn check_overlap(&self, found: &mut Vec<Violation>) {
        let pools = self
            .tables()
            .pools()
            .iter()
            .map(|(id, row)| (id, &row.ranges));
        let retired = self
            .tables()
            .retired()
            .iter()
            .map(|(id, row)| (id, &row.ranges));
        let mut all: Vec<_> = pools
            .chain(retired)
            .flat_map(|(id, ranges)| ranges.iter().map(move |range| (*range, id)))
            .collect();
        all.sort();
        for pair in all.windows(2) {
            if let [(a, of), (b, with)] = pair
                && a.intersection(*b).is_some()
            {
                let what = format!("{a} of {of} and {b} of {with}");
                found.push(Violation {
                    invariant: "no two pools overlap",
                    what,
                });
            }
        }
    }

    /// Checks that the indexes equal those rebuilt from the rows.
    fn check_derived(&self, found: &mut Vec<Violation>) {
        let mut differs = |what: String| {
            found.push(Violation {
                invariant: "the indexes match the rows",
                what,
            });
        };

        let again = match Ledger::from_rows(self.tables().rows()) {
            Ok(again) => again,
            Err(bad) => return differs(bad.to_string()),
        };

        let ours = self.derived();
        let theirs = again.derived();
        let has_same_life = |node: &Name| ours.scheduler.life(node) == self.tables().life(node);
        let differences = [
            ("free addresses", ours.spaces == theirs.spaces),
            ("addresses by holder", ours.holders == theirs.holders),
            ("superseded addresses", ours.superseded == theirs.superseded),
            (
                "previous owners",
                ours.previous_owners == theirs.previous_owners,
            ),
            ("Pod bindings", ours.bindings == theirs.bindings),
            ("Namespace usage", ours.shares == theirs.shares),
            (
                "deadlines",
                ours.deadlines == theirs.deadlines && ours.lost == theirs.lost,
            ),
            ("attachments by address", ours.attached == theirs.attached),
            (
                "Nodes by address",
                ours.nodes_by_address == theirs.nodes_by_address,
            ),
            (
                "objects by address",
                ours.users_by_address == theirs.users_by_address,
            ),
            (
                "Pod identities",
                ours.addresses_by_identity == theirs.addresses_by_identity,
            ),
            (
                "floating IPs by Node",
                ours.floating_pods_by_node == theirs.floating_pods_by_node,
            ),
            ("pool references", ours.pool_users == theirs.pool_users),
            (
                "pending work",
                ours.pending == theirs.pending && ours.pool_works == theirs.pool_works,
            ),
            ("the wait queue", ours.waiters == theirs.waiters),
            ("pins", ours.scheduler.pinned() == theirs.scheduler.pinned()),
            (
                "Node liveness",
                self.tables().nodes().keys().all(has_same_life),
            ),
        ];
        for (what, _) in differences.iter().filter(|(_, same)| !same) {
            differs((*what).to_owned());
        }

        let unassigned = ours.scheduler.unassigned();
        let from_rows = theirs.scheduler.unassigned();
        if unassigned != from_rows {
            differs(format!(
                "unassigned egress IPs: {unassigned:?}, from rows {from_rows:?}"
            ));
        }

        for what in self.list_stale_conditions() {
            differs(format!("wake-up condition of {what}"));
        }

        let placed = self.tables().placements().iter();
        let right = |(address, row): &(&IpAddr, &PlacementRow)| {
            ours.scheduler.placement(**address) == Some((row.node.clone(), row.pinned))
        };
        for (address, row) in placed.filter(|placed| !right(placed)) {
            differs(format!(
                "placement of {address}: the rows have it on {}",
                row.node
            ));
        }
    }

    /// Checks at most `limit` rows after the key `after`. Returns the last key checked, to pass as
    /// the next `after`, or `None` at the end. Each call is short, so the ledger's lock is not held
    /// for long.
    pub fn check_part(&self, after: Option<&Key>, limit: usize) -> (Vec<Violation>, Option<Key>) {
        let tables = self.tables();
        let behind = |key: Key| after.is_none_or(|after| key > *after).then_some(key);
        let from = |first: Option<&IpAddr>| {
            first.map_or(Bound::Unbounded, |first| Bound::Excluded(*first))
        };

        let (grant, cooling, placement) = match after {
            Some(Key::Grant(address)) => (Some(address), None, None),
            Some(Key::Cooling(address)) => (None, Some(address), None),
            Some(Key::Placement(address)) => (None, None, Some(address)),
            _ => (None, None, None),
        };
        let ordinal = match after {
            Some(Key::Ordinal(at)) => Bound::Excluded(at.clone()),
            _ => Bound::Unbounded,
        };
        let (agent, attachment) = match after {
            Some(Key::Agent(node)) => (Bound::Excluded(node.clone()), Bound::Unbounded),
            Some(Key::Attachment(id)) => (Bound::Unbounded, Bound::Excluded(id.clone())),
            _ => (Bound::Unbounded, Bound::Unbounded),
        };

        // A kind of row that lies before `after` is skipped entirely.
        let skip = |of: fn(IpAddr) -> Key| after.is_some_and(|after| *after > of(LAST));
        let grants = tables
            .grants()
            .keys_in((from(grant), Bound::Unbounded))
            .map(Key::Grant);
        let coolings = tables
            .cooling()
            .keys_in((from(cooling), Bound::Unbounded))
            .map(Key::Cooling);
        let ordinals = tables
            .ordinals()
            .keys_in((ordinal, Bound::Unbounded))
            .map(Key::Ordinal);
        let placements = tables
            .placements()
            .range((from(placement), Bound::Unbounded))
            .map(|(k, _)| Key::Placement(*k));
        let agents = tables
            .agents()
            .range::<Name, _>((agent, Bound::Unbounded))
            .map(|(k, _)| Key::Agent(k.clone()));
        let attachments = tables
            .attachments()
            .range((attachment, Bound::Unbounded))
            .map(|(k, _)| Key::Attachment(k.clone()));

        let after_ordinals = matches!(
            after,
            Some(Key::Placement(_) | Key::Agent(_) | Key::Attachment(_))
        );
        let after_agents = matches!(after, Some(Key::Attachment(_)));
        let keys = grants
            .take_while(|_| !skip(Key::Grant))
            .chain(coolings.take_while(|_| !skip(Key::Cooling)))
            .chain(ordinals.take_while(|_| !after_ordinals))
            .chain(placements.take_while(|_| !skip(Key::Placement)))
            .chain(agents.take_while(|_| !after_agents))
            .chain(attachments)
            .filter_map(behind);

        let keys: Vec<Key> = keys.take(limit).collect();
        let found = keys.iter().filter_map(|key| self.check_row(key)).collect();
        (found, keys.last().cloned())
    }

    /// Checks the invariants of one row, and of what is derived from it.
    fn check_row(&self, key: &Key) -> Option<Violation> {
        match key {
            Key::Grant(address) => self.check_grant(*address),
            Key::Cooling(address) => self.check_cooling(*address),
            Key::Placement(address) => self.check_placement(*address),
            Key::Ordinal((id, ordinal)) => self.check_ordinal(id, *ordinal),
            Key::Agent(node) => self.check_agent(node),
            Key::Attachment(id) => self.check_attachment(id),
            _ => None,
        }
    }

    /// Checks the invariants of the rows that an entry touched.
    #[cfg(debug_assertions)]
    pub(super) fn assert_touched_rows_valid(&self, touched: &BTreeSet<Key>) {
        for violation in touched.iter().filter_map(|key| self.check_row(key)) {
            debug_assert!(false, "{violation}");
        }
    }
}
