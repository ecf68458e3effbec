//! Distinguishes allocated from user-specified IPs in an Egress's spec, and computes which IPs the
//! spec should have.
//!
//! The bridge writes only IPs that the ledger allocated. It never changes or removes one that a
//! user specified.

use std::net::IpAddr;

use holdfast_k8s_objects::reasons::ConditionType;
use holdfast_k8s_objects::{EgressSpec, Manager};
use holdfast_statemachine::command::PutEgress;
use holdfast_statemachine::row::{EgressItemRow, EgressRow};
use holdfast_statemachine::{Name, address};
use serde_json::{Value, json};

/// The field manager of antrea-controller. The IPs that it wrote were allocated, not
/// user-specified.
const ANTREA_FIELD_MANAGER: &str = "antrea-controller";

/// How the addresses in a spec compare with those in the ledger.
#[derive(Clone, Debug, PartialEq)]
pub enum SpecDiff {
    /// The spec matches the ledger.
    UpToDate,
    /// The spec is newer than the ledger. A reconcile will propose it.
    Ahead,
    /// These fields of the spec are to be written.
    Patch(Value),
}

/// Whether a spec's IPs were allocated, not user-specified: only Holdfast or antrea-controller
/// wrote them.
pub fn addresses_were_chosen(spec: &EgressSpec, managers: &[Manager]) -> bool {
    let field = if is_plural(spec) {
        "egressIPs"
    } else {
        "egressIP"
    };
    let mut owners = managers
        .iter()
        .filter(|manager| manager.owns(&["spec", field]))
        .peekable();
    owners.peek().is_some()
        && owners.all(|owner| owner.is_holdfast() || &*owner.manager == ANTREA_FIELD_MANAGER)
}

fn is_plural(spec: &EgressSpec) -> bool {
    !spec.egress_ips.is_empty() || !spec.external_ip_pools.is_empty()
}

/// Compares a spec with the Egress's row. `chosen` is what [`addresses_were_chosen`] says of the
/// spec.
pub fn compare(spec: &EgressSpec, chosen: bool, row: &EgressRow) -> SpecDiff {
    if is_plural(spec) != row.plural {
        return SpecDiff::Ahead;
    }
    if row.plural {
        compare_plural(spec, chosen, row)
    } else {
        compare_singular(spec, chosen, row)
    }
}

/// Removes IPs from an Egress's request that the ledger once allocated and has since replaced.
///
/// They stay in the spec until it is rewritten, but no user requested them.
pub fn drop_replaced_choices(put: &mut PutEgress, chosen: bool, row: &EgressRow) {
    if !chosen || put.uid != row.uid {
        return;
    }
    for item in &mut put.items {
        // An address without a pool cannot have been chosen.
        let Some(pool) = &item.pool else { continue };
        match row.items.iter().find(|row| row.pool.as_ref() == Some(pool)) {
            Some(known) if known.asked != item.address && known.chosen != item.address => {
                item.address = known.asked;
            }
            // The spec names another pool now. In the plural form a user may have written one of
            // several addresses, so only an address that the row records as chosen is dropped.
            None if !put.plural || row.items.iter().any(|row| row.chosen == item.address) => {
                item.address = None;
            }
            _ => {}
        }
    }
}

/// Whether somebody removed a chosen address from the spec. The status is written after the spec,
/// so an address that the status shows was in the spec once, unless the condition `SpecWritten`
/// says that it could not be written.
pub fn chosen_address_was_removed(
    spec: &EgressSpec,
    status: &Value,
    cluster: &str,
    row: &EgressRow,
) -> bool {
    if status.pointer("/holdfast/cluster").and_then(Value::as_str) != Some(cluster) {
        return false;
    }
    let mut conditions = status
        .get("conditions")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    if conditions
        .any(|condition| condition["type"] == ConditionType::SpecWritten.to_string().as_str())
    {
        return false;
    }
    let shown = status
        .get("egressIPs")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let shown: Vec<IpAddr> = shown
        .filter_map(|shown| address::parse(shown.get("ip")?.as_str()?).ok())
        .collect();
    let in_spec = |address: IpAddr| {
        let texts = spec.egress_ip.iter().chain(&spec.egress_ips);
        texts
            .filter_map(|text| address::parse(text).ok())
            .any(|there| there == address)
    };
    row.items
        .iter()
        .filter_map(|item| item.chosen)
        .any(|address| shown.contains(&address) && !in_spec(address))
}

fn compare_singular(spec: &EgressSpec, chosen: bool, row: &EgressRow) -> SpecDiff {
    let [item] = row.items.as_slice() else {
        return SpecDiff::Ahead;
    };
    let named = |name: &Option<Name>| {
        name.as_deref()
            .filter(|name| !name.is_empty())
            .map(Name::from)
    };
    if named(&spec.external_ip_pool) != item.pool {
        return SpecDiff::Ahead;
    }
    match address(spec.egress_ip.as_deref(), chosen, item) {
        Err(SpecIsAhead) => SpecDiff::Ahead,
        Ok(wanted) if wanted == spec.egress_ip => SpecDiff::UpToDate,
        Ok(wanted) => SpecDiff::Patch(json!({"egressIP": wanted})),
    }
}

fn compare_plural(spec: &EgressSpec, chosen: bool, row: &EgressRow) -> SpecDiff {
    if spec.external_ip_pools.is_empty() {
        // Without pools nothing is chosen.
        let is_known = row.items.iter().all(|item| item.pool.is_none());
        return if is_known {
            SpecDiff::UpToDate
        } else {
            SpecDiff::Ahead
        };
    }
    let pools_known = row.items.iter().map(|item| item.pool.as_ref());
    if !spec.external_ip_pools.iter().map(Some).eq(pools_known) {
        return SpecDiff::Ahead;
    }
    let there = |i: usize| {
        spec.egress_ips
            .get(i)
            .map(|text| &**text)
            .filter(|text| !text.is_empty())
    };
    let wanted = row
        .items
        .iter()
        .enumerate()
        .map(|(i, item)| address(there(i), chosen, item));
    let Ok(wanted) = wanted.collect::<Result<Vec<Option<Name>>, SpecIsAhead>>() else {
        return SpecDiff::Ahead;
    };
    if wanted
        .iter()
        .enumerate()
        .all(|(i, wanted)| wanted.as_deref() == there(i))
    {
        return SpecDiff::UpToDate;
    }
    if wanted.iter().all(Option::is_none) {
        return SpecDiff::Patch(json!({"egressIPs": null}));
    }
    let texts: Vec<Name> = wanted.into_iter().map(Option::unwrap_or_default).collect();
    SpecDiff::Patch(json!({"egressIPs": texts}))
}

/// The spec is newer than the ledger.
#[derive(Debug)]
struct SpecIsAhead;

/// The IP that an item of the spec should have, given its current value.
fn address(
    there: Option<&str>,
    chosen: bool,
    item: &EgressItemRow,
) -> Result<Option<Name>, SpecIsAhead> {
    let text = |address: IpAddr| Name::from(address.to_string());
    let Some(there) = there else {
        return if item.asked.is_some() {
            Err(SpecIsAhead)
        } else {
            Ok(item.chosen.map(text))
        };
    };
    let shown = address::parse(there).map_err(|_| SpecIsAhead)?;
    if item.asked == Some(shown) || item.chosen == Some(shown) {
        // A user's text of the address stays as it is written.
        return Ok(Some(there.into()));
    }
    // The ledger chose this address once and has replaced it since.
    if chosen && item.asked.is_none() {
        Ok(item.chosen.map(text))
    } else {
        Err(SpecIsAhead)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_statemachine::Source;
    use holdfast_statemachine::command::EgressItem;
    use holdfast_statemachine::row::{CreationKey, Stamp};

    use super::*;

    fn item(pool: &str, asked: &str, chosen: &str) -> EgressItemRow {
        let address = |text: &str| (!text.is_empty()).then(|| text.parse().expect("is an address"));
        let pool = (!pool.is_empty()).then(|| pool.into());
        EgressItemRow {
            pool,
            asked: address(asked),
            chosen: address(chosen),
            waiting: None,
        }
    }

    fn row(plural: bool, items: Vec<EgressItemRow>) -> EgressRow {
        EgressRow {
            source: Source::Kubernetes,
            uid: "u".into(),
            created: CreationKey {
                seconds: 0,
                revision: 0,
                name: "e".into(),
            },
            plural,
            items,
            stamp: Stamp::default(),
        }
    }

    fn spec(value: &Value) -> EgressSpec {
        let mut whole = json!({"appliedTo": {}});
        whole
            .as_object_mut()
            .expect("is one")
            .extend(value.as_object().expect("is one").clone());
        serde_json::from_value(whole).expect("is a spec")
    }

    fn patch(value: Value) -> SpecDiff {
        SpecDiff::Patch(value)
    }

    #[test]
    fn only_chosen_addresses_are_written_changed_or_removed() {
        let pool = |address: &str| match address {
            "" => json!({"externalIPPool": "p"}),
            address => json!({"externalIPPool": "p", "egressIP": address}),
        };
        for (there, chosen, item, expected) in [
            // The chosen address is not shown: it is new, or somebody removed it.
            (
                pool(""),
                false,
                item("p", "", "1.1.1.2"),
                patch(json!({"egressIP": "1.1.1.2"})),
            ),
            (
                pool("1.1.1.2"),
                true,
                item("p", "", "1.1.1.2"),
                SpecDiff::UpToDate,
            ),
            // A user wrote the chosen address into a manifest.
            (
                pool("1.1.1.2"),
                false,
                item("p", "", "1.1.1.2"),
                SpecDiff::UpToDate,
            ),
            // The ledger chose another address, or none.
            (
                pool("1.1.1.2"),
                true,
                item("p", "", "2.2.2.2"),
                patch(json!({"egressIP": "2.2.2.2"})),
            ),
            (
                pool("1.1.1.2"),
                true,
                item("p", "", ""),
                patch(json!({"egressIP": null})),
            ),
            // The same addresses written by a user: the ledger does not know them yet.
            (
                pool("1.1.1.2"),
                false,
                item("p", "", "2.2.2.2"),
                SpecDiff::Ahead,
            ),
            (pool("1.1.1.2"), false, item("p", "", ""), SpecDiff::Ahead),
            // A user's address keeps its text, whether it is granted or not.
            (
                pool("2001:DB8::1"),
                false,
                item("p", "2001:db8::1", ""),
                SpecDiff::UpToDate,
            ),
            (
                pool("1.1.1.2"),
                true,
                item("p", "3.3.3.3", ""),
                SpecDiff::Ahead,
            ),
            (pool(""), false, item("p", "3.3.3.3", ""), SpecDiff::Ahead),
            (pool(""), false, item("p", "", ""), SpecDiff::UpToDate),
            // Another form, another pool, a text that is no address.
            (
                json!({"externalIPPools": ["p"]}),
                false,
                item("p", "", "1.1.1.2"),
                SpecDiff::Ahead,
            ),
            (
                json!({"externalIPPool": "q"}),
                false,
                item("p", "", "1.1.1.2"),
                SpecDiff::Ahead,
            ),
            (
                pool("1.1.1.x"),
                true,
                item("p", "", "1.1.1.2"),
                SpecDiff::Ahead,
            ),
            (
                json!({"egressIP": "9.9.9.9"}),
                false,
                item("", "9.9.9.9", ""),
                SpecDiff::UpToDate,
            ),
        ] {
            let shown = there.to_string();
            assert_eq!(
                compare(&spec(&there), chosen, &row(false, vec![item.clone()])),
                expected,
                "{shown} {item:?}"
            );
        }
    }

    #[test]
    fn a_plural_form_gets_each_address_at_its_index_and_is_written_whole() {
        let there =
            |addresses: Value| json!({"externalIPPools": ["p", "q"], "egressIPs": addresses});
        let both = |first: &str, second: &str| patch(json!({"egressIPs": [first, second]}));
        let mixed = || vec![item("p", "1.1.1.1", ""), item("q", "", "2.2.2.2")];
        for (addresses, chosen, items, expected) in [
            (
                json!(["1.1.1.1", ""]),
                false,
                mixed(),
                both("1.1.1.1", "2.2.2.2"),
            ),
            (
                json!(["1.1.1.1"]),
                false,
                mixed(),
                both("1.1.1.1", "2.2.2.2"),
            ),
            (
                json!(["1.1.1.1", "2.2.2.2"]),
                true,
                mixed(),
                SpecDiff::UpToDate,
            ),
            (json!([]), false, mixed(), SpecDiff::Ahead),
            (
                json!(["", "2.2.2.2"]),
                true,
                vec![item("p", "", ""), item("q", "", "3.3.3.3")],
                both("", "3.3.3.3"),
            ),
            (
                json!(["", "2.2.2.2"]),
                true,
                vec![item("p", "", ""), item("q", "", "")],
                patch(json!({"egressIPs": null})),
            ),
            (
                json!([]),
                false,
                vec![item("p", "", ""), item("q", "", "")],
                SpecDiff::UpToDate,
            ),
            (
                json!(["5.5.5.5", ""]),
                false,
                vec![item("p", "", "1.1.1.1"), item("q", "", "2.2.2.2")],
                SpecDiff::Ahead,
            ),
        ] {
            let shown = addresses.to_string();
            assert_eq!(
                compare(&spec(&there(addresses)), chosen, &row(true, items)),
                expected,
                "{shown}"
            );
        }
        let fixed = json!({"egressIPs": ["9.9.9.9", "8.8.8.8"]});
        assert_eq!(
            compare(
                &spec(&fixed),
                false,
                &row(true, vec![item("", "9.9.9.9", ""), item("", "8.8.8.8", "")])
            ),
            SpecDiff::UpToDate
        );
    }

    #[test]
    fn addresses_were_chosen_if_only_a_controller_wrote_them() {
        let manager = |name: &str, field: &str| {
            let fields = json!({"f:spec": {format!("f:{field}"): {}}});
            serde_json::from_value::<Manager>(json!({"manager": name, "fieldsV1": fields}))
                .expect("is one")
        };
        let of = spec(&json!({"externalIPPool": "p", "egressIP": "1.1.1.2"}));
        for (managers, expected) in [
            (
                vec![
                    manager("holdfast", "egressIP"),
                    manager("kubectl", "externalIPPool"),
                ],
                true,
            ),
            (vec![manager("antrea-controller", "egressIP")], true),
            (
                vec![
                    manager("holdfast", "egressIP"),
                    manager("kubectl", "egressIP"),
                ],
                false,
            ),
            (vec![manager("kubectl", "egressIP")], false),
            (vec![manager("holdfast", "egressIPs")], false),
            (vec![], false),
        ] {
            assert_eq!(
                addresses_were_chosen(&of, &managers),
                expected,
                "{managers:?}"
            );
        }
    }

    #[test]
    fn a_replaced_allocation_is_not_requested() {
        let put = |addresses: [&str; 2]| PutEgress {
            name: "e".into(),
            uid: "u".into(),
            created: None,
            plural: true,
            items: [("p", addresses[0]), ("q", addresses[1])]
                .map(|(pool, address)| EgressItem {
                    pool: Some(pool.into()),
                    address: address.parse().ok(),
                })
                .to_vec(),
            rest: "".into(),
        };
        let row = row(
            true,
            vec![item("p", "", "1.1.1.9"), item("q", "2.2.2.2", "")],
        );
        for (shown, chosen, expected) in [
            // The first address was chosen and replaced since. The second is the user's.
            (["1.1.1.2", "2.2.2.2"], true, ["", "2.2.2.2"]),
            (["1.1.1.9", "2.2.2.2"], true, ["1.1.1.9", "2.2.2.2"]),
            (["", "2.2.2.2"], true, ["", "2.2.2.2"]),
            // A user wrote both.
            (["1.1.1.2", "2.2.2.2"], false, ["1.1.1.2", "2.2.2.2"]),
            (["1.1.1.9", ""], false, ["1.1.1.9", ""]),
        ] {
            let mut asked = put(shown);
            drop_replaced_choices(&mut asked, chosen, &row);
            assert_eq!(asked, put(expected), "{shown:?} {chosen}");
        }
        let mut another = PutEgress {
            uid: "v".into(),
            ..put(["1.1.1.2", ""])
        };
        drop_replaced_choices(&mut another, true, &row);
        assert_eq!(another.items, put(["1.1.1.2", ""]).items);
    }

    #[test]
    fn an_address_that_only_the_status_shows_was_removed_from_the_spec() {
        let status = |cluster: &str, ip: &str| json!({"holdfast": {"cluster": cluster, "index": 5}, "egressIPs": [{"ip": ip, "node": "n"}]});
        let row = row(false, vec![item("p", "", "1.1.1.2")]);
        let without = spec(&json!({"externalIPPool": "p"}));
        assert!(chosen_address_was_removed(
            &without,
            &status("c", "1.1.1.2"),
            "c",
            &row
        ));
        // The status shows another address: the ledger has replaced it since.
        assert!(!chosen_address_was_removed(
            &without,
            &status("c", "1.1.1.9"),
            "c",
            &row
        ));
        assert!(!chosen_address_was_removed(
            &without,
            &status("other", "1.1.1.2"),
            "c",
            &row
        ));
        assert!(!chosen_address_was_removed(
            &without,
            &Value::Null,
            "c",
            &row
        ));
        // The API server never took the address.
        let mut refused = status("c", "1.1.1.2");
        crate::spec_is_not_written(&mut refused, "403 Forbidden", None, "");
        assert!(!chosen_address_was_removed(&without, &refused, "c", &row));
        let with = spec(&json!({"externalIPPool": "p", "egressIP": "1.1.1.2"}));
        assert!(!chosen_address_was_removed(
            &with,
            &status("c", "1.1.1.2"),
            "c",
            &row
        ));
    }
}
