//! The Egress gateway on a LAN of network namespaces (`tests/lan/hosts`), judged by the packets on that LAN.
//!
//! The cases share one lab. `HOLDFAST_CASES=drain,quorum` runs only those whose names contain one of these words.
//! They assert the order of events, and only print how long anything took.

mod cases;
mod flags;
mod lab;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use lab::Lab;

#[test]
fn traffic_leaves_from_its_address() {
    let Some(mut lab) = Lab::start("egress::traffic_leaves_from_its_address") else { return };
    let wanted = std::env::var("HOLDFAST_CASES").unwrap_or_default();
    let (mut ran, mut failed) = (0, Vec::new());
    for (name, case) in cases::ALL.iter().filter(|(name, _)| wanted.split(',').any(|word| name.contains(word))) {
        ran += 1;
        println!("== {name}");
        let (began, mut healed) = (Instant::now(), false);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            lab.heal();
            healed = true;
            case(&mut lab);
            lab.judge();
        }));
        println!("{name} {} in {:.1?}", if outcome.is_ok() { "passed" } else { "FAILED" }, began.elapsed());
        if outcome.is_err() {
            failed.push(name);
            lab.diagnose(name);
            assert!(healed, "the lab does not heal, so no further case can run; these failed: {failed:#?}");
            lab.reset_nodes();
        }
    }
    assert!(ran > 0, "no case is named like {wanted}");
    assert!(failed.is_empty(), "these failed: {failed:#?}");
}
