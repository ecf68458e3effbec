//! Stand-ins for the workload controllers. They hang wherever those of Kubernetes do.

use super::node::NODE_COUNT;
use super::pod::Pod;
use super::workload::{App, Strategy, Workload};

pub fn sync_workload(workload: &mut Workload) {
    match workload.app {
        App::Db | App::Kafka => {
            sync_stateful_set(workload);
            complete_rolling_update(workload);
        }
        App::Web | App::Ldap => {
            scale_replica_sets(workload);
            sync_replica_sets(workload);
        }
        App::Dns | App::Sip => (0..NODE_COUNT).for_each(|node| sync_daemon_set(workload, node)),
        App::Bare if workload.pods.is_empty() => workload.create_pod(0, workload.update_revision),
        App::Bare => {}
    }
}

fn sync_stateful_set(set: &mut Workload) {
    let is_ordered = set.app == App::Db;
    let partition = set.partition();

    for ordinal in 0..set.replicas {
        if set.count_pods(|pod| pod.slot == ordinal) == 0 {
            let revision = if ordinal < partition {
                set.current_revision
            } else {
                set.update_revision
            };
            set.create_pod(ordinal, revision);
        }
        // So not even an undo replaces a Pod that never becomes ready.
        if is_ordered && !set.pods[ordinal].is_available() {
            return;
        }
    }

    for surplus in set.pods[set.replicas..].iter_mut().rev() {
        surplus.delete();
        if is_ordered {
            return;
        }
    }

    if set.strategy == Strategy::OnDelete {
        return;
    }
    for pod in set.pods[..set.replicas].iter_mut().skip(partition).rev() {
        if pod.revision != set.update_revision {
            pod.delete();
        }
        if !pod.is_available() {
            return;
        }
    }
}

fn complete_rolling_update(set: &mut Workload) {
    let done = set.count_pods(|pod| pod.revision == set.update_revision && pod.is_available());
    if set.strategy != Strategy::OnDelete && done == set.replicas && done == set.pods.len() {
        set.current_revision = set.update_revision;
    }
}

fn scale_replica_sets(deployment: &mut Workload) {
    let newest = deployment.update_revision;
    let replicas = deployment.replicas;
    if deployment.strategy == Strategy::Recreate {
        deployment.sizes.fill(0);
        if deployment.count_pods(|pod| pod.revision != newest) == 0 {
            deployment.sizes[newest] = replicas;
        }
        return;
    }

    let surge = usize::from(deployment.strategy == Strategy::Surge);
    let old = deployment.sizes.iter().sum::<usize>() - deployment.sizes[newest];
    let room = (replicas + surge).saturating_sub(old);
    deployment.sizes[newest] = deployment.sizes[newest].max(room).min(replicas);

    // Old replica sets shrink only as far as available new Pods make up for them.
    let count_available =
        |revision| deployment.count_pods(|pod| pod.revision == revision && pod.is_available());
    let needed = (replicas + surge).saturating_sub(1);
    let unhealthy_first = (0..deployment.sizes.len())
        .filter(|revision| *revision != newest && deployment.sizes[*revision] > 0)
        .min_by_key(|revision| count_available(*revision) >= deployment.sizes[*revision]);
    if let Some(revision) = unhealthy_first
        && old + count_available(newest) > needed
    {
        deployment.sizes[revision] -= 1;
    }
}

/// A terminating Pod does not count, so it runs beside its replacement.
fn sync_replica_sets(deployment: &mut Workload) {
    for (revision, size) in deployment.sizes.clone().into_iter().enumerate() {
        for _ in deployment.count_active_pods(revision)..size {
            deployment.create_pod(0, revision);
        }

        let mut active: Vec<_> = deployment
            .pods
            .iter_mut()
            .filter(|pod| pod.revision == revision && !pod.is_terminating())
            .collect();
        active.sort_by_key(|pod| (!pod.is_ready, !pod.has_started));
        active.into_iter().skip(size).for_each(Pod::delete);
    }
}

fn sync_daemon_set(set: &mut Workload, node: usize) {
    let newest = set.update_revision;
    let is_selected = set.template().node.is_none_or(|only| only == node);
    let is_new = |pod: &Pod| pod.slot == node && pod.revision == newest;
    let is_healthy = set.pods.iter().all(Pod::is_available);

    let is_vacant = set.count_pods(|pod| pod.slot == node) == 0;
    let is_down = set.count_pods(|pod| pod.slot == node && pod.is_available()) == 0;
    let may_update = is_healthy || is_down;
    let surges = set.strategy == Strategy::Surge && may_update && set.count_pods(is_new) == 0;
    if is_selected && (is_vacant || surges) {
        set.create_pod(node, newest);
    }

    let ends_old_pods = match set.strategy {
        Strategy::OnDelete => false,
        Strategy::Surge => is_down || set.count_pods(|pod| is_new(pod) && pod.is_available()) > 0,
        _ => may_update || set.count_pods(is_new) > 0,
    };
    for pod in set.pods.iter_mut().filter(|pod| pod.slot == node) {
        if !is_selected || (ends_old_pods && !is_new(pod)) {
            pod.delete();
        }
    }
}
