//! The Kubernetes objects of a report. Secrets are never listed.

use futures::future::join_all;
use holdfast_k8s_client::cause;
use holdfast_k8s_objects::crds;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::install::Install;
use super::part::Part;

/// The file with the Pods whose logs are read.
pub const PODS_PATH: &str = "install/pods.json";

const PAGE_SIZE: u32 = 500;

/// Which objects of a resource belong into the report.
#[derive(Clone, Copy)]
enum Selection {
    All,
    /// Those that match this field selector.
    Field(&'static str),
    /// The networks that use our IPAM plugin.
    Networks,
    /// Those in the install's Namespace that are named after it. The Namespace may be shared.
    Installed,
    /// The install's own ConfigMap objects. One that a user has added may hold anything.
    Configuration,
}

/// The group, version and plural of each resource, apart from our CRDs.
const RESOURCES: [(&str, &str, &str, Selection); 17] = [
    ("", "v1", "pods", Selection::Installed),
    ("", "v1", "events", Selection::Installed),
    ("", "v1", "services", Selection::Installed),
    ("", "v1", "persistentvolumeclaims", Selection::Installed),
    ("", "v1", "configmaps", Selection::Configuration),
    ("apps", "v1", "statefulsets", Selection::Installed),
    ("apps", "v1", "daemonsets", Selection::Installed),
    ("batch", "v1", "jobs", Selection::Installed),
    ("batch", "v1", "cronjobs", Selection::Installed),
    ("policy", "v1", "poddisruptionbudgets", Selection::Installed),
    (
        "networking.k8s.io",
        "v1",
        "networkpolicies",
        Selection::Installed,
    ),
    ("", "v1", "nodes", Selection::All),
    (
        "",
        "v1",
        "events",
        Selection::Field("reportingComponent=holdfast.dev/bridge"),
    ),
    (
        "coordination.k8s.io",
        "v1",
        "leases",
        Selection::Field("metadata.name=holdfast"),
    ),
    (
        "k8s.cni.cncf.io",
        "v1",
        "network-attachment-definitions",
        Selection::Networks,
    ),
    ("k8s.cni.cncf.io", "v1alpha1", "ipamclaims", Selection::All),
    (
        "cilium.io",
        "v2",
        "ciliumegressgatewaypolicies",
        Selection::All,
    ),
];

impl Selection {
    fn includes(self, object: &DynamicObject, install: &Install) -> bool {
        let name = object.name_any();

        match self {
            Selection::All | Selection::Field(_) => true,
            Selection::Networks => object.data["spec"]["config"]
                .as_str()
                .is_some_and(|config| config.contains("holdfast-ipam")),
            Selection::Installed => {
                name.contains("holdfast") || name.contains(&install.stateful_set.name)
            }
            Selection::Configuration => {
                name.starts_with("holdfast-roles") || name.starts_with("holdfast-networks")
            }
        }
    }
}

/// Reads the API server's version, and lists all resources at once.
pub(super) async fn collect(install: &Install) -> Vec<Part> {
    let definitions = crds::all_definitions();
    let mut resources = RESOURCES.to_vec();
    for definition in &definitions {
        let [group, version, plural] =
            ["/spec/group", "/spec/versions/0/name", "/spec/names/plural"].map(|field| {
                definition
                    .pointer(field)
                    .and_then(Value::as_str)
                    .expect("a CRD has it")
            });
        resources.push((group, version, plural, Selection::All));
    }

    let lists = resources
        .into_iter()
        .map(|(group, version, plural, selection)| {
            // The URL of a list has no kind.
            let kind = GroupVersionKind::gvk(group, version, "");
            collect_resource(
                install,
                ApiResource::from_gvk_with_plural(&kind, plural),
                selection,
            )
        });
    let (mut parts, version) = tokio::join!(
        join_all(lists),
        install.await_response(install.client.apiserver_version()),
    );

    let version = version.and_then(|response| response.map_err(|error| cause(&error)));
    parts.push(Part::new("cluster/version.json", version));
    parts
}

async fn collect_resource(install: &Install, resource: ApiResource, selection: Selection) -> Part {
    let client = install.client.clone();
    let namespace = &install.stateful_set.namespace;
    let (directory, api) = match selection {
        Selection::Installed | Selection::Configuration => (
            "install",
            Api::<DynamicObject>::namespaced_with(client, namespace, &resource),
        ),
        _ => ("cluster", Api::<DynamicObject>::all_with(client, &resource)),
    };

    Part {
        path: format!("{directory}/{}.json", resource.plural),
        content: list_objects(install, &api, selection).await,
    }
}

async fn list_objects(
    install: &Install,
    api: &Api<DynamicObject>,
    selection: Selection,
) -> Result<Value, String> {
    let mut params = ListParams::default().limit(PAGE_SIZE);
    if let Selection::Field(selector) = selection {
        params = params.fields(selector);
    }

    let mut items = Vec::new();
    loop {
        let page = match install.await_response(api.list(&params)).await? {
            Ok(page) => page,
            // Most clusters lack some of the optional CRDs.
            Err(kube::Error::Api(status))
                if status.code == 404 && params.continue_token.is_none() =>
            {
                return Ok(json!({"items": [], "served": false}));
            }
            Err(error) => return Err(cause(&error)),
        };

        for mut object in page.items {
            if selection.includes(&object, install) {
                object.metadata.managed_fields = None;
                items.push(object);
            }
        }

        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(json!({"items": items}));
        }
    }
}
