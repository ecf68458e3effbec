//! The conversions that an API server applies before validation: null labels and annotations, and
//! v1alpha2 IPPools.

use holdfast_k8s_objects::problem::{FieldProblem, to_truncated_json};
use holdfast_k8s_objects::{Kind, reference_with_kind};
use serde_json::{Map, Value};

/// The older version of IPPools, which Antrea still serves.
pub(super) const V1ALPHA2: &str = "crd.antrea.io/v1alpha2";

/// Replaces null values of labels and annotations with the empty string.
pub(super) fn fill_empty_labels(object: &mut Value) {
    for metadata in ["/metadata", "/spec/template/metadata"] {
        for field in ["labels", "annotations"] {
            let Some(Value::Object(all)) = object.pointer_mut(&format!("{metadata}/{field}"))
            else {
                continue;
            };
            all.values_mut()
                .filter(|value| value.is_null())
                .for_each(|value| *value = "".into());
        }
    }
}

/// Converts an IPPool from v1alpha2, in which each range has its own subnet, to v1beta1, in which
/// they share one.
pub(super) fn upgrade_ip_pool(pool: &mut Value) -> Result<(), FieldProblem> {
    let object = reference_with_kind(Kind::IpPool, pool);
    let problem = |field: String, value: &Value, allowed: &str| {
        Err(FieldProblem {
            object: object.clone(),
            field,
            value: to_truncated_json(value),
            allowed: allowed.to_owned(),
        })
    };

    let Some(Value::Object(spec)) = pool.get_mut("spec") else {
        return Ok(());
    };
    if let Some(subnet) = spec.get("subnetInfo") {
        return problem(
            "spec.subnetInfo".to_owned(),
            subnet,
            "this field only with apiVersion crd.antrea.io/v1beta1",
        );
    }
    if let Some(version) = spec
        .remove("ipVersion")
        .filter(|version| *version != 4 && *version != 6)
    {
        return problem("spec.ipVersion".to_owned(), &version, "4 or 6");
    }

    let Some(Value::Array(ranges)) = spec.get_mut("ipRanges") else {
        return Ok(());
    };
    let mut shared = None;
    for (at, range) in ranges.iter_mut().enumerate() {
        let Value::Object(range) = range else {
            continue;
        };
        let fields = ["gateway", "prefixLength", "vlan"]
            .into_iter()
            .filter_map(|name| range.remove_entry(name));
        let fields =
            fields.filter(|(name, value)| !(value.is_null() || name == "vlan" && *value == 0));
        let subnet = Value::Object(fields.collect::<Map<_, _>>());
        if *shared.get_or_insert_with(|| subnet.clone()) != subnet {
            let allowed = "the gateway, prefixLength and vlan of the first range, because a pool has one subnetInfo: \
                           make one IPPool for each subnet";
            return problem(format!("spec.ipRanges[{at}]"), &subnet, allowed);
        }
    }

    spec.extend(shared.map(|subnet| ("subnetInfo".to_owned(), subnet)));
    Ok(())
}
