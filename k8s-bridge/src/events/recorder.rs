//! The Event recorder: queues Events from all parts of the bridge.

use std::sync::Arc;

use holdfast_k8s_objects::reasons::Urgency;
use jiff::Timestamp;
use tokio::sync::mpsc;
use tracing::{debug, info};

use super::event::Event;
use crate::diagnostics::report::Report;

/// The queue length for each priority. The writer drains it in less than a minute.
const WAITING_MAX: usize = 1_024;

type Recorded = (Timestamp, Event);

/// The receiving ends of the Event queues. Each Event comes with its time.
pub struct Unwritten {
    /// Events that require action.
    pub act: mpsc::Receiver<Recorded>,
    /// Informational Events.
    pub know: mpsc::Receiver<Recorded>,
    /// Repetitions of Events that users may have seen.
    pub remember: mpsc::Receiver<Recorded>,
}

/// Queues Events without blocking.
#[derive(Debug)]
pub struct Recorder {
    act: mpsc::Sender<Recorded>,
    know: mpsc::Sender<Recorded>,
    remember: mpsc::Sender<Recorded>,
    report: Arc<Report>,
}

impl Recorder {
    pub fn new(report: Arc<Report>) -> (Recorder, Unwritten) {
        let (act, to_act) = mpsc::channel(WAITING_MAX);
        let (know, to_know) = mpsc::channel(WAITING_MAX);
        let (remember, to_remember) = mpsc::channel(WAITING_MAX);
        (Recorder { act, know, remember, report }, Unwritten { act: to_act, know: to_know, remember: to_remember })
    }

    /// Logs an Event and queues it. If its queue is full, drops and counts it, and returns `false`.
    pub fn record(&self, event: Event) -> bool {
        let queue = match event.urgency {
            Urgency::Act => &self.act,
            Urgency::Know => &self.know,
            Urgency::Remember => &self.remember,
        };
        log(&event);
        let has_room = queue.try_send((Timestamp::now(), event)).is_ok();
        if !has_room {
            self.report.change(|state| state.events_dropped += 1);
        }
        has_room
    }

    /// Waits for space in the queue of repetitions, so that none is dropped when thousands fall due together.
    pub async fn room(&self) {
        // The writer ends with the leader session, and so does the caller.
        drop(self.remember.reserve().await);
    }
}

fn log(event: &Event) {
    let Event { about, reason, note, .. } = event;
    if event.urgency == Urgency::Remember {
        debug!(%about, %reason, "{note}");
    } else {
        info!(%about, %reason, "{note}");
    }
}
