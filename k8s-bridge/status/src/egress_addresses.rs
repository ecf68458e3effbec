//! Distinguishes allocated from user-specified IPs in an Egress's spec, and computes which IPs the
//! spec should have.
//!
//! The bridge writes only IPs that the ledger allocated. It never changes or removes one that a
//! user specified.

use std::net::IpAddr;

use holdfast_k8s_objects::reasons::ConditionType;
use holdfast_k8s_objects::{Egress, EgressSpec};
use holdfast_statemachine::command::PutEgress;
use holdfast_statemachine::row::{EgressItemRow, EgressRow};
use holdfast_statemachine::{Name, PoolId, PoolKind, Tables, address, pool_spec};
use serde_json::{Value, json};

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

/// Compares an Egress with its row.
pub fn compare(egress: &Egress, row: &EgressRow) -> SpecDiff {
    let spec = egress.declared_spec();
    if spec.is_plural() != row.plural {
        return SpecDiff::Ahead;
    }

    let written = egress.list_controller_ips();
    let diff = if row.plural {
        compare_plural(&spec, written.as_deref(), row)
    } else {
        compare_singular(&spec, written.as_deref(), row)
    };
    let mut fields = match diff {
        SpecDiff::Ahead => return diff,
        SpecDiff::UpToDate if spec == egress.spec => return diff,
        SpecDiff::UpToDate => json!({}),
        SpecDiff::Patch(fields) => fields,
    };

    // What was written for an earlier spec goes with the same patch.
    if spec.egress_ip != egress.spec.egress_ip {
        fields["egressIP"] = Value::Null;
    }
    if spec.egress_ips != egress.spec.egress_ips && fields.get("egressIPs").is_none() {
        fields["egressIPs"] = json!(Some(spec.egress_ips).filter(|it| !it.is_empty()));
    }
    SpecDiff::Patch(fields)
}

/// Leaves only the IPs that a user has requested in an Egress's command. `written` is what
/// [`Egress::list_controller_ips`] returns.
pub fn keep_requested_ips(put: &mut PutEgress, written: &[IpAddr], tables: &Tables) {
    let has_address = |name: &Name, address| {
        let pool = PoolId {
            kind: PoolKind::ExternalIpPool,
            name: name.clone(),
        };
        let row = tables.pools().get(&pool);
        let ranges = row.and_then(|row| pool_spec::usable(&row.wanted).ok());
        ranges.iter().flatten().any(|it| it.contains(address))
    };

    if let Some(row) = tables.egresses().get(&put.name) {
        match_requests(put, written, row, has_address);
    }
}

/// A controller that completes a user's list becomes its only writer, so the row must tell the
/// user's IPs from its own. Their places say nothing, because the pools may have changed since.
fn match_requests(
    put: &mut PutEgress,
    written: &[IpAddr],
    row: &EgressRow,
    has_address: impl Fn(&Name, IpAddr) -> bool,
) {
    if put.uid != row.uid {
        return;
    }

    let find_request = |item: &EgressItemRow| item.asked.filter(|it| written.contains(it));
    for item in &mut put.items {
        // An address without a pool cannot have been chosen.
        let Some(pool) = &item.pool else { continue };
        item.address = match row.items.iter().find(|it| it.pool.as_ref() == Some(pool)) {
            Some(known) => find_request(known),
            None => row
                .items
                .iter()
                .filter_map(find_request)
                .find(|address| has_address(pool, *address)),
        };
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

fn compare_singular(spec: &EgressSpec, written: Option<&[IpAddr]>, row: &EgressRow) -> SpecDiff {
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
    match address(spec.egress_ip.as_deref(), written, item) {
        Err(SpecIsAhead) => SpecDiff::Ahead,
        Ok(wanted) if wanted == spec.egress_ip => SpecDiff::UpToDate,
        Ok(wanted) => SpecDiff::Patch(json!({"egressIP": wanted})),
    }
}

fn compare_plural(spec: &EgressSpec, written: Option<&[IpAddr]>, row: &EgressRow) -> SpecDiff {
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
        .map(|(i, item)| address(there(i), written, item));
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
    written: Option<&[IpAddr]>,
    item: &EgressItemRow,
) -> Result<Option<Name>, SpecIsAhead> {
    let text = |address: IpAddr| Name::from(address.to_string());
    let shown = there.map(address::parse).transpose();
    let shown = shown.map_err(|_| SpecIsAhead)?;
    let wanted = item.asked.or(item.chosen);
    if shown == wanted {
        // A user's text of the address stays as it is written.
        return Ok(there.map(Name::from));
    }

    let is_known = match written {
        Some(written) => item.asked.is_none_or(|it| written.contains(&it)),
        None => shown.is_none() && item.asked.is_none(),
    };
    is_known.then(|| wanted.map(text)).ok_or(SpecIsAhead)
}

#[cfg(test)]
mod tests {
    use holdfast_k8s_objects::Manager;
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

    /// `owners` are pairs of a field manager and a field.
    fn egress(fields: &Value, owners: &[(&str, &str)]) -> Egress {
        let whole = json!({"metadata": {"name": "e"}, "spec": spec(fields)});
        let mut egress: Egress = serde_json::from_value(whole).expect("is one");
        let managers = owners.iter().map(|(name, field)| {
            json!({"manager": name, "fieldsV1": {"f:spec": {format!("f:{field}"): {}}}})
        });
        let managers: Vec<Manager> = serde_json::from_value(managers.collect()).expect("valid");
        egress.record_managers(&managers);
        egress
    }

    fn written_by(fields: &Value, is_holdfast: bool) -> Egress {
        let name = if is_holdfast { "holdfast" } else { "kubectl" };
        egress(fields, &[(name, "egressIP"), (name, "egressIPs")])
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
                compare(&written_by(&there, chosen), &row(false, vec![item.clone()])),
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
                compare(&written_by(&there(addresses), chosen), &row(true, items)),
                expected,
                "{shown}"
            );
        }
        let fixed = json!({"egressIPs": ["9.9.9.9", "8.8.8.8"]});
        assert_eq!(
            compare(
                &written_by(&fixed, false),
                &row(true, vec![item("", "9.9.9.9", ""), item("", "8.8.8.8", "")])
            ),
            SpecDiff::UpToDate
        );
    }

    #[test]
    fn ips_are_a_controllers_if_only_it_wrote_them() {
        let fields = json!({"externalIPPool": "p", "egressIP": "1.1.1.2"});
        let ours = ("holdfast", "egressIP");
        for (owners, expected) in [
            (vec![ours, ("kubectl", "externalIPPool")], true),
            (vec![("antrea-controller", "egressIP")], true),
            (vec![ours, ("kubectl", "egressIP")], false),
            (vec![("kubectl", "egressIP")], false),
            (vec![("holdfast", "egressIPs")], false),
            (vec![], false),
        ] {
            let written = egress(&fields, &owners).list_controller_ips();
            assert_eq!(written.is_some(), expected, "{owners:?}");
        }
    }

    #[test]
    fn what_was_written_for_an_earlier_spec_is_rewritten() {
        let (one, two) = ("1.1.1.1", "2.2.2.2");
        let (p, q) = (item("p", one, ""), item("q", "", two));
        for (fields, row, expected) in [
            (
                json!({"externalIPPools": ["q"], "egressIP": two}),
                row(true, vec![q.clone()]),
                json!({"egressIP": null, "egressIPs": [two]}),
            ),
            (
                json!({"externalIPPool": "q", "egressIPs": [one, two]}),
                row(false, vec![q.clone()]),
                json!({"egressIP": two, "egressIPs": null}),
            ),
            (
                json!({"externalIPPools": ["p"], "egressIPs": [one, two]}),
                row(true, vec![p.clone()]),
                json!({"egressIPs": [one]}),
            ),
            (
                json!({"externalIPPools": ["q", "p"], "egressIPs": [one, two]}),
                row(true, vec![q, p]),
                json!({"egressIPs": [two, one]}),
            ),
        ] {
            let diff = compare(&written_by(&fields, true), &row);
            assert_eq!(diff, patch(expected), "{fields}");
        }
    }

    #[test]
    fn only_a_users_ips_are_requested() {
        let put = |items: [(&str, &str); 2]| PutEgress {
            name: "e".into(),
            uid: "u".into(),
            created: None,
            plural: true,
            items: items
                .map(|(pool, address)| EgressItem {
                    pool: Some(pool.into()),
                    address: address.parse().ok(),
                })
                .to_vec(),
            rest: "".into(),
        };
        let (ours, users) = ("1.1.1.9", "2.2.2.2");
        let written = [ours, users].map(|it| it.parse().expect("is an address"));
        let row = row(true, vec![item("p", "", ours), item("q", users, "")]);

        for (pools, expected) in [
            (["p", "q"], ["", users]),
            (["q", "p"], [users, ""]),
            (["p", "renamed"], ["", users]),
            (["p", "other"], ["", ""]),
        ] {
            let mut asked = put([(pools[0], ours), (pools[1], users)]);
            match_requests(&mut asked, &written, &row, |pool, _| &**pool == "renamed");
            assert_eq!(asked, put([0, 1].map(|i| (pools[i], expected[i]))));
        }

        let mut another = PutEgress {
            uid: "v".into(),
            ..put([("p", ours), ("q", users)])
        };
        match_requests(&mut another, &written, &row, |_, _| false);
        assert_eq!(another.items, put([("p", ours), ("q", users)]).items);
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
