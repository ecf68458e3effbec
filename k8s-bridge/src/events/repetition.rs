//! The schedule on which persistent Warning Events are repeated.

use jiff::{SignedDuration, Timestamp};

/// The interval before the first repetition. It then doubles.
const FIRST_INTERVAL: SignedDuration = SignedDuration::from_mins(10);
/// The longest interval. It is below the default Event TTL of one hour, so one Event always exists.
const INTERVAL_MAX: SignedDuration = SignedDuration::from_mins(40);

/// The latest scheduled repetition at or before `now`: 10, 30 and 70 minutes after `since`, and
/// then every 40. `None` before the first.
///
/// It depends on no leader state, so every leader repeats at the same times.
pub fn last_repetition_due(since: Timestamp, now: Timestamp) -> Option<Timestamp> {
    let mut due = since.checked_add(FIRST_INTERVAL).ok()?;
    let mut pause = FIRST_INTERVAL * 2;
    if now < due {
        return None;
    }
    while pause < INTERVAL_MAX {
        if now < due + pause {
            return Some(due);
        }
        due += pause;
        pause *= 2;
    }
    let periods = now.duration_since(due).as_secs() / INTERVAL_MAX.as_secs();
    Some(due + SignedDuration::from_secs(periods * INTERVAL_MAX.as_secs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_grow_to_a_maximum_below_the_event_ttl() {
        let at =
            |minutes: i64| Timestamp::from_second(1_796_025_600 + 60 * minutes).expect("is a time");
        let due = |minutes| {
            last_repetition_due(at(0), at(minutes)).map(|due| due.duration_since(at(0)).as_mins())
        };
        let times: Vec<i64> = (0..=200)
            .filter(|minutes| due(*minutes) == Some(*minutes))
            .collect();
        assert_eq!(times, [10, 30, 70, 110, 150, 190]);
        assert_eq!(
            (due(-5), due(9), due(29), due(69), due(109)),
            (None, None, Some(10), Some(30), Some(70))
        );
        assert!(INTERVAL_MAX < SignedDuration::from_hours(1));
    }
}
