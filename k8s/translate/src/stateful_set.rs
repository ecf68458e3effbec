//! Translates a StatefulSet into reservation commands.

use std::net::IpAddr;

use holdfast_k8s_objects::network::selects_networks;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Kind, Namespace, Object, ObjectMeta, StatefulSet};
use holdfast_statemachine::command::{
    Contiguity, Labels, ReleaseReservation, Reserve, ReserveSpec, Retention, StatefulSetId,
};
use holdfast_statemachine::{Action, Name};

use super::networks::{Layout, Surroundings};
use super::uid::uid;
use super::validation::Diagnostics;
use super::{Accepted, annotations, duration, namespace};

/// The maximum number of replicas that the ledger reserves addresses for.
const REPLICAS_MAX: u32 = 1_000_000;
/// Ordinals are below this: Kubernetes counts them in an int32.
const ORDINALS_END: u64 = 1 << 31;

/// Builds a StatefulSet's reservation. Without pools, or with `hostNetwork`, the result has no pools, which ends an
/// earlier reservation. The commands for its networks are added to `diagnostics`.
pub(super) fn reserve(
    set: &StatefulSet,
    within: Option<&Namespace>,
    accepted: &Accepted,
    around: &dyn Surroundings,
    diagnostics: &mut Diagnostics,
) -> Reserve {
    let metadata = &set.metadata;
    let (pools, fixed) = wanted(set, within, accepted, diagnostics);
    let replicas = set.spec.replicas.unwrap_or(1);
    let start = set.spec.ordinals.start;
    if replicas > REPLICAS_MAX {
        diagnostics.refuse("spec.replicas", &replicas.to_string(), format!("0 to {REPLICAS_MAX}"));
    }
    if u64::from(start) + u64::from(replicas) > ORDINALS_END {
        let allowed = format!("start + replicas must not exceed {ORDINALS_END}");
        diagnostics.refuse("spec.ordinals.start", &start.to_string(), allowed);
    }
    let own = &metadata.annotations;
    let headroom = diagnostics.option(own, annotations::HEADROOM, annotations::headroom, None, "0");
    let required = Some(Contiguity::Required);
    let contiguity = diagnostics.option(own, annotations::CONTIGUOUS, annotations::contiguous, required, "required");
    let when_scaled = diagnostics.option(own, annotations::WHEN_SCALED, annotations::when_scaled, None, "retain");
    // A released address cannot be recovered, but one that is retained for too long can be released.
    let longest = Some(Retention::After(duration::LONGEST));
    let when_deleted = diagnostics.option(
        own,
        annotations::WHEN_DELETED,
        annotations::when_deleted,
        longest,
        &duration::format(duration::LONGEST),
    );
    let reserve = |id: StatefulSetId, (pools, fixed): Draws| Reserve {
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
            rolled_out: rolled_out(set),
        },
    };
    let layout = layout(set, &pools, around);
    layout.warn(around, diagnostics);
    let id = id_of(metadata);
    let (own, networks) = by_network(&id, &layout, &fixed, accepted, around);
    let left = accepted
        .networks
        .iter()
        .filter(|(id, _)| !layout.keeps_reservation(id) && networks.iter().all(|(of, _)| of != id));
    let left: Vec<_> = left.map(|(id, row)| ReleaseReservation { id: id.clone(), uid: row.uid.clone() }).collect();
    diagnostics.further.extend(networks.into_iter().map(|(id, draws)| Action::Reserve(reserve(id, draws))));
    diagnostics.further.extend(left.into_iter().map(Action::ReleaseReservation));
    reserve(id, own)
}

pub(super) fn id_of(set: &ObjectMeta) -> StatefulSetId {
    StatefulSetId { namespace: set.namespace(), name: set.name.clone() }
}

/// The pools and the fixed addresses of one reservation.
type Draws = (Vec<Name>, Vec<IpAddr>);

/// The reservations of its Pod template, whose pool annotation names these pools.
pub(super) fn layout(set: &StatefulSet, pools: &[Name], around: &dyn Surroundings) -> Layout {
    let template = &set.spec.template;
    if template.spec.host_network {
        return Layout::default();
    }
    Layout::of(&template.metadata.annotations, &id_of(&set.metadata), pools, around)
}

/// Like `template_layout`, with the pools read from the object. Errors and warnings are discarded.
pub(super) fn layout_of(object: &Object, namespace: Option<&Namespace>, around: &dyn Surroundings) -> Layout {
    let Object::StatefulSet(set) = object else { return Layout::default() };
    let (pools, _) = wanted(set, namespace, &Accepted::default(), &mut Diagnostics::new(object.reference()));
    layout(set, &pools, around)
}

/// The networks that use the reservation of a StatefulSet's own name, each with its pools.
pub fn served_networks(
    set: &Object,
    namespace: Option<&Namespace>,
    around: &dyn Surroundings,
) -> Vec<(String, Vec<Name>)> {
    layout_of(set, namespace, around).served.into_iter().map(|network| (network.label, network.pools)).collect()
}

/// Splits the pools and fixed addresses between the StatefulSet's own reservation and those on networks.
fn by_network(
    id: &StatefulSetId,
    layout: &Layout,
    fixed: &[IpAddr],
    accepted: &Accepted,
    around: &dyn Surroundings,
) -> (Draws, Vec<(StatefulSetId, Draws)>) {
    let owners = layout.owners(fixed, around);
    let draws = |owner: Option<usize>, pools: &[Name]| -> Draws {
        (pools.to_vec(), fixed.iter().zip(&owners).filter(|(_, of)| **of == owner).map(|(it, _)| *it).collect())
    };
    let own = draws(None, &layout.pools);
    if layout.is_partial && !accepted.networks.is_empty() {
        // A network that is deleted and created again, or not listed yet, must cost no ordinal its address.
        let kept = accepted.networks.iter().filter_map(|(id, row)| Some((id, row.spec.as_ref()?)));
        let kept = kept.map(|(id, spec)| (id.clone(), (spec.pools.clone(), spec.fixed.clone())));
        return (accepted.pools.clone().zip(accepted.fixed.clone()).unwrap_or(own), kept.collect());
    }
    let networks = layout.networks.iter().enumerate();
    (own, networks.map(|(at, it)| (id.on_network(&it.label), draws(Some(at), &it.pools))).collect())
}

fn wanted(
    set: &StatefulSet,
    namespace: Option<&Namespace>,
    accepted: &Accepted,
    diagnostics: &mut Diagnostics,
) -> Draws {
    let template = &set.spec.template;
    let own = &template.metadata.annotations;
    let at = "spec.template.metadata";
    let pools = diagnostics.annotation(at, own, annotations::POOLS, annotations::pools, accepted.pools.clone());
    let fixed = diagnostics.annotation(at, own, annotations::FIXED, annotations::fixed, accepted.fixed.clone());
    let fixed = fixed.unwrap_or_default();
    if template.spec.host_network {
        return (Vec::new(), Vec::new());
    }
    let pools = pools.unwrap_or_else(|| diagnostics.namespace_pools(namespace, accepted.pools.clone()));
    if pools.is_empty() && !fixed.is_empty() && !selects_networks(own) {
        let field = annotations::field(at, annotations::FIXED);
        let text = format!("{field} has no effect: {} names no pool, here or on the Namespace", annotations::POOLS);
        diagnostics.warn(EventReason::AnnotationIgnored, text);
    }
    (pools, fixed)
}

/// Whether every Pod has the newest template, and every Pod to come will have it. The controller must have seen that
/// template, and its current and update revisions must agree. A StatefulSet without a status counts as rolled out.
///
/// With `OnDelete`, the controller of Kubernetes up to 1.36 never makes the update revision the current one. It creates
/// Pods of the newest template alone, so it is enough that all Pods have that one.
fn rolled_out(set: &StatefulSet) -> bool {
    let Some(status) = &set.status else { return true };
    let seen = match (set.metadata.generation, status.observed_generation) {
        (Some(generation), Some(observed)) => observed >= generation,
        _ => true,
    };
    let on_delete = set.spec.update_strategy.kind.as_deref() == Some("OnDelete");
    let all_updated = on_delete && status.updated_replicas == status.replicas;
    seen && (all_updated || status.current_revision == status.update_revision)
}
