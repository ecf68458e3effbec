//! Checks the BGPPolicy CRD and the RBAC permissions for it. The gateway works without them, so
//! these only warn.

use holdfast_k8s_client::{or_absent, with_timeout};
use holdfast_k8s_objects::crds::bgp_policy::DEFINITION;
use holdfast_k8s_objects::crds::{LABEL, STANDALONE};
use k8s_openapi::api::authorization::v1::ResourceAttributes;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::{Api, Client, ResourceExt};

use super::check::Check;
use super::finding::Finding;
use super::plan::Plan;
use super::rbac;

const FILE: &str = "deploy/options/egress-gateway/bgp.yaml";
const MANIFEST: &str = include_str!("../../../deploy/options/egress-gateway/bgp.yaml");

/// Checks the CRD and the permissions. Returns nothing without the Egress gateway.
pub async fn check(client: &Client, plan: &Plan) -> Vec<Check> {
    if !plan.egress_gateway {
        return Vec::new();
    }
    let namespace = Some(client.default_namespace().to_owned());
    let mut needed = rbac::parse_role_permissions(MANIFEST, "ClusterRole");
    let of_secret = rbac::parse_role_permissions(MANIFEST, "Role").into_iter();
    needed.extend(of_secret.map(|right| ResourceAttributes {
        namespace: namespace.clone(),
        ..right
    }));
    let findings = [
        check_crd(client, plan.installs_crds).await,
        rbac::check_permissions(client, "RBAC for BGP", needed, FILE).await,
    ];
    findings
        .into_iter()
        .map(|finding| Check::new(finding, false))
        .collect()
}

async fn check_crd(client: &Client, installs_crds: bool) -> Finding {
    let about = format!("definition {DEFINITION}");
    let api = Api::<CustomResourceDefinition>::all(client.clone());
    let read = async {
        or_absent::<CustomResourceDefinition, _>(api.get(DEFINITION).await, &(), DEFINITION)
    };
    let apply = |flags| {
        format!("kubectl apply --server-side --field-manager=holdfast {flags}-k deploy/crds")
    };
    match with_timeout(read).await {
        Ok(Ok(found))
            if found
                .labels()
                .get(LABEL)
                .is_some_and(|value| value == STANDALONE) =>
        {
            Finding::passed(about, "is Holdfast's CRD")
        }
        Ok(Ok(_)) => {
            let found = "is Antrea's CRD, so BGPPolicies have no status and no 4-byte ASNs";
            Finding::failed(about, found, apply("--force-conflicts "))
        }
        Ok(Err(_)) if installs_crds => {
            Finding::passed(about, "the CRD is missing; the chart will install it")
        }
        Ok(Err(_)) => Finding::failed(
            about,
            "the CRD is missing, so the agents' BGP speakers stay off",
            apply(""),
        ),
        Err(error) => Finding::unknown(about, &error.to_string()),
    }
}
