//! Schema fragments and CEL rules shared by several CRDs.

use serde_json::{Value, json};

use super::bounds::{ADDRESS_LENGTH_MAX, CIDR_LENGTH_MAX, RANGES_MAX};
use crate::reasons::ConditionType;

const LABEL_VALUE_PATTERN: &str = "^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$";

pub(super) fn object(required: &[&str], properties: Value) -> Value {
    let mut object = json!({"type": "object"});
    object["properties"] = properties;
    if !required.is_empty() {
        object["required"] = required.into();
    }
    object
}

pub(super) fn array(items: Value) -> Value {
    let mut array = json!({"type": "array"});
    array["items"] = items;
    array
}

pub(super) fn text() -> Value {
    json!({"type": "string"})
}

pub(super) fn integer() -> Value {
    json!({"type": "integer"})
}

pub(super) fn int64() -> Value {
    json!({"type": "integer", "format": "int64"})
}

/// Adds a description to a schema.
pub(super) fn described(mut schema: Value, description: &str) -> Value {
    schema["description"] = description.into();
    schema
}

pub(super) fn address() -> Value {
    json!({"type": "string", "maxLength": ADDRESS_LENGTH_MAX, "oneOf": [{"format": "ipv4"}, {"format": "ipv6"}]})
}

pub(super) fn cel_rule(rule: &str, message: &str) -> Value {
    json!({"rule": rule, "message": message})
}

pub(super) fn selector_schema() -> Value {
    let value = json!({"type": "string", "pattern": LABEL_VALUE_PATTERN});
    let operator = json!({"type": "string", "enum": ["In", "NotIn", "Exists", "DoesNotExist"]});
    let requirement = object(
        &[],
        json!({"key": text(), "operator": operator, "values": array(value.clone())}),
    );
    object(
        &[],
        json!({
            "matchExpressions": array(requirement),
            "matchLabels": {"type": "object", "additionalProperties": value},
        }),
    )
}

/// The schema of `ipRanges`, with the CEL rules that validate a single range.
pub(super) fn ranges_schema() -> Value {
    let mut range = object(
        &[],
        json!({
            "cidr": {"type": "string", "format": "cidr", "maxLength": CIDR_LENGTH_MAX},
            "start": address(),
            "end": address(),
        }),
    );
    range["description"] = "Either cidr, or start and end (both inclusive).".into();
    range["oneOf"] = json!([{"required": ["cidr"]}, {"required": ["start", "end"]}]);
    let both = "has(self.start) && has(self.end)";
    let v4 = "ip(self.start).family() == 4 && ip(self.end).family() == 4";
    range["x-kubernetes-validations"] = json!([
        cel_rule(
            &format!("!({both}) || ip(self.start).family() == ip(self.end).family()"),
            "start and end must be of the same IP family",
        ),
        cel_rule(
            &format!(
                "!({both} && {v4}) || {} <= {}",
                cel_ipv4_to_int("self.start"),
                cel_ipv4_to_int("self.end")
            ),
            "start must not be greater than end",
        ),
    ]);
    json!({"type": "array", "maxItems": RANGES_MAX, "items": range})
}

/// A CEL expression that converts an IPv4 address to a number, because CEL cannot order addresses.
fn cel_ipv4_to_int(text: &str) -> String {
    let octet = |at: u32| format!("int({text}.split('.')[{at}]) * {}", 1_u32 << (24 - 8 * at));
    format!("({})", [0, 1, 2, 3].map(octet).join(" + "))
}

/// The CEL rules that validate a pool's `spec`.
pub(super) fn pool_rules() -> Value {
    let family = |range: &str| {
        format!(
            "(has({range}.cidr) ? cidr({range}.cidr).ip().family() : ip({range}.start).family())"
        )
    };
    let one_family = format!(
        "self.ipRanges.all(r, {} == {})",
        family("r"),
        family("self.ipRanges[0]")
    );
    // If `prefixLength` is too long for its family there is no subnet. The rule of `subnetInfo`
    // reports that.
    let no_subnet = "!has(self.subnetInfo) || ip(self.subnetInfo.gateway).family() == 4 && self.subnetInfo.prefixLength > 31";
    let holds =
        "has(r.cidr) ? s.containsCIDR(r.cidr) : s.containsIP(r.start) && s.containsIP(r.end)";
    let inside = format!(
        "{no_subnet} || [{}].all(s, self.ipRanges.all(r, {holds}))",
        cel_subnet_cidr()
    );
    json!([
        cel_rule(&one_family, "all ranges must be of the same IP family"),
        cel_rule(
            &inside,
            "every range must lie inside the subnet of gateway and prefixLength"
        ),
    ])
}

/// A CEL expression for the subnet as a CIDR. `string(prefixLength)` would be simpler, but CEL's
/// cost estimate treats its result as unbounded, which exceeds the budget of a rule.
fn cel_subnet_cidr() -> String {
    let length = "self.subnetInfo.prefixLength";
    let digit = |of: &str| format!("'0123456789'.substring({of}, {of} + 1)");
    let hundreds = format!("({length} >= 100 ? '1' : '')");
    let tens = format!(
        "({length} >= 10 ? {} : '')",
        digit(&format!("{length} / 10 % 10"))
    );
    format!(
        "cidr(self.subnetInfo.gateway + '/' + {hundreds} + {tens} + {})",
        digit(&format!("{length} % 10"))
    )
}

/// The schema of `subnetInfo`. With `is_immutable`, `gateway` and `prefixLength` cannot change.
pub(super) fn subnet_info_schema(is_immutable: bool) -> Value {
    let mut gateway = described(
        address(),
        "The subnet's gateway. This address is never allocated.",
    );
    let mut prefix_length = json!({"type": "integer", "minimum": 1, "maximum": 127});
    if is_immutable {
        gateway["x-kubernetes-validations"] =
            json!([cel_rule("self == oldSelf", "gateway cannot be changed")]);
        prefix_length["x-kubernetes-validations"] = json!([cel_rule(
            "self == oldSelf",
            "prefixLength cannot be changed"
        )]);
    }
    let vlan = json!({"type": "integer", "minimum": 0, "maximum": 4094});
    let properties = json!({"gateway": gateway, "prefixLength": prefix_length, "vlan": vlan});
    let mut info = object(&["gateway", "prefixLength"], properties);
    info["x-kubernetes-validations"] = json!([cel_rule(
        "ip(self.gateway).family() == 6 || self.prefixLength <= 31",
        "prefixLength must be at most 31 with an IPv4 gateway",
    )]);
    info
}

pub(super) fn usage_schema() -> Value {
    let count = |of: &str| {
        described(
            int64(),
            &format!("{of}. Capped at 2^53 - 1; `holdfast pool` shows the exact number."),
        )
    };
    object(
        &[],
        json!({
            "total": count("Number of allocatable addresses"),
            "used": count("Number of allocated or reserved addresses"),
            "free": count("Number of free addresses"),
            "largestFreeRun": count("Size of the largest contiguous free block within one range"),
        }),
    )
}

/// The schema of `status.conditions`. Like every list in a status it is atomic (the default): the
/// bridge writes the whole status, and no other manager may own an item. With map lists,
/// `managedFields` would name each item, which would double the size of a large pool in etcd.
pub(super) fn conditions_schema() -> Value {
    array(object(
        &[],
        json!({
            "type": text(),
            "status": text(),
            "observedGeneration": described(int64(), "The metadata.generation that the condition is based on."),
            "lastTransitionTime": text(),
            "reason": text(),
            "message": text(),
        }),
    ))
}

/// The schema of `status.holdfast`.
pub(super) fn ledger_version_schema() -> Value {
    let properties = json!({
        "cluster": described(text(), "ID of the Holdfast Raft cluster."),
        "index": described(int64(), "Index of the last Raft log entry that changed this status."),
    });
    described(
        object(&[], properties),
        "The ledger version that this status reflects.",
    )
}

/// The columns of both kinds of pools. Antrea's come first and in its order, so that scripts find
/// them.
pub(super) fn pool_columns() -> Value {
    json!([
        {
            "name": "Total", "type": "integer", "jsonPath": ".status.usage.total",
            "description": "Number of allocatable addresses",
        },
        {
            "name": "Used", "type": "integer", "jsonPath": ".status.usage.used",
            "description": "Number of allocated or reserved addresses",
        },
        age_column(),
        {
            "name": "Free", "type": "integer", "jsonPath": ".status.usage.free",
            "description": "Number of free addresses",
        },
        {
            "name": "Largest-Free-Run", "type": "integer", "jsonPath": ".status.usage.largestFreeRun",
            "description": "Size of the largest contiguous block that a StatefulSet can get",
        },
        condition_column("Ready", ConditionType::Ready, "status", "Whether the ranges in the spec are in effect"),
        wide_column(condition_column("Reason", ConditionType::Ready, "reason", "Reason of the Ready condition")),
    ])
}

pub(super) fn condition_column(
    name: &str,
    condition: ConditionType,
    field: &str,
    description: &str,
) -> Value {
    json!({
        "name": name, "type": "string", "jsonPath": format!(".status.conditions[?(@.type==\"{condition}\")].{field}"),
        "description": description,
    })
}

/// Shows a column only in `kubectl get -o wide`.
pub(super) fn wide_column(mut column: Value) -> Value {
    column["priority"] = 1.into();
    column
}

pub(super) fn age_column() -> Value {
    json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"})
}
