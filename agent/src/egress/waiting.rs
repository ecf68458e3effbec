//! Counts and logs the Pods whose connections wait until they are identified.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use tracing::info;

use super::desired_state::DesiredState;
use super::identity::LocalPods;

#[derive(Default)]
pub struct Waiting {
    /// The sources that were held back lately, each with its Pod's UID if a record has it.
    held: BTreeMap<IpAddr, Option<String>>,
    /// The Pods that were logged, for as long as they run.
    logged: BTreeSet<(IpAddr, String)>,
}

impl Waiting {
    /// Takes the sources of the packets that were dropped lately. Returns how many Pods are new.
    pub fn update(&mut self, dropped: impl Iterator<Item = IpAddr>, pods: &LocalPods) -> u64 {
        let before = std::mem::take(&mut self.held);
        let runs = |(address, uid): &(IpAddr, String)| {
            pods.by_ip.get(address).is_some_and(|pod| pod.uid == *uid)
        };
        self.logged.retain(runs);

        let mut count = 0;
        for address in dropped {
            let uid = pods.by_ip.get(&address).map(|pod| pod.uid.clone());
            let is_new = match &uid {
                // It may have been logged before it was identified.
                Some(uid) => {
                    self.logged.insert((address, uid.clone()))
                        && before.get(&address) != Some(&None)
                }
                None => !before.contains_key(&address),
            };

            if is_new {
                count += 1;
                info!(pod = %address, uid, "held back the outbound connections of a Pod that had no verdict yet");
            }
            self.held.insert(address, uid);
        }
        count
    }

    /// The IPs of the Pods that still wait. A selected one needs the leader's route.
    pub fn list<'a>(
        &'a self,
        pods: &'a LocalPods,
        orders: &'a DesiredState,
    ) -> impl Iterator<Item = IpAddr> {
        let waits = |address: &IpAddr| {
            let pod = pods.by_ip.get(address);
            pod.is_none_or(|pod| !pod.is_open() && !orders.is_named(*address))
        };
        self.held.keys().copied().filter(waits)
    }
}
