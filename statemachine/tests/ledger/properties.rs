//! Property tests over random histories. The ledger and the naive model produce the same outcomes,
//! changes and rows, and the invariants hold. A ledger rebuilt from its log or its rows equals the
//! original, and a preview matches the real run.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_statemachine::adopt::Adopt;
use holdfast_statemachine::change::MoveReason;
use holdfast_statemachine::command::{Grant, Owner, OwnerRef, ReleaseGrant};
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{
    Action, Cause, Change, Command, Entry, Event, Ledger, Outcome, Rejection, Revision,
};
use holdfast_test_size::choose_size;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{TestCaseError, TestRunner};

use crate::invariants;
use crate::machine::Machine;
use crate::model::Model;
use crate::strategy::{Step, command, entries, floating_lifecycle, history, resolved, reuse_last};

/// A rejection without the texts that only the ledger gives.
fn plain(outcome: &Result<Outcome, Rejection>) -> Result<Outcome, Rejection> {
    match outcome {
        Err(Rejection::Malformed { .. }) => Err(crate::model::malformed("")),
        Err(Rejection::Mode { mode, what, .. }) => Err(Rejection::Mode {
            mode: *mode,
            what: what.clone(),
            why: "".into(),
        }),
        other => other.clone(),
    }
}

/// The changes are the same, in the same order: R1.4, R15.1.
fn same_changes(ledger: &[Change], model: &[Change], entry: &Entry) -> Result<(), TestCaseError> {
    for (of_ledger, of_model) in ledger.iter().zip(model) {
        prop_assert_eq!(
            of_ledger,
            of_model,
            "ledger (left) and model (right) differ in a change of {:#?}",
            entry
        );
    }
    let more = ledger.get(model.len()).or(model.get(ledger.len()));
    prop_assert!(
        ledger.len() == model.len(),
        "{} and {} changes, {more:#?} of {entry:#?}",
        ledger.len(),
        model.len()
    );
    Ok(())
}

fn same_rows(
    ledger: &impl Machine,
    model: &impl Machine,
    entry: &Entry,
) -> Result<(), TestCaseError> {
    let ours = ledger.rows();
    let theirs = model.rows();
    for key in ours.keys().chain(theirs.keys()) {
        prop_assert_eq!(
            ours.get(key),
            theirs.get(key),
            "the rows (left, right) of {:?} after {:#?}",
            key,
            entry
        );
    }
    Ok(())
}

fn agree(steps: &[Step]) -> Result<(), TestCaseError> {
    let mut ledger = Ledger::empty();
    let mut model = Model::empty();
    for entry in entries(steps) {
        let before = ledger.rows();
        let entry = resolved(&entry, &before);
        let (of_ledger, changes) = Machine::apply(&mut ledger, &entry);
        let (of_model, expected) = Machine::apply(&mut model, &entry);
        same_changes(&changes, &expected, &entry)?;
        for (of_ledger, of_model) in of_ledger.iter().zip(&of_model) {
            prop_assert_eq!(
                plain(of_ledger),
                plain(of_model),
                "an outcome (left, right) of {:#?}",
                entry
            );
        }
        prop_assert_eq!(of_ledger.len(), of_model.len());
        same_rows(&ledger, &model, &entry)?;
        invariants::hold(&before, &ledger.rows(), &entry, &changes, model.is_spent())?;
        is_sound(&ledger, &entry)?;
        says_when_to_go_on(&ledger, &model, &entry)?;
    }
    Ok(())
}

/// From the raise to cluster version 6 on, a Pod keeps its floating IPs and their epochs for as
/// long as it stays on its Node. Only an adoption may correct them: R29.9, R29.10, R29.15.
fn keep_floating_ips(steps: &[Step]) -> Result<(), TestCaseError> {
    let list = |ledger: &Ledger| -> Vec<_> {
        let all = ledger.list_floating_ips().into_iter();
        all.map(|ip| {
            (
                ip.uid.clone(),
                ip.pod.node.clone(),
                ip.address,
                ip.placed.revision,
            )
        })
        .collect()
    };

    let mut ledger = Ledger::empty();
    for entry in entries(steps) {
        let before = list(&ledger);
        ledger.apply(&entry);

        let tables = ledger.tables();
        if tables.clock().rules < 6 || tables.adoption().is_some_and(|row| !row.complete) {
            continue;
        }
        let after = list(&ledger);
        for ip in before {
            let stays = tables
                .floating()
                .get(&ip.0)
                .is_some_and(|pod| pod.node == ip.1);
            prop_assert!(
                !stays || after.contains(&ip),
                "{ip:?} is not in {after:?} after {entry:#?}"
            );
        }
    }
    Ok(())
}

fn is_sound(ledger: &Ledger, entry: &Entry) -> Result<(), TestCaseError> {
    let found = ledger.check();
    prop_assert!(found.is_empty(), "{:#?} after {:#?}", found, entry);
    Ok(())
}

/// A leader proposes an empty entry by what the ledger says: at once, while anything can go on
/// without a command.
fn says_when_to_go_on(ledger: &Ledger, model: &Model, entry: &Entry) -> Result<(), TestCaseError> {
    let time = ledger.tables().clock().time;
    let at_once = ledger.next_deadline().is_some_and(|next| next <= time);
    if model.could_go_on() {
        prop_assert!(
            at_once,
            "something can go on, and none is told of it after {:#?}",
            entry
        );
    } else if !at_once || !model.is_spent() {
        prop_assert_eq!(
            ledger.next_deadline(),
            model.next_end(),
            "the next deadline after {:#?}",
            entry
        );
    }
    Ok(())
}

/// Ledgers made from the rows at some points go on as the one that never stopped, and so does one
/// that replays the log.
fn comes_back(steps: &[Step], points: &[usize]) -> Result<(), TestCaseError> {
    let entries = entries(steps);
    let points: Vec<usize> = points.iter().map(|point| point % entries.len()).collect();
    let mut ledger = Ledger::empty();
    let mut rebuilt: Vec<Ledger> = Vec::new();
    let mut log = Vec::new();
    for (i, entry) in entries.iter().enumerate() {
        let entry = resolved(entry, &ledger.rows());
        if points.contains(&i) {
            rebuilt.push(ledger.rebuilt());
        }
        let answer = Machine::apply(&mut ledger, &entry);
        is_sound(&ledger, &entry)?;
        for again in &mut rebuilt {
            prop_assert_eq!(
                &Machine::apply(again, &entry),
                &answer,
                "made from its rows, {:#?}",
                entry
            );
            same_rows(again, &ledger, &entry)?;
            is_sound(again, &entry)?;
            // One that spent its budget asks for another entry, whether anything is left or not.
            if ledger.next_deadline() != Some(0) {
                prop_assert_eq!(
                    again.next_deadline(),
                    ledger.next_deadline(),
                    "the deadline after {:#?}",
                    entry
                );
            }
        }
        log.push((entry, answer));
    }
    let mut replayed = Ledger::empty();
    for (entry, answer) in &log {
        prop_assert_eq!(
            &Machine::apply(&mut replayed, entry),
            answer,
            "replaying {:#?}",
            entry
        );
    }
    prop_assert_eq!(replayed.rows(), ledger.rows());
    Ok(())
}

/// A change but for its entry.
type Told = Vec<(Revision, Cause, Event)>;

fn told(changes: &[Change]) -> Told {
    changes
        .iter()
        .map(|change| (change.revision, change.cause.clone(), change.event.clone()))
        .collect()
}

/// Whether the next entry begins with its commands: nothing is left to do, and no deadline is
/// passed.
fn is_at_rest(ledger: &Ledger) -> bool {
    ledger
        .next_deadline()
        .is_none_or(|next| next > ledger.tables().clock().time)
}

/// A preview changes nothing, and predicts what an entry with this command alone changes, or why it
/// is refused.
fn tells_what_happens(
    ledger: &mut Ledger,
    command: &Command,
    index: u64,
) -> Result<(), TestCaseError> {
    let before = ledger.rows();
    let preview = ledger.preview(command);
    prop_assert_eq!(&ledger.rows(), &before, "after a preview of {:#?}", command);
    let found = ledger.check();
    prop_assert!(
        found.is_empty(),
        "{:#?} after a preview of {:#?}",
        found,
        command
    );
    if is_at_rest(ledger) {
        let proposed_at = ledger.tables().clock().time;
        let entry = Entry {
            index,
            term: 1,
            proposed_at,
            commands: vec![command.clone()],
        };
        let (outcomes, changes) = Machine::apply(&mut ledger.clone(), &entry);
        match (preview, plain(&outcomes[0])) {
            (Ok(preview), Ok(_)) => {
                prop_assert_eq!(
                    told(&preview),
                    told(&changes),
                    "the preview (left) of {:#?}",
                    command
                );
            }
            (Err(preview), Err(rejection)) => {
                prop_assert_eq!(
                    plain(&Err(preview)),
                    Err(rejection),
                    "the preview (left) of {:#?}",
                    command
                );
            }
            (preview, outcome) => {
                prop_assert!(false, "{preview:#?}, but {outcome:#?} of {command:#?}");
            }
        }
    }
    Ok(())
}

/// A preview of several commands has their changes, or the first of their rejections.
fn tells_what_an_entry_does(ledger: &mut Ledger, next: &Entry) -> Result<(), TestCaseError> {
    let mut entry = Entry {
        proposed_at: ledger.tables().clock().time,
        ..next.clone()
    };
    for command in &mut entry.commands {
        command.only_in_term = None;
    }

    let before = ledger.rows();
    let preview = ledger.preview_entry(&entry.commands);
    prop_assert_eq!(&ledger.rows(), &before, "after a preview of {:#?}", entry);
    if !is_at_rest(ledger) {
        return Ok(());
    }

    let (outcomes, changes) = Machine::apply(&mut ledger.clone(), &entry);
    let rejection = outcomes.iter().find_map(|outcome| plain(outcome).err());
    match preview {
        Ok(preview) => {
            prop_assert_eq!(rejection, None, "{:#?}", entry);
            prop_assert_eq!(told(&preview), told(&changes), "{:#?}", entry);
        }
        Err(preview) => prop_assert_eq!(plain(&Err(preview)).err(), rejection, "{:#?}", entry),
    }
    Ok(())
}

/// Previews between entries, of a ledger that goes on and of one made from its rows. `from`: the
/// first of every fourth entry behind which commands are asked of.
fn previews_tell_what_happens(
    steps: &[Step],
    questions: &[Command],
    from: usize,
) -> Result<(), TestCaseError> {
    let mut ledger = Ledger::empty();
    let mut never_asked = Ledger::empty();
    let entries = entries(steps);
    for (i, entry) in entries.iter().enumerate() {
        let entry = resolved(entry, &ledger.rows());
        let answer = Machine::apply(&mut ledger, &entry);
        prop_assert_eq!(
            &Machine::apply(&mut never_asked, &entry),
            &answer,
            "after previews, {:#?}",
            entry
        );
        same_rows(&ledger, &never_asked, &entry)?;
        if let (Some(command), Some(Ok(_))) = (entry.commands.last(), answer.0.last())
            && changes_nothing_again(command)
            && is_at_rest(&ledger)
        {
            let again = Command {
                only_in_term: None,
                ..command.clone()
            };
            let repeated = ledger.preview(&again);
            let meets_other_pod = has_namesake_of_other_source(&again, &entries[..=i])
                && matches!(repeated, Err(Rejection::OtherSource { .. }));
            if !meets_other_pod {
                prop_assert_eq!(repeated, Ok(Vec::new()), "it was just done: {:#?}", again);
            }
        }
        if i % 4 != from {
            continue;
        }
        if let Some(next) = entries.get(i + 1) {
            let next = resolved(next, &ledger.rows());
            tells_what_an_entry_does(&mut ledger, &next)?;
        }

        let next = entries
            .get(i + 1)
            .into_iter()
            .flat_map(|entry| &entry.commands);
        let mut rebuilt = ledger.rebuilt();
        for command in entry
            .commands
            .iter()
            .chain(next)
            .flat_map(alike)
            .chain(questions.iter().cloned())
        {
            let command = Command {
                only_in_term: None,
                ..command
            };
            tells_what_happens(&mut ledger, &command, entry.index + 1)?;
            tells_what_happens(&mut rebuilt, &command, entry.index + 1)?;
        }
    }
    Ok(())
}

/// A command, and one that differs from it.
fn alike(command: &Command) -> Vec<Command> {
    let mut other = command.clone();
    match &mut other.action {
        Action::PutPool { put, .. } => put.uid = "other".into(),
        Action::DeletePool(delete) => delete.uid = "other".into(),
        Action::Reserve(reserve) => reserve.uid = "other".into(),
        Action::ReleaseReservation(release) => release.uid = "other".into(),
        Action::PutEgress { put, .. } => put.uid = "other".into(),
        Action::PutNode { put, .. } => put.ready = !put.ready,
        Action::Grant(grant) => grant.pools.truncate(1),
        Action::ReleaseGrant(release) => release.revision = None,
        Action::Attach(attach) => attach.id.interface = "other".into(),
        _ => other.source = holdfast_statemachine::Source::Api,
    }
    vec![command.clone(), other]
}

/// Commands that say what is to be, and so change nothing when they are repeated.
fn changes_nothing_again(command: &Command) -> bool {
    matches!(
        &command.action,
        Action::Grant(_)
            | Action::PutPool { .. }
            | Action::PutNode { .. }
            | Action::Reserve(_)
            | Action::ReleaseReservation(_)
            | Action::PutEgress { .. }
            | Action::ReleaseGrant(ReleaseGrant { revision: None, .. })
            | Action::DeletePool(_)
            | Action::DeleteEgress(_)
            | Action::DeleteNode(_)
            | Action::PutSettings(_)
            | Action::Drain(_)
            | Action::Undrain(_)
            | Action::RaiseRules(_)
            | Action::Fence(_)
            | Action::LosePod(_)
            | Action::PutAgent(_)
            | Action::PutSessions(_)
            | Action::PutWitnesses(_)
            | Action::PutExclusions(_)
            | Action::PutPorts(_)
            | Action::Attach(_)
            | Action::AttachClaim(_)
            | Action::AttachRetained(_)
            | Action::RetainPod(_)
            | Action::Withhold(_)
            | Action::Detach(_)
            | Action::Adopt(Adopt::Begin { .. } | Adopt::End)
    )
}

/// Whether a command releases a Pod under whose name another source has granted to another Pod. Its
/// repetition then finds that Pod, and is refused: R1.12.
fn has_namesake_of_other_source(command: &Command, history: &[Entry]) -> bool {
    let Action::ReleaseGrant(release) = &command.action else {
        return false;
    };

    let earlier = history.iter().flat_map(|entry| &entry.commands);
    let mut of_others = earlier.filter(|other| other.source != command.source);
    of_others.any(|other| match &other.action {
        Action::Grant(Grant {
            owner: Owner::Pod(pod),
            ..
        }) => {
            let name = OwnerRef::Pod(pod.namespace.clone(), pod.name.clone());
            name == release.owner && pod.uid != release.uid
        }
        _ => false,
    })
}

/// The refusals that a history meets, and what it reaches of lost Pods, attachments and sessions.
fn reached(steps: &[Step]) -> BTreeSet<&'static str> {
    let mut ledger = Ledger::empty();
    let mut cases = BTreeSet::new();
    for entry in entries(steps) {
        let (outcomes, changes) = Machine::apply(&mut ledger, &entry);
        cases.extend(
            outcomes
                .iter()
                .filter_map(|outcome| outcome.as_ref().err())
                .map(Rejection::code),
        );
        cases.extend(changes.iter().filter_map(|change| match change.event {
            Event::PodLost { .. } => Some("lost"),
            Event::Placed {
                why: MoveReason::NoAgent,
                ..
            } => Some("failover"),
            Event::Placed {
                why: MoveReason::NodeExcluded,
                ..
            } => Some("excluded"),
            Event::Witnesses { .. } => Some("witnesses"),
            Event::SetAside {
                owner: Holder::Pod { .. },
                strict: true,
                ..
            } => Some("retained"),
            Event::Withheld { .. } => Some("named"),
            Event::Detached { .. } if change.cause == Cause::Deadline => Some("abandoned"),
            _ => None,
        }));
        let tables = ledger.tables();
        for (id, row) in tables.attachments() {
            cases.insert(
                match tables
                    .grants()
                    .get(&row.addresses[0].address)
                    .map(|grant| grant.holder)
                {
                    Some(Holder::Ordinal { .. }) => "reserved",
                    Some(_) => "granted",
                    None => "kept",
                },
            );
            let mut users = ledger.attachments_of(row.addresses[0].address);
            cases.extend(
                users
                    .any(|(_, other)| other.pod.uid != row.pod.uid)
                    .then_some("migrating"),
            );
            let siblings = tables
                .attachments_on(&id.node)
                .filter(|(other, of)| *other != id && of.pod == row.pod);
            cases.extend(siblings.map(|(other, _)| {
                if other.interface == id.interface {
                    "anew"
                } else {
                    "second"
                }
            }));
        }
    }
    cases
}

/// Ledger and model would also agree on histories in which every Attach is refused.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn histories_reach_lost_pods_attachments_and_sessions() {
    let strategy = history(1);
    let mut runner = TestRunner::deterministic();
    let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
    for _ in 0..256 {
        for case in reached(&strategy.new_tree(&mut runner).expect("a history").current()) {
            *counts.entry(case).or_default() += 1;
        }
    }
    let states = [
        "lost",
        "abandoned",
        "reserved",
        "granted",
        "kept",
        "anew",
        "second",
        "failover",
        "excluded",
        "witnesses",
    ];
    for case in states.into_iter().chain([
        "migrating",
        "InUse",
        "Detached",
        "OtherPod",
        "Unreserved",
        "NoAgent",
        "NotYet",
        "retained",
        "named",
    ]) {
        assert!(
            counts.get(case).is_some_and(|count| *count >= 3),
            "too few histories reach {case}: {counts:?}"
        );
    }
}

proptest! {
    // `cargo xtask simulation` tries more.
    #![proptest_config(ProptestConfig {
        cases: choose_size(4, 48),
        // Each property replays all the saved failures of this file, which outnumber the sample.
        failure_persistence: choose_size(None, ProptestConfig::default().failure_persistence),
        ..ProptestConfig::default()
    })]

    #[test]
    fn entries_of_one_command_agree_with_the_model(steps in history(1)) {
        agree(&steps)?;
    }

    #[test]
    fn entries_of_several_commands_agree_with_the_model(steps in history(5)) {
        agree(&steps)?;
    }

    #[test]
    fn floating_ips_agree_with_the_model(steps in floating_lifecycle()) {
        agree(&steps)?;
    }

    #[test]
    fn no_command_changes_the_floating_ip_of_a_pod(steps in floating_lifecycle()) {
        keep_floating_ips(&steps)?;
    }

    #[test]
    fn reuse_last_agrees_with_the_model(steps in reuse_last(2)) {
        agree(&steps)?;
    }

    #[test]
    fn a_ledger_is_rebuilt_from_its_rows_and_its_log(steps in history(3), points in vec(0..100_usize, 1..4)) {
        comes_back(&steps, &points)?;
    }

    #[test]
    fn a_preview_returns_the_changes_of_a_command(
        steps in history(2),
        questions in vec(command(), 0..4),
        from in 0..4_usize,
    ) {
        previews_tell_what_happens(&steps, &questions, from)?;
    }
}
