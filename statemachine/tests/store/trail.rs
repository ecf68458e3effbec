//! The audit trail: what the history keeps beyond the change feed.

use std::path::Path;
use std::sync::Arc;

use holdfast_statemachine::command::{PutSettings, RaiseRules, Retention};
use holdfast_statemachine::store::{Gap, Interval, Search, SearchKey, Subject, Tenant};
use holdfast_statemachine::{Action, PoolKind, Store};

use crate::fixture::{
    address, attach, detach, entry, grant, open, position, put_agent, put_egress, put_node,
    put_pool, release, reserve,
};

const ROWS: u64 = 1_000;

/// A store, and the index of its last entry.
struct Log(Arc<Store>, u64);

impl Log {
    fn new(dir: &Path, version: u32, rows: u64) -> Log {
        let mut log = Log(Arc::new(open(dir)), 0);
        let settings = PutSettings {
            history_rows: Some(rows),
            ..PutSettings::default()
        };
        let raise = Action::RaiseRules(RaiseRules { to: version });
        let pool = put_pool(PoolKind::IpPool, 0);
        log.apply(vec![
            raise,
            Action::PutSettings(settings),
            pool,
            put_node(0, true),
            put_agent(),
        ]);
        log
    }

    /// Returns the entry's time.
    fn apply(&mut self, actions: Vec<Action>) -> u64 {
        self.1 += 1;
        let entry = entry(self.1, actions);
        let outcomes = self.0.apply(&entry, &position(self.1)).unwrap().outcomes;
        assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
        entry.proposed_at
    }

    fn all(&self, whose: SearchKey<'_>) -> Vec<Interval> {
        self.0
            .intervals(whose, Search::page(None, usize::MAX))
            .unwrap()
    }

    fn holders_at(&self, last: u8, at: u64) -> Vec<String> {
        let search = Search {
            at: Some(at),
            ..Search::page(None, 100)
        };
        let found = self
            .0
            .intervals(SearchKey::Address(address(last)), search)
            .unwrap()
            .into_iter();
        let holder = |it: Interval| {
            if let Subject::Held { holder, .. } = it.subject {
                Some(holder)
            } else {
                None
            }
        };
        found
            .filter_map(holder)
            .map(|holder| holder.to_string())
            .collect()
    }

    fn cuts(&self, whose: SearchKey<'_>) -> Vec<Tenant> {
        self.0
            .history_coverage(whose)
            .unwrap()
            .cuts
            .into_keys()
            .collect()
    }

    fn restore(&self, file: &Path, now: u64) {
        self.0
            .write_restored(file, b"restored", 1_000_000, now)
            .unwrap();
        self.0.install(file).unwrap();
        self.0.check().unwrap();
    }
}

fn scale(namespace: &str, replicas: u32) -> Action {
    let Action::Reserve(mut reserve) = reserve(0, replicas) else {
        unreachable!()
    };
    reserve.id.namespace = namespace.into();
    reserve.spec.headroom = 0;
    reserve.spec.when_scaled = Retention::Release;
    Action::Reserve(reserve)
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_namespace_pushes_out_only_its_own_records() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::new(&dir.path().join("ledger"), 2, ROWS);
    let held = log.apply(vec![scale("quiet", 3)]);
    log.apply(vec![scale("quiet", 0)]);
    let quiet = SearchKey::Owner("statefulset/quiet/set-0/0");
    let before = log.all(quiet);
    assert_eq!(before.len(), 1);
    for round in 0..80 {
        log.apply(vec![scale("noisy", if round % 2 == 0 { 100 } else { 0 })]);
    }
    log.apply(Vec::new());
    assert!(log.0.history_trimmed() > 5_000);
    let file = dir.path().join("snapshot");
    log.0.begin_snapshot().write_to(&file).unwrap();
    let copy = Log(Arc::new(open(&dir.path().join("copy"))), 0);
    copy.0.install(&file).unwrap();
    drop(log);
    for log in [Log(Arc::new(open(&dir.path().join("ledger"))), 0), copy] {
        log.0.check().unwrap();
        assert_eq!(
            (log.all(quiet), log.cuts(quiet)),
            (before.clone(), Vec::new())
        );
        assert_eq!(
            log.holders_at(2, held),
            ["StatefulSet quiet/set-0 ordinal 0"]
        );
        assert_eq!(
            log.cuts(SearchKey::Address(address(2))),
            [Tenant::Namespace("noisy".into())]
        );
        let noisy = (0..100).flat_map(|ordinal| {
            log.all(SearchKey::Owner(&format!(
                "statefulset/noisy/set-0/{ordinal}"
            )))
        });
        let ends: u64 = noisy
            .map(|it| u64::from(it.from.is_some()) + u64::from(it.to.is_some()))
            .sum();
        assert!((2 * ROWS - 50..=2 * ROWS).contains(&ends), "{ends}");
    }
}

#[test]
fn a_node_does_not_push_out_the_statefulsets_of_its_pods_namespace() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::new(dir.path(), 2, ROWS);
    let held = log.apply(vec![scale("default", 3)]);
    log.apply(vec![scale("default", 0)]);
    let sandbox = |number: u32| {
        let (Action::Attach(mut attach), Action::Detach(mut detach)) = (attach(0), detach(0))
        else {
            unreachable!()
        };
        attach.id.container = format!("container-{number}").into();
        detach.id = attach.id.clone();
        [Action::Attach(attach), Action::Detach(detach)]
    };
    for round in 0..40 {
        log.apply((40 * round..40 * (round + 1)).flat_map(sandbox).collect());
    }
    assert!(!log.cuts(SearchKey::Owner("node/node-0")).is_empty());
    assert_eq!(
        log.holders_at(2, held),
        ["StatefulSet default/set-0 ordinal 0"]
    );
    log.0.check().unwrap();
}

/// The older changes have left the feed of one store, and are in the feed of the other.
#[test]
fn the_trail_returns_the_same_intervals_as_the_feed() {
    let dir = tempfile::tempdir().unwrap();
    let [mut short, mut long] =
        [ROWS, 100 * ROWS].map(|rows| Log::new(&dir.path().join(rows.to_string()), 2, rows));
    for log in [&mut short, &mut long] {
        log.apply(vec![
            put_pool(PoolKind::ExternalIpPool, 0),
            put_node(1, true),
            put_egress(0),
            grant("lasting", 0),
        ]);
        for round in 0..200u8 {
            let owner = format!("owner-{}", round % 7);
            let sandbox = round / 2;
            let sandbox = if round % 2 == 0 {
                attach(sandbox)
            } else {
                detach(sandbox)
            };
            let nodes = [put_node(round % 2, true), put_node(1 - round % 2, false)];
            log.apply(
                [release(&owner), grant(&owner, 0), sandbox]
                    .into_iter()
                    .chain(nodes)
                    .collect(),
            );
        }
    }
    assert!(
        short.0.history_extent().first > 200 && short.0.history_trimmed() == 0,
        "{:?}",
        short.0.meta()
    );
    let owners = [
        "named/lasting",
        "named/owner-3",
        "egress/egress-0",
        "node/node-0",
        "pod/default/web",
    ];
    let addresses = [
        address(2),
        address(3),
        address(4),
        "10.1.0.1".parse().unwrap(),
    ];
    for whose in owners
        .map(SearchKey::Owner)
        .into_iter()
        .chain(addresses.map(SearchKey::Address))
    {
        let mut pages = Vec::new();
        let mut before = None;
        while let [page @ .., last] =
            &short.0.intervals(whose, Search::page(before, 30)).unwrap()[..]
        {
            before = Some(last.from.as_ref().unwrap().revision);
            pages.extend(page.iter().chain([last]).cloned());
        }
        assert!(!pages.is_empty());
        assert_eq!(pages, long.all(whose), "{whose:?}");
    }
}

#[test]
fn a_ledger_with_a_trail_is_copied() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::new(&dir.path().join("ledger"), 2, ROWS);
    log.apply(vec![grant("first", 0), scale("default", 100)]);
    log.restore(&dir.path().join("snapshot"), 0);
    let copied: Vec<_> = log.0.copy_ledger().unwrap().tables().rows().collect();
    assert_eq!(
        copied,
        log.0
            .read(|ledger| ledger.tables().rows().collect::<Vec<_>>())
    );
}

#[test]
fn the_history_survives_restores_until_it_is_old() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::new(&dir.path().join("ledger"), 1, ROWS);
    let first = log.apply(vec![grant("first", 0), grant("lasting", 0)]);
    let released = log.apply(vec![release("first")]);
    let before = log.all(SearchKey::Address(address(2)));
    let after = log.0.history_extent().last();
    log.restore(&dir.path().join("one"), released + 100);
    assert_eq!(log.all(SearchKey::Address(address(2))), before);
    let gap = Gap {
        from: released,
        to: released + 100,
        after,
        resumes: log.0.history_extent().last(),
    };

    let second = log.apply(vec![grant("second", 0), release("lasting")]);
    log.restore(&dir.path().join("two"), second + 100);
    let coverage = log
        .0
        .history_coverage(SearchKey::Address(address(2)))
        .unwrap();
    assert_eq!(
        (coverage.revision, coverage.gaps.len(), coverage.gaps[0]),
        (1, 2, gap)
    );
    let holders = [first - 1, first, released - 1, released, second]
        .map(|at| log.holders_at(2, at).join(","));
    assert_eq!(holders, ["", "first", "first", "", "second"]);
    assert_eq!(
        [released, second].map(|at| log.holders_at(3, at).join(",")),
        ["lasting", ""]
    );

    log.apply(vec![Action::PutSettings(PutSettings {
        history_age: Some(60_000),
        ..PutSettings::default()
    })]);
    log.1 += 1_000;
    log.apply(Vec::new());
    let coverage = log
        .0
        .history_coverage(SearchKey::Address(address(2)))
        .unwrap();
    assert!(
        coverage.revision > 1 && coverage.since > second && coverage.gaps.is_empty(),
        "{coverage:?}"
    );
    assert_eq!(log.all(SearchKey::Address(address(3))), []);
    assert_eq!(
        (log.holders_at(2, second), log.0.history_trimmed()),
        (vec!["second".to_owned()], 0)
    );
    log.0.check().unwrap();
}
