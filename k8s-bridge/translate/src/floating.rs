//! Reads the requests for floating IPs of StatefulSets and Pods.

use std::net::IpAddr;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Kind, Namespace, Object, ObjectMeta, Pod, StatefulSet};
use holdfast_statemachine::command::{PodOwner, ReservationId, ReserveSpec};
use holdfast_statemachine::floating::Float;
use holdfast_statemachine::{Family, Name, address, pool_spec};

use super::annotations::{self, FIRST_FLOATING_IPS, FLOATING_POOLS, Fault};
use super::identity::{check_identity, is_gone};
use super::lookup::ObjectLookup;
use super::ordinal::{find_ordinal, find_ordinal_of_orphan};
use super::uid::uid;
use super::validation::Diagnostics;
use super::{namespace, pool};

pub(super) fn parse_pools(value: &str) -> Result<Vec<Name>, Fault> {
    annotations::pools(value).map_err(|fault| Fault {
        allowed: fault.allowed.replace("IPPools", "ExternalIPPools"),
        ..fault
    })
}

/// Whether a Pod asks for floating IPs, validly or not.
pub fn is_requested(pod: &Pod) -> bool {
    let pools = pod.metadata.annotations.get(FLOATING_POOLS);
    pools.is_some_and(|list| annotations::split_list(list).next().is_some())
        && !pod.spec.host_network
        && !is_gone(pod)
}

/// The pools that a Pod names for its floating IPs. It names none if the list is invalid.
#[doc(hidden)]
pub fn list_requested_pools(pod: &Pod) -> Vec<Name> {
    let listed = pod.metadata.annotations.get(FLOATING_POOLS);
    listed
        .and_then(|list| parse_pools(list).ok())
        .unwrap_or_default()
}

/// The part of a Pod's command that says where it runs.
pub fn locate_pod(pod: &Pod) -> Float {
    let mut float = Float {
        pod: PodOwner {
            namespace: pod.metadata.namespace(),
            name: pod.metadata.name.clone(),
            uid: uid(Kind::Pod, &pod.metadata),
            ..PodOwner::default()
        },
        node: pod.spec.node_name.clone().filter(|node| !node.is_empty()),
        ..Float::default()
    };

    if !pod.status.needs_sandbox {
        let listed = pod.status.pod_ips.iter();
        float.pod_ips = listed
            .filter_map(|item| address::parse(&item.ip).ok())
            .collect();
        float.sandbox.clone_from(&pod.status.sandbox_changed_at);
    }
    float
}

/// The command for a Pod. It names no pool if the Pod asks for none.
pub fn translate_pod(
    pod: &Pod,
    object: &Object,
    within: Option<&Namespace>,
    lookup: &dyn ObjectLookup,
) -> Result<Float, Vec<FieldProblem>> {
    let metadata = &pod.metadata;
    let all = &metadata.annotations;
    let mut diagnostics = Diagnostics::new(object.reference());
    let ordinal = find_ordinal(metadata).or_else(|| find_ordinal_of_orphan(metadata, lookup));

    let mut float = locate_pod(pod);
    float.pools = diagnostics
        .parse_or_last_accepted("metadata", all, FLOATING_POOLS, parse_pools, None)
        .unwrap_or_default();

    let namespace = metadata.namespace();
    float.pod.namespace_labels = namespace::labels(&namespace, within);
    float.pod.ordinal = ordinal.map(|(name, ordinal)| {
        (
            ReservationId::for_stateful_set(namespace, name).for_floating_ips(),
            ordinal,
        )
    });

    let has_other_pools = within
        .iter()
        .map(|namespace| &namespace.metadata.annotations)
        .chain([all])
        .any(|map| map.contains_key(annotations::POOLS))
        || holdfast_k8s_objects::network::selects_networks(all);
    let select_floating = |fixed: Option<Vec<IpAddr>>| {
        take_fixed(
            &mut fixed.unwrap_or_default(),
            &float.pools,
            |_| !has_other_pools,
            lookup,
        )
    };

    if let Some((id, ordinal)) = &float.pod.ordinal {
        // The StatefulSet reports an invalid list, and keeps the last accepted one.
        let fixed = all
            .get(annotations::FIXED)
            .and_then(|list| annotations::fixed(list).ok());
        float.addresses =
            select_for_ordinal(&select_floating(fixed), metadata, id, *ordinal, lookup);
    } else {
        let fixed = diagnostics.parse_or_last_accepted(
            "metadata",
            all,
            annotations::FIXED,
            annotations::fixed,
            None,
        );
        float.addresses = select_floating(fixed);
        check_one_of_each_family(&float.addresses, metadata, &mut diagnostics);
        float.identity = check_identity(pod, &mut diagnostics);
    }
    diagnostics.finish(Vec::new()).map(|_| float)
}

fn check_one_of_each_family(fixed: &[IpAddr], pod: &ObjectMeta, diagnostics: &mut Diagnostics) {
    if merge_by_family(fixed, &[]).len() < fixed.len() {
        diagnostics.reject_field(
            annotations::field_path("metadata", annotations::FIXED),
            &pod.annotations[annotations::FIXED],
            "one IP of each family, because only a StatefulSet gives each Pod one IP of a list; for a \
             Deployment, remove the annotation, name a pool of just these IPs, and set maxSurge: 0",
        );
    }
}

/// An ordinal's address of each family, from a list of those of all ordinals.
fn select_for_ordinal(
    fixed: &[IpAddr],
    pod: &ObjectMeta,
    id: &ReservationId,
    ordinal: u32,
    lookup: &dyn ObjectLookup,
) -> Vec<IpAddr> {
    let (start, is_own_list) = match lookup.object(&Key::owner_of(id)) {
        Some(Object::StatefulSet(set)) => {
            let template = &set.spec.template.metadata.annotations;
            let differs =
                template.get(annotations::FIXED) != pod.annotations.get(annotations::FIXED);
            (set.spec.ordinals.start, differs)
        }
        _ => (0, false),
    };

    let select = |family| {
        let mut of_family = fixed.iter().filter(|ip| Family::of(**ip) == family);
        // Whoever annotates one Pod lists only that Pod's address.
        if is_own_list && of_family.clone().count() == 1 {
            return of_family.next().copied();
        }
        of_family.nth(ordinal.checked_sub(start)? as usize).copied()
    };
    Family::ALL.into_iter().filter_map(select).collect()
}

/// One address of each family, IPv4 first: that of `preferred`, or else that of `others`.
pub fn merge_by_family(preferred: &[IpAddr], others: &[IpAddr]) -> Vec<IpAddr> {
    let all = preferred.iter().chain(others).copied();
    let choose = |family| all.clone().find(|ip| Family::of(*ip) == family);
    Family::ALL.into_iter().filter_map(choose).collect()
}

/// The value of `holdfast.dev/floating-ips`. `None` without any address.
pub fn format_ips(addresses: &[IpAddr]) -> Option<String> {
    let listed: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
    (!listed.is_empty()).then(|| listed.join(","))
}

/// The value of `holdfast.dev/first-floating-ips` for a Pod that holds these addresses now.
pub fn format_first_ips(pod: &Pod, held: &[IpAddr]) -> Option<String> {
    let list = format_ips(&merge_by_family(held, &read_first_ips(pod)))?;
    Some(format!("{}={list}", uid(Kind::Pod, &pod.metadata)))
}

/// The floating IPs that a Pod has ever had. A copied or restored Pod has another UID, and so none.
pub fn read_first_ips(pod: &Pod) -> Vec<IpAddr> {
    let written = pod.metadata.annotations.get(FIRST_FLOATING_IPS);
    written
        .and_then(|value| value.rsplit_once('='))
        .filter(|(owner, _)| uid(Kind::Pod, &pod.metadata) == *owner)
        .and_then(|(_, list)| annotations::fixed(list).ok())
        .unwrap_or_default()
}

/// The pools of a StatefulSet's floating reservation.
pub(super) fn parse_template(
    set: &StatefulSet,
    accepted: Option<&ReserveSpec>,
    diagnostics: &mut Diagnostics,
) -> Vec<Name> {
    let at = "spec.template.metadata";
    let template = &set.spec.template;
    let accepted = accepted.map(|spec| spec.pools.clone());
    let pools = diagnostics.parse_or_last_accepted(
        at,
        &template.metadata.annotations,
        FLOATING_POOLS,
        parse_pools,
        accepted,
    );

    if pools.is_some() && template.spec.host_network {
        let field = annotations::field_path(at, FLOATING_POOLS);
        diagnostics.warn(
            EventReason::AnnotationIgnored,
            format!("{field} has no effect with hostNetwork"),
        );
        return Vec::new();
    }
    pools.unwrap_or_default()
}

/// Takes the floating IPs out of a StatefulSet's fixed addresses. Returns them with their pools.
pub(super) fn split_request(
    pools: Vec<Name>,
    fixed: &mut Vec<IpAddr>,
    has_no_other_pools: bool,
    accepted: Option<&ReserveSpec>,
    lookup: &dyn ObjectLookup,
) -> Option<(Vec<Name>, Vec<IpAddr>)> {
    let is_missing = |name: &Name| {
        lookup
            .object(&Key::cluster(Kind::ExternalIpPool, name.clone()))
            .is_none()
    };
    if !has_no_other_pools && !fixed.is_empty() && pools.iter().any(is_missing) {
        // Only the pool's ranges can tell, and a Pod would keep an IP that a wrong guess gives it.
        let accepted = accepted?;
        fixed.retain(|address| !accepted.fixed.contains(address));
        return Some((accepted.pools.clone(), accepted.fixed.clone()));
    }

    let is_known = |address: IpAddr| {
        has_no_other_pools || accepted.is_some_and(|spec| spec.fixed.contains(&address))
    };
    let floating = take_fixed(fixed, &pools, is_known, lookup);
    (!pools.is_empty()).then_some((pools, floating))
}

/// Removes the floating IPs from a Pod's fixed addresses, because no interface may get them.
pub(super) fn drop_from_fixed(
    fixed: &mut Vec<IpAddr>,
    pod: &ObjectMeta,
    lookup: &dyn ObjectLookup,
) {
    let listed = pod.annotations.get(FLOATING_POOLS);
    if let Some(pools) = listed.and_then(|list| parse_pools(list).ok()) {
        take_fixed(fixed, &pools, |_| false, lookup);
    }
}

/// Removes the fixed addresses that are meant as floating IPs: those that these pools contain,
/// and those that the caller knows to be.
fn take_fixed(
    fixed: &mut Vec<IpAddr>,
    pools: &[Name],
    is_known: impl Fn(IpAddr) -> bool,
    lookup: &dyn ObjectLookup,
) -> Vec<IpAddr> {
    let list_ranges = |name: &Name| {
        let object = lookup.object(&Key::cluster(Kind::ExternalIpPool, name.clone()))?;
        let Object::ExternalIpPool(written) = &object else {
            return None;
        };
        pool_spec::usable(&pool::translate_external_ip_pool(
            written,
            &mut Diagnostics::new(object.reference()),
        ))
        .ok()
    };
    let ranges: Vec<_> = pools.iter().filter_map(list_ranges).flatten().collect();

    let is_floating = |address: &mut IpAddr| {
        (is_known(*address) && !pools.is_empty())
            || ranges.iter().any(|range| range.contains(*address))
    };
    fixed.extract_if(.., is_floating).collect()
}
