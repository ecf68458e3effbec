//! Lost Pods: deleted from the API, but their containers may still be running
//! (`spec/19-lost-pods.md`). `derived::lost` computes when they count as terminated.

use std::net::IpAddr;

use super::Ledger;
use super::rejections::{malformed, unknown};
use crate::attachment::Attach;
use crate::change::{Cause, Event};
use crate::command::{Fence, Kubelet, LosePod};
use crate::holder::PodRef;
use crate::mode::Mode;
use crate::outcome::{Outcome, Rejection};
use crate::row::{CoolingRow, LostPod, LostRow, NodeRow, SetAsideReason};
use crate::{Name, rules};

impl Ledger {
    /// Records a lost Pod on each address that it may still run with: R19.1, R19.3, R19.12 to
    /// R19.14.
    pub(super) fn handle_lost_pod(&mut self, command: &LosePod) -> Result<Outcome, Rejection> {
        if command
            .node
            .as_ref()
            .is_some_and(|node| node.is_empty() || node.len() > 253)
        {
            return Err(malformed(
                "node",
                command.node.as_deref().unwrap_or_default(),
                "1 to 253 bytes",
            ));
        }

        // In mode `antrea`, Antrea's controller releases the addresses of such Pods: R19.12.
        if self.mode() == Mode::Antrea
            || self.is_termination_reported_by_agents(command.node.as_ref())
        {
            return Ok(Outcome::default());
        }

        let LosePod {
            namespace,
            name,
            uid,
            node,
            grace,
        } = command.clone();
        let since = self.now.time;
        let until = since.saturating_add(self.tables().settings().lost_pod_age);

        let mut addresses = self.addresses_of_pod(&namespace, &name, &uid);
        // A bound Pod can hold addresses outside its reservation, too: R16.24, R21.12.
        addresses.extend(self.granted_to_pod(&namespace, &name, &uid));
        addresses.sort_unstable();
        addresses.dedup();
        // The lease fences these: R29.7.
        let floating = self.list_floating_ips_of(&namespace, &name, &uid);
        addresses.retain(|address| !floating.contains(address));

        if rules::keeps_pod_lost_until_own_attach(self.now.rules) {
            // The Pod's own attachment keeps the address, and shows exactly when its use ends:
            // R19.14.
            addresses.retain(|address| {
                self.attachments_of(*address)
                    .all(|(_, row)| row.pod.uid != uid)
            });
        }

        // A Pod that counts as terminated already needs no record: R19.3, R19.6.
        let pod = PodRef {
            namespace,
            name,
            uid,
            container_id: None,
            interface: None,
        };
        let lost = LostPod {
            pod,
            node,
            grace,
            since,
            until,
        };
        if self.derived().lost.termination_time(self.tables(), &lost) > since {
            for address in addresses {
                self.record_lost_pod(address, &lost);
            }
        }
        Ok(Outcome::default())
    }

    /// Whether a Pod without attachments counts as ended: R19.13, R19.14.
    fn is_termination_reported_by_agents(&self, node: Option<&Name>) -> bool {
        if rules::keeps_pod_lost_until_own_attach(self.now.rules) {
            // A Pod whose deletion no leader saw has usually had its CNI DEL, if the agents serve
            // IPAM at all.
            node.is_none() && !self.tables().attachments().is_empty() && self.has_agent(None)
        } else {
            self.has_agent(node)
        }
    }

    /// Adds a lost Pod to the record of an address, unless it is there: R19.2, R19.5.
    fn record_lost_pod(&mut self, address: IpAddr, lost: &LostPod) {
        let mut pods = self
            .tables()
            .lost()
            .get(&address)
            .map_or_default(|row| row.pods.clone());
        if pods.iter().any(|other| other.pod.uid == lost.pod.uid) {
            return;
        }

        pods.push(lost.clone());
        if pods.len() > LostRow::PODS_MAX {
            // The merged Pod must last as long as any of them would, on whichever Node: R19.5,
            // R19.7.
            let grace = pods.iter().map(|pod| pod.grace).max().unwrap_or_default();
            let until = pods.iter().map(|pod| pod.until).max().unwrap_or_default();
            pods = vec![LostPod {
                node: None,
                grace,
                until,
                ..lost.clone()
            }];
        }

        self.emit(Event::PodLost {
            address,
            pod: lost.pod.clone(),
            node: lost.node.clone(),
        });
        self.put(address, LostRow { pods });
    }

    /// Whether a Pod may run with an address, so that it is kept when it is freed: R19.9.
    pub(super) fn may_be_in_use(&self, address: IpAddr) -> bool {
        self.tables().lost().contains_key(&address)
            || self.derived().attached_to(address).next().is_some()
    }

    /// Rejects an address that another, lost Pod may still run with: R19.4.
    pub(super) fn check_no_lost_pod(
        &self,
        attach: &Attach,
        address: IpAddr,
    ) -> Result<(), Rejection> {
        if !rules::waits_for_lost_pods(self.now.rules) {
            return Ok(());
        }

        let row = self.tables().lost().get(&address);
        let mut pods = row.into_iter().flat_map(|row| &row.pods);

        match pods.find(|lost| lost.pod.uid != attach.pod.uid) {
            Some(lost) => Err(Rejection::MayBeInUse {
                address,
                pod: lost.pod.clone(),
                node: lost.node.clone(),
            }),
            None => Ok(()),
        }
    }

    /// The row of an address that is still retained, although no Pod can be running with it.
    pub(super) fn find_unneeded_retention(&self, address: IpAddr) -> Option<CoolingRow> {
        self.tables()
            .cooling()
            .get(&address)
            .filter(|row| row.until.is_none() && !self.may_be_in_use(address))
    }

    /// Forgets the lost Pods of an address, which have all terminated by now: R19.8.
    pub(super) fn expire_lost_pods(&mut self, address: IpAddr) {
        self.now.cause = Cause::Deadline;
        self.remove::<LostRow>(&address);
        self.record_pods_ended(address);
    }

    /// Starts the cool-down of a kept address, if no Pod can be running with it any more: R19.10.
    pub(super) fn record_pods_ended(&mut self, address: IpAddr) {
        let kept = self.find_unneeded_retention(address);

        // The address may have moved to another pool while it was kept, so its present pool
        // decides: R19.11.
        let pool = self.spaces().pool_containing(address).cloned();
        let spec = pool
            .as_ref()
            .and_then(|pool| self.tables().pools().get(pool))
            .map(|row| &row.wanted);
        let cool_down = spec.map_or(0, |spec| spec.cool_down);
        let strict = spec.is_some_and(|spec| spec.strict);
        let since = self.now.time;
        let until = if kept.is_some() && cool_down > 0 {
            Some(since.saturating_add(cool_down))
        } else {
            None
        };

        let stamp = self.emit(Event::PodsEnded {
            address,
            cooling_until: until,
        });
        if let Some(row) = kept {
            match until {
                Some(_) => self.put_cooling(
                    address,
                    CoolingRow {
                        since,
                        until,
                        strict,
                        ..row
                    },
                    SetAsideReason::CoolDown,
                ),
                None => self.clear_cooling(address),
            }
        }
        if let Some(pool) = pool {
            self.stamp_pool_use(&pool, address, stamp);
        }
    }

    /// Records that nothing runs on a Node: R12.15, R12.16.
    pub(super) fn fence_node(&mut self, fence: &Fence) -> Result<Outcome, Rejection> {
        let node = &fence.node;
        let Some(row) = self.tables().nodes().get(node).cloned() else {
            return Err(unknown("Node", node));
        };

        // A ready kubelet shows that the Node is neither powered off nor isolated: R12.16.
        if row.kubelet == Kubelet::Ready {
            return Err(Rejection::NodeReady { node: node.clone() });
        }

        if !row.fenced {
            let stamp = self.emit(Event::Fenced { node: node.clone() });
            self.put(
                node.clone(),
                NodeRow {
                    fenced: true,
                    stamp,
                    ..row
                },
            );
        }

        // The attachments of a Node without an agent end: R21.5, R21.18.
        self.remove_agent(node);
        Ok(Outcome::default())
    }
}
