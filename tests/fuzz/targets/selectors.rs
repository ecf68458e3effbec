//! Any text as a label selector. One that is read can be written and read again.

#![no_main]

use holdfast_statemachine::command::Selector;

libfuzzer_sys::fuzz_target!(|text: &str| {
    let Ok(selector) = text.parse::<Selector>() else {
        return;
    };
    let written = selector.to_string();
    let again: Selector = written.parse().expect("what is written can be read");
    // `a in (b)` is written as `a=b`, which may come first the next time.
    let terms =
        |selector: &Selector| selector.match_labels.len() + selector.match_expressions.len();
    assert!(
        terms(&again) <= terms(&selector) && (terms(&again) == 0) == (terms(&selector) == 0),
        "{written}"
    );
});
