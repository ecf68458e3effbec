//! Detects a misspelt `kind` or `apiVersion`.
//!
//! Such an object must be rejected, not skipped. A skipped object looks as if it had been removed
//! from the files, so `apply --prune` and `dev` would delete it.

use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::spelling::closest_match;

/// The API groups of the supported kinds. The core group has the empty name.
const GROUPS: [&str; 4] = ["", "apps", "crd.antrea.io", "k8s.cni.cncf.io"];

/// The suggested correction of an object's `apiVersion` and `kind`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct KindSuggestion {
    /// The name of a supported kind, or of a list.
    pub kind: String,
    /// The supported API version of that kind. `None` for a list, which is accepted in any version.
    pub api_version: Option<&'static str>,
}

/// Suggests the supported kind that an unsupported one is a misspelling of. `None` if it is an
/// unrelated kind.
///
/// Other projects have kinds of the same names: Calico has an `IPPool`, `OpenKruise` a
/// `StatefulSet`. So the group must be one of ours, too, or nearly. A group without a dot is
/// Kubernetes' own, where nothing else has these names.
pub(super) fn suggest_kind(api_version: &str, kind: &str) -> Option<KindSuggestion> {
    let group = api_version.split_once('/').map_or("", |(group, _)| group);
    let names = Kind::ALL.map(Kind::name);
    let is_read = names.contains(&kind);
    let is_our_group = closest_match(group, GROUPS).is_some() || (is_read && !group.contains('.'));
    // `ExternalNodeList` is nearer to `ExternalIPPoolList` than their items are to each other.
    let has_other_items = kind
        .strip_suffix("List")
        .is_some_and(|item| !item.is_empty() && closest_match(item, names).is_none());
    if !is_our_group || has_other_items {
        return None;
    }
    let lists = Kind::ALL.map(|read| format!("{}List", read.name()));
    let lists = lists.iter().map(String::as_str).chain(["List"]);
    let name = closest_match(kind, names.into_iter().chain(lists))?;
    let read = Kind::ALL.into_iter().find(|read| read.name() == name);
    Some(KindSuggestion {
        kind: name.to_owned(),
        api_version: read.map(Kind::api_version),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_kind_group_or_version_is_detected() {
        for (api_version, kind, expected) in [
            ("crd.antrea.io/v1beta1", "IpPool", "IPPool"),
            ("crd.antrea.io/v1beta1", "Pool", "IPPool"),
            ("crd.antrea.io/v1beta1", "ExternalIpPool", "ExternalIPPool"),
            ("crd.antrea.io/v1beta1", "Egresss", "Egress"),
            ("crd.antrea.io/v1alpha2", "Egress", "Egress"),
            ("crd.antrea.io/v1beta", "Egress", "Egress"),
            ("crd.antrea.io", "Egress", "Egress"),
            ("crd.antra.io/v1beta1", "Egress", "Egress"),
            ("antrea.io/v1beta1", "IPPool", "IPPool"),
            ("v1beta1", "Egress", "Egress"),
            ("v1", "StatefulSet", "StatefulSet"),
            ("v1", "node", "Node"),
            ("apps/v1", "Statefulset", "StatefulSet"),
            ("apps/v1beta2", "StatefulSet", "StatefulSet"),
            ("extensions/v1beta1", "StatefulSet", "StatefulSet"),
            (
                "k8s.cni.cncf.io/v1",
                "NetworkAttachementDefinition",
                "NetworkAttachmentDefinition",
            ),
            (
                "k8s.cni.cncf.io/v1beta1",
                "NetworkAttachmentDefinition",
                "NetworkAttachmentDefinition",
            ),
            ("v1", "Lst", "List"),
            ("v1", "list", "List"),
            ("v1", "Podlist", "PodList"),
            ("v1", "PodsList", "PodList"),
        ] {
            let found = suggest_kind(api_version, kind).map(|meant| meant.kind);
            assert_eq!(found.as_deref(), Some(expected), "{api_version} {kind}");
        }
    }

    #[test]
    fn no_other_kind_of_kubernetes_antrea_or_other_projects_is_taken_for_misspelt() {
        let core = "Binding ComponentStatus ConfigMap Endpoints Event LimitRange PersistentVolume PersistentVolumeClaim \
                    PodTemplate ReplicationController ResourceQuota Secret Service ServiceAccount";
        let antrea = "AntreaAgentInfo AntreaControllerInfo BGPPolicy ClusterGroup ClusterNetworkPolicy ExternalNode \
                      Group NetworkPolicy NodeLatencyMonitor PacketCapture SupportBundleCollection Tier Traceflow \
                      TrafficControl";
        for (api_version, kinds) in [
            ("v1", core),
            (
                "apps/v1",
                "ControllerRevision DaemonSet Deployment ReplicaSet",
            ),
            ("batch/v1", "Job CronJob"),
            ("extensions/v1beta1", "Ingress"),
            ("networking.k8s.io/v1", "Ingress NetworkPolicy"),
            ("crd.antrea.io/v1beta1", antrea),
            ("crd.projectcalico.org/v1", "IPPool"),
            ("projectcalico.org/v3", "IPPool"),
            ("kubeovn.io/v1", "IPPool"),
            ("whereabouts.cni.cncf.io/v1alpha1", "IPPool"),
            ("k8s.cni.cncf.io/v1beta1", "MultiNetworkPolicy"),
            ("longhorn.io/v1beta2", "Node"),
            ("apps.kruise.io/v1beta1", "StatefulSet"),
        ] {
            for kind in kinds.split_whitespace() {
                assert_eq!(
                    suggest_kind(api_version, kind),
                    None,
                    "{api_version} {kind}"
                );
                assert_eq!(
                    suggest_kind(api_version, &format!("{kind}List")),
                    None,
                    "{api_version} {kind}List"
                );
            }
        }
    }
}
