//! The Event recorder: queues Events from all parts of the bridge.

use std::sync::Arc;

use holdfast_k8s_objects::reasons::Urgency;
use jiff::Timestamp;
use tokio::sync::mpsc;
use tracing::{debug, info};

use super::event::Event;
use crate::diagnostics::report::Report;

/// The most Events of one urgency that wait to be written. At the writer's rate that is less than a minute's worth.
const WAITING_MAX: usize = 1_024;

type Recorded = (Timestamp, Event);

/// Events that wait to be written, with the time of each.
pub struct Unwritten {
    /// Those after which somebody has to act.
    pub act: mpsc::Receiver<Recorded>,
    /// Those that say what has happened.
    pub know: mpsc::Receiver<Recorded>,
    /// Those that people may know.
    pub remember: mpsc::Receiver<Recorded>,
}

/// Takes Events without waiting.
#[derive(Debug)]
pub struct Recorder {
    act: mpsc::Sender<Recorded>,
    know: mpsc::Sender<Recorded>,
    remember: mpsc::Sender<Recorded>,
    report: Arc<Report>,
}

impl Recorder {
    /// A recorder, and the end from which its Events are written.
    pub fn new(report: Arc<Report>) -> (Recorder, Unwritten) {
        let (act, to_act) = mpsc::channel(WAITING_MAX);
        let (know, to_know) = mpsc::channel(WAITING_MAX);
        let (remember, to_remember) = mpsc::channel(WAITING_MAX);
        (Recorder { act, know, remember, report }, Unwritten { act: to_act, know: to_know, remember: to_remember })
    }

    /// Logs an Event, and hands it to the writer. Returns whether there was room: it is dropped, and counted, if too
    /// many of its urgency wait.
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

    /// Waits for room among the Events that people may know. So thousands of repetitions that are due together are
    /// written one after another, and none is dropped.
    pub async fn room(&self) {
        // The writer ends with the leader session, and whoever waits here does, too.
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
