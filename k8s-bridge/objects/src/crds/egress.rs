//! The Egress CRD.

use serde_json::{Value, json};

use super::bounds::{ADDRESS_LENGTH_MAX, EGRESS_ITEMS_MAX};
use super::definition::{Names, cluster_scoped_crd};
use super::schema::{
    address, age_column, array, cel_rule, condition_column, conditions_schema, described, int64,
    integer, ledger_version_schema, object, selector_schema, text, wide_column,
};
use crate::reasons::ConditionType;

fn spec_schema() -> Value {
    let applied_to = object(
        &[],
        json!({"podSelector": selector_schema(), "namespaceSelector": selector_schema()}),
    );
    let to_be_chosen_or_address = json!({
        "type": "string",
        "maxLength": ADDRESS_LENGTH_MAX,
        "oneOf": [{"maxLength": 0}, {"format": "ipv4"}, {"format": "ipv6"}],
    });
    let several =
        |items: Value| json!({"type": "array", "maxItems": EGRESS_ITEMS_MAX, "items": items});

    let mut bandwidth = object(&["rate", "burst"], json!({"rate": text(), "burst": text()}));
    bandwidth["x-kubernetes-validations"] = json!([
        cel_rule(
            "isQuantity(self.rate)",
            "rate must be a quantity, such as 100M"
        ),
        cel_rule(
            "isQuantity(self.burst)",
            "burst must be a quantity, such as 200M"
        ),
    ]);

    let mut spec = object(
        &["appliedTo"],
        json!({
            "appliedTo": described(applied_to, "Selects the Pods whose outbound traffic is SNATed to the egress IP. \
                 An empty value ({}) selects no Pods."),
            "egressIP": described(address(), "The egress (SNAT) IP. If omitted, it is allocated from externalIPPool."),
            "egressIPs": described(
                several(to_be_chosen_or_address),
                "Multiple egress IPs. Each belongs to the pool at the same index in externalIPPools. An empty entry \
                 is allocated from that pool.",
            ),
            "externalIPPool": described(
                text(),
                "The ExternalIPPool that egressIP belongs to. If omitted, egressIP is static.",
            ),
            "externalIPPools": described(
                several(text()),
                "The ExternalIPPools that egressIPs belong to, without duplicates.",
            ),
            "bandwidth": described(bandwidth, "Rate limit for egress traffic: rate in bits per second, burst in bits."),
        }),
    );
    // An edit from one form to the other keeps the IP field that Holdfast wrote, until Holdfast
    // removes it. So only an edit may have a field of the other form.
    let mut one_form = cel_rule(
        "oldSelf.hasValue() || !((has(self.egressIP) && has(self.egressIPs)) \
         || (has(self.egressIP) && has(self.externalIPPools)) \
         || (has(self.egressIPs) && has(self.externalIPPool)))",
        "use egressIP with externalIPPool, or egressIPs with externalIPPools",
    );
    one_form["optionalOldSelf"] = json!(true);
    spec["x-kubernetes-validations"] = json!([
        cel_rule(
            "has(self.egressIP) || has(self.externalIPPool) || has(self.egressIPs) || has(self.externalIPPools)",
            "set egressIP, externalIPPool, egressIPs or externalIPPools",
        ),
        cel_rule(
            "!(has(self.externalIPPool) && has(self.externalIPPools))",
            "set externalIPPool or externalIPPools, but not both",
        ),
        one_form,
    ]);
    spec
}

pub(super) fn definition() -> Value {
    let placed = array(object(
        &[],
        json!({"ip": text(), "node": described(text(), "The hosting Node, or empty if none.")}),
    ));
    let mut state = ledger_version_schema();
    state["properties"]["term"] = described(
        int64(),
        "Raft term of the leader that recorded the agents' reports in this status.",
    );

    let status = object(
        &[],
        json!({
            "egressNode": described(text(), "The Node that hosts egressIP."),
            "egressIP": described(text(), "The first egress IP that is assigned to a Node."),
            "egressIPs": described(placed, "All allocated egress IPs and their Nodes, in spec order."),
            "conditions": described(
                conditions_schema(),
                "Whether the egress IPs are allocated (IPAllocated), assigned to Nodes (IPAssigned) and in use (Ready).",
            ),
            "selectedPods": described(
                integer(),
                "Number of non-terminated Pods that this Egress applies to. Set only by the Egress gateway.",
            ),
            "holdfast": state,
        }),
    );

    // Antrea's columns come first and in its order, so that scripts find them.
    let columns = json!([
        {
            "name": "EgressIP", "type": "string", "jsonPath": ".status.egressIP",
            "description": "Source IP of the selected Pods' outbound traffic",
        },
        age_column(),
        {
            "name": "Node", "type": "string", "jsonPath": ".status.egressNode",
            "description": "Node that hosts the egress IP",
        },
        condition_column("Ready", ConditionType::Ready, "status", "Whether the Egress gateway hosts every egress IP"),
        {
            "name": "Pods", "type": "integer", "jsonPath": ".status.selectedPods",
            "description": "Number of non-terminated Pods that the Egress applies to",
        },
        wide_column(json!({
            "name": "EgressIPs", "type": "string", "jsonPath": ".spec.egressIPs",
            "description": "All egress IPs, if there are several",
        })),
        wide_column(condition_column("Message", ConditionType::Ready, "message", "Nodes that host the egress IPs, or why none does")),
    ]);

    let names = Names {
        kind: "Egress",
        plural: "egresses",
        singular: "egress",
        short: Some("eg"),
        version: "v1beta1",
    };
    let description = "Egress sets the source IP (SNAT) of traffic that leaves the cluster from the selected Pods.";
    cluster_scoped_crd(&names, description, spec_schema(), status, columns)
}
