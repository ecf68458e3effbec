//! Translates a Pod into ledger commands.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::launcher::Launcher;
use holdfast_k8s_objects::network::Selection;
use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Kind, Namespace, Object, Pod};
use holdfast_statemachine::command::{
    Grant, Labels, Owner, OwnerRef, PodOwner, ReleaseGrant, ReservationId,
};
use holdfast_statemachine::owner_kind::ReservationOwner;
use holdfast_statemachine::{Action, Family, Millis, Name, PoolKind, address};

use super::identity::{check_identity, is_gone};
use super::ipam_claim::{ClaimReference, list_pod_claims};
use super::lookup::ObjectLookup;
use super::networks::{Layout, ReservedNetwork};
use super::ordinal::{find_ordinal, find_ordinal_of_orphan, owning_stateful_set, parse_ordinal};
use super::translated::Warning;
use super::uid::uid;
use super::validation::Diagnostics;
use super::{annotations, floating, namespace, stateful_set};

/// A force-deleted Pod whose containers may still run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remains {
    /// Its Node.
    pub node: Option<Name>,
    /// The time that a ready kubelet may take to stop the Pod, in milliseconds.
    pub grace: Millis,
    /// Whether its status may have named an IP.
    pub has_ip: bool,
}

impl Remains {
    /// The value for a Pod that was never observed. It assumes the default grace period.
    pub const UNKNOWN: Remains = Remains {
        node: None,
        grace: 30_000 + KUBELET_MARGIN,
        has_ip: true,
    };
}

/// The time beyond its grace period for which a Pod may run on a Ready Node.
///
/// A Node stays Ready for 50 s after its kubelet's last heartbeat (kube-controller-manager's
/// `--node-monitor-grace-period`). A healthy kubelet looks for containers of deleted Pods every 2
/// s, and may give a `preStop` hook 2 s more (`housekeepingPeriod` and
/// `minimumGracePeriodInSeconds`). This exceeds all of them.
const KUBELET_MARGIN: Millis = 60_000;

/// Checks whether a deleted Pod may still run. `object` is its last version. `None` if none of its
/// containers runs.
///
/// Since Kubernetes 1.27 a kubelet writes the phase `Succeeded` or `Failed` before it lets the
/// object go, and it writes these only when all containers have ended (`mergePodStatus` of its
/// status manager). The Pod garbage collector writes `Failed` too, but only for Pods whose Node was
/// deleted or is out of service, or that have no Node. So any other last phase means that the
/// object was deleted by force.
pub fn remains(object: &Object) -> Option<Remains> {
    let Object::Pod(pod) = object else {
        return None;
    };
    let node = pod.spec.node_name.clone().filter(|node| !node.is_empty())?;
    if pod.spec.host_network || is_gone(pod) {
        return None;
    }
    let seconds = pod.spec.termination_grace_period_seconds.unwrap_or(30);
    let grace = u64::try_from(seconds)
        .unwrap_or(0)
        .saturating_mul(1000)
        .saturating_add(KUBELET_MARGIN);
    Some(Remains {
        node: Some(node),
        grace,
        has_ip: !pod.status.pod_ips.is_empty(),
    })
}

/// - A terminated Pod releases its grant, whoever owns the Pod now. An orphan keeps its ordinal
///   until then.
/// - A StatefulSet's Pod with pools, from its own annotation or else its Namespace's, is bound to
///   its ordinal. It is also bound on each network that has a reservation.
/// - Any other Pod yields no action: the CNI plugin requests its address when its network is set
///   up.
pub(super) fn translate_pod(
    pod: &Pod,
    namespace: Option<&Namespace>,
    lookup: &dyn ObjectLookup,
    diagnostics: &mut Diagnostics,
) -> Option<Vec<Action>> {
    let metadata = &pod.metadata;
    let uid = uid(Kind::Pod, metadata);
    if pod.spec.host_network {
        return None;
    }
    if is_gone(pod) {
        // Whatever its annotations say.
        let owner = OwnerRef::Pod(metadata.namespace(), metadata.name.clone());
        return Some(vec![Action::ReleaseGrant(ReleaseGrant {
            owner,
            uid,
            revision: None,
        })]);
    }
    list_pod_claims(metadata, lookup, diagnostics);
    if owning_stateful_set(metadata).is_none() {
        check_identity(pod, diagnostics);
    }

    let key = annotations::POOLS;
    let own = diagnostics.parse_or_last_accepted(
        "metadata",
        &metadata.annotations,
        key,
        annotations::pools,
        None,
    );
    let set = owning_stateful_set(metadata)
        .or_else(|| Some(find_ordinal_of_orphan(metadata, lookup)?.0))?;
    let pools = own.unwrap_or_else(|| diagnostics.namespace_pools(namespace, None));
    let id = ReservationId::for_stateful_set(metadata.namespace(), set.clone());
    let Layout {
        pools,
        mut networks,
        ..
    } = Layout::from_annotations(&metadata.annotations, &id, &pools, lookup);
    retain_reserved_networks(&mut networks, &id, namespace, lookup);
    if pools.is_empty() && networks.is_empty() {
        return None;
    }
    let Some(ordinal) = parse_ordinal(&metadata.name, &set) else {
        let text = format!(
            "the Pod belongs to StatefulSet {set} but is not named {set}-<ordinal>, so it gets no reserved address"
        );
        diagnostics.warn(EventReason::UnexpectedName, text);
        return None;
    };
    let own = (!pools.is_empty()).then(|| build_binding(pod, (id.clone(), ordinal), None, pools));
    let on = |ReservedNetwork {
                  label,
                  interface,
                  pools,
              }| {
        build_binding(
            pod,
            (id.on_network(&label), ordinal),
            Some(interface),
            pools,
        )
    };
    Some(
        own.into_iter()
            .chain(networks.into_iter().map(on))
            .collect(),
    )
}

/// Keeps the networks of a Pod that its StatefulSet's template has, too. On one that was added to
/// the Pod alone, by a webhook or by hot-plug, the Pod would wait for a reservation for ever.
fn retain_reserved_networks(
    networks: &mut Vec<ReservedNetwork>,
    id: &ReservationId,
    within: Option<&Namespace>,
    lookup: &dyn ObjectLookup,
) {
    if !networks.is_empty() {
        let set = lookup.object(&Key::owner_of(id));
        let reserved = set.map_or_default(|set| {
            stateful_set::stateful_set_network_layout(&set, within, lookup).networks
        });
        networks.retain(|network| reserved.iter().any(|other| other.label == network.label));
    }
}

/// The addresses that a Pod requests when its network is set up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodRequest {
    /// The UID under which the ledger knows it.
    pub uid: Name,
    /// The pools of its own annotation, or else of its Namespace's.
    pub pools: Vec<Name>,
    /// The ordinal to which the bridge binds it.
    pub ordinal: Option<u32>,
    /// Its fixed addresses. Empty for a Pod with an ordinal, whose annotation lists those of all
    /// ordinals.
    pub addresses: Vec<IpAddr>,
    /// The labels of its Namespace.
    pub namespace_labels: Labels,
    /// The reservations in which the bridge binds it.
    pub reservations: Vec<ReservationId>,
    /// Its StatefulSet, if that lacks one of the Pod's networks, and so may be older than the Pod.
    pub lacking: Option<ReservationId>,
    /// The IPAMClaims of its interfaces.
    pub claims: Vec<ClaimReference>,
    /// Its VM, if it runs one.
    pub launcher: Option<Launcher>,
}

/// Reads a Pod's address request from its annotations and its Namespace's.
/// `lookup` finds the networks that the Pod may join.
pub fn pod_request(
    pod: &Object,
    within: &Namespace,
    lookup: &dyn ObjectLookup,
) -> Result<PodRequest, Vec<FieldProblem>> {
    let metadata = pod.metadata();
    let mut diagnostics = Diagnostics::new(pod.reference());
    let own = diagnostics.parse_or_last_accepted(
        "metadata",
        &metadata.annotations,
        annotations::POOLS,
        annotations::pools,
        None,
    );
    let pools = own.unwrap_or_else(|| diagnostics.namespace_pools(Some(within), None));
    let mut ordinal = None;
    let mut reservations = Vec::new();
    let mut lacking = None;
    if let Some((set, number)) =
        find_ordinal(metadata).or_else(|| find_ordinal_of_orphan(metadata, lookup))
    {
        let id = ReservationId::for_stateful_set(metadata.namespace(), set);
        let mut layout = Layout::from_annotations(&metadata.annotations, &id, &pools, lookup);
        let joined = layout.networks.len();
        retain_reserved_networks(&mut layout.networks, &id, Some(within), lookup);
        reservations.extend((!layout.pools.is_empty()).then(|| id.clone()));
        reservations.extend(
            layout
                .networks
                .iter()
                .map(|network| id.on_network(&network.label)),
        );
        ordinal = (!reservations.is_empty()).then_some(number);
        lacking = (layout.networks.len() < joined).then_some(id);
    }
    let fixed = || {
        diagnostics.parse_or_last_accepted(
            "metadata",
            &metadata.annotations,
            annotations::FIXED,
            annotations::fixed,
            None,
        )
    };
    let mut addresses = ordinal.is_none().then(fixed).flatten().unwrap_or_default();
    floating::drop_from_fixed(&mut addresses, metadata, lookup);

    let claims = list_pod_claims(metadata, lookup, &mut diagnostics);
    let launcher = Launcher::from_pod(metadata);
    diagnostics.finish(Vec::new())?;
    let namespace_labels = namespace::labels(&metadata.namespace(), Some(within));
    Ok(PodRequest {
        uid: uid(Kind::Pod, metadata),
        pools,
        ordinal,
        addresses,
        namespace_labels,
        reservations,
        lacking,
        claims,
        launcher,
    })
}

/// Builds the grant that binds a Pod to its ordinal, with the addresses that it reports: R25.8.
fn build_binding(
    pod: &Pod,
    ordinal: (ReservationId, u32),
    interface: Option<Name>,
    pools: Vec<Name>,
) -> Action {
    let metadata = &pod.metadata;
    let shown: Vec<IpAddr> = if ordinal.0.is_secondary() {
        let on_network = pod
            .reported_addresses()
            .into_iter()
            .filter(|reported| reported.interface.is_some() && reported.interface == interface);
        on_network.map(|reported| reported.address).collect()
    } else {
        pod.status
            .pod_ips
            .iter()
            .filter_map(|pod_ip| address::parse(&pod_ip.ip).ok())
            .collect()
    };
    let addresses = Family::ALL
        .iter()
        .filter_map(|family| shown.iter().copied().find(|ip| Family::of(*ip) == *family))
        .collect();
    let owner = PodOwner {
        namespace: metadata.namespace(),
        name: metadata.name.clone(),
        uid: uid(Kind::Pod, metadata),
        ordinal: Some(ordinal),
        interface,
        ..PodOwner::default()
    };
    Action::Grant(Grant {
        owner: Owner::Pod(owner),
        kind: PoolKind::IpPool,
        pools,
        addresses,
    })
}

/// Binds the Pod that has the name of an ordinal's Pod to that ordinal, if it may use an address
/// that the ordinal holds. `held` has these addresses, each with its pool. The Pod may use them in
/// two cases:
/// - It runs with one of them, whatever its annotations and owners are now.
/// - It draws from pools, and belongs to that StatefulSet or has no controller any more. One that
///   names its addresses itself must name one of these.
///
/// A Pod of the StatefulSet that has no address yet may have drawn from pools that its Namespace no
/// longer names. So the Pod may use any of the addresses, if `is_rolled_out` says that all Pods
/// have the newest template: the Pod's own annotation was not taken away with that.
pub fn member(
    object: &Object,
    namespace: Option<&Namespace>,
    ordinal: (ReservationId, u32),
    held: &BTreeMap<IpAddr, Name>,
    is_rolled_out: bool,
) -> Option<Action> {
    let Object::Pod(pod) = object else {
        return None;
    };
    let metadata = &pod.metadata;
    if pod.spec.host_network || is_gone(pod) {
        return None;
    }

    let has = pod
        .status
        .pod_ips
        .iter()
        .filter_map(|pod_ip| held.get(&address::parse(&pod_ip.ip).ok()?));
    let mut pools: Vec<Name> = has.cloned().collect();

    let is_of_set = owning_stateful_set(metadata)
        .is_some_and(|set| ordinal.0.owner() == ReservationOwner::StatefulSet(&set));
    let is_nobodys = metadata.controller().is_none();
    if (is_of_set || is_nobodys) && !names_others(object, |address| held.contains_key(address)) {
        let mut diagnostics = Diagnostics::new(object.reference());
        let own = diagnostics.parse_or_last_accepted(
            "metadata",
            &metadata.annotations,
            annotations::POOLS,
            annotations::pools,
            None,
        );
        let has_own = own.is_some();
        pools.extend(own.unwrap_or_else(|| diagnostics.namespace_pools(namespace, None)));
        if pools.is_empty()
            && !has_own
            && is_of_set
            && is_rolled_out
            && pod.status.pod_ips.is_empty()
        {
            pools.extend(held.values().cloned());
        }
    }

    let mut seen = BTreeSet::new();
    pools.retain(|pool| seen.insert(pool.clone()));
    (!pools.is_empty()).then(|| build_binding(pod, ordinal, None, pools))
}

/// Whether a Pod has fixed addresses and `is_held` is false for all of them. Its template is then
/// newer than the ledger's version of its StatefulSet.
pub fn names_others(object: &Object, is_held: impl Fn(&IpAddr) -> bool) -> bool {
    let Object::Pod(pod) = object else {
        return false;
    };
    let named = pod
        .metadata
        .annotations
        .get(annotations::FIXED)
        .and_then(|text| annotations::fixed(text).ok());
    named.is_some_and(|named| !named.is_empty() && !named.iter().any(is_held))
}

/// Whether a Pod requests this address, in its annotation or for one of its networks.
pub fn requests_address(object: &Object, address: IpAddr) -> bool {
    let metadata = object.metadata();
    let fixed = metadata
        .annotations
        .get(annotations::FIXED)
        .and_then(|text| annotations::fixed(text).ok());
    let selected = Selection::all(&metadata.annotations, &metadata.namespace()).unwrap_or_default();
    fixed
        .into_iter()
        .flatten()
        .chain(selected.iter().flat_map(Selection::list_addresses))
        .any(|named| named == address)
}

/// The fixed addresses of a Pod that its status also reports.
pub fn named_and_used(object: &Object) -> Vec<IpAddr> {
    let Object::Pod(pod) = object else {
        return Vec::new();
    };
    let named = pod
        .metadata
        .annotations
        .get(annotations::FIXED)
        .and_then(|text| annotations::fixed(text).ok());
    let Some(named) = named.filter(|_| !is_gone(pod)) else {
        return Vec::new();
    };
    let used = pod
        .status
        .pod_ips
        .iter()
        .filter_map(|pod_ip| address::parse(&pod_ip.ip).ok());
    used.filter(|address| named.contains(address)).collect()
}

/// A Pod's fixed addresses, if its status reports none of them: it has not started, or they are on
/// a secondary interface.
pub(super) fn unreported_fixed_addresses(object: &Object) -> Option<Vec<IpAddr>> {
    let Object::Pod(pod) = object else {
        return None;
    };
    let named = annotations::fixed(pod.metadata.annotations.get(annotations::FIXED)?).ok()?;
    (!named.is_empty() && named_and_used(object).is_empty()).then_some(named)
}

/// Warns of fixed addresses on a Pod in a file, where only a StatefulSet can have them. Pods from
/// the Kubernetes API get no warning, since the annotation applies when their Node starts them.
pub(super) fn warn_of_ignored_addresses(object: &Object) -> Option<Warning> {
    let Object::Pod(pod) = object else {
        return None;
    };
    let names_addresses =
        pod.metadata.annotations.contains_key(annotations::FIXED) && !floating::is_requested(pod);
    (names_addresses && pod.metadata.controller().is_none()).then(|| {
        let field = annotations::field_path("metadata", annotations::FIXED);
        let text = format!(
            "{field} has no effect here: it applies only to Pod templates (spec.template.metadata)"
        );
        Warning {
            object: object.reference(),
            reason: EventReason::AnnotationIgnored,
            text,
        }
    })
}
