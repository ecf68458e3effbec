//! Watches an optional resource: its CRD or RBAC permissions may be missing, or be installed later.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use futures::StreamExt;
use holdfast_k8s_client::{PAUSE_MAX, RequestError, answered, or_absent, pause};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{DynamicObject, ListParams};
use kube::runtime::watcher::{Config, Event, watcher};
use kube::{Api, ResourceExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

/// What is known of the objects of a resource.
#[derive(Clone, Default)]
pub struct Listing {
    /// By name. It is `None` until the first list. After a failure it keeps the last known objects.
    pub objects: Option<BTreeMap<String, Arc<DynamicObject>>>,
    /// Why they cannot be listed now.
    pub failure: Option<String>,
}

/// The objects to watch.
pub struct Watcher {
    pub api: Api<DynamicObject>,
    /// A field selector.
    pub fields: Option<String>,
    /// The name of their CRD, if they have one.
    pub definition: Option<&'static str>,
    /// What the log calls them.
    pub what: &'static str,
}

impl Watcher {
    /// Keeps the listing up to date, until the future is dropped.
    pub async fn run(self, listing: watch::Sender<Listing>) {
        let mut failures = 0_u32;
        loop {
            match self.probe().await.map_err(|error| error.to_string()) {
                Ok(true) => {
                    let began = Instant::now();
                    self.follow(&listing).await;
                    // A watch that has lasted has worked, so the backoff starts again.
                    if began.elapsed() > PAUSE_MAX {
                        failures = 0;
                    }
                }
                Ok(false) => _ = listing.send_replace(Listing { objects: Some(BTreeMap::new()), failure: None }),
                Err(why) if listing.borrow().failure.as_ref() == Some(&why) => {}
                Err(why) => {
                    warn!(why, "cannot watch {}; agents keep their BGP configuration", self.what);
                    listing.send_modify(|it| it.failure = Some(why));
                }
            }
            sleep(pause(failures)).await;
            failures = failures.saturating_add(1);
        }
    }

    /// Whether the resource is defined. kube's watcher would log every refusal as a warning.
    async fn probe(&self) -> Result<bool, RequestError> {
        let params = ListParams { field_selector: self.fields.clone(), limit: Some(1), ..ListParams::default() };
        let Err(error) = answered(async { Ok(self.api.list(&params).await) }).await? else { return Ok(true) };
        let is_missing = matches!(&error, kube::Error::Api(status) if status.code == 404);
        let Some(name) = self.definition.filter(|_| is_missing) else { return Err(error.into()) };
        // A proxy may answer 404 too, and that must not end all BGP sessions.
        let definitions = Api::<CustomResourceDefinition>::all(self.api.clone().into_client());
        let read = async { or_absent::<CustomResourceDefinition, _>(definitions.get(name).await, &(), name) };
        if answered(read).await?.is_ok() { Err(error.into()) } else { Ok(false) }
    }

    /// Lists and watches until a request fails.
    async fn follow(&self, listing: &watch::Sender<Listing>) {
        let config = Config { field_selector: self.fields.clone(), ..Config::default() };
        let mut events = pin!(watcher(self.api.clone(), config));
        let mut listed = BTreeMap::new();
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::Init) => listed.clear(),
                Ok(Event::InitApply(object)) => _ = listed.insert(object.name_any(), Arc::new(object)),
                Ok(Event::InitDone) => {
                    listing.send_replace(Listing { objects: Some(std::mem::take(&mut listed)), failure: None });
                }
                Ok(Event::Apply(object)) => listing.send_modify(|it| {
                    it.objects.get_or_insert_default().insert(object.name_any(), Arc::new(object));
                }),
                Ok(Event::Delete(object)) => listing.send_modify(|it| {
                    it.objects.get_or_insert_default().remove(&object.name_any());
                }),
                Err(error) => {
                    debug!(%error, "the watch of {} has ended; listing again", self.what);
                    return;
                }
            }
        }
    }
}
