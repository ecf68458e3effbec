//! What a reservation costs under `reuse-last` beside 100,000 remembered IPs, and beside none.
//!
//! `cargo xtask bench remembered`
//!
//! Both ledgers hold the same IPs. In one, every other block of the pool is remembered, so its free
//! space is as fragmented as it can be. The two take turns, and each figure is a median.

use std::time::{Duration, Instant};

use holdfast_statemachine::command::{
    Contiguity, Labels, PutPool, RaiseRules, RangeSpec, ReleaseReservation, ReservationId, Reserve,
    ReserveSpec, Retention, Selector, Subnet, Tenants,
};
use holdfast_statemachine::row::AllocationOrder;
use holdfast_statemachine::set_aside::RETURN_PERIOD;
use holdfast_statemachine::{Action, Command, Entry, Ledger, PoolId, PoolKind, Row, Source, rules};

const REMEMBERED: u32 = 100_000;
const REPLICAS: u32 = 4;
const SAMPLES: u32 = 2_001;

fn apply(ledger: &mut Ledger, action: Action) -> Duration {
    let commands = vec![Command {
        source: Source::Api,
        only_in_term: None,
        action,
    }];
    let entry = Entry {
        index: 1,
        term: 1,
        proposed_at: 1,
        commands,
    };

    let start = Instant::now();
    let applied = ledger.apply(&entry);
    let took = start.elapsed();

    assert!(
        applied.outcomes[0]
            .as_ref()
            .is_ok_and(|outcome| outcome.changed && outcome.waiting.is_empty())
    );
    took
}

fn name_set(number: u32) -> ReservationId {
    ReservationId::for_stateful_set(format!("team-{}", number % 101), format!("db-{number}"))
}

fn reserve(number: u32, replicas: u32, headroom: u32) -> Action {
    let spec = ReserveSpec {
        start: 0,
        replicas,
        pools: vec!["pods".into()],
        fixed: Vec::new(),
        headroom,
        contiguity: Contiguity::Preferred,
        when_scaled: Retention::Retain,
        when_deleted: Retention::Release,
        rolled_out: true,
        namespace_labels: Labels::new(),
    };
    Action::Reserve(Reserve {
        id: name_set(number),
        uid: "u".into(),
        spec,
    })
}

fn build_ledger() -> Ledger {
    let mut ledger = Ledger::new();
    let pool = PutPool {
        pool: PoolId {
            kind: PoolKind::IpPool,
            name: "pods".into(),
        },
        uid: "u".into(),
        ranges: vec![RangeSpec::Cidr("10.0.0.0/12".into())],
        subnet: Some(Subnet {
            gateway: "10.0.0.1".into(),
            prefix_length: 12,
            vlan: None,
        }),
        node_selector: Selector::default(),
        cool_down: 0,
        strict: false,
        tenants: Tenants::default(),
    };
    apply(
        &mut ledger,
        Action::RaiseRules(RaiseRules { to: rules::NEWEST }),
    );
    apply(
        &mut ledger,
        Action::PutAllocationOrder(AllocationOrder::ReuseLast),
    );
    apply(&mut ledger, Action::from(pool));

    let sets = 0..2 * REMEMBERED / REPLICAS;
    for number in sets.clone() {
        apply(&mut ledger, reserve(number, REPLICAS, 0));
    }
    for number in sets.step_by(2) {
        apply(
            &mut ledger,
            Action::ReleaseReservation(ReleaseReservation {
                id: name_set(number),
                uid: "u".into(),
            }),
        );
    }

    assert_eq!(count_remembered(&ledger), REMEMBERED as usize);
    ledger
}

fn count_remembered(ledger: &Ledger) -> usize {
    let rows = ledger.tables().rows();
    rows.filter(|(_, row)| matches!(row, Row::Remembered(_)))
        .count()
}

fn main() {
    let mut ledgers = [build_ledger(), build_ledger()];
    let week_later = Entry {
        index: 1,
        term: 1,
        proposed_at: RETURN_PERIOD + 1,
        commands: Vec::new(),
    };
    while ledgers[1].next_deadline().is_some() {
        ledgers[1].apply(&week_later);
    }
    ledgers[1] = Ledger::from_rows(ledgers[1].tables().rows()).expect("the rows of a ledger");
    assert_eq!(count_remembered(&ledgers[1]), 0);

    let mut number = REMEMBERED;
    for (replicas, headroom) in [(1, 0), (3, 5), (64, 0)] {
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..SAMPLES {
            number += 1;
            for (ledger, times) in ledgers.iter_mut().zip(&mut times) {
                times.push(apply(ledger, reserve(number, replicas, headroom)));
            }
        }

        let [beside_many, beside_none] = times.map(|mut times| {
            times.sort_unstable();
            times[times.len() / 2]
        });
        let ratio = beside_many.div_duration_f64(beside_none);
        println!(
            "{replicas} replicas, headroom {headroom}: {ratio:.2} ({beside_many:.1?} and {beside_none:.1?})"
        );
    }
}
