//! Translates an IPAMClaim into a reservation with one ordinal, and finds the claims of a Pod.

use std::net::IpAddr;

use holdfast_k8s_objects::launcher::Launcher;
use holdfast_k8s_objects::network::{DEFAULT_NETWORK, NETWORKS, Selection};
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{IpamClaim, Kind, Namespace, Network, Object, ObjectMeta};
use holdfast_statemachine::command::{Contiguity, ReservationId, Reserve, ReserveSpec, Retention};
use holdfast_statemachine::{Family, Name, address};

use super::accepted::Accepted;
use super::lookup::ObjectLookup;
use super::networks::{NetworkIpam, find_network, parse_ipam};
use super::uid::uid;
use super::validation::Diagnostics;
use super::{annotations, namespace};

/// The key by which a network opts in. KubeVirt's controller reads it only at the top level of the
/// configuration.
const OPT_IN: &str = "allowPersistentIPs";

/// The IPAMClaim that a Pod names for one of its interfaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimReference {
    /// The interface.
    pub interface: Name,
    /// The claim, in the Pod's Namespace.
    pub claim: Name,
}

/// Whether an object is a claim that already has IPs. It goes before the objects that could be
/// allocated those.
pub fn is_claim_with_addresses(object: &Object) -> bool {
    matches!(object, Object::IpamClaim(claim) if !claim.status.ips.is_empty())
}

pub(super) fn claim_id(claim: &ObjectMeta) -> ReservationId {
    ReservationId::for_claim(&claim.namespace(), &claim.name)
}

/// `None` unless its network is ours and has opted in. A reservation that the claim already has
/// then stays as it is. Warns of that, unless the network belongs to another IPAM.
pub(super) fn translate_claim(
    claim: &IpamClaim,
    within: Option<&Namespace>,
    accepted: &Accepted,
    lookup: &dyn ObjectLookup,
    diagnostics: &mut Diagnostics,
) -> Option<Reserve> {
    let Some(network) = find_claimed_network(claim, lookup) else {
        if lookup.has_networks() {
            warn_of_ignored_claim(claim, &explain_missing_network(claim, lookup), diagnostics);
        }
        return None;
    };
    if !allows_claims(&network) {
        if matches!(parse_ipam(&network), Ok(NetworkIpam::Ours(_))) {
            let why =
                format!("set \"{OPT_IN}\": true at the top level of that network's configuration");
            warn_of_ignored_claim(claim, &why, diagnostics);
        }
        return None;
    }

    let pools = match parse_ipam(&network) {
        Ok(NetworkIpam::Ours(pools)) if pools.is_empty() => {
            diagnostics.namespace_pools(within, None)
        }
        Ok(NetworkIpam::Ours(pools)) => pools,
        Ok(NetworkIpam::Other | NetworkIpam::Unknown) => return None,
        Err(error) => {
            diagnostics.reject_field(
                "spec.network",
                &claim.spec.network,
                format!("a valid network, but {error}"),
            );
            return None;
        }
    };
    if pools.is_empty() {
        let allowed = format!(
            "a network with ipam.pools, unless the Namespace has {}",
            annotations::POOLS
        );
        diagnostics.reject_field("spec.network", &claim.spec.network, allowed);
    }
    // Once the claim holds an IP, no change of its status takes that away.
    let held = |listed: IpAddr| {
        accepted
            .fixed
            .iter()
            .flatten()
            .copied()
            .find(|ip| Family::of(*ip) == Family::of(listed))
    };
    let fixed = parse_listed_addresses(claim, diagnostics)
        .into_iter()
        .map(|ip| held(ip).unwrap_or(ip))
        .collect();
    let spec = ReserveSpec {
        start: 0,
        replicas: 1,
        pools,
        fixed,
        headroom: 0,
        contiguity: Contiguity::Preferred,
        when_scaled: Retention::Retain,
        when_deleted: Retention::Release,
        rolled_out: true,
        namespace_labels: namespace::labels(&claim.metadata.namespace(), within),
    };
    Some(Reserve {
        id: claim_id(&claim.metadata),
        uid: uid(Kind::IpamClaim, &claim.metadata),
        spec,
    })
}

/// The IPs of `status.ips`, IPv4 first. A prefix length is ignored, because the pool determines it.
fn parse_listed_addresses(claim: &IpamClaim, diagnostics: &mut Diagnostics) -> Vec<IpAddr> {
    let mut all: Vec<IpAddr> = Vec::new();
    for (at, text) in claim.status.ips.iter().enumerate() {
        let field = format!("status.ips[{at}]");
        match address::parse(text.split_once('/').map_or(text, |(address, _)| address)) {
            Ok(address)
                if all
                    .iter()
                    .all(|other| Family::of(*other) != Family::of(address)) =>
            {
                all.push(address);
            }
            Ok(_) => diagnostics.reject_field(field, text, "at most one IP of each family"),
            Err(bad) => diagnostics.reject_field(field, text, bad.to_string()),
        }
    }
    all.sort_unstable();
    all
}

/// The network whose CNI configuration has the name in `spec.network`. Several may: the claim's own
/// Namespace goes first and then the oldest, so that no other tenant can redirect a claim by making
/// one.
fn find_claimed_network(claim: &IpamClaim, lookup: &dyn ObjectLookup) -> Option<Network> {
    let name = &*claim.spec.network;
    let is_named = |network: &Network| {
        !name.is_empty()
            && network.spec.config.contains(name)
            && network.config().is_ok_and(|config| config["name"] == name)
    };
    let is_foreign = |network: &Network| network.metadata.namespace() != claim.metadata.namespace();
    let all = if lookup.has_networks() {
        lookup.find_networks(&is_named)
    } else {
        Vec::new()
    };
    all.into_iter().min_by_key(|network| {
        (
            is_foreign(network),
            !allows_claims(network),
            network.metadata.creation_timestamp,
        )
    })
}

/// Says why no network has a claim's name. It names only networks of the claim's Namespace, which
/// its author may read.
fn explain_missing_network(claim: &IpamClaim, lookup: &dyn ObjectLookup) -> String {
    let name = &*claim.spec.network;
    let is_meant = |network: &Network| {
        let has_text = network.config().is_err() && network.spec.config.contains(name);
        network.metadata.namespace() == claim.metadata.namespace()
            && (network.metadata.name == name || has_text)
    };
    let Some(network) = lookup.find_networks(&is_meant).into_iter().next() else {
        return "no NetworkAttachmentDefinition has valid JSON with this \"name\" in its spec.config".to_owned();
    };

    let object = format!("NetworkAttachmentDefinition {}", network.metadata.name);
    match network.config() {
        Err(error) => format!("spec.config of {object} is not JSON: {error}"),
        Ok(config) => format!(
            "it must be the \"name\" in spec.config of {object}, which is {}",
            config["name"]
        ),
    }
}

fn warn_of_ignored_claim(claim: &IpamClaim, why: &str, diagnostics: &mut Diagnostics) {
    let text = format!(
        "spec.network: no IP is allocated on {:?}: {why}",
        &*claim.spec.network
    );
    diagnostics.warn(EventReason::AnnotationIgnored, text);
}

fn allows_claims(network: &Network) -> bool {
    network.config().is_ok_and(|config| config[OPT_IN] == true)
}

/// The claims of a Pod, except on networks that are known not to have opted in. Warns of these, if
/// they are ours.
pub(super) fn list_pod_claims(
    pod: &ObjectMeta,
    lookup: &dyn ObjectLookup,
    diagnostics: &mut Diagnostics,
) -> Vec<ClaimReference> {
    let mut claims = Vec::new();
    let selected = Selection::all(&pod.annotations, &pod.namespace()).unwrap_or_default();
    let (claimed, unclaimed): (Vec<Selection>, Vec<Selection>) = selected
        .into_iter()
        .partition(|selection| !selection.claim.is_empty());
    if Launcher::from_pod(pod).is_some() {
        for one in unclaimed
            .iter()
            .filter(|selection| !selection.replaces_default)
        {
            warn_of_missing_claim(one, lookup, diagnostics);
        }
    }

    for one in claimed {
        match find_network(&one, lookup) {
            Ok(network) if !allows_claims(&network) => {
                if matches!(parse_ipam(&network), Ok(NetworkIpam::Ours(_))) {
                    let text = format!(
                        "ipam-claim-reference has no effect on network {}, so the IP is released with this Pod: set \
                         \"{OPT_IN}\": true at the top level of its configuration",
                        one.name
                    );
                    diagnostics.warn(EventReason::AnnotationIgnored, text);
                }
            }
            _ => claims.push(ClaimReference {
                interface: one.interface,
                claim: one.claim,
            }),
        }
    }
    claims
}

/// KubeVirt's controller adds a claim only on networks that have opted in.
fn warn_of_missing_claim(
    network: &Selection,
    lookup: &dyn ObjectLookup,
    diagnostics: &mut Diagnostics,
) {
    if matches!(
        find_network(network, lookup).and_then(|definition| parse_ipam(&definition)),
        Ok(NetworkIpam::Ours(_))
    ) {
        let text = format!(
            "the VM has no IPAMClaim on network {}, so its IP is released with this Pod, and it cannot migrate: set \
             \"{OPT_IN}\": true at the top level of the network's configuration, and restart the VM",
            network.name
        );
        diagnostics.warn(EventReason::AnnotationIgnored, text);
    }
}

/// The IPAMClaims that a Pod names.
pub fn list_claim_names(pod: &ObjectMeta) -> Vec<Name> {
    list_claim_selections(pod, "ipam-claim-reference")
        .into_iter()
        .map(|selection| selection.claim)
        .collect()
}

/// The interface for which a Pod names this IPAMClaim.
pub fn find_claimed_interface(pod: &ObjectMeta, claim: &str) -> Option<Name> {
    list_claim_selections(pod, claim)
        .into_iter()
        .find(|selection| selection.claim == claim)
        .map(|selection| selection.interface)
}

/// Whether a Pod runs the VM of a claim. KubeVirt's controller names a claim `VM.NIC`, and a NIC's
/// name has no dot.
pub fn is_launcher_of_claim(pod: &ObjectMeta, claim: &str) -> bool {
    let vm = claim.rsplit_once('.').map(|(vm, _)| vm);
    pod.controller()
        .is_some_and(|owner| Some(&*owner.name) == vm)
        && Launcher::from_pod(pod).is_some()
}

/// The interface that a Pod has on a claim's network without naming any claim, because the Pod is
/// older.
pub fn find_unclaimed_interface(
    pod: &ObjectMeta,
    claim: &IpamClaim,
    lookup: &dyn ObjectLookup,
) -> Option<Name> {
    let is_on_network = |selection: &Selection| {
        let config = find_network(selection, lookup)
            .ok()
            .and_then(|network| network.config().ok());
        config.is_some_and(|config| config["name"] == *claim.spec.network)
    };

    let selected = Selection::all(&pod.annotations, &pod.namespace()).ok()?;
    selected
        .into_iter()
        .find(|selection| selection.claim.is_empty() && is_on_network(selection))
        .map(|selection| selection.interface)
}

/// Parses the annotation only if it contains this text, which that of most Pods does not.
fn list_claim_selections(pod: &ObjectMeta, text: &str) -> Vec<Selection> {
    if ![NETWORKS, DEFAULT_NETWORK].iter().any(|key| {
        pod.annotations
            .get(*key)
            .is_some_and(|value| value.contains(text))
    }) {
        return Vec::new();
    }

    let mut selected = Selection::all(&pod.annotations, &pod.namespace()).unwrap_or_default();
    selected.retain(|selection| !selection.claim.is_empty());
    selected
}
