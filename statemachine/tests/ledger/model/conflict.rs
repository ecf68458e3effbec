//! Withheld addresses, the IPs that running Pods report, and Decline: `spec/25-conflicts.md`.

use std::net::IpAddr;

use holdfast_statemachine::address_user::{AddressUser, NamedAddresses, UserKind, Withhold};
use holdfast_statemachine::adopt::Mode;
use holdfast_statemachine::attachment::Decline;
use holdfast_statemachine::command::{Grant, ObjectId, Owner, PodOwner, PutNode, PutPool};
use holdfast_statemachine::outcome::Note;
use holdfast_statemachine::row::{
    CoolingRow, Holder, NodeAddresses, PoolExclusions, PoolOptions, RunningRow, SetAsideReason,
};
use holdfast_statemachine::{Action, Event, Family, Outcome, PoolId, Range, Source, Withheld};

use super::outcome::malformed;
use super::search::ip_pool;
use super::usable::parsed_subnet;
use super::{Model, Verdict};

impl Model {
    pub(super) fn pool_giving(&self, address: IpAddr) -> Option<&PoolId> {
        self.pools.keys().find(|pool| self.gives(pool, address))
    }

    pub(super) fn is_closed(&self, address: IpAddr) -> bool {
        self.cooling
            .get(&address)
            .is_some_and(CoolingRow::is_closed)
    }

    /// The first reason for which an address is withheld: R25.1.
    pub(super) fn withheld(&self, address: IpAddr) -> Option<Withheld> {
        if self.clock.rules < 2 {
            return None;
        }
        let pool = self.pool_giving(address)?;
        if self.mode() == Mode::Standalone {
            if let Some((node, _)) = self
                .node_addresses
                .iter()
                .find(|(_, row)| row.addresses.contains(&address))
            {
                return Some(Withheld::Node(node.clone()));
            }
            let subnet = self.pools[pool]
                .wanted
                .subnet
                .as_ref()
                .map(|it| parsed_subnet(it).expect("it was put"));
            match subnet.filter(|subnet| subnet.len() > 2) {
                Some(subnet) if address == subnet.first() => return Some(Withheld::Network),
                Some(subnet) if address == subnet.last() && address.is_ipv4() => {
                    return Some(Withheld::Broadcast);
                }
                _ => {}
            }
        }
        let mut excluded = self
            .pool_exclusions
            .get(pool)
            .into_iter()
            .flat_map(|row| &row.ranges);
        if excluded.any(|range| range.contains(address)) {
            return Some(Withheld::Excluded);
        }
        self.users_naming(address)
            .into_iter()
            .next()
            .map(Withheld::NamedBy)
    }

    pub(super) fn users_naming(&self, address: IpAddr) -> Vec<AddressUser> {
        self.named
            .iter()
            .filter(|(_, row)| row.addresses.contains(&address))
            .map(|(user, _)| user.clone())
            .collect()
    }

    /// Why an owner cannot have an address that it requests: R25.3, R25.4, R25.17.
    pub(super) fn withheld_by_name(&self, address: IpAddr, owner: &Holder) -> Option<Withheld> {
        self.withheld_from(address, owner)
            .filter(|_| !self.adopting() && !self.is_closed(address))
    }

    pub(super) fn withheld_from(&self, address: IpAddr, owner: &Holder) -> Option<Withheld> {
        let why = self.withheld(address)?;
        if !matches!(why, Withheld::NamedBy(_)) {
            return Some(why);
        }

        let users = self.users_naming(address);
        let admits = |user: &AddressUser| match (user.kind, owner) {
            (UserKind::Service | UserKind::ServiceSpec, Holder::Named { name, .. }) => {
                *name == format!("Service {}/{}", user.namespace, user.name)
            }
            (UserKind::ServiceSpec, _) => self
                .remembered
                .get(&address)
                .is_some_and(|row| super::same_owner(&row.owner, owner)),
            (UserKind::Sandbox, Holder::Pod { pod, .. }) => {
                user.qualified_name() == format!("{}/{}", pod.namespace, pod.name)
            }
            (UserKind::Sandbox, Holder::Ordinal { id, .. }) => {
                user.qualified_name()
                    .rsplit_once('-')
                    .is_some_and(|(set, _)| set == format!("{}/{}", id.namespace, id.set_name()))
                    || (user
                        .qualified_name()
                        .starts_with(&format!("{}/", id.namespace))
                        && id.claim_name().is_some_and(|claim| {
                            users.contains(&AddressUser::new(
                                UserKind::IpamClaim,
                                id.namespace.clone(),
                                claim.into(),
                            ))
                        }))
            }
            (UserKind::CiliumPolicy, Holder::Egress { name }) => name.starts_with("cilium:"),
            (UserKind::IpamClaim, Holder::Ordinal { id, .. }) => users.iter().any(|it| {
                it.kind == UserKind::IpamClaim
                    && it.namespace == id.namespace
                    && *id.encoded_name() == format!("ipamclaim:{}", it.name)
            }),
            (UserKind::VmPod, Holder::Ordinal { id, .. }) => {
                id.namespace == user.namespace && id.encoded_name().starts_with("ipamclaim:")
            }
            (UserKind::VmPod, Holder::Pod { pod, .. }) => {
                pod.namespace == user.namespace && pod.name == user.name
            }
            _ => false,
        };
        users
            .iter()
            .find(|user| !admits(user))
            .cloned()
            .map(Withheld::NamedBy)
    }

    /// Replaces the addresses that an object names: R25.16.
    pub(super) fn withhold(
        &mut self,
        Withhold {
            user, addresses, ..
        }: &Withhold,
    ) -> Verdict {
        if addresses.len() > 256 {
            return Err(malformed("addresses"));
        }

        // A sandbox names nothing if its Node has no agent, or has detached it: R25.21.
        let is_running = self.agents.get(&user.namespace).is_some_and(|agent| {
            !agent
                .detached
                .iter()
                .any(|ended| user.name.starts_with(&format!("{ended:016x}")))
        });
        if user.kind == UserKind::Sandbox && !is_running {
            return Ok(Outcome::default());
        }

        let old = self.named.remove(user).map_or_default(|row| row.addresses);
        if !addresses.is_empty() {
            self.named
                .insert(user.clone(), NamedAddresses::new(addresses.clone()));
        }
        if old != *addresses {
            self.emit(Event::Withheld {
                user: user.clone(),
                addresses: addresses.clone(),
            });
        }
        Ok(Outcome::default())
    }

    /// The notes on the withheld addresses that are held, among those that a command concerns:
    /// R25.5.
    pub(super) fn notes_on_withheld(&self, action: &Action) -> Vec<Note> {
        let is_concerned = |address: &IpAddr| match action {
            Action::PutPool { put, .. } => self.gives(&put.pool, *address),
            Action::Withhold(withhold) => withhold.addresses.contains(address),
            Action::PutNode { put, .. } => self
                .node_addresses
                .get(&put.name)
                .is_some_and(|it| it.addresses.contains(address)),
            Action::Grant(Grant {
                owner:
                    Owner::Pod(PodOwner {
                        ordinal: Some(_), ..
                    }),
                addresses,
                ..
            }) => addresses.contains(address),
            _ => false,
        };
        let held = self
            .grants
            .iter()
            .filter(|(address, _)| is_concerned(address));
        let notes = held.filter_map(|(address, row)| {
            Some(Note::Withheld {
                address: *address,
                by: row.holder.clone(),
                why: self.withheld_from(*address, &row.holder)?,
            })
        });
        notes.take(16).collect()
    }

    /// Puts a pool, and replaces its excluded ranges and its options: R25.6, R25.7.
    pub(super) fn put_pool_excluding(
        &mut self,
        source: &Source,
        put: &PutPool,
        exclude: &[Range],
        options: &PoolOptions,
    ) -> Verdict {
        if exclude.len() > 1_024 {
            return Err(malformed("exclude"));
        }
        let revision = self.clock.revision;
        let outcome = self.put_pool(source, put)?;
        let old = self
            .pool_exclusions
            .remove(&put.pool)
            .map_or_default(|row| row.ranges);
        if !exclude.is_empty() {
            self.pool_exclusions.insert(
                put.pool.clone(),
                PoolExclusions {
                    ranges: exclude.to_vec(),
                },
            );
        }
        let old_options = self.pool_options.remove(&put.pool).unwrap_or_default();
        if *options != PoolOptions::default() {
            self.pool_options.insert(put.pool.clone(), options.clone());
        }
        if (old != exclude || old_options != *options) && self.clock.revision == revision {
            self.emit(Event::Put(ObjectId::Pool(put.pool.clone())));
        }
        Ok(outcome)
    }

    /// Puts a Node, and replaces its addresses: R25.6, R25.7.
    pub(super) fn put_node_at(
        &mut self,
        source: &Source,
        put: &PutNode,
        addresses: &[IpAddr],
    ) -> Verdict {
        if addresses.len() > 256 {
            return Err(malformed("addresses"));
        }
        let revision = self.clock.revision;
        let outcome = self.put_node(source, put)?;
        let old = self
            .node_addresses
            .remove(&put.name)
            .map_or_default(|row| row.addresses);
        if !addresses.is_empty() {
            self.node_addresses.insert(
                put.name.clone(),
                NodeAddresses {
                    addresses: addresses.to_vec(),
                },
            );
        }
        if old != addresses && self.clock.revision == revision {
            self.emit(Event::Put(ObjectId::Node(put.name.clone())));
        }
        Ok(outcome)
    }

    /// Handles a Grant, and records the addresses that a StatefulSet's Pod runs with: R25.8,
    /// R25.10, R25.11.
    pub(super) fn grant_running(&mut self, source: &Source, grant: &Grant) -> Verdict {
        let Owner::Pod(
            owner @ PodOwner {
                ordinal: Some(named),
                uid,
                ..
            },
        ) = &grant.owner
        else {
            return self.grant(source, grant);
        };
        let all = self.all_bound_where(|bound| bound.pod.uid == *uid);
        let bound = all.iter().find(|at| *at == named).or(all.first()).cloned();
        let bound = bound.filter(|_| !self.is_bindable(source, owner, &named.0, named.1));
        let is_of_another = self
            .bound_where(|bound| bound.pod.uid == *uid && bound.source != *source)
            .is_some();
        if self.clock.rules < 2
            || self.mode() == Mode::Antrea
            || is_of_another
            || grant.addresses.is_empty()
        {
            return self.grant(source, grant);
        }
        let of_family = |family| {
            grant
                .addresses
                .iter()
                .filter(|address| Family::of(**address) == family)
                .count()
        };
        if Family::ALL.into_iter().any(|family| of_family(family) > 1) {
            return Err(malformed("addresses"));
        }
        let at = bound.clone().unwrap_or_else(|| named.clone());
        let row = RunningRow {
            uid: uid.clone(),
            addresses: grant.addresses.clone(),
        };
        let is_news = self.running.insert(at.clone(), row.clone()) != Some(row) && bound.is_some();
        let outcome = self.grant(source, grant)?;
        let binding = self.ordinals[&at].pod.clone().expect("it is bound");
        let (id, ordinal) = at;
        if is_news {
            self.emit(Event::Running {
                id: id.clone(),
                ordinal,
                pod: binding.pod,
                addresses: grant.addresses.clone(),
            });
        }
        let mut is_granted = false;
        for &address in &grant.addresses {
            let is_foreign = self
                .cooling
                .get(&address)
                .is_some_and(|row| matches!(row.former, Holder::Observed { .. }));
            let is_open =
                !self.grants.contains_key(&address) && !self.is_closed(address) && !is_foreign;
            if let Some(pool) = binding
                .pools
                .iter()
                .map(ip_pool)
                .find(|pool| is_open && self.gives(pool, address))
            {
                self.take(
                    address,
                    &pool,
                    &Holder::Ordinal {
                        id: id.clone(),
                        ordinal,
                        former: true,
                    },
                );
                is_granted = true;
            }
        }
        if is_granted && self.spec(&id).is_some() {
            self.begin_work(&id, true, None);
        } else if is_granted || is_news {
            self.work_on_ordinal(&id, ordinal);
        }
        Ok(outcome)
    }

    /// Gives up an address for which another host has answered, if nothing needs to keep it: R25.12
    /// to R25.15.
    pub(super) fn decline(&mut self, decline: &Decline) -> Verdict {
        let Decline {
            node,
            pod,
            address,
            mac,
        } = decline.clone();
        if [&node, &mac]
            .iter()
            .any(|text| text.is_empty() || text.len() > 512)
        {
            return Err(malformed("mac"));
        }
        let holder = self.grants.get(&address).map(|row| row.holder.clone());
        let may_go = match &holder {
            None => !self.is_closed(address),
            Some(Holder::Pod { pod: holder, .. }) => holder.uid == pod.uid,
            Some(Holder::Ordinal { id, ordinal, .. }) => {
                let fixed = self.spec(id).map_or_default(|spec| spec.fixed);
                self.all_bound_where(|bound| bound.pod.uid == pod.uid)
                    .contains(&(id.clone(), *ordinal))
                    && fixed
                        .iter()
                        .all(|fixed| Family::of(*fixed) != Family::of(address))
            }
            Some(_) => false,
        };
        let is_confirmed = self.confirmed.contains(&address)
            || (holder.is_none()
                && self
                    .remembered
                    .get(&address)
                    .is_some_and(|row| row.was_confirmed));
        let is_excluded = |pool: &PoolId| {
            self.pool_exclusions
                .get(pool)
                .is_some_and(|row| row.ranges.iter().any(|range| range.contains(address)))
        };
        let is_in_use = self.is_attached(address) || self.lost.contains_key(&address);
        let Some(pool) = self
            .pool_giving(address)
            .cloned()
            .filter(|pool| may_go && !is_in_use && (!is_confirmed || is_excluded(pool)))
        else {
            self.emit(Event::Declined {
                address,
                pod,
                node,
                mac,
                cooling_until: None,
            });
            return Ok(Outcome::default());
        };
        let earlier = self
            .remembered
            .get(&address)
            .filter(|row| row.was_confirmed)
            .cloned();
        if holder.is_some() {
            self.free_at_once(address);
        }
        self.remembered
            .retain(|other, row| *other != address || row.was_confirmed);
        if let Some(earlier) = earlier {
            self.remembered.entry(address).or_insert(earlier);
        }
        let since = self.time();
        let until = Some(self.time() + 24 * 3_600_000);
        let former = Holder::Observed {
            owner: format!("host {mac}").into(),
        };
        self.cool(
            address,
            CoolingRow {
                since,
                until,
                strict: false,
                former,
                pool,
            },
            SetAsideReason::Conflict,
        );
        self.emit(Event::Declined {
            address,
            pod,
            node,
            mac,
            cooling_until: until,
        });
        if let Some(Holder::Ordinal { id, .. }) = holder
            && self.spec(&id).is_some()
        {
            self.begin_work(&id, true, None);
        }
        Ok(Outcome::default())
    }
}
