//! Egress.

use serde_json::{Value, json};

use super::bounds::{ADDRESS_LENGTH_MAX, EGRESS_ITEMS_MAX};
use super::definition::{Names, cluster_scoped};
use super::schema::{
    address, age, array, conditions, described, holdfast, integer, long, object, of_condition, rule, selector, text,
    wide,
};
use crate::diagnostics::reasons::ConditionType;

fn spec() -> Value {
    let applied_to = object(&[], json!({"podSelector": selector(), "namespaceSelector": selector()}));
    let to_be_chosen_or_address = json!({
        "type": "string",
        "maxLength": ADDRESS_LENGTH_MAX,
        "oneOf": [{"maxLength": 0}, {"format": "ipv4"}, {"format": "ipv6"}],
    });
    let several = |items: Value| json!({"type": "array", "maxItems": EGRESS_ITEMS_MAX, "items": items});
    let mut bandwidth = object(&["rate", "burst"], json!({"rate": text(), "burst": text()}));
    bandwidth["x-kubernetes-validations"] = json!([
        rule("isQuantity(self.rate)", "rate must be a quantity, such as 100M"),
        rule("isQuantity(self.burst)", "burst must be a quantity, such as 200M"),
    ]);
    let mut spec = object(
        &["appliedTo"],
        json!({
            "appliedTo": described(applied_to, "The Pods whose traffic it is; {} selects none."),
            "egressIP": described(address(), "The source address; chosen from externalIPPool if it is not given."),
            "egressIPs": described(
                several(to_be_chosen_or_address),
                "Several source addresses. The i-th is of the i-th pool, which also gives one that is empty.",
            ),
            "externalIPPool": described(text(), "The pool of egressIP. Without one, the address is static."),
            "externalIPPools": described(several(text()), "The pools of egressIPs, each once."),
            "bandwidth": described(bandwidth, "The most traffic, in bits a second and bits in a burst."),
        }),
    );
    spec["oneOf"] = json!([
        {"anyOf": [{"required": ["egressIP"]}, {"required": ["externalIPPool"]}]},
        {"anyOf": [{"required": ["egressIPs"]}, {"required": ["externalIPPools"]}]},
    ]);
    spec
}

pub(super) fn definition() -> Value {
    let placed =
        array(object(&[], json!({"ip": text(), "node": described(text(), "Empty while no Node carries it.")})));
    let mut state = holdfast();
    state["properties"]["term"] = described(long(), "The term of the leader that wrote what agents have realised.");
    let status = object(
        &[],
        json!({
            "egressNode": described(text(), "The Node of the first address that has one."),
            "egressIP": described(text(), "The first address that has a Node."),
            "egressIPs": described(placed, "Every address granted, in the order of the spec, and its Node."),
            "conditions": described(conditions(), "Whether it has its addresses and whether Nodes carry them."),
            "selectedPods": described(integer(), "How many unfinished Pods it applies to. Set by the Egress gateway."),
            "holdfast": state,
        }),
    );
    // Antrea's columns come first and in its order, so that scripts find them.
    let columns = json!([
        {
            "name": "EgressIP", "type": "string", "jsonPath": ".status.egressIP",
            "description": "The source address of the selected Pods' traffic",
        },
        age(),
        {
            "name": "Node", "type": "string", "jsonPath": ".status.egressNode",
            "description": "The Node that carries the address",
        },
        of_condition("Ready", ConditionType::IPAssigned, "status", "Whether each address has a Node"),
        {
            "name": "Pods", "type": "integer", "jsonPath": ".status.selectedPods",
            "description": "How many unfinished Pods it applies to",
        },
        wide(json!({
            "name": "EgressIPs", "type": "string", "jsonPath": ".spec.egressIPs",
            "description": "The source addresses, if there are several",
        })),
        wide(of_condition("Message", ConditionType::IPAssigned, "message", "Which Nodes carry them, or why none does")),
    ]);
    let names = Names { kind: "Egress", plural: "egresses", singular: "egress", short: "eg" };
    let description = "One source address, or several, for the traffic of some Pods to the outside.";
    cluster_scoped(&names, description, spec(), status, columns)
}
