//! Checks the Kubernetes version, and whether another Holdfast installation holds the Lease.

use holdfast_k8s_client::with_timeout;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kube::api::ListParams;
use kube::{Api, Client};

use super::check::Check;
use super::finding::Finding;
use crate::group_lease::{Holder, NAME, NAMESPACE, serving};

/// The oldest supported Kubernetes 1.x. Older ones reject the CRDs, whose validation rules use
/// CEL's `ip` and `cidr`.
const OLDEST_MINOR_VERSION: u32 = 31;
/// The name of the replicas' StatefulSet, in the chart and in the manifests.
const STATEFUL_SET: &str = "holdfast";

/// Checks the version of the API server.
pub async fn check_version(client: &Client) -> Finding {
    let about = "Kubernetes";
    let version = match with_timeout(client.apiserver_version()).await {
        Ok(version) => version,
        Err(error) => return Finding::unknown(about, &error.to_string()),
    };
    if is_supported(&version.major, &version.minor) {
        Finding::passed(about, format!("{} is supported", version.git_version))
    } else {
        let found = format!(
            "{} is older than 1.{OLDEST_MINOR_VERSION}",
            version.git_version
        );
        Finding::failed(
            about,
            found,
            format!("upgrade Kubernetes to 1.{OLDEST_MINOR_VERSION} or newer"),
        )
    }
}

/// Whether a version is supported. Some providers write `33+` for the minor version.
fn is_supported(major: &str, minor: &str) -> bool {
    let number = |text: &str| {
        text.trim_end_matches(|it: char| !it.is_ascii_digit())
            .parse::<u32>()
            .unwrap_or(0)
    };
    (number(major), number(minor)) >= (1, OLDEST_MINOR_VERSION)
}

/// A warning if the Egress gateway cannot learn the Service CIDRs.
pub async fn check_service_cidrs(client: &Client) -> Option<Check> {
    let api = Api::<ServiceCIDR>::all(client.clone());
    let list = with_timeout(api.list(&ListParams::default())).await;
    list.is_err_and(|error| error.status_code() == Some(404))
        .then(|| {
            let found = "are not served before Kubernetes 1.33, so the Egress gateway cannot discover the Service CIDR";
            let todo = "set the chart value agent.options.HOLDFAST_EGRESS_EXCEPT to the Service CIDR";
            Check::new(Finding::failed("ServiceCIDRs", found, todo), false)
        })
}

/// The result of [`check_lease`].
pub struct LeaseCheck {
    pub finding: Finding,
    /// Whether the installation that is being checked holds the Lease.
    pub is_ours: bool,
}

/// Checks that no other installation holds the Lease. Ours is the one with the ID `cluster`, or
/// else the one in `namespace`, which the planned install would upgrade.
pub async fn check_lease(
    client: &Client,
    cluster: Option<&str>,
    namespace: Option<&str>,
) -> LeaseCheck {
    let about = format!("Lease {NAMESPACE}/{NAME}");
    let holder = match serving(client, |_| ()).await {
        Ok(Some(holder)) => holder,
        Ok(None) => {
            return LeaseCheck {
                finding: Finding::passed(about, "not held by any Holdfast installation"),
                is_ours: false,
            };
        }
        Err(error) => {
            return LeaseCheck {
                finding: Finding::unknown(about, &error),
                is_ours: false,
            };
        }
    };

    let is_ours = match (cluster, namespace) {
        (Some(cluster), _) => holder.cluster == cluster,
        (None, Some(namespace)) => is_installed_in(client, &holder, namespace).await,
        (None, None) => false,
    };
    let finding = if is_ours {
        Finding::passed(about, format!("held by {holder}"))
    } else {
        let todo = format!(
            "stop that installation, or if it is this one, pass its --namespace or --cluster={}",
            holder.cluster
        );
        Finding::failed(about, format!("already held by {holder}"), todo)
    };
    LeaseCheck { finding, is_ours }
}

/// Whether the holder runs in this Namespace. One outside Kubernetes names its kubeconfig's
/// Namespace, so the StatefulSet must exist too.
async fn is_installed_in(client: &Client, holder: &Holder, namespace: &str) -> bool {
    let sets = Api::<StatefulSet>::namespaced(client.clone(), namespace);
    holder
        .replica
        .ends_with(&format!(", Namespace {namespace}"))
        && with_timeout(sets.get(STATEFUL_SET)).await.is_ok()
}

#[test]
fn versions_are_compared_as_numbers() {
    for (major, minor, supported) in [
        ("1", "31", true),
        ("1", "100+", true),
        ("1", "30+", false),
        ("", "", false),
    ] {
        assert_eq!(is_supported(major, minor), supported, "{major}.{minor}");
    }
}
