//! Collects the existing allocations (claims) from Kubernetes objects, for adoption.
//!
//! In mode `standalone`, claims come from `IPPool.status` entries, from running Pods with an
//! address in an IPPool, and from Egresses. In mode `antrea`, only entries for ordinals that are
//! wanted or have a running Pod count. All other entries are observed later, like those of any
//! other writer.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_status::{ListedAddress, ListedPod, left_out, listed_items};
use holdfast_k8s_translate::{self as translate, Accepted};
use holdfast_statemachine::adopt::{AdoptItem, AdoptedBy, Mode};
use holdfast_statemachine::command::{Grant, ObjectId, Owner, PodOwner, ReservationId};
use holdfast_statemachine::owner_kind::ReservationOwner;
use holdfast_statemachine::row::{GrantRow, Holder, PoolId, PoolKind};
use holdfast_statemachine::{Action, Name, Range, Source, address, pool_spec};
use serde_json::Value;

use crate::ledger::term_ledger::TermLedger;
use crate::watch::Cache;

/// Collects the claims of all listed objects.
pub struct Claims<'a> {
    /// The ledger must already have the pools.
    pub ledger: &'a TermLedger,
    pub cache: &'a Cache,
    pub mode: Mode,
}

/// The entries of all IPPools.
#[derive(Default)]
pub struct PoolClaims {
    /// Entries whose address is in their Pod's own status.
    pub used: Vec<AdoptItem>,
    /// All other entries, those of Pods first.
    pub others: Vec<AdoptItem>,
    /// Entries that cannot be adopted: the pool, and why.
    pub left_out: Vec<(Key, String)>,
}

/// An entry of a pool's status that has no existing owner.
#[derive(Debug, thiserror::Error)]
enum EntryError {
    #[error("{0}")]
    Malformed(String),
    #[error("StatefulSet {0} does not exist")]
    NoStatefulSet(ReservationId),
    #[error("Pod {0}/{1} does not exist")]
    NoPod(Name, Name),
    #[error("the entry has no owner")]
    NoOwner,
}

impl Claims<'_> {
    pub fn is_restored(&self) -> bool {
        self.ledger
            .read(|ledger| ledger.tables().adoption().is_some_and(|row| row.restored))
    }

    /// The claims of entries of `IPPool.status`.
    pub fn collect_from_pools(&self) -> PoolClaims {
        let mut claims = PoolClaims::default();
        let mut reserved = Vec::new();
        for (key, live) in self.cache.list(Kind::IpPool) {
            let pool = PoolId {
                kind: PoolKind::IpPool,
                name: key.name.clone(),
            };
            for item in listed_items(&live.status) {
                match self.parse_entry(item) {
                    Ok((address, AdoptedBy::Owner(Owner::Named { name, .. })))
                        if let Some(id) = parse_claim_owner(&name) =>
                    {
                        reserved.extend(self.build_ipam_claim_item(&pool, address, id));
                    }
                    Ok((_, by))
                        if self.mode == Mode::Antrea && !self.is_active_ordinal(&key.name, &by) => {
                    }
                    Err(_) if self.mode == Mode::Antrea => {}
                    Ok((address, by)) => {
                        let item = AdoptItem::Address {
                            pool: pool.clone(),
                            address,
                            by,
                        };
                        match is_pod_claim(&item) {
                            _ if self.is_used(&item) => claims.used.push(item),
                            true => claims.others.push(item),
                            false => reserved.push(item),
                        }
                    }
                    Err(why) => claims
                        .left_out
                        .push((key.clone(), format!("status.ipAddresses: {why}: {item}"))),
                }
            }

            let missing = left_out(&live.status);
            if missing > 0 {
                let why = format!(
                    "status.ipAddresses is truncated and lacks {missing} allocated addresses; of those, only addresses \
                     used by running Pods are imported"
                );
                claims.left_out.push((key, why));
            }
        }

        claims.others.extend(reserved);
        claims
    }

    /// The claims of running Pods with an address of an IPPool, except those already in `entries`.
    ///
    /// An entry may have been dropped, name another owner, or belong to a pool that is not in
    /// effect. The address must still not be allocated to another owner.
    pub fn collect_from_running_pods<'b>(
        &self,
        entries: impl Iterator<Item = &'b AdoptItem>,
    ) -> Vec<AdoptItem> {
        let claimed: BTreeSet<_> = entries.filter_map(claimed_pod).collect();
        let mut items = Vec::new();
        for (key, live) in self.cache.list(Kind::Pod) {
            for address in addresses_in_use(&live) {
                let Some(pool) = self.find_pool(address) else {
                    continue;
                };
                if claimed.contains(&(&pool, address, key.clone())) {
                    continue;
                }
                let owner = PodOwner {
                    namespace: key.namespace.clone(),
                    name: key.name.clone(),
                    uid: live.uid.clone(),
                    ..PodOwner::default()
                };
                let ordinal = if self.is_restored() {
                    self.find_ordinal_owner(&key, &pool)
                } else {
                    None
                };
                let by = ordinal.unwrap_or(AdoptedBy::Owner(Owner::Pod(owner)));
                items.push(AdoptItem::Address { pool, address, by });
            }
        }
        items
    }

    /// The IPs of all running Pods, whether or not they are in a pool.
    pub fn list_pod_addresses(&self) -> BTreeSet<IpAddr> {
        self.cache
            .list(Kind::Pod)
            .into_iter()
            .flat_map(|(key, live)| {
                let floating = self.ledger.read(|ledger| {
                    ledger.list_floating_ips_of(&key.namespace, &key.name, &live.uid)
                });
                addresses_in_use(&live).into_iter().chain(floating)
            })
            .collect()
    }

    /// Whether a grant belongs to a terminated Pod, or to an ordinal that has no Pod and no longer
    /// requests this pool.
    pub fn is_abandoned(&self, grant: &GrantRow) -> bool {
        match &grant.holder {
            Holder::Pod {
                pod,
                source: Source::Kubernetes,
            } => self
                .find_running_pod(&listed_pod(&pod.namespace, &pod.name))
                .is_none_or(|(runs, _)| runs.uid != pod.uid),
            Holder::Ordinal { id, ordinal, .. } => match id.owner() {
                ReservationOwner::IpamClaim(_) => self.cache.uid(&Key::owner_of(id)).is_none(),
                ReservationOwner::StatefulSet(_)
                | ReservationOwner::Network { .. }
                | ReservationOwner::FloatingIps(_) => {
                    let is_ours = self
                        .ledger
                        .recorded_uid(&ObjectId::Reservation(id.clone()))
                        .is_some();
                    let pod =
                        self.find_running_pod(&listed_pod(&id.namespace, &id.pod_name(*ordinal)));
                    is_ours
                        && pod.is_none()
                        && !self.is_ordinal_requested(id, *ordinal, &grant.pool.name)
                }
            },
            _ => false,
        }
    }

    /// The ordinal of a Pod, if the Pod uses this pool.
    fn find_ordinal_owner(&self, pod: &Key, pool: &PoolId) -> Option<AdoptedBy> {
        let (pod, pools) = self.find_running_pod(&listed_pod(&pod.namespace, &pod.name))?;
        let (id, ordinal) = pod.ordinal.clone().filter(|_| pools.contains(&pool.name))?;
        let uid = self.cache.uid(&Key::owner_of(&id)).unwrap_or_default();
        Some(AdoptedBy::Ordinal {
            id,
            uid,
            ordinal,
            pod: Some(pod),
            pools,
        })
    }

    /// The claims of Egresses: first those that are assigned to a Node, and otherwise the oldest
    /// first.
    pub fn collect_from_egresses(&self) -> Vec<AdoptItem> {
        let egresses = self.cache.list(Kind::Egress).into_iter();
        let mut items: Vec<_> = egresses
            .filter_map(|(key, live)| build_egress_claim(key, &live))
            .collect();
        items.sort_by(|(a, _), (b, _)| a.cmp(b));
        items.into_iter().map(|(_, item)| item).collect()
    }

    /// Parses an entry into its address and owner. Fails if the owner does not exist.
    fn parse_entry(&self, item: &Value) -> Result<(IpAddr, AdoptedBy), EntryError> {
        let ListedAddress { address, owner } =
            ListedAddress::read(item).map_err(EntryError::Malformed)?;
        let pod = owner
            .pod
            .as_ref()
            .and_then(|pod| self.find_running_pod(pod));

        if let Some(set) = &owner.stateful_set {
            let id = ReservationId::from_encoded(set.namespace.clone(), set.name.clone());
            let uid = self.cache.uid(&Key::owner_of(&id));
            if uid.is_none() && pod.is_none() {
                return Err(EntryError::NoStatefulSet(id));
            }
            let (pod, pools) = pod.unzip();
            let uid = uid.unwrap_or_default();
            let pools = pools.unwrap_or_default();
            return Ok((
                address,
                AdoptedBy::Ordinal {
                    id,
                    uid,
                    ordinal: set.index,
                    pod,
                    pools,
                },
            ));
        }

        if let Some((pod, _)) = pod {
            return Ok((address, AdoptedBy::Owner(Owner::Pod(pod))));
        }
        match (owner.name, owner.pod) {
            (Some(name), _) => Ok((
                address,
                AdoptedBy::Owner(Owner::Named {
                    name,
                    uid: "".into(),
                }),
            )),
            (None, Some(pod)) => Err(EntryError::NoPod(pod.namespace, pod.name)),
            (None, None) => Err(EntryError::NoOwner),
        }
    }

    /// The Pod that an entry names, if it runs, with the pools that its own annotation names.
    fn find_running_pod(&self, pod: &ListedPod) -> Option<(PodOwner, Vec<Name>)> {
        let key = Key::pod(&pod.namespace, &pod.name);
        let live = self.cache.get(&key)?;
        let object = live.object.as_ref().ok()?;
        if !matches!(object, Object::Pod(pod) if !translate::pod_is_gone(pod)) {
            return None;
        }
        let namespace = self.cache.namespace(&key.namespace);
        let action = translate::translate(Accepted::default(), object, namespace.as_ref(), &())
            .ok()
            .and_then(translate::Translated::into_first_action);
        let (ordinal, pools) = match action {
            Some(Action::Grant(Grant {
                owner: Owner::Pod(pod),
                pools,
                ..
            })) => (pod.ordinal, pools),
            _ => (None, Vec::new()),
        };
        let owner = PodOwner {
            namespace: key.namespace,
            name: key.name,
            uid: live.uid.clone(),
            container_id: pod.container_id.clone(),
            interface: pod.if_name.clone(),
            ordinal,
            ..PodOwner::default()
        };
        Some((owner, pools))
    }

    /// Whether an owner is an ordinal that requests this pool, or whose Pod runs.
    fn is_active_ordinal(&self, pool: &Name, by: &AdoptedBy) -> bool {
        let AdoptedBy::Ordinal {
            id, ordinal, pod, ..
        } = by
        else {
            return false;
        };
        pod.is_some() || self.is_ordinal_requested(id, *ordinal, pool)
    }

    /// Whether a StatefulSet wants an address of this pool for an ordinal.
    fn is_ordinal_requested(&self, id: &ReservationId, ordinal: u32, pool: &Name) -> bool {
        let spec = || {
            let live = self.cache.get(&Key::owner_of(id))?;
            let namespace = self.cache.namespace(&id.namespace);
            match translate::translate(
                Accepted::default(),
                live.object.as_ref().ok()?,
                namespace.as_ref(),
                &(),
            )
            .ok()?
            .into_first_action()?
            {
                Action::Reserve(reserve) => Some(reserve.spec),
                _ => None,
            }
        };
        spec().is_some_and(|spec| {
            let is_wanted = ordinal >= spec.start && ordinal - spec.start < spec.replicas;
            is_wanted && (id.is_secondary() || spec.pools.contains(pool))
        })
    }

    /// Whether the Pod that a claim is for runs with the address.
    fn is_used(&self, item: &AdoptItem) -> bool {
        let Some((_, address, pod)) = claimed_pod(item) else {
            return false;
        };
        self.cache
            .get(&pod)
            .is_some_and(|live| addresses_in_use(&live).contains(&address))
    }

    /// The IPPool whose ranges in effect contain an address. In a restored ledger, pending ranges
    /// count too.
    pub(super) fn find_pool(&self, address: IpAddr) -> Option<PoolId> {
        let is_restored = self.is_restored();
        self.ledger.read(|ledger| {
            let pools = || {
                ledger
                    .tables()
                    .pools()
                    .iter()
                    .filter(|(id, _)| id.kind == PoolKind::IpPool)
            };
            let found = pools()
                .find(|(_, row)| ranges_contain(&row.ranges, address))
                .or_else(|| {
                    let mut waiting =
                        pools().filter(|(_, row)| is_restored && row.waiting.is_some());
                    waiting.find(|(_, row)| {
                        pool_spec::usable_in(self.mode, &row.wanted)
                            .is_ok_and(|it| ranges_contain(&it, address))
                    })
                });
            found.map(|(id, _)| id.clone())
        })
    }
}

/// Parses `IPAMClaim NAMESPACE/NAME`, an owner in a pool's status.
fn parse_claim_owner(owner: &str) -> Option<ReservationId> {
    let (namespace, name) = owner
        .strip_prefix(Kind::IpamClaim.name())?
        .strip_prefix(' ')?
        .split_once('/')?;
    Some(ReservationId::for_claim(namespace, name))
}

fn listed_pod(namespace: &Name, name: &Name) -> ListedPod {
    ListedPod {
        name: name.clone(),
        namespace: namespace.clone(),
        container_id: None,
        if_name: None,
    }
}

pub(super) fn ranges_contain(ranges: &[Range], address: IpAddr) -> bool {
    ranges.iter().any(|range| range.contains(address))
}

/// The addresses of a claim, with their pools. For an Egress, only pool addresses that a Node
/// hosts.
pub(super) fn claimed_addresses(item: &AdoptItem) -> Vec<(PoolId, IpAddr)> {
    match item {
        AdoptItem::Address { pool, address, .. } => vec![(pool.clone(), *address)],
        AdoptItem::Egress { put, placed, .. } => {
            let pool = |name| PoolId {
                kind: PoolKind::ExternalIpPool,
                name,
            };
            let of_pools = put
                .items
                .iter()
                .filter_map(|it| Some((pool(it.pool.clone()?), it.address?)));
            of_pools
                .filter(|(_, address)| placed.iter().any(|(carried, _)| carried == address))
                .collect()
        }
    }
}

/// Whether a claim is for a Pod that exists.
pub(super) fn is_pod_claim(item: &AdoptItem) -> bool {
    let AdoptItem::Address { by, .. } = item else {
        return false;
    };
    matches!(
        by,
        AdoptedBy::Ordinal { pod: Some(_), .. } | AdoptedBy::Owner(Owner::Pod(_))
    )
}

/// The addresses that a Pod runs with.
fn addresses_in_use(pod: &Live) -> Vec<IpAddr> {
    match &pod.object {
        Ok(Object::Pod(pod)) if !pod.spec.host_network && !translate::pod_is_gone(pod) => pod
            .status
            .pod_ips
            .iter()
            .filter_map(|it| address::parse(&it.ip).ok())
            .collect(),
        _ => Vec::new(),
    }
}

/// The pool and the address of a claim, and the Pod that uses the address or is to use it.
pub(super) fn claimed_pod(item: &AdoptItem) -> Option<(&PoolId, IpAddr, Key)> {
    let AdoptItem::Address { pool, address, by } = item else {
        return None;
    };
    let pod = match by {
        AdoptedBy::Ordinal { pod: Some(pod), .. } | AdoptedBy::Owner(Owner::Pod(pod)) => {
            Key::pod(&pod.namespace, &pod.name)
        }
        AdoptedBy::Ordinal { id, ordinal, .. } => Key::pod(&id.namespace, &id.pod_name(*ordinal)),
        AdoptedBy::Owner(Owner::Named { .. }) => return None,
    };
    Some((pool, *address, pod))
}

/// The claim of an Egress, with its sort key.
fn build_egress_claim(key: Key, live: &Live) -> Option<(impl Ord + use<>, AdoptItem)> {
    let Ok(Object::Egress(egress)) = &live.object else {
        return None;
    };
    let created = egress.metadata.creation_timestamp;
    let Some(Action::PutEgress { put, .. }) = live.desired_action() else {
        return None;
    };
    let named: BTreeSet<IpAddr> = put.items.iter().filter_map(|item| item.address).collect();
    // An address counts as the user's unless a controller wrote it, because a user's address is
    // never taken away. A controller that completes a user's list writes all of it, and is then its
    // only writer.
    let is_chosen = put.items.len() == 1 && egress.list_controller_ips().is_some();
    let chosen = if is_chosen {
        named.into_iter().collect()
    } else {
        Vec::new()
    };
    let placed = parse_placements(&live.status);
    let order = (placed.is_empty(), created.is_none(), created, key);
    Some((
        order,
        AdoptItem::Egress {
            put,
            chosen,
            placed,
        },
    ))
}

/// The egress IPs in a status, each with its Node.
fn parse_placements(status: &Value) -> Vec<(IpAddr, Name)> {
    let pair = |value: &Value, ip: &str, node: &str| {
        let node = value.get(node)?.as_str().filter(|node| !node.is_empty())?;
        Some((
            address::parse(value.get(ip)?.as_str()?).ok()?,
            Name::from(node),
        ))
    };
    let several = status.get("egressIPs").and_then(Value::as_array);
    let mut placed: Vec<_> = several
        .into_iter()
        .flatten()
        .filter_map(|item| pair(item, "ip", "node"))
        .collect();
    if placed.is_empty() {
        placed.extend(pair(status, "egressIP", "egressNode"));
    }
    placed
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_k8s_client::{Egresses, IpPools, Pods, Watchable};
    use holdfast_k8s_status::pool_entries;
    use holdfast_statemachine::Adopt;
    use serde_json::json;

    use super::*;
    use crate::in_memory::InMemory;
    use crate::ledger::Ledger;
    use crate::ledger::any_ledger::AnyLedger;

    /// The addresses of an Egress that only Holdfast wrote, of those that are adopted as chosen.
    fn chosen(spec: &Value, field: &str) -> Vec<String> {
        let fields = json!({"f:spec": {format!("f:{field}"): {}}});
        let object = json!({
            "metadata": {"name": "web", "uid": "1", "managedFields": [{"manager": "holdfast", "fieldsV1": fields}]},
            "spec": spec,
        });
        let (_, live) = Egresses::reduce_for_cache(object).expect("is an Egress");
        let (_, item) = build_egress_claim(Key::cluster(Kind::Egress, "web".into()), &live)
            .expect("it has a claim");
        let AdoptItem::Egress { chosen, .. } = item else {
            panic!("{item:?}")
        };
        chosen.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn an_address_is_chosen_only_if_no_user_can_have_written_it() {
        let one = json!({"appliedTo": {}, "externalIPPool": "p", "egressIP": "1.1.1.2"});
        assert_eq!(chosen(&one, "egressIP"), ["1.1.1.2"]);
        let one = json!({"appliedTo": {}, "externalIPPools": ["p"], "egressIPs": ["1.1.1.2"]});
        assert_eq!(chosen(&one, "egressIPs"), ["1.1.1.2"]);
        // A user may have written the first and left the second to Holdfast.
        let two = json!({"appliedTo": {}, "externalIPPools": ["p", "q"], "egressIPs": ["1.1.1.2", "2.2.2.2"]});
        assert_eq!(chosen(&two, "egressIPs"), [""; 0]);
    }

    #[test]
    fn the_addresses_of_interfaces_are_listed_and_adopted_again() {
        let spec = json!({"ipRanges": [{"cidr": "10.0.0.0/24"}], "subnetInfo": {"gateway": "10.0.0.1", "prefixLength": 24}});
        let (_, mut pool) =
            IpPools::reduce_for_cache(json!({"metadata": {"name": "p", "uid": "1"}, "spec": spec}))
                .expect("is kept");
        let put = pool.desired_action().expect("it is declared");
        let listed = |ledger: &InMemory| {
            ledger.read(|ledger| {
                let row = ledger
                    .tables()
                    .pools()
                    .values()
                    .next()
                    .expect("there is a pool");
                json!({"ipAddresses": pool_entries(ledger, row, None, 10)})
            })
        };
        let former = InMemory::new();
        former.apply(vec![put.clone()]);
        former.attach("web", "u", "net1");
        former.attach("web", "u", "eth0");
        pool.status = listed(&former);
        let owner = json!({"pod": {"namespace": "db", "name": "web", "ifName": "net1"}});
        assert_eq!(pool.status["ipAddresses"][0]["owner"], owner);

        let web = json!({"metadata": {"namespace": "db", "name": "web", "uid": "u"}});
        let (_, web) = Pods::reduce_for_cache(serde_json::from_value(web).expect("is a Pod"))
            .expect("is kept");
        let cache = Cache::default();
        cache.apply(Key::cluster(Kind::IpPool, "p".into()), Arc::new(pool));
        cache.apply(Key::pod(&"db".into(), &"web".into()), Arc::new(web));
        let next = InMemory::new();
        next.apply(vec![
            Action::Adopt(Adopt::Begin {
                mode: Mode::Standalone,
            }),
            put,
        ]);
        let ledger = TermLedger::new(AnyLedger::new(next.clone()), 1, "next");
        let claims = Claims {
            ledger: &ledger,
            cache: &cache,
            mode: Mode::Standalone,
        }
        .collect_from_pools();
        next.apply(vec![
            Action::Adopt(Adopt::Held(claims.others)),
            Action::Adopt(Adopt::End),
        ]);
        next.attach("web", "u", "eth0");
        assert_eq!(listed(&next), listed(&former));
    }

    #[test]
    fn a_list_that_lacks_held_addresses_is_reported() {
        let left_out = |used: u64| {
            let entry = json!({"ipAddress": "10.0.0.2", "owner": {"name": "vm"}});
            let usage = json!({"total": 20, "used": used});
            let status = json!({"ipAddresses": [entry], "usage": usage, "holdfast": {"cluster": "c", "index": 5}});
            let (_, live) =
                IpPools::reduce_for_cache(json!({"metadata": {"name": "p"}, "status": status}))
                    .expect("is kept");
            let cache = Cache::default();
            cache.apply(Key::cluster(Kind::IpPool, "p".into()), Arc::new(live));
            let ledger = TermLedger::new(AnyLedger::new(InMemory::new()), 1, "former");
            Claims {
                ledger: &ledger,
                cache: &cache,
                mode: Mode::Standalone,
            }
            .collect_from_pools()
            .left_out
        };
        assert_eq!(left_out(1), []);
        let [(pool, why)] = &left_out(8)[..] else {
            panic!("one is expected")
        };
        assert!(
            *pool == Key::cluster(Kind::IpPool, "p".into())
                && why.contains("lacks 7 allocated addresses"),
            "{why}"
        );
    }
}
