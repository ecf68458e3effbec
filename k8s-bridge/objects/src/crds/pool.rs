//! The IPPool and ExternalIPPool CRDs.

use serde_json::{Value, json};

use super::definition::{Names, cluster_scoped_crd};
use super::schema::{
    array, conditions_schema, described, integer, ledger_version_schema, object, pool_columns,
    pool_rules, ranges_schema, selector_schema, subnet_info_schema, text, usage_schema,
};

pub(super) fn ip_pool_definition() -> Value {
    let mut spec = object(
        &["ipRanges", "subnetInfo"],
        json!({"ipRanges": ranges_schema(), "subnetInfo": subnet_info_schema(true)}),
    );
    spec["x-kubernetes-validations"] = pool_rules();
    let status = object(
        &[],
        json!({
            "ipAddresses": described(
                array(ip_address_schema()),
                "Allocated and reserved addresses, in ascending order. Truncated if the list is too large.",
            ),
            "usage": usage_schema(),
            "conditions": described(conditions_schema(), "The Ready and Exhausted conditions."),
            "holdfast": ledger_version_schema(),
        }),
    );
    let names = Names {
        kind: "IPPool",
        plural: "ippools",
        singular: "ippool",
        short: Some("ipp"),
        version: "v1beta1",
    };
    cluster_scoped_crd(
        &names,
        "IPPool defines IP ranges from which Pod addresses are allocated.",
        spec,
        status,
        pool_columns(),
    )
}

fn ip_address_schema() -> Value {
    let pod = json!({"name": text(), "namespace": text(), "containerID": text(), "ifName": text()});
    let stateful_set = json!({"name": text(), "namespace": text(), "index": integer()});
    let owner = json!({
        "pod": described(object(&[], pod), "The Pod that uses the address."),
        "statefulSet": described(
            object(&[], stateful_set),
            "The StatefulSet and ordinal that the address is reserved for.",
        ),
        "name": described(text(), "The owner's name, if it is neither a Pod nor a StatefulSet."),
    });
    let phase = "Reserved: belongs to a StatefulSet ordinal that has no Pod. Allocated: in use.";
    object(
        &[],
        json!({"ipAddress": text(), "phase": described(text(), phase), "owner": object(&[], owner)}),
    )
}

pub(super) fn external_ip_pool_definition() -> Value {
    let node_selector = described(
        selector_schema(),
        "Selects the Nodes that may host the pool's egress IPs. An empty selector ({}) matches all Nodes.",
    );
    let mut spec = object(
        &["ipRanges", "nodeSelector"],
        json!({"ipRanges": ranges_schema(), "subnetInfo": subnet_info_schema(false), "nodeSelector": node_selector}),
    );
    spec["x-kubernetes-validations"] = pool_rules();
    let status = object(
        &[],
        json!({
            "usage": usage_schema(),
            "conditions": described(conditions_schema(), "The Ready and Exhausted conditions."),
            "holdfast": ledger_version_schema(),
        }),
    );
    let names = Names {
        kind: "ExternalIPPool",
        plural: "externalippools",
        singular: "externalippool",
        short: Some("eip"),
        version: "v1beta1",
    };
    cluster_scoped_crd(
        &names,
        "ExternalIPPool defines IP ranges from which egress IPs are allocated.",
        spec,
        status,
        pool_columns(),
    )
}
