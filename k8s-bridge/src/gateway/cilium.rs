//! Decides which Egress of the ledger holds the IP of a Cilium policy, and which gateway the policy should have. Pure.
//!
//! Such an Egress selects no Pod, so the agents only host its IP. It is named after the first policy that requested the
//! IP, and stays for as long as any policy requests or names it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::cilium::EGRESS_PREFIX;
use holdfast_k8s_objects::opaque_fields::OpaqueFields;
use holdfast_k8s_objects::{CiliumPolicy, Object};
use holdfast_k8s_status::{Realisations, Realised};
use holdfast_k8s_translate::{CiliumRequest, is_managed_policy, parse_cilium_request};
use holdfast_statemachine::command::{DeleteEgress, EgressItem, PutEgress};
use holdfast_statemachine::row::{EgressRow, Holder};
use holdfast_statemachine::{Ledger, Name, PoolId, PoolKind, Source, pool_spec};
use serde_json::{Value, json};

/// Cilium selects Nodes only by labels.
const HOSTNAME: &str = "kubernetes.io/hostname";

/// A Node that no selector can single out.
#[derive(Debug, thiserror::Error)]
#[error("Node {0} hosts the egress IP, but needs a unique label {HOSTNAME}; until then the policy selects no Node")]
pub struct AmbiguousNode(Name);

pub fn as_policy(live: &Live) -> Option<&CiliumPolicy> {
    if let Ok(Object::CiliumPolicy(policy)) = &live.object { Some(policy) } else { None }
}

/// A selector that contradicts itself. Cilium drops the traffic of a policy without a gateway.
fn select_no_node() -> Value {
    let requirement = |operator| json!({"key": HOSTNAME, "operator": operator});
    json!({"matchExpressions": [requirement("Exists"), requirement("DoesNotExist")]})
}

fn select_node(ledger: &Ledger, node: &Name) -> Result<Value, AmbiguousNode> {
    let nodes = ledger.tables().nodes();
    let hostname = nodes.get(node).and_then(|row| row.labels.get(HOSTNAME));
    let is_unique =
        |hostname: &&Name| nodes.values().filter(|row| row.labels.get(HOSTNAME) == Some(hostname)).count() == 1;
    let hostname = hostname.filter(is_unique).ok_or_else(|| AmbiguousNode(node.clone()))?;
    Ok(json!({"matchLabels": {HOSTNAME: hostname}}))
}

/// The Node that a policy selects by its hostname.
pub fn find_selected_node(ledger: &Ledger, policy: &CiliumPolicy) -> Option<Name> {
    let hostname = policy.spec.egress_gateway.node_selector["matchLabels"][HOSTNAME].as_str()?;
    let mut nodes = ledger.tables().nodes().iter();
    nodes.find(|(_, row)| row.labels.get(HOSTNAME).is_some_and(|it| it == hostname)).map(|(name, _)| name.clone())
}

/// The Egresses of policies whose names start with `prefix`.
fn list_egresses<'a>(ledger: &'a Ledger, prefix: &str) -> impl Iterator<Item = (&'a Name, &'a EgressRow)> + use<'a> {
    let first = Name::from(format!("{EGRESS_PREFIX}{prefix}"));
    let rows = ledger.tables().egresses().range(first.clone()..).take_while(move |(name, _)| name.starts_with(&*first));
    rows.filter(|(_, row)| row.source == Source::Kubernetes)
}

/// The pool and the IP that a policy should have. Without a choice by annotation, it keeps the IP that it names, if that
/// is in the pool. With an invalid annotation it keeps that one whatever the pool.
fn resolve_request(ledger: &Ledger, policy: &CiliumPolicy) -> Option<CiliumRequest> {
    let named = policy.spec.egress_gateway.address();
    match parse_cilium_request(policy) {
        Ok(request) => request.map(|CiliumRequest { pool, address }| {
            let row = ledger.tables().pools().get(&PoolId { kind: PoolKind::ExternalIpPool, name: pool.clone() });
            // The pool may be a moment behind the policy.
            let is_in_pool = |named: &IpAddr| {
                row.is_none_or(|row| {
                    pool_spec::usable(&row.wanted).is_ok_and(|all| all.iter().any(|it| it.contains(*named)))
                })
            };
            CiliumRequest { pool, address: address.or(named.filter(is_in_pool)) }
        }),
        Err(_) if is_managed_policy(policy) => {
            let grant = ledger.tables().grants().get(&named?)?;
            let is_ours = matches!(&grant.holder, Holder::Egress { name } if name.starts_with(EGRESS_PREFIX));
            is_ours.then_some(CiliumRequest { pool: grant.pool.name, address: named })
        }
        Err(_) => None,
    }
}

/// The Egress that holds a policy's IP, or waits for it.
fn find_egress<'a>(
    ledger: &'a Ledger,
    policy: &CiliumPolicy,
    request: &CiliumRequest,
) -> Option<(&'a Name, &'a EgressRow)> {
    let mut candidates = list_egresses(ledger, if request.address.is_some() { "" } else { &policy.metadata.name });
    candidates.find(|(_, row)| {
        let Some(item) = row.items.first().filter(|item| item.pool.as_ref() == Some(&request.pool)) else {
            return false;
        };
        match request.address {
            Some(address) => item.granted().or(item.asked) == Some(address),
            None => {
                policy.metadata.uid.as_ref() == Some(&row.uid) && (item.granted().is_some() || item.asked.is_none())
            }
        }
    })
}

/// The Egress of each policy that requests an IP, whether or not the ledger has it yet. Each is listed once.
pub fn plan_egresses<'a>(ledger: &Ledger, policies: &[&'a CiliumPolicy]) -> Vec<(&'a CiliumPolicy, PutEgress)> {
    let (mut planned, mut names, mut requested) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for policy in policies {
        let Some(request) = resolve_request(ledger, policy) else { continue };
        if request.address.is_some_and(|address| !requested.insert((request.pool.clone(), address))) {
            continue;
        }
        let (name, uid) = find_egress(ledger, policy, &request).map_or_else(
            || (choose_name(ledger, policy), policy.metadata.uid.clone().unwrap_or_default()),
            |(name, row)| (name.clone(), row.uid.clone()),
        );
        if names.insert(name.clone()) {
            let items = vec![EgressItem { pool: Some(request.pool), address: request.address }];
            let created = policy.metadata.creation_timestamp.map(jiff::Timestamp::as_second);
            let rest = OpaqueFields::default().to_text();
            planned.push((*policy, PutEgress { name, uid, created, plural: false, items, rest }));
        }
    }
    planned
}

/// An Egress of the policy's name may still hold an IP that the policy is leaving.
fn choose_name(ledger: &Ledger, policy: &CiliumPolicy) -> Name {
    let plain = format!("{EGRESS_PREFIX}{}", policy.metadata.name);
    let mut name = Name::from(plain.as_str());
    for number in 2.. {
        if !ledger.tables().egresses().contains_key(&name) {
            break;
        }
        name = format!("{plain}:{number}").into();
    }
    name
}

/// The Egresses that are not planned, and whose IP no policy names. `policies` must be all of the cluster's.
pub fn find_unused_egresses(ledger: &Ledger, policies: &[&CiliumPolicy], planned: &[PutEgress]) -> Vec<DeleteEgress> {
    let named: BTreeSet<IpAddr> = policies.iter().flat_map(|policy| policy.named_addresses()).collect();
    let planned: BTreeSet<&Name> = planned.iter().map(|put| &put.name).collect();
    let unused = list_egresses(ledger, "").filter(|(name, row)| {
        !planned.contains(name) && !row.items.iter().filter_map(|item| item.granted()).any(|it| named.contains(&it))
    });
    unused.map(|(name, row)| DeleteEgress { name: name.clone(), uid: row.uid.clone() }).collect()
}

/// The `spec.egressGateway` to apply to a policy. `None` if it needs no write.
///
/// `realised` looks up the agents' reports of an Egress. It returns `None` until this leader has any.
pub fn compute_gateway_update(
    ledger: &Ledger,
    live: &Live,
    realised: impl Fn(&Name) -> Option<Realisations>,
) -> (Option<Value>, Option<AmbiguousNode>) {
    let Some(policy) = as_policy(live) else { return (None, None) };
    let Some(request) = resolve_request(ledger, policy) else { return (withdraw_gateway(live, policy), None) };
    let mut hosted = None;
    if let Some((egress, row)) = find_egress(ledger, policy, &request) {
        let Some(states) = realised(egress) else { return (None, None) };
        hosted =
            row.items.first().and_then(|item| item.granted()).and_then(|address| match &states.get(&address)?.state {
                Realised::On(node) | Realised::Impaired(node, _) => {
                    Some(select_node(ledger, node).map(|it| (it, address)))
                }
                Realised::Unplaced | Realised::Pending(_) | Realised::Blocked(_) => None,
            });
    }
    let now = &policy.spec.egress_gateway;
    // Cilium does not notice an address that appears later, so a policy gets a new IP only with its Node.
    let ((selector, address), error) = match hosted {
        Some(Ok((selector, address))) => ((selector, Some(address)), None),
        other => ((select_no_node(), now.address()), other.and_then(Result::err)),
    };
    let is_current = selector == now.node_selector && address == now.address();
    let mut gateway = json!({"nodeSelector": selector});
    if let Some(address) = address {
        gateway["egressIP"] = json!(address);
    }
    ((!is_current).then_some(gateway), error)
}

/// Takes back our fields from a policy that requests no IP. The CRD requires a selector, and without an IP Cilium would
/// send from the Node's own, so a selector that is still ours selects no Node.
fn withdraw_gateway(live: &Live, policy: &CiliumPolicy) -> Option<Value> {
    let is_ours = |field| live.managers.iter().any(|it| it.is_holdfast() && it.owns(&["spec", "egressGateway", field]));
    let selects_node = is_ours("nodeSelector") && policy.spec.egress_gateway.node_selector != select_no_node();
    let gateway = if is_ours("nodeSelector") { json!({"nodeSelector": select_no_node()}) } else { json!({}) };
    (is_ours("egressIP") || selects_node).then_some(gateway)
}
