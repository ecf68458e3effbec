//! Renews the holds on unknown sources while a selected Pod is starting. The kernel alone would end
//! them after 15 s, and a kubelet reports no IP while it runs a `postStart` hook or pulls an image.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::ruleset::{self, BRIDGE, HOLD_TIMEOUT, INET, ON_HOLD, SEEN_TIMEOUT};
use crate::netlink::nft::{self, Transaction};
use crate::netlink::socket::Netlink;

/// Renewals end after this long, because the source may be no Pod, or a hook may be waiting for the
/// network.
const RENEWALS_MAX: Duration = Duration::from_mins(2);

/// When each source's hold was first renewed.
#[derive(Default)]
pub struct Holds(HashMap<IpAddr, Instant>);

impl Holds {
    /// Makes the next packet of each unknown source begin a new hold, if half of the present one
    /// has passed.
    pub fn renew(
        &mut self,
        netlink: &Netlink,
        is_known: impl Fn(IpAddr) -> bool,
        now: Instant,
    ) -> io::Result<()> {
        self.0
            .retain(|source, since| now < *since + SEEN_TIMEOUT && !is_known(*source));
        let mut transaction = Transaction::begin();
        for table in [INET, BRIDGE] {
            let mut sources = nft::read_expiries(netlink, table, ON_HOLD)?;
            sources.retain(|source, left| {
                *left < HOLD_TIMEOUT / 2
                    && !is_known(*source)
                    && now < *self.0.entry(*source).or_insert(now) + RENEWALS_MAX
            });
            transaction.ensure_elements_absent(&ruleset::build_hold_sets(
                table,
                &sources.into_keys().collect(),
            ));
        }
        transaction.commit(netlink)
    }
}
