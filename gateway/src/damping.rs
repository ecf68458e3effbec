//! Slows down the moves of a pool whose gateway seems to fail on one Node after another. The cause
//! is then hardly a Node. No clock and no I/O.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use holdfast_statemachine::Name;

/// How long a fault must last for a second move. That doubles with each further one.
const WAIT_MIN: Duration = Duration::from_secs(16);
const WAIT_MAX: Duration = Duration::from_mins(2);
/// After this long without a move, the next is not delayed.
const MEMORY: Duration = Duration::from_mins(5);

/// The time of each pool's last move, and the wait before the next.
#[derive(Default)]
pub struct Damping(HashMap<Name, (Instant, Duration)>);

impl Damping {
    pub fn record_move(&mut self, pool: &Name, now: Instant) {
        let wait = (2 * self.wait_for(pool, now)).clamp(WAIT_MIN, WAIT_MAX);
        self.0.retain(|_, (moved, _)| now < *moved + MEMORY);
        self.0.insert(pool.clone(), (now, wait));
    }

    /// How long a fault must have lasted before it moves the pool's IPs.
    pub fn wait_for(&self, pool: &str, now: Instant) -> Duration {
        let recent = self.0.get(pool).filter(|(moved, _)| now < *moved + MEMORY);
        recent.map_or(Duration::ZERO, |(_, wait)| *wait)
    }
}

#[test]
fn the_wait_doubles_with_each_move_and_ends_after_a_quiet_time() {
    let mut damping = Damping::default();
    let start = Instant::now();
    let waits = [0, 20, 60, 130, 260, 390, 700, 720].map(|second| {
        let now = start + Duration::from_secs(second);
        let wait = damping.wait_for("p", now);
        damping.record_move(&"p".into(), now);
        wait.as_secs()
    });
    assert_eq!(waits, [0, 16, 32, 64, 120, 120, 0, 16]);
}
