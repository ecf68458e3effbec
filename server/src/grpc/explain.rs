//! `holdfast explain`: what an object or address holds, what it is waiting for, and why.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_statemachine::address::{self, BadAddress};
use holdfast_statemachine::command::{ObjectId, ReservationId};
use holdfast_statemachine::row::{EgressRow, Holder};
use holdfast_statemachine::session::{Life, Liveness};
use holdfast_statemachine::{Ledger, Mode, Name, PoolId, PoolKind, Store};

use super::batches::visit_grants_in_batches;
use super::explain_address::{
    describe_floating_ips, describe_placement, describe_users, describe_wait, explain_address,
    new_explanation, node_eligibility,
};
use super::views;
use crate::wire::words::counted;
use crate::wire::{self, Invalid, Wire};

/// The maximum number of addresses listed for a named owner.
const ADDRESSES_MAX: usize = 1_000;
/// The maximum number of waiters, holders or blocks named in one text.
const NAMED_MAX: usize = 10;

/// The name to explain, and its kind, which may be empty.
#[derive(Debug)]
pub struct ExplainQuery {
    what: String,
    kind: String,
}

impl ExplainQuery {
    pub fn new(what: String, kind: String) -> Result<ExplainQuery, Invalid> {
        let kinds = [
            "",
            "Address",
            "Pool",
            "IPPool",
            "ExternalIPPool",
            "StatefulSet",
            "IPAMClaim",
            "Pod",
            "Egress",
            "Node",
            "Owner",
        ];
        if !kinds.contains(&kind.as_str()) {
            return Err(Invalid::new("kind", kind, kinds[1..].join(", ")));
        }
        if kind == "Address" {
            wire::address("what", &what)?;
        }
        Ok(ExplainQuery { what, kind })
    }

    /// Rejects a malformed address, and says how to write it. A name may look like one, so call
    /// this only if nothing was found.
    pub fn check_address(&self) -> Result<(), Invalid> {
        match address::parse(&self.what) {
            Err(bad) if self.matches_kind("Address") && bad != BadAddress::NoAddress => {
                Err(Invalid::new("what", &self.what, bad.to_string()))
            }
            _ => Ok(()),
        }
    }

    fn matches_kind(&self, kind: &str) -> bool {
        self.kind.is_empty()
            || self.kind == kind
            || (self.kind == "Pool" && kind.ends_with("IPPool"))
    }

    /// Explains everything that has this name.
    pub fn find_explanations(&self, ledger: &Ledger) -> Vec<v1::Explanation> {
        let mut found = Vec::new();
        if self.matches_kind("Address")
            && let Ok(address) = address::parse(&self.what)
        {
            found.push(explain_address(ledger, address));
        }

        let name = Name::from(self.what.as_str());
        for kind in [PoolKind::IpPool, PoolKind::ExternalIpPool] {
            if self.matches_kind(&kind.to_message()) {
                found.extend(explain_pool(
                    ledger,
                    &PoolId {
                        kind,
                        name: name.clone(),
                    },
                ));
            }
        }

        for id in self.candidate_ids(ledger) {
            if self.matches_kind("StatefulSet") {
                found.extend(
                    ledger
                        .reservations_of(&id)
                        .iter()
                        .filter_map(|id| explain_reservation(ledger, id)),
                );
            }
            if self.matches_kind("IPAMClaim") {
                found.extend(explain_reservation(
                    ledger,
                    &ReservationId::for_claim(&id.namespace, id.encoded_name()),
                ));
            }
            if self.matches_kind("Pod") {
                found.extend(
                    explain_pod(ledger, &id.namespace, id.encoded_name())
                        .or_else(|| explain_claim_user(ledger, &id.namespace, id.encoded_name())),
                );
            }
        }

        if self.matches_kind("Egress")
            && let Some(row) = ledger.tables().egresses().get(&name)
        {
            found.extend(explain_egress(ledger, &name, row));
        }
        if self.matches_kind("Node") {
            found.extend(explain_node(ledger, &name));
        }
        if self.matches_kind("Owner") {
            found.extend(explain_owner(ledger, &name));
        }
        found
    }

    /// Explains the Pods that have addresses from Antrea outside any reservation. Those have no
    /// index, so this scans all grants: call it only if nothing else was found.
    pub fn explain_antrea_pods(&self, store: &Store) -> Vec<v1::Explanation> {
        let mode = store.read(|ledger| ledger.tables().adoption().map(|row| row.mode));
        if mode != Some(Mode::Antrea) || !self.matches_kind("Pod") {
            return Vec::new();
        }

        let mut pods: BTreeMap<String, Vec<v1::HeldAddress>> = BTreeMap::new();
        visit_grants_in_batches(store, |ledger, address, row| {
            if let Holder::Observed { owner } = &row.holder
                && let Some(pod) = owner.strip_prefix("Pod ")
                && (pod == self.what
                    || pod
                        .split_once('/')
                        .is_some_and(|(_, name)| name == self.what))
            {
                pods.entry(pod.to_owned())
                    .or_default()
                    .push(views::encode_held_address(ledger, address, row));
            }
        });

        let one = |(pod, addresses): (String, Vec<v1::HeldAddress>)| {
            let text = format!("has {}, allocated by Antrea", format_addresses(&addresses));
            v1::Explanation {
                addresses,
                ..new_explanation("Pod", &pod, text)
            }
        };
        pods.into_iter().map(one).collect()
    }

    /// `NAMESPACE/NAME` names one object. `NAME` alone is looked up in `default` and in every
    /// namespace that has a reservation or a Pod with an address.
    fn candidate_ids(&self, ledger: &Ledger) -> Vec<ReservationId> {
        let id = |namespace: &str, name: &str| ReservationId::from_encoded(namespace, name);
        if let Some((namespace, name)) = self.what.split_once('/') {
            return vec![id(namespace, name)];
        }
        let of_pods = ledger.namespaces_of_pods();
        let mut namespaces: BTreeSet<&str> = ledger
            .tables()
            .reservations()
            .keys()
            .map(|id| &*id.namespace)
            .collect();
        namespaces.extend(of_pods.iter().map(|namespace| &**namespace));
        namespaces.insert("default");
        namespaces
            .into_iter()
            .map(|namespace| id(namespace, &self.what))
            .collect()
    }
}

fn explain_pool(ledger: &Ledger, id: &PoolId) -> Option<v1::Explanation> {
    let shown = views::encode_pool(ledger, id)?;

    let tables = ledger.tables();
    let waits_for_it = |set: &&ReservationId| {
        tables
            .reservations()
            .get(*set)
            .is_some_and(|row| row.waiting.is_some())
    };
    let sets = ledger
        .naming(id)
        .filter(waits_for_it)
        .map(ReservationId::describe_owner);
    let egresses = ledger.list_waiting_egresses(id).into_iter();
    let mut waiters: Vec<String> = sets
        .chain(egresses.map(|name| format!("Egress {name}")))
        .collect();
    let more = waiters.len().saturating_sub(NAMED_MAX);
    waiters.truncate(NAMED_MAX);

    let mut text = match &shown.waiting {
        None => format!("is {}", shown.state),
        wait => describe_wait(wait.as_ref()),
    };
    if !waiters.is_empty() {
        let verb = if waiters.len() + more == 1 {
            "is waiting for it"
        } else {
            "are waiting for it"
        };
        let more = if more > 0 {
            format!(" and {more} more")
        } else {
            String::new()
        };
        text = format!("{text}; {}{more} {verb}", waiters.join(", "));
    }

    if !shown.namespaces.is_empty() {
        text = format!(
            "{text}; it is restricted to Namespaces that match {}",
            shown.namespaces
        );
    }
    if let Some(quota) = shown.quota {
        text = format!(
            "{text}; each Namespace may have {}{}",
            counted(quota, "address", "addresses"),
            format_top_namespaces(ledger, id)
        );
    }
    let (held, more) = list_retired_holders(ledger, id, shown.retired_held);
    if !held.is_empty() {
        text = format!("{text}; still allocated: {}{more}", held.join(", "));
    }

    Some(v1::Explanation {
        pools: vec![shown],
        ..new_explanation(&id.kind.to_message(), &id.name, text)
    })
}

/// Lists the Namespaces that hold the most addresses of a pool: ` (top Namespaces: shop 8, web 3)`.
fn format_top_namespaces(ledger: &Ledger, id: &PoolId) -> String {
    let mut shares: Vec<(&Name, u64)> = ledger.held_by_namespaces(id).collect();
    shares.sort_by_key(|(_, held)| std::cmp::Reverse(*held));
    let named: Vec<String> = shares
        .iter()
        .take(NAMED_MAX)
        .map(|(name, held)| format!("{name} {held}"))
        .collect();
    if named.is_empty() {
        String::new()
    } else {
        format!(" (top Namespaces: {})", named.join(", "))
    }
}

/// Lists the holders in a pool's retired ranges, as `10.0.0.7 to vm`, and says how many more there
/// are.
fn list_retired_holders(ledger: &Ledger, id: &PoolId, total: u64) -> (Vec<String>, String) {
    let tables = ledger.tables();
    let ranges = tables
        .retired()
        .get(id)
        .into_iter()
        .flat_map(|row| &row.ranges);
    let grants = ranges.flat_map(|range| tables.grants().range(range.first()..=range.last()));
    let grants = grants.filter(|(_, row)| row.pool == *id).take(NAMED_MAX);
    let held: Vec<String> = grants
        .map(|(address, row)| format!("{address} to {}", row.holder))
        .collect();
    let more = total.saturating_sub(held.len() as u64);
    (
        held,
        if more > 0 {
            format!(" and {more} more")
        } else {
            String::new()
        },
    )
}

fn explain_reservation(ledger: &Ledger, id: &ReservationId) -> Option<v1::Explanation> {
    let row = ledger.tables().reservations().get(id)?;
    let shown = views::encode_reservation(ledger, id, row);
    let named = shown.pools.iter().map(|name| PoolId {
        kind: id.pool_kind(),
        name: name.as_str().into(),
    });
    let pools = named
        .filter_map(|id| views::encode_pool(ledger, &id))
        .collect();
    let former = ledger.holdings(id).iter().filter(|it| it.former).count();
    let mut text = format!(
        "is {}: it has {}",
        shown.phase,
        format_blocks(&shown, u32::try_from(former).unwrap_or(u32::MAX))
    );
    if row.spec.is_some() {
        text = format!("{text}; it {}", describe_wait(shown.waiting.as_ref()));
    }
    for (state, ordinals) in views::count_by_retention(ledger, id, row)
        .iter()
        .take(NAMED_MAX)
    {
        text = format!(
            "{text}; {} {state}",
            counted(*ordinals, "ordinal is", "ordinals are")
        );
    }
    let users = id
        .claim_name()
        .and_then(|_| describe_users(ledger, *ledger.claim_addresses(id).first()?));
    text.extend(users.map(|users| format!("; {users}")));
    let (kind, name) = id.owner_kind_and_name();
    Some(v1::Explanation {
        pools,
        ..new_explanation(kind, &name, text)
    })
}

/// Explains a Pod that has only the addresses of IPAMClaims.
fn explain_claim_user(ledger: &Ledger, namespace: &Name, name: &Name) -> Option<v1::Explanation> {
    let claims = ledger
        .tables()
        .reservations()
        .range(ReservationId::for_claim(namespace, "")..)
        .map(|(id, _)| id);
    let claims = claims.take_while(|id| id.namespace == *namespace && id.claim_name().is_some());
    let is_used = |address: &IpAddr| {
        ledger
            .attachments_of(*address)
            .any(|(_, row)| row.pod.name == *name)
    };
    let used = claims
        .map(|id| (id, ledger.claim_addresses(id)))
        .filter(|(_, addresses)| addresses.iter().any(is_used));
    let (claims, addresses): (Vec<String>, Vec<_>) = used
        .map(|(id, addresses)| (id.describe_owner(), addresses))
        .unzip();
    let addresses = views::encode_held_addresses(ledger, addresses.concat());
    let text = format!(
        "uses {} of {}",
        format_addresses(&addresses),
        claims.join(" and ")
    );
    (!claims.is_empty()).then(|| v1::Explanation {
        addresses,
        ..new_explanation("Pod", &format_args!("{namespace}/{name}"), text)
    })
}

/// `4 addresses (10.0.0.10-13) and 1 previous address`. Blocks exclude the previous addresses.
fn format_blocks(shown: &v1::Reservation, former: u32) -> String {
    let blocks: Vec<&str> = shown
        .blocks
        .iter()
        .map(|block| block.text.as_str())
        .take(NAMED_MAX)
        .collect();
    let more = match shown.block_count as usize - blocks.len() {
        0 => String::new(),
        more => format!(" and {}", counted(more as u64, "more block", "more blocks")),
    };
    let current = shown.addresses.saturating_sub(former);
    let current = match current {
        0 => "no address".to_owned(),
        current => format!(
            "{} ({}{more})",
            counted(current, "address", "addresses"),
            blocks.join(", ")
        ),
    };
    if former == 0 {
        current
    } else {
        format!(
            "{current} and {}",
            counted(former, "previous address", "previous addresses")
        )
    }
}

fn explain_pod(ledger: &Ledger, namespace: &Name, name: &Name) -> Option<v1::Explanation> {
    let (_, uid) = ledger.recorded(&ObjectId::Pod(namespace.clone(), name.clone()))?;
    let mut addresses: BTreeSet<_> = ledger
        .addresses_of_pod(namespace, name, &uid)
        .into_iter()
        .collect();
    // A bound Pod holds the addresses of its other interfaces itself.
    addresses.extend(ledger.granted_to_pod(namespace, name, &uid));
    let mut attachments = addresses
        .iter()
        .flat_map(|address| ledger.attachments_of(*address));
    let earlier = attachments
        .find(|(_, row)| row.pod.uid != uid)
        .map(|(id, _)| id.node.clone());
    drop(attachments);
    let addresses = views::encode_held_addresses(ledger, addresses);
    let bound = ledger
        .bound_to(namespace, name)
        .and_then(|(id, held)| Some((id, *held.keys().next()?)));
    let holds = format_addresses(&addresses);
    let mut text = match bound {
        Some((id, ordinal)) => {
            let row = ledger.tables().reservations().get(&id);
            let wait = row.and_then(|row| views::reservation_wait(ledger, &id, row));
            let wait = wait
                .map_or_default(|wait| format!("; the StatefulSet {}", describe_wait(Some(&wait))));
            let usage = earlier.map_or(format!("uses {holds}"), |node| {
                format!(
                    "cannot use {holds} until an earlier Pod's attachment on Node {node} ends; if that Node is dead, \
                     power it off and run `holdfast node fence {node}`"
                )
            });
            format!("is bound to ordinal {ordinal} of StatefulSet {id}, and {usage}{wait}")
        }
        None => format!("has {holds}"),
    };
    if let Some(pod) = ledger.tables().floating().get(&uid) {
        text.push_str(&describe_floating_ips(ledger, &pod.node, |ip| {
            *ip.uid == uid
        }));
    }

    Some(v1::Explanation {
        addresses,
        ..new_explanation("Pod", &format_args!("{namespace}/{name}"), text)
    })
}

/// `no address`, `10.0.0.7`, `10.0.0.7, fd00::7`.
fn format_addresses(addresses: &[v1::HeldAddress]) -> String {
    match addresses.len() {
        0 => "no address".to_owned(),
        1..=4 => addresses
            .iter()
            .map(|it| it.address.as_str())
            .collect::<Vec<_>>()
            .join(", "),
        many => counted(many as u64, "address", "addresses"),
    }
}

/// Returns `None` if the owner holds no address.
fn explain_owner(ledger: &Ledger, name: &Name) -> Option<v1::Explanation> {
    let addresses = views::encode_held_addresses(
        ledger,
        ledger
            .addresses_of_owner(name)
            .into_iter()
            .take(ADDRESSES_MAX),
    );
    let text = format!("has {}", format_addresses(&addresses));
    (!addresses.is_empty()).then(|| v1::Explanation {
        addresses,
        ..new_explanation("Owner", name, text)
    })
}

/// One explanation for each address of an Egress.
fn explain_egress(ledger: &Ledger, name: &Name, row: &EgressRow) -> Vec<v1::Explanation> {
    let shown = views::encode_egress(ledger, name, row);
    let one = |(position, it): (usize, &v1::EgressAddress)| {
        let which = match &it.address {
            Some(address) => format!(", address {address},"),
            None if row.items.len() > 1 => format!(", item {position},"),
            None => String::new(),
        };
        let pool = it.pool.as_ref().map(|pool| PoolId {
            kind: PoolKind::ExternalIpPool,
            name: pool.as_str().into(),
        });
        v1::Explanation {
            text: format!("Egress {name}{which} {}", describe_placement(ledger, it)),
            pools: pool
                .and_then(|id| views::encode_pool(ledger, &id))
                .into_iter()
                .collect(),
            nodes: row.items[position]
                .granted()
                .map_or_default(|address| node_eligibility(ledger, address)),
            ..new_explanation("Egress", name, "")
        }
    };
    shown.addresses.iter().enumerate().map(one).collect()
}

fn explain_node(ledger: &Ledger, name: &Name) -> Option<v1::Explanation> {
    let shown = views::encode_node(ledger, name, ledger.tables().nodes().get(name)?);
    let addresses = views::encode_held_addresses(ledger, ledger.egress_ips_on(name));
    let takes = match (shown.drained, ledger.tables().life(name)?) {
        (true, _) => "; it gets no egress IPs while it is drained",
        (_, Life::NotReady) => "; it gets no egress IPs while it is not ready",
        (_, Life::Away | Life::NoAgent) => {
            "; it gets no egress IPs while its agent has no active session"
        }
        _ if shown.carried >= shown.capacity => "; it is at capacity",
        _ => "",
    };
    let carries = if ledger.liveness() == Liveness::Kubelet {
        "hosts"
    } else {
        "is assigned"
    };
    let mut text = format!(
        "is {}, and {carries} {} of at most {} egress IPs{takes}",
        shown.state, shown.carried, shown.capacity
    );
    if shown.agent {
        let attachments = ledger.tables().attachments_on(name).count() as u64;
        text = format!(
            "{text}; it has an agent and {}",
            counted(attachments, "attachment", "attachments")
        );
    }
    text.push_str(&describe_floating_ips(ledger, name, |_| true));

    Some(v1::Explanation {
        addresses,
        ..new_explanation("Node", name, text)
    })
}
