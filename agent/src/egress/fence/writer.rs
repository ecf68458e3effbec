//! Commits the fence's transactions on a separate thread, because another program may hold the
//! nftables commit mutex for longer than a lease.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use tokio::sync::mpsc::UnboundedSender;

use super::rules::{self, Epochs, LeaseDurations, Secret, TABLE};
use crate::egress::state::State;
use crate::netlink::nft::{KernelTable, Transaction};
use crate::netlink::socket::Netlink;

#[derive(Clone)]
pub struct DesiredFence {
    /// Counts the changes of the other fields.
    pub serial: u64,
    pub carried: Epochs,
    /// The IPs that also pass under the long lease.
    pub long: BTreeSet<IpAddr>,
    /// Nothing is written until the durations are known.
    pub lengths: Option<LeaseDurations>,
}

/// The result of a committed transaction.
pub struct CommittedFence {
    pub serial: u64,
    pub lengths: LeaseDurations,
    pub secret: Secret,
}

pub struct Writer {
    pub netlink: Netlink,
    pub state: Arc<State>,
    pub results: UnboundedSender<io::Result<CommittedFence>>,
}

impl Writer {
    /// `None` on the channel requests a repair with the last desired state.
    pub fn run(self, requests: &Receiver<Option<DesiredFence>>) {
        let mut wanted = None;
        let mut last_commit: Option<(u64, LeaseDurations, Secret)> = None;

        while let Ok(first) = requests.recv() {
            // Each request has the whole state, so only the newest is written.
            wanted = [first]
                .into_iter()
                .chain(requests.try_iter())
                .flatten()
                .last()
                .or(wanted);
            let Some(
                wanted @ DesiredFence {
                    serial,
                    lengths: Some(lengths),
                    ..
                },
            ) = &wanted
            else {
                continue;
            };

            // The durations are part of the rules, and a new secret tells the session that the
            // rules are new.
            let secret = last_commit
                .filter(|(_, last_lengths, _)| last_lengths == lengths)
                .map(|(.., secret)| secret);
            let changes_before = self.netlink.changes();
            let result = self.write(wanted, *lengths, secret);

            if let Ok(secret) = result {
                // Writing the same state again changes the kernel only if the table was not as it
                // had been written.
                let previous = last_commit.replace((*serial, *lengths, secret));
                let is_same_state =
                    previous.is_some_and(|(last_serial, ..)| last_serial == *serial);
                if is_same_state && self.netlink.changes() != changes_before {
                    self.state.record_repair("fence");
                }
            }

            let committed = result.map(|secret| CommittedFence {
                serial: *serial,
                lengths: *lengths,
                secret,
            });
            if self.results.send(committed).is_err() {
                return;
            }
        }
    }

    fn write(
        &self,
        wanted: &DesiredFence,
        lengths: LeaseDurations,
        secret: Option<Secret>,
    ) -> io::Result<Secret> {
        let present =
            KernelTable::read(&self.netlink, TABLE)?.filter_by_name(rules::is_in_grant_table);

        // While its rule was missing, a packet capture could see the secret.
        let secret = match secret {
            Some(secret) if present.has_rule("loopback", &rules::command_rule(&secret)) => secret,
            _ => rand::random(),
        };

        let mut table = rules::build_grant_table(&wanted.carried, &wanted.long, lengths, &secret);
        let lease_rule = rules::lease_rule();
        let had_rule = present.has_rule("lease", &lease_rule);
        table.add_chain("lease", None, [lease_rule]);

        let mut transaction = Transaction::begin();
        transaction.reconcile_table(&table, &present);
        if !had_rule {
            // Removing the rule has revoked these grants.
            transaction.flush_set(TABLE, "granted");
        }

        let needed = "the lease filter needs a kernel with CONFIG_NETFILTER_EGRESS and CONFIG_NF_TABLES_NETDEV";
        let explain = |error| {
            if had_rule {
                error
            } else {
                io::Error::other(format!("{needed} ({error})"))
            }
        };
        transaction
            .commit(&self.netlink)
            .map(|()| secret)
            .map_err(explain)
    }
}
