//! The annotation reference. It must have a row for every annotation that the Kubernetes bridge
//! reads.

use std::collections::BTreeSet;

use holdfast_k8s_translate::{annotations, duration};

use super::{assert_page, code, table};

pub struct Annotation {
    pub name: &'static str,
    /// Values other than the default, as `export` prints them. The test of the views generates
    /// objects from them.
    pub examples: &'static [&'static str],
    pub objects: &'static str,
    text: &'static str,
    default: &'static str,
    /// What applies if the value is invalid.
    fallback: &'static str,
}

const LAST_VALID: &str = "the last valid value";
const REFUSED: &str = "the last valid version of the whole Egress";
const POOLS: &str = "IPPool, ExternalIPPool";

pub const ALL: [Annotation; 34] = [
    Annotation {
        name: annotations::POOLS,
        examples: &["pods", "pods,six"],
        objects: "Pod template, Pod, Namespace",
        text: "IPPools to allocate from, comma-separated, in order of preference. \
               The value of a template or Pod overrides that of its Namespace, even if it is empty.",
        default: "none",
        fallback: LAST_VALID,
    },
    Annotation {
        name: annotations::FIXED,
        examples: &["10.0.1.40,10.0.1.41"],
        objects: "Pod template; with `holdfast-ipam` also a Pod outside a StatefulSet, or a [VM](../virtual-machines.md#choose-or-change-an-ip)",
        text: "Specific IPs, comma-separated. In a StatefulSet, the n-th IP of each family goes to the n-th ordinal. \
               It has no effect unless a pool is named.",
        default: "none",
        fallback: LAST_VALID,
    },
    Annotation {
        name: annotations::HEADROOM,
        examples: &["3"],
        objects: "StatefulSet",
        text: "How many IPs to keep free after the block, for scaling up.",
        default: "`0`",
        fallback: "`0`",
    },
    Annotation {
        name: annotations::CONTIGUOUS,
        examples: &["required"],
        objects: "StatefulSet",
        text: "`required` waits for a contiguous block. `preferred` falls back to scattered IPs.",
        default: "`preferred`",
        fallback: "`required`",
    },
    Annotation {
        name: annotations::WHEN_SCALED,
        examples: &["release", "1h"],
        objects: "StatefulSet",
        text: "What happens to the IPs of removed ordinals on a scale-down: `retain`, `release`, \
               or a duration after which they are released.",
        default: "`retain`",
        fallback: "`retain`",
    },
    Annotation {
        name: annotations::WHEN_DELETED,
        examples: &["7d"],
        objects: "StatefulSet; [Pod outside a StatefulSet](../operator-pods.md)",
        text: "What happens to the IPs when the object is deleted: `release`, \
               or a duration after which they are released.",
        default: "`release`",
        fallback: "the longest duration, or `7d` for a Pod",
    },
    Annotation {
        name: annotations::IDENTITY,
        examples: &["ldap"],
        objects: "Pod with `holdfast.dev/when-deleted`",
        text: "The name under which its IPs wait for the next Pod.",
        default: "the Pod's name",
        fallback: "the Pod does not start",
    },
    Annotation {
        name: annotations::IDENTITY_LABELS,
        examples: &["app,ceph_daemon_id"],
        objects: "Pod with `holdfast.dev/when-deleted`",
        text: "Label keys, comma-separated, whose values are that name when joined with `.`.",
        default: "none",
        fallback: "the Pod does not start",
    },
    Annotation {
        name: annotations::RECORD,
        examples: &[],
        objects: "Holdfast writes it on StatefulSets, Pods and IPAMClaims",
        text: "The object's IPs, for a [restore](../operations/backup-and-restore.md#restore-workloads-with-velero). \
               Keep it out of your manifests.",
        default: "none",
        fallback: "it is replaced",
    },
    Annotation {
        name: annotations::FLOATING,
        examples: &["true"],
        objects: "ExternalIPPool",
        text: "With `true`, tenants may take the pool's IPs as [floating IPs](../floating-ips.md).",
        default: "`false`",
        fallback: "the last accepted value",
    },
    Annotation {
        name: annotations::PEER_SOURCE,
        examples: &["floating-ip"],
        objects: "ExternalIPPool",
        text: "The source IP with which its Pods reach [each other's floating IPs](../reference/floating-ips.md#let-members-see-each-others-floating-ips).",
        default: "`pod-ip`",
        fallback: "the last accepted value",
    },
    Annotation {
        name: annotations::FLOATING_POOLS,
        examples: &["lan", "lan,six"],
        objects: "Pod template, Pod",
        text: "The ExternalIPPools of the Pod's floating IPs, one for each family.",
        default: "none",
        fallback: "the last accepted value",
    },
    Annotation {
        name: annotations::READINESS_GATE,
        examples: &["false", "true"],
        objects: "Pod template, Pod",
        text: "Whether a new Pod with a floating IP is given the [readiness gate](../floating-ips.md#make-readiness-depend-on-it).",
        default: "`true`, unless the Pod may wait for its predecessor's IP",
        fallback: "the default",
    },
    Annotation {
        name: annotations::FLOATING_IPS,
        examples: &["10.88.200.11"],
        objects: "Pod",
        text: "Written by the controller: the Pod's floating IPs, comma-separated, IPv4 first.",
        default: "none",
        fallback: "it is replaced",
    },
    Annotation {
        name: annotations::FIRST_FLOATING_IPS,
        examples: &[],
        objects: "Pod",
        text: "Written by the controller, as `UID=IPs`. A Pod that loses its floating IPs [can get only these](../reference/floating-ips.md#which-ip-a-pod-gets) again.",
        default: "none",
        fallback: "it is replaced",
    },
    Annotation {
        name: annotations::ALLOCATION_ORDER,
        examples: &["reuse-last", "lowest"],
        objects: POOLS,
        text: "Overrides the [allocation order](pools.md#allocation-order) for this pool.",
        default: "the cluster's order",
        fallback: "the cluster's order",
    },
    Annotation {
        name: annotations::COOL_DOWN,
        examples: &["90s", "7d"],
        objects: POOLS,
        text: "A duration during which a released IP goes to another owner only if no other IP is free. \
               The IP that was released first is reused first.",
        default: "`0s`",
        fallback: "`0s`",
    },
    Annotation {
        name: annotations::STRICT,
        examples: &["true"],
        objects: POOLS,
        text: "With `true`, other owners wait for the cool-down to end even if no other IP is free.",
        default: "`false`",
        fallback: "`true`",
    },
    Annotation {
        name: annotations::EXCLUDE,
        examples: &[
            "10.0.1.12,10.0.2.2-10.0.2.9,fd00::2-fd00::9",
            "10.0.1.0-10.0.3.20",
        ],
        objects: POOLS,
        text: "IPs that the pool does not allocate: up to 1,024 addresses, CIDRs and `FIRST-LAST` ranges, comma-separated.",
        default: "none",
        fallback: LAST_VALID,
    },
    Annotation {
        name: annotations::NAMESPACES,
        examples: &["!closed", "team notin (a,b),tier!=web"],
        objects: POOLS,
        text: "A label selector, as for `kubectl get -l`, of the Namespaces that may allocate from the pool.",
        default: "all Namespaces",
        fallback: LAST_VALID,
    },
    Annotation {
        name: annotations::QUOTA,
        examples: &["0", "4"],
        objects: POOLS,
        text: "How many of the pool's IPs each Namespace may have.",
        default: "unlimited",
        fallback: LAST_VALID,
    },
    Annotation {
        name: annotations::IMPORT,
        examples: &["true"],
        objects: "IPPool",
        text: "With `true`, a free IP of the pool that a running Pod shows is allocated to that Pod. \
               [`holdfast import`](../multus.md#moving-from-whereabouts) sets it.",
        default: "`false`",
        fallback: "`false`",
    },
    Annotation {
        name: annotations::DELETE_IN_USE,
        examples: &["true"],
        objects: POOLS,
        text: "With `true`, the [admission policy](../multi-tenancy.md) allows deleting the pool while it is in use.",
        default: "not set",
        fallback: "not set",
    },
    Annotation {
        name: annotations::ALLOWED_POOLS,
        examples: &["pods"],
        objects: "Namespace",
        text: "The pools that its StatefulSets and Pods may request, comma-separated. \
               An [admission policy](../multi-tenancy.md) enforces it.",
        default: "all pools",
        fallback: "no pool",
    },
    Annotation {
        name: annotations::STATIC_NODE,
        examples: &["n0"],
        objects: "Egress without an ExternalIPPool",
        text: "With the [egress gateway](../egress-gateway.md), the only Node that may host the static egress IP.",
        default: "any Node that has the IP",
        fallback: "no Node",
    },
    Annotation {
        name: annotations::DESTINATIONS,
        examples: &["192.0.2.0/24,2001:db8::/32"],
        objects: "Egress",
        text: "With the [egress gateway](../reference/egress-gateway.md#destinations), the CIDRs to which the Egress applies, \
               comma-separated.",
        default: "all destinations",
        fallback: REFUSED,
    },
    Annotation {
        name: annotations::EXCLUDED_DESTINATIONS,
        examples: &["192.0.2.128/28"],
        objects: "Egress",
        text: "The CIDRs to which it does not apply, comma-separated.",
        default: "none",
        fallback: REFUSED,
    },
    Annotation {
        name: annotations::BALANCE,
        examples: &["spread", "zone"],
        objects: "Egress",
        text: "[Which of its IPs](../reference/egress-gateway.md#several-ips) a Pod uses: `first`, `spread` or `zone`.",
        default: "`first`",
        fallback: REFUSED,
    },
    Annotation {
        name: annotations::SOURCE_PORTS,
        examples: &["keep"],
        objects: "Egress",
        text: "With `keep`, its Pods keep their [source ports](../reference/egress-gateway.md#source-ports), as IKE needs.",
        default: "`block`",
        fallback: REFUSED,
    },
    Annotation {
        name: annotations::EXTERNAL_IP_POOL,
        examples: &["left"],
        objects: "CiliumEgressGatewayPolicy",
        text: "The ExternalIPPool from which the policy gets an [egress IP with failover](../cilium.md).",
        default: "none",
        fallback: "the IP that the policy has",
    },
    Annotation {
        name: annotations::EGRESS_IP,
        examples: &["10.0.2.40"],
        objects: "CiliumEgressGatewayPolicy",
        text: "Which IP of that pool it gets. Policies with the same IP share it.",
        default: "its `egressIP` if that is in the pool, or else any",
        fallback: "the IP that the policy has",
    },
    Annotation {
        name: annotations::HOSTED_SINCE,
        examples: &[],
        objects: "Holdfast writes it on CiliumEgressGatewayPolicies",
        text: "When a Node began to host the policy's IP. Its change makes Cilium look for the IP again.",
        default: "none",
        fallback: "it is replaced",
    },
    Annotation {
        name: annotations::ROUTER_ID,
        examples: &["10.0.0.1"],
        objects: "Node",
        text: "The router ID of the Node's BGP speaker, as an IPv4 address.",
        default: "the Node's IPv4 address, or else a hash of its name",
        fallback: "the default",
    },
    Annotation {
        name: annotations::CAPACITY,
        examples: &["1"],
        objects: "Node",
        text: "How many egress IPs the Node may host.",
        default: "the [`default-capacity` setting](options.md#settings)",
        fallback: "the default",
    },
];

#[test]
fn the_page_is_current() {
    assert_eq!(
        BTreeSet::from(ALL.map(|it| it.name)),
        annotations::names().collect::<BTreeSet<_>>()
    );
    let rows = ALL.map(|it| {
        [
            code(it.name),
            it.objects.into(),
            it.text.into(),
            it.default.into(),
            it.fallback.into(),
        ]
    });
    let page = format!(
        include_str!("annotations.md.in"),
        table = table(
            [
                "Annotation",
                "Set on",
                "Description",
                "Default",
                "If invalid"
            ],
            rows
        ),
        longest = duration::format(duration::LONGEST),
    );
    assert_page("annotations", &page);
}
