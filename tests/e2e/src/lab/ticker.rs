//! A thread that generates traffic at a fixed rate.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

/// Works on a state again and again until it is dropped.
pub struct Ticker<S> {
    state: Arc<Mutex<S>>,
    running: Option<(Sender<()>, JoinHandle<()>)>,
}

impl<S: Send + 'static> Ticker<S> {
    /// Starts it. `tick` returns the pause before its next call.
    pub fn start(state: S, tick: fn(&mut S) -> Duration) -> Ticker<S> {
        let state = Arc::new(Mutex::new(state));
        let (stop, stopped) = channel::<()>();
        let shared = state.clone();
        let thread = std::thread::spawn(move || {
            loop {
                let pause = tick(&mut shared.lock().expect("no reader has panicked"));
                if stopped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
        });
        Ticker {
            state,
            running: Some((stop, thread)),
        }
    }

    /// The state between two ticks. This panics if a tick has panicked.
    #[track_caller]
    pub fn state(&self) -> MutexGuard<'_, S> {
        self.state.lock().expect("no tick has panicked")
    }
}

impl<S> Drop for Ticker<S> {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}
