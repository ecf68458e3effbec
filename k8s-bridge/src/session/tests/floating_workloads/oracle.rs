//! What a user may expect. It reads the Kubernetes objects and what is hosted, never the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_statemachine::{Family, address};
use serde_json::Value;

use super::pod::{Pod, find_condition};
use super::pool::{PoolName, Subnet};
use super::step::{Change, Step};
use super::workload::{App, Workload};
use super::world::World;
use crate::session::tests::returning_owners::manifests::text;

#[derive(Debug)]
pub struct Fault {
    pub promise: &'static str,
    pub evidence: String,
}

macro_rules! ensure {
    ($holds:expr, $promise:literal, $($evidence:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err(Fault { promise: $promise, evidence: format!($($evidence)+) });
        }
    };
}

/// What has been seen of one Pod.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
struct Seen {
    /// The first IP of each family that it was told, or that was hosted for it.
    ips: BTreeMap<Family, IpAddr>,
    /// Its annotation, a second ago.
    told: Vec<IpAddr>,
    /// The IPs that were hosted at the last rest, and have had no reason to stop since.
    undisturbed: Vec<IpAddr>,
    /// Whether it has had a reason to give up its IPs since the last rest.
    may_lose_ips: bool,
    /// Whether it may get any IP until the next rest.
    is_forgotten: bool,
    was_hosted: bool,
    was_gate_true: bool,
}

#[derive(Default)]
pub struct Oracle {
    /// By UID.
    pods: BTreeMap<String, Seen>,
    /// The IPs that the next Pod of a slot must get.
    heritage: BTreeMap<(App, usize), Vec<IpAddr>>,
    /// The steps since the last rest.
    recent: Vec<Step>,
    /// The UIDs of the Pods that have lived under cluster version 5.
    upgraded: BTreeSet<String>,
    has_snapshot: bool,
    /// Whether a ledger that may not know every Pod has taken over since the last rest.
    is_importing: bool,
}

impl Oracle {
    /// Call it after each step.
    pub fn record_step(&mut self, world: &World, step: Step) {
        self.recent.push(step);
        self.has_snapshot |= step == Step::SaveSnapshot;
        self.is_importing |= match step {
            Step::Restore => std::mem::take(&mut self.has_snapshot),
            _ => step == Step::LoseLedger,
        };

        match step {
            Step::Change(
                app,
                Change::NamePools(_) | Change::FixIps(_) | Change::Undo | Change::AnnotatePod(..),
            ) => {
                self.heritage.retain(|(owner, _), _| *owner != app);
            }
            Step::EditPool(..) | Step::Restore | Step::LoseLedger => self.heritage.clear(),
            _ => {}
        }

        for (_, pod) in world.list_pods() {
            let seen = self.pods.entry(pod.uid.clone()).or_default();
            seen.undisturbed.retain(|ip| {
                can_host(world, pod, *ip) && step != Step::RenamePool(Subnet::of(*ip))
            });
        }
    }

    /// Checks what must hold in every second.
    pub fn check_always(&mut self, world: &World) -> Result<(), Fault> {
        // Cluster version 5 promises none of this, but the upgrade must keep what each Pod has.
        if !world.is_upgraded() {
            self.start_over(world);
            return Ok(());
        }

        for (workload, pod) in world.list_pods() {
            let seen = self.pods.entry(pod.uid.clone()).or_default();
            let hosted = world.gateway.list_hosted(pod);
            seen.may_lose_ips |= may_lose_ips(world, workload, pod);
            seen.may_lose_ips |=
                self.is_importing && !seen.ips.values().all(|ip| may_import(world, pod, *ip));

            // Just after an edit, the bridge may know only the previous selector.
            let are_pools_known = !self
                .recent
                .iter()
                .any(|step| matches!(step, Step::EditPool(..)));
            if seen.ips.is_empty() && are_pools_known && !workload.app.is_stateful_set() {
                check_pools_select_node(world, pod)?;
            }

            // Nothing remembers an IP that is lost before cluster version 6 has recorded it.
            let is_unrecorded = self.upgraded.contains(&pod.uid) && !pod.has_first_ips;
            seen.is_forgotten |=
                is_unrecorded && !seen.ips.is_empty() && (seen.may_lose_ips || pod.ips.is_empty());
            if seen.is_forgotten {
                seen.ips = pod.ips.iter().map(|ip| (Family::of(*ip), *ip)).collect();
            } else {
                check_ips_are_for_life(workload, pod, &hosted, seen)?;
            }

            check_ips_are_kept(pod, &hosted, seen)?;
            check_gate_transition(pod, &hosted, seen)?;
        }
        Ok(())
    }

    fn start_over(&mut self, world: &World) {
        for (_, pod) in world.list_pods() {
            self.upgraded.insert(pod.uid.clone());
            let seen = self.pods.entry(pod.uid.clone()).or_default();
            seen.ips
                .extend(pod.ips.iter().map(|ip| (Family::of(*ip), *ip)));
            *seen = Seen {
                ips: std::mem::take(&mut seen.ips),
                told: pod.ips.clone(),
                was_hosted: pod.is_gate_true(),
                ..Seen::default()
            };
        }
    }

    /// Checks what must hold once nothing changes any more.
    pub fn check_at_rest(&mut self, world: &World) -> Result<(), Fault> {
        if !world.is_upgraded() {
            return Ok(());
        }
        self.recent.clear();
        self.is_importing = false;
        check_owners(world)?;

        for (workload, pod) in world.list_pods() {
            let seen = self.pods.entry(pod.uid.clone()).or_default();
            check_hosting(world, pod)?;
            check_gate(world, pod)?;
            if seen
                .ips
                .values()
                .all(|ip| pod.ips.contains(ip) || can_regain(world, pod, *ip))
                && !is_displaced(workload, pod, seen)
            {
                check_pod_is_served(world, workload, pod)?;
            }

            seen.undisturbed = world.gateway.list_hosted(pod);
            seen.may_lose_ips = false;
            seen.is_forgotten = false;
        }

        for workload in world.workloads.values() {
            // The upgrade does not revert what an undo has done to a reservation before.
            let is_upgraded = workload
                .pods
                .iter()
                .any(|pod| self.upgraded.contains(&pod.uid));
            if is_upgraded && notes_previous_ips(&world.read_reservation(workload.app)) {
                continue;
            }

            if workload.app.is_stateful_set() {
                check_reservation(world, workload)?;
            }
            if workload.app.keeps_ips() {
                self.check_heritage(world, workload)?;
            }
        }
        Ok(())
    }

    /// The Pods that only their deletion can help, by their workloads and numbers.
    pub fn list_displaced_pods(&self, world: &World) -> Vec<(App, usize)> {
        let mut displaced = Vec::new();
        for workload in world.workloads.values() {
            for (number, pod) in workload.pods.iter().enumerate() {
                let seen = self.pods.get(&pod.uid);
                if seen.is_some_and(|seen| is_displaced(workload, pod, seen)) {
                    displaced.push((workload.app, number));
                }
            }
        }
        displaced
    }

    fn check_heritage(&mut self, world: &World, workload: &Workload) -> Result<(), Fault> {
        let template = workload.template();
        let is_uniform = workload.pods.iter().all(|pod| is_up_to_date(workload, pod));
        // With several pools of a family, the Node may decide between them.
        let has_choice = list_families(&template.pools).len() < template.pools.len();
        if !is_uniform || has_choice || !are_usable(world, &template.pools) {
            self.heritage.retain(|(app, _), _| *app != workload.app);
            return Ok(());
        }

        for pod in workload
            .pods
            .iter()
            .filter(|pod| is_complete(pod, &pod.ips))
        {
            let previous = self
                .heritage
                .entry((workload.app, pod.slot))
                .or_insert(pod.ips.clone());
            ensure!(
                *previous == pod.ips,
                "a Pod gets the IPs of its predecessor",
                "{} has {:?} instead of {previous:?}",
                pod.name,
                pod.ips
            );
        }
        Ok(())
    }
}

fn check_ips_are_for_life(
    workload: &Workload,
    pod: &Pod,
    hosted: &[IpAddr],
    seen: &mut Seen,
) -> Result<(), Fault> {
    let name = &pod.name;
    for ip in pod.ips.iter().chain(hosted) {
        let family = Family::of(*ip);
        if let Some(first) = seen.ips.insert(family, *ip) {
            ensure!(
                first == *ip,
                "a Pod's IP never changes",
                "{name} had {first}, and has {ip}"
            );
            continue;
        }

        let is_named = pod
            .list_requests()
            .flatten()
            .any(|pool| pool.subnet == Subnet::of(*ip));
        ensure!(
            is_named,
            "a Pod's IP is from a pool that it names",
            "{name} got {ip}"
        );

        if let Some(fixed) = find_fixed_ip(workload, pod)
            && Subnet::of(fixed) == Subnet::of(*ip)
        {
            ensure!(
                fixed == *ip || is_in_swap(workload, pod),
                "a Pod gets the IP that it fixes",
                "{name} got {ip} instead of {fixed}"
            );
        }
    }
    Ok(())
}

fn check_pools_select_node(world: &World, pod: &Pod) -> Result<(), Fault> {
    for ip in &pod.ips {
        let is_selected = pod
            .node
            .is_none_or(|node| world.pool(Subnet::of(*ip)).serves_node(node));
        ensure!(
            is_selected,
            "a direct grant is from a pool that selects the Node",
            "{} got {ip}",
            pod.name
        );
    }
    Ok(())
}

fn check_ips_are_kept(pod: &Pod, hosted: &[IpAddr], seen: &mut Seen) -> Result<(), Fault> {
    let name = &pod.name;
    let told = std::mem::replace(&mut seen.told, pod.ips.clone());
    if seen.may_lose_ips {
        return Ok(());
    }

    for ip in &told {
        ensure!(
            pod.ips.contains(ip),
            "a Pod keeps its IP",
            "{name} has lost {ip}"
        );
    }
    for ip in &seen.undisturbed {
        ensure!(
            hosted.contains(ip),
            "hosting stops only for a reason",
            "{ip} of {name} has stopped"
        );
    }
    Ok(())
}

fn check_gate_transition(pod: &Pod, hosted: &[IpAddr], seen: &mut Seen) -> Result<(), Fault> {
    let name = &pod.name;
    let asks = !pod.template.pools.is_empty() && !pod.previous_pools.contains(&Vec::new());
    seen.was_hosted |= is_complete(pod, hosted);

    if pod.is_gate_true() {
        ensure!(
            seen.was_hosted || !asks,
            "the gate is true only once the IPs are hosted",
            "{name} has only {hosted:?}"
        );
    } else {
        ensure!(
            !seen.was_gate_true || seen.may_lose_ips,
            "the gate stays true",
            "{name} has {}",
            pod.gate
        );
    }
    seen.was_gate_true = pod.is_gate_true() && !pod.ips.is_empty();
    Ok(())
}

fn check_owners(world: &World) -> Result<(), Fault> {
    let mut owners = BTreeMap::new();
    for (_, pod) in world.list_pods().filter(|(_, pod)| !pod.has_ended()) {
        for ip in &pod.ips {
            let first = *owners.entry(*ip).or_insert(&pod.uid);
            ensure!(
                *first == pod.uid,
                "no two Pods have one IP",
                "{first} and {} have {ip}",
                pod.uid
            );
        }
    }

    for (ip, uid) in world.gateway.list_all() {
        let is_told = owners.get(&ip).is_some_and(|owner| uid == owner.as_str());
        ensure!(
            is_told,
            "a hosted IP is in its Pod's annotation",
            "{ip} is hosted for {uid}"
        );
    }
    Ok(())
}

fn check_hosting(world: &World, pod: &Pod) -> Result<(), Fault> {
    let answering = world.gateway.list_answering(pod);
    for ip in &pod.ips {
        // Outside the ranges, it depends on whether the pool has shrunk or is a successor.
        if !world.pool(Subnet::of(*ip)).contains(*ip) {
            continue;
        }
        ensure!(
            answering.contains(ip) == can_host(world, pod, *ip),
            "an IP answers exactly if its pool and its Node allow that",
            "{} has {ip}, and answers on {answering:?}",
            pod.name
        );
    }
    Ok(())
}

fn check_pod_is_served(world: &World, workload: &Workload, pod: &Pod) -> Result<(), Fault> {
    let pools = &pod.template.pools;
    let Some(node) = pod.node.filter(|node| world.nodes[*node].is_alive()) else {
        return Ok(());
    };

    let mut on_node = pools.clone();
    on_node.retain(|name| world.pool(name.subnet).serves_node(node));
    let is_possible = !pools.is_empty()
        && are_usable(world, pools)
        && list_families(&on_node) == list_families(pools)
        && find_fixed_ip(workload, pod)
            .is_none_or(|ip| on_node.iter().any(|name| name.subnet == Subnet::of(ip)));
    let must_wait = list_rivals(workload, pod).any(|rival| {
        let yields = is_abandoned(world, rival) || (pod.has_started && !rival.has_started);
        !rival.ips.is_empty() && (!yields || workload.app.is_stateful_set())
    });

    ensure!(
        is_complete(pod, &pod.ips) || !is_possible || must_wait || is_in_swap(workload, pod),
        "a Pod that can have its IPs gets them",
        "{} has {:?}",
        pod.name,
        pod.ips
    );
    Ok(())
}

fn check_gate(world: &World, pod: &Pod) -> Result<(), Fault> {
    let Pod { name, gate, .. } = pod;
    if !pod.template.has_gate {
        ensure!(
            gate.is_null(),
            "only a Pod that lists the gate gets the condition",
            "{name} has {gate}"
        );
        return Ok(());
    }
    if pod.template.pools.is_empty() || pod.has_ended() {
        return Ok(());
    }

    if pod.is_gate_true() {
        ensure!(
            is_complete(pod, &pod.ips),
            "the gate is true only while the Pod holds its IPs",
            "{name} has {:?}",
            pod.ips
        );
    } else {
        let is_explained = gate["status"] == "False" && !text(gate, "/message").is_empty();
        ensure!(
            !is_working(world, pod),
            "the gate is true once the IPs answer",
            "{name} has {gate}"
        );
        ensure!(
            is_explained,
            "a gate that is not true says why",
            "{name} has {gate}"
        );
    }
    Ok(())
}

fn check_reservation(world: &World, set: &Workload) -> Result<(), Fault> {
    let reservation = world.read_reservation(set.app);
    let hosted = find_condition(&reservation, "Hosted");
    let asks = !set.template().pools.is_empty();

    if hosted["status"] == "True" {
        for pod in set
            .pods
            .iter()
            .filter(|pod| !pod.template.pools.is_empty() && !pod.has_ended())
        {
            ensure!(
                is_complete(pod, &world.gateway.list_answering(pod)),
                "Hosted is true only if every Pod answers",
                "{} does not",
                pod.name
            );
        }
    } else if asks && set.replicas > 0 && set.pods.len() == set.replicas {
        ensure!(
            !set.pods.iter().all(|pod| is_working(world, pod)),
            "Hosted is true if every Pod answers",
            "{:?} has {hosted}",
            set.app
        );
    }

    // During a rollout, the blocks have the IPs of the Pods to come, and the message the others.
    let is_rolled_out = set.pods.iter().all(|pod| is_up_to_date(set, pod))
        && are_usable(world, &set.template().pools);
    for pod in set.pods.iter().filter(|pod| asks && !pod.is_terminating()) {
        let shown = list_reserved_ips(&reservation, pod.slot);
        let is_noted = !is_rolled_out && notes_previous_ips(&reservation);
        ensure!(
            is_noted || pod.ips.iter().all(|ip| shown.contains(ip)),
            "the Reservation shows each Pod's IPs",
            "{} has {:?}, but it shows {shown:?}",
            pod.name,
            pod.ips
        );
    }
    Ok(())
}

/// Checks the end of a history, when nothing is left that could keep a Pod from its IPs.
pub fn check_all_pods_work(world: &World) -> Result<(), Fault> {
    for (workload, pod) in world.list_pods() {
        let has_ips = pod.template.pools.is_empty() || is_working(world, pod);
        ensure!(
            has_ips && pod.is_available() && pod.revision == workload.update_revision,
            "every rollout ends with Pods that answer",
            "{} does not",
            pod.name
        );
    }
    Ok(())
}

pub fn notes_previous_ips(reservation: &Value) -> bool {
    text(find_condition(reservation, "Hosted"), "/message").contains(" keeps ")
}

fn list_reserved_ips(reservation: &Value, ordinal: usize) -> Vec<IpAddr> {
    let find_in_block = |block: &Value| {
        let range = text(block, "/addresses");
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let offset = (ordinal as u64).checked_sub(block["firstOrdinal"].as_u64()?)?;
        let ip = address::offset(first.parse().ok()?, offset.into())?;
        (ip <= last.parse::<IpAddr>().ok()?).then_some(ip)
    };
    let blocks = reservation["status"]["blocks"].as_array();
    blocks
        .into_iter()
        .flatten()
        .filter_map(find_in_block)
        .collect()
}

fn list_families(pools: &[PoolName]) -> BTreeSet<Family> {
    pools.iter().map(|name| name.subnet.family()).collect()
}

fn covers_families(ips: &[IpAddr], pools: &[PoolName]) -> bool {
    list_families(pools).is_subset(&ips.iter().copied().map(Family::of).collect())
}

/// Whether these are all IPs that a Pod asks for, or did before an edit of its annotation.
fn is_complete(pod: &Pod, ips: &[IpAddr]) -> bool {
    pod.list_requests().any(|pools| covers_families(ips, pools))
}

/// Whether all IPs that a Pod has or asks for answer.
fn is_working(world: &World, pod: &Pod) -> bool {
    !pod.ips.is_empty()
        && world.gateway.list_answering(pod) == pod.ips
        && covers_families(&pod.ips, &pod.template.pools)
        && (pod.is_gate_true() || !may_lack_family(world, pod))
}

fn is_up_to_date(workload: &Workload, pod: &Pod) -> bool {
    // A swap or cluster version 5 may have given it something else than it asks for.
    let is_named = |ip: &IpAddr| {
        pod.template
            .pools
            .iter()
            .any(|name| name.subnet == Subnet::of(*ip))
    };
    let has_fixed_ip = find_fixed_ip(workload, pod).is_none_or(|ip| pod.ips.contains(&ip));
    let is_as_asked = pod.ips.is_empty() || (has_fixed_ip && pod.ips.iter().all(is_named));

    is_as_asked
        && pod.template.has_same_request(workload.template())
        && pod.previous_pools.is_empty()
}

/// Whether all these pools exist, have opted in, and certainly have room.
fn are_usable(world: &World, names: &[PoolName]) -> bool {
    names.iter().all(|name| {
        let pool = world.pool(name.subnet);
        pool.name == *name && pool.is_floating() && !pool.is_small()
    })
}

/// Whether a ledger that does not know a Pod would grant it this IP. Tenants can write the
/// annotation, so it proves nothing.
fn may_import(world: &World, pod: &Pod, ip: IpAddr) -> bool {
    let pool = world.pool(Subnet::of(ip));
    let is_named = pod
        .template
        .pools
        .iter()
        .any(|name| name.subnet == pool.name.subnet);
    is_named && pool.is_floating() && pool.contains(ip)
}

/// A Pod that has lost its IP can get no other.
fn can_regain(world: &World, pod: &Pod, ip: IpAddr) -> bool {
    let is_taken = world.list_pods().any(|(_, other)| other.ips.contains(&ip));
    let is_named = pod
        .template
        .pools
        .contains(&world.pool(Subnet::of(ip)).name);
    is_named && can_host(world, pod, ip) && !is_taken
}

/// Whether a Pod has lost an IP that a template fixes for another ordinal. That ordinal gets it,
/// with or without a Pod.
fn is_displaced(set: &Workload, pod: &Pod, seen: &Seen) -> bool {
    let is_lost = |ip: &IpAddr| seen.ips.values().any(|had| had == ip) && !pod.ips.contains(ip);
    let mut fixed = set
        .revisions
        .iter()
        .flat_map(|template| template.fixed.iter().enumerate());
    set.app.is_stateful_set() && fixed.any(|(ordinal, ip)| ordinal != pod.slot && is_lost(ip))
}

/// Whether a Pod is of a template that fixes an IP which another revision fixes for another ordinal.
/// Such a swap ends only when the StatefulSet is scaled to zero.
fn is_in_swap(set: &Workload, pod: &Pod) -> bool {
    let own = &pod.template.fixed;
    let mut others = set.revisions.iter().map(|template| &template.fixed);
    others.any(|other| other != own && other.iter().any(|ip| own.contains(ip)))
}

/// Whether a Pod names a missing pool that gave it no IP. Nobody can know that pool's family.
fn may_lack_family(world: &World, pod: &Pod) -> bool {
    pod.template.pools.iter().any(|name| {
        !world.pool(name.subnet).exists_as(*name)
            && pod.ips.iter().all(|ip| Subnet::of(*ip) != name.subnet)
    })
}

fn can_host(world: &World, pod: &Pod, ip: IpAddr) -> bool {
    pod.node.is_some_and(|node| {
        world.nodes[node].has_agent() && world.pool(Subnet::of(ip)).serves_node(node)
    })
}

fn find_fixed_ip(workload: &Workload, pod: &Pod) -> Option<IpAddr> {
    let position = if workload.app.is_stateful_set() {
        pod.slot
    } else {
        0
    };
    pod.template.fixed.get(position).copied()
}

/// The Pods with the same identity, and those that have or fix the IP that this one has or fixes.
fn list_rivals<'a>(workload: &'a Workload, pod: &'a Pod) -> impl Iterator<Item = &'a Pod> {
    let list_claims = |pod: &Pod| -> BTreeSet<IpAddr> {
        pod.ips
            .iter()
            .copied()
            .chain(find_fixed_ip(workload, pod))
            .collect()
    };
    workload.pods.iter().filter(move |other| {
        let shares_identity = workload.app.keeps_ips() && other.slot == pod.slot;
        other.uid != pod.uid
            && (shares_identity || !list_claims(pod).is_disjoint(&list_claims(other)))
    })
}

fn is_abandoned(world: &World, pod: &Pod) -> bool {
    pod.is_overdue() && pod.node.is_some_and(|node| !world.nodes[node].is_ready())
}

fn may_lose_ips(world: &World, workload: &Workload, pod: &Pod) -> bool {
    let yields = !pod.has_started && list_rivals(workload, pod).any(|rival| rival.has_started);
    pod.has_ended() || is_abandoned(world, pod) || yields
}
