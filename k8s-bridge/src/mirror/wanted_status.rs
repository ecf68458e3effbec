//! Computes an object's desired status in mode `standalone`.

use std::net::IpAddr;

use holdfast_gateway_core::OwnerStatuses;
use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_status::{
    IpAddressState, IpPoolStatus, Observed, STATUS_MAX, SpecDiff, compare, cut_to_size,
    egress_status, external_ip_pool_status, ip_pool_status, loses_pods, pool_changed, pool_entries,
    put_duplicate, realised_status, refuse, steered, warn_of_floating_pods, warn_of_pod_range,
};
use holdfast_statemachine::command::PutPool;
use holdfast_statemachine::{Action, Name, PoolId, PoolKind};
use serde::Serialize;
use serde_json::Value;

use crate::events::feedback::Feedback;
use crate::gateway::GatewayStatus;
use crate::ledger::term_ledger::TermLedger;

/// The most held addresses in one read, because a read blocks the apply loop.
const CHUNK: usize = 1_000;
/// How often a pool is read in chunks. If it has changed each time, it is read at once.
const ATTEMPTS: usize = 2;

/// A desired status, before it is completed from the live object.
#[derive(Debug)]
pub struct WantedStatus {
    pub status: Value,
    /// The index of the last entry that changed the rows which the status shows. `None` if there
    /// are no rows.
    pub index: Option<u64>,
    /// The generation that the conditions are about.
    pub observed: Observed,
    /// Whether the list of an IPPool has all held addresses. Otherwise entries come and go with the
    /// Pods.
    pub is_whole: bool,
}

/// `None` if the ledger neither knows nor refuses this object, or for an Egress on which the
/// gateway has not reported.
pub fn wanted_status(
    ledger: &TermLedger,
    feedback: &Feedback,
    gateway: Option<&GatewayStatus>,
    key: &Key,
    live: &Live,
    now: &str,
) -> Option<WantedStatus> {
    let from_rows = match key.kind {
        Kind::IpPool => wanted_ip_pool_status(ledger, key, live).map(|mut wanted| {
            feedback
                .duplicate_ip_message(key)
                .into_iter()
                .for_each(|message| put_duplicate(&mut wanted.status, message, now));
            wanted
        }),
        Kind::ExternalIpPool => wanted_external_ip_pool_status(ledger, key, live),
        Kind::Egress => match gateway {
            None => wanted_egress_status(ledger, key, live, None),
            Some(findings) => {
                let statuses = findings.find_egress_statuses(&key.name)?;
                wanted_egress_status(ledger, key, live, Some(&statuses)).map(|mut wanted| {
                    if let Some(text) = findings.pod_range_warning() {
                        warn_of_pod_range(&mut wanted.status, text, now);
                    }
                    loses_pods(
                        &mut wanted.status,
                        findings.older(&key.name).as_ref(),
                        &live.status,
                        now,
                    );
                    if findings.is_overridden(&key.name) {
                        warn_of_floating_pods(&mut wanted.status, now);
                    }
                    wanted
                })
            }
        },
        _ => None,
    };

    let Some(mut refusal) = feedback.refusal(key) else {
        return from_rows;
    };
    let as_it_is = || WantedStatus {
        status: live.status.clone(),
        index: None,
        observed: Observed::Unchanged,
        is_whole: true,
    };
    let mut wanted = from_rows.unwrap_or_else(as_it_is);
    if wanted.index.is_some() {
        refusal
            .message
            .push_str("; the last accepted spec stays in effect");
    }
    refuse(&mut wanted.status, key.kind, &refusal, now);
    Some(wanted)
}

/// `is_known` says whether the ledger reflects this generation of the object.
fn observed_generation(live: &Live, is_known: bool) -> Observed {
    live.generation
        .filter(|_| is_known)
        .map_or(Observed::Unchanged, Observed::Generation)
}

fn to_json_value(status: &impl Serialize) -> Value {
    serde_json::to_value(status)
        .expect("a status holds only numbers, texts and lists, which are JSON")
}

fn wanted_external_ip_pool_status(
    ledger: &TermLedger,
    key: &Key,
    live: &Live,
) -> Option<WantedStatus> {
    let id = PoolId {
        kind: PoolKind::ExternalIpPool,
        name: key.name.clone(),
    };
    let desired_pool = live.desired_pool();
    let cluster = ledger.cluster();
    let (status, index, is_known) = ledger.read(|ledger| {
        let row = ledger
            .tables()
            .pools()
            .get(&id)
            .filter(|row| row.wanted.uid == live.uid)?;
        let status = external_ip_pool_status(ledger, &id, row, cluster);
        Some((
            status,
            pool_changed(ledger, &id, row).index,
            desired_pool.as_ref() == Some(&row.wanted),
        ))
    })?;
    Some(WantedStatus {
        status: to_json_value(&status),
        index: Some(index),
        observed: observed_generation(live, is_known),
        is_whole: true,
    })
}

fn wanted_ip_pool_status(ledger: &TermLedger, key: &Key, live: &Live) -> Option<WantedStatus> {
    let id = PoolId {
        kind: PoolKind::IpPool,
        name: key.name.clone(),
    };
    let desired_pool = live.desired_pool();
    for attempt in 0..=ATTEMPTS {
        let chunk = if attempt < ATTEMPTS {
            CHUNK
        } else {
            usize::MAX
        };
        match read_ip_pool(ledger, &id, &live.uid, desired_pool.as_ref(), chunk) {
            Read::Whole(read) => {
                let IpPoolRead {
                    mut status,
                    index,
                    is_known,
                } = *read;
                let is_whole = cut_to_size(&mut status, STATUS_MAX);
                let is_whole =
                    is_whole.expect("entries hold only texts and numbers, which are JSON");
                let observed = observed_generation(live, is_known);
                return Some(WantedStatus {
                    status: to_json_value(&status),
                    index: Some(index),
                    observed,
                    is_whole,
                });
            }
            Read::Unknown => return None,
            Read::Changed => {}
        }
    }
    None
}

enum Read {
    Whole(Box<IpPoolRead>),
    /// The ledger does not know the pool.
    Unknown,
    /// The pool changed between two chunks.
    Changed,
}

struct IpPoolRead {
    status: IpPoolStatus,
    index: u64,
    is_known: bool,
}

/// Reads a pool in chunks, between which entries may be applied. All chunks are of one state of the
/// pool.
fn read_ip_pool(
    ledger: &TermLedger,
    id: &PoolId,
    uid: &Name,
    desired_pool: Option<&PutPool>,
    chunk: usize,
) -> Read {
    let mut all: Vec<IpAddressState> = Vec::new();
    let mut first_index = None;
    let cluster = ledger.cluster();
    loop {
        let after: Option<IpAddr> = all.last().map(|entry| entry.ip_address);
        let read = ledger.read(|ledger| {
            let row = ledger
                .tables()
                .pools()
                .get(id)
                .filter(|row| row.wanted.uid == *uid)?;
            let index = pool_changed(ledger, id, row).index;
            let part = pool_entries(ledger, row, after, chunk);
            let whole = (part.len() < chunk).then(|| IpPoolRead {
                status: ip_pool_status(ledger, id, row, cluster, Vec::new()),
                index,
                is_known: desired_pool == Some(&row.wanted),
            });
            Some((index, part, whole))
        });
        let Some((index, mut part, whole)) = read else {
            return Read::Unknown;
        };
        if *first_index.get_or_insert(index) != index {
            return Read::Changed;
        }
        all.append(&mut part);
        if let Some(mut whole) = whole {
            whole.status.ip_addresses = all;
            return Read::Whole(Box::new(whole));
        }
    }
}

fn wanted_egress_status(
    ledger: &TermLedger,
    key: &Key,
    live: &Live,
    statuses: Option<&OwnerStatuses>,
) -> Option<WantedStatus> {
    let cluster = ledger.cluster();
    let term = ledger.term();
    let (row, rest, mut status) = ledger.read(|ledger| {
        let row = ledger
            .tables()
            .egresses()
            .get(&key.name)
            .filter(|row| row.uid == live.uid)?;
        let rest = ledger.tables().egress_rest(&key.name);
        let status = match statuses {
            Some(statuses) => realised_status(ledger, row, statuses, cluster, term),
            None => egress_status(ledger, row, cluster),
        };
        Some((row.clone(), rest, status))
    })?;
    status
        .conditions
        .extend(steered(&rest, statuses.is_some(), row.stamp.at));
    let is_known = match (&live.object, live.desired_action()) {
        (Ok(Object::Egress(egress)), Some(Action::PutEgress { put, .. })) => {
            put.rest == rest && compare(egress, &row) == SpecDiff::UpToDate
        }
        _ => false,
    };
    let observed = observed_generation(live, is_known);
    Some(WantedStatus {
        status: to_json_value(&status),
        index: Some(row.stamp.index),
        observed,
        is_whole: true,
    })
}
