//! Tests of Event bursts, and of deduplication across leader changes.

use std::sync::Arc;

use holdfast_fake_api::{Api, Made};
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;

use super::{Event, Recorder, write};
use crate::diagnostics::report::Report;
use crate::watch::Objects;

fn event(reason: EventReason, note: &str) -> Event {
    Event::new(
        Key::cluster(Kind::Egress, "web".into()),
        "u".into(),
        reason,
        note.to_owned(),
    )
}

/// Runs a new leader's Event writer for `requests` requests. Returns the reason and the status code
/// of each.
async fn written(api: &Api, events: Vec<Event>, requests: usize) -> Vec<(String, u16)> {
    let report = Arc::new(Report::default());
    let (recorder, unwritten) = Recorder::new(report.clone());
    for event in events {
        assert!(recorder.record(event), "there is room");
    }
    let mut made = api.made();
    let before = made.borrow().len();
    tokio::select! {
        () = write(unwritten, Arc::new(Objects::new(api.client())), report) => {}
        all = made.wait_for(|made| made.len() == before + requests) => drop(all.expect("a server")),
    }
    let answer = |made: &Made| {
        (
            made.body["reason"].as_str().unwrap_or_default().to_owned(),
            made.code,
        )
    };
    made.borrow()[before..].iter().map(answer).collect()
}

#[tokio::test(start_paused = true)]
async fn urgent_events_are_written_first_under_the_rate_limit() {
    // More than a burst, and the least urgent are recorded first.
    let reasons = [
        (EventReason::AddressNotUsed, 500),
        (EventReason::Reserved, 150),
        (EventReason::Waiting, 150),
    ];
    let numbered = |(reason, count): (EventReason, usize)| {
        (0..count).map(move |n| event(reason, &n.to_string()))
    };
    let mut events: Vec<Event> = reasons.into_iter().flat_map(numbered).collect();
    events.push(event(EventReason::Refused, "again").into_repetition(None));
    let written = written(&Api::new(), events, 801).await;
    let mut reasons: Vec<&str> = written.iter().map(|(reason, _)| reason.as_str()).collect();
    assert_eq!(
        reasons.pop(),
        Some("Refused"),
        "a repetition waits for its turn"
    );
    reasons.dedup();
    assert_eq!(reasons, ["Waiting", "Reserved", "AddressNotUsed"]);
}

#[tokio::test(start_paused = true)]
async fn a_previous_leaders_event_is_deduplicated_and_a_recurrence_is_not() {
    let api = Api::new();
    let events = || {
        vec![
            event(EventReason::AddressNotUsed, "runs"),
            event(EventReason::Moved, "a to b"),
        ]
    };
    let answers = |all: &[(&str, u16)]| {
        all.iter()
            .map(|(reason, code)| ((*reason).to_owned(), *code))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        written(&api, events(), 2).await,
        answers(&[("Moved", 201), ("AddressNotUsed", 201)])
    );
    // The second time, the address has moved again, and the Pod has not changed.
    let expected = [("Moved", 409), ("Moved", 201), ("AddressNotUsed", 409)];
    assert_eq!(written(&api, events(), 3).await, answers(&expected));
    // A different state emits an Event.
    let other = vec![event(EventReason::AddressNotUsed, "runs with another")];
    assert_eq!(
        written(&api, other, 1).await,
        answers(&[("AddressNotUsed", 201)])
    );
}
