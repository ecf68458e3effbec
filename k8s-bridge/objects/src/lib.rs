//! The Kubernetes types that Holdfast reads, with only the fields that it uses.
//!
//! Other fields are ignored here; `manifests` rejects unknown ones. A value of the wrong type is an
//! error. `null` is treated as an absent field.
//!
//! | module | purpose |
//! |---|---|
//! | [`cilium`], `egress`, `ipam_claim`, `namespace`, [`network`], `node`, `pod`, `pool`, `stateful_set` | the types of each kind |
//! | [`launcher`] | the Pods of KubeVirt's VMs |
//! | `metadata`, `managed_fields`, `selector` | the parts that all kinds share |
//! | [`key`], `object_ref`, [`static_pod`] | the identity of an object |
//! | [`lane`] | the work queue of a kind |
//! | [`steering`], [`opaque_fields`] | the fields of an Egress that the ledger stores as text |
//! | [`problem`], [`spelling`] | validation errors, and suggestions for misspelt names |
//! | [`text`] | YAML and JSON output |
//! | [`reasons`] | the reasons of conditions and Events |
//! | [`crds`] | the CRDs |

pub mod cilium;
pub mod crds;
mod egress;
mod ipam_claim;
pub mod key;
pub mod lane;
pub mod launcher;
mod managed_fields;
mod metadata;
mod namespace;
pub mod network;
mod node;
mod object_ref;
pub mod opaque_fields;
mod pod;
mod pod_keys;
mod pool;
pub mod problem;
pub mod reasons;
mod selector;
pub mod spelling;
mod stateful_set;
pub mod static_pod;
pub mod steering;
pub mod text;

use holdfast_statemachine::Name;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::Segment;

pub use cilium::CiliumPolicy;
pub use egress::{AppliedTo, Bandwidth, Egress, EgressSpec};
pub use ipam_claim::{IpamClaim, IpamClaimSpec, IpamClaimStatus};
pub use managed_fields::{FIELD_MANAGER, Manager};
pub use metadata::{ObjectMeta, OwnerReference};
pub use namespace::Namespace;
pub use network::Network;
pub use node::{Node, NodeAddress, NodeCondition, NodeSpec, NodeStatus, Taint};
pub use pod::{FLOATING_IP_GATE, POD_NAME_LABEL, Pod, PodIp, PodProgress, PodSpec, PodStatus};
pub use pod_keys::PodKeys;
pub use pool::{ExternalIpPool, ExternalIpPoolSpec, IpPool, IpPoolSpec, IpRange, SubnetInfo};
pub use selector::{LabelSelector, LabelSelectorRequirement};
pub use stateful_set::{
    Ordinals, PodTemplate, StatefulSet, StatefulSetSpec, StatefulSetStatus, TemplateMeta,
};

use crate::problem::{FieldProblem, push_field, push_index};

pub use crate::object_ref::ObjectRef;

/// The supported kinds, in the order in which their objects are proposed to the ledger. A Namespace
/// is never proposed: it only names the pools that its objects allocate from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// `v1` Namespace.
    Namespace,
    /// `crd.antrea.io/v1beta1` IPPool.
    IpPool,
    /// `crd.antrea.io/v1beta1` ExternalIPPool.
    ExternalIpPool,
    /// `v1` Node.
    Node,
    /// `v1` Pod.
    Pod,
    /// `apps/v1` StatefulSet.
    StatefulSet,
    /// `crd.antrea.io/v1beta1` Egress.
    Egress,
    /// `k8s.cni.cncf.io/v1` `NetworkAttachmentDefinition`. Like a Namespace, it only names pools.
    Network,
    /// `k8s.cni.cncf.io/v1alpha1` IPAMClaim.
    IpamClaim,
    /// `cilium.io/v2` CiliumEgressGatewayPolicy. Only the controller reads it.
    CiliumPolicy,
}

impl Kind {
    /// All kinds that are read from manifests.
    pub const ALL: [Kind; 9] = [
        Kind::Namespace,
        Kind::IpPool,
        Kind::ExternalIpPool,
        Kind::Node,
        Kind::Pod,
        Kind::StatefulSet,
        Kind::Egress,
        Kind::Network,
        Kind::IpamClaim,
    ];

    /// The value of an object's `kind`.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Namespace => "Namespace",
            Kind::IpPool => "IPPool",
            Kind::ExternalIpPool => "ExternalIPPool",
            Kind::Node => "Node",
            Kind::Pod => "Pod",
            Kind::StatefulSet => "StatefulSet",
            Kind::Egress => "Egress",
            Kind::Network => "NetworkAttachmentDefinition",
            Kind::IpamClaim => "IPAMClaim",
            Kind::CiliumPolicy => "CiliumEgressGatewayPolicy",
        }
    }

    /// The value of an object's `apiVersion`.
    pub fn api_version(self) -> &'static str {
        match self {
            Kind::Namespace | Kind::Node | Kind::Pod => "v1",
            Kind::StatefulSet => "apps/v1",
            Kind::Network => "k8s.cni.cncf.io/v1",
            Kind::IpamClaim => "k8s.cni.cncf.io/v1alpha1",
            Kind::CiliumPolicy => "cilium.io/v2",
            Kind::IpPool | Kind::ExternalIpPool | Kind::Egress => "crd.antrea.io/v1beta1",
        }
    }

    /// Whether its objects live in a namespace.
    pub fn namespaced(self) -> bool {
        matches!(
            self,
            Kind::Pod | Kind::StatefulSet | Kind::Network | Kind::IpamClaim
        )
    }

    /// Whether its CRD is another project's, which a cluster may not have.
    pub fn is_optional(self) -> bool {
        matches!(self, Kind::Network | Kind::IpamClaim | Kind::CiliumPolicy)
    }

    /// Looks up a supported kind by API version and name.
    pub fn find(api_version: &str, name: &str) -> Option<Kind> {
        Kind::ALL
            .into_iter()
            .find(|kind| kind.name() == name && kind.api_version() == api_version)
    }
}

/// An object of any supported kind.
#[derive(Clone, Debug, PartialEq)]
pub enum Object {
    /// See [`Kind::Namespace`].
    Namespace(Namespace),
    /// See [`Kind::IpPool`].
    IpPool(Box<IpPool>),
    /// See [`Kind::ExternalIpPool`].
    ExternalIpPool(Box<ExternalIpPool>),
    /// See [`Kind::Node`].
    Node(Box<Node>),
    /// See [`Kind::Pod`].
    Pod(Box<Pod>),
    /// See [`Kind::StatefulSet`].
    StatefulSet(Box<StatefulSet>),
    /// See [`Kind::Egress`].
    Egress(Box<Egress>),
    /// See [`Kind::Network`].
    Network(Box<Network>),
    /// See [`Kind::IpamClaim`].
    IpamClaim(Box<IpamClaim>),
    /// See [`Kind::CiliumPolicy`].
    CiliumPolicy(Box<CiliumPolicy>),
}

impl Object {
    /// Reads an object of a kind. The problem names the field by its path inside the object.
    pub fn from_value(kind: Kind, value: &Value) -> Result<Object, FieldProblem> {
        Ok(match kind {
            Kind::Namespace => Object::Namespace(deserialize_as(kind, value)?),
            Kind::IpPool => Object::IpPool(Box::new(deserialize_as(kind, value)?)),
            Kind::ExternalIpPool => Object::ExternalIpPool(Box::new(deserialize_as(kind, value)?)),
            Kind::Node => Object::Node(Box::new(deserialize_as(kind, value)?)),
            Kind::Pod => Object::Pod(Box::new(deserialize_as(kind, value)?)),
            Kind::StatefulSet => Object::StatefulSet(Box::new(deserialize_as(kind, value)?)),
            Kind::Egress => Object::Egress(Box::new(deserialize_as(kind, value)?)),
            Kind::Network => Object::Network(Box::new(deserialize_as(kind, value)?)),
            Kind::IpamClaim => Object::IpamClaim(Box::new(deserialize_as(kind, value)?)),
            Kind::CiliumPolicy => Object::CiliumPolicy(Box::new(deserialize_as(kind, value)?)),
        })
    }

    /// Its kind.
    pub fn kind(&self) -> Kind {
        match self {
            Object::Namespace(_) => Kind::Namespace,
            Object::IpPool(_) => Kind::IpPool,
            Object::ExternalIpPool(_) => Kind::ExternalIpPool,
            Object::Node(_) => Kind::Node,
            Object::Pod(_) => Kind::Pod,
            Object::StatefulSet(_) => Kind::StatefulSet,
            Object::Egress(_) => Kind::Egress,
            Object::Network(_) => Kind::Network,
            Object::IpamClaim(_) => Kind::IpamClaim,
            Object::CiliumPolicy(_) => Kind::CiliumPolicy,
        }
    }

    /// Its metadata.
    pub fn metadata(&self) -> &ObjectMeta {
        match self {
            Object::Namespace(object) => &object.metadata,
            Object::IpPool(object) => &object.metadata,
            Object::ExternalIpPool(object) => &object.metadata,
            Object::Node(object) => &object.metadata,
            Object::Pod(object) => &object.metadata,
            Object::StatefulSet(object) => &object.metadata,
            Object::Egress(object) => &object.metadata,
            Object::Network(object) => &object.metadata,
            Object::IpamClaim(object) => &object.metadata,
            Object::CiliumPolicy(object) => &object.metadata,
        }
    }

    /// Its kind, namespace and name.
    pub fn reference(&self) -> ObjectRef {
        let kind = self.kind();
        let metadata = self.metadata();
        ObjectRef {
            kind: kind.name().into(),
            namespace: kind.namespaced().then(|| metadata.namespace()),
            name: metadata.name.clone(),
        }
    }
}

/// The reference that an untyped object's `kind` and `metadata` give, for messages.
pub fn reference_from_json(value: &Value) -> ObjectRef {
    let text = |pointer| {
        value
            .pointer(pointer)
            .and_then(Value::as_str)
            .filter(|text| !text.is_empty())
    };
    ObjectRef {
        kind: text("/kind").unwrap_or("object").into(),
        namespace: text("/metadata/namespace").map(Name::from),
        name: text("/metadata/name").unwrap_or_default().into(),
    }
}

/// The reference of an untyped object whose kind is known.
pub fn reference_with_kind(kind: Kind, value: &Value) -> ObjectRef {
    let ObjectRef {
        namespace, name, ..
    } = reference_from_json(value);
    let namespace = kind
        .namespaced()
        .then(|| namespace.unwrap_or_else(|| "default".into()));
    ObjectRef {
        kind: kind.name().into(),
        namespace,
        name,
    }
}

fn deserialize_as<T: DeserializeOwned>(kind: Kind, value: &Value) -> Result<T, FieldProblem> {
    serde_path_to_error::deserialize(value).map_err(|error| to_field_problem(kind, value, &error))
}

/// Converts a serde error into the field's path, its value and the allowed values.
fn to_field_problem(
    kind: Kind,
    value: &Value,
    error: &serde_path_to_error::Error<serde_json::Error>,
) -> FieldProblem {
    let object = reference_with_kind(kind, value);
    let mut path = String::new();
    let mut held = Some(value);
    for segment in error.path() {
        held = held.and_then(|held| match segment {
            Segment::Seq { index } => {
                push_index(&mut path, *index);
                held.get(index)
            }
            Segment::Map { key } => {
                push_field(&mut path, key);
                held.get(key)
            }
            Segment::Enum { .. } | Segment::Unknown => None,
        });
    }
    let message = error.inner().to_string();
    if let Some(field) = message
        .strip_prefix("missing field `")
        .and_then(|rest| rest.strip_suffix('`'))
    {
        push_field(&mut path, field);
        return FieldProblem::missing(&object, path, "a value");
    }
    let expected = message
        .split_once(", expected ")
        .map_or(message.as_str(), |(_, expected)| expected);
    FieldProblem::wrong_type(&object, path, held, expected)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn refused(kind: Kind, value: &Value) -> (String, String, String) {
        let problem = Object::from_value(kind, value).expect_err("must be refused");
        (problem.field, problem.value, problem.allowed)
    }

    #[test]
    fn a_wrong_type_is_reported_with_the_value_and_the_allowed_values() {
        let cases = [
            (Kind::Node, json!({}), ("metadata", "nothing", "a value")),
            (
                Kind::Node,
                json!({"metadata": {}}),
                ("metadata.name", "nothing", "a value"),
            ),
            (
                Kind::Node,
                json!({"metadata": {"name": 5}}),
                ("metadata.name", "5", "a string, in quotes"),
            ),
            (
                Kind::Node,
                json!({"metadata": {"name": "a", "labels": {"on": true}}}),
                ("metadata.labels.on", "true", "a string, in quotes"),
            ),
            (
                Kind::StatefulSet,
                json!({"metadata": {"name": "a"}, "spec": {"template": {}, "replicas": -1}}),
                ("spec.replicas", "-1", "an integer, 0 or more"),
            ),
            (
                Kind::Node,
                json!({"metadata": {"name": "a", "labels": {"example.com/lab": 1}}}),
                (
                    "metadata.labels[example.com/lab]",
                    "1",
                    "a string, in quotes",
                ),
            ),
            (
                Kind::Egress,
                json!({"metadata": {"name": "a"}, "spec": 1}),
                ("spec", "1", "an object"),
            ),
            (
                Kind::Node,
                json!({"metadata": {"name": []}}),
                ("metadata.name", "[]", "a string"),
            ),
            (
                Kind::IpPool,
                json!({"metadata": {"name": "a"}, "spec": {"ipRanges": [{}, {"cidr": 7}]}}),
                ("spec.ipRanges[1].cidr", "7", "a string, in quotes"),
            ),
            (
                Kind::Egress,
                json!({"metadata": {"name": "a"}, "spec": {"egressIP": "1.1.1.1"}}),
                ("spec.appliedTo", "nothing", "a value"),
            ),
        ];
        for (kind, value, (field, held, allowed)) in cases {
            assert_eq!(
                refused(kind, &value),
                (field.to_owned(), held.to_owned(), allowed.to_owned()),
                "{value}"
            );
        }
    }

    #[test]
    fn an_invalid_timestamp_is_rejected_with_the_expected_format() {
        let value = json!({"metadata": {"name": "a", "creationTimestamp": "yesterday"}});
        let (field, held, _) = refused(Kind::Namespace, &value);
        assert_eq!(
            (field.as_str(), held.as_str()),
            ("metadata.creationTimestamp", "\"yesterday\"")
        );
    }

    #[test]
    fn null_counts_as_absent_and_unknown_fields_are_ignored() {
        let value = json!({
            "apiVersion": "v1", "kind": "Pod", "status": null, "extra": [1],
            "metadata": {
                "name": "a", "labels": null, "annotations": null, "creationTimestamp": null, "ownerReferences": null,
            },
            "spec": {"hostNetwork": null, "containers": [{"name": "x"}]},
        });
        let object = Object::from_value(Kind::Pod, &value).expect("is a Pod");
        assert_eq!(object.reference().to_string(), "Pod default/a");
        assert_eq!(object.metadata().annotations.len(), 0);
    }

    #[test]
    fn a_kind_is_found_by_its_version_too() {
        for kind in Kind::ALL {
            assert_eq!(Kind::find(kind.api_version(), kind.name()), Some(kind));
        }
        assert_eq!(Kind::find("crd.antrea.io/v1alpha2", "Egress"), None);
        assert_eq!(Kind::find("v1", "StatefulSet"), None);
    }
}
