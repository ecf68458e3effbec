//! Maps Pod IPs to Pods, and Pods to the Egresses that select them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr};

use holdfast_k8s_objects::static_pod;
use holdfast_statemachine::Name;
use holdfast_statemachine::command::Labels;

use super::groups::{GroupId, LabelGroups, Overlaps, Reach};
use super::pod_counts::{PodCounts, SelectedPod};
use super::pod_selection::{PodSelection, explain};
use super::precedence::{ByDestination, Winners};
use super::rules::Rule;
use super::sandboxes::{NodeSandboxes, Sandboxes};

/// The Egress of a Pod that asks for a floating IP, where it has no other. It has no IP, so the
/// traffic is dropped until the Pod's Node hosts the floating one. Users must not be shown it.
pub const FLOATING_PLACEHOLDER: &str = "(floating)";

/// The Pod and the Egresses of one Pod IP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodAddress {
    /// The Pod's Node.
    pub node: Name,
    /// The UID by which the container runtime knows the Pod.
    pub uid: Name,
    /// The Egress for destinations not in `by_destination`. The ledger may lack it, because it is
    /// new or rejected.
    pub egress: Option<Name>,
    /// The destinations that have another Egress, or none.
    pub by_destination: ByDestination,
    /// Whether the Pod was deleted before this leader could read its labels. Then its Egresses are
    /// unknown.
    pub is_orphan: bool,
    /// The Pod's Namespace and name, if the watch has reported the Pod.
    pub name: Option<(Name, Name)>,
    /// As in [`RunningPod::sandbox`].
    pub sandbox: Name,
    /// Whether neither the kubelet nor an attachment says that a running sandbox has this IP.
    pub lacks_sandbox: bool,
}

/// A scheduled Pod that does not use the host network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningPod {
    /// The UID by which the ledger knows it.
    pub uid: Name,
    /// Its Namespace.
    pub namespace: Name,
    /// Its name.
    pub name: Name,
    /// Its Node.
    pub node: Name,
    /// The addresses in its status.
    pub addresses: Vec<IpAddr>,
    /// Whether its kubelet is about to create a sandbox, which may get other addresses.
    pub needs_sandbox: bool,
    /// A text that changes when the kubelet reports another sandbox.
    pub sandbox: Name,
    /// Whether it has a `deletionTimestamp`.
    pub is_terminating: bool,
    /// The creation time, in seconds since the Unix epoch.
    pub created: i64,
}

#[derive(Debug)]
struct Member {
    pod: RunningPod,
    group: GroupId,
    /// Whether it is kept only for its attachments or its sandbox.
    is_deleted: bool,
}

/// An index from Pod IPs to Egresses. Objects may arrive in any order: an address is published once
/// the labels of its Pod and of that Pod's Namespace are known.
#[derive(Debug, Default)]
pub struct Selection {
    groups: LabelGroups,
    /// Keyed by Pod UID.
    members: HashMap<Name, Member>,
    /// The addresses in Pod statuses, with the Pod's UID. A lagging kubelet may report one that
    /// another Pod now has.
    claims: BTreeSet<(IpAddr, Name)>,
    /// The Pod to which an address is attached, and the reverse.
    attached: HashMap<IpAddr, Name>,
    attached_to: BTreeSet<(Name, IpAddr)>,
    sandboxes: Sandboxes,
    /// The UID of each static Pod, by the one that its runtime knows.
    static_uids: HashMap<Name, Name>,
    /// The Node of each attachment whose Pod the first list did not have.
    orphans: HashMap<IpAddr, Name>,
    /// The published addresses as of the last `take_changes`, and the ones that may be out of date.
    named: BTreeMap<IpAddr, PodAddress>,
    dirty: BTreeSet<IpAddr>,
    counts: PodCounts,
    /// The Pods that ask for floating IPs, and whether the ledger can give any.
    floating: BTreeSet<Name>,
    is_floating_enabled: bool,
    /// Those of them that an Egress selects, which are few.
    selected_floating: BTreeSet<Name>,
    /// The workload of each Pod that the controller may need for its start, such as a storage driver.
    critical: HashMap<Name, Name>,
}

impl Selection {
    /// Replaces the rules of an Egress. One that is deleted has none.
    pub fn put_egress(&mut self, name: &Name, rules: Vec<Rule>) {
        self.counts.mark_egress_dirty(name);
        for uid in self.groups.put_egress(name, rules) {
            self.mark_pod_dirty(&uid);
        }
    }

    /// Sets the labels of a Namespace.
    pub fn put_namespace(&mut self, name: Name, labels: Labels) {
        for uid in self.groups.put_namespace(name, labels) {
            self.mark_pod_dirty(&uid);
        }
    }

    /// Removes a Namespace. Its labels still apply to its remaining Pods.
    pub fn delete_namespace(&mut self, name: &Name) {
        self.groups.delete_namespace(name);
    }

    /// Records whether a Pod asks for floating IPs. Call it before [`Selection::put_pod`].
    pub fn set_floating(&mut self, uid: &Name, is_requested: bool) {
        if is_requested {
            self.floating.insert(uid.clone());
        } else {
            self.floating.remove(uid);
        }
    }

    /// Records that a Pod is system-critical. Call it with each [`Selection::put_pod`].
    pub fn set_critical(&mut self, uid: &Name, workload: Name) {
        self.critical.insert(uid.clone(), workload);
        self.groups.mark_reach_changed();
    }

    /// Until this is on, such a request changes nothing.
    pub fn enable_floating(&mut self, is_enabled: bool) {
        if std::mem::replace(&mut self.is_floating_enabled, is_enabled) != is_enabled {
            for uid in self.floating.clone() {
                self.mark_pod_dirty(&uid);
            }
        }
    }

    /// The Egresses that select a Pod whose request is granted. They may repeat.
    pub fn list_egresses_of_floating(&self, is_granted: impl Fn(&RunningPod) -> bool) -> Vec<Name> {
        let selecting = self.selected_floating.iter().filter_map(|uid| {
            let member = self.members.get(uid)?;
            let applied = &self.groups.precedence(&member.group)?.applied;
            is_granted(&member.pod).then(|| applied.iter().cloned())
        });
        selecting.flatten().collect()
    }

    fn is_floating(&self, uid: &Name) -> bool {
        self.is_floating_enabled && self.floating.contains(uid)
    }

    /// Adds or updates a Pod.
    pub fn put_pod(&mut self, mut pod: RunningPod, labels: Labels) {
        pod.addresses.shrink_to_fit();
        let uid = pod.uid.clone();
        self.static_uids
            .extend(static_pod::hash(&uid).map(|hash| (hash.into(), uid.clone())));
        self.remove_claims(&uid);
        self.claims
            .extend(pod.addresses.iter().map(|address| (*address, uid.clone())));
        let group = self
            .groups
            .add_pod(uid.clone(), pod.namespace.clone(), labels);
        if let Some(previous) = self
            .members
            .remove(&uid)
            .filter(|previous| previous.group != group)
        {
            self.groups.remove_pod(&uid, &previous.group);
        }
        self.members.insert(
            uid.clone(),
            Member {
                pod,
                group,
                is_deleted: false,
            },
        );
        self.mark_pod_dirty(&uid);
    }

    /// Removes a deleted or terminated Pod. It may still send traffic, so it keeps the addresses of
    /// its attachments and its sandbox.
    pub fn delete_pod(&mut self, uid: &Name) {
        self.remove_claims(uid);
        self.counts.put(uid, None);
        let running: Vec<IpAddr> = self.list_running_ips(uid).collect();
        let Some(member) = self.members.get_mut(uid) else {
            return;
        };
        member.is_deleted = true;
        self.dirty.extend(&running);

        if running.is_empty() {
            if let Some(hash) = static_pod::hash(uid) {
                self.static_uids.remove(hash);
            }
            self.groups.remove_pod(uid, &member.group);
            self.members.remove(uid);
            self.selected_floating.remove(uid);
            self.floating.remove(uid);
            if self.critical.remove(uid).is_some() {
                self.groups.mark_reach_changed();
            }
        }
    }

    /// Sets or clears the UID of the Pod to which an address is attached.
    pub fn put_attachment(&mut self, address: IpAddr, uid: Option<Name>) {
        if self.attached.get(&address) == uid.as_ref() {
            return;
        }
        self.dirty.insert(address);
        self.orphans.remove(&address);
        if let Some(previous) = self.attached.remove(&address) {
            self.attached_to.remove(&(previous.clone(), address));
            if self
                .members
                .get(&previous)
                .is_some_and(|member| member.is_deleted)
            {
                self.delete_pod(&previous);
            }
            self.update_pod_counts(&previous);
        }
        if let Some(uid) = uid {
            self.attached_to.insert((uid.clone(), address));
            self.update_pod_counts(&uid);
            self.attached.insert(address, uid);
        }
    }

    /// Replaces the sandboxes of a Node.
    pub fn put_sandboxes(&mut self, node: &Name, sandboxes: NodeSandboxes) {
        for (address, runtime_uid) in self.sandboxes.put(node, sandboxes) {
            self.dirty.insert(address);
            let Some(member) = self.find_by_runtime_uid(&runtime_uid) else {
                continue;
            };

            let uid = member.pod.uid.clone();
            if member.is_deleted {
                self.delete_pod(&uid);
            } else {
                self.update_pod_counts(&uid);
            }
        }
    }

    /// Returns the reach of the Egresses, or `None` if it is known to be unchanged since the last
    /// call.
    pub fn take_reach(&mut self) -> Option<Reach> {
        let mut reach = self.groups.take_reach()?;

        let mut is_unselected = BTreeMap::<&Name, bool>::new();
        for (uid, workload) in &self.critical {
            let precedence = self
                .members
                .get(uid)
                .and_then(|it| self.groups.precedence(&it.group));
            *is_unselected.entry(workload).or_insert(reach.has_egresses) &=
                precedence.is_some_and(|it| it.candidates.is_empty());
        }

        let workloads = is_unselected
            .into_iter()
            .filter(|(_, is_unselected)| *is_unselected);
        reach
            .unselected
            .extend(workloads.map(|(workload, _)| workload.clone()));
        reach.unselected.sort_unstable();
        Some(reach)
    }

    /// Marks the attached addresses whose Pods are missing from the complete list. Their containers
    /// may still run.
    pub fn find_orphans(&mut self, node_of: impl Fn(IpAddr) -> Option<Name>) {
        let unknown = self
            .attached
            .iter()
            .filter(|(_, uid)| !self.members.contains_key(*uid));
        self.orphans = unknown
            .filter_map(|(address, _)| Some((*address, node_of(*address)?)))
            .collect();
        self.dirty.extend(self.orphans.keys());
    }

    /// Returns the changes since the last call, by ascending address. `None` marks a removed
    /// address.
    pub fn take_changes(&mut self) -> Vec<(IpAddr, Option<PodAddress>)> {
        let mut changes = Vec::new();
        for address in std::mem::take(&mut self.dirty) {
            let now = self.resolve_address(address);
            let before = match now.clone() {
                Some(now) => self.named.insert(address, now),
                None => self.named.remove(&address),
            };
            if before != now {
                changes.push((address, now));
            }
        }
        changes
    }

    /// A snapshot of all addresses, as of the last [`Selection::take_changes`].
    pub fn whole(&self) -> Vec<(IpAddr, Option<PodAddress>)> {
        self.named
            .iter()
            .map(|(address, pod)| (*address, Some(pod.clone())))
            .collect()
    }

    /// Returns the Nodes that have started or stopped awaiting a selected Pod's first address since
    /// the last call.
    pub fn take_awaited(&mut self) -> Vec<(Name, bool)> {
        self.counts.take_awaiting_changes()
    }

    /// All Nodes that await a selected Pod's address, as of the last [`Selection::take_awaited`].
    pub fn whole_awaited(&self) -> Vec<(Name, bool)> {
        self.counts.awaiting_nodes()
    }

    /// Returns the counts of non-terminated Pods that may have changed since the last call. `None`
    /// marks an Egress without rules.
    pub fn take_selected(&mut self) -> Vec<(Name, Option<u32>)> {
        let counted = |(egress, count): (Name, u32)| {
            let count = self
                .groups
                .rules()
                .contains_egress(&egress)
                .then_some(count);
            (egress, count)
        };
        self.counts
            .take_changed_counts()
            .into_iter()
            .map(counted)
            .collect()
    }

    /// Explains a non-terminated Pod, by a linear scan. `selectorless` are the Egresses that have
    /// no valid selector.
    pub fn explain(
        &self,
        namespace: &Name,
        name: &Name,
        selectorless: &BTreeSet<Name>,
    ) -> Option<PodSelection> {
        let is_named =
            |it: &&Member| !it.is_deleted && it.pod.name == *name && it.pod.namespace == *namespace;
        let Member { pod, group, .. } = self.members.values().find(is_named)?;
        let claimed: BTreeSet<IpAddr> = pod
            .addresses
            .iter()
            .copied()
            .chain(self.list_running_ips(&pod.uid))
            .collect();
        let addresses = claimed
            .into_iter()
            .filter(|address| self.owner_uid(*address) == Some(&pod.uid))
            .collect();
        let (egress, why) = explain(self.groups.rules(), selectorless, self.groups.labels(group));
        Some(PodSelection {
            node: pod.node.clone(),
            addresses,
            egress,
            why,
        })
    }

    /// Returns all overlaps, or `None` if they are known to be unchanged since the last call.
    pub fn take_overlaps(&mut self) -> Option<Overlaps> {
        self.groups.take_overlaps()
    }

    /// The lowest address in the status of any Pod, from `first` on.
    pub fn find_pod_ip_from(&self, first: IpAddr) -> Option<IpAddr> {
        let mut following = self.claims.range((first, Name::default())..);
        following.next().map(|(address, _)| *address)
    }

    /// The Egresses that have rules, and the addresses that are attached.
    pub fn known_egresses_and_addresses(&self) -> (BTreeSet<Name>, BTreeSet<IpAddr>) {
        (
            self.groups.rules().egresses().cloned().collect(),
            self.attached.keys().copied().collect(),
        )
    }

    fn resolve_address(&self, address: IpAddr) -> Option<PodAddress> {
        let uid = self.owner_uid(address)?;
        let Some(Member { pod, group, .. }) = self.members.get(uid) else {
            let node = self.orphans.get(&address)?.clone();
            return Some(PodAddress {
                node,
                uid: share_runtime_uid(uid),
                is_orphan: true,
                ..PodAddress::default()
            });
        };
        let Winners {
            default,
            by_destination,
        } = self.groups.precedence(group)?.winners(address);
        let placeholder = || self.is_floating(uid).then(|| FLOATING_PLACEHOLDER.into());
        let egress = default.clone().or_else(placeholder);
        let by_destination = by_destination.clone();
        let is_reported = !pod.needs_sandbox && pod.addresses.contains(&address);
        Some(PodAddress {
            node: pod.node.clone(),
            uid: share_runtime_uid(uid),
            egress,
            by_destination,
            is_orphan: false,
            name: Some((pod.namespace.clone(), pod.name.clone())),
            sandbox: pod.sandbox.clone(),
            lacks_sandbox: !is_reported && self.attached.get(&address) != Some(uid),
        })
    }

    /// A restored ledger may have an attachment that ended long ago, so an orphan yields to a Pod's
    /// status.
    fn owner_uid(&self, address: IpAddr) -> Option<&Name> {
        match self.attached.get(&address) {
            Some(uid) if self.members.contains_key(uid) || !self.orphans.contains_key(&address) => {
                Some(uid)
            }
            orphan => self.find_reported_owner(address).or(orphan),
        }
    }

    /// A Node's record of a sandbox outranks the statuses of its Pods. Of several Nodes' Pods, it
    /// prefers one that is not deleted or terminating, and then the newest.
    fn find_reported_owner(&self, address: IpAddr) -> Option<&Name> {
        let claims = self
            .claims
            .range((address, Name::default())..)
            .take_while(|(of, _)| *of == address);
        let by_status = claims
            .filter_map(|(_, uid)| self.members.get(uid))
            .filter(|member| self.sandboxes.find_uid(&member.pod.node, address).is_none());

        let by_record = self
            .sandboxes
            .list_holders(address)
            .filter_map(|(node, uid)| {
                self.find_by_runtime_uid(uid)
                    .filter(|member| member.pod.node == *node)
            });
        by_status
            .chain(by_record)
            .max_by_key(
                |Member {
                     pod, is_deleted, ..
                 }| (!is_deleted, !pod.is_terminating, pod.created, &pod.uid),
            )
            .map(|member| &member.pod.uid)
    }

    fn find_by_runtime_uid(&self, uid: &Name) -> Option<&Member> {
        let member = self.members.get(uid);
        member.or_else(|| self.members.get(self.static_uids.get(uid)?))
    }

    /// The addresses of a Pod's attachments and sandboxes. They may repeat.
    fn list_running_ips<'a>(&'a self, uid: &'a Name) -> impl Iterator<Item = IpAddr> + 'a {
        let member = self.members.get(uid).into_iter();
        let recorded = member.flat_map(|it| {
            self.sandboxes
                .list_ips(&it.pod.node, share_runtime_uid(uid))
        });
        self.attachments(uid).chain(recorded)
    }

    fn attachments(&self, uid: &Name) -> impl Iterator<Item = IpAddr> {
        let from = self
            .attached_to
            .range((uid.clone(), IpAddr::V4(Ipv4Addr::UNSPECIFIED))..);
        from.take_while(move |(of, _)| of == uid)
            .map(|(_, address)| *address)
    }

    fn remove_claims(&mut self, uid: &Name) {
        let Some(member) = self.members.get_mut(uid) else {
            return;
        };
        for address in std::mem::take(&mut member.pod.addresses) {
            self.claims.remove(&(address, uid.clone()));
            self.dirty.insert(address);
        }
    }

    fn mark_pod_dirty(&mut self, uid: &Name) {
        let shown = self
            .members
            .get(uid)
            .into_iter()
            .flat_map(|member| &member.pod.addresses);
        let addresses: Vec<IpAddr> = shown.copied().chain(self.list_running_ips(uid)).collect();
        self.dirty.extend(addresses);
        self.update_pod_counts(uid);

        let precedence = self
            .floating
            .get(uid)
            .and_then(|uid| self.groups.precedence(&self.members.get(uid)?.group));
        if precedence.is_some_and(|precedence| !precedence.applied.is_empty()) {
            self.selected_floating.insert(uid.clone());
        } else {
            self.selected_floating.remove(uid);
        }
    }

    fn update_pod_counts(&mut self, uid: &Name) {
        let member = self.members.get(uid).filter(|member| !member.is_deleted);
        let selected = member.and_then(|Member { pod, group, .. }| {
            let egresses = self
                .groups
                .precedence(group)
                .filter(|it| !it.applied.is_empty() || self.is_floating(uid))?
                .applied
                .clone();
            let may_get_address = pod.addresses.is_empty() || pod.needs_sandbox;
            let is_awaited = !pod.is_terminating
                && may_get_address
                && self.list_running_ips(uid).next().is_none();
            Some(SelectedPod {
                egresses,
                awaited_on: is_awaited.then(|| pod.node.clone()),
            })
        });
        self.counts.put(uid, selected);
    }
}

/// The UID by which container runtimes know a Pod. It is a copy only for a static Pod.
fn share_runtime_uid(uid: &Name) -> Name {
    static_pod::hash(uid).map_or_else(|| uid.clone(), Name::from)
}
