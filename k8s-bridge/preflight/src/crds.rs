//! Checks whether Holdfast's or Antrea's CRDs are installed, and their stored versions.

use holdfast_k8s_client::{or_absent, with_timeout};
use holdfast_k8s_objects::crds::{LABEL, NAMES, STANDALONE};
use holdfast_statemachine::adopt::Mode;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::{Api, Client, ResourceExt};

use super::finding::Finding;

/// The only version of Holdfast's CRDs.
const VERSION: &str = "v1beta1";

/// Checks each required CRD. `installs_crds`: whether the install creates missing ones.
pub async fn check(client: &Client, mode: Mode, installs_crds: bool) -> Vec<Finding> {
    let definitions = Api::<CustomResourceDefinition>::all(client.clone());
    let mut findings = Vec::new();
    for name in NAMES {
        let read = async {
            or_absent::<CustomResourceDefinition, _>(definitions.get(name).await, &(), name)
        };
        findings.push(match with_timeout(read).await {
            Ok(Err(_)) if installs_crds && mode == Mode::Standalone => Finding::passed(
                finding_subject(name),
                "the CRD is missing; the chart will install it",
            ),
            Ok(found) => check_crd(name, found.ok().as_ref(), mode),
            Err(error) => Finding::unknown(finding_subject(name), &error.to_string()),
        });
    }
    findings
}

fn finding_subject(name: &str) -> String {
    format!("definition {name}")
}

fn check_crd(name: &str, found: Option<&CustomResourceDefinition>, mode: Mode) -> Finding {
    let Some(definition) = found else {
        let todo = match mode {
            Mode::Standalone => {
                "kubectl apply --server-side --field-manager=holdfast -k deploy/crds    # not needed for the chart: use --helm"
            }
            Mode::Antrea => "install Antrea with the feature gate AntreaIPAM enabled",
        };
        return Finding::failed(finding_subject(name), "the CRD is missing", todo);
    };
    let is_ours = definition
        .labels()
        .get(LABEL)
        .is_some_and(|value| value == STANDALONE);
    match mode {
        Mode::Antrea if is_ours => {
            let todo = format!(
                "kubectl label customresourcedefinition {name} {LABEL}-, then apply Antrea's CRDs"
            );
            Finding::failed(
                finding_subject(name),
                format!("is Holdfast's CRD: it has the label {LABEL}"),
                todo,
            )
        }
        Mode::Antrea => Finding::passed(finding_subject(name), "is Antrea's CRD"),
        Mode::Standalone => check_standalone_crd(name, definition, is_ours),
    }
}

fn check_standalone_crd(
    name: &str,
    definition: &CustomResourceDefinition,
    is_ours: bool,
) -> Finding {
    let stored = definition
        .status
        .as_ref()
        .and_then(|status| status.stored_versions.as_ref());
    let others: Vec<&str> = stored
        .into_iter()
        .flatten()
        .map(String::as_str)
        .filter(|it| *it != VERSION)
        .collect();
    if !others.is_empty() {
        let found = format!(
            "objects may still be stored in version {}",
            others.join(", ")
        );
        let plural = plural(name);
        let status = format!(r#"{{"status":{{"storedVersions":["{VERSION}"]}}}}"#);
        let todo = format!(
            "kubectl get {plural}.{VERSION}.crd.antrea.io -o json | kubectl replace -f -\n\
             kubectl patch customresourcedefinition {name} --subresource=status --type=merge -p '{status}'"
        );
        return Finding::failed(finding_subject(name), found, todo);
    }

    let has_webhook = definition
        .spec
        .conversion
        .as_ref()
        .is_some_and(|conversion| conversion.strategy == "Webhook");
    let is_served = definition
        .labels()
        .get("served-by")
        .is_some_and(|by| by == "antrea-controller");
    if has_webhook || is_served {
        // antrea-controller keeps the certificates of all definitions with this label, and gives up
        // at the first one that has no webhook.
        let patch = r#"{"metadata":{"labels":{"served-by":null}},"spec":{"conversion":{"strategy":"None","webhook":null}}}"#;
        let todo =
            format!("kubectl patch customresourcedefinition {name} --type=merge -p '{patch}'");
        return Finding::failed(
            finding_subject(name),
            "uses antrea-controller as its conversion webhook",
            todo,
        );
    }

    if is_ours {
        return Finding::passed(finding_subject(name), "is Holdfast's CRD");
    }

    let todo =
        "kubectl apply --server-side --field-manager=holdfast --force-conflicts -k deploy/crds";
    Finding::failed(
        finding_subject(name),
        format!("is Antrea's CRD: it lacks the label {LABEL}"),
        todo,
    )
}

fn plural(name: &str) -> &str {
    name.split('.').next().unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn todo(definition: &Value, mode: Mode) -> Option<String> {
        let definition = serde_json::from_value(definition.clone()).expect("is a definition");
        check_crd("ippools.crd.antrea.io", Some(&definition), mode).todo
    }

    #[test]
    fn a_definition_is_taken_over_step_by_step() {
        let mut definition = json!({
            "metadata": {"labels": {"served-by": "antrea-controller"}},
            "spec": {
                "group": "crd.antrea.io", "scope": "Cluster", "names": {"kind": "IPPool", "plural": "ippools"},
                "versions": [], "conversion": {"strategy": "Webhook"},
            },
            "status": {"storedVersions": ["v1alpha2", "v1beta1"]},
        });
        let mut next = |part: &str, path: &str, value: Value| {
            let todo = todo(&definition, Mode::Standalone).expect("there is something to do");
            assert!(todo.contains(part), "{todo}");
            *definition.pointer_mut(path).expect("is there") = value;
        };
        next(
            "storedVersions",
            "/status/storedVersions",
            json!(["v1beta1"]),
        );
        next("served-by", "/metadata/labels", json!({}));
        next("conversion", "/spec/conversion/strategy", json!("None"));
        next(
            "--force-conflicts",
            "/metadata/labels",
            json!({LABEL: STANDALONE}),
        );
        assert_eq!(todo(&definition, Mode::Standalone), None);
        assert!(
            todo(&definition, Mode::Antrea).is_some_and(|todo| todo.contains("holdfast.dev/crds-"))
        );
    }
}
