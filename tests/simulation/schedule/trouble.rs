//! Random faults, on one host at a time.

use super::Schedule;
use crate::disk::{Death, Full, Steps, Trouble};
use crate::host::Request;
use crate::network::Link;

/// By how many milliseconds a wall clock may be set ahead.
const SKEWS: [i64; 6] = [0, 1_000, -1_000, 86_400_000, -86_400_000, TEN_YEARS];
const TEN_YEARS: i64 = 315_360_000_000;

impl Schedule {
    /// Makes one of 13 kinds of trouble for one of the hosts. Some kinds need a host that is
    /// running, and do nothing otherwise.
    pub(super) fn make_trouble(&mut self) {
        let host = self.dice.below(self.hosts.len());
        let kind = self.dice.below(13);
        let is_running = self.hosts[host].is_on() && self.stopping[host].is_none();
        let death = if self.dice.one_in(2) {
            Death::Kill
        } else {
            Death::PowerCut
        };
        match kind {
            0 if is_running => self.die(host, death),
            1 | 2 if is_running => {
                let steps = u32::try_from(self.dice.below(60)).expect("the number is small");
                self.note(format!(
                    "{} will die in {steps} steps of its disk: {death:?}",
                    self.name(host)
                ));
                self.hosts[host].machine.disk().cause(
                    Trouble::Dies(death),
                    steps,
                    Steps::WithoutLedger,
                );
            }
            3 if is_running => self.stop(host),
            4 => self.cut_link(host),
            5 => {
                let until = self.now + self.dice.millis(300, 6_000);
                self.note(format!("{} is cut off until {until:?}", self.name(host)));
                self.set_links(
                    host,
                    Link {
                        cut: true,
                        ..Link::default()
                    },
                    until,
                );
            }
            6 => self.slow_links(host),
            7 if is_running => {
                let until = self.now + self.dice.millis(100, 4_000);
                self.note(format!("{} is paused until {until:?}", self.name(host)));
                self.paused[host] = Some(until);
            }
            8 => {
                let skew = SKEWS[self.dice.below(SKEWS.len())];
                self.note(format!(
                    "{}'s clock is set {skew} ms ahead",
                    self.name(host)
                ));
                self.hosts[host].machine.set_skew(skew);
                if skew == TEN_YEARS {
                    self.hosts_years_ahead.insert(host);
                }
            }
            9 if is_running => {
                let to = self.dice.below(self.hosts.len());
                self.transfer_leadership(host, to);
            }
            10 if is_running => {
                self.note(format!("{} takes a snapshot", self.name(host)));
                self.hosts[host].request(Request::Other, |node| async move {
                    node.take_snapshot()
                        .await
                        .map_err(|error| error.to_string())
                });
            }
            11 if is_running => self.fill_disk(host),
            12 if is_running
                && !self.world.has_self_repair
                && self.lost.is_none()
                && self.is_formed() =>
            {
                let former = self.hosts[host]
                    .view()
                    .client
                    .as_ref()
                    .map(|client| client.node.id());
                let is_removed = self.dice.one_in(2);
                self.lose(host);
                self.lost = Some(host);
                self.removed = former.filter(|_| is_removed);
            }
            _ => {}
        }
    }

    fn cut_link(&mut self, host: usize) {
        let to = self.other_than(host);
        let until = self.now + self.dice.millis(300, 6_000);
        let both = self.dice.one_in(2);
        let arrow = if both { "<->" } else { "->" };
        self.note(format!(
            "{} {arrow} {} is cut until {until:?}",
            self.name(host),
            self.name(to)
        ));
        self.set_link(
            host,
            to,
            Link {
                cut: true,
                ..Link::default()
            },
            until,
        );
        if both {
            self.set_link(
                to,
                host,
                Link {
                    cut: true,
                    ..Link::default()
                },
                until,
            );
        }
    }

    fn slow_links(&mut self, host: usize) {
        let until = self.now + self.dice.millis(2_000, 10_000);
        let latency = self.dice.millis(1, 60);
        let rate = 5_000 + self.dice.below(100_000) as u64;
        let name = self.name(host);
        self.note(format!(
            "{name}'s links carry {rate} bytes per second, {latency:?} later, until {until:?}"
        ));
        self.set_links(
            host,
            Link {
                cut: false,
                latency,
                rate,
            },
            until,
        );
    }

    fn fill_disk(&mut self, host: usize) {
        let until = self.now + self.dice.millis(300, 4_000);
        let full = if self.dice.one_in(3) {
            Full::All
        } else {
            Full::Snapshots
        };
        self.note(format!(
            "{}'s disk is full until {until:?}, for these writes: {full:?}",
            self.name(host)
        ));
        self.hosts[host].machine.disk().set_full(full);
        self.full[host] = Some(until);
    }
}
