//! Generates the CRDs: IPPool, ExternalIPPool, Egress, BGPPolicy, and Holdfast's own Reservation.
//!
//! The first three use Antrea's API group, names, columns, schemas and formats
//! (`crd.antrea.io/v1beta1`), so manifests written for Antrea apply unchanged. CEL rules replace
//! Antrea's validating webhook for checks that need only one object. The ledger checks the rest
//! (the order of IPv6 addresses, overlaps, references to other objects) and reports the result in
//! the pool's `Ready` condition.
//!
//! The API server estimates the cost of CEL rules before it accepts a CRD, so the lists and strings
//! that they iterate over are bounded: [`RANGES_MAX`], [`ADDRESS_LENGTH_MAX`], [`CIDR_LENGTH_MAX`].
//! Antrea has neither these limits nor [`EGRESS_ITEMS_MAX`]; otherwise both accept the same
//! objects.

pub mod bgp_policy;
mod bounds;
mod definition;
mod egress;
mod pool;
mod reservation;
mod schema;

use serde_json::Value;

use crate::Kind;
use crate::problem::Problem;
use crate::text::to_yaml;

pub use bounds::{ADDRESS_LENGTH_MAX, CIDR_LENGTH_MAX, EGRESS_ITEMS_MAX, RANGES_MAX};
pub use definition::{LABEL, STANDALONE};
pub use reservation::MADE_BY;

/// The names of the CRDs that the bridge requires. Reservations and BGPPolicies are optional.
pub const NAMES: [&str; 3] = [
    "egresses.crd.antrea.io",
    "externalippools.crd.antrea.io",
    "ippools.crd.antrea.io",
];
/// The API groups of the CRDs, each with a file in `deploy/crds`. Alongside Antrea, only the last
/// one is applied.
pub const GROUPS: [&str; 2] = ["crd.antrea.io", "holdfast.dev"];
const YAML_HEADER: &str = "# Written by `holdfast crds`.\n";

/// The CRDs of the kinds that the ledger records, sorted by group and name.
pub fn definitions() -> [Value; 4] {
    let mut definitions = [
        egress::definition(),
        pool::external_ip_pool_definition(),
        pool::ip_pool_definition(),
        reservation::definition(),
    ];
    // The text must not depend on how another crate has configured the maps of `serde_json`.
    definitions.iter_mut().for_each(Value::sort_all_objects);
    definitions
}

/// The BGPPolicy CRD, followed by [`definitions`].
pub fn all_definitions() -> Vec<Value> {
    let mut bgp_policy = bgp_policy::definition();
    bgp_policy.sort_all_objects();
    std::iter::once(bgp_policy).chain(definitions()).collect()
}

/// The JSON schema (`spec` and `status`) of a kind that is defined here, or null for any other
/// kind.
pub fn openapi_schema(kind: Kind) -> Value {
    let mut definition = match kind {
        Kind::IpPool => pool::ip_pool_definition(),
        Kind::ExternalIpPool => pool::external_ip_pool_definition(),
        Kind::Egress => egress::definition(),
        _ => Value::Null,
    };
    definition
        .pointer_mut("/spec/versions/0/schema/openAPIV3Schema")
        .map_or_default(Value::take)
}

/// The CRDs of one API group, or of all, as YAML documents that are ready to apply.
pub fn yaml(group: Option<&str>) -> Result<String, Problem> {
    let mut text = YAML_HEADER.to_owned();
    for definition in all_definitions()
        .into_iter()
        .filter(|it| group.is_none_or(|group| it["spec"]["group"] == group))
    {
        text.push_str("---\n");
        text.push_str(&to_yaml(&definition)?);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checked_in_crds_are_up_to_date() {
        for (group, file) in GROUPS
            .into_iter()
            .zip(["crd.antrea.io.yaml", "holdfast.dev/reservations.yaml"])
        {
            let path = format!("{}/../../deploy/crds/{file}", env!("CARGO_MANIFEST_DIR"));
            let checked_in =
                std::fs::read_to_string(&path).expect("the definitions are checked in");
            let now = yaml(Some(group)).expect("they can be written");
            assert!(
                checked_in == now,
                "{path} is stale: run `cargo xtask generate`"
            );
        }
    }

    #[test]
    fn the_yaml_reads_back_as_the_definitions() {
        let text = yaml(None).expect("they can be written");
        let read: Vec<Value> = serde_saphyr::from_multiple(&text).expect("it is YAML");
        assert_eq!(read, all_definitions());
    }

    #[test]
    fn the_schemas_cover_every_exported_field() {
        // The names that `export` writes, and those that only a running bridge does.
        let fields = |definition: &Value, path: &str| {
            let status = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties";
            let object = definition
                .pointer(&format!("{status}{path}"))
                .and_then(Value::as_object);
            object
                .expect("is there")
                .keys()
                .map(String::as_str)
                .collect::<Vec<_>>()
                .join(" ")
        };
        let [egress, external, pool, reservation] = definitions();
        assert_eq!(
            fields(&egress, ""),
            "conditions egressIP egressIPs egressNode holdfast selectedPods"
        );
        assert_eq!(fields(&egress, "/egressIPs/items/properties"), "ip node");
        assert_eq!(fields(&external, ""), "conditions holdfast usage");
        assert_eq!(fields(&pool, ""), "conditions holdfast ipAddresses usage");
        assert_eq!(
            fields(&pool, "/ipAddresses/items/properties/owner/properties"),
            "name pod statefulSet"
        );
        let of_reservation = "addresses blockCount blocks conditions headroom holdfast ips ipsTruncated phase replicas retained";
        assert_eq!(fields(&reservation, ""), of_reservation);
        assert_eq!(
            fields(&reservation, "/blocks/items/properties"),
            "addresses firstOrdinal network pool"
        );
        assert_eq!(
            fields(&reservation, "/retained/properties"),
            "ordinals until"
        );
        assert_eq!(
            fields(&reservation, "/holdfast/properties"),
            "cluster revision"
        );
        for definition in [&egress, &external, &pool] {
            let of_condition = "lastTransitionTime message observedGeneration reason status type";
            assert_eq!(
                fields(definition, "/conditions/items/properties"),
                of_condition
            );
        }
        let states = [&egress, &external, &pool]
            .map(|definition| fields(definition, "/holdfast/properties"));
        assert_eq!(
            states,
            ["cluster index term", "cluster index", "cluster index"]
        );
    }
}
