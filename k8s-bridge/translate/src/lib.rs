//! Translates Kubernetes objects into ledger commands. Pure: no clock, no API.
//!
//! Objects are proposed kind by kind ([`plan`]): pools, Nodes, Pods, reservations, Egresses.
//! Settings, which are not objects, come before them, and deletions ([`deletions`]) after them.
//! Within a kind the oldest object comes first and gets the lower addresses: by
//! `creationTimestamp`, then name. Objects without a timestamp follow in input order.
//!
//! The meaning of each field and annotation is documented in the module that reads it:
//! [`annotations`], `namespace`, `networks`, `pool`, `node`, `pod`, `ordinal`, `identity`,
//! `stateful_set`, `ipam_claim`, [`record`], `egress`, `steering`, `cilium`. They find other objects
//! through `lookup`. The tests start from manifests, so they are in
//! `k8s-bridge/manifests/tests/translate`.

mod accepted;
mod annotation_values;
pub mod annotations;
mod cilium;
pub mod duration;
mod egress;
pub mod floating;
mod floating_plan;
mod identity;
mod ipam_claim;
mod labels;
mod lookup;
mod namespace;
mod networks;
mod node;
mod ordinal;
mod pod;
mod pod_keys;
mod pool;
pub mod record;
mod stateful_set;
mod steering;
mod translated;
mod uid;
mod validation;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_statemachine::command::{
    DeleteEgress, DeleteNode, DeletePool, Grant, ObjectId, Owner, OwnerRef, PodOwner, ReleaseGrant,
    ReleaseReservation, ReservationId, ReserveSpec, Selector,
};
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Action, Command, Name, PoolId, PoolKind, Source, Tables};

pub use accepted::Accepted;
pub use cilium::{CiliumRequest, is_managed_policy, parse_cilium_request};
pub use egress::{egress_selectors, parse_steering_leniently, shared_with};
pub use floating_plan::plan_floating_pods;
pub use identity::{is_gone as pod_is_gone, parse_identity};
pub use ipam_claim::{
    ClaimReference, find_claimed_interface, find_unclaimed_interface, is_claim_with_addresses,
    is_launcher_of_claim, list_claim_names,
};
pub use labels::is_suspect_label;
pub use lookup::ObjectLookup;
pub use ordinal::{find_ordinal, split_pod_name};
pub use pod::{
    PodRequest, Remains, member, named_and_used, names_others, pod_request, remains,
    requests_address,
};
pub use pod_keys::check_pod_keys;
pub use pool::{check_range_count, list_written_ranges};
pub use stateful_set::{needs_namespace, served_networks};
pub use steering::check_egress_limits;
pub use translated::{Translated, Warning};

use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::steering::Balance;
use holdfast_k8s_objects::{Kind, LabelSelector, Namespace, Object, ObjectRef};

use lookup::ManifestLookup;
use uid::uid;
use validation::Diagnostics;

/// Validates the label selector at this path of an object that the ledger does not record.
pub fn parse_selector(
    object: ObjectRef,
    at: &str,
    written: &LabelSelector,
) -> Result<Selector, Vec<FieldProblem>> {
    let mut diagnostics = Diagnostics::new(object);
    let selector = diagnostics.parse_selector(at, written);
    diagnostics.finish(Vec::new()).map(|_| selector)
}

/// The translation of a set of objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The commands, in the order in which they must be proposed.
    pub commands: Vec<Command>,
    /// Every object that the ledger may hold a declaration of, with its UID. Terminated Pods are
    /// excluded.
    pub declared: BTreeMap<ObjectId, Name>,
    /// Warnings for the objects' author.
    pub warnings: Vec<Warning>,
}

impl Plan {
    /// Leaves a known StatefulSet as it is if a misspelt annotation or a missing Namespace may hide
    /// its pools. Returns whether it does.
    fn keep_if_pools_are_hidden(
        &mut self,
        object: &Object,
        namespace: Option<&Namespace>,
        lookup: &ManifestLookup,
    ) -> bool {
        let Object::StatefulSet(set) = object else {
            return false;
        };
        let id = stateful_set::stateful_set_id(&set.metadata);
        let mut annotations = namespace
            .map(|namespace| &namespace.metadata.annotations)
            .into_iter()
            .chain([&set.spec.template.metadata.annotations]);
        let text = match annotations.find_map(networks::find_misspelt_key) {
            Some((key, meant)) => {
                format!(
                    "it is left as it is, because of the annotation {key}: did you mean {meant}?"
                )
            }
            None if namespace.is_none()
                && needs_namespace(set)
                && lookup.reserved.contains(&id) =>
            {
                format!(
                    "it is left as it is, because Namespace {} may name its pools and is not in the input: add the \
                 Namespace, or set {} on the Pod template (to \"\" to release the IPs)",
                    id.namespace,
                    annotations::POOLS
                )
            }
            None => return false,
        };

        let on_networks = lookup
            .reserved
            .range(id.start_of_secondaries()..)
            .take_while(|of| id.includes(of));
        let known: Vec<_> = on_networks
            .chain(lookup.reserved.get(&id))
            .cloned()
            .collect();
        if known.is_empty() {
            return false;
        }
        let declare = |id| (ObjectId::Reservation(id), uid(object.kind(), &set.metadata));
        self.declared.extend(known.into_iter().map(declare));
        self.warnings.push(Warning {
            object: object.reference(),
            reason: EventReason::AnnotationIgnored,
            text,
        });
        true
    }

    /// Keeps declaring a StatefulSet's reservations that an invalid network may hide. Returns
    /// whether it has any.
    fn keep_reservations(
        &mut self,
        object: &Object,
        namespace: Option<&Namespace>,
        lookup: &ManifestLookup,
    ) -> bool {
        let Object::StatefulSet(set) = object else {
            return false;
        };
        let id = stateful_set::stateful_set_id(&set.metadata);
        let uid = uid(object.kind(), &set.metadata);
        let layout =
            LazyCell::new(|| stateful_set::stateful_set_network_layout(object, namespace, lookup));
        let count = self.declared.len();
        let on_networks = lookup
            .reserved
            .range(id.start_of_secondaries()..)
            .take_while(|of| id.includes(of));
        for kept in on_networks.filter(|reservation| layout.keeps_reservation(reservation)) {
            if self
                .declared
                .insert(ObjectId::Reservation(kept.clone()), uid.clone())
                .is_none()
            {
                let text = format!(
                    "the block of {kept} is kept as it is, until all of its networks can be read"
                );
                self.warnings.push(Warning {
                    object: object.reference(),
                    reason: EventReason::AnnotationIgnored,
                    text,
                });
            }
        }
        self.declared.len() > count
    }
}

/// Translates an object in its Namespace (`None`: one without annotations). A Namespace itself
/// yields no action.
///
/// `accepted` has the values that the ledger last accepted, as fallbacks for invalid annotations.
/// `lookup` finds the networks that a StatefulSet or a Pod may join.
pub fn translate(
    accepted: Accepted,
    object: &Object,
    namespace: Option<&Namespace>,
    lookup: &dyn ObjectLookup,
) -> Result<Translated, Vec<FieldProblem>> {
    let mut diagnostics = Diagnostics::new(object.reference());
    diagnostics.check_names(object);
    diagnostics.check_annotations(object);
    diagnostics.check_labels(object);

    let actions = match object {
        Object::Namespace(namespace) => {
            diagnostics.check_namespace(namespace);
            Vec::new()
        }
        Object::Network(_) => Vec::new(),
        Object::IpamClaim(claim) => {
            let reserve =
                ipam_claim::translate_claim(claim, namespace, &accepted, lookup, &mut diagnostics);
            Vec::from_iter(reserve.map(Action::Reserve))
        }
        Object::CiliumPolicy(policy) => {
            cilium::check_policy(policy, &mut diagnostics);
            Vec::new()
        }
        Object::IpPool(pool) => {
            diagnostics.parse_or_fallback(
                &pool.metadata.annotations,
                annotations::IMPORT,
                annotations::strict,
                None,
                "false",
            );
            let put = pool::translate_ip_pool(pool, accepted.tenants.clone(), &mut diagnostics);
            vec![pool::declare_pool(object, put, accepted, &mut diagnostics)]
        }
        Object::ExternalIpPool(pool) => {
            let mut put = pool::translate_external_ip_pool(pool, &mut diagnostics);
            put.tenants =
                pool::parse_tenants(&pool.metadata, accepted.tenants.clone(), &mut diagnostics);
            vec![pool::declare_pool(object, put, accepted, &mut diagnostics)]
        }
        Object::Node(node) => vec![Action::PutNode {
            put: node::translate_node(node, &mut diagnostics),
            addresses: node::node_ips(node),
        }],
        Object::Pod(pod) => {
            pod::translate_pod(pod, namespace, lookup, &mut diagnostics).unwrap_or_default()
        }
        Object::StatefulSet(set) => stateful_set::translate_stateful_set(
            set,
            namespace,
            &accepted,
            lookup,
            &mut diagnostics,
        ),
        Object::Egress(egress) => {
            let put = egress::translate_egress(egress, &mut diagnostics);
            let steering = parse_steering_leniently(egress).0;
            steering::check_families(&steering, &put, lookup, &mut diagnostics);
            let is_zonal = steering.balance == Balance::Zone;
            vec![Action::PutEgress { put, is_zonal }]
        }
    };

    annotation_values::warn_of_unreported_values(object, &mut diagnostics);
    diagnostics.finish(actions)
}

/// Validates an object on its own, without its Namespace.
pub fn check(object: &Object) -> Vec<FieldProblem> {
    translate(Accepted::default(), object, None, &())
        .map_or_else(|problems| problems, |translated| translated.unread)
}

/// Translates all objects into commands, in order. Any error fails the whole plan.
pub fn plan<'a>(
    objects: impl IntoIterator<Item = &'a Object>,
    source: &Source,
    only_in_term: Option<u64>,
) -> Result<Plan, Vec<FieldProblem>> {
    plan_with_existing_reservations(&BTreeSet::new(), objects, source, only_in_term)
}

/// Like [`plan`], for a ledger in which the source has declared these reservations. One on a
/// missing or invalid network stays declared.
pub fn plan_with_existing_reservations<'a>(
    reserved: &BTreeSet<ReservationId>,
    objects: impl IntoIterator<Item = &'a Object>,
    source: &Source,
    only_in_term: Option<u64>,
) -> Result<Plan, Vec<FieldProblem>> {
    let mut objects: Vec<&Object> = objects.into_iter().collect();
    sort_by_kind_and_age(&mut objects);
    let lookup = ManifestLookup::new(objects.iter().copied(), reserved);

    let mut plan = Plan::default();
    let mut problems = BTreeSet::new();
    let mut named = BTreeMap::new();
    for object in objects {
        let namespace = lookup.find_namespace(&object.metadata().namespace());
        problems.extend(pool::check_range_count(object));
        if plan.keep_if_pools_are_hidden(object, namespace, &lookup) {
            continue;
        }

        let defaulted = node::with_default_readiness(object);
        match translate(Accepted::default(), &defaulted, namespace, &lookup) {
            Ok(Translated {
                actions,
                warnings,
                unread,
            }) => {
                // A file is applied whole or not at all, so the last accepted values stay.
                problems.extend(unread);

                for action in &actions {
                    if let Action::Reserve(reserve) = action {
                        plan.declared.insert(
                            ObjectId::Reservation(reserve.id.clone()),
                            reserve.uid.clone(),
                        );
                    }
                }

                let has_kept = plan.keep_reservations(object, namespace, &lookup);
                // A fixed address may belong to the network that cannot be read.
                let is_unclear = |action: &Action| {
                    has_kept
                        && matches!(action, Action::Reserve(action) if !action.spec.fixed.is_empty())
                };
                let command = |action| Command {
                    source: source.clone(),
                    only_in_term,
                    action,
                };
                for action in actions.into_iter().filter(|action| !is_unclear(action)) {
                    named.extend(
                        pod::unreported_fixed_addresses(object)
                            .map(|addresses| (plan.commands.len(), addresses)),
                    );
                    plan.commands.push(command(action));
                }

                plan.warnings.extend(warnings);
                plan.warnings.extend(pod::warn_of_ignored_addresses(object));
                plan.warnings.extend(pool::warn_of_import(object));
                plan.declared.extend(declared(object));
            }
            Err(found) => problems.extend(found),
        }
    }

    plan.commands = order_pods_after_templates(plan.commands, &named);
    let egresses = plan
        .commands
        .iter()
        .filter_map(|command| match &command.action {
            Action::PutEgress { put, .. } => Some(put),
            _ => None,
        });
    plan.warnings.extend(egress::warn_of_shared_ips(egresses));

    if problems.is_empty() {
        Ok(plan)
    } else {
        Err(problems.into_iter().collect())
    }
}

fn sort_by_kind_and_age(objects: &mut [&Object]) {
    objects.sort_by_key(|object| {
        let metadata = object.metadata();
        let created = metadata.creation_timestamp;
        // The name decides only between timestamps: the sort is stable, and keeps the reading order
        // of the rest.
        let kind = if is_claim_with_addresses(object) {
            Kind::Pod
        } else {
            object.kind()
        };
        (
            kind,
            created.is_none(),
            created,
            created.map(|_| metadata.name.clone()),
        )
    });
}

/// Moves a Pod after the StatefulSets if it was created with its StatefulSet's current fixed
/// addresses. If it were bound first, it would seem to use the address that its ordinal gives up
/// next (R7.8). `named` has the fixed addresses of Pods by the index of their commands.
fn order_pods_after_templates(
    commands: Vec<Command>,
    named: &BTreeMap<usize, Vec<IpAddr>>,
) -> Vec<Command> {
    let specs: BTreeMap<&ReservationId, &ReserveSpec> = commands
        .iter()
        .filter_map(|command| match &command.action {
            Action::Reserve(reserve) => Some((&reserve.id, &reserve.spec)),
            _ => None,
        })
        .collect();
    let rank = |(at, command): (usize, &Command)| match &command.action {
        Action::Grant(Grant {
            owner:
                Owner::Pod(PodOwner {
                    ordinal: Some((id, ordinal)),
                    ..
                }),
            ..
        }) => {
            let spec = specs.get(id).filter(|spec| spec.wanted().contains(ordinal));
            u8::from(spec.is_some_and(|spec| named.get(&at) == Some(&spec.fixed)))
        }
        Action::PutEgress { .. } => 2,
        _ => 0,
    };
    let ranks: Vec<u8> = commands.iter().enumerate().map(rank).collect();
    let mut ranked: Vec<(u8, Command)> = ranks.into_iter().zip(commands).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, command)| command).collect()
}

/// The ledger ID and UID under which an object is declared. `None` if the ledger records nothing
/// under its name.
pub fn declared(object: &Object) -> Option<(ObjectId, Name)> {
    let metadata = object.metadata();
    let name = metadata.name.clone();
    let id = match object {
        Object::Namespace(_) | Object::Network(_) | Object::CiliumPolicy(_) => return None,
        Object::IpamClaim(_) => ObjectId::Reservation(ipam_claim::claim_id(metadata)),
        Object::Pod(pod) if pod_is_gone(pod) => return None,
        Object::IpPool(_) => ObjectId::Pool(PoolId {
            kind: PoolKind::IpPool,
            name,
        }),
        Object::ExternalIpPool(_) => ObjectId::Pool(PoolId {
            kind: PoolKind::ExternalIpPool,
            name,
        }),
        Object::Node(_) => ObjectId::Node(name),
        Object::Pod(_) => ObjectId::Pod(metadata.namespace(), name),
        Object::StatefulSet(_) => {
            ObjectId::Reservation(ReservationId::for_stateful_set(metadata.namespace(), name))
        }
        Object::Egress(_) => ObjectId::Egress(name),
    };
    Some((id, uid(object.kind(), metadata)))
}

/// The ledger's objects from this source that are no longer declared, with their recorded UIDs. A
/// watched directory or `--prune` deletes them. An object that is declared with another UID is
/// replaced by its own put command.
pub fn gone(
    tables: &Tables,
    source: &Source,
    declared: &BTreeMap<ObjectId, Name>,
) -> Vec<(ObjectId, Name)> {
    let pools = tables
        .pools()
        .iter()
        .map(|(id, row)| (&row.source, ObjectId::Pool(id.clone()), &row.wanted.uid));
    let reservations = tables
        .reservations()
        .iter()
        .filter(|(id, row)| row.spec.is_some() || tables.is_adopted(id))
        .map(|(id, row)| (&row.source, ObjectId::Reservation(id.clone()), &row.uid));
    let egresses = tables
        .egresses()
        .iter()
        .map(|(name, row)| (&row.source, ObjectId::Egress(name.clone()), &row.uid));
    let nodes = tables
        .nodes()
        .iter()
        .map(|(name, row)| (&row.source, ObjectId::Node(name.clone()), &row.uid));
    let objects = pools.chain(reservations).chain(egresses).chain(nodes);
    let objects = objects
        .filter(|(of, ..)| *of == source)
        .map(|(_, id, uid)| (id, uid.clone()));

    let bound = tables
        .ordinals()
        .values()
        .filter_map(|row| row.pod)
        .map(|bound| (bound.source, bound.pod));
    let outside = tables
        .grants()
        .values()
        .filter_map(|grant| match grant.holder {
            Holder::Pod { pod, source } => Some((source, pod)),
            _ => None,
        });
    let pods = bound.chain(outside).filter(|(of, _)| of == source);
    let pods = pods.map(|(_, pod)| (ObjectId::Pod(pod.namespace, pod.name), pod.uid));

    // Once each, though a Pod can be bound and hold several addresses.
    let gone: BTreeSet<(ObjectId, Name)> = objects
        .chain(pods)
        .filter(|(id, _)| !declared.contains_key(id))
        .collect();
    gone.into_iter().collect()
}

/// The commands that delete these objects, each conditional on its UID. Egresses go first, so that
/// none is moved just before its deletion. Pools go last, so that none is retired because of
/// holders that are deleted with it.
pub fn deletions(
    gone: &[(ObjectId, Name)],
    source: &Source,
    only_in_term: Option<u64>,
) -> Vec<Command> {
    let order = |id: &ObjectId| match id {
        ObjectId::Egress(_) => 0,
        ObjectId::Pod(..) => 1,
        ObjectId::Reservation(_) => 2,
        ObjectId::Node(_) => 3,
        ObjectId::Pool(_) => 4,
    };
    let mut gone: Vec<&(ObjectId, Name)> = gone.iter().collect();
    gone.sort_by_key(|(id, _)| (order(id), id));
    let action = |(id, uid): &(ObjectId, Name)| match (id.clone(), uid.clone()) {
        (ObjectId::Egress(name), uid) => Action::DeleteEgress(DeleteEgress { name, uid }),
        (ObjectId::Pod(namespace, name), uid) => Action::ReleaseGrant(ReleaseGrant {
            owner: OwnerRef::Pod(namespace, name),
            uid,
            revision: None,
        }),
        (ObjectId::Reservation(id), uid) => {
            Action::ReleaseReservation(ReleaseReservation { id, uid })
        }
        (ObjectId::Node(name), uid) => Action::DeleteNode(DeleteNode { name, uid }),
        (ObjectId::Pool(pool), uid) => Action::DeletePool(DeletePool { pool, uid }),
    };
    gone.into_iter()
        .map(|item| Command {
            source: source.clone(),
            only_in_term,
            action: action(item),
        })
        .collect()
}
