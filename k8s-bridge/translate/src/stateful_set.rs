//! Translates a StatefulSet into reservation commands.

use std::net::IpAddr;

use holdfast_k8s_objects::network::selects_networks;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Kind, Namespace, Object, ObjectMeta, StatefulSet};
use holdfast_statemachine::command::{
    Contiguity, Labels, ReleaseReservation, ReservationId, Reserve, ReserveSpec, Retention,
};
use holdfast_statemachine::{Action, Name};

use super::accepted::Accepted;
use super::lookup::ObjectLookup;
use super::networks::Layout;
use super::uid::uid;
use super::validation::Diagnostics;
use super::{annotations, duration, floating, namespace};

/// The maximum number of replicas that the ledger reserves addresses for.
const REPLICAS_MAX: u32 = 1_000_000;
/// Ordinals are below this: Kubernetes counts them in an int32.
const ORDINALS_END: u64 = 1 << 31;

/// Builds a StatefulSet's reservation, and then the commands for its networks and floating IPs.
/// Without pools, or with `hostNetwork`, the first has no pools, which ends an earlier reservation.
pub(super) fn translate_stateful_set(
    set: &StatefulSet,
    within: Option<&Namespace>,
    accepted: &Accepted,
    lookup: &dyn ObjectLookup,
    diagnostics: &mut Diagnostics,
) -> Vec<Action> {
    let metadata = &set.metadata;
    let (pools, mut fixed) = requested_pools_and_addresses(set, within, accepted, diagnostics);
    let replicas = set.spec.replicas.unwrap_or(1);
    let start = set.spec.ordinals.start;
    check_ordinals(start, replicas, diagnostics);

    let own = &metadata.annotations;
    let headroom =
        diagnostics.parse_or_fallback(own, annotations::HEADROOM, annotations::headroom, None, "0");
    let required = Some(Contiguity::Required);
    let contiguity = diagnostics.parse_or_fallback(
        own,
        annotations::CONTIGUOUS,
        annotations::contiguous,
        required,
        "required",
    );
    let when_scaled = diagnostics.parse_or_fallback(
        own,
        annotations::WHEN_SCALED,
        annotations::when_scaled,
        None,
        "retain",
    );

    // A released address cannot be recovered, but one that is retained for too long can be
    // released.
    let longest = Some(Retention::After(duration::LONGEST));
    // Operators that create StatefulSets often pass annotations only to the Pod template.
    let (at, retaining) = if own.contains_key(annotations::WHEN_DELETED) {
        ("metadata", own)
    } else {
        let template = &set.spec.template.metadata;
        ("spec.template.metadata", &template.annotations)
    };
    let when_deleted = diagnostics.parse_or_fallback_at(
        at,
        retaining,
        annotations::WHEN_DELETED,
        annotations::when_deleted,
        longest,
        &duration::format(duration::LONGEST),
    );

    let reserve = |id: ReservationId, (pools, fixed): PoolsAndAddresses| Reserve {
        id,
        uid: uid(Kind::StatefulSet, metadata),
        spec: ReserveSpec {
            // Only pools look at the labels.
            namespace_labels: if pools.is_empty() {
                Labels::new()
            } else {
                namespace::labels(&metadata.namespace(), within)
            },
            start,
            replicas,
            pools,
            fixed,
            headroom: headroom.unwrap_or(0),
            contiguity: contiguity.unwrap_or(Contiguity::Preferred),
            when_scaled: when_scaled.unwrap_or(Retention::Retain),
            when_deleted: when_deleted.unwrap_or(Retention::Release),
            rolled_out: is_rolled_out(set),
        },
    };

    let layout = template_layout(set, &pools, lookup);
    layout.report_warnings(lookup, diagnostics);
    let id = stateful_set_id(metadata);

    let floating_id = id.for_floating_ips();
    let was_floating = accepted.networks.iter().find(|(of, _)| *of == floating_id);
    let floating_spec = was_floating.and_then(|(_, row)| row.spec.as_ref());
    let floating_pools = floating::parse_template(set, floating_spec, diagnostics);
    let has_no_others = pools.is_empty() && layout.networks.is_empty() && !layout.is_partial;
    let floating = floating::split_request(
        floating_pools,
        &mut fixed,
        has_no_others,
        floating_spec,
        lookup,
    );

    // Until the rollout ends, Pods are still created from a template that asks for floating IPs.
    let floating = match (floating, floating_spec) {
        (None, Some(spec)) if !is_rolled_out(set) => Some((spec.pools.clone(), spec.fixed.clone())),
        (floating, _) => floating,
    };

    let (own, mut networks) = split_by_network(&id, &layout, &fixed, accepted, lookup);
    networks.retain(|(of, _)| *of != floating_id);
    networks.extend(floating.map(|request| (floating_id, request)));
    let removed = accepted
        .networks
        .iter()
        .filter(|(id, _)| !layout.keeps_reservation(id) && networks.iter().all(|(of, _)| of != id));
    let releases: Vec<_> = removed
        .map(|(id, row)| ReleaseReservation {
            id: id.clone(),
            uid: row.uid.clone(),
        })
        .collect();

    let requests = [(id, own)].into_iter().chain(networks);
    requests
        .map(|(id, request)| Action::Reserve(reserve(id, request)))
        .chain(releases.into_iter().map(Action::ReleaseReservation))
        .collect()
}

fn check_ordinals(start: u32, replicas: u32, diagnostics: &mut Diagnostics) {
    if replicas > REPLICAS_MAX {
        diagnostics.reject_field(
            "spec.replicas",
            &replicas.to_string(),
            format!("0 to {REPLICAS_MAX}"),
        );
    }
    if u64::from(start) + u64::from(replicas) > ORDINALS_END {
        let allowed = format!("start + replicas of at most {ORDINALS_END}");
        diagnostics.reject_field("spec.ordinals.start", &start.to_string(), allowed);
    }
}

/// Whether a StatefulSet's Namespace decides its pools, because its Pod template does not.
pub fn needs_namespace(set: &StatefulSet) -> bool {
    let template = &set.spec.template;
    !template.spec.host_network
        && !template
            .metadata
            .annotations
            .contains_key(annotations::POOLS)
}

pub(super) fn stateful_set_id(set: &ObjectMeta) -> ReservationId {
    ReservationId::for_stateful_set(set.namespace(), set.name.clone())
}

/// The pools and the fixed addresses of one reservation.
type PoolsAndAddresses = (Vec<Name>, Vec<IpAddr>);

/// The reservations of its Pod template, whose pool annotation names these pools.
pub(super) fn template_layout(
    set: &StatefulSet,
    pools: &[Name],
    lookup: &dyn ObjectLookup,
) -> Layout {
    let template = &set.spec.template;
    if template.spec.host_network {
        return Layout::default();
    }
    Layout::from_annotations(
        &template.metadata.annotations,
        &stateful_set_id(&set.metadata),
        pools,
        lookup,
    )
}

/// Like `template_layout`, with the pools read from the object. Errors and warnings are discarded.
pub(super) fn stateful_set_network_layout(
    object: &Object,
    namespace: Option<&Namespace>,
    lookup: &dyn ObjectLookup,
) -> Layout {
    let Object::StatefulSet(set) = object else {
        return Layout::default();
    };
    let (pools, _) = requested_pools_and_addresses(
        set,
        namespace,
        &Accepted::default(),
        &mut Diagnostics::new(object.reference()),
    );
    template_layout(set, &pools, lookup)
}

/// The networks that use the reservation of a StatefulSet's own name, each with its pools.
pub fn served_networks(
    set: &Object,
    namespace: Option<&Namespace>,
    lookup: &dyn ObjectLookup,
) -> Vec<(String, Vec<Name>)> {
    stateful_set_network_layout(set, namespace, lookup)
        .served
        .into_iter()
        .map(|network| (network.label, network.pools))
        .collect()
}

/// Splits the pools and fixed addresses between the StatefulSet's own reservation and those on
/// networks.
fn split_by_network(
    id: &ReservationId,
    layout: &Layout,
    fixed: &[IpAddr],
    accepted: &Accepted,
    lookup: &dyn ObjectLookup,
) -> (PoolsAndAddresses, Vec<(ReservationId, PoolsAndAddresses)>) {
    let owners = layout.find_owning_networks(fixed, lookup);
    let draws = |owner: Option<usize>, pools: &[Name]| -> PoolsAndAddresses {
        (
            pools.to_vec(),
            fixed
                .iter()
                .zip(&owners)
                .filter(|(_, of)| **of == owner)
                .map(|(address, _)| *address)
                .collect(),
        )
    };

    let own = draws(None, &layout.pools);
    if layout.is_partial && accepted.networks.iter().any(|(id, _)| !id.is_floating()) {
        // A network that is deleted and created again, or not listed yet, must cost no ordinal its
        // address.
        let kept = accepted
            .networks
            .iter()
            .filter_map(|(id, row)| Some((id, row.spec.as_ref()?)));
        let kept = kept.map(|(id, spec)| (id.clone(), (spec.pools.clone(), spec.fixed.clone())));
        return (
            accepted
                .pools
                .clone()
                .zip(accepted.fixed.clone())
                .unwrap_or(own),
            kept.collect(),
        );
    }

    let networks = layout.networks.iter().enumerate();
    (
        own,
        networks
            .map(|(at, network)| {
                (
                    id.on_network(&network.label),
                    draws(Some(at), &network.pools),
                )
            })
            .collect(),
    )
}

fn requested_pools_and_addresses(
    set: &StatefulSet,
    namespace: Option<&Namespace>,
    accepted: &Accepted,
    diagnostics: &mut Diagnostics,
) -> PoolsAndAddresses {
    let template = &set.spec.template;
    let own = &template.metadata.annotations;
    let at = "spec.template.metadata";
    let pools = diagnostics.parse_or_last_accepted(
        at,
        own,
        annotations::POOLS,
        annotations::pools,
        accepted.pools.clone(),
    );
    let fixed = diagnostics.parse_or_last_accepted(
        at,
        own,
        annotations::FIXED,
        annotations::fixed,
        accepted.fixed.clone(),
    );
    let fixed = fixed.unwrap_or_default();
    if template.spec.host_network {
        return (Vec::new(), Vec::new());
    }
    let pools =
        pools.unwrap_or_else(|| diagnostics.namespace_pools(namespace, accepted.pools.clone()));
    if pools.is_empty()
        && !fixed.is_empty()
        && !selects_networks(own)
        && !own.contains_key(annotations::FLOATING_POOLS)
    {
        let field = annotations::field_path(at, annotations::FIXED);
        let text = format!(
            "{field} has no effect: {} names no pool, here or on the Namespace",
            annotations::POOLS
        );
        diagnostics.warn(EventReason::AnnotationIgnored, text);
    }
    (pools, fixed)
}

/// Whether every Pod has the newest template, and every Pod to come will have it. The controller
/// must have seen that template, and its current and update revisions must agree. A StatefulSet
/// without a status counts as rolled out.
///
/// With `OnDelete`, the controller of Kubernetes up to 1.36 never makes the update revision the
/// current one. It creates Pods of the newest template alone, so it is enough that all Pods have
/// that one.
fn is_rolled_out(set: &StatefulSet) -> bool {
    let Some(status) = &set.status else {
        return true;
    };
    let seen = match (set.metadata.generation, status.observed_generation) {
        (Some(generation), Some(observed)) => observed >= generation,
        _ => true,
    };
    let on_delete = set.spec.update_strategy.kind.as_deref() == Some("OnDelete");
    let all_updated = on_delete && status.updated_replicas == status.replicas;
    seen && (all_updated || status.current_revision == status.update_revision)
}
