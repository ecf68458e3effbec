//! The BGPPolicy CRD. It has Antrea's fields and defaults, and adds 4-byte ASNs and a status.

use serde_json::{Value, json};

use super::definition::{Names, cluster_scoped_crd};
use super::schema::{
    address, age_column, array, condition_column, conditions_schema, described, integer, object,
    selector_schema, wide_column,
};
use crate::reasons::ConditionType;

/// The API group.
pub const GROUP: &str = "crd.antrea.io";
/// The API version.
pub const VERSION: &str = "v1alpha1";
/// The `apiVersion` of an object.
pub const API_VERSION: &str = "crd.antrea.io/v1alpha1";
/// The `kind` of an object.
pub const KIND: &str = "BGPPolicy";
/// The resource name.
pub const PLURAL: &str = "bgppolicies";
/// The name of the CRD.
pub const DEFINITION: &str = "bgppolicies.crd.antrea.io";
/// The default of `port` and `listenPort`.
pub const BGP_PORT: u32 = 179;
/// The default of `gracefulRestartTimeSeconds`.
pub const RESTART_SECONDS: u32 = 120;

fn integer_between(min: u32, max: u32) -> Value {
    let format = if i32::try_from(max).is_ok() {
        "int32"
    } else {
        "int64"
    };
    json!({"type": "integer", "format": format, "minimum": min, "maximum": max})
}

/// antrea-agent may read the same objects, and relies on the defaults, also those of fields that
/// Holdfast ignores.
fn with_default(mut schema: Value, default: u32) -> Value {
    schema["default"] = default.into();
    schema
}

fn asn_schema() -> Value {
    integer_between(1, u32::MAX)
}

fn port_schema() -> Value {
    with_default(integer_between(1, 65_535), BGP_PORT)
}

fn describe_as_ignored(schema: Value, why: &str) -> Value {
    described(schema, &format!("Ignored by Holdfast, {why}."))
}

fn peer_schema() -> Value {
    let bfd = json!({
        "enabled": {"type": "boolean"},
        "minTransmitInterval": integer_between(10, 60_000),
        "minReceiveInterval": integer_between(10, 60_000),
        "multiplier": integer_between(2, 255),
    });
    let properties = json!({
        "address": described(address(), "The router's IP."),
        "port": described(port_schema(), "The router's TCP port."),
        "asn": described(asn_schema(), "The router's AS number."),
        "multihopTTL": described(with_default(integer_between(1, 255), 1), "The IP TTL of the session's packets. For iBGP, 1 means no limit."),
        "gracefulRestartTimeSeconds": describe_as_ignored(
            with_default(integer_between(1, 3_600), RESTART_SECONDS),
            "which takes the restart time from the agent's --restart-lease",
        ),
        "keepaliveTimeSeconds": describe_as_ignored(integer_between(1, 65_535), "which derives it from the hold time"),
        "holdTimeSeconds": described(integer_between(0, 65_535), "The hold time to offer: 3 by default, and at least."),
        "bfd": describe_as_ignored(object(&["enabled"], bfd), "which has no BFD"),
    });
    object(&["address", "asn"], properties)
}

fn spec_schema() -> Value {
    let ip_types =
        array(json!({"type": "string", "enum": ["ClusterIP", "LoadBalancerIP", "ExternalIP"]}));
    let reason = "which advertises only egress IPs and floating IPs";
    let advertisements = json!({
        "egress": described(json!({"type": "object"}), "If set ({}), each Node advertises its routed egress IPs and floating IPs."),
        "pod": describe_as_ignored(json!({"type": "object"}), reason),
        "service": describe_as_ignored(object(&[], json!({"ipTypes": ip_types})), reason),
    });
    let confederation = object(
        &[],
        json!({"identifier": asn_schema(), "memberASNs": array(asn_schema())}),
    );
    let properties = json!({
        "nodeSelector": described(selector_schema(), "Selects Nodes. If several policies select a Node, the oldest applies."),
        "localASN": described(asn_schema(), "The AS number of the selected Nodes."),
        "listenPort": describe_as_ignored(port_schema(), "which connects to its peers and never listens"),
        "confederation": describe_as_ignored(confederation, "which always uses localASN"),
        "advertisements": object(&[], advertisements),
        "bgpPeers": described(
            array(peer_schema()),
            "The routers that each selected Node connects to. Their passwords are in the Secret antrea-bgp-passwords \
             in the controller's Namespace, under the keys ADDRESS-ASN, with - for each colon.",
        ),
    });
    object(&["nodeSelector", "localASN"], properties)
}

pub(super) fn definition() -> Value {
    let status = json!({
        "selectedNodes": described(integer(), "Number of Nodes that nodeSelector matches."),
        "effectiveNodes": described(integer(), "Number of selected Nodes that no older policy selects."),
        "conditions": described(conditions_schema(), "The Accepted, Supported, Authenticated, AppliedToAll and SessionsAllowed conditions."),
    });
    // Antrea's columns come first and in its order, so that scripts find them.
    let columns = json!([
        {"name": "Local ASN", "type": "integer", "jsonPath": ".spec.localASN", "description": "The Nodes' AS number"},
        age_column(),
        {
            "name": "Nodes", "type": "integer", "jsonPath": ".status.effectiveNodes",
            "description": "Number of Nodes that the policy applies to",
        },
        condition_column("Accepted", ConditionType::Accepted, "status", "Whether the spec is in effect"),
        condition_column("Supported", ConditionType::Supported, "status", "Whether Holdfast supports all fields in use"),
        wide_column(condition_column("Message", ConditionType::Accepted, "message", "Why the spec is not in effect")),
    ]);
    let names = Names {
        kind: KIND,
        plural: PLURAL,
        singular: "bgppolicy",
        short: None,
        version: VERSION,
    };
    let description = "BGPPolicy makes the selected Nodes advertise their egress IPs to BGP peers.";
    cluster_scoped_crd(
        &names,
        description,
        spec_schema(),
        object(&[], status),
        columns,
    )
}
