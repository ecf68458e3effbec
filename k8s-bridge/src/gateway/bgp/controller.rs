//! Keeps the BGP configuration of every Node up to date during one leader session.

use std::sync::Arc;

use holdfast_k8s_client::AbsenceCheck;
use holdfast_k8s_objects::crds::bgp_policy::{DEFINITION, GROUP, KIND, PLURAL, VERSION};
use holdfast_k8s_objects::{Kind, Object};
use holdfast_statemachine::Name;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client};
use tokio::sync::{mpsc, watch};
use tracing::warn;

use super::index::PolicyIndex;
use super::listing::{Listing, Watcher};
use super::passwords::{Passwords, SECRET};
use super::policy::Policy;
use super::report::{PolicyReport, SecretState};
use super::writer;
use crate::gateway::view::{GatewayView, Source};
use crate::watch::WatchEvent;

/// The maximum number of Node events per batch: one page of a list.
const BATCH: usize = 500;

/// Watches BGPPolicies and their Secret, and publishes each Node's speaker configuration.
pub struct BgpController {
    view: Arc<GatewayView>,
    source: u64,
    index: PolicyIndex,
    has_nodes: bool,
    policies: Listing,
    /// The current error in reading the Secret.
    secret_failure: Option<String>,
}

impl BgpController {
    /// Creates a controller that publishes until `source` is dropped.
    pub fn new(source: &Source) -> BgpController {
        BgpController {
            view: source.view.clone(),
            source: source.number,
            index: PolicyIndex::default(),
            has_nodes: false,
            policies: Listing::default(),
            secret_failure: None,
        }
    }

    /// Runs until the future is dropped or the Node informer ends.
    pub async fn run(self, client: Client, nodes: mpsc::UnboundedReceiver<WatchEvent>) {
        let resource =
            ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(GROUP, VERSION, KIND), PLURAL);
        let api = Api::<DynamicObject>::all_with(client.clone(), &resource);
        let of_policies = Watcher {
            api: api.clone(),
            fields: None,
            what: "BGPPolicies",
        };
        let secret_name = format!("{}/{SECRET}", client.default_namespace());
        let of_secret = Watcher {
            api: Api::default_namespaced_with(client, &ApiResource::erase::<Secret>(&())),
            // With this selector, RBAC can limit a list and a watch to one name.
            fields: Some(format!("metadata.name={SECRET}")),
            what: "the Secret of BGP passwords",
        };
        let (put_policies, policies) = watch::channel(Listing::default());
        let (put_secret, secret) = watch::channel(Listing::default());
        let (put_reports, reports) = watch::channel(Vec::new());
        tokio::select! {
            () = Box::pin(of_policies.run(AbsenceCheck::Crd(DEFINITION), put_policies)) => {}
            () = Box::pin(of_secret.run(AbsenceCheck::BuiltIn, put_secret)) => {}
            () = Box::pin(writer::write_reports(api, reports)) => {}
            () = self.handle_events(nodes, policies, secret, &secret_name, put_reports) => {}
        }
    }

    async fn handle_events(
        mut self,
        mut nodes: mpsc::UnboundedReceiver<WatchEvent>,
        mut policies: watch::Receiver<Listing>,
        mut secret: watch::Receiver<Listing>,
        secret_name: &str,
        reports: watch::Sender<Vec<PolicyReport>>,
    ) {
        let mut needs_reports = false;
        let mut conflicts = self.view.bgp_conflicts.subscribe();
        loop {
            let mut batch = Vec::new();
            tokio::select! {
                received = nodes.recv_many(&mut batch, BATCH) => if received == 0 {
                    return;
                },
                Ok(()) = policies.changed() => {
                    self.handle_policies(policies.borrow_and_update().clone());
                    needs_reports = true;
                }
                Ok(()) = conflicts.changed() => needs_reports = true,
                Ok(()) = secret.changed() => {
                    self.handle_secret(&secret.borrow_and_update());
                    needs_reports = true;
                }
            }
            for event in batch {
                self.handle_node_event(event);
            }

            let Some(objects) = self.policies.objects.as_ref().filter(|_| self.has_nodes) else {
                continue;
            };
            if self.index.has_changed() {
                self.view
                    .put_speakers(self.source, self.index.take_changes());
                needs_reports = true;
            }

            // A new leader does not report on the Secret before it has tried to read it.
            let was_asked = self.index.passwords().is_some() || self.secret_failure.is_some();
            if was_asked && std::mem::take(&mut needs_reports) {
                let state = SecretState {
                    name: secret_name,
                    failure: self.secret_failure.as_deref(),
                };
                let all = objects
                    .values()
                    .filter_map(|object| PolicyReport::new(object, &self.index, &state));
                reports.send_replace(
                    all.map(|it| it.with_conflicts(&conflicts.borrow()))
                        .collect(),
                );
            }
        }
    }

    fn handle_policies(&mut self, listing: Listing) {
        let objects = listing.objects.iter().flatten();
        self.index.put_policies(
            objects
                .map(|(name, it)| (Name::from(name.as_str()), Policy::from_object(it)))
                .collect(),
        );
        self.policies = listing;
    }

    fn handle_secret(&mut self, listing: &Listing) {
        if let Some(objects) = &listing.objects {
            let passwords = Passwords::from_secret(objects.get(SECRET).map(Arc::as_ref));
            if !passwords.has_secret
                && self
                    .index
                    .passwords()
                    .is_some_and(|before| before.has_secret)
            {
                warn!("Secret {SECRET} was deleted; BGP sessions no longer have passwords");
            }
            self.index.put_passwords(passwords);
        }
        self.secret_failure.clone_from(&listing.failure);
    }

    fn handle_node_event(&mut self, event: WatchEvent) {
        match event {
            WatchEvent::Version { live, .. } => {
                if let Ok(Object::Node(node)) = &live.object {
                    self.index.put_node(node);
                }
            }
            WatchEvent::Gone { key, .. } => self.index.delete_node(&key.name),
            WatchEvent::Listed(kind) => self.has_nodes |= kind == Kind::Node,
        }
    }
}
