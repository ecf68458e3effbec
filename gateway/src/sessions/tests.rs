//! Checks of the fence that a random history needs too many coincidences to reach.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_gateway_core::{HostingState, IpOwner};
use holdfast_statemachine::session::{Liveness, Session, SessionState};
use holdfast_statemachine::witness::{Witness, WitnessSet, Witnesses};

use super::Sessions;
use crate::lease::{Agent, Identity};
use crate::metrics::Metrics;
use crate::options::{GatewayOptions, with_margin};
use crate::placements::{Host, Item, Place, Placements};
use crate::watchlist::Watchlist;
use crate::witnesses::WitnessSets;

const LEASE: Duration = Duration::from_secs(3);
const CLUSTER: u64 = 1;
const OPTIONS: GatewayOptions = GatewayOptions {
    liveness: Liveness::Session,
    lease: LEASE,
    restart_lease: Duration::from_mins(1),
    election: Duration::from_secs(1),
    vanish_share: 100,
};

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn active() -> Session {
    Session {
        boot: "boot".into(),
        lease: 3_000,
        state: SessionState::Active,
    }
}

fn identity() -> Identity {
    Identity {
        machine: "machine".into(),
        boot: "boot".into(),
    }
}

fn witness_set(generation: u64, members: &[&str]) -> WitnessSet {
    let member = |node: &&str| Witness {
        node: (*node).into(),
        node_uid: "".into(),
        machine: "machine".into(),
        boot: "boot".into(),
    };
    WitnessSet {
        generation,
        lease: 3_000,
        key: [1; 32],
        members: members.iter().map(member).collect(),
    }
}

fn witnesses(sets: Vec<WitnessSet>, now: Instant) -> WitnessSets {
    WitnessSets::new(
        CLUSTER,
        Some(&Witnesses {
            cluster: CLUSTER,
            sets,
        }),
        now,
    )
}

/// The Nodes a, b and c, of which b has a placement.
fn placements() -> Placements {
    let address = [192, 0, 2, 1].into();
    let assignment = v1::Assignment {
        address: "192.0.2.1".to_owned(),
        epoch: 7,
        ..Default::default()
    };
    let item = Item {
        owner: IpOwner::Egress("e".into()),
        address,
        pool: Some("p".into()),
        place: Place::On("b".into()),
        assignment,
        at: 0,
    };
    let nodes = ["a", "b", "c"]
        .map(|node| (node.into(), Host::default()))
        .into();
    Placements {
        addresses: vec![item],
        nodes,
        ..Placements::default()
    }
}

/// A new leader of a large cluster, whose ledger has sessions of a and b.
fn new_leader(sets: Vec<WitnessSet>, now: Instant) -> Sessions {
    let recorded = ["a", "b"].map(|node| (node.into(), active()));
    let mut sessions = Sessions::new(
        OPTIONS,
        recorded,
        witnesses(sets, now),
        Watchlist::new(0),
        Metrics::default(),
        now,
    );
    sessions.update_watchlist(&placements(), &[], now);
    sessions
}

fn report(sessions: &mut Sessions, node: &str, now: Instant) {
    sessions
        .open_stream(&node.into(), identity(), true, now)
        .expect("it is the recorded boot");
    sessions.handle_report(
        &node.into(),
        v1::NodeReport {
            lease: 1,
            ..Default::default()
        },
        &v1::ReportExtension::default(),
        None,
        now,
    );
}

#[test]
fn the_margin_covers_slow_timers_for_every_lease() {
    for millis in (1_000..=600_000).step_by(500) {
        let lease = Duration::from_millis(millis);
        let promised = (lease / 25).max((lease / 6).min(Duration::from_millis(500)));
        assert!(with_margin(lease) >= lease + promised, "{lease:?}");
    }
}

#[test]
fn a_renewal_counts_even_if_its_heartbeat_was_ignored() {
    let start = Instant::now();
    let mut agent = Agent::new(Some(active()), start);

    agent.record_renewal(false, LEASE, start + seconds(2));

    assert!(agent.lost_at >= start + seconds(2) + with_margin(LEASE));
}

#[test]
fn a_new_leader_waits_for_the_grants_of_the_previous_one() {
    let start = Instant::now();
    let lost_at = new_leader(Vec::new(), start).agents["a"].lost_at;

    assert!(lost_at >= start + OPTIONS.election + with_margin(LEASE));
}

#[test]
fn no_ip_is_assigned_while_a_possible_holder_has_not_reported() {
    let now = Instant::now();
    let mut sessions = new_leader(Vec::new(), now);

    report(&mut sessions, "b", now);
    assert!(matches!(
        sessions.assign_ips(&placements(), now)[..],
        [HostingState::Waiting(..)]
    ));

    report(&mut sessions, "a", now);
    assert_eq!(
        sessions.assign_ips(&placements(), now),
        [HostingState::Configuring("b".into())]
    );
}

#[test]
fn an_unwatched_node_may_hold_any_ip_until_the_witnesses_have_cleared_it() {
    let start = Instant::now();
    for (sets, may_hold) in [
        (Vec::new(), Some(BTreeSet::new())),
        (vec![witness_set(1, &["b", "c"])], None),
    ] {
        let mut sessions = new_leader(sets, start);

        sessions.expire_sessions(&placements(), start + seconds(10));

        assert_eq!(sessions.agents["a"].may_hold, may_hold);
    }
}

#[test]
fn a_lease_is_cleared_only_by_members_that_intersect_every_majority() {
    let start = Instant::now();
    for (members, needed) in [(2, 1), (3, 2), (4, 2), (5, 3)] {
        let names = &["a", "b", "c", "d", "e"][..members];
        for quiet in [needed - 1, needed] {
            let mut sets = witnesses(vec![witness_set(1, names)], start);
            let placements = Placements {
                nodes: names
                    .iter()
                    .map(|node| ((*node).into(), Host::default()))
                    .collect(),
                ..Placements::default()
            };
            let report = |received| v1::WitnessReport {
                received,
                ..Default::default()
            };
            for node in &names[..quiet] {
                sets.handle_report(&(*node).into(), &identity(), report(0), start);
            }
            let answer_roll_call = |sets: &mut WitnessSets, number, now| {
                sets.update_roll_calls(&placements, Some(now), start, now);
                for node in names[..quiet].iter().map(|node| (*node).into()) {
                    let mut order = v1::NodeOrder {
                        number,
                        ..Default::default()
                    };
                    sets.fill_order(&node, &mut order, now);
                    sets.handle_report(&node, &identity(), report(number), now);
                }
            };

            answer_roll_call(&mut sets, 1, start + LEASE);
            assert!(
                !sets.have_cleared(start, start + LEASE),
                "they may have vouched before they reported"
            );
            answer_roll_call(&mut sets, 2, start + seconds(10));
            assert_eq!(
                sets.have_cleared(start, start + seconds(10)),
                quiet == needed,
                "{quiet} of {members}"
            );
        }
    }
}

#[test]
fn the_last_vouch_of_a_retired_set_must_expire() {
    let start = Instant::now();
    let mut sets = witnesses(
        vec![witness_set(1, &["a", "b"]), witness_set(2, &[])],
        start,
    );
    let moved_on = start + seconds(2);
    let report = v1::WitnessReport {
        generation: 2,
        ..Default::default()
    };
    sets.handle_report(&"a".into(), &identity(), report, moved_on);

    let row = sets.prepare_proposal(
        &[].into(),
        &placements(),
        &BTreeSet::new(),
        &witness_set(3, &[]),
        moved_on,
    );
    assert!(row.is_some_and(|it| it.sets.iter().all(|set| set.generation != 1)));
    sets.commit_proposal(moved_on);

    assert!(!sets.have_cleared(moved_on, moved_on + LEASE));
    assert!(sets.have_cleared(moved_on, moved_on + with_margin(LEASE)));
}
