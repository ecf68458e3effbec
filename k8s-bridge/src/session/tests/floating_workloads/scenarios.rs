//! Chosen histories. The oracle judges them too.

use serde_json::json;

use super::history::History;
use super::oracle::{Fault, notes_previous_ips};
use super::pool::PoolState::{Deleted, OnlyOn, Open, OptedOut, Small};
use super::pool::Subnet::{Dmz, Lan, Six};
use super::step::Change::{
    AnnotatePod, Evict, Fail, FixIps, ForceDelete, ListGate, NamePools, Restart, Scale, SelectNode,
    SetImage, SetStrategy, Undo,
};
use super::step::Step::{
    self, BeginAtVersion5, Change, ChangeLeader, Create, EditPool, KillAgent, KillNode, LoseLedger,
    RenamePool, Restore, Revive, SaveSnapshot, Settle, StallWatch, Upgrade, Wait,
};
use super::template::GATE;
use super::template::Image::{AwaitsIp, Missing};
use super::workload::App::{Bare, Db, Kafka, Ldap, Sip, Web};
use super::workload::Strategy::{OnDelete, Partition, Recreate, Surge};

impl History {
    /// Runs the steps until all is at rest. `expected` has the IPs on which each Pod then answers.
    async fn expect(&mut self, steps: &[Step], expected: &[&str]) {
        if let Err(fault) = self.run(&[steps, &[Settle]].concat()).await {
            panic!("{}", self.describe(&fault));
        }

        let answering = self.list_answering();
        let fault = Fault {
            promise: "the Pods answer as the scenario says",
            evidence: format!("they do not on {expected:?}"),
        };
        assert!(answering == expected, "{}", self.describe(&fault));
    }

    fn list_answering(&self) -> Vec<String> {
        let of_pods = self.world.list_pods().map(|(_, pod)| {
            let ips = self.world.gateway.list_answering(pod);
            ips.iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(",")
        });
        of_pods.collect()
    }

    fn list_readiness(&self) -> Vec<bool> {
        self.world
            .list_pods()
            .map(|(_, pod)| pod.is_ready)
            .collect()
    }
}

async fn start(steps: &[Step], expected: &[&str]) -> History {
    let mut history = History::new();
    history.expect(steps, expected).await;
    history
}

const FIRST: &str = "10.3.0.10";
const SECOND: &str = "10.3.0.11";
const THIRD: &str = "10.3.0.12";

#[tokio::test(start_paused = true)]
async fn an_undone_rollout_changes_no_running_pods_ip() {
    let fixed = ["10.3.0.100", "10.3.0.101"];
    let hung = ["10.3.0.100", "10.3.0.106"];

    // The upgrade comes while the rollout hangs.
    for first in [Upgrade, BeginAtVersion5] {
        let mut history = start(&[first, Create(Db), Change(Db, FixIps(0))], &fixed).await;
        history
            .expect(
                &[Change(Db, FixIps(5)), Change(Db, SetImage(Missing))],
                &hung,
            )
            .await;
        history
            .expect(&[Upgrade, Change(Db, Undo), Change(Db, FixIps(0))], &hung)
            .await;
        history.expect(&[Change(Db, Evict(1))], &fixed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_waits_for_the_pool_that_it_names() {
    for state in [OptedOut, Deleted] {
        let mut history = start(&[EditPool(Dmz, state), Create(Db)], &[FIRST, SECOND]).await;
        history
            .expect(&[Change(Db, NamePools(&[Dmz]))], &["", ""])
            .await;
        history
            .expect(&[EditPool(Dmz, Open)], &["10.3.1.10", "10.3.1.11"])
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_waits_for_room_in_the_pool_that_it_names() {
    let mut history = start(&[EditPool(Dmz, Small(1)), Create(Db)], &[FIRST, SECOND]).await;
    history
        .expect(&[Change(Db, NamePools(&[Dmz]))], &["", ""])
        .await;
    history
        .expect(&[EditPool(Dmz, Open)], &["10.3.1.10", "10.3.1.11"])
        .await;
}

#[tokio::test(start_paused = true)]
async fn the_ip_follows_a_deployment_off_a_dead_node() {
    for (app, change, ip) in [
        (Ldap, SetStrategy(Recreate), FIRST),
        (Web, FixIps(0), "10.3.0.120"),
    ] {
        let mut history = start(&[Create(app), Change(app, change)], &[ip]).await;
        history.expect(&[KillNode(0)], &["", ip]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_cannot_start_yields_to_one_that_runs() {
    for (app, change, ip) in [(Ldap, ListGate, FIRST), (Web, FixIps(0), "10.3.0.120")] {
        let mut history = start(&[Create(app), Change(app, change)], &[ip]).await;
        history
            .expect(
                &[
                    Change(app, SetStrategy(Surge)),
                    Change(app, SetImage(Missing)),
                ],
                &[ip, ""],
            )
            .await;

        // After a forced deletion, the Pod that cannot start is the only one for a moment.
        history.expect(&[Change(app, Evict(0))], &["", ip]).await;
        history
            .expect(&[Change(app, ForceDelete(1))], &["", ip])
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_has_started_keeps_the_ip_from_its_rival_through_a_reboot() {
    let mut history = start(&[Create(Ldap), Change(Ldap, SetImage(AwaitsIp))], &[FIRST]).await;
    history
        .expect(&[Change(Ldap, Scale(2))], &[FIRST, ""])
        .await;
    history
        .expect(&[KillNode(0), Wait(6), Revive(0)], &[FIRST, ""])
        .await;
}

#[tokio::test(start_paused = true)]
async fn the_gate_stops_a_rollout_at_the_first_unreachable_pod() {
    let steps = [
        EditPool(Lan, OnlyOn(1)),
        Create(Db),
        Change(Db, Scale(3)),
        Change(Db, ListGate),
        Change(Db, SelectNode(Some(1))),
    ];
    let mut history = start(&steps, &[FIRST, SECOND, THIRD]).await;

    history
        .expect(&[Change(Db, SelectNode(Some(2)))], &[FIRST, SECOND, ""])
        .await;
    assert_eq!(history.list_readiness(), [true, true, false]);

    history
        .expect(&[EditPool(Lan, Open)], &[FIRST, SECOND, THIRD])
        .await;
    assert!(
        history
            .world
            .list_pods()
            .all(|(_, pod)| pod.node == Some(2))
    );
}

#[tokio::test(start_paused = true)]
async fn the_gate_waits_for_each_family() {
    let steps = [
        EditPool(Six, OnlyOn(2)),
        Create(Db),
        Change(Db, Scale(1)),
        Change(Db, ListGate),
        Change(Db, NamePools(&[Lan, Six])),
    ];
    let mut history = start(&steps, &[FIRST]).await;
    assert_eq!(history.list_readiness(), [false]);

    history
        .expect(&[EditPool(Six, Open)], &["10.3.0.10,fd03::a"])
        .await;
    assert_eq!(history.list_readiness(), [true]);
}

#[tokio::test(start_paused = true)]
async fn the_gate_stays_true_while_hosting_stops() {
    let mut history = start(&[Create(Db), Change(Db, ListGate)], &[FIRST, SECOND]).await;
    history
        .expect(&[KillAgent(0), ChangeLeader(20)], &["", SECOND])
        .await;
    for state in [OptedOut, Deleted] {
        history.expect(&[EditPool(Lan, state)], &["", ""]).await;
    }
    assert_eq!(history.list_readiness(), [true, true]);
}

#[tokio::test(start_paused = true)]
async fn a_renamed_pool_keeps_its_ips() {
    let ips = [FIRST, SECOND, THIRD];
    let mut history = start(&[Create(Db), Settle, Create(Ldap)], &ips).await;
    history.expect(&[RenamePool(Lan)], &ips).await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_asks_while_its_template_does_not_is_served() {
    let mut history = start(&[Create(Db), Change(Db, NamePools(&[]))], &["", ""]).await;
    history
        .expect(&[Change(Db, AnnotatePod(0, &[Lan]))], &[FIRST, ""])
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_below_the_partition_keeps_its_ip_when_the_canary_asks_for_none() {
    let mut history = start(&[Create(Db)], &[FIRST, SECOND]).await;
    history
        .expect(
            &[
                Change(Db, SetStrategy(Partition(1))),
                Change(Db, NamePools(&[])),
            ],
            &[FIRST, ""],
        )
        .await;
    history.expect(&[Change(Db, Evict(0))], &[FIRST, ""]).await;
}

#[tokio::test(start_paused = true)]
async fn a_daemon_set_keeps_one_ip_for_each_node() {
    for first in [Upgrade, BeginAtVersion5] {
        check_daemon_set_restarts(first).await;
    }
}

async fn check_daemon_set_restarts(first: Step) {
    let mut history = History::new();
    history
        .run(&[first, EditPool(Lan, Small(3)), Create(Sip), Settle])
        .await
        .unwrap();
    let before = history.list_answering();
    let before: Vec<&str> = before.iter().map(String::as_str).collect();
    assert!(
        [FIRST, SECOND, THIRD].iter().all(|ip| before.contains(ip)),
        "{before:?}"
    );

    for _ in 0..2 {
        history.expect(&[Change(Sip, Restart)], &before).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_direct_grant_skips_the_pools_that_do_not_select_its_node() {
    let steps = [
        EditPool(Lan, OnlyOn(1)),
        EditPool(Dmz, OnlyOn(2)),
        Settle,
        Create(Bare),
        Change(Bare, NamePools(&[Lan, Dmz])),
        Change(Bare, SelectNode(Some(2))),
    ];
    start(&steps, &["10.3.1.10"]).await;
}

#[tokio::test(start_paused = true)]
async fn the_next_pod_gets_the_ip_that_its_predecessor_kept_through_an_undo() {
    let ips = [FIRST, SECOND];
    let mut history = start(&[Create(Db), Change(Db, SetStrategy(OnDelete))], &ips).await;
    for change in [FixIps(0), Undo, Evict(0)] {
        history.expect(&[Change(Db, change)], &ips).await;
    }
}

#[tokio::test(start_paused = true)]
async fn ordinals_keep_their_ips_during_a_swap_until_they_are_scaled_to_zero() {
    let before = ["10.3.0.100", "10.3.0.101"];
    let mut history = start(
        &[Create(Db), Change(Db, FixIps(0)), Change(Db, ListGate)],
        &before,
    )
    .await;
    history.expect(&[Change(Db, FixIps(1))], &before).await;
    history
        .expect(&[Change(Db, Scale(3))], &[before[0], before[1], ""])
        .await;
    history
        .expect(
            &[Change(Db, Scale(0)), Settle, Change(Db, Scale(2))],
            &["10.3.0.101", "10.3.0.102"],
        )
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_new_ledger_returns_a_pods_ip_only_from_an_open_pool_that_it_names() {
    for (cause, remedy) in [
        (EditPool(Lan, OptedOut), EditPool(Lan, Open)),
        (
            Change(Bare, AnnotatePod(0, &[Dmz])),
            Change(Bare, AnnotatePod(0, &[Lan])),
        ),
    ] {
        let mut history = start(&[Create(Bare), Change(Bare, ListGate)], &[FIRST]).await;
        history.expect(&[cause, Settle, LoseLedger], &[""]).await;
        assert_eq!(history.list_readiness(), [false]);
        history.expect(&[remedy], &[FIRST]).await;
    }
}

/// Pins the oracle's exemption for a displaced Pod.
#[tokio::test(start_paused = true)]
async fn a_pod_whose_lost_ip_is_fixed_for_another_ordinal_asks_to_be_replaced() {
    let steps = [Create(Db), Change(Db, ListGate), Change(Db, FixIps(1))];
    let mut history = start(&steps, &["10.3.0.101", "10.3.0.102"]).await;

    let loss = [EditPool(Lan, Deleted), LoseLedger, Change(Db, FixIps(0))];
    history.expect(&loss, &["", ""]).await;
    history
        .expect(&[EditPool(Lan, Open)], &["", "10.3.0.101"])
        .await;

    // The ordinal keeps the IP while its next Pod waits for the first one to be ready.
    history.expect(&[Change(Db, Evict(1))], &[""]).await;
    let message = history.world.workloads[&Db].pods[0].gate["message"].to_string();
    assert!(message.contains("only a new Pod can get"), "{message}");

    history
        .expect(&[Change(Db, Evict(0))], &["10.3.0.100", "10.3.0.101"])
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_pool_that_shrinks_below_a_held_ip_keeps_hosting_it() {
    let mut history = start(&[Create(Db)], &[FIRST, SECOND]).await;
    history
        .expect(&[EditPool(Lan, Small(1))], &[FIRST, SECOND])
        .await;

    // Its successor does not cover the second IP.
    history
        .expect(
            &[Change(Db, SetStrategy(OnDelete)), RenamePool(Lan)],
            &[FIRST, ""],
        )
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_names_a_renamed_pool_keeps_its_ip_in_a_new_ledger() {
    let mut history = start(&[Create(Bare)], &[FIRST]).await;
    history
        .expect(&[RenamePool(Lan), Settle, LoseLedger], &[FIRST])
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_rename_moves_no_stateful_set_to_its_fallback_pool() {
    let ips = [FIRST, SECOND];
    let steps = [
        Create(Db),
        Change(Db, NamePools(&[Lan, Dmz])),
        Change(Db, SetStrategy(Partition(1))),
    ];
    let mut history = start(&steps, &ips).await;
    history.expect(&[RenamePool(Lan)], &ips).await;
}

#[tokio::test(start_paused = true)]
async fn a_missing_fallback_pool_keeps_only_a_new_pods_gate_false() {
    let ips = [FIRST, SECOND];
    let steps = [
        Create(Db),
        Change(Db, NamePools(&[Lan, Dmz])),
        Change(Db, ListGate),
    ];
    let mut history = start(&steps, &ips).await;
    history
        .expect(
            &[
                EditPool(Dmz, Deleted),
                ChangeLeader(1),
                Settle,
                Change(Db, Evict(1)),
            ],
            &ips,
        )
        .await;
    assert_eq!(history.list_readiness(), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_knows_only_a_failed_pod_does_not_interrupt_its_successor() {
    let mut history = start(&[Create(Ldap)], &[FIRST]).await;
    history
        .expect(
            &[SaveSnapshot, Change(Ldap, Fail(0)), Settle, Restore],
            &[FIRST],
        )
        .await;

    // A failed import would interrupt it for less than the oracle's second.
    let warnings = history.world.cluster.list_warnings("ldap");
    assert!(
        warnings.iter().all(|(reason, _)| reason != "NotAdopted"),
        "{warnings:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn one_pod_of_a_stateful_set_can_fix_its_own_ip() {
    let mut history = start(&[Create(Db), Change(Db, NamePools(&[]))], &["", ""]).await;
    let set = history.world.workloads.get_mut(&Db).unwrap();
    set.pods[1].template.fixed = vec![Lan.ip(50)];
    history
        .expect(&[Change(Db, AnnotatePod(1, &[Lan]))], &["", "10.3.0.50"])
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_gate_that_was_opened_by_hand_stays_true_when_the_controller_returns() {
    let mut history = History::new();
    let outage = [
        EditPool(Lan, OptedOut),
        Settle,
        ChangeLeader(10),
        Create(Bare),
        Change(Bare, ListGate),
        Wait(5),
    ];
    history.run(&outage).await.unwrap();

    let world = &mut history.world;
    world
        .cluster
        .api
        .put(&world.workloads[&Bare].pods[0].path(), |pod| {
            let conditions = pod["status"]["conditions"].as_array_mut().unwrap();
            conditions.push(json!({"type": GATE, "status": "True"}));
        });
    for state in [OptedOut, Open] {
        world.apply(EditPool(Lan, state)).await;
        for _ in 0..15 {
            world.tick().await;
            assert!(world.workloads[&Bare].pods[0].is_gate_true());
        }
    }
    assert_eq!(history.list_answering(), [FIRST]);
}

#[tokio::test(start_paused = true)]
async fn the_reservation_names_the_ips_that_pods_kept_through_an_undo_before_the_upgrade() {
    let ips = [FIRST, SECOND];
    let mut history = start(
        &[
            BeginAtVersion5,
            Create(Db),
            Change(Db, SetStrategy(OnDelete)),
        ],
        &ips,
    )
    .await;
    for step in [Change(Db, FixIps(0)), Change(Db, Undo), Upgrade] {
        history.expect(&[step], &ips).await;
    }
    assert!(notes_previous_ips(&history.world.read_reservation(Db)));
}

#[tokio::test(start_paused = true)]
async fn only_a_pod_that_lost_its_ip_before_the_upgrade_gets_another() {
    for (first, next) in [(Upgrade, ""), (BeginAtVersion5, "10.3.1.10")] {
        let mut history = start(&[first, Create(Bare)], &[FIRST]).await;
        history
            .expect(&[EditPool(Lan, Deleted), LoseLedger], &[""])
            .await;
        history
            .expect(&[Change(Bare, AnnotatePod(0, &[Dmz]))], &[next])
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_gate_does_not_open_on_the_state_of_the_previous_pod() {
    let mut history = start(&[Create(Db), Change(Db, ListGate)], &[FIRST, SECOND]).await;

    // The successor has its sandbox before the controller hears of it.
    let steps = [
        Change(Db, SetImage(Missing)),
        Wait(10),
        Change(Db, ForceDelete(0)),
        StallWatch("pods"),
    ];
    history.expect(&steps, &[FIRST, SECOND]).await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_ends_although_a_pool_has_a_smaller_successor() {
    let shrink = EditPool(Lan, Small(1));
    let before_deletion = [SaveSnapshot, shrink, RenamePool(Lan)];
    let after_deletion = [
        EditPool(Lan, Deleted),
        Settle,
        SaveSnapshot,
        RenamePool(Lan),
        shrink,
    ];

    // The second ordinal keeps an IP of the deleted pool, with and without a Pod that has it.
    for steps in [&before_deletion[..], &after_deletion] {
        for first in [Upgrade, Change(Kafka, SetStrategy(OnDelete))] {
            let mut history = start(&[Create(Kafka), first], &[FIRST, SECOND]).await;
            history.expect(steps, &[FIRST, ""]).await;
            history.expect(&[Restore], &[FIRST, ""]).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_pod_yields_to_one_whose_request_is_invalid() {
    // The running Pod names a pool that is gone, or one that does not have its fixed IP.
    for spoil in [RenamePool(Lan), Change(Ldap, AnnotatePod(0, &[Dmz]))] {
        let steps = [
            EditPool(Lan, OptedOut),
            Create(Ldap),
            Change(Ldap, FixIps(0)),
            Change(Ldap, SetStrategy(Surge)),
        ];
        let mut history = start(&steps, &[""]).await;

        let steps = [spoil, Change(Ldap, SetImage(Missing))];
        history.expect(&steps, &["", ""]).await;
        history
            .expect(&[EditPool(Lan, Open)], &["", "10.3.0.130"])
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_gets_its_second_family_when_that_pool_is_created() {
    for pools in [&[Six][..], &[Lan, Six]] {
        let steps = [EditPool(Six, Deleted), Create(Ldap), Change(Ldap, ListGate)];
        let mut history = start(&steps, &[FIRST]).await;

        history
            .expect(&[Change(Ldap, AnnotatePod(0, pools))], &[FIRST])
            .await;
        history
            .expect(&[EditPool(Six, Open)], &["10.3.0.10,fd03::a"])
            .await;
    }
}
