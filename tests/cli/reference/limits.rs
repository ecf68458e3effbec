//! The limits that users can reach, from the constants that enforce them.

use holdfast_api::gateway::HAND_OVER_MAX;
use holdfast_api::ports::PORT_DEPTH_MAX;
use holdfast_k8s_manifests as manifests;
use holdfast_k8s_objects::crds;
use holdfast_k8s_status as status;
use holdfast_k8s_translate::{annotations, duration};
use holdfast_server::grpc::LEASE_MAX;
use holdfast_statemachine::attachment::AttachmentRow;
use holdfast_statemachine::command::{CAPACITY_MAX, PutPool, ReserveSpec};
use holdfast_statemachine::row::Settings;

use super::{assert_page, code, read, table};

/// A number with thousands separators: `65,536`.
fn grouped(number: impl std::fmt::Display) -> String {
    let digits = number.to_string();
    let is_start = |at: usize| at > 0 && (digits.len() - at).is_multiple_of(3);
    digits
        .char_indices()
        .flat_map(|(at, digit)| is_start(at).then_some(',').into_iter().chain([digit]))
        .collect()
}

/// A private constant, read from its source file. It must be an integer literal.
fn private(file: &str, name: &str) -> String {
    let source = read(file);
    let declaration = format!("const {name}: ");
    let value = source
        .lines()
        .find_map(|line| line.split_once(&declaration)?.1.split_once(" = "));
    let number = value.and_then(|(_, literal)| literal.replace(['_', ';'], "").parse::<u64>().ok());
    grouped(number.unwrap_or_else(|| panic!("{file} has no integer constant {name}")))
}

fn limits<const N: usize>(rows: [(&str, String); N]) -> String {
    table(
        ["Limit", "Maximum"],
        rows.map(|(what, maximum)| [what.to_owned(), maximum]),
    )
}

#[test]
fn the_page_is_current() {
    let replicas =
        grouped(Settings::DEFAULT.max_replicas) + ", set by [`max-replicas`](options.md#settings)";
    let workloads = limits([
        ("Replicas of a StatefulSet", replicas),
        (
            "Pools in `ipam.antrea.io/ippools`",
            grouped(ReserveSpec::POOLS_MAX),
        ),
        (
            "IPs in `ipam.antrea.io/pod-ips`",
            grouped(ReserveSpec::FIXED_MAX),
        ),
        (
            "Networks in `k8s.v1.cni.cncf.io/networks`",
            private("k8s-bridge/objects/src/network.rs", "SELECTIONS_MAX"),
        ),
        (
            "Networks on which a StatefulSet has blocks",
            private("k8s-bridge/translate/src/networks.rs", "NETWORKS_MAX"),
        ),
        (
            "`holdfast.dev/headroom`",
            grouped(ReserveSpec::HEADROOM_MAX),
        ),
        (
            "A duration in an annotation",
            code(duration::format(duration::LONGEST)),
        ),
        (
            "StatefulSets with reservations in one Namespace",
            grouped(ReserveSpec::PER_NAMESPACE_MAX),
        ),
        (
            "Labels on the Namespace of such a StatefulSet",
            grouped(ReserveSpec::LABELS_MAX),
        ),
        (
            "IPs of one Pod, on all its networks",
            private("statemachine/src/ledger/attachments.rs", "PER_POD_MAX"),
        ),
        (
            "Attachments (Pod interfaces) on one Node",
            grouped(AttachmentRow::PER_NODE_MAX),
        ),
    ]);
    let pools = limits([
        (
            "`ipRanges` of a pool; Antrea's CRDs have no limit",
            grouped(crds::RANGES_MAX),
        ),
        (
            "Items in `holdfast.dev/exclude`",
            grouped(PutPool::EXCLUDE_MAX),
        ),
        (
            "Remembered IPs of a Namespace, or of all Egresses; the oldest are forgotten first",
            grouped(holdfast_statemachine::remembered::PER_NAMESPACE_MAX),
        ),
        (
            "IPs that the records of a Namespace set aside; further ones are ignored",
            grouped(holdfast_statemachine::remembered::PER_NAMESPACE_MAX),
        ),
        (
            "VLAN ID of a pool",
            private("statemachine/src/pool_spec.rs", "MAX_VLAN"),
        ),
        (
            "Usable IPs of one range in `antrea` mode",
            private("statemachine/src/pool_spec.rs", "ANTREA_RANGE_MAX"),
        ),
        (
            "Bytes in `holdfast.dev/namespaces`",
            grouped(annotations::SELECTOR_MAX),
        ),
        (
            "Size of an IPPool's status; a longer IP list is truncated",
            format!("{} MiB", status::STATUS_MAX >> 20),
        ),
        (
            "Blocks listed in a Reservation's status",
            private("k8s-bridge/status/src/reservation.rs", "BLOCKS_MAX"),
        ),
    ]);
    let egress = limits([
        (
            "`egressIPs` or `externalIPPools` of an Egress",
            grouped(crds::EGRESS_ITEMS_MAX),
        ),
        (
            "Destinations of an Egress, and excluded destinations",
            grouped(annotations::DESTINATIONS_MAX),
        ),
        (
            "Egress IPs assigned to one Node (`node.antrea.io/max-egress-ips`)",
            grouped(CAPACITY_MAX),
        ),
        (
            "Floating IPs on one Node, beside its egress IPs",
            grouped(holdfast_statemachine::floating::PER_NODE_MAX),
        ),
        (
            "Pods of one egress IP that get their own SNAT port block",
            grouped(1_u32 << (PORT_DEPTH_MAX - 1)),
        ),
        (
            "Conntrack entries handed over in one planned move",
            grouped(HAND_OVER_MAX),
        ),
        (
            "An agent's lease or restart lease",
            format!("{} minutes", LEASE_MAX.as_secs() / 60),
        ),
        (
            "Moves in one `holdfast rebalance`",
            private("statemachine/src/ledger/nodes.rs", "MAX_MOVES"),
        ),
    ]);
    let api = limits([
        (
            "Unauthenticated connections to one replica",
            private("common/listener/src/limits.rs", "ANONYMOUS_MAX"),
        ),
        (
            "Connections to a metrics port",
            private("common/listener/src/limits.rs", "HTTP_MAX"),
        ),
        (
            "Watches on one replica",
            private("server/src/grpc/ledger.rs", "WATCHES_MAX"),
        ),
        (
            "Concurrent exports on one replica",
            private("server/src/grpc/ledger.rs", "EXPORTS_MAX"),
        ),
        (
            "Commands in one gRPC `Propose` call",
            private("server/src/grpc/proposal.rs", "COMMANDS_MAX"),
        ),
        (
            "Concurrent dry runs on one replica",
            private("server/src/grpc/dry_run.rs", "DRY_RUNS_MAX"),
        ),
        (
            "Changes in one dry run",
            private("server/src/grpc/dry_run.rs", "CHANGES_MAX"),
        ),
        (
            "Items in one page of a gRPC list",
            private("server/src/grpc/page.rs", "MAX"),
        ),
        (
            "Size of all manifest files together",
            format!("{} MiB", manifests::FILE_MAX >> 20),
        ),
        (
            "The same when parsed, with aliases expanded",
            format!("{} MiB", manifests::PARSED_MAX >> 20),
        ),
        (
            "Size of one object in the Raft log",
            format!("{} MiB", holdfast_raft::Limits::default().entry_bytes >> 20),
        ),
        (
            "Manifest files in one `holdfast apply`",
            private("k8s-bridge/manifests/src/files.rs", "FILES_MAX"),
        ),
        (
            "Depth of a manifest directory",
            private("k8s-bridge/manifests/src/files.rs", "DEPTH_MAX"),
        ),
    ]);
    let page = format!(
        include_str!("limits.md.in"),
        workloads = workloads,
        pools = pools,
        egress = egress,
        api = api
    );
    assert_page("limits", &page);
}
