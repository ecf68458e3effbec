//! A rolling upgrade of the replicas under load.

use holdfast_api::v1::MemberAddRequest;
use holdfast_statemachine::Rejection;
use holdfast_test_support::eventually;

use crate::next::{Mixed, NEXT, PRESENT, next_build, present_build};

/// Both builds decide alike, whichever of them leads. The last upgrade raises the cluster version.
async fn upgrade(leader_first: bool) {
    let next = next_build();
    let mut mixed = Mixed::formed().await;
    mixed.give(PRESENT).await;
    mixed.assert_equal(PRESENT).await;
    let leader = mixed.group.leader().await;
    let mut order: Vec<usize> = (0..3).filter(|number| *number != leader).collect();
    order.insert(if leader_first { 0 } else { 2 }, leader);
    for upgraded in 1..3 {
        let (done, ahead) = order.split_at(upgraded);
        mixed.restart(done[upgraded - 1], next.clone()).await;
        // A new build leads old ones, then an old build leads new ones.
        for lead in [done[0], ahead[0]] {
            mixed.let_lead(lead).await;
            mixed.give(PRESENT).await;
            mixed.assert_equal(PRESENT).await;
            let by: Vec<_> = ahead
                .iter()
                .map(|number| mixed.member(*number, Some(PRESENT)))
                .collect();
            mixed.held_back_by(&by).await;
            if lead == done[0] {
                let refused = Rejection::NotYet {
                    what: "Remark".into(),
                    needs: NEXT,
                    in_force: PRESENT,
                };
                assert_eq!(mixed.remark().await, Err(refused));
                mixed.assert_equal(PRESENT).await;
            }
        }
    }
    // The last replica is down while it is upgraded. Its new build counts once it has said what it
    // knows, not before.
    let last = order[2];
    mixed.stop(last).await;
    mixed.give(PRESENT).await;
    mixed.held_back_by(&[mixed.member(last, None)]).await;
    mixed.assert_equal(PRESENT).await;
    mixed.group.replicas[last].program.clone_from(&next);
    mixed.group.start(last);
    mixed.raised(NEXT).await;
    mixed.held_back_by(&[]).await;
    mixed.give(NEXT).await;
    mixed.remark().await.expect("it is there");
    mixed.assert_equal(NEXT).await;
    // The next build reads what was written under the previous cluster version, whichever build
    // led.
    for number in 0..3 {
        mixed.restart(number, next.clone()).await;
    }
    mixed.give(NEXT).await;
    mixed.assert_equal(NEXT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_first() {
    upgrade(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_first() {
    upgrade(true).await;
}

/// A learner applies the log, too, so a newer cluster version waits for its build.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_holds_the_rules_back() {
    let next = next_build();
    let mut mixed = Mixed::founded(4).await;
    mixed.group.start(3);
    let name = mixed.group.replicas[3].name.clone();
    let address = mixed.group.replicas[3].address.clone();
    eventually("the learner is added", async || {
        let add = MemberAddRequest {
            name: name.clone(),
            address: address.clone(),
        };
        mixed.group.client().member_add(add).await.ok()
    })
    .await;
    for number in 0..3 {
        mixed.restart(number, next.clone()).await;
    }
    mixed.held_back_by(&[mixed.member(3, Some(PRESENT))]).await;
    mixed.give(PRESENT).await;
    mixed.assert_equal(PRESENT).await;
    mixed.restart(3, next).await;
    mixed.raised(NEXT).await;
    mixed.give(NEXT).await;
    mixed.assert_equal(NEXT).await;
}

/// While an operator holds the cluster version, replicas of the next build stay at the previous
/// version. They may then be rolled back to the previous build.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_holds_the_rules() {
    let next = next_build();
    let mut mixed = Mixed::formed().await;
    mixed.hold(PRESENT).await;
    for number in 0..3 {
        mixed.restart(number, next.clone()).await;
    }
    mixed.give(PRESENT).await;
    // Each leader hears that all members support a newer cluster version, and does not activate it.
    for number in 0..3 {
        mixed.let_lead(number).await;
        mixed
            .held_back_by(&[format!(
                "an operator holds the cluster version at {PRESENT}"
            )])
            .await;
        mixed.give(PRESENT).await;
    }
    mixed.assert_equal(PRESENT).await;
    mixed.restart(0, present_build()).await;
    mixed.give(PRESENT).await;
    mixed.assert_equal(PRESENT).await;
    mixed.restart(0, next).await;
    mixed.hold(0).await;
    mixed.raised(NEXT).await;
    mixed.give(NEXT).await;
    mixed.remark().await.expect("it is there");
    mixed.assert_equal(NEXT).await;
    mixed.held_back_by(&[]).await;
}

/// Within the window the previous build can return. The version rises at its end, or when an
/// operator asks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rollback_window_delays_the_cluster_version() {
    async fn restart_all(mixed: &mut Mixed, window: &str) {
        for number in 0..3 {
            mixed.group.replicas[number].environment =
                vec![("HOLDFAST_ROLLBACK_WINDOW".into(), window.into())];
            mixed.restart(number, next_build()).await;
        }
    }

    for is_requested in [false, true] {
        let mut mixed = Mixed::formed().await;
        restart_all(&mut mixed, "1h").await;
        mixed
            .held_back_by(&[
                "the previous release can be restored for 0h59m more (--rollback-window)".into(),
            ])
            .await;
        mixed.restart(0, present_build()).await;
        mixed.give(PRESENT).await;
        mixed.assert_equal(PRESENT).await;
        if is_requested {
            mixed.restart(0, next_build()).await;
            mixed.hold(NEXT).await;
        } else {
            restart_all(&mut mixed, "2s").await;
        }
        mixed.raised(NEXT).await;
        mixed.held_back_by(&[]).await;
    }
}
