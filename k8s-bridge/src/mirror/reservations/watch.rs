//! Watches Reservations.
//!
//! If their CRD is missing, the bridge works without them, reports that in its status, and keeps
//! retrying.

use std::pin::pin;
use std::sync::Arc;

use futures::StreamExt;
use holdfast_k8s_client::{AbsenceCheck, Availability, Backoff, OptionalResource, cause};
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::Source;
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{Config, Error, Event, watcher};
use tracing::{info, warn};

use super::cache::Views;
use super::requests;
use super::view::View;
use super::writer::Reservations;

const PAGE_SIZE: u32 = 500;
const CRD_MISSING_MESSAGE: &str =
    "the Reservation CRD is not installed; apply deploy/crds/holdfast.dev";

impl Reservations {
    /// Watches Reservations until the future is dropped.
    pub(super) async fn run_watch(&self) {
        let absence_check = AbsenceCheck::Discovery(requests::resource());
        let mut resource = OptionalResource::new(
            requests::cluster_api(&self.objects.client),
            None,
            absence_check,
        );
        loop {
            match resource.probe_after_backoff(None).await {
                Availability::Served => self.watch_until_crd_deleted().await,
                Availability::Missing => {
                    *self.reservation_cache.lock() = None;
                    self.report_unavailable(CRD_MISSING_MESSAGE);
                }
                Availability::Unknown(error) => self.report_watch_failure(&error.to_string()),
            }
        }
    }

    /// Follows them until a request gets a 404.
    async fn watch_until_crd_deleted(&self) {
        let config = Config::default().page_size(PAGE_SIZE);
        let events = watcher(requests::cluster_api(&self.objects.client), config)
            .backoff(Backoff::default());
        let mut events = pin!(events);
        let mut listed = Views::new();
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::Init) => listed.clear(),
                Ok(Event::InitApply(object)) => {
                    let (key, view) = View::from_object(object);
                    listed.insert(key, Arc::new(view));
                }
                Ok(Event::InitDone) => self.handle_list(std::mem::take(&mut listed)),
                Ok(Event::Apply(object)) => {
                    let (key, view) = View::from_object(object);
                    self.reservation_cache.put(key.clone(), Arc::new(view));
                    self.queues.queue_write(&key);
                }
                Ok(Event::Delete(object)) => {
                    let (key, view) = View::from_object(object);
                    self.reservation_cache.remove(&key, &view.uid);
                    self.queues.queue_write(&key);
                }
                Err(error) => match code_and_cause(&error) {
                    // The watcher lists again at once.
                    (Some(410), _) => {}
                    (Some(404), _) => return,
                    (_, why) => self.report_watch_failure(&why),
                },
            }
        }
    }

    fn report_watch_failure(&self, why: &str) {
        if self.reservation_cache.lock().is_some() {
            self.feedback
                .report
                .failed(&format_args!("Reservation: {why}"));
        } else {
            self.report_unavailable(why);
        }
    }

    /// Queues every listed Reservation, and every StatefulSet that should have one.
    fn handle_list(&self, listed: Views) {
        info!(objects = listed.len(), "listed Reservations");
        self.feedback
            .report
            .change(|state| state.reservations_not_shown = None);
        self.queues.reservations.add_all(listed.keys().cloned());
        *self.reservation_cache.lock() = Some(listed);
        self.queues
            .reservations
            .add_all(self.objects.cache.keys(Kind::StatefulSet));
        let recorded: Vec<Key> = self.ledger.read(|rows| {
            let reservations = rows.tables().reservations().iter();
            reservations
                .filter(|(_, row)| row.source == Source::Kubernetes)
                .map(|(id, _)| Key::owner_of(id))
                .collect()
        });
        self.queues.reservations.add_all(recorded);
    }

    /// Reports why Reservations cannot be watched. Each reason is logged once.
    fn report_unavailable(&self, why: &str) {
        let before = self
            .feedback
            .report
            .change(|state| state.reservations_not_shown.replace(why.to_owned()));
        if before.as_deref() != Some(why) {
            warn!(why, "cannot watch Reservations; continuing without them");
        }
    }
}

/// The code that the API server answered, and the error in one line.
fn code_and_cause(error: &Error) -> (Option<u16>, String) {
    match error {
        Error::InitialListFailed(error)
        | Error::WatchStartFailed(error)
        | Error::WatchFailed(error) => {
            let code = if let kube::Error::Api(status) = error {
                Some(status.code)
            } else {
                None
            };
            (code, cause(error))
        }
        Error::WatchError(status) => (Some(status.code), cause(&kube::Error::Api(status.clone()))),
        Error::NoResourceVersion => (None, error.to_string()),
    }
}
