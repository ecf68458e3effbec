//! Checks for admission webhooks that would reject pools and Egresses.

use holdfast_k8s_client::{RequestError, with_timeout};
use holdfast_statemachine::adopt::Mode;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, Client, ResourceExt};
use serde::Deserialize;

use super::finding::Finding;

/// The kinds of webhook configurations, with their plurals.
const KINDS: [(&str, &str); 2] = [
    (
        "ValidatingWebhookConfiguration",
        "validatingwebhookconfigurations",
    ),
    (
        "MutatingWebhookConfiguration",
        "mutatingwebhookconfigurations",
    ),
];
/// The resources that Holdfast or its users write.
const RESOURCES: [&str; 3] = ["ippools", "externalippools", "egresses"];
/// The group of these resources.
const GROUP: &str = "crd.antrea.io";

/// One webhook of either kind of configuration.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Webhook {
    name: String,
    client_config: ClientConfig,
    #[serde(default)]
    rules: Vec<Rule>,
    /// Defaults to `Fail`.
    failure_policy: Option<String>,
}

#[derive(Debug, Deserialize)]
struct ClientConfig {
    /// Absent if the webhook has a URL.
    service: Option<Service>,
}

#[derive(Debug, Deserialize)]
struct Service {
    namespace: String,
    name: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    #[serde(default)]
    api_groups: Vec<String>,
    #[serde(default)]
    resources: Vec<String>,
}

impl Rule {
    /// Whether it matches pools or Egresses, or their status.
    fn matches_pools_or_egresses(&self) -> bool {
        let of_group = self
            .api_groups
            .iter()
            .any(|group| group == "*" || group == GROUP);
        let is_ours = |resource: &String| {
            let resource = resource.split('/').next().unwrap_or_default();
            resource == "*" || RESOURCES.contains(&resource)
        };
        of_group && self.resources.iter().any(is_ours)
    }
}

/// Checks every webhook that matches pools or Egresses.
pub async fn check_webhooks(client: &Client, mode: Mode) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (kind, plural) in KINDS {
        match list_matching_webhooks(client, kind, plural).await {
            Ok(webhooks) => {
                for (configuration, webhook) in webhooks {
                    let is_served = match &webhook.client_config.service {
                        None => Ok(true),
                        Some(service) => has_endpoints(client, service).await,
                    };
                    findings.push(check_webhook(&configuration, &webhook, mode, is_served));
                }
            }
            Err(error) => findings.push(Finding::unknown(plural, &error.to_string())),
        }
    }
    if findings.is_empty() {
        vec![Finding::passed(
            "webhooks",
            "no admission webhook applies to pools or Egresses",
        )]
    } else {
        findings
    }
}

#[derive(Debug, thiserror::Error)]
enum ListError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("{0}: {1}")]
    Malformed(String, #[source] serde_json::Error),
}

/// Lists the webhooks of a kind that match pools or Egresses, each with the kubectl name of its
/// configuration.
async fn list_matching_webhooks(
    client: &Client,
    kind: &str,
    plural: &str,
) -> Result<Vec<(String, Webhook)>, ListError> {
    let group = GroupVersionKind::gvk("admissionregistration.k8s.io", "v1", kind);
    let all = Api::<DynamicObject>::all_with(
        client.clone(),
        &ApiResource::from_gvk_with_plural(&group, plural),
    );
    let mut asked = Vec::new();
    for configuration in with_timeout(all.list(&ListParams::default())).await? {
        let name = format!("{} {}", kind.to_lowercase(), configuration.name_any());
        let Some(webhooks) = configuration.data.get("webhooks") else {
            continue;
        };
        let webhooks = Vec::<Webhook>::deserialize(webhooks)
            .map_err(|error| ListError::Malformed(name.clone(), error))?;
        let of_ours = webhooks
            .into_iter()
            .filter(|webhook| webhook.rules.iter().any(Rule::matches_pools_or_egresses));
        asked.extend(of_ours.map(|webhook| (name.clone(), webhook)));
    }
    Ok(asked)
}

/// Whether a Service has an endpoint that is ready.
async fn has_endpoints(client: &Client, service: &Service) -> Result<bool, RequestError> {
    let slices = Api::<EndpointSlice>::namespaced(client.clone(), &service.namespace);
    let of_service =
        ListParams::default().labels(&format!("kubernetes.io/service-name={}", service.name));
    let slices = with_timeout(slices.list(&of_service)).await?;
    let mut endpoints = slices
        .iter()
        .flat_map(|slice| slice.endpoints.iter().flatten());
    // An endpoint without a `ready` condition counts as ready.
    Ok(endpoints.any(|it| {
        it.conditions
            .as_ref()
            .and_then(|conditions| conditions.ready)
            != Some(false)
    }))
}

/// `configuration`: the webhook's configuration, as kubectl names it. `is_served`: whether its
/// Service has an endpoint.
fn check_webhook(
    configuration: &str,
    webhook: &Webhook,
    mode: Mode,
    is_served: Result<bool, RequestError>,
) -> Finding {
    let about = format!("webhook {}", webhook.name);
    let patch = format!(
        r#"{{"webhooks":[{{"$patch":"delete","name":"{}"}}]}}"#,
        webhook.name
    );
    let remove = format!("kubectl patch {configuration} -p '{patch}'");

    if mode == Mode::Standalone && webhook.name.ends_with(".antrea.io") {
        // Once its features are off, antrea-controller has no handler for it. The API server takes
        // that for a refusal.
        return Finding::failed(
            about,
            "sends pools and Egresses to antrea-controller, which would reject them all",
            remove,
        );
    }

    let service = webhook
        .client_config
        .service
        .as_ref()
        .map(|it| format!("Service {}/{}", it.namespace, it.name));
    let service = service.unwrap_or_else(|| "its URL".to_owned());
    let fails = webhook.failure_policy.as_deref() != Some("Ignore");
    match is_served {
        Err(error) => Finding::unknown(about, &error.to_string()),
        Ok(false) if fails => {
            let found =
                format!("rejects all pools and Egresses, because {service} has no endpoints");
            let todo = format!("start its backend, or if it was uninstalled: {remove}");
            Finding::failed(about, found, todo)
        }
        Ok(_) if fails => Finding::passed(
            about,
            format!("is available; writes are rejected whenever {service} is unreachable"),
        ),
        Ok(_) => Finding::passed(
            about,
            format!("fails open: writes are admitted while {service} is unreachable"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn webhook(name: &str, resource: &str, policy: Option<&str>) -> Webhook {
        let webhook = json!({
            "name": name,
            "clientConfig": {"service": {"namespace": "policies", "name": "judge"}},
            "rules": [{"apiGroups": ["*"], "resources": ["pods"]}, {"apiGroups": [GROUP], "resources": [resource]}],
            "failurePolicy": policy,
        });
        serde_json::from_value(webhook).expect("is a webhook")
    }

    #[test]
    fn only_webhooks_of_our_kinds_count() {
        for (resource, counts) in [
            ("ippools", true),
            ("egresses/status", true),
            ("*", true),
            ("*/*", true),
            ("tiers", false),
        ] {
            assert_eq!(
                webhook("a", resource, None)
                    .rules
                    .iter()
                    .any(Rule::matches_pools_or_egresses),
                counts,
                "{resource}"
            );
        }
    }

    #[test]
    fn a_webhook_without_endpoints_refuses_everything_unless_it_may_be_ignored() {
        let fits = |name, policy, mode, is_served| {
            check_webhook("x", &webhook(name, "ippools", policy), mode, Ok(is_served))
                .todo
                .is_none()
        };
        for mode in [Mode::Standalone, Mode::Antrea] {
            assert!(
                !fits("judge.io", None, mode, false)
                    && !fits("judge.io", Some("Fail"), mode, false)
            );
            assert!(
                fits("judge.io", None, mode, true) && fits("judge.io", Some("Ignore"), mode, false)
            );
        }
        // antrea-controller refuses pools once its features are off, even while it runs.
        assert!(!fits(
            "ippoolvalidator.antrea.io",
            None,
            Mode::Standalone,
            true
        ));
        assert!(fits("ippoolvalidator.antrea.io", None, Mode::Antrea, true));
    }
}
