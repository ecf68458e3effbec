//! Checks the Kubernetes version, and whether another Holdfast installation holds the Lease.

use holdfast_k8s_client::answered;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kube::api::ListParams;
use kube::{Api, Client};

use super::check::Check;
use super::finding::Finding;
use crate::group_lease::{NAME, NAMESPACE, serving};

/// The oldest supported Kubernetes 1.x. Older ones reject the CRDs, whose validation rules use CEL's `ip` and `cidr`.
const OLDEST: u32 = 31;

/// Checks the version of the API server.
pub async fn version(client: &Client) -> Finding {
    let about = "Kubernetes";
    let version = match answered(client.apiserver_version()).await {
        Ok(version) => version,
        Err(error) => return Finding::unknown(about, &error.to_string()),
    };
    if is_supported(&version.major, &version.minor) {
        Finding::fit(about, format!("{} is supported", version.git_version))
    } else {
        let found = format!("{} is older than 1.{OLDEST}", version.git_version);
        Finding::unfit(about, found, format!("upgrade Kubernetes to 1.{OLDEST} or newer"))
    }
}

/// Whether a version is supported. Some providers write `33+` for the minor version.
fn is_supported(major: &str, minor: &str) -> bool {
    let number = |text: &str| text.trim_end_matches(|it: char| !it.is_ascii_digit()).parse::<u32>().unwrap_or(0);
    (number(major), number(minor)) >= (1, OLDEST)
}

/// A warning if the Egress gateway cannot learn the Service CIDRs.
pub async fn service_cidrs(client: &Client) -> Option<Check> {
    let api = Api::<ServiceCIDR>::all(client.clone());
    let list = answered(api.list(&ListParams::default())).await;
    list.is_err_and(|error| error.status_code() == Some(404)).then(|| {
        let found = "are not served before Kubernetes 1.33, so the Egress gateway cannot discover the Service CIDR";
        let todo = "set the chart value agent.options.HOLDFAST_EGRESS_EXCEPT to the Service CIDR";
        Check::new(Finding::unfit("ServiceCIDRs", found, todo), false)
    })
}

/// Checks that no other Raft cluster holds the Lease.
pub async fn group(client: &Client, cluster: Option<&str>) -> Finding {
    let about = format!("Lease {NAMESPACE}/{NAME}");
    match serving(client, |_| ()).await {
        Err(error) => Finding::unknown(about, &error),
        Ok(None) => Finding::fit(about, "not held by any Holdfast installation"),
        Ok(Some(holder)) if Some(&*holder.cluster) == cluster => Finding::fit(about, format!("held by {holder}")),
        Ok(Some(holder)) => {
            let todo = format!("stop that installation, or if it is this one, pass --cluster={}", holder.cluster);
            Finding::unfit(about, format!("already held by {holder}"), todo)
        }
    }
}

#[test]
fn versions_are_compared_as_numbers() {
    for (major, minor, supported) in [("1", "31", true), ("1", "100+", true), ("1", "30+", false), ("", "", false)] {
        assert_eq!(is_supported(major, minor), supported, "{major}.{minor}");
    }
}
