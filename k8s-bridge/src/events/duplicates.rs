//! Reports running Pods that have the same IP, whichever IPAM allocated it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::network::main_plugin;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_statemachine::{Name, PoolId, PoolKind};
use jiff::Timestamp;
use serde_json::Value;

use super::feedback::Feedback;
use super::{Event, last_repetition_due};
use crate::ledger::term_ledger::TermLedger;
use crate::watch::{Objects, WorkQueues};

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// A Pod's termination may be reported just after the start of the next Pod with its IP.
const GRACE: Duration = Duration::from_secs(5);
/// The most Pods of one IP that get an Event.
const PODS_MAX: usize = 8;

/// The scope in which an IP must be unique.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Pool(Name),
    /// The default network.
    Cluster,
    /// A Multus network outside the pools, by its link or its name; or one Node's part of it.
    Network(String, Option<Name>),
}

/// An IP, and its Pods with their UIDs.
type Duplicate = (IpAddr, Scope, Vec<(Key, Name)>);

pub struct DuplicateMonitor {
    pub ledger: TermLedger,
    pub objects: Arc<Objects>,
    pub queues: Arc<WorkQueues>,
    pub feedback: Arc<Feedback>,
}

impl DuplicateMonitor {
    pub async fn run(self) {
        let mut since = BTreeMap::<Duplicate, Timestamp>::new();
        let mut last_scan = Timestamp::now();
        loop {
            tokio::time::sleep(SCAN_INTERVAL).await;
            let now = Timestamp::now();
            let with_time = |it: Duplicate| {
                let due = since.get(&it).copied().unwrap_or(now + GRACE);
                (it, due)
            };
            since = self.find_duplicates().map(with_time).collect();

            let mut by_pool = BTreeMap::new();
            let mut count = 0;
            for ((address, scope, pods), since) in since.iter().filter(|(_, since)| **since <= now)
            {
                let note = format!(
                    "{} and {} both use {address}: delete one of them",
                    pods[0].0, pods[1].0
                );
                let reminder = last_repetition_due(*since, now);
                for (key, uid) in pods
                    .iter()
                    .filter(|_| reminder.unwrap_or(*since) > last_scan)
                {
                    let event = Event::new(
                        key.clone(),
                        uid.clone(),
                        EventReason::DuplicateAddress,
                        note.clone(),
                    );
                    self.feedback
                        .recorder
                        .record(event.into_repetition(reminder));
                }

                if let Scope::Pool(name) = scope {
                    by_pool
                        .entry(Key::cluster(Kind::IpPool, name.clone()))
                        .or_insert(note);
                }
                count += 1;
            }

            self.feedback
                .report
                .change(|state| state.duplicate_addresses = count);
            self.feedback
                .set_duplicates(by_pool)
                .iter()
                .for_each(|pool| self.queues.queue_write(pool));
            last_scan = now;
        }
    }

    fn find_duplicates(&self) -> impl Iterator<Item = Duplicate> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (address, key, live) in self.objects.cache.list_shared_addresses() {
            let pods = self
                .find_scope(address, &live)
                .map(|scope| groups.entry((address, scope)).or_default());
            pods.filter(|it| it.len() < PODS_MAX)
                .into_iter()
                .for_each(|it| it.push((key.clone(), live.uid.clone())));
        }
        groups.retain(|(address, _), pods| pods.len() > 1 && !self.is_migration(*address, pods));
        groups
            .into_iter()
            .map(|((address, scope), pods)| (address, scope, pods))
    }

    /// Whether the ledger has attached the IP to all these Pods, which it does only in a VM's live
    /// migration: R26.6.
    fn is_migration(&self, address: IpAddr, pods: &[(Key, Name)]) -> bool {
        self.ledger.read(|ledger| {
            pods.iter().all(|(_, uid)| {
                ledger
                    .attachments_of(address)
                    .any(|(_, row)| row.pod.uid == *uid)
            })
        })
    }

    /// `None` for a Pod whose Node is fenced, and so powered off.
    fn find_scope(&self, address: IpAddr, live: &Live) -> Option<Scope> {
        let Ok(Object::Pod(pod)) = &live.object else {
            return None;
        };
        let node = pod.spec.node_name.as_ref()?;
        let (is_fenced, pool) = self.ledger.read(|ledger| {
            (
                ledger
                    .tables()
                    .nodes()
                    .get(node)
                    .is_some_and(|row| row.fenced),
                ledger.pool_with(address).cloned(),
            )
        });
        match pool {
            _ if is_fenced => None,
            Some(PoolId {
                kind: PoolKind::IpPool,
                name,
            }) => Some(Scope::Pool(name)),
            _ => {
                let network = pod
                    .reported_addresses()
                    .into_iter()
                    .find(|it| it.address == address)?
                    .network;
                Some(network.map_or(Scope::Cluster, |network| {
                    address_uniqueness_scope(&network, self.find_plugin(&network), node)
                }))
            }
        }
    }

    fn find_plugin(&self, network: &str) -> Option<Value> {
        let (namespace, name) = network.split_once('/')?;
        let key = Key {
            kind: Kind::Network,
            namespace: namespace.into(),
            name: name.into(),
        };
        let Ok(Object::Network(network)) = &self.objects.cache.get(&key)?.object else {
            return None;
        };
        main_plugin(&mut network.config().ok()?).map(Value::take)
    }
}

/// Copies of a network in several Namespaces share their link. host-local gives out the same range
/// on each Node, which is right for a bridge without an uplink.
fn address_uniqueness_scope(network: &str, plugin: Option<Value>, node: &Name) -> Scope {
    let Some(plugin) = plugin else {
        return Scope::Network(network.to_owned(), Some(node.clone()));
    };
    let link = plugin["master"].as_str().or(plugin["bridge"].as_str());
    let name = link.map_or_else(
        || network.to_owned(),
        |link| format!("{link} {} {}", plugin["vlan"], plugin["vlanId"]),
    );
    let is_local = plugin["ipam"]["type"] == "host-local"
        && (plugin["type"] == "bridge" || plugin["type"] == "ptp");
    Scope::Network(name, is_local.then(|| node.clone()))
}
