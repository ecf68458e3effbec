//! The shapes, and the operations that are measured on each.

use serde_json::{Value, json};

use crate::objects::{NODES_PER_RACK, Objects};
use crate::operation::List::{Addresses, FloatingIps, History};
use crate::operation::Operation::{
    self, AddNode, Apply, Attach, Churn, Create, Grant, List, Read, Release, Restart, Write,
};
use crate::operation::PODS_PER_NODE;

pub struct Shape {
    pub name: &'static str,
    /// The usual size, which `generate` says how to count.
    pub size: u32,
    pub generate: fn(&mut Objects, u32),
    /// The options of `holdfast serve`.
    pub options: &'static [&'static str],
    /// Whether the status of one IPPool lists all its IPs.
    pub fills_one_ip_pool: bool,
    /// The operations beside those of all shapes.
    own: &'static [Operation],
}

pub const SHAPES: &[Shape] = &[
    Shape::new("statefulsets", 500, generate_sets, OF_SETS),
    Shape::new("ipv6", 200, generate_ipv6, OF_SETS),
    Shape::new("pools", 200, generate_pools, OF_SETS),
    Shape::new("pool-change", 500, generate_pool_change, OF_SETS),
    Shape::new("waiting", 500, generate_waiting, OF_SETS),
    Shape::new("egresses", 500, generate_egresses, OF_EGRESSES),
    Shape::new("consistent-hash", 500, generate_egresses, OF_ANY_EGRESSES)
        .with_options(&["--policy=consistent-hash"]),
    Shape::new("unplaced", 500, generate_unplaced, OF_ANY_EGRESSES),
    Shape::new("racks", 500, generate_racks, OF_EGRESSES),
    Shape::new("selectors", 20, generate_selectors, OF_EGRESSES),
    Shape::new("floating", 1_000, generate_floating, OF_FLOATING_IPS),
    Shape::new("grants", 2_000, generate_one_pool, OF_GRANTS),
    Shape::new("history", 5_000, generate_one_pool, OF_HISTORY),
    Shape {
        fills_one_ip_pool: true,
        ..Shape::new("api-statefulsets", 30, generate_sets, &[])
    },
    Shape::new("api-pools", 30, generate_pools, &[]),
    Shape::new("api-egresses", 50, generate_racks, &[AddNode]),
    Shape::new("api-unplaced", 50, generate_unplaced, &[AddNode]),
    Shape::new("api-floating", 100, generate_floating, OF_VERDICTS)
        .with_options(&["--egress-gateway=on"]),
    Shape {
        fills_one_ip_pool: true,
        ..Shape::new("api-attachments", 100, generate_attachments, OF_ATTACHMENTS)
    },
    Shape::new("api-import", 100, generate_import, OF_IMPORT),
];

const BEFORE_OWN: &[Operation] = &[Apply("first.yaml --dry-run"), Apply("first.yaml")];
const AFTER_OWN: &[Operation] = &[
    Read("status"),
    Read("pool list"),
    Read("pool map p0"),
    Read("explain pool p0"),
    Read("grant list -o json"),
    Read("node list"),
    List(Addresses),
    Read("watch --after 0 --limit SIZE"),
    Read("export"),
    Read("check"),
    Write("bug-report report.tar.gz"),
    Read("snapshot save backup"),
    Read("snapshot inspect backup"),
    Write("snapshot restore backup --data-dir restored"),
    Restart,
    Apply("edited.json"),
    Apply("one-node.json --prune"),
];

const OF_SETS: &[Operation] = &[
    Read("reservation list"),
    Read("reservation get ns0/s0"),
    Read("explain s0"),
    Read("history --pod ns0/s0-0"),
];
const OF_ANY_EGRESSES: &[Operation] = &[Read("egress list"), Read("explain egress e0")];
const OF_EGRESSES: &[Operation] = &[
    Read("egress list"),
    Read("explain egress e0"),
    Read("node load"),
    Read("drain n0 --dry-run"),
    Write("drain n0"),
    Write("undrain n0"),
    Write("settings set --policy consistent-hash"),
    Write("settings set --policy spread"),
    Write("rebalance"),
];
const OF_FLOATING_IPS: &[Operation] = &[
    Read("floating list"),
    List(FloatingIps),
    Read("reservation list"),
    Read("node get n0"),
    Read("explain ns0/s0-0"),
    Read("drain n0 --dry-run"),
];
const OF_VERDICTS: &[Operation] = &[Read("floating list"), List(FloatingIps)];
const OF_GRANTS: &[Operation] = &[
    Grant,
    Release,
    Read("set-aside list"),
    Write("set-aside release --all"),
    Write("grant another --pool p0"),
];
const OF_ATTACHMENTS: &[Operation] = &[
    Attach,
    Read("node attachments n0"),
    Read("history --node n0"),
];
const OF_HISTORY: &[Operation] = &[
    Churn,
    List(History),
    Read("history 10.1.0.0 --limit 10000"),
    Read("history 10.1.0.0 --at @1"),
    Read("history --owner vm0"),
    Read("explain 10.1.0.0"),
];
const OF_IMPORT: &[Operation] = &[
    Read("import --range 10.88.0.0/16 --pool p0"),
    Write("import --range 10.88.0.0/16 --pool p0 --apply"),
];

impl Shape {
    const fn new(
        name: &'static str,
        size: u32,
        generate: fn(&mut Objects, u32),
        own: &'static [Operation],
    ) -> Shape {
        Shape {
            name,
            size,
            generate,
            options: &[],
            fills_one_ip_pool: false,
            own,
        }
    }

    const fn with_options(self, options: &'static [&'static str]) -> Shape {
        Shape { options, ..self }
    }

    pub fn has_api_server(&self) -> bool {
        self.name.starts_with("api-")
    }

    pub fn list_operations(&self) -> Vec<Operation> {
        if self.has_api_server() {
            [&[Create], self.own, &[Read("status"), Restart]].concat()
        } else {
            [BEFORE_OWN, self.own, AFTER_OWN].concat()
        }
    }
}

/// A pool that no size fills.
const LARGE: u32 = 1 << 17;

fn name_pools(pools: &str) -> Value {
    json!({"ipam.antrea.io/ippools": pools})
}

fn generate_sets(objects: &mut Objects, sets: u32) {
    objects.add_nodes(sets.div_ceil(5), true);
    objects.add_ip_pool(0, LARGE);
    objects.add_sets(sets, |_| name_pools("p0"));
}

/// As many Egresses as StatefulSets, which have both families.
fn generate_ipv6(objects: &mut Objects, sets: u32) {
    objects.add_nodes(sets.div_ceil(5), true);
    objects.add_ip_pool(1, LARGE);
    objects.add_ipv6_pools();
    objects.add_sets(sets, |_| name_pools("p1,six"));
    objects.add_egresses(sets, 1);
}

/// Each pool has one StatefulSet.
fn generate_pools(objects: &mut Objects, pools: u32) {
    objects.add_nodes(pools.div_ceil(5), true);
    for number in 0..pools {
        objects.add_ip_pool(number, 32);
    }
    objects.add_sets(pools, |number| name_pools(&format!("p{number}")));
}

/// One StatefulSet, which the edit moves to another pool.
fn generate_pool_change(objects: &mut Objects, replicas: u32) {
    objects.add_nodes(replicas.div_ceil(PODS_PER_NODE), true);
    objects.add_ip_pool(0, LARGE);
    objects.add_ip_pool(1, LARGE);
    objects.add_set(
        replicas,
        &name_pools(if objects.is_edited { "p1" } else { "p0" }),
    );
}

/// StatefulSets that wait for a block, beside as many that have their IPs. The edit makes room for
/// half of them.
fn generate_waiting(objects: &mut Objects, sets: u32) {
    objects.add_nodes(sets.div_ceil(5), true);
    objects.add_ip_pool(0, if objects.is_edited { sets } else { 8 });
    objects.add_ip_pool(1, LARGE);
    for _ in 0..sets {
        objects.add_set(2, &name_pools("p0"))["metadata"]["annotations"] =
            json!({"holdfast.dev/contiguous": "required"});
        objects.add_set(1, &name_pools("p1"));
    }
}

/// As many Nodes as Egresses, and one pool that selects them all.
fn generate_egresses(objects: &mut Objects, egresses: u32) {
    objects.add_nodes(egresses, true);
    objects.add_external_pool(0, LARGE);
    objects.add_egresses(egresses, 1);
}

/// As many Nodes as Egresses, of which none is ready until the edit. All pools select them all.
fn generate_unplaced(objects: &mut Objects, egresses: u32) {
    objects.add_nodes(egresses, objects.is_edited);
    for number in 0..egresses / 10 {
        objects.add_external_pool(number, 64);
    }
    objects.add_egresses(egresses, egresses / 10);
}

/// As many Nodes as Egresses. Each pool selects a rack of its own.
fn generate_racks(objects: &mut Objects, egresses: u32) {
    objects.add_nodes(egresses, true);
    let racks = egresses / NODES_PER_RACK;
    for number in 0..racks {
        objects.add_external_pool(number, 64)["spec"]["nodeSelector"] =
            json!({"matchLabels": {"kubernetes.io/os": "linux", "rack": format!("r{number}")}});
    }
    objects.add_egresses(egresses, racks);
}

/// Pools with distinct selectors that match the same 100 Nodes. Each selector has a hash ring of all
/// its Nodes, so ten times as many of both would be a hundred times the size.
fn generate_selectors(objects: &mut Objects, pools: u32) {
    objects.add_nodes(100, true);
    for number in 0..pools {
        let others =
            json!({"key": "rack", "operator": "NotIn", "values": [format!("spare{number}")]});
        objects.add_external_pool(number, 64)["spec"]["nodeSelector"] =
            json!({"matchExpressions": [others]});
    }
    objects.add_egresses(5 * pools, pools);
}

fn generate_floating(objects: &mut Objects, pods: u32) {
    objects.add_nodes(pods.div_ceil(10), true);
    objects.add_external_pool(0, LARGE)["metadata"]["annotations"] =
        json!({"holdfast.dev/floating": "true"});
    objects.add_sets(
        pods / 5,
        |_| json!({"holdfast.dev/floating-ip-pools": "p0"}),
    );
}

/// A pool with a cool-down, for the owners that gRPC calls add.
fn generate_one_pool(objects: &mut Objects, owners: u32) {
    objects.add_nodes(owners.div_ceil(PODS_PER_NODE), true);
    objects.add_ip_pool(0, LARGE)["metadata"]["annotations"] =
        json!({"holdfast.dev/cool-down": "1h"});
}

fn generate_attachments(objects: &mut Objects, pods: u32) {
    generate_one_pool(objects, pods);
    objects.add_pending_pods(pods);
}

fn generate_import(objects: &mut Objects, pods: u32) {
    objects.add_nodes(pods.div_ceil(PODS_PER_NODE), true);
    objects.add_running_pods(pods);
}
