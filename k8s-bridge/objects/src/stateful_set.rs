//! `apps/v1` StatefulSet.

use std::collections::BTreeMap;

use holdfast_statemachine::Name;
use serde::Deserialize;

use super::metadata::null_is_default;
use super::{ObjectMeta, PodSpec};

/// A StatefulSet.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct StatefulSet {
    /// Metadata.
    pub metadata: ObjectMeta,
    /// The desired state.
    pub spec: StatefulSetSpec,
    /// The state that the StatefulSet controller reports; `None` in most manifests.
    #[serde(default)]
    pub status: Option<StatefulSetStatus>,
}

/// `spec` of a StatefulSet.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StatefulSetSpec {
    /// The number of Pods; 1 if it is not given.
    #[serde(default)]
    pub replicas: Option<u32>,
    /// How the Pods are numbered.
    #[serde(default, deserialize_with = "null_is_default")]
    pub ordinals: Ordinals,
    /// The Pod template.
    pub template: PodTemplate,
    /// How Pods of an older template are replaced.
    #[serde(default, deserialize_with = "null_is_default")]
    pub update_strategy: UpdateStrategy,
}

/// `spec.updateStrategy` of a StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct UpdateStrategy {
    /// `RollingUpdate` (the API server's default) or `OnDelete`.
    #[serde(default, rename = "type")]
    pub kind: Option<Name>,
}

/// `spec.ordinals` of a StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Ordinals {
    /// The first Pod's number.
    #[serde(default, deserialize_with = "null_is_default")]
    pub start: u32,
}

/// `spec.template` of a StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct PodTemplate {
    /// The metadata of the Pods.
    #[serde(default, deserialize_with = "null_is_default")]
    pub metadata: TemplateMeta,
    /// The `spec` of the Pods.
    #[serde(default, deserialize_with = "null_is_default")]
    pub spec: PodSpec,
}

/// Metadata of a Pod template; it has no name of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct TemplateMeta {
    /// Annotations.
    #[serde(default, deserialize_with = "null_is_default")]
    pub annotations: BTreeMap<Name, Name>,
}

/// `status` of a StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StatefulSetStatus {
    /// The revision of the template that Pods not yet updated have.
    #[serde(default)]
    pub current_revision: Option<Name>,
    /// The revision of the newest template that the controller has seen.
    #[serde(default)]
    pub update_revision: Option<Name>,
    /// The `metadata.generation` that the controller has seen.
    #[serde(default)]
    pub observed_generation: Option<i64>,
    /// The number of Pods.
    #[serde(default)]
    pub replicas: u32,
    /// The number of Pods that have the newest template and are not being deleted.
    #[serde(default)]
    pub updated_replicas: u32,
}
