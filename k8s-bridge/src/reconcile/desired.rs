//! The desired state: the ledger actions that the cached objects call for.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Kind, Node, Object};
use holdfast_k8s_status::keep_requested_ips;
use holdfast_k8s_translate::{self as translate, Accepted};
use holdfast_statemachine::command::{Grant, LosePod, ObjectId, Owner, ReservationId};
use holdfast_statemachine::floating::Float;
use holdfast_statemachine::{Action, Name, Source};
use jiff::Timestamp;
use tracing::debug;

use super::reconciler::Reconciler;
use super::span::build_span;

/// The ledger actions for one object.
pub struct Desired {
    pub key: Key,
    /// The object. `None` if the action deletes what the ledger holds for an object that is gone.
    pub live: Option<Arc<Live>>,
    /// The next action.
    pub action: Action,
    /// The remaining actions, for its networks.
    pub remaining: VecDeque<Action>,
    /// The object's invalid annotations. The last accepted values apply instead.
    pub invalid_annotations: Vec<FieldProblem>,
}

impl Desired {
    /// `None` if there are no actions.
    fn from_actions(
        key: Key,
        live: Option<Arc<Live>>,
        actions: impl IntoIterator<Item = Action>,
        invalid_annotations: Vec<FieldProblem>,
    ) -> Option<Desired> {
        let mut remaining: VecDeque<Action> = actions.into_iter().collect();
        Some(Desired {
            key,
            live,
            action: remaining.pop_front()?,
            remaining,
            invalid_annotations,
        })
    }

    /// Moves to the next action. Returns whether there is one.
    pub fn advance(&mut self) -> bool {
        self.remaining
            .pop_front()
            .map(|next| self.action = next)
            .is_some()
    }
}

/// The number of objects between two yields to the runtime.
const YIELD_EVERY: usize = 256;

/// The ordinal to which an action binds a Pod.
fn find_bound_ordinal(action: &Action) -> Option<&(ReservationId, u32)> {
    match action {
        Action::Grant(Grant {
            owner: Owner::Pod(pod),
            ..
        })
        | Action::Float(Float { pod, .. }) => pod.ordinal.as_ref(),
        _ => None,
    }
}

impl Reconciler {
    /// Returns the deleted Pods that may still run, which the ledger must record first, and the
    /// objects' actions in proposal order.
    ///
    /// Objects that are neither cached nor known to be deleted are queued for a deletion check.
    pub(super) async fn compute_desired(&self, keys: Vec<Key>) -> (Vec<LosePod>, Vec<Desired>) {
        let mut desired = Vec::new();
        let mut lost = Vec::new();
        let mut unproven = Vec::new();
        for (at, key) in keys.into_iter().enumerate() {
            if at % YIELD_EVERY == YIELD_EVERY - 1 {
                tokio::task::yield_now().await;
            }

            let _span = build_span(&key).entered();
            let count_before = desired.len();
            let looked_at = key.clone();
            match self.objects.cache.get(&key) {
                Some(live) if self.is_cache_stale(&key, &live) => {
                    debug!(uid = %live.uid, "the ledger may know a newer Pod than the cache");
                    unproven.push(key);
                }
                Some(live) => {
                    debug!(uid = %live.uid, version = %live.resource_version, "reconciling");

                    // Another Pod has taken the name of the one that the ledger knows.
                    lost.extend(self.find_lost_pod(&key, |recorded| *recorded != live.uid));
                    desired.extend(self.compute_desired_for(key, &live));
                }
                None => match (key.object(), self.objects.cache.deleted_uid(&key)) {
                    (Some(_), Some(uid)) => {
                        debug!(%uid, "the watch has reported the deletion");
                        let objects = self.list_object_ids(&key);
                        lost.extend(self.find_lost_pod(&key, |recorded| *recorded == uid));
                        self.forget_object(&key);
                        // The ledger may hold something for an earlier object of the name, whose
                        // deletion no watch showed.
                        if objects
                            .iter()
                            .filter_map(|object| self.ledger.recorded_uid(object))
                            .any(|recorded| recorded != uid)
                        {
                            unproven.push(key.clone());
                        }
                        let deletions = objects
                            .into_iter()
                            .map(|object| build_deletion(object, uid.clone()));
                        desired.extend(Desired::from_actions(key, None, deletions, Vec::new()));
                    }
                    // Absence from the cache does not prove a deletion.
                    (Some(_), None) => {
                        debug!("not in the cache; queueing a deletion check");
                        unproven.push(key);
                    }
                    (None, _) => self.forget_object(&key),
                },
            }

            if desired.len() == count_before {
                debug!("nothing to propose");
                self.pod_checks.discard_result(&looked_at);
            }
        }
        self.deletion_checks.add_all(unproven);
        desired.sort_by_cached_key(|desired| {
            proposal_order(desired, self.has_newer_template(desired))
        });
        (lost, desired)
    }

    /// The IDs under which the ledger may record an object. A StatefulSet has another reservation
    /// on each network.
    pub(super) fn list_object_ids(&self, key: &Key) -> Vec<ObjectId> {
        let mut objects = Vec::from_iter(key.object());
        if let Some(ObjectId::Reservation(id)) = key.object() {
            let all = self.ledger.read(|ledger| ledger.reservations_of(&id));
            objects.extend(
                all.into_iter()
                    .filter(|other| *other != id)
                    .map(ObjectId::Reservation),
            );
        }
        objects
    }

    /// Whether the ledger may know a newer Pod of this name than the cache.
    fn is_cache_stale(&self, key: &Key, live: &Live) -> bool {
        if key.kind != Kind::Pod {
            return false;
        }
        let recorded = key
            .object()
            .and_then(|object| self.ledger.recorded_uid(&object));
        let other = recorded.filter(|recorded| *recorded != live.uid);
        let behind = other.is_some_and(|uid| {
            self.unobserved_pods.contains(key, &uid)
                || self.has_grants_outside_reservations(key, &uid)
        });
        if !behind {
            self.unobserved_pods.remove(key);
        }
        behind
    }

    /// Whether a Pod holds addresses outside reservations. An Attach grants these even if no watch
    /// has shown the Pod, so another Pod of its name in the cache may be the older one.
    fn has_grants_outside_reservations(&self, key: &Key, uid: &Name) -> bool {
        if key.kind != Kind::Pod {
            return false;
        }
        self.ledger.read(|ledger| {
            !ledger
                .granted_to_pod(&key.namespace, &key.name, uid)
                .is_empty()
        })
    }

    /// Whether a Pod requests fixed addresses other than its ordinal's: its template is newer than
    /// the ledger's. If it were bound first, it would seem to use the address that its StatefulSet
    /// releases next.
    fn has_newer_template(&self, desired: &Desired) -> bool {
        let Some((id, ordinal)) = find_bound_ordinal(&desired.action) else {
            return false;
        };
        let held = self
            .ledger
            .read(|ledger| ledger.addresses_of_ordinal(id, *ordinal));
        let object = desired
            .live
            .as_ref()
            .and_then(|live| live.object.as_ref().ok());
        !held.is_empty()
            && object
                .is_some_and(|pod| translate::names_others(pod, |address| held.contains(address)))
    }

    /// Whether a Pod must be proposed after its StatefulSet, whose command is waiting for a Pod
    /// lookup.
    pub(super) fn is_waiting_for_stateful_set(&self, desired: &Desired) -> bool {
        let Some((id, _)) = find_bound_ordinal(&desired.action) else {
            return false;
        };
        self.pod_checks.has_lookup(&Key::owner_of(id)) && self.has_newer_template(desired)
    }

    fn compute_desired_for(&self, key: Key, live: &Arc<Live>) -> Option<Desired> {
        let (actions, unread) = self.translate_object(&key, live).unwrap_or_default();
        let float = self.build_floating_actions(&key, live);
        let import = self.build_import_action(live);
        let retention = self.build_retention_action(&key, live, import.is_some());
        // The identity comes first, because the Pod's own action may release its addresses.
        let actions = import
            .into_iter()
            .chain(retention)
            .chain(actions)
            .chain(float);
        if let Some(desired) =
            Desired::from_actions(key.clone(), Some(live.clone()), actions, unread)
        {
            return Some(desired);
        }
        // The object may have taken the name of one that is gone, and for which the ledger still
        // holds something.
        let object = key.object()?;
        // An Attach may have been applied since `is_cache_stale` ran. The feed then queues the Pod
        // again.
        let gone = self
            .ledger
            .recorded_uid(&object)
            // A new StatefulSet or IPAMClaim inherits the reservation, once its input is complete.
            .filter(|_| {
                !(matches!(object, ObjectId::Reservation(_)) && self.ledger.is_standalone())
            })
            .filter(|uid| *uid != live.uid && !self.has_grants_outside_reservations(&key, uid))?;

        debug!(uid = %gone, "the ledger still has a previous object of this name");
        Desired::from_actions(key, None, [build_deletion(object, gone)], Vec::new())
    }

    /// Drops the addresses from a bind on a network that the Pod is not attached to, and cannot
    /// have from another IPAM. They come from an annotation that its author can write, and the
    /// ledger takes them in spite of selectors, quotas and exclusions (R25.10).
    fn without_forged_addresses(&self, mut grant: Grant, object: &Object) -> Grant {
        let (Owner::Pod(owner), Object::Pod(pod)) = (&grant.owner, object) else {
            return grant;
        };
        if grant.addresses.is_empty()
            || owner
                .ordinal
                .as_ref()
                .is_none_or(|(id, _)| !id.is_secondary())
        {
            return grant;
        }
        let started_on = pod
            .spec
            .node_name
            .as_ref()
            .filter(|_| !pod.status.pod_ips.is_empty());
        let verified = self.ledger.read(|ledger| {
            let has_other_ipam = || {
                started_on.is_some_and(|node| {
                    let mut here = ledger.tables().attachments_on(node);
                    !here.any(|(id, row)| {
                        row.pod.uid == owner.uid && owner.interface.as_ref() == Some(&id.interface)
                    })
                })
            };
            let shown = grant.addresses.iter().copied().filter(|address| {
                ledger
                    .attachments_of(*address)
                    .any(|(_, row)| row.pod.uid == owner.uid)
                    || (has_other_ipam() && ledger.withheld(*address).is_none())
            });
            shown.collect::<Vec<_>>()
        });
        grant.addresses = verified;
        grant
    }

    /// Drops the addresses from a bind unless the ledger is wrong about one. Otherwise every Pod
    /// that starts would cost another entry and a row. A Pod is reconciled again whenever its
    /// ordinal's addresses change.
    fn without_known_addresses(&self, mut grant: Grant) -> Grant {
        let Owner::Pod(pod) = &grant.owner else {
            return grant;
        };
        let is_news = self.ledger.read(|ledger| {
            let used = ledger.addresses_of_pod(&pod.namespace, &pod.name, &pod.uid);
            let is_ours = |address| {
                ledger.pool_with(address).is_some()
                    || ledger.tables().grants().contains_key(&address)
            };
            grant
                .addresses
                .iter()
                .any(|address| is_ours(*address) && !used.contains(address))
        });
        if !is_news {
            grant.addresses.clear();
        }
        grant
    }

    /// Whether a Pod holds addresses although it is being deleted and its Node is fenced. No
    /// kubelet is left to finish the deletion, and its replacement may need the same address.
    /// Attachments keep the addresses until they end.
    fn has_grants_on_fenced_node(&self, key: &Key, live: &Live) -> bool {
        self.is_terminating_on_fenced_node(live)
            && !self.ledger.read(|ledger| ledger.is_bound(&live.uid))
            && self.has_grants_outside_reservations(key, &live.uid)
    }

    /// Whether a Pod is being deleted, and its Node is fenced.
    pub(super) fn is_terminating_on_fenced_node(&self, live: &Live) -> bool {
        let Ok(Object::Pod(pod)) = &live.object else {
            return false;
        };
        let node = pod
            .spec
            .node_name
            .as_ref()
            .filter(|_| pod.metadata.deletion_timestamp.is_some());
        node.is_some_and(|node| {
            self.ledger.read(|ledger| {
                ledger
                    .tables()
                    .nodes()
                    .get(node)
                    .is_some_and(|row| row.fenced)
            })
        })
    }

    /// Whether a StatefulSet holds addresses, and its Namespace may be what names their pools.
    fn holds_addresses_by_namespace(&self, key: &Key, object: &Object) -> bool {
        let (Object::StatefulSet(set), Some(ObjectId::Reservation(id))) = (object, key.object())
        else {
            return false;
        };
        translate::needs_namespace(set)
            && self
                .ledger
                .read(|ledger| !ledger.holdings_from(&id, 0, 1).is_empty())
    }

    /// An object's actions and invalid annotations. An object that cannot be parsed or translated
    /// is refused.
    fn translate_object(&self, key: &Key, live: &Live) -> Option<(Vec<Action>, Vec<FieldProblem>)> {
        let object = match &live.object {
            Ok(object) => object,
            Err(problem) => {
                self.refuse_malformed(key, live, std::slice::from_ref(problem));
                return None;
            }
        };
        let namespace = self.objects.cache.namespace(&key.namespace);
        if namespace.is_none() && self.holds_addresses_by_namespace(key, object) {
            // The Namespace's watch is behind. Its event queues the object again.
            debug!("waiting for the Namespace, which may name the pools");
            return None;
        }

        let accepted = if key.kind == Kind::IpamClaim {
            Accepted::default()
        } else {
            self.ledger
                .read(|ledger| Accepted::of(ledger.tables(), object))
        };
        let translated =
            match translate::translate(accepted, object, namespace.as_ref(), &*self.objects) {
                Ok(translated) => translated,
                Err(problems) => {
                    self.refuse_malformed(key, live, &problems);
                    return None;
                }
            };
        let of_keys = translate::check_pod_keys(object, &live.read_pod_keys());
        for warning in translated.warnings.into_iter().chain(of_keys) {
            self.emit_warning(key, live, warning.reason, warning.text);
        }

        let mut actions = translated.actions;
        match (actions.first_mut(), object) {
            (Some(Action::PutPool { .. }), _) => self.warn_of_unsupported_order(key, live, object),
            (Some(Action::PutNode { put, .. }), Object::Node(node)) => {
                put.ready = self.evaluate_readiness(key, &put.name, node);
            }
            (Some(Action::PutEgress { put, .. }), Object::Egress(egress)) => {
                for warning in self
                    .ledger
                    .read(|ledger| translate::shared_with(ledger.tables(), put))
                {
                    self.emit_warning(key, live, warning.reason, warning.text);
                }
                if let Some(written) = egress.list_controller_ips() {
                    self.ledger
                        .read(|ledger| keep_requested_ips(put, &written, ledger.tables()));
                }
            }
            (Some(Action::Reserve(reserve)), Object::IpamClaim(_)) => {
                return Some((
                    self.plan_claim(key, live, reserve.clone()),
                    translated.unread,
                ));
            }
            (Some(_), _) => {}
            (None, _) => {
                // The outcome of its Float decides that.
                if !matches!(object, Object::Pod(pod) if translate::floating::is_requested(pod)) {
                    self.clear_refusal(key);
                }
                if self.has_grants_on_fenced_node(key, live) {
                    let pod = ObjectId::Pod(key.namespace.clone(), key.name.clone());
                    actions.push(build_deletion(pod, live.uid.clone()));
                }
            }
        }

        let actions = actions
            .into_iter()
            .filter(|action| self.is_action_supported(key, live, action))
            .map(|action| match action {
                Action::Grant(grant) => Action::Grant(
                    self.without_known_addresses(self.without_forged_addresses(grant, object)),
                ),
                action => action,
            });
        Some((actions.collect(), translated.unread))
    }

    /// Whether a Node counts as ready. It is queued again if that will change after a delay.
    fn evaluate_readiness(&self, key: &Key, name: &Name, node: &Node) -> bool {
        let before = self
            .ledger
            .read(|ledger| ledger.tables().nodes().get(name).map(|row| row.ready));
        let (ready, again) = self.readiness.evaluate(node, before, Timestamp::now());
        if let Some(delay) = again {
            debug!(ready, ?delay, "the Node's readiness changes after a delay");
            self.queues.reconcile.add_after(key.clone(), delay);
        }
        ready
    }

    /// Reports the annotation of a pool that the mode does not apply.
    fn warn_of_unsupported_order(&self, key: &Key, live: &Live, pool: &Object) {
        let annotation = translate::annotations::ALLOCATION_ORDER;
        if !self.ledger.is_standalone() && pool.metadata().annotations.contains_key(annotation) {
            let note = format!("{annotation} has no effect in mode antrea");
            self.emit_warning(key, live, EventReason::AnnotationIgnored, note);
        }
    }
}

fn build_deletion(object: ObjectId, uid: Name) -> Action {
    translate::deletions(&[(object, uid)], &Source::Kubernetes, None)
        .swap_remove(0)
        .action
}

/// A step in the order of proposals.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    /// Objects are declared kind by kind.
    Declare(Kind, Slot),
    /// Deletions go last, and in the opposite order: Egresses first and pools last.
    Delete(Reverse<Kind>),
}

/// An object's place relative to the objects of a kind.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Slot {
    Before,
    With,
    After,
}

/// Objects go step by step, and within a step in the order of their creation.
fn proposal_order(desired: &Desired, has_newer_template: bool) -> (Step, Option<Timestamp>, Key) {
    let key = desired.key.clone();
    let Some(live) = &desired.live else {
        return (Step::Delete(Reverse(key.kind)), None, key);
    };
    let object = live.object.as_ref().ok();

    let step = if has_newer_template {
        // Bound first, the Pod would seem to use the IP that its ordinal is about to give up.
        Step::Declare(Kind::StatefulSet, Slot::After)
    } else if object.is_some_and(translate::is_claim_with_addresses) {
        // Its IPs may be in use, so no StatefulSet may get them first.
        Step::Declare(Kind::StatefulSet, Slot::Before)
    } else {
        Step::Declare(key.kind, Slot::With)
    };
    let created = object.and_then(|object| object.metadata().creation_timestamp);
    (step, created, key)
}

/// The variants of [`Kind`] are in the order in which the ledger must learn of objects.
const _: () = assert!(
    (Kind::IpPool as i64) < Kind::Node as i64 && (Kind::Pod as i64) < Kind::StatefulSet as i64
);
