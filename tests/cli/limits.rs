//! Each limit of the reference on what a user declares, at its maximum and above, in a manifest and
//! by gRPC.

use holdfast_api::v1::command::Action;
use holdfast_api::{Client, v1};
use holdfast_test_support::{LocalCluster, manifests, requests};
use serde_json::{Value, json};

const PAGE: &str = include_str!("../../docs/reference/limits.md");

/// The beginnings of the rows that bound no single declaration, or one that gRPC does not have.
const OTHERS: [&str; 15] = [
    "Networks",
    "StatefulSets with reservations",
    "IPs of one Pod",
    "Attachments",
    "Remembered IPs",
    "IPs that the records",
    "Usable IPs of one range",
    "Size of an IPPool's status",
    "Blocks listed",
    "Egress IPs assigned to one Node",
    "Floating IPs on one Node",
    "Pods of one egress IP",
    "Conntrack entries",
    "An agent's lease",
    "Moves in one",
];

fn address(number: usize) -> String {
    format!("10.0.{}.{}", 1 + number / 200, 1 + number % 200)
}

fn repeat(count: usize, item: fn(usize) -> String) -> Vec<String> {
    (0..count).map(item).collect()
}

/// An object as a manifest, and as a command.
struct Declaration {
    manifest: Value,
    command: Action,
}

fn declare(kind: &str, annotations: &Value, spec: &Value, command: Action) -> Declaration {
    let version = if kind == "StatefulSet" {
        "apps/v1"
    } else {
        "crd.antrea.io/v1beta1"
    };
    let metadata = json!({"name": "manifest", "annotations": annotations});
    Declaration {
        manifest: json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}),
        command,
    }
}

fn pool(annotations: &Value, change: impl FnOnce(&mut Value, &mut v1::PutPool)) -> Declaration {
    let mut spec = json!({"ipRanges": [{"cidr": "10.0.0.0/16"}], "subnetInfo": {"gateway": "10.0.0.1", "prefixLength": 16}});
    let Action::PutPool(mut put) = requests::put_pool("command", "10.0.0.0/16") else {
        unreachable!()
    };
    change(&mut spec, &mut put);
    declare("IPPool", annotations, &spec, Action::PutPool(put))
}

fn stateful_set(own: &Value, change: impl FnOnce(&mut Value, &mut v1::ReserveSpec)) -> Declaration {
    let mut spec = json!({"replicas": 0, "template": {"metadata": {"annotations": {"ipam.antrea.io/ippools": "none"}}}});
    let [contiguity, when_scaled, when_deleted] =
        ["preferred", "retain", "release"].map(str::to_owned);
    let mut wanted = v1::ReserveSpec {
        pools: vec!["none".into()],
        contiguity,
        when_scaled,
        when_deleted,
        ..Default::default()
    };
    change(&mut spec, &mut wanted);
    let id = v1::Reference {
        namespace: "default".into(),
        ..requests::named("StatefulSet", "command")
    };
    declare(
        "StatefulSet",
        own,
        &spec,
        Action::Reserve(v1::Reserve {
            id: Some(id),
            uid: "u".into(),
            spec: Some(wanted),
        }),
    )
}

fn egress(annotations: &Value, addresses: &[String], rest: &Value) -> Declaration {
    let items = addresses
        .iter()
        .map(|it| v1::EgressItem {
            pool: None,
            address: Some(it.clone()),
        })
        .collect();
    let put = v1::PutEgress {
        name: "command".into(),
        plural: true,
        items,
        rest: rest.to_string(),
        ..Default::default()
    };
    declare(
        "Egress",
        annotations,
        &json!({"appliedTo": {}, "egressIPs": addresses}),
        Action::PutEgress(put),
    )
}

/// The objects that have `size` of what a row limits.
fn declare_sized(row: &str, size: usize) -> Vec<Declaration> {
    let none = json!({});
    let number = u32::try_from(size).expect("a limit");
    let set_template = |spec: &mut Value, key: &str, items: &[String]| {
        spec["template"]["metadata"]["annotations"][key] = items.join(",").into();
    };
    let one = match row {
        "Replicas of a StatefulSet" => stateful_set(&none, |spec, it| {
            spec["replicas"] = size.into();
            it.replicas = number;
        }),
        "Pools in `ipam.antrea.io/ippools`" => stateful_set(&none, |spec, it| {
            it.pools = repeat(size, |at| format!("p{at}"));
            set_template(spec, "ipam.antrea.io/ippools", &it.pools);
        }),
        "IPs in `ipam.antrea.io/pod-ips`" => stateful_set(&none, |spec, it| {
            it.fixed = repeat(size, address);
            set_template(spec, "ipam.antrea.io/pod-ips", &it.fixed);
        }),
        "`holdfast.dev/headroom`" => stateful_set(
            &json!({"holdfast.dev/headroom": size.to_string()}),
            |_, it| it.headroom = number,
        ),
        "A duration in an annotation" => {
            let days = format!("{size}d");
            return vec![
                pool(&json!({"holdfast.dev/cool-down": days}), |_, it| {
                    it.cool_down.clone_from(&days);
                }),
                stateful_set(&json!({"holdfast.dev/when-scaled": days}), |_, it| {
                    it.when_scaled.clone_from(&days);
                }),
                stateful_set(&json!({"holdfast.dev/when-deleted": days}), |_, it| {
                    it.when_deleted.clone_from(&days);
                }),
            ];
        }
        "Labels on the Namespace of such a StatefulSet" => {
            let labels: std::collections::BTreeMap<_, _> = (1..size)
                .map(|at| (format!("l{at}"), "x".to_owned()))
                .chain([("kubernetes.io/metadata.name".into(), "default".into())])
                .collect();
            let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default", "labels": labels}});
            let set = stateful_set(&none, |_, it| it.namespace_labels = labels);
            Declaration {
                manifest: json!({"apiVersion": "v1", "kind": "List", "items": [namespace, set.manifest]}),
                ..set
            }
        }
        "`ipRanges` of a pool; Antrea's CRDs have no limit" => pool(&none, |spec, it| {
            let cidrs = repeat(size, |at| address(at) + "/32");
            spec["ipRanges"] = cidrs.iter().map(|cidr| json!({"cidr": cidr})).collect();
            it.ranges = cidrs
                .into_iter()
                .map(|cidr| v1::RangeSpec {
                    cidr,
                    ..Default::default()
                })
                .collect();
        }),
        "Items in `holdfast.dev/exclude`" => {
            let items = repeat(size, address);
            pool(
                &json!({"holdfast.dev/exclude": items.join(",")}),
                |_, it| it.exclude = items,
            )
        }
        "VLAN ID of a pool" => pool(&none, |spec, it| {
            spec["subnetInfo"]["vlan"] = size.into();
            it.subnet.as_mut().expect("a subnet").vlan = Some(number);
        }),
        "Bytes in `holdfast.dev/namespaces`" => {
            let mut keys = repeat(size / 10, |at| format!("key{at:06}"));
            keys[0].push_str(&"x".repeat(size % 10 + 1));
            let exists = |key: &String| v1::selector::Requirement {
                key: key.clone(),
                operator: "Exists".into(),
                values: Vec::new(),
            };
            let selector = v1::Selector {
                match_expressions: keys.iter().map(exists).collect(),
                ..Default::default()
            };
            let tenants = v1::Tenants {
                namespaces: Some(selector),
                quota: None,
            };
            pool(
                &json!({"holdfast.dev/namespaces": keys.join(",")}),
                |_, it| it.tenants = Some(tenants),
            )
        }
        "`egressIPs` or `externalIPPools` of an Egress" => {
            egress(&none, &repeat(size, address), &none)
        }
        "Destinations of an Egress, and excluded destinations" => {
            let cidrs = repeat(size, |at| address(at) + "/32");
            let with = |(key, field): (&str, &str)| {
                egress(
                    &json!({key: cidrs.join(",")}),
                    &[address(0)],
                    &json!({"steering": {field: cidrs}}),
                )
            };
            return [
                ("holdfast.dev/destinations", "destinations"),
                ("holdfast.dev/excluded-destinations", "excluded"),
            ]
            .map(with)
            .into();
        }
        _ => panic!("no object is known that reaches the limit {row:?}"),
    };
    vec![one]
}

#[tokio::test]
#[ignore = "slow: .ci/run runs it"]
async fn manifests_and_grpc_accept_the_maximum_and_no_more() {
    let cluster = LocalCluster::start(1, &[]);
    let client = Client::new(&cluster.endpoints).expect("endpoints");
    let rows = PAGE
        .split("## API and CLI")
        .next()
        .expect("a beginning")
        .lines();
    let rows = rows
        .filter_map(|line| line.strip_prefix("| ")?.split_once(" | "))
        .filter(|(row, _)| *row != "Limit");
    for (row, maximum) in rows.filter(|(row, _)| !OTHERS.iter().any(|other| row.starts_with(other)))
    {
        let maximum: usize = maximum
            .split(' ')
            .next()
            .expect("a word")
            .replace(['`', ',', 'd'], "")
            .parse()
            .expect(row);
        for size in [maximum, maximum + 1] {
            for Declaration { manifest, command } in declare_sized(row, size) {
                let files = manifests(&manifest.to_string());
                let ran = cluster.holdfast(&[
                    "apply",
                    "--dry-run",
                    "-f",
                    files.path().to_str().expect("text"),
                ]);
                // An annotation with a fallback value only gets a warning.
                let is_taken = ran.code == 0 && !ran.err.contains(&size.to_string());
                assert_eq!(
                    is_taken,
                    size == maximum,
                    "{row}, {size} in a manifest: {ran:#?}"
                );

                let answer = client
                    .dry_run()
                    .await
                    .expect("it begins")
                    .propose(requests::propose([command]))
                    .await;
                let is_taken = answer
                    .as_ref()
                    .is_ok_and(|results| results[0].refusal.is_none());
                assert_eq!(
                    is_taken,
                    size == maximum,
                    "{row}, {size} by gRPC: {answer:?}"
                );
            }
        }
    }
}
