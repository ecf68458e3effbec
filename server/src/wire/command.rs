//! Converts commands to and from protobuf. Their source is a field of the request.

use holdfast_api::v1;
use holdfast_k8s_objects::crds::RANGES_MAX;
use holdfast_k8s_translate::{annotations, check_egress_limits, duration};
use holdfast_statemachine::command::{
    Contiguity, DeleteEgress, DeleteNode, DeletePool, Drain, EgressItem, Fence, Gone, Grant,
    Kubelet, ObjectId, Operator, Owner, OwnerRef, Pin, PodOwner, PutEgress, PutNode, PutPool,
    PutSettings, RangeSpec, Rebalance, ReleaseGrant, ReleaseReservation, ReleaseRetained,
    Requirement, ReservationId, Reserve, ReserveSpec, Retention, Selector, Subnet, Sweep, Tenants,
    Undrain, Unpin,
};
use holdfast_statemachine::row::{AllocationOrder, Policy, PoolId, PoolKind, PoolOptions};
use holdfast_statemachine::{Action, Millis, Name, Range, Source};

use super::fields::{name, name_or_empty, parse_required, parse_text, parse_texts, required};
use super::invalid::{Invalid, Within};
use super::message::Wire;
use super::words::retention;

/// A ledger type and its message, which have the same fields. A field is read as its type says, or
/// by a function. The field after `+` is one that the [`Action`] has beside the type.
macro_rules! mirrored {
    ($($ours:ident = $theirs:ty { $($field:ident $(by $read:expr)?),* } $(+ $extra:ident)?)*) => { $(
        impl Wire for $ours {
            type Message = $theirs;

            fn to_message(&self) -> $theirs {
                type Message = $theirs;
                Message { $($field: self.$field.to_message().into(),)* $($extra: <_>::default())? }
            }

            fn from_message(message: $theirs) -> Result<$ours, Invalid> {
                Ok($ours { $($field: read!(message.$field $(, $read)?).within(stringify!($field))?),* })
            }
        }
    )* };
}

macro_rules! read {
    ($field:expr) => {
        Wire::from_message($field)
    };
    ($field:expr, $read:expr) => {
        $read($field)
    };
}

/// Converts ledger enums without fields to and from strings.
macro_rules! words {
    ($($ours:ident { $($value:ident = $word:literal),* })*) => { $(
        impl Wire for $ours {
            type Message = String;

            fn to_message(&self) -> String {
                match self { $($ours::$value => $word),* }.to_owned()
            }

            fn from_message(message: String) -> Result<$ours, Invalid> {
                match message.as_str() {
                    $($word => Ok($ours::$value),)*
                    _ => Err(Invalid::new("", message, [$($word),*].join(", "))),
                }
            }
        }
    )* };
}

/// The commands that a client may send, by the message's field.
macro_rules! actions {
    ($($action:ident = $field:literal),*) => {
        impl Wire for Action {
            type Message = v1::Command;

            fn to_message(&self) -> v1::Command {
                let action = match self {
                    $(Action::$action(it) => Some(v1::command::Action::$action(it.to_message())),)*
                    Action::PutPool { put, exclude, options } => Some(encode_pool(put, exclude, options)),
                    Action::PutNode { put, addresses } => {
                        let put = v1::PutNode { addresses: addresses.to_message(), ..put.to_message() };
                        Some(v1::command::Action::PutNode(put))
                    }
                    Action::PutEgress { put, is_zonal } => {
                        let put = v1::PutEgress { zonal: *is_zonal, ..put.to_message() };
                        Some(v1::command::Action::PutEgress(put))
                    }
                    Action::ReleaseSetAside(addresses) => {
                        let release = v1::ReleaseSetAside { addresses: addresses.to_message() };
                        Some(v1::command::Action::ReleaseSetAside(release))
                    }
                    Action::PutAllocationOrder(order) => {
                        let put = v1::PutAllocationOrder { order: order.to_message() };
                        Some(v1::command::Action::PutAllocationOrder(put))
                    }
                    // Only the bridge and the leader propose these, inside the process. The empty
                    // message is refused as a command.
                    _ => None,
                };
                v1::Command { action }
            }

            fn from_message(message: v1::Command) -> Result<Action, Invalid> {
                match required("action", message.action)? {
                    v1::command::Action::PutPool(put) => parse_pool(put, PoolOptions::default()).within("put_pool"),
                    v1::command::Action::PutNode(put) => parse_node(put).within("put_node"),
                    v1::command::Action::PutEgress(put) => parse_egress(put).within("put_egress"),
                    v1::command::Action::PutPoolWithOptions(it) => parse_pool_with_options(it).within("put_pool_with_options"),
                    v1::command::Action::PutAllocationOrder(it) => {
                        Wire::from_message(it.order).within("put_allocation_order.order").map(Action::PutAllocationOrder)
                    }
                    v1::command::Action::ReleaseSetAside(it) => {
                        let addresses = Wire::from_message(it.addresses).within("addresses");
                        addresses.within("release_set_aside").map(Action::ReleaseSetAside)
                    }
                    $(v1::command::Action::$action(it) => Wire::from_message(it).within($field).map(Action::$action),)*
                }
            }
        }
    };
}

actions! {
    DeletePool = "delete_pool", Reserve = "reserve", ReleaseReservation = "release_reservation",
    Grant = "grant", ReleaseGrant = "release_grant", DeleteEgress = "delete_egress",
    DeleteNode = "delete_node", Drain = "drain", Undrain = "undrain",
    Pin = "pin", Unpin = "unpin", Rebalance = "rebalance", PutSettings = "put_settings", Sweep = "sweep",
    Fence = "fence",
    ReleaseRetained = "release_retained"
}

words! {
    PoolKind { IpPool = "IPPool", ExternalIpPool = "ExternalIPPool" }
    Policy { Sticky = "sticky", Spread = "spread", ConsistentHash = "consistent-hash" }
    Contiguity { Required = "required", Preferred = "preferred" }
    Kubelet { Ready = "ready", Silent = "silent", OutOfService = "out-of-service" }
    Operator { In = "In", NotIn = "NotIn", Exists = "Exists", DoesNotExist = "DoesNotExist" }
}

mirrored! {
    Subnet = v1::Subnet { gateway by parse_text, prefix_length, vlan }
    Selector = v1::Selector { match_labels, match_expressions }
    Requirement = v1::selector::Requirement { key by parse_text, operator, values by parse_texts }
    DeletePool = v1::DeletePool { pool by parse_required, uid by name_or_empty }
    Reserve = v1::Reserve { id by parse_required, uid by name_or_empty, spec by parse_required }
    ReserveSpec = v1::ReserveSpec {
        start, replicas, pools, fixed, headroom, contiguity, when_scaled, when_deleted, rolled_out, namespace_labels
    }
    ReleaseReservation = v1::ReleaseReservation { id by parse_required, uid by name_or_empty }
    ReleaseRetained = v1::ReleaseRetained { id by parse_required, ordinal }
    Tenants = v1::Tenants { namespaces by parse_namespace_selector, quota }
    Grant = v1::Grant { owner by parse_required, kind, pools, addresses }
    ReleaseGrant = v1::ReleaseGrant { owner by parse_required, uid by name_or_empty, revision }
    PutEgress = v1::PutEgress { name, uid by name_or_empty, created, plural, items, rest by parse_egress_rest } + zonal
    EgressItem = v1::EgressItem { pool, address }
    DeleteEgress = v1::DeleteEgress { name, uid by name_or_empty }
    PutNode = v1::PutNode { name, uid by name_or_empty, labels, ready, capacity, kubelet by parse_kubelet_state } + addresses
    DeleteNode = v1::DeleteNode { name, uid by name_or_empty }
    Drain = v1::Drain { node, force }
    Undrain = v1::Undrain { node }
    Fence = v1::Fence { node }
    Pin = v1::Pin { egress, address, node }
    Unpin = v1::Unpin { egress, address }
    Rebalance = v1::Rebalance { max_moves, at }
}

impl Wire for AllocationOrder {
    type Message = String;

    fn to_message(&self) -> String {
        self.to_string()
    }

    fn from_message(message: String) -> Result<AllocationOrder, Invalid> {
        AllocationOrder::parse(&message).map_err(|allowed| Invalid::new("", message, allowed))
    }
}

fn encode_pool(put: &PutPool, exclude: &[Range], options: &PoolOptions) -> v1::command::Action {
    let exclude = exclude
        .iter()
        .map(|range| format!("{}-{}", range.first(), range.last()))
        .collect();
    let put = v1::PutPool {
        exclude,
        ..put.to_message()
    };

    if options.is_default() {
        return v1::command::Action::PutPool(put);
    }
    v1::command::Action::PutPoolWithOptions(v1::PutPoolWithOptions {
        put: Some(put),
        allocation_order: options.allocation_order.to_message(),
        floating: options.is_floating,
    })
}

fn parse_pool(message: v1::PutPool, options: PoolOptions) -> Result<Action, Invalid> {
    let exclude = if message.exclude.is_empty() {
        Vec::new()
    } else {
        annotations::exclude(&message.exclude.join(","))
            .map_err(|fault| Invalid::new("exclude", fault.value, fault.allowed))?
    };
    Ok(Action::PutPool {
        put: PutPool::from_message(message)?,
        exclude,
        options,
    })
}

fn parse_pool_with_options(message: v1::PutPoolWithOptions) -> Result<Action, Invalid> {
    let options = PoolOptions {
        is_floating: message.floating,
        allocation_order: Wire::from_message(message.allocation_order)
            .within("allocation_order")?,
        ..PoolOptions::default()
    };
    parse_pool(required("put", message.put)?, options).within("put")
}

fn parse_node(mut message: v1::PutNode) -> Result<Action, Invalid> {
    let addresses =
        Wire::from_message(std::mem::take(&mut message.addresses)).within("addresses")?;
    Ok(Action::PutNode {
        put: PutNode::from_message(message)?,
        addresses,
    })
}

fn parse_egress(message: v1::PutEgress) -> Result<Action, Invalid> {
    let is_zonal = message.zonal;
    let put = PutEgress::from_message(message)?;
    Ok(Action::PutEgress { put, is_zonal })
}

fn parse_egress_rest(rest: String) -> Result<Name, Invalid> {
    check_egress_limits(&rest).map_err(|fault| Invalid::new("", fault.value, fault.allowed))?;
    Ok(rest.into())
}

fn parse_namespace_selector(message: Option<v1::Selector>) -> Result<Selector, Invalid> {
    let selector = Selector::from_message(message.unwrap_or_default())?;
    // No way of writing the selector is shorter than this.
    let bytes = selector.to_string().replace(' ', "").len();
    let most = annotations::SELECTOR_MAX;
    if bytes > most {
        return Err(Invalid::new(
            "",
            format!("{bytes} bytes"),
            format!("at most {most} bytes"),
        ));
    }
    Ok(selector)
}

/// Parses the kubelet's state, which decides whether deleted Pods count as stopped. The default is
/// `ready`.
fn parse_kubelet_state(message: String) -> Result<Kubelet, Invalid> {
    if message.is_empty() {
        Ok(Kubelet::Ready)
    } else {
        Kubelet::from_message(message)
    }
}

impl Wire for Source {
    type Message = String;

    fn to_message(&self) -> String {
        self.to_string()
    }

    fn from_message(message: String) -> Result<Source, Invalid> {
        match message.as_str() {
            "kubernetes" => return Ok(Source::Kubernetes),
            "api" => return Ok(Source::Api),
            _ => {}
        }
        let set = message
            .strip_prefix("manifests:")
            .and_then(|set| name("", set.to_owned()).ok());
        set.map(Source::Manifests).ok_or_else(|| {
            Invalid::new(
                "",
                message,
                "kubernetes, api, or manifests:NAME with a name of 1 to 253 bytes",
            )
        })
    }
}

impl Wire for PoolId {
    type Message = v1::Reference;

    fn to_message(&self) -> v1::Reference {
        v1::Reference {
            kind: self.kind.to_message(),
            name: self.name.to_message(),
            ..v1::Reference::default()
        }
    }

    fn from_message(message: v1::Reference) -> Result<PoolId, Invalid> {
        Ok(PoolId {
            kind: PoolKind::from_message(message.kind).within("kind")?,
            name: name("name", message.name)?,
        })
    }
}

impl Wire for ReservationId {
    type Message = v1::Reference;

    fn to_message(&self) -> v1::Reference {
        ObjectId::Reservation(self.clone()).to_message()
    }

    fn from_message(message: v1::Reference) -> Result<ReservationId, Invalid> {
        let (namespace, name) = parse_namespaced_name(message)?;
        Ok(ReservationId::from_encoded(namespace, name))
    }
}

pub(super) fn parse_namespaced_name(message: v1::Reference) -> Result<(Name, Name), Invalid> {
    Ok((
        name("namespace", message.namespace)?,
        name("name", message.name)?,
    ))
}

impl Wire for ObjectId {
    type Message = v1::Reference;

    fn to_message(&self) -> v1::Reference {
        let of = |kind: &str, namespace: &str, name: &str| v1::Reference {
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            ordinal: None,
        };
        match self {
            ObjectId::Pool(id) => id.to_message(),
            ObjectId::Reservation(id) => of("StatefulSet", &id.namespace, id.encoded_name()),
            ObjectId::Egress(name) => of("Egress", "", name),
            ObjectId::Node(name) => of("Node", "", name),
            ObjectId::Pod(namespace, name) => of("Pod", namespace, name),
        }
    }

    fn from_message(message: v1::Reference) -> Result<ObjectId, Invalid> {
        Ok(match message.kind.as_str() {
            "StatefulSet" => ObjectId::Reservation(ReservationId::from_message(message)?),
            "Egress" => ObjectId::Egress(name("name", message.name)?),
            "Node" => ObjectId::Node(name("name", message.name)?),
            "Pod" => parse_namespaced_name(message)
                .map(|(namespace, name)| ObjectId::Pod(namespace, name))?,
            "IPPool" | "ExternalIPPool" => ObjectId::Pool(PoolId::from_message(message)?),
            _ => {
                let allowed = "IPPool, ExternalIPPool, StatefulSet, Pod, Egress, Node";
                return Err(Invalid::new("kind", message.kind, allowed));
            }
        })
    }
}

impl Wire for PutPool {
    type Message = v1::PutPool;

    fn to_message(&self) -> v1::PutPool {
        v1::PutPool {
            pool: Some(self.pool.to_message()),
            uid: self.uid.to_message(),
            ranges: self.ranges.to_message(),
            subnet: self.subnet.to_message(),
            node_selector: Some(self.node_selector.to_message()),
            cool_down: duration::format(self.cool_down),
            strict: self.strict,
            tenants: Some(self.tenants.to_message()),
            exclude: Vec::new(),
        }
    }

    fn from_message(message: v1::PutPool) -> Result<PutPool, Invalid> {
        if message.ranges.len() > RANGES_MAX as usize {
            let count = format!("{} ranges", message.ranges.len());
            return Err(Invalid::new(
                "ranges",
                count,
                format!("at most {RANGES_MAX} ranges"),
            ));
        }
        let cool_down = Some(message.cool_down).filter(|text| !text.is_empty());
        Ok(PutPool {
            pool: parse_required(message.pool).within("pool")?,
            uid: name_or_empty(message.uid).within("uid")?,
            ranges: Wire::from_message(message.ranges).within("ranges")?,
            subnet: Wire::from_message(message.subnet).within("subnet")?,
            node_selector: Selector::from_message(message.node_selector.unwrap_or_default())
                .within("node_selector")?,
            cool_down: cool_down
                .map(|text| parse_duration("cool_down", text))
                .transpose()?
                .unwrap_or_default(),
            strict: message.strict,
            tenants: Tenants::from_message(message.tenants.unwrap_or_default())
                .within("tenants")?,
        })
    }
}

/// Parses a duration in the annotations' format.
pub(super) fn parse_duration(field: &str, text: String) -> Result<Millis, Invalid> {
    duration::parse(&text).ok_or_else(|| Invalid::new(field, text, duration::ALLOWED))
}

impl Wire for RangeSpec {
    type Message = v1::RangeSpec;

    fn to_message(&self) -> v1::RangeSpec {
        match self {
            RangeSpec::Cidr(cidr) => v1::RangeSpec {
                cidr: cidr.to_message(),
                ..v1::RangeSpec::default()
            },
            RangeSpec::StartEnd(start, end) => v1::RangeSpec {
                cidr: String::new(),
                start: start.to_message(),
                end: end.to_message(),
            },
        }
    }

    fn from_message(message: v1::RangeSpec) -> Result<RangeSpec, Invalid> {
        if message.cidr.is_empty() {
            return Ok(RangeSpec::StartEnd(
                parse_text(message.start).within("start")?,
                parse_text(message.end).within("end")?,
            ));
        }
        if !message.start.is_empty() || !message.end.is_empty() {
            return Err(Invalid::new(
                "cidr",
                message.cidr,
                "either cidr, or start and end",
            ));
        }
        parse_text(message.cidr).within("cidr").map(RangeSpec::Cidr)
    }
}

impl Wire for Retention {
    type Message = String;

    fn to_message(&self) -> String {
        retention(*self)
    }

    fn from_message(message: String) -> Result<Retention, Invalid> {
        annotations::when_scaled(&message)
            .map_err(|_| Invalid::new("", message, "retain, release, or a duration such as 7d"))
    }
}

impl Wire for Owner {
    type Message = v1::Owner;

    fn to_message(&self) -> v1::Owner {
        match self {
            Owner::Named { name, uid } => v1::Owner {
                name: name.to_message(),
                uid: uid.to_message(),
                ..v1::Owner::default()
            },
            Owner::Pod(it) => v1::Owner {
                namespace: it.namespace.to_message(),
                name: it.name.to_message(),
                uid: it.uid.to_message(),
                stateful_set: it.ordinal.as_ref().map(|(id, ordinal)| v1::Reference {
                    ordinal: Some(*ordinal),
                    ..id.to_message()
                }),
                container_id: it.container_id.to_message(),
                interface: it.interface.to_message(),
                namespace_labels: it.namespace_labels.to_message(),
            },
        }
    }

    fn from_message(message: v1::Owner) -> Result<Owner, Invalid> {
        let name = name("name", message.name)?;
        let uid = name_or_empty(message.uid).within("uid")?;
        if message.namespace.is_empty() {
            return Ok(Owner::Named { name, uid });
        }
        let ordinal = |set: v1::Reference| {
            let ordinal = required("ordinal", set.ordinal)?;
            Ok((ReservationId::from_message(set)?, ordinal))
        };
        Ok(Owner::Pod(PodOwner {
            namespace: Name::from_message(message.namespace).within("namespace")?,
            name,
            uid,
            container_id: Wire::from_message(message.container_id).within("container_id")?,
            interface: Wire::from_message(message.interface).within("interface")?,
            ordinal: message
                .stateful_set
                .map(ordinal)
                .transpose()
                .within("stateful_set")?,
            namespace_labels: Wire::from_message(message.namespace_labels)
                .within("namespace_labels")?,
        }))
    }
}

impl Wire for OwnerRef {
    type Message = v1::Reference;

    fn to_message(&self) -> v1::Reference {
        match self {
            OwnerRef::Named(name) => v1::Reference {
                kind: "Owner".to_owned(),
                name: name.to_message(),
                ..v1::Reference::default()
            },
            OwnerRef::Pod(namespace, name) => {
                ObjectId::Pod(namespace.clone(), name.clone()).to_message()
            }
        }
    }

    fn from_message(message: v1::Reference) -> Result<OwnerRef, Invalid> {
        match message.kind.as_str() {
            "Pod" => parse_namespaced_name(message)
                .map(|(namespace, name)| OwnerRef::Pod(namespace, name)),
            "Owner" | "" => name("name", message.name).map(OwnerRef::Named),
            _ => Err(Invalid::new("kind", message.kind, "Owner, Pod")),
        }
    }
}

impl Wire for PutSettings {
    type Message = v1::PutSettings;

    fn to_message(&self) -> v1::PutSettings {
        let settings = v1::Settings {
            policy: self.policy.to_message(),
            default_capacity: self.default_capacity,
            history_rows: self.history_rows,
            history_age: self.history_age.map(duration::format),
            max_replicas: self.max_replicas,
            unready_share: self.unready_share,
            entry_changes: self.entry_changes,
            rules_hold: self.rules_hold,
            lost_pod_age: self.lost_pod_age.map(duration::format),
        };
        v1::PutSettings {
            settings: Some(settings),
            force: self.force,
        }
    }

    fn from_message(message: v1::PutSettings) -> Result<PutSettings, Invalid> {
        let settings = message.settings.unwrap_or_default();
        let age = settings
            .history_age
            .map(|text| parse_duration("settings.history_age", text))
            .transpose()?;
        let lost_pod_age = settings
            .lost_pod_age
            .map(|text| parse_duration("settings.lost_pod_age", text))
            .transpose()?;
        Ok(PutSettings {
            policy: Wire::from_message(settings.policy).within("settings.policy")?,
            default_capacity: settings.default_capacity,
            history_rows: settings.history_rows,
            history_age: age,
            max_replicas: settings.max_replicas,
            unready_share: settings.unready_share,
            entry_changes: settings.entry_changes,
            rules_hold: settings.rules_hold,
            lost_pod_age,
            force: message.force,
        })
    }
}

impl Wire for Sweep {
    type Message = v1::Sweep;

    /// A client sweeps one object at a time.
    fn to_message(&self) -> v1::Sweep {
        self.gone
            .first()
            .map_or_else(v1::Sweep::default, |gone| v1::Sweep {
                object: Some(gone.object.to_message()),
                uid: gone.uid.to_message(),
                unchanged_since: gone.unchanged_since,
            })
    }

    fn from_message(message: v1::Sweep) -> Result<Sweep, Invalid> {
        let gone = Gone {
            object: parse_required(message.object).within("object")?,
            uid: name_or_empty(message.uid).within("uid")?,
            unchanged_since: message.unchanged_since,
        };
        Ok(Sweep { gone: vec![gone] })
    }
}
