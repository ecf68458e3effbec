//! Converts command results, pending reasons and address holders to protobuf messages.

use holdfast_api::{escape, v1};
use holdfast_statemachine::command::{ObjectId, Owner, OwnerRef};
use holdfast_statemachine::outcome::{Granted, Move, Note, PoolRoom};
use holdfast_statemachine::owner_kind::ReservationOwner;
use holdfast_statemachine::row::{Holder, PoolId};
use holdfast_statemachine::{Action, Outcome, Rejection, Revision, Waiting};

use super::message::Wire;
use super::words::{count, counted, kind_and_name, run};

/// Converts an address's holder to its message.
pub fn holder(holder: &Holder) -> v1::Holder {
    let of = |kind: &str, name: &str| v1::Holder {
        kind: kind.to_owned(),
        name: name.to_owned(),
        text: holder.to_string(),
        ..v1::Holder::default()
    };
    match holder {
        Holder::Ordinal {
            id,
            ordinal,
            former,
        } => {
            let namespace = Some(id.namespace.to_string());
            match id.owner() {
                ReservationOwner::IpamClaim(claim) => v1::Holder {
                    namespace,
                    ..of("IPAMClaim", claim)
                },
                ReservationOwner::StatefulSet(_)
                | ReservationOwner::Network { .. }
                | ReservationOwner::FloatingIps(_) => v1::Holder {
                    namespace,
                    ordinal: Some(*ordinal),
                    former: *former,
                    ..of("StatefulSet", id.encoded_name())
                },
            }
        }
        Holder::Named { name, uid, source } => v1::Holder {
            uid: Some(uid.to_string()),
            source: Some(source.to_string()),
            ..of("Owner", name)
        },
        Holder::Pod { pod, source } => v1::Holder {
            namespace: Some(pod.namespace.to_string()),
            uid: Some(pod.uid.to_string()),
            source: Some(source.to_string()),
            ..of("Pod", &pod.name)
        },
        Holder::Egress { name } => of("Egress", name),
        Holder::Observed { owner } => of("Observed", owner),
    }
}

fn new_reason(code: &str, text: &impl ToString) -> v1::Reason {
    v1::Reason {
        code: code.to_owned(),
        text: text.to_string(),
        ..v1::Reason::default()
    }
}

fn encode_pool_room(room: &PoolRoom) -> v1::Room {
    v1::Room {
        pool: room.pool.to_string(),
        needed: count(room.needed),
        free: count(room.free),
        largest_free_run: count(room.largest_free_run),
    }
}

/// Converts one reason for waiting to its message.
pub fn waiting(waiting: &Waiting) -> v1::Reason {
    let reason = new_reason(waiting.code(), waiting);
    match waiting {
        Waiting::Exhausted { tried, .. } | Waiting::NoBlock { tried, .. } => v1::Reason {
            tried: tried.iter().map(encode_pool_room).collect(),
            ..reason
        },
        Waiting::AddressHeld { by, .. } | Waiting::RangeStillHeld { by, .. } => v1::Reason {
            holder: Some(holder(by)),
            ..reason
        },
        _ => reason,
    }
}

/// Converts the reasons for a wait, and the revision at which it began, to a message.
pub fn wait(since_revision: Revision, reasons: &[Waiting]) -> v1::Wait {
    let text = reasons
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("; ");
    v1::Wait {
        since_revision,
        text,
        reasons: reasons.iter().map(waiting).collect(),
    }
}

fn encode_rejection(rejection: &Rejection) -> v1::Reason {
    let reason = new_reason(rejection.code(), rejection);
    match rejection {
        Rejection::PoolExhausted {
            pool,
            needed,
            free,
            largest_free_run,
        } => {
            let pool = pool.clone();
            let needed = *needed;
            let free = *free;
            let largest_free_run = *largest_free_run;
            v1::Reason {
                tried: vec![encode_pool_room(&PoolRoom {
                    pool,
                    needed,
                    free,
                    largest_free_run,
                })],
                ..reason
            }
        }
        Rejection::AddressHeld { by, .. } | Rejection::OwnerHolds { owner: by, .. } => v1::Reason {
            holder: Some(holder(by)),
            ..reason
        },
        _ => reason,
    }
}

fn encode_note(action: &Action, note: &Note) -> v1::Reason {
    let is_of_named_owner = matches!(action, Action::ReleaseGrant(release) if matches!(release.owner, OwnerRef::Named(_)));

    match note {
        // A Pod or an Egress of that name may well hold an address.
        Note::NotHeld {
            held_by_uid: None, ..
        } if is_of_named_owner => new_reason(
            "NotHeld",
            &"no named owner of that name exists: nothing changed; the IPs of a Pod, a StatefulSet \
              or an Egress are released by deleting it",
        ),
        Note::NotHeld {
            held_by_uid: None, ..
        } => new_reason("NotHeld", &"it has no address: nothing changed"),
        Note::NotHeld {
            held_by_uid: Some(uid),
            ..
        } => new_reason(
            "NotHeld",
            &format_args!("the owner has a different UID, {uid:?}: nothing changed"),
        ),
        Note::WasCooling { former } => v1::Reason {
            holder: Some(holder(former)),
            ..new_reason(
                "WasCooling",
                &format_args!("{former} had it within the pool's cool-down"),
            )
        },
        Note::WasHeadroom { of } => new_reason(
            "WasHeadroom",
            &format_args!("it was headroom of StatefulSet {of}"),
        ),
        Note::CapacityClamped { asked, used } => new_reason(
            "CapacityClamped",
            &format_args!("capacity {asked} is outside 0 to 255: using {used}"),
        ),
        Note::LeftAlone { objects } => {
            let objects = counted(*objects, "object", "objects");
            new_reason(
                "LeftAlone",
                &format_args!("{objects} changed concurrently: not deleted"),
            )
        }
        Note::Retired { held } => {
            let held = counted(*held, "address is", "addresses are");
            new_reason(
                "Retired",
                &format_args!("{held} still allocated: the pool is retired until they are freed"),
            )
        }
        Note::Conflict(conflict) => new_reason("Conflict", conflict),
        Note::Withheld { address, by, why } => v1::Reason {
            holder: Some(holder(by)),
            ..new_reason("Withheld", &why.kept_by(*address, by))
        },
    }
}

fn encode_granted(it: &Granted) -> v1::Granted {
    v1::Granted {
        pool: it.pool.to_string(),
        first: it.first.to_string(),
        count: it.count,
        ordinal: it.ordinal,
        revision: it.revision,
        text: run(it.first, it.count),
    }
}

fn encode_move(it: &Move) -> v1::Move {
    v1::Move {
        egress: it.egress.to_message(),
        address: it.address.to_message(),
        from: it.from.to_message(),
        to: it.to.to_message(),
    }
}

/// Converts an action's result to its message. `is_new`: the action declares a new object.
pub fn result(
    action: &Action,
    is_new: bool,
    result: &Result<Outcome, Rejection>,
) -> v1::CommandResult {
    let (kind, name) = subject(action);
    let mut message = match result {
        Err(rejection) => v1::CommandResult {
            result: "refused".to_owned(),
            refusal: Some(encode_rejection(rejection)),
            ..v1::CommandResult::default()
        },
        Ok(outcome) => v1::CommandResult {
            result: result_label(action, is_new, outcome).to_owned(),
            changed: outcome.changed,
            revision: outcome.revision,
            waiting: outcome.waiting.iter().map(waiting).collect(),
            granted: outcome.granted.iter().map(encode_granted).collect(),
            moves: outcome.moves.iter().map(encode_move).collect(),
            notes: outcome
                .notes
                .iter()
                .map(|note| encode_note(action, note))
                .collect(),
            ..v1::CommandResult::default()
        },
    };
    message.kind = kind;
    message.name = name;
    message.text = format_result(&message);
    message
}

/// Formats a result: `StatefulSet shop/web created: 10.2.2.100-104`, and a line for each move and
/// each note.
pub fn format_result(result: &v1::CommandResult) -> String {
    // The only kind that is not a Kubernetes kind.
    let kind = if result.kind == "Owner" {
        "owner"
    } else {
        &result.kind
    };
    let mut text = [kind, &result.name, &result.result]
        .iter()
        .filter(|word| !word.is_empty())
        .copied()
        .collect::<Vec<_>>()
        .join(" ");

    let granted = result
        .granted
        .iter()
        .map(|granted| granted.text.as_str())
        .collect::<Vec<_>>()
        .join(", ");
    let reasons = result.refusal.iter().chain(&result.waiting);
    let mut more: Vec<&str> = reasons.map(|reason| reason.text.as_str()).collect();
    more.extend(
        result
            .refusal
            .as_ref()
            .and_then(|refusal| remedy_for(&refusal.code)),
    );
    if !granted.is_empty() {
        more.insert(0, &granted);
    }
    if !more.is_empty() {
        text = format!("{text}: {}", more.join("; "));
    }
    text = escape::line(text);

    for moved in &result.moves {
        let place = |node: &Option<String>| node.clone().unwrap_or_else(|| "no Node".to_owned());
        text = format!(
            "{text}\n  {} {}: {} -> {}",
            moved.egress,
            moved.address,
            place(&moved.from),
            place(&moved.to)
        );
    }

    let level = |note: &v1::Reason| {
        if note.code == "Withheld" {
            "warning"
        } else {
            "note"
        }
    };
    result.notes.iter().fold(text, |text, note| {
        format!("{text}\n  {}: {}", level(note), escape::line(&note.text))
    })
}

/// The remedy for a rejection whose own text has none.
fn remedy_for(code: &str) -> Option<&'static str> {
    (code == "WouldUnplace").then_some(
        "add capacity to other Nodes first (the annotation node.antrea.io/max-egress-ips overrides \
         --default-capacity), or use --force",
    )
}

fn result_label(action: &Action, is_new: bool, outcome: &Outcome) -> &'static str {
    let (done, not_done) = match action {
        Action::Grant(_) => ("granted", "unchanged"),
        Action::ReleaseGrant(_) | Action::ReleaseRetained(_) | Action::ReleaseSetAside(_) => {
            ("released", "kept")
        }
        Action::DeletePool(_)
        | Action::ReleaseReservation(_)
        | Action::DeleteEgress(_)
        | Action::DeleteNode(_)
        | Action::Sweep(_) => ("deleted", "kept"),
        Action::Drain(_) => ("drained", "unchanged"),
        Action::Undrain(_) => ("undrained", "unchanged"),
        Action::Fence(_) => ("fenced", "unchanged"),
        Action::Pin(_) => ("pinned", "unchanged"),
        Action::Unpin(_) => ("unpinned", "unchanged"),
        _ if is_new => ("created", "unchanged"),
        _ => ("changed", "unchanged"),
    };
    match (outcome.waiting.is_empty(), outcome.changed) {
        (false, _) => "waiting",
        (true, true) => done,
        (true, false) => not_done,
    }
}

/// The object that an action declares.
pub fn declared(action: &Action) -> Option<ObjectId> {
    Some(match action {
        Action::PutPool { put, .. } => ObjectId::Pool(put.pool.clone()),
        Action::Reserve(reserve) => ObjectId::Reservation(reserve.id.clone()),
        Action::PutEgress { put, .. } => ObjectId::Egress(put.name.clone()),
        Action::PutNode { put, .. } => ObjectId::Node(put.name.clone()),
        _ => return None,
    })
}

/// The kind and name of the object that an action affects.
pub fn subject(action: &Action) -> (String, String) {
    let of = |kind: &str, name: &str| (kind.to_owned(), name.to_owned());
    let pool = |id: &PoolId| kind_and_name(&ObjectId::Pool(id.clone()));
    match action {
        Action::DeletePool(it) => pool(&it.pool),
        Action::ReleaseReservation(it) => kind_and_name(&ObjectId::Reservation(it.id.clone())),
        Action::ReleaseRetained(it) => of("StatefulSet", &it.id.to_string()),
        Action::Grant(it) => match &it.owner {
            Owner::Named { name, .. } => of("Owner", name),
            Owner::Pod(pod) => of("Pod", &format!("{}/{}", pod.namespace, pod.name)),
        },
        Action::Float(it) => of("Pod", &format!("{}/{}", it.pod.namespace, it.pod.name)),
        Action::ReleaseGrant(it) => match &it.owner {
            OwnerRef::Named(name) => of("Owner", name),
            OwnerRef::Pod(namespace, name) => of("Pod", &format!("{namespace}/{name}")),
        },
        Action::ReleaseSetAside(addresses) => match &addresses[..] {
            [address] => of("Address", &address.to_string()),
            _ => of("", &counted(addresses.len() as u64, "address", "addresses")),
        },
        Action::DeleteEgress(it) => of("Egress", &it.name),
        Action::DeleteNode(it) => of("Node", &it.name),
        Action::Drain(it) => of("Node", &it.node),
        Action::Undrain(it) => of("Node", &it.node),
        Action::Fence(it) => of("Node", &it.node),
        Action::Pin(it) => of("Egress", &it.egress),
        Action::Unpin(it) => of("Egress", &it.egress),
        Action::Rebalance(_) => of("", "placements"),
        Action::PutSettings(_) | Action::PutAllocationOrder(_) => of("", "settings"),
        Action::Sweep(it) => it
            .gone
            .first()
            .map_or_default(|gone| kind_and_name(&gone.object)),
        // Only the bridge and the leader propose the others.
        _ => declared(action).as_ref().map_or_default(kind_and_name),
    }
}
