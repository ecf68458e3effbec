//! Imports the floating IPs in use. The gateway resumes when adoption ends, and would withdraw any
//! that the ledger lacks then.
//!
//! Tenants cannot write a Reservation's status, so it makes claims as that of an IPPool does. They
//! can write a Pod's annotation, so that is only a request, with all the checks of a fixed IP.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_k8s_client::{list_all, pause};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_translate::{ObjectLookup, annotations, floating, pod_is_gone};
use holdfast_statemachine::adopt::{AdoptItem, AdoptedBy};
use holdfast_statemachine::command::ReservationId;
use holdfast_statemachine::floating::Float;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Action, Adopt, Ledger, Name, PoolId, PoolKind, Range, address};
use kube::ResourceExt;
use kube::api::DynamicObject;
use serde_json::Value;
use tokio::time::sleep;

use crate::diagnostics::report::Report;
use crate::ledger::term_ledger::{Deposed, TermLedger};
use crate::ledger::{Outcomes, Unproposed};
use crate::mirror::reservation_api;
use crate::reconcile::Reconciler;
use crate::watch::Objects;

/// The most claims of one Reservation: a dual-stack StatefulSet with the default limit of replicas.
const CLAIMS_MAX: usize = 20_000;
/// The most commands in one entry.
const ENTRY_MAX: usize = 256;

/// The Pods that do not keep their floating IPs, and why.
type Skipped = Vec<(Key, String)>;

pub struct FloatingImport<'a> {
    pub ledger: &'a TermLedger,
    pub objects: &'a Objects,
    pub report: &'a Report,
}

impl FloatingImport<'_> {
    /// The claims of all Reservations. Retries until they are listed, or known to be unavailable.
    pub async fn collect_claims(&self) -> Vec<AdoptItem> {
        if self.list_pods().is_empty() {
            return Vec::new();
        }

        let api = reservation_api(&self.objects.client);
        let mut failures = 0;
        loop {
            match list_all(&api, |object: &DynamicObject| self.list_claims(object)).await {
                Ok(claims) => return claims,
                // The bridge works without Reservations.
                Err(error) if matches!(error.status_code(), Some(403 | 404)) => return Vec::new(),
                Err(error) => self.report.failed(&format!("Reservation: {error}")),
            }
            sleep(pause(failures)).await;
            failures += 1;
        }
    }

    fn list_claims(&self, reservation: &DynamicObject) -> Vec<AdoptItem> {
        let set = ReservationId::for_stateful_set(
            reservation.namespace().unwrap_or_default(),
            reservation.name_any(),
        );
        let id = set.for_floating_ips();

        let blocks = reservation.data["status"]["blocks"].as_array();
        let blocks = blocks
            .into_iter()
            .flatten()
            .filter(|block| block["network"].as_str() == id.label());
        blocks
            .filter_map(parse_block)
            .flatten()
            .take(CLAIMS_MAX)
            .filter_map(|(pool, ordinal, address)| {
                let by = self.find_claimant(&id, ordinal, address)?;
                Some(AdoptItem::Address { pool, address, by })
            })
            .collect()
    }

    fn find_claimant(
        &self,
        id: &ReservationId,
        ordinal: u32,
        address: IpAddr,
    ) -> Option<AdoptedBy> {
        let uid = self.objects.cache.uid(&Key::owner_of(id));
        let running = self
            .read_pod(&Key::pod(&id.namespace, &id.pod_name(ordinal)))
            .filter(|float| float.pod.ordinal.is_some() && !float.addresses.is_empty());

        let (pod, pools) = match running {
            Some(float) if float.addresses.contains(&address) => (Some(float.pod), float.pools),
            None if uid.is_some() => (None, Vec::new()),
            // The owner is gone, or its Pod awaits a rollout, and will request its previous IP.
            _ => return None,
        };
        Some(AdoptedBy::Ordinal {
            id: id.clone(),
            uid: uid.unwrap_or_default(),
            ordinal,
            pod,
            pools,
        })
    }

    /// Records where each Pod runs. Call it after all claims are adopted.
    pub async fn record_pods(&self, reconciler: &Reconciler) -> Result<Skipped, Deposed> {
        // Other Pods may have their floating IPs by now, or their Pod IPs.
        reconciler
            .release_if_gone(self.list_vanished_pods())
            .await?;
        self.revoke_from_vanished_pods().await?;

        let pods = self.list_pods();
        let skipped = self.request_addresses(&pods).await?;

        // The reconciler repeats these later, and reports their rejections.
        let mut actions = Vec::new();
        for float in pods {
            // Without its request, a Pod could get an IP of the backup's template for life.
            if float.addresses.is_empty() || skipped.iter().any(|(pod, _)| *pod == to_key(&float)) {
                continue;
            }
            actions.push(Action::Float(float));
        }
        self.propose_in_entries(actions).await?;
        Ok(skipped)
    }

    /// Requests the IPs of the running Pods that no claim has served.
    async fn request_addresses(&self, pods: &[Float]) -> Result<Skipped, Deposed> {
        let mut skipped = Skipped::new();
        let mut allowed = Vec::new();
        for float in pods {
            if float.addresses.is_empty() || self.ledger.read(|ledger| is_served(ledger, float)) {
                continue;
            }

            match self.ledger.preview(&Action::Float(float.clone())).await {
                Ok(_) => allowed.push(float.clone()),
                Err(rejection) => skipped.push(describe_skipped(float, &rejection.to_string())),
            }
        }

        for float in take_contested(&mut allowed) {
            skipped.push(describe_skipped(&float, "another Pod names the same IP"));
        }

        let actions = allowed.iter().cloned().map(Action::Float).collect();
        let outcomes = self.propose_in_entries(actions).await?;
        for (float, outcome) in allowed.iter().zip(outcomes) {
            if let Err(rejection) = outcome {
                skipped.push(describe_skipped(float, &rejection.to_string()));
            }
        }
        Ok(skipped)
    }

    /// The release of a Pod with other addresses waits for its Node's state, and so for the end of
    /// the adoption. Its floating IPs need not, because the lease fences them. A Pod that has
    /// finished or yielded them since the backup counts as vanished.
    async fn revoke_from_vanished_pods(&self) -> Result<(), Deposed> {
        let revocations = self.ledger.read(|ledger| {
            let vanished = ledger.list_floating_ips().into_iter().filter(|ip| {
                let key = Key::pod(&ip.pod.namespace, &ip.pod.name);
                self.objects.cache.uid(&key).as_ref() != Some(ip.uid) || self.has_given_up_ips(&key)
            });
            vanished
                .filter_map(|ip| {
                    Some((
                        ip.address,
                        ledger.tables().grants().get(&ip.address)?.holder,
                    ))
                })
                .filter(|(_, holder)| matches!(holder, Holder::Pod { .. }))
                .map(|grant| Action::Adopt(Adopt::Revoke(vec![grant])))
                .collect()
        });
        self.propose_in_entries(revocations).await.map(drop)
    }

    fn has_given_up_ips(&self, key: &Key) -> bool {
        let Some(Object::Pod(pod)) = self.objects.cache.object(key) else {
            return false;
        };
        let has_yielded = !floating::read_first_ips(&pod).is_empty()
            && !pod
                .metadata
                .annotations
                .contains_key(annotations::FLOATING_IPS);
        has_yielded || pod_is_gone(&pod)
    }

    fn list_vanished_pods(&self) -> Vec<Key> {
        self.ledger.read(|ledger| {
            let rows = ledger.tables().floating().iter();
            rows.filter_map(|(uid, row)| {
                let key = Key::pod(&row.namespace, &row.name);
                (self.objects.cache.uid(&key).as_ref() != Some(uid)).then_some(key)
            })
            .collect()
        })
    }

    fn list_pods(&self) -> Vec<Float> {
        if !self.ledger.is_standalone() {
            return Vec::new();
        }

        let keys = self.objects.cache.keys(Kind::Pod);
        keys.iter().filter_map(|key| self.read_pod(key)).collect()
    }

    /// The command for a Pod that asks for floating IPs, with those that it says it runs with.
    fn read_pod(&self, key: &Key) -> Option<Float> {
        let live = self.objects.cache.get(key)?;
        let (object, pod) = match &live.object {
            Ok(object @ Object::Pod(pod)) if floating::is_requested(pod) => (object, pod),
            _ => return None,
        };
        let namespace = self.objects.cache.namespace(&key.namespace);
        let mut float =
            floating::translate_pod(pod, object, namespace.as_ref(), self.objects).ok()?;

        // A restored or copied Pod has the annotations of the original. Only one of them has a UID.
        let written = &pod.metadata.annotations;
        let is_original = if written.contains_key(annotations::FIRST_FLOATING_IPS) {
            !floating::read_first_ips(pod).is_empty()
        } else {
            pod.has_sandbox()
        };
        float.addresses = match written.get(annotations::FLOATING_IPS) {
            Some(list) if is_original => annotations::fixed(list).unwrap_or_default(),
            _ => Vec::new(),
        };

        self.ledger
            .read(|ledger| add_successor_pools(ledger, &mut float));
        Some(float)
    }

    /// Splits the actions into entries that fit, and retries until each action has an outcome.
    async fn propose_in_entries(&self, actions: Vec<Action>) -> Result<Outcomes, Deposed> {
        let mut outcomes = Outcomes::new();
        let mut entry_size = ENTRY_MAX;
        let mut failures = 0;
        while outcomes.len() < actions.len() {
            let entry = actions[outcomes.len()..]
                .iter()
                .take(entry_size)
                .cloned()
                .collect();
            match self.ledger.propose(entry).await {
                Ok(applied) => outcomes.extend(applied),
                Err(Unproposed::NotLeader) => return Err(Deposed),
                // Pods that name many pools must not block the adoption.
                Err(Unproposed::TooLarge(_)) if entry_size > 1 => entry_size /= 2,
                Err(Unproposed::Again(why) | Unproposed::TooLarge(why)) => {
                    self.report.failed(&why);
                    sleep(pause(failures)).await;
                    failures += 1;
                }
            }
        }
        Ok(outcomes)
    }
}

/// Each ordinal of an item of `status.blocks`, with its pool and its address.
fn parse_block(block: &Value) -> Option<impl Iterator<Item = (PoolId, u32, IpAddr)> + use<>> {
    let text = block["addresses"].as_str()?;
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = Range::new(address::parse(first).ok()?, address::parse(last).ok()?)?;
    let first_ordinal = u32::try_from(block["firstOrdinal"].as_u64()?).ok()?;
    let pool = PoolId {
        kind: PoolKind::ExternalIpPool,
        name: Name::from(block["pool"].as_str()?),
    };

    let ordinals = (first_ordinal..=u32::MAX).zip(0..range.len());
    Some(ordinals.map_while(move |(ordinal, offset)| {
        Some((
            pool.clone(),
            ordinal,
            address::offset(range.first(), offset)?,
        ))
    }))
}

/// A running Pod still names a pool that was renamed. So if one of its pools is missing, it may
/// request its IPs from the pools that have them now.
fn add_successor_pools(ledger: &Ledger, float: &mut Float) {
    let kind = PoolKind::ExternalIpPool;
    let exists = |name: &Name| {
        let name = name.clone();
        ledger.tables().pools().contains_key(&PoolId { kind, name })
    };
    if float.pools.iter().all(exists) {
        return;
    }

    for pool in float
        .addresses
        .iter()
        .filter_map(|address| ledger.pool_with(*address))
    {
        if pool.kind == kind && !float.pools.contains(&pool.name) {
            float.pools.push(pool.name.clone());
        }
    }
}

fn is_served(ledger: &Ledger, float: &Float) -> bool {
    let pod = &float.pod;
    match &pod.ordinal {
        Some((id, ordinal)) => {
            let held = ledger.addresses_of_ordinal(id, *ordinal);
            float.addresses.iter().all(|address| held.contains(address))
        }
        None => ledger.is_floating_pod(&pod.namespace, &pod.name, &pod.uid),
    }
}

/// Removes the requests that share an address, because nothing shows which of them is forged.
fn take_contested(requests: &mut Vec<Float>) -> Vec<Float> {
    let mut counts = BTreeMap::<IpAddr, usize>::new();
    for address in requests.iter().flat_map(|float| &float.addresses) {
        *counts.entry(*address).or_default() += 1;
    }

    let is_contested =
        |float: &mut Float| float.addresses.iter().any(|address| counts[address] > 1);
    requests.extract_if(.., is_contested).collect()
}

fn to_key(float: &Float) -> Key {
    Key::pod(&float.pod.namespace, &float.pod.name)
}

fn describe_skipped(float: &Float, why: &str) -> (Key, String) {
    (
        to_key(float),
        format!("{}: {why}", annotations::FLOATING_IPS),
    )
}
