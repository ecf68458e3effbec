//! Checks for unavailable `APIService` objects, which block Namespace deletion.

use holdfast_k8s_client::with_timeout;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use super::finding::Finding;

/// Checks the aggregated APIs. While one is unavailable, no Namespace can be deleted, so the Pods
/// and StatefulSets in it keep their addresses.
pub async fn check(client: &Client) -> Vec<Finding> {
    let about = "APIServices";
    let services =
        match with_timeout(Api::<APIService>::all(client.clone()).list(&ListParams::default()))
            .await
        {
            Ok(services) => services,
            Err(error) => return vec![Finding::unknown(about, &error.to_string())],
        };
    let findings: Vec<Finding> = services.iter().filter_map(check_api_service).collect();
    if findings.is_empty() {
        vec![Finding::passed(about, "all are available")]
    } else {
        findings
    }
}

fn check_api_service(service: &APIService) -> Option<Finding> {
    let backend = service.spec.as_ref()?.service.as_ref()?;
    let conditions = service
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_ref());
    let available = conditions
        .into_iter()
        .flatten()
        .find(|condition| condition.type_ == "Available");
    if available.is_some_and(|condition| condition.status == "True") {
        return None;
    }
    let why = available
        .and_then(|it| it.message.clone())
        .unwrap_or_else(|| "no status reported yet".to_owned());
    let name = service.name_any();
    let [namespace, backend] =
        [&backend.namespace, &backend.name].map(|it| it.as_deref().unwrap_or_default());
    let start = format!("start its backend (Service {namespace}/{backend})");
    let todo = format!("{start}, or if it was uninstalled: kubectl delete apiservice {name}");
    Some(Finding::failed(
        format!("APIService {name}"),
        format!("is unavailable, which blocks Namespace deletion: {why}"),
        todo,
    ))
}
