use std::time::Duration;

use holdfast_api::raft::v1::Vitals;
use holdfast_statemachine::store::Operation;

use super::rules::{Follower, Inputs, LeaderInputs, assess};

const SECOND: Duration = Duration::from_secs(1);

/// Times are in seconds.
fn replica(stuck: u32, slow: u32, api_server_silence: u32, agents: u64) -> Inputs {
    Inputs {
        unit: SECOND,
        running: vec![(Operation::WriteStore, SECOND * stuck)],
        delays: vec![(Operation::SyncLog, SECOND * slow); 3],
        api_server_silence: Some(SECOND * api_server_silence),
        agents,
        ..Inputs::default()
    }
}

fn list_replicas() -> Vec<Inputs> {
    let mut replicas = Vec::new();
    for stuck in [0, 2, 3, 20] {
        for slow in [0, 1, 5] {
            for silence in [0, 6, 9] {
                replicas.extend([0, 1, 5].map(|agents| replica(stuck, slow, silence, agents)));
            }
        }
    }
    replicas
}

/// The position of the follower to which a leader of three would hand over.
fn find_successor(leader: &Inputs, followers: &[Vitals]) -> Option<u64> {
    let followers = (0..).zip(followers).map(|(node, vitals)| Follower {
        node,
        is_caught_up: true,
        has_all_entries: false,
        vitals: *vitals,
    });
    let mut inputs = leader.clone();
    let leading = inputs.leader.get_or_insert_default();
    leading.quorum = 2;
    leading.tenure = SECOND * 60;
    leading.followers = followers.collect();

    Some(assess(&inputs).handovers.first()?.successor)
}

#[test]
fn no_two_replicas_hand_over_to_each_other() {
    let hands_over =
        |from: &Inputs, to: &Inputs| find_successor(from, &[assess(to).vitals; 2]).is_some();
    let replicas = list_replicas();

    for one in &replicas {
        assert_eq!(find_successor(one, &[]), None, "{one:?}");
        // An agent that has found the leader calls no follower, so agents give no fixed order.
        for other in replicas.iter().filter(|other| other.agents == one.agents) {
            assert!(
                !(hands_over(one, other) && hands_over(other, one)),
                "{one:?} {other:?}"
            );
        }
    }
}

#[test]
fn every_unfit_leader_hands_over_to_the_fit_follower() {
    let fit = assess(&replica(0, 0, 0, 0));

    for leader in list_replicas() {
        let same = assess(&leader);
        let is_unfit = same.describe_problem().is_some();
        assert_eq!(
            find_successor(&leader, &[same.vitals, fit.vitals]),
            is_unfit.then_some(1),
            "{leader:?}"
        );
        assert_eq!(
            fit.find_objection_to(&same.vitals).is_some(),
            is_unfit,
            "{leader:?}"
        );
    }
}

#[test]
fn a_follower_without_vitals_relieves_a_stuck_leader_and_not_one_without_the_api_server() {
    assert_eq!(
        find_successor(&replica(3, 0, 0, 0), &[Vitals::default()]),
        Some(0)
    );
    assert_eq!(
        find_successor(&replica(0, 0, 30, 0), &[Vitals::default()]),
        None
    );
}

#[test]
fn one_follower_cannot_blame_the_leader_for_their_link() {
    let fit = replica(0, 0, 0, 0);
    let cut_off = assess(&Inputs {
        leader_silence: SECOND * 9,
        ..fit.clone()
    })
    .vitals;
    assert_eq!(find_successor(&fit, &[cut_off, assess(&fit).vitals]), None);
    assert_eq!(find_successor(&fit, &[cut_off, cut_off]), Some(0));

    let leader = Some(LeaderInputs {
        uncommitted: SECOND * 9,
        ..LeaderInputs::default()
    });
    let waiting = Inputs {
        leader,
        ..fit.clone()
    };
    assert_eq!(find_successor(&waiting, &[assess(&fit).vitals]), None);
    assert_eq!(find_successor(&waiting, &[assess(&fit).vitals; 2]), Some(0));
}

#[test]
fn a_recovered_follower_neither_blocks_a_handover_nor_becomes_the_successor() {
    let waiting = Inputs {
        leader: Some(LeaderInputs {
            uncommitted: SECOND * 6,
            ..LeaderInputs::default()
        }),
        ..replica(0, 0, 0, 0)
    };
    let fit = assess(&replica(0, 0, 0, 0)).vitals;
    let recovered = assess(&replica(0, 20, 0, 0)).vitals;
    let busy = assess(&replica(1, 20, 0, 0)).vitals;

    assert_eq!(find_successor(&waiting, &[recovered, fit]), Some(1));
    assert_eq!(find_successor(&waiting, &[busy, fit]), None);
    // It still counts as slow, so it would hand leadership back.
    assert_eq!(find_successor(&waiting, &[recovered; 2]), None);
}

#[test]
fn only_one_disk_access_of_a_minute_is_a_hang() {
    let describe = |operation, seconds| {
        let running = vec![
            (Operation::Apply, SECOND * 900),
            (operation, SECOND * seconds),
        ];
        assess(&Inputs {
            running,
            ..replica(0, 50, 900, 0)
        })
        .describe_hang()
    };

    assert_eq!(describe(Operation::SyncLog, 59), None);
    assert_eq!(describe(Operation::WriteStderr, 600), None);
    assert_eq!(
        describe(Operation::SyncLog, 60).unwrap(),
        "its Raft log sync has been stuck for 60 s"
    );
}

#[test]
fn a_slow_leader_stays_if_its_successor_would_need_its_vote() {
    let fit = assess(&replica(0, 0, 0, 0)).vitals;
    assert_eq!(find_successor(&replica(0, 2, 0, 0), &[fit]), None);
}

#[test]
fn no_leader_resigns_for_an_election_that_would_take_too_long() {
    let with_sync = |seconds| Inputs {
        log_sync: SECOND * seconds,
        ..replica(0, seconds, 0, 0)
    };
    let stuck = Inputs {
        running: vec![(Operation::SyncLog, SECOND * 50)],
        ..with_sync(0)
    };
    let slow = assess(&with_sync(2));
    let too_slow = assess(&with_sync(4));

    assert_eq!(find_successor(&stuck, &[slow.vitals; 2]), Some(0));
    assert_eq!(
        find_successor(&stuck, &[slow.vitals, too_slow.vitals]),
        None
    );

    assert_eq!(slow.describe_slow_disk(true), None);
    assert!(
        slow.describe_slow_disk(false)
            .unwrap()
            .contains("disk takes 2000 ms")
    );
    assert!(
        too_slow
            .describe_slow_disk(true)
            .unwrap()
            .contains("disk takes 4000 ms")
    );
}

#[test]
fn a_replica_that_has_never_reached_the_api_server_relieves_nobody_and_is_relieved() {
    let started = |seconds| Inputs {
        awaits_api_server: true,
        ..replica(0, 0, seconds, 0)
    };
    let fresh = assess(&started(0));
    let served = assess(&replica(0, 0, 0, 0));

    assert_eq!(fresh.describe_problem(), None);
    assert_eq!(find_successor(&started(9), &[fresh.vitals; 2]), None);
    assert_eq!(
        find_successor(&started(9), &[fresh.vitals, served.vitals]),
        Some(1)
    );
}
