//! The IPs of Services. Their LoadBalancer and external IPs are withheld from the pools.
//!
//! Those that Antrea allocated from an ExternalIPPool are also imported on the first start, and
//! held until the Service is deleted. The bridge allocates no new ones.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use holdfast_k8s_client::{Backoff, list_all, pause};
use holdfast_statemachine::adopt::{AdoptItem, AdoptedBy};
use holdfast_statemachine::command::{Owner, OwnerRef, ReleaseGrant};
use holdfast_statemachine::row::{Holder, PoolId, PoolKind};
use holdfast_statemachine::{Action, Name, Source, address};
use k8s_openapi::api::core::v1::Service;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use tracing::warn;

use super::reconciler::Reconciler;
use super::service_addresses::{AddressesByService, ServiceAddresses};
use crate::diagnostics::report::Report;
use crate::ledger::Unproposed;
use crate::ledger::term_ledger::{Deposed, TermLedger};

/// The most releases in one entry.
const ENTRY_MAX: usize = 200;
/// The interval between lists of the Services, while addresses are held for any.
const LIST_INTERVAL: Duration = Duration::from_mins(5);
/// The annotation of a Service that names the pool of its load-balancer address.
const POOL_ANNOTATION: &str = "service.antrea.io/external-ip-pool";
/// The prefix of an owner name that stands for a Service.
const OWNER_PREFIX: &str = "Service ";

/// The addresses that the ledger holds for Services, during one leader session.
pub struct Services {
    ledger: TermLedger,
    client: Client,
    report: Arc<Report>,
}

/// A load-balancer address.
struct LoadBalancer {
    /// The pool that the Service's annotation names. Without the annotation the address may still
    /// be in use.
    pool: Option<PoolId>,
    address: IpAddr,
    name: Name,
    uid: Name,
}

impl Services {
    pub fn new(ledger: TermLedger, client: Client, report: Arc<Report>) -> Services {
        Services {
            ledger,
            client,
            report,
        }
    }

    /// The claims of the existing Services. Retries until the API server responds.
    pub async fn collect_claims(&self) -> Vec<AdoptItem> {
        let item = |balancer: LoadBalancer| {
            let by = AdoptedBy::Owner(Owner::Named {
                name: balancer.name,
                uid: balancer.uid,
            });
            Some(AdoptItem::Address {
                pool: balancer.pool?,
                address: balancer.address,
                by,
            })
        };
        self.list_load_balancers()
            .await
            .into_iter()
            .filter_map(item)
            .collect()
    }

    /// Withholds the IPs of the existing Services. Retries until that succeeds.
    pub async fn withhold_listed(&self, reconciler: &Reconciler) -> Result<(), Deposed> {
        for failures in (0..).take_while(|_| self.ledger.is_standalone()) {
            let named = self
                .list_services(list_named_addresses)
                .await
                .into_iter()
                .collect();
            match self.withhold(reconciler, named).await {
                Ok(()) => break,
                Err(Unproposed::NotLeader) => return Err(Deposed),
                Err(_) => tokio::time::sleep(pause(failures)).await,
            }
        }
        Ok(())
    }

    /// Withholds the IPs of Services as they change, in mode `standalone`, until the future is
    /// dropped.
    pub async fn run_watch(self, reconciler: Arc<Reconciler>) {
        let mut revision = self.ledger.revision();
        while !self.ledger.is_standalone() {
            if revision.changed().await.is_err() {
                return std::future::pending().await;
            }
        }

        let events = watcher(
            Api::<Service>::all(self.client.clone()),
            watcher::Config::default(),
        )
        .backoff(Backoff::default());
        let mut events = pin!(events);
        let mut named = AddressesByService::new();
        let mut is_listed = false;
        while let Some(event) = events.next().await {
            let is_changed = match event {
                Ok(watcher::Event::Init) => {
                    named.clear();
                    is_listed = false;
                    false
                }
                Ok(watcher::Event::InitApply(service) | watcher::Event::Apply(service)) => {
                    match list_named_addresses(&service) {
                        Some((user, addresses)) => {
                            named.insert(user, addresses.clone()) != Some(addresses)
                        }
                        None => named.remove(&to_key(&service)).is_some(),
                    }
                }
                Ok(watcher::Event::Delete(service)) => named.remove(&to_key(&service)).is_some(),
                Ok(watcher::Event::InitDone) => {
                    is_listed = true;
                    true
                }
                // The watcher lists again.
                Err(watcher::Error::WatchError(status)) if status.code == 410 => false,
                Err(error) => {
                    warn!(%error, will_retry = true, "failed to watch Services; retrying with backoff");
                    self.report.failed(&format_args!("Services: {error}"));
                    false
                }
            };

            for failures in (0..).take_while(|_| is_changed && is_listed) {
                if self.withhold(&reconciler, named.clone()).await.is_ok() {
                    break;
                }
                tokio::time::sleep(pause(failures)).await;
            }
        }
    }

    async fn withhold(
        &self,
        reconciler: &Reconciler,
        named: AddressesByService,
    ) -> Result<(), Unproposed> {
        reconciler
            .withhold_service_addresses(Some(named))
            .await
            .inspect_err(|error| self.report.failed(error))
    }

    /// Releases the addresses of deleted Services, until the future is dropped.
    pub async fn run(self) {
        loop {
            self.release_deleted().await;
            tokio::time::sleep(LIST_INTERVAL).await;
        }
    }

    async fn release_deleted(&self) {
        let held = self.list_recorded_services();
        if !held.is_empty() {
            let existing: BTreeSet<(Name, Name)> = self
                .list_load_balancers()
                .await
                .into_iter()
                .map(|balancer| (balancer.name, balancer.uid))
                .collect();
            self.release(held.difference(&existing)).await;
        }
    }

    /// The names and UIDs of the Services for which the ledger holds addresses.
    fn list_recorded_services(&self) -> BTreeSet<(Name, Name)> {
        self.ledger.read(|ledger| {
            let named =
                ledger
                    .grants_of_owners(OWNER_PREFIX)
                    .filter_map(|grant| match grant.holder {
                        Holder::Named {
                            name,
                            uid,
                            source: Source::Kubernetes,
                        } => Some((name, uid)),
                        _ => None,
                    });
            named.collect()
        })
    }

    async fn release(&self, gone: impl Iterator<Item = &(Name, Name)>) {
        let release = |(name, uid): &(Name, Name)| {
            let owner = OwnerRef::Named(name.clone());
            Action::ReleaseGrant(ReleaseGrant {
                owner,
                uid: uid.clone(),
                revision: None,
            })
        };
        let releases: Vec<Action> = gone.map(release).collect();
        for entry in releases.chunks(ENTRY_MAX) {
            // Whatever is not released now is released after the next list, by this leader or
            // another.
            if let Err(error) = self.ledger.propose(entry.to_vec()).await {
                self.report.failed(&error);
                return;
            }
        }
    }

    async fn list_load_balancers(&self) -> Vec<LoadBalancer> {
        self.list_services(parse_load_balancers).await
    }

    async fn list_services<I: IntoIterator>(&self, parse: fn(&Service) -> I) -> Vec<I::Item> {
        let services = Api::<Service>::all(self.client.clone());
        let mut failures = 0;
        loop {
            match list_all(&services, parse).await {
                Ok(found) => return found,
                Err(error) => {
                    warn!(
                        error = error.to_string(),
                        will_retry = true,
                        "failed to list Services; retrying"
                    );
                    self.report.failed(&format_args!("Services: {error}"));
                    tokio::time::sleep(pause(failures)).await;
                    failures += 1;
                }
            }
        }
    }
}

fn to_key(service: &Service) -> (Name, Name) {
    (
        service.namespace().unwrap_or_default().into(),
        service.name_any().into(),
    )
}

/// `None` if the Service has neither a LoadBalancer nor an external IP.
fn list_named_addresses(service: &Service) -> Option<((Name, Name), ServiceAddresses)> {
    let ingress = parse_load_balancers(service)
        .into_iter()
        .map(|balancer| balancer.address)
        .collect();
    Some((to_key(service), ServiceAddresses::parse(service, ingress)?))
}

fn parse_load_balancers(service: &Service) -> Vec<LoadBalancer> {
    let pool = service.annotations().get(POOL_ANNOTATION);
    let pool = pool.map(|pool| PoolId {
        kind: PoolKind::ExternalIpPool,
        name: pool.as_str().into(),
    });
    let ingress = service
        .status
        .as_ref()
        .and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let name = Name::from(format!(
        "{OWNER_PREFIX}{}/{}",
        service.namespace().unwrap_or_default(),
        service.name_any()
    ));
    let uid = Name::from(service.uid().unwrap_or_default());
    let addresses = ingress
        .into_iter()
        .flatten()
        .filter_map(|ingress| address::parse(ingress.ip.as_ref()?).ok());
    addresses
        .map(|address| LoadBalancer {
            pool: pool.clone(),
            address,
            name: name.clone(),
            uid: uid.clone(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use holdfast_fake_api::Api;
    use holdfast_statemachine::command::{Grant, PutPool, RangeSpec, Selector, Tenants};
    use serde_json::{Value, json};

    use super::*;
    use crate::in_memory::InMemory;
    use crate::ledger::Ledger;
    use crate::ledger::any_ledger::AnyLedger;

    #[tokio::test]
    async fn an_address_is_held_until_its_service_has_none() {
        let api = Api::new();
        let ledger = InMemory::new();
        let pool = PutPool {
            pool: PoolId {
                kind: PoolKind::ExternalIpPool,
                name: "e".into(),
            },
            uid: "u".into(),
            ranges: vec![RangeSpec::Cidr("1.1.1.0/28".into())],
            subnet: None,
            node_selector: Selector::default(),
            cool_down: 0,
            strict: false,
            tenants: Tenants::default(),
        };
        let grant = Grant {
            owner: Owner::Named {
                name: "Service db/web".into(),
                uid: "1".into(),
            },
            kind: PoolKind::ExternalIpPool,
            pools: vec!["e".into()],
            addresses: vec![[1, 1, 1, 2].into()],
        };
        ledger.apply(vec![Action::from(pool), Action::Grant(grant)]);
        let services = Services::new(
            TermLedger::new(AnyLedger::new(ledger.clone()), 1, "c"),
            api.client(),
            Arc::default(),
        );
        let held = || ledger.read(|ledger| ledger.tables().grants().len());
        let service = |annotations: Value, ingress: Value| {
            let metadata =
                json!({"namespace": "db", "name": "web", "uid": "1", "annotations": annotations});
            json!({"metadata": metadata, "status": {"loadBalancer": {"ingress": ingress}}})
        };
        let address = json!([{"ip": "1.1.1.2"}]);
        for (annotations, ingress, expected) in [
            (json!({POOL_ANNOTATION: "e"}), &address, 1),
            (json!({}), &address, 1),
            (json!({POOL_ANNOTATION: "e"}), &json!([]), 0),
        ] {
            api.put("/api/v1/services/web", |stored| {
                *stored = service(annotations.clone(), ingress.clone());
            });
            services.release_deleted().await;
            assert_eq!(held(), expected, "{annotations} {ingress}");
        }
    }
}
