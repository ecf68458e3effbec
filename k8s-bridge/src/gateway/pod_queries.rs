//! The queries about Pods that the Egress gateway sends to the leader's bridge.

use std::collections::{BTreeMap, HashSet};

use holdfast_k8s_selection::PodSelection;
use holdfast_statemachine::Name;
use tokio::sync::{mpsc, oneshot};

/// This replica has not listed the Pods: it is not the leader, or the API server has not responded
/// yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the leader has not listed the Pods yet")]
pub struct NotListed;

/// A request to the tracker to explain one Pod.
#[derive(Debug)]
pub struct ExplainRequest {
    pub namespace: Name,
    pub name: Name,
    pub reply: oneshot::Sender<Option<PodSelection>>,
}

/// The query state that the current leader session's tracker shares. It is cleared when that
/// session ends.
#[derive(Debug, Default)]
pub struct PodQueries {
    /// The UIDs of the hostNetwork Pods without a `deletionTimestamp`.
    pub on_host: HashSet<Name>,
    /// The number of Pods of each Egress.
    pub selected: BTreeMap<Name, u32>,
    /// The channel for explain requests, once the Pods are listed.
    pub explainer: Option<mpsc::Sender<ExplainRequest>>,
}
