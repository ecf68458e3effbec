//! Exports the whole ledger as Kubernetes objects, declarations or rows.

use std::hash::{DefaultHasher, Hash, Hasher};

use holdfast_api::v1;
use holdfast_k8s_status as status;
use holdfast_statemachine::Source;
use holdfast_statemachine::command::ObjectId;
use holdfast_statemachine::{Key, Ledger, Row, Tables};
use serde::Serialize;

use crate::wire::Wire;

/// JSON items, serialized lazily as they are sent.
pub type Items = Box<dyn Iterator<Item = String> + Send>;

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the keys of all maps are texts")
}

/// Serializes the raw rows, or the pools and Egresses as Kubernetes objects.
pub fn serialize_items(ledger: &Ledger, as_rows: bool, cluster: &str) -> Items {
    if as_rows {
        let rows: Vec<(Key, Row)> = ledger.tables().rows().collect();
        return Box::new(rows.into_iter().map(|pair| to_json(&pair)));
    }
    Box::new(
        status::list(ledger, cluster)
            .items
            .into_iter()
            .map(|object| to_json(&object)),
    )
}

/// Every declared object.
pub fn list_declarations(ledger: &Ledger) -> Vec<v1::Declaration> {
    let tables = ledger.tables();
    let pools = tables
        .pools()
        .iter()
        .map(|(id, row)| (Key::Pool(id.clone()), Row::Pool(row.clone())));
    let sets = tables.reservations().iter();
    let sets = sets.map(|(id, row)| (Key::Reservation(id.clone()), Row::Reservation(row.clone())));
    let ordinals = tables
        .ordinals()
        .iter()
        .map(|(id, row)| (Key::Ordinal(id), Row::Ordinal(row)));
    let egresses = tables
        .egresses()
        .iter()
        .map(|(name, row)| (Key::Egress(name.clone()), Row::Egress(row.clone())));
    let nodes = tables
        .nodes()
        .iter()
        .map(|(name, row)| (Key::Node(name.clone()), Row::Node(row.clone())));
    let all = pools
        .chain(sets)
        .chain(ordinals)
        .chain(egresses)
        .chain(nodes);
    let declaration = |(key, row): (Key, Row)| {
        let (object, uid, source) = row.declaration(&key)?;
        let object = Some(object.to_message());
        let uid = uid.to_string();
        let source = source.to_string();
        Some(v1::Declaration {
            object,
            uid,
            source,
            digest: declaration_digest(tables, &key, &row),
        })
    };
    all.filter_map(declaration)
        .chain(list_unbound_floating_pods(ledger))
        .collect()
}

/// The Pods of manifests that hold floating IPs themselves, and so have no row of an ordinal.
fn list_unbound_floating_pods(ledger: &Ledger) -> impl Iterator<Item = v1::Declaration> {
    let pods = ledger.tables().floating().values();
    pods.filter(|pod| ledger.bound_to(&pod.namespace, &pod.name).is_none())
        .filter_map(|pod| {
            let object = ObjectId::Pod(pod.namespace.clone(), pod.name.clone());
            let (source, uid) = ledger.recorded(&object)?;
            matches!(source, Source::Manifests(_)).then(|| v1::Declaration {
                object: Some(object.to_message()),
                uid: uid.to_string(),
                source: source.to_string(),
                digest: pod.changed.to_string(),
            })
        })
}

/// A digest of a row's declared spec, without the state that the ledger derives. Two releases may
/// disagree: then an object seems to be redeclared, and `apply --prune` does not delete it.
fn declaration_digest(tables: &Tables, key: &Key, row: &Row) -> String {
    let declared = match (key, row) {
        (_, Row::Pool(row)) => format!("{:?}", row.wanted),
        (_, Row::Reservation(row)) => format!("{:?}", row.spec),
        (Key::Egress(name), Row::Egress(row)) => {
            let items: Vec<_> = row
                .items
                .iter()
                .map(|item| (&item.pool, &item.asked))
                .collect();
            format!("{:?}", (row.plural, items, tables.egress_rest(name)))
        }
        (_, Row::Node(row)) => format!("{:?}", (&row.labels, row.ready, row.capacity)),
        (_, Row::Ordinal(row)) => format!("{:?}", row.pod),
        _ => String::new(),
    };
    let mut hasher = DefaultHasher::new();
    declared.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}
