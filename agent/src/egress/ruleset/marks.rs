//! Saves and restores the packet mark (fwmark). The agent's mark is for policy routing, and for the
//! check of a bridge's ports.
//!
//! Other programs use the same bits, and a packet has no other spare field. Their value is
//! therefore saved under the conntrack ID, and restored after routing.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{ORIGINAL, REPLY};
use crate::egress::options::RouteClass;
use crate::egress::plan::Plan;
use crate::netlink::nft::{Field, Rule, Table};

const SAVED: &str = "saved-marks";
const LIFETIME: Option<Duration> = Some(Duration::from_secs(1));
/// A pseudo bit number that means "at least one bit is saved".
const ANY: u32 = 32;

/// A rule for each direction, with the key of a bit in [`SAVED`].
fn build_bit_rule_per_direction(bit: u32, rule: impl Fn(Rule, Field) -> Rule) -> [Rule; 2] {
    let key = |direction: [u8; 1]| Field::ConnectionId(bit << 1 | u32::from(direction[0]));
    [ORIGINAL, REPLY].map(|direction| {
        rule(
            Rule::any().equals(Field::Direction, direction),
            key(direction),
        )
    })
}

impl Plan<'_> {
    pub(super) fn add_mark_chains(&self, table: &mut Table) {
        let mask = self.options.mark_mask;
        let bits = || (0..u32::BITS).filter(|bit| mask >> bit & 1 == 1);
        table.add_number_set(SAVED);
        let none = build_bit_rule_per_direction(ANY, |rule, key| {
            rule.has_mark(mask, 0).delete_from_set(key, SAVED)
        });
        table.add_chain(
            "save-mark",
            None,
            none.into_iter()
                .chain([Rule::any().has_other_mark(mask, 0).goto("save-bits")]),
        );
        let set = |bit| {
            build_bit_rule_per_direction(bit, |rule, key| {
                rule.has_other_mark(1 << bit, 0)
                    .add_to_set(key, SAVED, LIFETIME)
            })
        };
        let clear = |bit| {
            build_bit_rule_per_direction(bit, |rule, key| {
                rule.has_mark(1 << bit, 0).delete_from_set(key, SAVED)
            })
        };
        let any =
            build_bit_rule_per_direction(ANY, |rule, key| rule.add_to_set(key, SAVED, LIFETIME));
        table.add_chain(
            "save-bits",
            None,
            bits()
                .flat_map(set)
                .chain(bits().flat_map(clear))
                .chain(any),
        );
        let neutral = Rule::any().set_mark(mask, self.options.mark_for(RouteClass::DIRECT));
        table.add_chain("neutralise", None, [Rule::any().jump("save-mark"), neutral]);

        let any = build_bit_rule_per_direction(ANY, |rule, key| {
            rule.in_set(key, SAVED).goto("restore-bits")
        });
        table.add_chain(
            "restore-mark",
            None,
            [Rule::any().set_mark(mask, 0)].into_iter().chain(any),
        );
        let restore = |bit| {
            build_bit_rule_per_direction(bit, |rule, key| {
                rule.in_set(key, SAVED).set_mark(1 << bit, 1 << bit)
            })
        };
        table.add_chain("restore-bits", None, bits().flat_map(restore));
    }

    /// Rules that keep another program's mark from matching the agent's routing rules.
    pub(super) fn neutralise_mark_rules(&self) -> impl Iterator<Item = Rule> {
        self.match_reserved_marks()
            .map(|rule| rule.jump("neutralise"))
    }

    /// The last rules of the first chain after routing.
    pub(super) fn restore_mark_rules(&self) -> impl Iterator<Item = Rule> {
        self.match_reserved_marks()
            .map(|rule| rule.goto("restore-mark"))
    }

    /// Rules that make a packet take a route class. They come after
    /// [`Plan::neutralise_mark_rules`].
    pub(super) fn route_class_rules(&self, class: RouteClass) -> Vec<Rule> {
        let mask = self.options.mark_mask;
        let neutral = self.options.mark_for(RouteClass::DIRECT);
        let save = Rule::any().has_other_mark(mask, neutral).jump("save-mark");
        let steer = Rule::any().set_mark(mask, self.options.mark_for(class));
        if class == RouteClass::DIRECT {
            Vec::new()
        } else {
            vec![save, steer]
        }
    }

    /// A match for each mark that the agent sets. The neutral one is first, so that no mark is
    /// saved twice.
    fn match_reserved_marks(&self) -> impl Iterator<Item = Rule> {
        let neutral = self.options.mark_for(RouteClass::DIRECT);
        // The tunnel's mark is the neutral one with the mask's lowest bit, so one rule matches
        // both.
        [Rule::any().has_mark(neutral, neutral)]
            .into_iter()
            .chain(self.match_snat_marks())
    }

    /// A match for each mark of a packet that is about to be translated to an egress IP.
    pub(super) fn match_snat_marks(&self) -> impl Iterator<Item = Rule> {
        let bridged = self.bridges().map(|_| RouteClass::BRIDGED);
        let ways: BTreeSet<_> = self
            .exits
            .values()
            .map(|exit| exit.route_class)
            .chain(bridged)
            .collect();
        let marked = ways
            .into_iter()
            .filter(|route_class| *route_class > RouteClass::DIRECT);
        marked.map(|route_class| {
            Rule::any().has_mark(self.options.mark_mask, self.options.mark_for(route_class))
        })
    }
}
