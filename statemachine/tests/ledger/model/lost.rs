//! Pods whose objects are gone and whose containers may still run: `spec/19-lost-pods.md`.

use std::net::IpAddr;

use holdfast_statemachine::adopt::Mode;
use holdfast_statemachine::command::{Fence, Kubelet, LosePod};
use holdfast_statemachine::row::{CoolingRow, Holder, LostPod, LostRow, PodRef, SetAsideReason};
use holdfast_statemachine::{Event, Family, Millis, Name, Outcome, Rejection};

use super::outcome::malformed;
use super::{Model, Verdict};

impl Model {
    /// Records a lost Pod on each address that it may still use: R19.1 to R19.5, R19.12 to R19.14.
    pub(super) fn lose_pod(&mut self, command: &LosePod) -> Verdict {
        if command.node.as_ref().is_some_and(Name::is_empty) {
            return Err(malformed("node"));
        }
        let pod = PodRef {
            namespace: command.namespace.clone(),
            name: command.name.clone(),
            uid: command.uid.clone(),
            container_id: None,
            interface: None,
        };
        let since = self.time();
        let until = since.saturating_add(self.settings().lost_pod_age);
        let lost = LostPod {
            pod,
            node: command.node.clone(),
            grace: command.grace,
            since,
            until,
        };
        let has_agent = match &command.node {
            Some(node) => self.agents.contains_key(node),
            None => self.nodes.keys().all(|node| self.agents.contains_key(node)),
        };
        let is_exempt = has_agent
            && (self.clock.rules < 3 || (command.node.is_none() && !self.attachments.is_empty()));
        if self.mode() == Mode::Antrea || is_exempt || self.end_of(&lost) <= since {
            return Ok(Outcome::default());
        }
        let mut addresses = self.held_by_pod(&command.namespace, &command.name);
        let is_own =
            |holder: &Holder| matches!(holder, Holder::Pod { pod, .. } if pod.uid == command.uid);
        addresses.retain(|address| is_own(&self.grants[address].holder));
        for (id, ordinal) in self.all_bound_where(|bound| bound.pod.uid == command.uid) {
            addresses.extend(
                Family::ALL
                    .into_iter()
                    .filter_map(|family| self.pod_uses(&id, ordinal, family)),
            );
        }
        addresses.retain(|address| !self.grants[address].holder.is_floating());
        if self.clock.rules >= 3 {
            let own = self
                .attachments
                .values()
                .filter(|row| row.pod.uid == command.uid);
            let attached: Vec<IpAddr> = own
                .flat_map(|row| &row.addresses)
                .map(|it| it.address)
                .collect();
            addresses.retain(|address| !attached.contains(address));
        }
        addresses.sort_unstable();
        for address in addresses {
            let mut pods = self
                .lost
                .get(&address)
                .map_or_default(|row| row.pods.clone());
            if pods.iter().any(|other| other.pod.uid == command.uid) {
                continue;
            }
            pods.push(lost.clone());
            if pods.len() > 8 {
                let grace = pods
                    .iter()
                    .map(|pod| pod.grace)
                    .max()
                    .expect("there are some");
                let until = pods
                    .iter()
                    .map(|pod| pod.until)
                    .max()
                    .expect("there are some");
                pods = vec![LostPod {
                    node: None,
                    grace,
                    until,
                    ..lost.clone()
                }];
            }
            self.lost.insert(address, LostRow { pods });
            self.emit(Event::PodLost {
                address,
                pod: lost.pod.clone(),
                node: lost.node.clone(),
            });
        }
        Ok(Outcome::default())
    }

    /// When a lost Pod has ended, as things are now: R19.6, R19.7.
    fn end_of(&self, pod: &LostPod) -> Millis {
        match &pod.node {
            Some(node) => self.end_on(node, pod),
            None => self
                .nodes
                .keys()
                .map(|node| self.end_on(node, pod))
                .max()
                .unwrap_or(0),
        }
    }

    fn end_on(&self, node: &Name, pod: &LostPod) -> Millis {
        let Some(row) = self.nodes.get(node).filter(|row| !row.fenced) else {
            return 0;
        };
        match row.kubelet {
            Kubelet::OutOfService => 0,
            Kubelet::Silent => pod.until,
            Kubelet::Ready => {
                (row.kubelet_since.max(pod.since).saturating_add(pod.grace)).min(pod.until)
            }
        }
    }

    /// When the last lost Pod of an address has ended: R19.8.
    pub(super) fn ends_of_lost_pods(&self) -> impl Iterator<Item = (Millis, IpAddr)> + '_ {
        let end = |row: &LostRow| {
            row.pods
                .iter()
                .map(|pod| self.end_of(pod))
                .max()
                .expect("there is at least one")
        };
        self.lost
            .iter()
            .map(move |(address, row)| (end(row), *address))
    }

    /// Deletes an address's record of lost Pods, which have all terminated: R19.8.
    pub(super) fn end_lost_pods(&mut self, address: IpAddr) {
        self.lost.remove(&address);
        self.pods_ended(address);
    }

    /// Emits `PodsEnded` of an address without lost Pods: R19.10.
    pub(super) fn pods_ended(&mut self, address: IpAddr) {
        let kept = self
            .cooling
            .get(&address)
            .filter(|row| row.until.is_none() && !self.is_attached(address))
            .cloned();
        let mut cooling_until = None;
        if let Some(row) = kept {
            self.uncool(address);
            let pool = self
                .pools
                .values()
                .find(|row| row.ranges.iter().any(|range| range.contains(address)));
            if let Some(wanted) = pool
                .map(|row| row.wanted.clone())
                .filter(|wanted| wanted.cool_down > 0)
            {
                cooling_until = Some(self.time().saturating_add(wanted.cool_down));
                let since = self.time();
                let until = cooling_until;
                let strict = wanted.strict;
                self.cool(
                    address,
                    CoolingRow {
                        since,
                        until,
                        strict,
                        ..row
                    },
                    SetAsideReason::CoolDown,
                );
            }
        }
        self.emit(Event::PodsEnded {
            address,
            cooling_until,
        });
    }

    /// Fences a Node whose kubelet is not ready, and removes its agent: R12.15, R12.16, R21.5.
    pub(super) fn fence(&mut self, fence: &Fence) -> Verdict {
        let node = &fence.node;
        let Some(row) = self.nodes.get_mut(node) else {
            return Err(Rejection::Unknown {
                kind: "Node".into(),
                name: node.clone(),
            });
        };
        if row.kubelet == Kubelet::Ready {
            return Err(Rejection::NodeReady { node: node.clone() });
        }
        if !std::mem::replace(&mut row.fenced, true) {
            self.emit(Event::Fenced { node: node.clone() });
        }
        self.remove_agent(node);
        Ok(Outcome::default())
    }
}
