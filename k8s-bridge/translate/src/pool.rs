//! Translates IPPools and ExternalIPPools into ledger commands. Ranges are validated here with the
//! ledger's own code, so that a bad range in a file is rejected before anything is applied.

use holdfast_k8s_objects::crds::RANGES_MAX;
use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{ExternalIpPool, IpPool, IpRange, Kind, Object, ObjectMeta, SubnetInfo};
use holdfast_statemachine::command::{PoolOptions, PutPool, RangeSpec, Selector, Subnet, Tenants};
use holdfast_statemachine::{
    Action, Millis, PoolId, PoolKind, Range, Rejection, address, pool_spec,
};

use super::accepted::Accepted;
use super::annotations;
use super::translated::Warning;
use super::uid::uid;
use super::validation::Diagnostics;

pub(super) fn translate_ip_pool(
    pool: &IpPool,
    accepted: Option<Tenants>,
    diagnostics: &mut Diagnostics,
) -> PutPool {
    if pool.spec.subnet_info.is_none() {
        diagnostics.reject_missing_field(
            "spec.subnetInfo",
            "an object with gateway and prefixLength (required for an IPPool)",
        );
    }
    let tenants = parse_tenants(&pool.metadata, accepted, diagnostics);
    let subnet = pool.spec.subnet_info.as_ref();
    PutPool {
        tenants,
        ..build_put_pool(
            Kind::IpPool,
            &pool.metadata,
            &pool.spec.ip_ranges,
            subnet,
            diagnostics,
        )
    }
}

/// Parses the Namespace selector and the quota. Egresses are cluster-scoped, so on an
/// ExternalIPPool they limit only floating IPs.
pub(super) fn parse_tenants(
    metadata: &ObjectMeta,
    accepted: Option<Tenants>,
    diagnostics: &mut Diagnostics,
) -> Tenants {
    let all = &metadata.annotations;
    let (previous, previous_quota) = accepted
        .map(|previous| (previous.namespaces, previous.quota))
        .unzip();
    let namespaces = diagnostics.parse_or_last_accepted(
        "metadata",
        all,
        annotations::NAMESPACES,
        annotations::namespaces,
        previous,
    );
    let quota = |text: &str| annotations::quota(text).map(Some);
    let quota = diagnostics.parse_or_last_accepted(
        "metadata",
        all,
        annotations::QUOTA,
        quota,
        previous_quota,
    );
    Tenants {
        namespaces: namespaces.unwrap_or_default(),
        quota: quota.flatten(),
    }
}

pub(super) fn translate_external_ip_pool(
    pool: &ExternalIpPool,
    diagnostics: &mut Diagnostics,
) -> PutPool {
    let node_selector = diagnostics.parse_selector("spec.nodeSelector", &pool.spec.node_selector);
    let subnet = pool.spec.subnet_info.as_ref();
    PutPool {
        node_selector,
        ..build_put_pool(
            Kind::ExternalIpPool,
            &pool.metadata,
            &pool.spec.ip_ranges,
            subnet,
            diagnostics,
        )
    }
}

fn build_put_pool(
    kind: Kind,
    metadata: &ObjectMeta,
    written: &[IpRange],
    subnet_info: Option<&SubnetInfo>,
    diagnostics: &mut Diagnostics,
) -> PutPool {
    let pool_kind = if kind == Kind::IpPool {
        PoolKind::IpPool
    } else {
        PoolKind::ExternalIpPool
    };
    let put = PutPool {
        pool: PoolId {
            kind: pool_kind,
            name: metadata.name.clone(),
        },
        uid: uid(kind, metadata),
        ranges: parse_ranges(written, diagnostics),
        subnet: subnet_info.map(to_subnet),
        node_selector: Selector::default(),
        cool_down: parse_cool_down(metadata, diagnostics),
        strict: parse_strict(metadata, diagnostics),
        tenants: Tenants::default(),
    };
    // Only a complete pool is checked further: a missing part is already reported, and with ranges
    // left out the ledger would name others by wrong positions.
    let complete = !written.is_empty() && put.ranges.len() == written.len();
    if complete
        && (put.subnet.is_some() || pool_kind == PoolKind::ExternalIpPool)
        && let Err(Rejection::Malformed {
            field,
            value,
            allowed,
        }) = pool_spec::usable(&put)
    {
        diagnostics.reject_field(&*field, &value, &*allowed);
    }
    put
}

/// The action that declares a pool with the exclusions and the options of its annotations.
pub(super) fn declare_pool(
    pool: &Object,
    put: PutPool,
    accepted: Accepted,
    diagnostics: &mut Diagnostics,
) -> Action {
    let exclude = parse_exclusions(pool.metadata(), &put, accepted.exclude, diagnostics);
    let options = parse_options(pool, &accepted.options, diagnostics);
    Action::PutPool {
        put,
        exclude,
        options,
    }
}

/// Parses the addresses that the pool must not allocate. No default is safe, because something else
/// uses them.
fn parse_exclusions(
    metadata: &ObjectMeta,
    put: &PutPool,
    accepted: Option<Vec<Range>>,
    diagnostics: &mut Diagnostics,
) -> Vec<Range> {
    let key = annotations::EXCLUDE;
    let exclude = diagnostics.parse_or_last_accepted(
        "metadata",
        &metadata.annotations,
        key,
        annotations::exclude,
        accepted,
    );
    let Some(exclude) = exclude else {
        return Vec::new();
    };

    for item in metadata
        .annotations
        .get(key)
        .into_iter()
        .flat_map(|text| text.split(','))
    {
        warn_of_host_bits(
            &annotations::field_path("metadata", key),
            item.trim(),
            diagnostics,
        );
    }

    // Excluding the gateway is harmless, because the pool never allocates it.
    let gateway = pool_spec::gateway(put).and_then(|gateway| Range::new(gateway, gateway));
    let written = put.ranges.iter().filter_map(|range| match range {
        RangeSpec::Cidr(cidr) => pool_spec::network(cidr),
        RangeSpec::StartEnd(start, end) => {
            Range::new(address::parse(start).ok()?, address::parse(end).ok()?)
        }
    });
    let known: Vec<Range> = written.chain(gateway).collect();
    if let Some(stray) = exclude.iter().find(|excluded| {
        known
            .iter()
            .all(|range| range.intersection(**excluded).is_none())
    }) {
        let field = annotations::field_path("metadata", key);
        let stray = stray.brief();
        diagnostics.warn(
            EventReason::AnnotationIgnored,
            format!("{field}: {stray} has no effect: it is outside spec.ipRanges"),
        );
    }
    exclude
}

/// The limit that the CRD enforces in a cluster. Antrea's CRDs have none, so their pools are not
/// checked.
pub fn check_range_count(object: &Object) -> Option<FieldProblem> {
    let count = match object {
        Object::IpPool(pool) => pool.spec.ip_ranges.len(),
        Object::ExternalIpPool(pool) => pool.spec.ip_ranges.len(),
        _ => return None,
    };
    let value = format!("{count} ranges");
    let allowed = format!("at most {RANGES_MAX} ranges");
    (count > RANGES_MAX as usize)
        .then(|| FieldProblem::invalid_text(&object.reference(), "spec.ipRanges", &value, allowed))
}

/// The ranges of a pool as they are written, whatever else is invalid. `None` if it has none, or if
/// one is neither a CIDR nor a start with an end.
pub fn list_written_ranges(object: &Object) -> Option<Vec<RangeSpec>> {
    let written = match object {
        Object::IpPool(pool) => &pool.spec.ip_ranges,
        Object::ExternalIpPool(pool) => &pool.spec.ip_ranges,
        _ => return None,
    };

    let mut diagnostics = Diagnostics::new(object.reference());
    let ranges = parse_ranges(written, &mut diagnostics);
    diagnostics.finish(Vec::new()).is_ok().then_some(ranges)
}

/// Warns of the import annotation on a pool in a file: only the bridge records the addresses of
/// running Pods.
pub(super) fn warn_of_import(object: &Object) -> Option<Warning> {
    let imports = object
        .metadata()
        .annotations
        .get(annotations::IMPORT)
        .is_some_and(|value| value == "true");
    (imports && object.kind() == Kind::IpPool).then(|| {
        let field = annotations::field_path("metadata", annotations::IMPORT);
        let text = format!(
            "{field} has no effect in a file: record IPs in use with `holdfast grant --address`"
        );
        Warning {
            object: object.reference(),
            reason: EventReason::AnnotationIgnored,
            text,
        }
    })
}

fn parse_cool_down(metadata: &ObjectMeta, diagnostics: &mut Diagnostics) -> Millis {
    let key = annotations::COOL_DOWN;
    diagnostics
        .parse_or_fallback(
            &metadata.annotations,
            key,
            annotations::cool_down,
            None,
            "0s",
        )
        .unwrap_or(0)
}

/// An invalid value counts as `true`: its author probably wants no address to be reused too early.
fn parse_strict(metadata: &ObjectMeta, diagnostics: &mut Diagnostics) -> bool {
    let key = annotations::STRICT;
    diagnostics
        .parse_or_fallback(
            &metadata.annotations,
            key,
            annotations::strict,
            Some(true),
            "true",
        )
        .unwrap_or(false)
}

fn parse_options(
    pool: &Object,
    accepted: &PoolOptions,
    diagnostics: &mut Diagnostics,
) -> PoolOptions {
    let written = &pool.metadata().annotations;
    let mut options = PoolOptions {
        allocation_order: diagnostics.parse_or_fallback(
            written,
            annotations::ALLOCATION_ORDER,
            annotations::parse_allocation_order,
            None,
            "the cluster's order",
        ),
        ..PoolOptions::default()
    };
    if pool.kind() != Kind::ExternalIpPool {
        return options;
    }

    // With the default in place of a misspelt value, working Pods would be cut off.
    options.is_floating = diagnostics
        .parse_or_last_accepted(
            "metadata",
            written,
            annotations::FLOATING,
            annotations::strict,
            Some(accepted.is_floating),
        )
        .unwrap_or_default();
    options.peer_source = diagnostics
        .parse_or_last_accepted(
            "metadata",
            written,
            annotations::PEER_SOURCE,
            annotations::parse_peer_source,
            Some(accepted.peer_source),
        )
        .unwrap_or_default();
    options
}

fn to_subnet(info: &SubnetInfo) -> Subnet {
    Subnet {
        gateway: info.gateway.clone(),
        prefix_length: info.prefix_length,
        vlan: info.vlan,
    }
}

fn parse_ranges(written: &[IpRange], diagnostics: &mut Diagnostics) -> Vec<RangeSpec> {
    const EITHER: &str = "either cidr, or start and end";
    if written.is_empty() {
        diagnostics.reject_missing_field("spec.ipRanges", "at least one range");
    }
    let mut ranges = Vec::new();
    for (i, range) in written.iter().enumerate() {
        let at = format!("spec.ipRanges[{i}]");
        match (&range.cidr, &range.start, &range.end) {
            (Some(cidr), None, None) => {
                warn_of_host_bits(&format!("{at}.cidr"), cidr, diagnostics);
                ranges.push(RangeSpec::Cidr(cidr.clone()));
            }
            (None, Some(start), Some(end)) => {
                ranges.push(RangeSpec::StartEnd(start.clone(), end.clone()));
            }
            (Some(cidr), ..) => {
                diagnostics.reject_field(format!("{at}.cidr"), cidr, format!("{EITHER}, not both"));
            }
            (None, Some(_), None) => diagnostics.reject_missing_field(format!("{at}.end"), EITHER),
            (None, None, Some(_)) => {
                diagnostics.reject_missing_field(format!("{at}.start"), EITHER);
            }
            (None, None, None) => diagnostics.reject_missing_field(at, EITHER),
        }
    }
    ranges
}

/// `10.0.0.5/24` may be a typo for `10.0.0.5/32`, or for a range that begins there.
fn warn_of_host_bits(at: &str, cidr: &str, diagnostics: &mut Diagnostics) {
    let written = cidr
        .split_once('/')
        .and_then(|(text, length)| Some((address::parse(text).ok()?, length)));
    if let (Some((written, length)), Some(network)) = (written, pool_spec::network(cidr))
        && network.first() != written
    {
        let network = network.first();
        let text = format!("{at}: {cidr} has host bits set; using {network}/{length}");
        diagnostics.warn(EventReason::HostBitsSet, text);
    }
}
