//! Any bytes as a manifest file. What is read is translated and applied, and the ledger stays
//! sound.

#![no_main]

use holdfast_k8s_manifests::{self as manifests, Strictness};
use holdfast_k8s_translate as translate;
use holdfast_statemachine::command::RaiseRules;
use holdfast_statemachine::{Action, Command, Entry, Ledger, Source, rules};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut stdin = bytes;
    // A lenient reader makes the same checks, and lets more objects through.
    let Ok(read) = manifests::read(&["-".into()], &mut stdin, Strictness::Lenient) else {
        return;
    };
    let Ok(plan) = translate::plan(read.objects(), &Source::Api, None) else {
        return;
    };
    let mut ledger = Ledger::new();
    let action = Action::RaiseRules(RaiseRules { to: rules::NEWEST });
    let raise = Command {
        source: Source::Api,
        only_in_term: None,
        action,
    };
    ledger.apply(&Entry {
        index: 1,
        term: 1,
        proposed_at: 1,
        commands: vec![raise],
    });
    ledger.apply(&Entry {
        index: 2,
        term: 1,
        proposed_at: 1,
        commands: plan.commands,
    });
    let violations = ledger.check();
    assert!(violations.is_empty(), "{violations:#?}");
});
