//! Kubernetes API errors, with the RBAC remedy for a 403.

use std::time::Duration;

use holdfast_api::ClientError;
use holdfast_k8s_client::cause;

use crate::failure::Failure;

/// The roles of Holdfast, the highest first. `deploy/group/people.yaml` has a Role of Kubernetes
/// for each.
pub const ROLES: [&str; 3] = ["admin", "operator", "viewer"];

/// Whether the error is a 403.
pub fn is_forbidden(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 403)
}

/// The remedy for missing RBAC permissions that every role needs.
pub fn role_binding_remedy(namespace: &str) -> String {
    let roles = ROLES.map(|role| format!("holdfast-{role}")).join(", ");
    format!(
        "a cluster administrator can grant the permissions: kubectl create rolebinding NAME -n {namespace} \
         --role=holdfast-viewer --user=YOU (the Roles are {roles})"
    )
}

/// The error for a forbidden port-forward. The caller has read the StatefulSet already, so it is
/// most likely a viewer, whom [`role_binding_remedy`] would not help.
pub fn port_forward_refusal(namespace: &str) -> String {
    format!(
        "you may not forward ports of Pods in the Namespace {namespace}; if the replicas use the host network, \
         the Role holdfast-viewer does not allow that: use --endpoints holdfast.{namespace}.svc:7601 with the \
         certificate in the Secret holdfast-viewer, or ask for the Role holdfast-operator or the chart value \
         viewerPortForward=true (see docs/operations/security.md)"
    )
}

/// Converts an API error. A 403 gets the remedy.
pub fn api_error(what: &str, error: &kube::Error, remedy: &str) -> Failure {
    match error {
        kube::Error::Api(status) if status.code == 403 => {
            Failure::Refused(format!("{}; {remedy}", status.message))
        }
        kube::Error::Api(_) => Failure::Refused(format!("{what}: {}", cause(error))),
        _ => unreachable_error(cause(error)),
    }
}

pub fn timeout_error(waited: Duration) -> Failure {
    unreachable_error(format!("no response within {} s", waited.as_secs_f64()))
}

fn unreachable_error(why: String) -> Failure {
    ClientError::Unreachable {
        tried: vec![("the Kubernetes API".to_owned(), why)],
    }
    .into()
}
