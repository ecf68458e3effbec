//! Turns a `ProposeRequest` into commands. Real runs and dry runs share this.

use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_statemachine::session::is_long_lease_name;
use holdfast_statemachine::{
    Action, Command, Ledger, Name, Outcome, PoolId, PoolKind, Rejection, Source,
};
use tonic::Status;

use super::replica::Replica;
use super::status;
use crate::wire::{Invalid, Wire, Within, answer, parse_command, parse_each};

/// Commands in one request. A log entry holds slightly more.
pub const COMMANDS_MAX: usize = 256;
/// Pending work is polled, because its last entry may change nothing that could be watched.
const WORK_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Infers the pool kind of grants that name none.
pub fn fill_pool_kinds(ledger: &Ledger, request: &mut v1::ExtendedProposeRequest) {
    let commands = request.commands.iter_mut();
    for command in commands.filter_map(|extended| extended.command.as_mut()) {
        if let Some(v1::command::Action::Grant(grant)) = &mut command.action
            && grant.kind.is_empty()
        {
            grant.kind = infer_pool_kind(ledger, &grant.pools).to_message();
        }
    }
}

/// Rejects allocations before the import has begun. Returns for each command whether it declares a
/// new object.
pub fn admit_commands(
    ledger: &Ledger,
    commands: &[Command],
    bridged: bool,
) -> Result<Vec<bool>, Status> {
    if bridged
        && ledger.tables().adoption().is_none()
        && commands
            .iter()
            .any(|command| requires_import(&command.action))
    {
        // Once the import has begun, the ledger itself rejects such commands until it ends.
        return Err(status::refused(
            "the controller is still importing existing allocations from Kubernetes: try again later",
        ));
    }
    let is_new = |object| ledger.recorded(&object).is_none();
    Ok(commands
        .iter()
        .map(|command| answer::declared(&command.action).is_some_and(is_new))
        .collect())
}

/// Waits until no work is left from earlier entries, for at most half the time until the deadline.
///
/// Manifests come in several proposals. If each raced with the work of the one before, their
/// results would depend on timing, and differ from those of their dry run.
pub async fn await_earlier_work(replica: &impl Replica, deadline: Instant) {
    let now = Instant::now();
    let until = now + deadline.saturating_duration_since(now) / 2;
    // Without a leader, the proposal itself fails.
    if replica.read_index(until).await.is_ok() {
        while replica.store().read(Ledger::next_deadline) == Some(0) && Instant::now() < until {
            tokio::time::sleep(WORK_POLL_INTERVAL).await;
        }
    }
}

/// Adds to a refusal that its pool is exhausted only because its ranges are not in effect.
pub fn add_cause(
    ledger: &Ledger,
    outcome: &Result<Outcome, Rejection>,
    mut result: v1::CommandResult,
) -> v1::CommandResult {
    if let Err(Rejection::PoolExhausted { pool, .. }) = outcome
        && let Some(why) = ledger.pool_waiting(pool)
    {
        result.text = format!("{}; its ranges are not in effect: {why}", result.text);
    }
    result
}

pub fn parse_commands(request: v1::ExtendedProposeRequest) -> Result<Vec<Command>, Invalid> {
    let number = request.commands.len();
    if number == 0 || number > COMMANDS_MAX {
        return Err(Invalid::new(
            "commands",
            format!("{number} items"),
            format!("1 to {COMMANDS_MAX} items"),
        ));
    }
    let source = match request.source.as_str() {
        "" => Source::Api,
        _ => Source::from_message(request.source).within("source")?,
    };
    if source == Source::Kubernetes {
        // The bridge proposes inside the process. Accepted from outside, this source would let a
        // client pose as the bridge.
        return Err(Invalid::new("source", source, "api, or manifests:NAME"));
    }
    let actions = parse_each(request.commands, parse_command).within("commands")?;
    reject_reserved_node_names(&actions)?;

    let command = |action| Command {
        source: source.clone(),
        only_in_term: None,
        action,
    };
    Ok(actions.into_iter().map(command).collect())
}

/// The ledger would take another Node's long lease for the session of such a Node. A Node that
/// already has such a name can still be deleted.
fn reject_reserved_node_names(actions: &[Action]) -> Result<(), Invalid> {
    for (index, action) in actions.iter().enumerate() {
        if let Action::PutNode { put, .. } = action
            && is_long_lease_name(&put.name)
        {
            return Err(Invalid::new(
                &format!("commands[{index}].put_node.name"),
                &put.name,
                "a name that does not end in /floating, which is reserved",
            ));
        }
    }
    Ok(())
}

/// `ExternalIpPool` if one of the names is only that of an ExternalIPPool, else `IpPool`.
fn infer_pool_kind(ledger: &Ledger, names: &[String]) -> PoolKind {
    let is = |kind, name: &String| {
        ledger.tables().pools().contains_key(&PoolId {
            kind,
            name: Name::from(name.as_str()),
        })
    };
    let external = |name| is(PoolKind::ExternalIpPool, name) && !is(PoolKind::IpPool, name);
    if names.iter().any(external) {
        PoolKind::ExternalIpPool
    } else {
        PoolKind::IpPool
    }
}

/// Whether an action may allocate an address, or release one of a StatefulSet that is not imported
/// yet.
fn requires_import(action: &Action) -> bool {
    matches!(
        action,
        Action::Reserve(_)
            | Action::Grant(_)
            | Action::Float(_)
            | Action::PutEgress { .. }
            | Action::ReleaseRetained(_)
    )
}
