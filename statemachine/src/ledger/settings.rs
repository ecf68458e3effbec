//! `PutSettings`, and `RaiseRules`, which raises the cluster version (`spec/13-settings.md`).

use super::Ledger;
use super::rejections::malformed;
use crate::Millis;
use crate::change::Event;
use crate::command::{PutSettings, RaiseRules};
use crate::outcome::{Outcome, Rejection};
use crate::row::Clock;
use crate::settings::{Policy, Settings};

/// The longest time for which a lost Pod counts: 365 days.
const MAX_LOST_POD_AGE: Millis = 365 * 24 * 60 * 60 * 1000;

impl Ledger {
    /// Validates and changes only the settings that the command specifies: R13.1 to R13.6.
    pub(super) fn put_settings(&mut self, put: &PutSettings) -> Result<Outcome, Rejection> {
        let bounded = |field: &str, value: Option<u64>, least: u64, most: u64| match value {
            Some(value) if value < least || value > most => Err(malformed(
                field,
                &value.to_string(),
                &format!("{least} to {most}"),
            )),
            _ => Ok(()),
        };
        bounded(
            "defaultCapacity",
            put.default_capacity.map(u64::from),
            0,
            255,
        )?;
        bounded("historyRows", put.history_rows, 1_000, 100_000_000)?;
        bounded("historyAge", put.history_age, 60_000, u64::MAX)?;
        bounded("maxReplicas", put.max_replicas.map(u64::from), 1, 100_000)?;
        bounded("unreadyShare", put.unready_share.map(u64::from), 1, 100)?;
        bounded("entryChanges", put.entry_changes.map(u64::from), 1, 65_536)?;
        bounded("lostPodAge", put.lost_pod_age, 0, MAX_LOST_POD_AGE)?;

        let old = self.tables().settings();
        let settings = Settings {
            policy: put.policy.unwrap_or(old.policy),
            default_capacity: put.default_capacity.unwrap_or(old.default_capacity),
            history_rows: put.history_rows.unwrap_or(old.history_rows),
            history_age: put.history_age.unwrap_or(old.history_age),
            max_replicas: put.max_replicas.unwrap_or(old.max_replicas),
            unready_share: put.unready_share.unwrap_or(old.unready_share),
            entry_changes: put.entry_changes.unwrap_or(old.entry_changes),
            rules_hold: put.rules_hold.unwrap_or(old.rules_hold),
            lost_pod_age: put.lost_pod_age.unwrap_or(old.lost_pod_age),
        };
        if settings == *old {
            return Ok(Outcome::default());
        }

        let left = if put.force {
            0
        } else {
            self.count_unplaced_by_change(|ledger| ledger.set_settings(&settings))
        };
        if left > 0 {
            let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
            return Err(Rejection::WouldUnplace {
                left: count(left),
                placed: count(self.tables().placements().len()),
            });
        }

        self.set_settings(&settings);
        self.run_placement_pass();
        Ok(Outcome::default())
    }

    /// Raises the cluster version, but never above a nonzero `rules_hold`: R13.8, R13.9.
    pub(super) fn raise_rules(&mut self, raise: &RaiseRules) -> Result<Outcome, Rejection> {
        let from = self.now.rules;
        let to = raise.to;
        let hold = self.tables().settings().rules_hold;
        if to > from {
            if hold != 0 && to > hold {
                return Err(Rejection::NotYet {
                    what: "RaiseRules".into(),
                    needs: to,
                    in_force: from,
                });
            }

            if crate::rules::pins_floating_ips(to) && !self.pins_floating_ips() {
                self.record_derived_floating_ips();
            }
            self.emit(Event::Rules { from, to });
            self.now.rules = to;
            // The indexes must see the new cluster version before the next command, not only at the
            // end of the entry.
            self.put(
                (),
                Clock {
                    rules: to,
                    ..self.tables().clock()
                },
            );
        }
        Ok(Outcome::default())
    }

    /// Applies settings, if they differ from the current ones: R13.3, R13.4.
    pub(super) fn set_settings(&mut self, settings: &Settings) {
        let old = self.tables().settings().clone();
        if *settings == old {
            return;
        }
        self.emit(Event::Settings);
        // Under consistent hashing the hash ring chooses the Node, so all pins end: R11.35.
        let ends_pins =
            settings.policy == Policy::ConsistentHash && old.policy != Policy::ConsistentHash;
        let pinned = if ends_pins {
            self.scheduler().pinned()
        } else {
            Vec::new()
        };
        self.put((), settings.clone());
        for address in pinned {
            self.set_pinned(address, false);
        }
    }
}
