//! Checks the account's RBAC permissions against the roles in `deploy/`.

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_k8s_client::{RequestError, with_timeout};
use holdfast_statemachine::adopt::Mode;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec,
};
use k8s_openapi::api::rbac::v1::PolicyRule;
use kube::api::PostParams;
use kube::{Api, Client};
use serde_json::Value;

use super::finding::Finding;

const STANDALONE: &str = include_str!("../../../deploy/standalone/rbac.yaml");
const ANTREA: &str = include_str!("../../../deploy/antrea/rbac.yaml");
const CONCURRENT_REVIEWS_MAX: usize = 8;
/// The maximum number of missing permissions in a finding.
const LISTED_MAX: usize = 8;

/// Checks that this account has every permission that the mode needs.
pub async fn check(client: &Client, mode: Mode) -> Finding {
    let file = match mode {
        Mode::Standalone => "deploy/standalone/rbac.yaml",
        Mode::Antrea => "deploy/antrea/rbac.yaml",
    };
    check_permissions(
        client,
        "rights of this account",
        required_permissions(mode),
        file,
    )
    .await
}

/// Checks these permissions with `SelfSubjectAccessReview` requests. `file` is the manifest that
/// grants them.
pub async fn check_permissions(
    client: &Client,
    about: &str,
    needed: Vec<ResourceAttributes>,
    file: &str,
) -> Finding {
    let total = needed.len();
    let asked = stream::iter(needed)
        .map(|right| async move { Ok((is_granted(client, &right).await?, right)) });
    let answers: Result<Vec<(bool, ResourceAttributes)>, RequestError> =
        asked.buffered(CONCURRENT_REVIEWS_MAX).try_collect().await;
    let missing: Vec<String> = match answers {
        Ok(answers) => answers
            .iter()
            .filter(|(granted, _)| !granted)
            .map(|(_, right)| format_permission(right))
            .collect(),
        Err(error) => return Finding::unknown(about, &error.to_string()),
    };
    if missing.is_empty() {
        return Finding::passed(
            about,
            format!("all {total} required RBAC permissions are granted"),
        );
    }
    let unnamed = missing.len().saturating_sub(LISTED_MAX);
    let rest = (unnamed > 0).then(|| format!("and {unnamed} more"));
    let named: Vec<String> = missing.into_iter().take(LISTED_MAX).chain(rest).collect();
    let todo = format!(
        "apply your installation's manifests with kubectl, or grant this account the permissions in {file}"
    );
    Finding::failed(
        about,
        format!("missing RBAC permissions: {}", named.join(", ")),
        todo,
    )
}

async fn is_granted(client: &Client, right: &ResourceAttributes) -> Result<bool, RequestError> {
    let spec = SelfSubjectAccessReviewSpec {
        resource_attributes: Some(right.clone()),
        ..Default::default()
    };
    let review = SelfSubjectAccessReview {
        spec,
        ..Default::default()
    };
    let reviews = Api::<SelfSubjectAccessReview>::all(client.clone());
    let answer = with_timeout(reviews.create(&PostParams::default(), &review)).await?;
    Ok(answer.status.is_some_and(|status| status.allowed))
}

/// The permissions that the mode's manifest grants.
fn required_permissions(mode: Mode) -> Vec<ResourceAttributes> {
    let manifest = match mode {
        Mode::Standalone => STANDALONE,
        Mode::Antrea => ANTREA,
    };
    parse_role_permissions(manifest, "ClusterRole")
}

/// The permissions of a manifest's first `ClusterRole` or `Role`.
pub fn parse_role_permissions(manifest: &str, kind: &str) -> Vec<ResourceAttributes> {
    let objects: Vec<Value> =
        serde_saphyr::from_multiple(manifest).expect("a test reads our own manifest");
    let role = objects
        .into_iter()
        .find(|object| object["kind"] == kind)
        .unwrap_or_default();
    let rules: Vec<PolicyRule> =
        serde_json::from_value(role["rules"].clone()).expect("a test reads our own manifest");
    rules.iter().flat_map(expand_rule).collect()
}

fn expand_rule(rule: &PolicyRule) -> Vec<ResourceAttributes> {
    let names: Vec<Option<&String>> = match &rule.resource_names {
        Some(names) => names.iter().map(Some).collect(),
        None => vec![None],
    };
    let mut rights = Vec::new();
    for group in rule.api_groups.iter().flatten() {
        for resource in rule.resources.iter().flatten() {
            let (resource, part) = resource
                .split_once('/')
                .map_or((&**resource, None), |(one, part)| (one, Some(part)));
            let right = |verb: &String, name: Option<&String>| ResourceAttributes {
                group: Some(group.clone()),
                resource: Some(resource.to_owned()),
                subresource: part.map(str::to_owned),
                verb: Some(verb.clone()),
                name: name.cloned(),
                ..ResourceAttributes::default()
            };
            rights.extend(
                rule.verbs
                    .iter()
                    .flat_map(|verb| names.iter().map(move |name| right(verb, *name))),
            );
        }
    }
    rights
}

/// Formats a permission such as `update ippools/status`.
fn format_permission(right: &ResourceAttributes) -> String {
    let verb = right.verb.as_deref().unwrap_or_default();
    let resource = right.resource.as_deref().unwrap_or_default();
    let part = right
        .subresource
        .as_ref()
        .map_or(String::new(), |part| format!("/{part}"));
    let name = right
        .name
        .as_ref()
        .map_or(String::new(), |name| format!(" {name}"));
    format!("{verb} {resource}{part}{name}")
}

#[test]
fn the_required_permissions_come_from_the_manifests() {
    let texts = |mode| {
        required_permissions(mode)
            .iter()
            .map(format_permission)
            .collect::<Vec<_>>()
    };
    let standalone = texts(Mode::Standalone);
    let antrea = texts(Mode::Antrea);
    for right in [
        "update ippools/status",
        "create leases holdfast",
        "get customresourcedefinitions ippools.crd.antrea.io",
    ] {
        assert!(
            standalone.iter().any(|it| it == right) && antrea.iter().any(|it| it == right),
            "{right}: {antrea:#?}"
        );
    }
    assert!(
        standalone.iter().any(|it| it == "patch egresses")
            && !antrea.iter().any(|it| it == "patch egresses")
    );
}
