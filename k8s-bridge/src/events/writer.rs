//! Writes Events to the API server.

use std::fmt::LowerHex;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use holdfast_backoff::ExponentialBackoff;
use holdfast_k8s_client::{PAUSE_MAX, RequestError, with_timeout};
use holdfast_k8s_objects::reasons::{EventPriority, EventReason};
use holdfast_k8s_objects::{FIELD_MANAGER, static_pod};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1 as api;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::debug;

use super::event::Event;
use super::recorder::EventReceivers;
use super::series::{Series, SeriesKey, WrittenEvent};
use crate::diagnostics::report::Report;
use crate::requests::RateLimit;
use crate::watch::Objects;

/// The reporting controller of the Events.
const CONTROLLER: &str = "holdfast.dev/bridge";
/// The longest note that the API server accepts, in bytes.
const NOTE_MAX: usize = 1_024;
/// The longest name of an object, in bytes.
const NAME_MAX: usize = 253;
/// The longest name of a reporting instance, in bytes.
const INSTANCE_MAX: usize = 128;
const EVENT_TIMEOUT: Duration = Duration::from_secs(5);
/// The most attempts to create an Event.
const ATTEMPTS: u32 = 5;
/// The delays between those attempts. Events are written one at a time, so they need no jitter.
const BACKOFF: ExponentialBackoff = ExponentialBackoff {
    min: Duration::from_millis(500),
    max: PAUSE_MAX,
    jitter: 0.0,
};

/// Writes Events until the future is dropped. The most urgent go first, and repetitions last.
pub async fn write(unwritten: EventReceivers, objects: Arc<Objects>, report: Arc<Report>) {
    let EventReceivers {
        mut action_required,
        mut informational,
        mut repetitions,
    } = unwritten;
    let mut writer = Writer::new(objects, report);
    loop {
        let next = writer.series.next_update_at().map(|at| {
            at.duration_since(Timestamp::now())
                .max(SignedDuration::ZERO)
        });
        let a_count_is_due = async {
            match next {
                Some(wait) => sleep(wait.unsigned_abs()).await,
                None => std::future::pending().await,
            }
        };
        let recorded = tokio::select! {
            biased;
            Some(recorded) = action_required.recv() => Some(recorded),
            Some(recorded) = informational.recv() => Some(recorded),
            () = a_count_is_due => None,
            Some(recorded) = repetitions.recv() => Some(recorded),
        };
        if let Some((at, event)) = recorded {
            writer.write(at, event).await;
        } else if let Some(written) = writer.series.take_due_update(Timestamp::now()) {
            writer.write_count(written).await;
        }
    }
}

/// Creates one Event about an object of a kind that the cache lacks, unless this or a previous
/// leader has done so.
pub async fn create(
    client: Client,
    regarding: ObjectReference,
    reason: EventReason,
    note: &str,
) -> Result<(), RequestError> {
    let mut hasher = DefaultHasher::new();
    (&regarding.uid, reason, note).hash(&mut hasher);
    let mut event = build_unnamed_event(
        Timestamp::now(),
        regarding,
        reason,
        note,
        &reporting_instance(),
    );
    set_name(&mut event, hasher.finish());
    let events = Api::<api::Event>::namespaced(
        client,
        event.metadata.namespace.as_deref().unwrap_or_default(),
    );
    let params = PostParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PostParams::default()
    };
    with_timeout(async {
        match events.create(&params, &event).await {
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            created => created.map(drop),
        }
    })
    .await
}

fn reporting_instance() -> String {
    let name = hostname::get()
        .ok()
        .and_then(|name| name.into_string().ok())
        .filter(|name| !name.is_empty());
    truncate_text(&name.unwrap_or_else(|| "holdfast".to_owned()), INSTANCE_MAX).to_owned()
}

struct Writer {
    objects: Arc<Objects>,
    report: Arc<Report>,
    series: Series,
    rate_limit: RateLimit,
    /// Repetitions get at most half of the rate, and none of the burst.
    repetition_rate_limit: RateLimit,
    instance: String,
}

impl Writer {
    fn new(objects: Arc<Objects>, report: Arc<Report>) -> Writer {
        let rate_limit = RateLimit::new(20, 200);
        let repetition_rate_limit = RateLimit::new(10, 1);
        Writer {
            objects,
            report,
            series: Series::default(),
            rate_limit,
            repetition_rate_limit,
            instance: reporting_instance(),
        }
    }

    async fn write(&mut self, at: Timestamp, event: Event) {
        let identity = SeriesKey::from_event(&event);
        if event.priority == EventPriority::Remember {
            // Users have seen it, so counting it is not worth a request.
            if self.series.contains(&identity, at) {
                return;
            }
            wait_for_rate_limit(&self.repetition_rate_limit).await;
        } else if self.series.increment(&identity, at) {
            return;
        }
        if !self.has_active_namespace(&event) || !self.create(at, event, identity).await {
            self.report.change(|state| state.events_dropped += 1);
        }
    }

    /// Whether an Event can be created. A terminating Namespace rejects new objects.
    fn has_active_namespace(&self, event: &Event) -> bool {
        let name = &event.regarding.namespace;
        let takes_events = || {
            self.objects
                .cache
                .namespace(name)
                .is_some_and(|it| it.metadata.deletion_timestamp.is_none())
        };
        name.is_empty() || takes_events()
    }

    /// Returns whether the API server has the Event.
    ///
    /// The Event's name is derived from its content. So the API server refuses what a previous
    /// leader has already emitted, for as long as it keeps that Event.
    async fn create(&mut self, at: Timestamp, event: Event, identity: SeriesKey) -> bool {
        let may_be_known = event.priority == EventPriority::Remember;
        let mut event = to_api_event(at, event, &self.instance);
        let namespace = event.metadata.namespace.clone().unwrap_or_default();
        let events = Api::<api::Event>::namespaced(self.objects.client.clone(), &namespace);
        let params = PostParams {
            field_manager: Some(FIELD_MANAGER.to_owned()),
            ..PostParams::default()
        };

        for attempt in 0..ATTEMPTS {
            wait_for_rate_limit(&self.rate_limit).await;
            match timeout(EVENT_TIMEOUT, events.create(&params, &event)).await {
                Ok(Ok(_)) => {
                    self.report.change(|state| state.events += 1);
                    self.series.add(
                        identity,
                        namespace,
                        event.metadata.name.unwrap_or_default(),
                        at,
                    );
                    return true;
                }
                Ok(Err(kube::Error::Api(status))) if status.code == 409 => {
                    // On a retry, an earlier attempt may have succeeded and its response been lost.
                    if may_be_known || attempt > 0 {
                        self.series.add(
                            identity,
                            namespace,
                            event.metadata.name.unwrap_or_default(),
                            at,
                        );
                        return true;
                    }
                    // A new occurrence with the same content needs another name.
                    set_name(&mut event, at.as_nanosecond());
                    continue;
                }
                Ok(Err(kube::Error::Api(status))) if status.code < 500 && status.code != 429 => {
                    debug!(
                        code = status.code,
                        why = status.message,
                        "the API server rejected an Event"
                    );
                    return false;
                }
                Ok(Err(error)) => debug!(%error, "failed to create an Event; retrying"),
                Err(_) => debug!("timed out creating an Event; retrying"),
            }

            sleep(BACKOFF.delay_after(attempt)).await;
        }
        false
    }

    async fn write_count(&mut self, written: WrittenEvent) {
        wait_for_rate_limit(&self.rate_limit).await;
        let events = Api::<api::Event>::namespaced(self.objects.client.clone(), &written.namespace);
        let params = PatchParams {
            field_manager: Some(FIELD_MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let series = json!({"series": {"count": written.count, "lastObservedTime": micro_time(written.last)}});
        match timeout(
            EVENT_TIMEOUT,
            events.patch(&written.name, &params, &Patch::Merge(&series)),
        )
        .await
        {
            Ok(Ok(_)) => {}
            // The next count includes this one.
            Ok(Err(error)) => debug!(%error, "failed to update an Event's series count"),
            Err(_) => debug!("timed out updating an Event's series count"),
        }
    }
}

async fn wait_for_rate_limit(rate_limit: &RateLimit) {
    sleep_until(rate_limit.reserve(Instant::now())).await;
}

/// A hash of an Event's content. Another build may compute a different one, and then emits the
/// Event once more.
fn hash_content(event: &Event) -> u64 {
    let Event {
        regarding,
        uid,
        reason,
        note,
        due,
        ..
    } = event;
    let mut hasher = DefaultHasher::new();
    (regarding, uid, reason, note, due.map(Timestamp::as_second)).hash(&mut hasher);
    hasher.finish()
}

/// Names an Event after its object and a number.
fn set_name(event: &mut api::Event, number: impl LowerHex) {
    let object = event
        .regarding
        .as_ref()
        .and_then(|object| object.name.as_deref())
        .unwrap_or_default();
    let suffix = format!(".{number:016x}");
    let base = truncate_text(object, NAME_MAX - suffix.len()).trim_end_matches(['.', '-']);
    event.metadata.name = Some(format!("{base}{suffix}"));
}

fn to_api_event(at: Timestamp, event: Event, instance: &str) -> api::Event {
    let number = hash_content(&event);
    let Event {
        regarding: key,
        uid,
        reason,
        note,
        ..
    } = event;
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let regarding = ObjectReference {
        api_version: Some(key.kind.api_version().to_owned()),
        kind: Some(key.kind.name().to_owned()),
        name: Some(key.name.to_string()),
        namespace: text(&key.namespace),
        // `kubectl describe` finds the Events of a static Pod by its hash.
        uid: text(static_pod::hash(&uid).unwrap_or(&uid)),
        ..ObjectReference::default()
    };
    let mut event = build_unnamed_event(at, regarding, reason, &note, instance);
    set_name(&mut event, number);
    event
}

fn build_unnamed_event(
    at: Timestamp,
    regarding: ObjectReference,
    reason: EventReason,
    note: &str,
    instance: &str,
) -> api::Event {
    api::Event {
        metadata: ObjectMeta {
            namespace: Some(
                regarding
                    .namespace
                    .clone()
                    .unwrap_or_else(|| "default".to_owned()),
            ),
            ..ObjectMeta::default()
        },
        regarding: Some(regarding),
        event_time: Some(micro_time(at)),
        type_: Some(
            if reason.is_warning() {
                "Warning"
            } else {
                "Normal"
            }
            .to_owned(),
        ),
        reason: Some(reason.to_string()),
        action: Some(reason.to_string()),
        note: Some(truncate_text(note, NOTE_MAX).to_owned()),
        reporting_controller: Some(CONTROLLER.to_owned()),
        reporting_instance: Some(instance.to_owned()),
        ..api::Event::default()
    }
}

/// Converts a time. k8s-openapi has its own version of jiff, whose types differ from ours.
pub fn micro_time(at: Timestamp) -> MicroTime {
    let theirs = k8s_openapi::jiff::Timestamp::from_nanosecond(at.as_nanosecond());
    MicroTime(theirs.unwrap_or(k8s_openapi::jiff::Timestamp::UNIX_EPOCH))
}

/// Truncates a text to at most `most` bytes, at a character boundary.
fn truncate_text(text: &str, most: usize) -> &str {
    &text[..text.floor_char_boundary(most)]
}

#[cfg(test)]
mod tests {
    use holdfast_k8s_objects::Kind;
    use holdfast_k8s_objects::key::Key;

    use super::*;

    #[test]
    fn an_event_names_its_object_and_keeps_the_bounds_of_the_api() {
        let about = Key {
            kind: Kind::StatefulSet,
            namespace: "db".into(),
            name: format!("{}.x", "a".repeat(235)).into(),
        };
        let event = Event::new(about, "u-1".into(), EventReason::Waiting, "ü".repeat(600));
        let at = Timestamp::from_second(1_796_025_600).expect("is a time");
        let made = serde_json::to_value(to_api_event(at, event, "pod-0")).expect("is JSON");
        let text = |path: &str| {
            made.pointer(path)
                .and_then(serde_json::Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        assert_eq!(text("/metadata/namespace"), "db");
        let name = text("/metadata/name");
        let (object, number) = name.rsplit_once('.').expect("it has an end");
        assert_eq!((object, number.len()), (&*"a".repeat(235), 16));
        assert_eq!(
            (text("/regarding/kind"), text("/regarding/apiVersion")),
            ("StatefulSet".into(), "apps/v1".into())
        );
        assert_eq!(
            (text("/regarding/namespace"), text("/regarding/uid")),
            ("db".into(), "u-1".into())
        );
        assert_eq!(
            (text("/type"), text("/reason"), text("/note").len()),
            ("Warning".into(), "Waiting".into(), 1_024)
        );
        assert_eq!(text("/eventTime"), "2026-11-30T08:00:00.000000Z");
        assert_eq!(text("/reportingController"), "holdfast.dev/bridge");
        assert_eq!(
            (text("/reportingInstance"), text("/action")),
            ("pod-0".into(), "Waiting".into())
        );
    }

    #[test]
    fn an_event_about_a_cluster_scoped_object_is_in_the_default_namespace() {
        let event = Event::new(
            Key::cluster(Kind::IpPool, "web".into()),
            "".into(),
            EventReason::InForce,
            "x".into(),
        );
        let made = to_api_event(Timestamp::UNIX_EPOCH, event, "pod-0");
        let regarding = made.regarding.expect("is there");
        assert_eq!(
            (
                made.metadata.namespace.as_deref(),
                regarding.namespace,
                regarding.uid
            ),
            (Some("default"), None, None)
        );
    }
}
