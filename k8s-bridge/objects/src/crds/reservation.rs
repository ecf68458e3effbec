//! The Reservation CRD: a read-only view of a StatefulSet's reserved and pending addresses.
//!
//! It has no `spec`. A CEL rule requires a field that only the bridge sets, so a hand-written
//! Reservation is rejected with an explanation.

use serde_json::{Value, json};

use super::schema::{
    age_column, array, cel_rule, conditions_schema, described, int64, integer, object, text,
};

/// `madeBy` of every Reservation.
pub const MADE_BY: &str = "holdfast";
/// The API server's error message for a Reservation that is created by hand.
const READ_ONLY_MESSAGE: &str = "Reservations are read-only: Holdfast creates one for each StatefulSet that uses IPPools; \
     annotate the StatefulSet instead";

pub(super) fn definition() -> Value {
    let made_by = json!({"type": "string", "enum": [MADE_BY]});
    let properties = json!({
        "madeBy": described(made_by, "Set by Holdfast. A Reservation without this field is rejected."),
        "status": status_schema(),
    });
    let description = "Reservation shows the addresses reserved for the StatefulSet of the same name, and why any are \
         pending. It is read-only.";
    let mut whole = described(object(&[], properties), description);
    whole["x-kubernetes-validations"] = json!([cel_rule("has(self.madeBy)", READ_ONLY_MESSAGE)]);
    let mut definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "reservations.holdfast.dev"},
        "spec": {
            "group": "holdfast.dev",
            "scope": "Namespaced",
            "names": {
                "kind": "Reservation",
                "plural": "reservations",
                "singular": "reservation",
                "shortNames": ["rsv"],
            },
            "versions": [{
                "name": "v1beta1",
                "served": true,
                "storage": true,
                "schema": {"openAPIV3Schema": whole},
                "subresources": {"status": {}},
            }],
        },
    });
    definition["spec"]["versions"][0]["additionalPrinterColumns"] = printer_columns();
    definition
}

fn status_schema() -> Value {
    let block = json!({
        "addresses": described(text(), "An address range (first-last) or a single address."),
        "pool": described(text(), "The IPPool that the addresses belong to."),
        "network": described(text(), "The NetworkAttachmentDefinition that the addresses are for, if any."),
        "firstOrdinal": described(
            int64(),
            "The ordinal of the first address. Consecutive ordinals have consecutive addresses.",
        ),
    });
    let retained = json!({
        "ordinals": described(integer(), "Number of ordinals."),
        "until": described(
            text(),
            "When the last retained address is released. Unset if an address is retained indefinitely or its Pod is \
             still running.",
        ),
    });
    let holdfast = json!({
        "cluster": described(text(), "ID of the Holdfast Raft cluster."),
        "revision": described(int64(), "The ledger revision that this status reflects."),
    });
    let phase = "Pending: no address is reserved yet. Partial: some addresses are reserved. Granted: all addresses \
         are reserved. Releasing: no address is needed any more, but some are still allocated.";

    object(
        &[],
        json!({
            "phase": described(text(), phase),
            "replicas": described(int64(), "Number of replicas that need addresses."),
            "addresses": described(text(), "Human-readable summary of the first blocks."),
            "blocks": described(
                array(object(&[], block)),
                "Blocks of consecutive addresses for consecutive ordinals. At most 100 are listed.",
            ),
            "blockCount": described(integer(), "Total number of blocks."),
            "ips": described(
                array(text()),
                "Every IP that the Pods use or will use, as ranges (first-last) or single addresses. During a \
                 rollout, these are the old IPs and the new ones.",
            ),
            "ipsTruncated": described(json!({"type": "boolean"}), "True if ips has only the first 10,000 ranges."),
            "headroom": described(text(), "Free addresses left for scaling up."),
            "retained": described(
                object(&[], retained),
                "Ordinals that are no longer needed but retain their addresses.",
            ),
            "conditions": described(conditions_schema(), "The Accepted and Granted conditions, and Hosted for floating IPs."),
            "holdfast": described(object(&[], holdfast), "The ledger version that this status reflects."),
        }),
    )
}

fn printer_columns() -> Value {
    let granted = |field: &str| format!(".status.conditions[?(@.type==\"Granted\")].{field}");
    let hosted = |field: &str| format!(".status.conditions[?(@.type==\"Hosted\")].{field}");
    json!([
        {
            "name": "Phase", "type": "string", "jsonPath": ".status.phase",
            "description": "Pending, Partial, Granted or Releasing",
        },
        {
            "name": "Replicas", "type": "integer", "jsonPath": ".status.replicas",
            "description": "Number of replicas that need addresses",
        },
        {
            "name": "Addresses", "type": "string", "jsonPath": ".status.addresses",
            "description": "Reserved addresses, in ordinal order",
        },
        {
            "name": "Reason", "type": "string", "jsonPath": granted("reason"),
            "description": "Why addresses are pending, if any are",
        },
        {
            "name": "Since", "type": "date", "jsonPath": granted("lastTransitionTime"),
            "description": "Time since the Granted condition last changed",
        },
        {
            "name": "Retained-Until", "type": "string", "jsonPath": ".status.retained.until",
            "description": "When the last retained address is released",
        },
        age_column(),
        {
            "name": "Hosted", "type": "string", "jsonPath": hosted("status"),
            "description": "Whether the floating IPs of all Pods work. Empty without floating IPs",
        },
        {
            "name": "Headroom", "type": "string", "jsonPath": ".status.headroom", "priority": 1,
            "description": "Free addresses left for scaling up",
        },
        {
            "name": "Message", "type": "string", "jsonPath": granted("message"), "priority": 1,
            "description": "Details of the Granted condition",
        },
        {
            "name": "Hosted-Message", "type": "string", "jsonPath": hosted("message"), "priority": 1,
            "description": "Why a floating IP does not work",
        },
    ])
}
