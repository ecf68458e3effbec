//! Checks the Kubernetes version, and whether another Holdfast installation holds the Lease.

use holdfast_k8s_client::with_timeout;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kube::api::ListParams;
use kube::{Api, Client};

use super::check::Check;
use super::finding::Finding;
use crate::group_lease::{NAME, NAMESPACE, serving};

/// The oldest supported Kubernetes 1.x. Older ones reject the CRDs, whose validation rules use CEL's `ip` and `cidr`.
const OLDEST_MINOR_VERSION: u32 = 31;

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
        let found = format!("{} is older than 1.{OLDEST_MINOR_VERSION}", version.git_version);
        Finding::failed(about, found, format!("upgrade Kubernetes to 1.{OLDEST_MINOR_VERSION} or newer"))
    }
}

/// Whether a version is supported. Some providers write `33+` for the minor version.
fn is_supported(major: &str, minor: &str) -> bool {
    let number = |text: &str| text.trim_end_matches(|it: char| !it.is_ascii_digit()).parse::<u32>().unwrap_or(0);
    (number(major), number(minor)) >= (1, OLDEST_MINOR_VERSION)
}

/// A warning if the Egress gateway cannot learn the Service CIDRs.
pub async fn check_service_cidrs(client: &Client) -> Option<Check> {
    let api = Api::<ServiceCIDR>::all(client.clone());
    let list = with_timeout(api.list(&ListParams::default())).await;
    list.is_err_and(|error| error.status_code() == Some(404)).then(|| {
        let found = "are not served before Kubernetes 1.33, so the Egress gateway cannot discover the Service CIDR";
        let todo = "set the chart value agent.options.HOLDFAST_EGRESS_EXCEPT to the Service CIDR";
        Check::new(Finding::failed("ServiceCIDRs", found, todo), false)
    })
}

/// Checks that no other Raft cluster holds the Lease.
pub async fn check_lease(client: &Client, cluster: Option<&str>) -> Finding {
    let about = format!("Lease {NAMESPACE}/{NAME}");
    match serving(client, |_| ()).await {
        Err(error) => Finding::unknown(about, &error),
        Ok(None) => Finding::passed(about, "not held by any Holdfast installation"),
        Ok(Some(holder)) if Some(&*holder.cluster) == cluster => Finding::passed(about, format!("held by {holder}")),
        Ok(Some(holder)) => {
            let todo = format!("stop that installation, or if it is this one, pass --cluster={}", holder.cluster);
            Finding::failed(about, format!("already held by {holder}"), todo)
        }
    }
}

#[test]
fn versions_are_compared_as_numbers() {
    for (major, minor, supported) in [("1", "31", true), ("1", "100+", true), ("1", "30+", false), ("", "", false)] {
        assert_eq!(is_supported(major, minor), supported, "{major}.{minor}");
    }
}
