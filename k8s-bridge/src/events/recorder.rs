//! The Event recorder: queues Events from all parts of the bridge.

use std::sync::Arc;

use holdfast_k8s_objects::reasons::EventPriority;
use jiff::Timestamp;
use tokio::sync::mpsc;
use tracing::{debug, info};

use super::event::Event;
use crate::diagnostics::report::Report;

/// The queue length for each priority. The writer drains it in less than a minute.
const QUEUE_CAPACITY: usize = 1_024;

type TimedEvent = (Timestamp, Event);

/// The receiving ends of the Event queues. Each Event comes with its time.
pub struct EventReceivers {
    /// Events that require action.
    pub action_required: mpsc::Receiver<TimedEvent>,
    /// Informational Events.
    pub informational: mpsc::Receiver<TimedEvent>,
    /// Repetitions of Events that users may have seen.
    pub repetitions: mpsc::Receiver<TimedEvent>,
}

/// Queues Events without blocking.
#[derive(Debug)]
pub struct Recorder {
    action_required: mpsc::Sender<TimedEvent>,
    informational: mpsc::Sender<TimedEvent>,
    repetitions: mpsc::Sender<TimedEvent>,
    report: Arc<Report>,
}

impl Recorder {
    pub fn new(report: Arc<Report>) -> (Recorder, EventReceivers) {
        let (action_required, to_act) = mpsc::channel(QUEUE_CAPACITY);
        let (informational, to_know) = mpsc::channel(QUEUE_CAPACITY);
        let (repetitions, to_remember) = mpsc::channel(QUEUE_CAPACITY);
        (
            Recorder {
                action_required,
                informational,
                repetitions,
                report,
            },
            EventReceivers {
                action_required: to_act,
                informational: to_know,
                repetitions: to_remember,
            },
        )
    }

    /// Logs an Event and queues it. If its queue is full, drops and counts it, and returns `false`.
    pub fn record(&self, event: Event) -> bool {
        let queue = match event.priority {
            EventPriority::Act => &self.action_required,
            EventPriority::Know => &self.informational,
            EventPriority::Remember => &self.repetitions,
        };
        log_event(&event);
        let has_room = queue.try_send((Timestamp::now(), event)).is_ok();
        if !has_room {
            self.report.change(|state| state.events_dropped += 1);
        }
        has_room
    }

    /// Waits for space in the queue of repetitions, so that none is dropped when thousands fall due
    /// together.
    pub async fn wait_for_capacity(&self) {
        // The writer ends with the leader session, and so does the caller.
        drop(self.repetitions.reserve().await);
    }
}

fn log_event(event: &Event) {
    let Event {
        regarding: about,
        reason,
        note,
        ..
    } = event;
    if event.priority == EventPriority::Remember {
        debug!(%about, %reason, "{note}");
    } else {
        info!(%about, %reason, "{note}");
    }
}
