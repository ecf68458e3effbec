//! Watches an optional resource: its CRD or RBAC permissions may be missing, or be installed later.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use futures::StreamExt;
use holdfast_k8s_client::{AbsenceCheck, Availability, OptionalResource};
use kube::api::DynamicObject;
use kube::runtime::watcher::{Config, Event, watcher};
use kube::{Api, ResourceExt};
use tokio::sync::watch;
use tracing::{debug, warn};

/// The cached objects of a watched resource.
#[derive(Clone, Default)]
pub struct Listing {
    /// The objects by name. `None` until the first list. After a failure, the last known objects
    /// are kept.
    pub objects: Option<BTreeMap<String, Arc<DynamicObject>>>,
    /// The current error in listing them.
    pub failure: Option<String>,
}

/// The watch of one optional resource.
pub struct Watcher {
    pub api: Api<DynamicObject>,
    /// A field selector.
    pub fields: Option<String>,
    /// The resource's name in log messages.
    pub what: &'static str,
}

impl Watcher {
    /// Keeps the listing up to date, until the future is dropped.
    pub async fn run(self, absence_check: AbsenceCheck, listing: watch::Sender<Listing>) {
        let mut resource =
            OptionalResource::new(self.api.clone(), self.fields.clone(), absence_check);
        loop {
            match resource.probe_after_backoff(None).await {
                Availability::Served => self.follow(&listing).await,
                Availability::Missing => {
                    listing.send_replace(Listing {
                        objects: Some(BTreeMap::new()),
                        failure: None,
                    });
                }
                Availability::Unknown(error) => {
                    let why = error.to_string();
                    if listing.borrow().failure.as_ref() != Some(&why) {
                        warn!(
                            why,
                            "cannot watch {}; agents keep their BGP configuration", self.what
                        );
                        listing.send_modify(|it| it.failure = Some(why));
                    }
                }
            }
        }
    }

    /// Lists and watches until a request fails.
    async fn follow(&self, listing: &watch::Sender<Listing>) {
        let config = Config {
            field_selector: self.fields.clone(),
            ..Config::default()
        };
        let mut events = pin!(watcher(self.api.clone(), config));
        let mut listed = BTreeMap::new();
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::Init) => listed.clear(),
                Ok(Event::InitApply(object)) => {
                    _ = listed.insert(object.name_any(), Arc::new(object));
                }
                Ok(Event::InitDone) => {
                    listing.send_replace(Listing {
                        objects: Some(std::mem::take(&mut listed)),
                        failure: None,
                    });
                }
                Ok(Event::Apply(object)) => listing.send_modify(|it| {
                    it.objects
                        .get_or_insert_default()
                        .insert(object.name_any(), Arc::new(object));
                }),
                Ok(Event::Delete(object)) => listing.send_modify(|it| {
                    it.objects
                        .get_or_insert_default()
                        .remove(&object.name_any());
                }),
                Err(error) => {
                    debug!(%error, "the watch of {} has ended; listing again", self.what);
                    return;
                }
            }
        }
    }
}
