//! Egress IPs: `spec/10-egress.md`.

use std::net::IpAddr;

use holdfast_statemachine::command::{DeleteEgress, EgressItem, ObjectId, PutEgress};
use holdfast_statemachine::row::{
    CreationKey, EgressItemRow, EgressRest, EgressRow, Holder, Stamp,
};
use holdfast_statemachine::{Event, Name, Outcome, PoolId, PoolKind, Rejection, Source, Waiting};

use super::outcome::{malformed, not_held, other_source};
use super::{Model, Verdict};

/// Validates the items of an Egress: R10.1.
fn check(items: &[EgressItem]) -> Result<(), Rejection> {
    if items.is_empty() {
        return Err(malformed("items"));
    }
    if items.iter().any(|item| item.pool.is_some()) && items.iter().any(|item| item.pool.is_none())
    {
        return Err(malformed("items"));
    }
    for (i, item) in items.iter().enumerate() {
        if item.pool.is_some() && items[..i].iter().any(|other| other.pool == item.pool) {
            return Err(malformed(&format!("items[{i}].pool")));
        }
    }
    for (i, item) in items.iter().enumerate() {
        if item.address.is_some() && items[..i].iter().any(|other| other.address == item.address) {
            return Err(malformed(&format!("items[{i}].address")));
        }
    }
    if items.len() > 16 {
        return Err(malformed("items"));
    }
    for (i, item) in items.iter().enumerate() {
        if item.pool.is_none() && item.address.is_none() {
            return Err(malformed(&format!("items[{i}].address")));
        }
    }
    Ok(())
}

/// What an item becomes beside the previous one of its pool: R10.5 to R10.8, R10.11, R16.27.
fn matched(item: &EgressItem, former: Option<&EgressItemRow>, chosen: &[IpAddr]) -> EgressItemRow {
    let asked = item
        .address
        .filter(|address| item.pool.is_none() || !chosen.contains(address));
    let fresh = EgressItemRow {
        pool: item.pool.clone(),
        asked,
        chosen: None,
        waiting: None,
    };
    let Some(former) = former.filter(|_| item.pool.is_some()) else {
        return fresh;
    };
    if item.address.is_none() && former.asked.is_some() && former.waiting.is_none() {
        return EgressItemRow {
            asked: None,
            chosen: former.asked,
            ..former.clone()
        };
    }
    let keeps = match item.address {
        Some(address) if asked.is_none() => former.asked.is_none() || former.asked == Some(address),
        None => former.asked.is_none(),
        Some(address) => former.asked == Some(address) || former.chosen == Some(address),
    };
    if keeps {
        former.clone()
    } else {
        EgressItemRow {
            waiting: former.waiting.clone(),
            ..fresh
        }
    }
}

pub fn external(name: &Name) -> PoolId {
    PoolId {
        kind: PoolKind::ExternalIpPool,
        name: name.clone(),
    }
}

fn declared(items: &[EgressItemRow]) -> Vec<(Option<Name>, Option<IpAddr>, Option<IpAddr>)> {
    items
        .iter()
        .map(|item| (item.pool.clone(), item.asked, item.chosen))
        .collect()
}

impl Model {
    pub(super) fn is_chosen(&self, address: IpAddr) -> bool {
        self.egresses
            .values()
            .any(|row| row.items.iter().any(|item| item.chosen == Some(address)))
    }

    fn egress_holds(&self, name: &Name, item: &EgressItemRow) -> bool {
        item.asked.or(item.chosen).is_some_and(|address| {
            let ours = Holder::Egress { name: name.clone() };
            self.grants
                .get(&address)
                .is_some_and(|row| row.holder == ours && Some(&row.pool.name) == item.pool.as_ref())
        })
    }

    /// Declares an Egress, and records whether it is zonal. Its items wait if the budget is spent:
    /// R10.12, R11.44.
    pub(super) fn put_egress(
        &mut self,
        source: &Source,
        put: &PutEgress,
        is_zonal: bool,
    ) -> Verdict {
        let queued = self.is_spent();
        let revision = self.clock.revision;
        self.declare_egress(source, put, &[], queued)?;
        let was_zonal = self.spreads.remove(&put.name);
        if is_zonal {
            self.spreads.insert(put.name.clone());
        }
        if was_zonal != is_zonal && self.clock.revision == revision {
            self.emit(Event::Put(ObjectId::Egress(put.name.clone())));
        }
        Ok(Outcome::default())
    }

    /// Declares an Egress: R10.2 to R10.5, R10.9, R10.10, R10.21. `chosen` has addresses that are
    /// named but not asked for (R16.27). If `queued`, no item is served yet. Returns the addresses
    /// that were named and not granted, and what their items wait for.
    pub(super) fn declare_egress(
        &mut self,
        source: &Source,
        put: &PutEgress,
        chosen: &[IpAddr],
        queued: bool,
    ) -> Result<Vec<(IpAddr, Waiting)>, Rejection> {
        check(&put.items)?;
        if put.rest.len() > PutEgress::REST_MAX {
            return Err(malformed("rest"));
        }
        let name = &put.name;
        let mut old = self.egresses.get(name).cloned();
        if let Some(row) = &old {
            if row.source != *source {
                return Err(other_source(&ObjectId::Egress(name.clone()), &row.source));
            }
            if row.uid != put.uid {
                self.remove_egress(name);
                old = None;
            }
        }
        let former: &[EgressItemRow] = old.as_ref().map_or(&[], |row| &row.items);
        let items: Vec<EgressItemRow> = put
            .items
            .iter()
            .map(|item| matched(item, former.iter().find(|f| f.pool == item.pool), chosen))
            .collect();
        let as_recorded = |row: &EgressRow| {
            row.plural == put.plural
                && self.rest(name) == put.rest
                && declared(&row.items) == declared(&items)
        };
        if old.as_ref().is_some_and(as_recorded) {
            return Ok(Vec::new());
        }
        let created = old
            .as_ref()
            .map_or_else(|| self.creation_key(put), |row| row.created.clone());
        let row = EgressRow {
            source: source.clone(),
            uid: put.uid.clone(),
            created,
            plural: put.plural,
            items: items.clone(),
            stamp: Stamp::default(),
        };
        self.egresses.insert(name.clone(), row);
        self.rests.remove(name);
        if !put.rest.is_empty() {
            self.rests.insert(
                name.clone(),
                EgressRest {
                    text: put.rest.clone(),
                },
            );
        }
        self.emit(Event::Put(ObjectId::Egress(name.clone())));
        for old in former {
            let keeps =
                |item: &&EgressItemRow| item.pool == old.pool && item.granted() == old.granted();
            if let Some(address) = old
                .granted()
                .filter(|_| !items.iter().any(|item| keeps(&item)))
            {
                self.free(address);
            }
        }
        let mut unmet = Vec::new();
        for (i, item) in items.iter().enumerate() {
            if item.pool.is_some() && !self.egress_holds(name, item) {
                if queued {
                    self.item_waits(name, i, Waiting::Queued);
                    continue;
                }
                let kept = former.iter().any(|former| former == item);
                let was_chosen = put.items[i]
                    .address
                    .filter(|a| !kept && item.asked.is_none() && chosen.contains(a));
                let waiting = self.serve_named(name, i, was_chosen);
                unmet.extend(item.asked.or(was_chosen).zip(waiting));
            }
        }
        Ok(unmet)
    }

    fn rest(&self, name: &Name) -> Name {
        self.rests
            .get(name)
            .map_or_default(|rest| rest.text.clone())
    }

    /// The key that orders Egresses, from the creation timestamp or else the entry's time: R10.20.
    fn creation_key(&self, put: &PutEgress) -> CreationKey {
        let name = put.name.clone();
        if let Some(seconds) = put.created {
            return CreationKey {
                seconds,
                revision: 0,
                name,
            };
        }
        let seconds = i64::try_from(self.time() / 1000).expect("milliseconds by 1000 fit");
        CreationKey {
            seconds,
            revision: self.clock.revision + 1,
            name,
        }
    }

    pub(super) fn find_item(
        &self,
        name: &Name,
        item: usize,
        was_chosen: Option<IpAddr>,
    ) -> Result<(PoolId, IpAddr), Waiting> {
        let row = &self.egresses[name].items[item];
        let pool = row.pool.clone().expect("a static item is never served");
        let pool = PoolId {
            kind: PoolKind::ExternalIpPool,
            name: pool,
        };
        let address = self.one_for_egress(name, &pool, row.asked.or(was_chosen))?;
        Ok((pool, address))
    }

    /// Serves an item that holds nothing, or records why it waits: R10.13, R10.14.
    pub(super) fn serve_item(&mut self, name: &Name, item: usize) {
        self.serve_named(name, item, None);
    }

    /// Does the same. `was_chosen` is an address that was chosen for the item before, and that it
    /// gets if it can be had: R16.27, R16.29. Returns why the item was not served.
    fn serve_named(
        &mut self,
        name: &Name,
        item: usize,
        was_chosen: Option<IpAddr>,
    ) -> Option<Waiting> {
        let (pool, address) = match self.find_item(name, item, was_chosen) {
            Ok(found) => found,
            Err(waiting) => {
                self.egresses.get_mut(name).expect("it is there").items[item].chosen = None;
                let unknown = matches!(waiting, Waiting::UnknownPool { .. });
                let anew = was_chosen.is_some() && !unknown;
                self.item_waits(
                    name,
                    item,
                    if anew {
                        Waiting::NotAdopted
                    } else {
                        waiting.clone()
                    },
                );
                return Some(waiting);
            }
        };
        let holder = Holder::Egress { name: name.clone() };
        self.judge(&[address], &holder);
        let row = &mut self.egresses.get_mut(name).expect("it is there").items[item];
        row.chosen = row.asked.is_none().then_some(address);
        let waited = row.waiting.take().is_some();
        self.take(address, &pool, &holder);
        if waited {
            let object = ObjectId::Egress(name.clone());
            self.emit(Event::Met {
                object,
                item: Some(u32::try_from(item).expect("at most 16")),
            });
        }
        None
    }

    /// Records why an item waits. It keeps the revision of its first wait: R10.11.
    pub(super) fn item_waits(&mut self, name: &Name, item: usize, waiting: Waiting) {
        let next = self.clock.revision + 1;
        let row = &mut self.egresses.get_mut(name).expect("it is there").items[item];
        if row.waiting.as_ref().map(|(_, recorded)| recorded) == Some(&waiting) {
            return;
        }
        let since = row.waiting.as_ref().map_or(next, |(since, _)| *since);
        row.waiting = Some((since, waiting.clone()));
        let item = Some(u32::try_from(item).expect("at most 16"));
        self.emit(Event::Waits {
            object: ObjectId::Egress(name.clone()),
            item,
            waiting: vec![waiting],
        });
    }

    /// Deletes the Egress with this UID: R10.18.
    pub(super) fn delete_egress(&mut self, source: &Source, delete: &DeleteEgress) -> Verdict {
        let Some(row) = self.egresses.get(&delete.name) else {
            return Ok(not_held(None));
        };
        if row.source != *source {
            return Err(other_source(
                &ObjectId::Egress(delete.name.clone()),
                &row.source,
            ));
        }
        if row.uid != delete.uid {
            return Ok(not_held(Some((row.uid.clone(), row.stamp.revision))));
        }
        self.remove_egress(&delete.name);
        Ok(Outcome::default())
    }

    /// Removes the rows of an Egress, and then releases its IPs in order: R10.18, R15.3.
    pub(super) fn remove_egress(&mut self, name: &Name) {
        let row = self.egresses.remove(name).expect("it is there");
        self.rests.remove(name);
        self.spreads.remove(name);
        self.emit(Event::Deleted(ObjectId::Egress(name.clone())));
        for address in row.items.iter().filter_map(EgressItemRow::granted) {
            self.free(address);
        }
    }
}
