//! `holdfast crds`: prints the CRDs, or upgrades the installed ones.

use clap::Args;
use holdfast_k8s_client::cause;
use holdfast_k8s_objects::crds;
use holdfast_server::kubeconfig::Kubeconfig;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::Value;

use super::output::{print_line, print_lines};
use crate::failure::Failure;

/// See `holdfast crds --help`.
#[derive(Args, Clone, Debug)]
pub struct CrdsArgs {
    /// Only the CRDs of this API group
    #[arg(value_parser = crds::GROUPS)]
    group: Option<String>,
    /// Upgrade Holdfast's CRDs in the cluster instead. Missing CRDs, Antrea's and those of a Helm
    /// release are skipped
    #[arg(long)]
    upgrade: bool,
    #[command(flatten)]
    kubeconfig: Kubeconfig,
}

/// Runs the subcommand.
pub async fn run(
    CrdsArgs {
        group,
        upgrade,
        kubeconfig,
    }: CrdsArgs,
) -> Result<(), Failure> {
    if !upgrade {
        return print_lines(crds::yaml(group.as_deref())?.trim_end());
    }
    let api = Api::all(kubeconfig.retrying_client().await?);
    let is_selected = |crd: &Value| {
        group
            .as_deref()
            .is_none_or(|group| crd["spec"]["group"] == group)
    };
    for crd in crds::all_definitions().into_iter().filter(is_selected) {
        let name = crd["metadata"]["name"]
            .as_str()
            .expect("a CRD has a name")
            .to_owned();
        let outcome = upgrade_crd(&api, &name, crd).await;
        let outcome =
            outcome.map_err(|error| Failure::Refused(format!("CRD {name}: {}", cause(&error))))?;
        print_line(format_args!("{name}: {outcome}"))?;
    }
    Ok(())
}

/// Returns the outcome, for the user.
async fn upgrade_crd(
    api: &Api<CustomResourceDefinition>,
    name: &str,
    mut crd: Value,
) -> kube::Result<&'static str> {
    let Some(live) = api.get_opt(name).await? else {
        return Ok("skipped: it is not installed");
    };
    let label = crd["metadata"]["labels"][crds::LABEL].as_str();
    if label.is_some_and(|ours| {
        live.labels()
            .get(crds::LABEL)
            .is_none_or(|found| found != ours)
    }) {
        return Ok("skipped: it is Antrea's");
    }
    // A second field manager would make the next server-side apply of Helm 4 conflict.
    if live.annotations().contains_key("meta.helm.sh/release-name") {
        return Ok("skipped: a Helm release manages it");
    }
    // The patch fails if somebody has replaced the CRD since it was read.
    crd["metadata"]["resourceVersion"] = live.resource_version().into();
    let applied = api
        .patch(
            name,
            &PatchParams::apply("holdfast").force(),
            &Patch::Apply(crd),
        )
        .await?;
    Ok(if applied.spec == live.spec {
        "unchanged"
    } else {
        "upgraded"
    })
}
