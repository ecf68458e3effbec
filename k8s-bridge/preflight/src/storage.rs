//! Checks that the replicas' PVCs would be bound.

use holdfast_k8s_client::{RequestError, list_all, with_timeout};
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use super::check::Check;
use super::finding::Finding;
use super::plan::{Plan, Storage};

const ABOUT: &str = "storage";
const DEFAULT_CLASS_ANNOTATIONS: [&str; 2] = [
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
];
/// The provisioner of a class whose volumes are created by hand.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// The name of a replica's claim, without its ordinal.
pub(super) const CLAIM_PREFIX: &str = "data-holdfast-";
const USE_LOCAL: &str =
    "set the chart value storage.local.enabled=true (check it with --local-storage)";

/// Looks for a provisioner, or else for enough existing volumes.
pub async fn check_storage(client: &Client, plan: &Plan) -> Check {
    check_volumes(client, plan).await.map_or_else(
        |error| Check::unknown(ABOUT, &error.to_string()),
        Check::from,
    )
}

async fn check_volumes(client: &Client, plan: &Plan) -> Result<Finding, RequestError> {
    let named = match &plan.storage {
        Storage::Local => {
            return Ok(Finding::passed(
                ABOUT,
                "Node-local storage needs no StorageClass",
            ));
        }
        Storage::Class(name) => Some(name.as_str()),
        Storage::Default => None,
    };

    let classes =
        with_timeout(Api::<StorageClass>::all(client.clone()).list(&ListParams::default()))
            .await?
            .items;
    let class = match named {
        Some(name) => classes.iter().find(|class| class.name_any() == name),
        // Of several defaults, Kubernetes takes the newest.
        None => classes
            .iter()
            .filter(|class| is_default(class))
            .max_by_key(|class| class.creation_timestamp()),
    };
    let name = class.map_or_else(
        || named.unwrap_or_default().to_owned(),
        ResourceExt::name_any,
    );

    if let Some(class) = class.filter(|class| class.provisioner != NO_PROVISIONER) {
        return Ok(Finding::passed(
            ABOUT,
            format!(
                "StorageClass {name} provisions volumes with {}",
                class.provisioner
            ),
        ));
    }

    let volumes = Api::<PersistentVolume>::all(client.clone());
    let usable = list_all(&volumes, |volume| can_bind(volume, &name).then_some(()))
        .await?
        .len();
    let count = format!(
        "PersistentVolumes are available for {} of {} replicas",
        usable.min(plan.replicas),
        plan.replicas
    );
    if usable >= plan.replicas {
        return Ok(Finding::passed(ABOUT, count));
    }

    let why = match (class, named) {
        (Some(_), _) => format!("StorageClass {name} has no provisioner"),
        (None, Some(_)) => format!("StorageClass {name} does not exist"),
        (None, None) => "there is no default StorageClass".to_owned(),
    };
    let others = classes
        .iter()
        .filter(|class| class.provisioner != NO_PROVISIONER);
    let todo = match others
        .map(ResourceExt::name_any)
        .collect::<Vec<_>>()
        .join(", ")
    {
        others if others.is_empty() => USE_LOCAL.to_owned(),
        others => format!("{USE_LOCAL},\nor storageClass (--storage-class) to one of: {others}"),
    };
    Ok(Finding::failed(
        ABOUT,
        format!("{why}, and {count}: replicas would stay Pending"),
        todo,
    ))
}

fn is_default(class: &StorageClass) -> bool {
    DEFAULT_CLASS_ANNOTATIONS.iter().any(|key| {
        class
            .annotations()
            .get(*key)
            .is_some_and(|value| value == "true")
    })
}

/// Whether a replica has this volume from an earlier install, or could claim it. Its size is not
/// compared.
fn can_bind(volume: &PersistentVolume, class: &str) -> bool {
    let Some(spec) = &volume.spec else {
        return false;
    };
    let phase = volume
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    if matches!(phase, Some("Released" | "Failed")) {
        return false;
    }
    if let Some(claim) = &spec.claim_ref {
        return claim
            .name
            .as_ref()
            .is_some_and(|name| name.starts_with(CLAIM_PREFIX));
    }
    spec.storage_class_name.as_deref().unwrap_or_default() == class
        && spec
            .access_modes
            .iter()
            .flatten()
            .any(|mode| mode == "ReadWriteOnce")
        && spec.volume_mode.as_deref() != Some("Block")
}
