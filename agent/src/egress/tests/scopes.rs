//! Tests of what an error closes, and what it leaves open.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::fixture::{Node, ip};
use crate::egress::closed_scopes::{ClosedScopes, Digests};
use crate::egress::faults::Scope;
use crate::egress::plan::Verdict;

fn name_scope(number: u8) -> Scope {
    Scope::Ip([10, 88, 200, number].into())
}

/// Takes the tables unless they have one of the `refused` scopes.
#[derive(Default)]
struct Kernel {
    refused: BTreeSet<Scope>,
    /// The open scopes of each transaction that it has taken.
    commits: Vec<BTreeSet<Scope>>,
    attempts: usize,
}

impl Kernel {
    fn run_pass(&mut self, scopes: &mut ClosedScopes, wanted: &Digests, now: Instant) {
        self.commits.clear();
        self.attempts = 0;
        scopes.retain(|scope| wanted.contains_key(&scope));

        let write = |closed: &BTreeSet<Scope>| {
            self.attempts += 1;
            let open = &wanted.keys().copied().collect::<BTreeSet<_>>() - closed;
            if let Some(scope) = open.intersection(&self.refused).next() {
                return Err(io::Error::other(format!("{scope:?}")));
            }
            self.commits.push(open);
            Ok(())
        };
        scopes
            .write_scopes(wanted, now, write)
            .expect("it takes the tables with all closed");
    }
}

#[test]
fn exactly_the_refused_scopes_close_and_no_unchanged_one_is_interrupted() {
    for seed in 0..200 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut scopes = ClosedScopes::new([].into_iter());
        let mut kernel = Kernel::default();
        let mut wanted = Digests::new();
        let mut now = Instant::now();
        let mut has_recovered = BTreeSet::new();

        for digest in 1..30 {
            let was_refused = kernel.refused.clone();
            let mut steady = kernel.commits.last().cloned().unwrap_or_default();
            for _ in 0..random.random_range(0..4) {
                let scope = name_scope(random.random_range(0..8));
                steady.remove(&scope);
                kernel.refused.remove(&scope);
                match random.random_range(0..4) {
                    0 => drop(wanted.remove(&scope)),
                    1 => drop((wanted.insert(scope, digest), kernel.refused.insert(scope))),
                    _ => drop(wanted.insert(scope, digest)),
                }
            }

            // A scope that soon fails again stays closed for longer, which has its own test.
            let is_relapse = |scope: &Scope| has_recovered.contains(scope);
            if kernel.refused.iter().any(is_relapse) {
                now += Duration::from_secs(30);
            }
            has_recovered = &(&has_recovered | &was_refused) - &kernel.refused;

            now += Duration::from_secs(random.random_range(0..7));
            kernel.run_pass(&mut scopes, &wanted, now);

            let closed: BTreeSet<Scope> = scopes.list().map(|(scope, _)| scope).collect();
            assert_eq!(closed, kernel.refused, "seed {seed}");
            assert!(
                scopes
                    .list()
                    .all(|(scope, why)| why == format!("{scope:?}"))
            );
            let open = kernel.commits.last().expect("one has passed");
            assert_eq!(open.len() + closed.len(), wanted.len(), "seed {seed}");
            assert!(
                kernel.commits.iter().all(|open| steady.is_subset(open)),
                "seed {seed}: {steady:?} are not in all of {:?}",
                kernel.commits
            );
        }
    }
}

#[test]
fn a_restart_with_a_refused_scope_interrupts_no_other() {
    let wanted: Digests = (0..8).map(|number| (name_scope(number), 1)).collect();
    for culprit in (0..8).map(name_scope) {
        let mut scopes = ClosedScopes::new((0..3).map(name_scope));
        let mut kernel = Kernel {
            refused: [culprit].into(),
            ..Kernel::default()
        };

        kernel.run_pass(&mut scopes, &wanted, Instant::now());
        let sizes: Vec<_> = kernel.commits.iter().map(BTreeSet::len).collect();
        assert_eq!(sizes, [7], "{culprit:?}");
    }
}

#[test]
fn a_closed_scope_is_tried_again_every_few_seconds_and_opens_by_itself() {
    let [good, bad] = [1, 2].map(name_scope);
    let wanted = Digests::from([(good, 1), (bad, 1)]);
    let start = Instant::now();
    let mut scopes = ClosedScopes::new([good].into_iter());
    let mut kernel = Kernel::default();

    kernel.refused.insert(bad);
    kernel.run_pass(&mut scopes, &wanted, start);
    assert_eq!(kernel.commits, [[good].into()], "the inherited one stays");

    kernel.refused.clear();
    kernel.run_pass(&mut scopes, &wanted, start + Duration::from_secs(4));
    assert_eq!((kernel.attempts, scopes.list().count()), (1, 1));
    kernel.run_pass(&mut scopes, &wanted, start + Duration::from_secs(5));
    assert_eq!(scopes.list().count(), 0);
}

#[test]
fn a_scope_that_fits_only_while_it_is_closed_opens_ever_more_rarely() {
    let scope = name_scope(1);
    let start = Instant::now();
    let mut scopes = ClosedScopes::new([].into_iter());
    let mut kernel = Kernel::default();

    let mut openings = Vec::new();
    for second in 0..1_000 {
        // Its Pods use it only while it is open.
        let has_pods = scopes.list().count() == 0;
        kernel.refused = has_pods.then_some(scope).into_iter().collect();
        let wanted = Digests::from([(scope, has_pods.into())]);

        kernel.run_pass(&mut scopes, &wanted, start + Duration::from_secs(second));
        if scopes.list().count() == 0 {
            openings.push(second);
        }
    }
    assert_eq!(openings, [1, 12, 33, 74, 155, 316, 617, 918]);

    // The IP moves to another Node, and this one's Pods still use it.
    scopes.retain_relapses(|_| false);
    let wanted = Digests::from([(scope, 2)]);
    kernel.run_pass(&mut scopes, &wanted, start + Duration::from_secs(1_000));
    assert_eq!(scopes.list().count(), 0);
}

#[test]
fn only_an_error_with_every_scope_closed_is_returned() {
    let wanted = Digests::from([(Scope::Tunnel, 1), (name_scope(1), 1)]);
    let mut scopes = ClosedScopes::new([Scope::Tunnel].into_iter());

    let write = |closed: &BTreeSet<Scope>| Err(io::Error::other(closed.len().to_string()));
    let error = scopes.write_scopes(&wanted, Instant::now(), write);
    assert_eq!(error.expect_err("nothing passes").to_string(), "2");
    assert_eq!(scopes.list().count(), 0);
}

#[test]
fn a_closed_ip_drops_the_packets_of_its_own_pods_only() {
    let [hosted, remote, other] = ["10.88.200.1", "10.88.200.2", "10.88.200.3"];
    let mut node = Node::routed();
    node.host(hosted, 1);
    node.pod("10.244.1.1", "here", Some((hosted, "here")));
    node.pod("10.244.1.2", "here", Some((remote, "there")));
    node.pod("10.244.1.3", "here", Some((other, "there")));
    node.pod("10.244.1.4", "here", None);
    node.pod("10.244.2.1", "there", Some((hosted, "here")));

    let mut plan = node.plan();
    let scopes = [hosted, remote, other].map(|address| Scope::Ip(ip(address)));
    assert!(plan.digest_scopes().keys().skip(1).eq(&scopes));
    plan.close_scopes(&scopes[..2].iter().copied().collect());

    let verdicts: Vec<Verdict> = plan
        .pods
        .values()
        .flat_map(|pod| pod.paths.values().map(|path| path.verdict))
        .collect();
    let expected = [
        Verdict::Drop,
        Verdict::Drop,
        Verdict::Tunnel,
        Verdict::Bypass,
        Verdict::Drop,
    ];
    assert_eq!(verdicts, expected);
    assert!(plan.digest_scopes().keys().eq(&[Scope::Tunnel, scopes[2]]));
}
