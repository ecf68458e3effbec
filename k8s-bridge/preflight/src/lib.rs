//! Checks that a cluster meets Holdfast's requirements, and names the remedy where it does not.
//! Read-only.
//!
//! | file | purpose |
//! |---|---|
//! | `finding` | the result of one check, with its remedy |
//! | `check` | whether a finding is a failure or a warning |
//! | `topic` | the list of all checks, which runs them and describes them |
//! | `plan` | the settings of the planned install |
//! | [`group_lease`] | finds the installation that holds the Lease |
//! | [`antrea_controller`] | detects a conflicting antrea-controller |
//! | `server` | the Kubernetes version, and whether another installation holds the Lease |
//! | `crds` | the installed CRDs and their stored versions |
//! | `antrea` | conflicts with Antrea's controller and agents |
//! | `webhooks` | admission webhooks that would reject pools and Egresses |
//! | `api_services` | unavailable aggregated APIs |
//! | `rbac` | the account's RBAC permissions |
//! | `bgp` | the BGPPolicy CRD, and the permissions for it |
//! | `floating` | the StatefulSets that ask for floating IPs |
//! | `storage` | storage classes and volumes |
//! | `replica_services` | Pods that use the cluster IPs of deleted Services |
//! | `nodes` | schedulable Nodes, kernels and container runtimes |
//! | `pod_security` | whether Pod Security admission accepts the Pods |
//! | `cni_objects` | reads the objects of a CNI |
//! | `cilium` | Cilium's settings, and its own egress gateway |
//! | `ovn` | OVN-Kubernetes' gateway mode |
//! | [`pod_ranges`] | the CNI's own Pod ranges |
//! | `bypass` | CNI modes that bypass netfilter |
//! | `cni` | the settings for each CNI |

mod antrea;
pub mod antrea_controller;
mod api_services;
mod bgp;
mod bypass;
mod check;
mod cilium;
mod claims;
mod cni;
mod cni_objects;
mod crds;
mod finding;
mod floating;
pub mod group_lease;
mod nodes;
mod ovn;
mod plan;
pub mod pod_ranges;
mod pod_security;
mod rbac;
mod replica_services;
mod server;
mod storage;
mod topic;
mod webhooks;

use holdfast_statemachine::adopt::Mode;
use kube::Client;

pub use bypass::{Bypass, CniSettings};
pub use check::Check;
pub use claims::{check_claim, find_terminating_claims};
pub use finding::Finding;
pub use plan::{Plan, Storage};
pub use replica_services::find_recreated_services;
pub use topic::describe_checks;
use topic::{Inspection, Topic};

/// Checks the mode's requirements on the Kubernetes API. `cluster`: the ID of a Raft cluster that
/// may already serve it.
pub async fn preflight(client: &Client, mode: Mode, cluster: Option<&str>) -> Vec<Finding> {
    let lease = server::check_lease(client, cluster, None).await;
    let plan = Plan {
        installs_crds: false,
        ..Plan::default()
    };
    let inspection = Inspection {
        client,
        mode,
        plan: &plan,
        lease: lease.finding,
        is_new: false,
    };

    let checks = inspection.run_checks(&Topic::OF_API).await;
    checks.into_iter().map(|check| check.finding).collect()
}

/// Runs the checks of [`preflight`], and checks the requirements of the install that `plan`
/// describes.
///
/// With a `cluster`, or if the plan's Namespace has the controller that holds the Lease, the
/// replicas run already. So storage and scheduling can only be warnings.
pub async fn predict(
    client: &Client,
    mode: Mode,
    cluster: Option<&str>,
    plan: &Plan,
) -> Vec<Check> {
    let lease = Box::pin(server::check_lease(client, cluster, Some(&plan.namespace))).await;
    let is_new = cluster.is_none() && !lease.is_ours;

    let inspection = Inspection {
        client,
        mode,
        plan,
        lease: lease.finding,
        is_new,
    };
    inspection.run_checks(&Topic::list_all()).await
}
