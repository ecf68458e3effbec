//! The CRD skeleton shared by the kinds of Antrea's API group.

use serde_json::{Map, Value, json};

use super::schema::{described, object};

/// The label that distinguishes our CRDs from Antrea's; its value is the mode that may run over
/// them.
pub const LABEL: &str = "holdfast.dev/crds";
/// The value of [`LABEL`].
pub const STANDALONE: &str = "standalone";

pub(super) struct Names {
    pub kind: &'static str,
    pub plural: &'static str,
    pub singular: &'static str,
    pub short: Option<&'static str>,
    pub version: &'static str,
}

/// Builds the CRD of a cluster-scoped kind with one version.
pub(super) fn cluster_scoped_crd(
    names: &Names,
    description: &str,
    spec: Value,
    status: Value,
    columns: Value,
) -> Value {
    let parts = Map::from_iter([("spec".to_owned(), spec), ("status".to_owned(), status)]);
    let whole = described(object(&["spec"], parts.into()), description);
    let mut definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {
            "name": format!("{}.crd.antrea.io", names.plural),
            "labels": {LABEL: STANDALONE},
        },
        "spec": {
            "group": "crd.antrea.io",
            "scope": "Cluster",
            "names": {
                "kind": names.kind,
                "plural": names.plural,
                "singular": names.singular,
            },
            "versions": [{
                "name": names.version,
                "served": true,
                "storage": true,
                "schema": {"openAPIV3Schema": whole},
                "subresources": {"status": {}},
            }],
        },
    });
    definition["spec"]["versions"][0]["additionalPrinterColumns"] = columns;
    if let Some(short) = names.short {
        definition["spec"]["names"]["shortNames"] = json!([short]);
    }
    definition
}
