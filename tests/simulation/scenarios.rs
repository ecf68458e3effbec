//! Scripted fault scenarios.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::disk::{Death, Steps, Trouble};
use crate::host::address;
use crate::network::Link;
use crate::schedule::Schedule;
use crate::workload::Fate;

/// While a replica receives and installs a snapshot it may be killed, lose its power, meet a full
/// disk or be asked to stop, at any step of its disk. It starts again and catches up.
///
/// By default every third step is tried. `cargo xtask soak` tries all of them.
#[test]
fn the_installation_of_a_snapshot_may_end_at_any_step() {
    let troubles = [
        Trouble::Dies(Death::Kill),
        Trouble::Dies(Death::PowerCut),
        Trouble::DiskFull,
        Trouble::ToldToStop,
    ];
    let stride = if crate::number("HOLDFAST_SOAK", 0) > 0 {
        1
    } else {
        3
    };
    let next = AtomicUsize::new(0);
    let steps = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(trouble) = troubles.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let count = (0..1_000)
                        .step_by(stride)
                        .find(|step| !ends_at(*trouble, *step))
                        .expect("the installation ends");
                    steps.lock().push((*trouble, count));
                }
            });
        }
    });
    let steps = steps.into_inner();
    println!("{steps:?}");
    assert!(
        steps.iter().all(|(_, count)| *count > 10),
        "too few steps to show anything: {steps:?}"
    );
}

/// Runs a cluster in which this fault occurs at this step of a follower's disk while it installs a
/// snapshot. Returns `false` if the snapshot was installed before that step.
fn ends_at(trouble: Trouble, step: u32) -> bool {
    let has_come = AtomicUsize::new(0);
    // With one seed, all runs take the same steps up to their trouble.
    crate::run(0, |schedule: &mut Schedule| {
        let (leader, follower) = schedule.follower_that_needs_a_snapshot()?;
        let wanted = schedule.applied(leader);
        schedule.set_all_links(follower, Link::default());
        schedule.cause(trouble, follower, step, Steps::Disk);
        schedule.until("the trouble comes or the snapshot arrives", |schedule| {
            schedule.has_had_trouble(follower) || schedule.applied(follower) >= wanted
        })?;
        has_come.store(schedule.has_had_trouble(follower).into(), Ordering::Release);
        schedule.until("the snapshot arrives", |schedule| {
            schedule.applied(follower) >= wanted
        })?;
        schedule.recover()?;
        schedule.check()
    });
    has_come.into_inner() > 0
}

/// A follower gets a snapshot over a slow link while the log moves on. It goes on with the entries
/// after the snapshot, and the leader is not deposed.
#[test]
fn a_follower_behind_a_slow_link_catches_up_while_the_log_moves_on() {
    crate::run(1, |schedule: &mut Schedule| {
        let (leader, follower) = schedule.follower_that_needs_a_snapshot()?;
        schedule.until("there is much to send", |schedule| {
            schedule.applied(leader) > 400
        })?;
        let term = schedule.term();
        schedule.set_all_links(
            follower,
            Link {
                cut: false,
                latency: Duration::from_millis(20),
                rate: 50_000,
            },
        );
        let began = schedule.purged(leader);
        // No snapshot brings it this close: one is taken every 40 entries, and sending it takes
        // longer than that.
        schedule.until("the follower catches up", |schedule| {
            schedule.applied(follower) + 20 > schedule.applied(leader)
        })?;
        if schedule.purged(leader) < began + 80 {
            return Err("the log did not move on".to_owned());
        }
        if schedule.term() != term {
            return Err("the leader was deposed".to_owned());
        }
        schedule.set_all_links(follower, Link::default());
        schedule.recover()?;
        schedule.check()
    });
}

/// A follower has acknowledged an entry, and the leader loses its power before its own sync. That
/// follower is unreachable at the next election, so the entry is lost. No caller was told that it
/// is applied, and the follower has not applied it.
#[test]
fn an_entry_that_the_leader_has_not_synced_does_not_count_it() {
    let cut = Link {
        cut: true,
        ..Link::default()
    };
    crate::run(8, |schedule: &mut Schedule| {
        schedule.delay_leader_syncs(Duration::from_millis(300));
        let mut lost = 0;
        for _ in 0..5 {
            let (leader, follower) = schedule.formed()?;
            let third = 3 - leader - follower;
            schedule.set_links_between(leader, third, cut);
            let had = schedule.last_log(follower);
            schedule.until("the follower has new entries", |schedule| {
                schedule.last_log(follower) > had + 1
            })?;
            schedule.pass(Duration::from_millis(100))?;
            schedule.die(leader, Death::PowerCut);
            schedule.set_all_links(follower, cut);
            schedule.until("the former leader runs again", |schedule| {
                schedule.last_log(leader) > 0
            })?;
            lost += usize::from(schedule.last_log(leader) < schedule.last_log(follower));
            schedule.set_links_between(leader, third, Link::default());
            let replaced = schedule.last_log(follower);
            schedule.until("the other two go on", |schedule| {
                schedule.applied(third) > replaced
            })?;
            schedule.set_all_links(follower, Link::default());
            schedule.recover()?;
        }
        schedule.check()?;
        if lost == 0 {
            Err("the leader never lost an entry".to_owned())
        } else {
            Ok(())
        }
    });
}

/// A new commit index waits for the next entries. If none come, it does not wait for the next
/// heartbeat.
#[test]
fn followers_learn_of_the_last_commit_before_the_next_heartbeat() {
    crate::run(9, |schedule: &mut Schedule| {
        let (leader, follower) = schedule.formed()?;
        schedule.stop_clients();
        schedule.pass(Duration::from_secs(4))?;
        for number in 0..10 {
            let before = schedule.applied(leader);
            schedule.write_on(leader, &format!("last-{number}"), 1, Duration::from_secs(5));
            schedule.until("the leader applies it", |schedule| {
                schedule.applied(leader) > before
            })?;
            let committed = schedule.applied(leader);
            schedule.pass(Duration::from_millis(60))?;
            if schedule.applied(follower) < committed {
                return Err(format!("the follower has not applied entry {committed}"));
            }
        }
        Ok(())
    });
}

/// A restarted voter keeps its promise to the leader that it followed. It does not help to elect
/// another one beside it.
#[test]
fn a_restarted_voter_elects_nobody_beside_its_leader() {
    crate::run(6, |schedule: &mut Schedule| {
        schedule.formed()?;
        // All logs then have the same length, which would otherwise be a reason to refuse the vote.
        schedule.stop_clients();
        schedule.pass(Duration::from_secs(4))?;
        for _ in 0..5 {
            let (leader, follower) = schedule.formed()?;
            let third = 3 - leader - follower;
            schedule.set_links_between(
                leader,
                third,
                Link {
                    cut: true,
                    ..Link::default()
                },
            );
            schedule.pass(Duration::from_secs(3))?;
            // The third replica reaches the restarted one before the leader does.
            schedule.set_links_between(
                leader,
                follower,
                Link {
                    latency: Duration::from_millis(40),
                    ..Link::default()
                },
            );
            schedule.restart(follower);
            // Every step checks that no two replicas lead.
            schedule.pass(Duration::from_secs(4))?;
            schedule.set_all_links(leader, Link::default());
            schedule.pass(Duration::from_secs(4))?;
        }
        schedule.check()
    });
}

/// One of five replicas is down, and the leader reaches only one of the others. That one hears the
/// leader, and still helps the remaining two to elect another.
#[test]
fn a_leader_that_too_few_replicas_follow_makes_way() {
    crate::run_with(7, 5, |schedule: &mut Schedule| {
        let (leader, _) = schedule.formed()?;
        let [_, cut_off, another, down] = [1, 2, 3, 4].map(|places| (leader + places) % 5);
        schedule.set_all_links(
            down,
            Link {
                cut: true,
                ..Link::default()
            },
        );
        for other in [cut_off, another] {
            schedule.set_links_between(
                leader,
                other,
                Link {
                    cut: true,
                    ..Link::default()
                },
            );
        }
        schedule.until("the leader stops leading", |schedule| {
            !schedule.leads(leader)
        })?;
        schedule.until("another replica leads", |schedule| {
            (0..5).any(|host| host != leader && schedule.leads(host))
        })?;
        schedule.set_all_links(down, Link::default());
        schedule.set_all_links(leader, Link::default());
        schedule.recover()?;
        schedule.check()
    });
}

/// An idle leader is not deposed while it sends a snapshot for many election timeouts.
#[test]
fn a_long_snapshot_in_an_idle_group_does_not_depose_the_leader() {
    crate::run(2, |schedule: &mut Schedule| {
        let (leader, follower) = schedule.follower_that_needs_a_snapshot()?;
        schedule.stop_clients();
        schedule.pass(Duration::from_secs(4))?;
        let term = schedule.term();
        let wanted = schedule.applied(leader);
        schedule.set_all_links(
            follower,
            Link {
                cut: false,
                latency: Duration::from_millis(20),
                rate: 8_000,
            },
        );
        let began = schedule.now();
        schedule.until("the snapshot arrives", |schedule| {
            schedule.applied(follower) >= wanted
        })?;
        let took = schedule.now().saturating_sub(began);
        if took < Duration::from_secs(4) || schedule.term() != term {
            return Err(format!(
                "it took {took:?}, and the term is {}, which was {term}",
                schedule.term()
            ));
        }
        schedule.set_all_links(follower, Link::default());
        schedule.check()
    });
}

/// A follower that is being sent a snapshot hears of its leader meanwhile, and counts for the
/// leader's quorum.
#[test]
fn a_follower_counts_for_the_quorum_while_it_is_sent_a_snapshot() {
    crate::run(5, |schedule: &mut Schedule| {
        let (leader, follower) = schedule.follower_that_needs_a_snapshot()?;
        schedule.until("there is much to send", |schedule| {
            schedule.applied(leader) > 200
        })?;
        schedule.stop_clients();
        schedule.pass(Duration::from_secs(4))?;
        let wanted = schedule.applied(leader);
        let third = 3 - leader - follower;
        schedule.set_all_links(
            third,
            Link {
                cut: true,
                ..Link::default()
            },
        );
        schedule.set_links_between(
            leader,
            follower,
            Link {
                cut: false,
                latency: Duration::from_millis(20),
                rate: 20_000,
            },
        );
        schedule.until("the leader leads again", |schedule| schedule.leads(leader))?;
        let began = schedule.now();
        while schedule.applied(follower) < wanted {
            schedule.pass(Duration::from_millis(10))?;
            if !schedule.leads(leader) {
                return Err("the leader stopped leading".to_owned());
            }
        }
        let took = schedule.now().saturating_sub(began);
        if took < Duration::from_secs(4) {
            return Err(format!("it took {took:?}: too short to show anything"));
        }
        schedule.set_all_links(third, Link::default());
        schedule.check()
    });
}

/// A leader behind links whose round trip is longer than a heartbeat still knows that it is
/// followed, and commits.
#[test]
fn a_leader_behind_slow_links_leads() {
    crate::run(8, |schedule: &mut Schedule| {
        let (leader, _) = schedule.formed()?;
        let term = schedule.term();
        schedule.set_all_links(
            leader,
            Link {
                latency: Duration::from_millis(60),
                ..Link::default()
            },
        );
        schedule.pass(Duration::from_secs(5))?;
        for _ in 0..10 {
            let before = schedule.applied(leader);
            schedule.until("more is committed", |schedule| {
                schedule.applied(leader) > before + 5
            })?;
            if !schedule.leads(leader) || schedule.term() != term {
                return Err("the leader was deposed".to_owned());
            }
        }
        schedule.set_all_links(leader, Link::default());
        schedule.recover()?;
        schedule.check()
    });
}

/// The leader hears how far a follower is whose answers take longer than a heartbeat, although the
/// log moves on.
#[test]
fn the_leader_knows_how_far_a_slow_follower_is() {
    crate::run(9, |schedule: &mut Schedule| {
        let (leader, follower) = schedule.formed()?;
        schedule.set_all_links(
            follower,
            Link {
                latency: Duration::from_millis(75),
                ..Link::default()
            },
        );
        schedule.pass(Duration::from_secs(5))?;
        let name = schedule.name(follower);
        let wanted = schedule.applied(leader);
        schedule.run_on(leader, move |node| async move {
            for _ in 0..200 {
                let members = node.members().await;
                let matched = members
                    .iter()
                    .find(|member| member.id.name == name)
                    .and_then(|member| member.matched);
                if matched >= Some(wanted) {
                    return Ok(());
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Err(format!(
                "{name} has {wanted}, and the leader does not know: {:?}",
                node.members().await
            ))
        })?;
        schedule.set_all_links(follower, Link::default());
        schedule.recover()?;
        schedule.check()
    });
}

/// A follower that was cut off for a minute does not depose the leader when it comes back.
#[test]
fn a_follower_that_was_cut_off_does_not_depose_the_leader() {
    crate::run(3, |schedule: &mut Schedule| {
        let (_, follower) = schedule.formed()?;
        let term = schedule.term();
        schedule.set_all_links(
            follower,
            Link {
                cut: true,
                ..Link::default()
            },
        );
        schedule.pass(Duration::from_mins(1))?;
        schedule.set_all_links(follower, Link::default());
        schedule.recover()?;
        if schedule.term() != term {
            return Err(format!("the term is {}, which was {term}", schedule.term()));
        }
        schedule.check()
    });
}

/// The caller of a promotion gives up between its two steps, and asks again. Once that is answered,
/// the cluster needs none of its previous two voters any more.
#[test]
fn a_repeated_promotion_is_complete_when_it_is_answered() {
    crate::run(4, |schedule: &mut Schedule| {
        let (leader, follower) = schedule.formed()?;
        let name = schedule.name(follower);
        let third = 3 - leader - follower;
        schedule.lose(follower);
        schedule.set_all_links(
            leader,
            Link {
                latency: Duration::from_millis(20),
                ..Link::default()
            },
        );
        schedule.pass(Duration::from_secs(5))?;
        schedule.run_on(leader, move |node| async move {
            let soon = || Instant::now() + Duration::from_secs(5);
            let votes = async {
                while !node
                    .members()
                    .await
                    .iter()
                    .any(|member| member.id.name == name && member.voter)
                {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            };
            let promoted = async {
                node.remove(&name, soon()).await?;
                node.add_learner(&name, &address(&name), soon()).await?;
                tokio::select! {
                    promoted = node.promote(&name, soon()) => promoted?,
                    () = votes => {}
                }
                node.promote(&name, soon()).await
            };
            promoted.await.map_err(|error| error.to_string())
        })?;
        schedule.lose(third);
        schedule.replace(third);
        schedule.recover()?;
        schedule.check()
    });
}

/// A replacement that times out and is requested again does not give the new replica a vote before
/// it has caught up.
#[test]
fn a_repeated_replacement_waits_for_the_new_replica() {
    crate::run(4, |schedule: &mut Schedule| {
        let (leader, follower) = schedule.formed()?;
        schedule.until("there is much to send", |schedule| {
            schedule.applied(leader) > 200
        })?;
        schedule.lose(follower);
        schedule.set_all_links(
            follower,
            Link {
                cut: false,
                latency: Duration::from_millis(20),
                rate: 8_000,
            },
        );
        schedule.pass(Duration::from_secs(5))?;
        let name = schedule.name(follower);
        schedule.run_on(leader, move |node| async move {
            let voter = async || {
                let members = node.members().await;
                members
                    .into_iter()
                    .find(|member| member.id.name == name && member.voter)
                    .map(|member| member.id.node)
            };
            let former = voter().await;
            for _ in 0..6 {
                let replaced = node
                    .replace(&name, None, Instant::now() + Duration::from_secs(1))
                    .await;
                if replaced.is_ok() || former.is_none() || voter().await != former {
                    return Err(format!(
                        "{replaced:?}, and {former:?} is {:?} now",
                        voter().await
                    ));
                }
            }
            Ok(())
        })?;
        schedule.set_all_links(follower, Link::default());
        schedule.replace(follower);
        schedule.recover()?;
        schedule.check()
    });
}

/// Connections are lost without a word while a large entry is on its way. The leader notices and
/// sends it again. The entry is committed in time, although nothing but the answers to pings
/// distinguishes a dead connection from a slow one.
#[test]
fn a_large_entry_is_sent_again_if_its_connection_is_lost() {
    crate::run(10, |schedule: &mut Schedule| {
        let (leader, follower) = schedule.formed()?;
        schedule.stop_clients();
        schedule.pass(Duration::from_secs(4))?;
        let third = 3 - leader - follower;
        schedule.set_all_links(
            third,
            Link {
                cut: true,
                ..Link::default()
            },
        );
        let slow = Link {
            rate: 100_000,
            ..Link::default()
        };
        schedule.set_links_between(leader, follower, slow);
        schedule.write_on(leader, "large", 200_000, Duration::from_secs(30));
        schedule.pass(Duration::from_millis(500))?;
        schedule.lose_connections(leader, follower);
        let before = schedule.applied(leader);

        // The lease ends with the connections, and the caller is told so at once.
        schedule.pass(Duration::from_secs(1))?;
        match schedule.fate("large") {
            Some(Fate::Unknown) => {}
            fate => return Err(format!("the large entry: {fate:?}")),
        }
        schedule.pass(Duration::from_secs(28))?;
        if schedule.applied(leader) == before
            || schedule.applied(leader) < schedule.last_log(leader)
        {
            return Err("the large entry is not committed".to_owned());
        }
        schedule.set_all_links(leader, Link::default());
        schedule.set_all_links(third, Link::default());
        schedule.check()
    });
}

/// During a transfer of leadership calls wait, and none fails that can wait for long enough. One
/// election is enough, and the successor is the replica that was asked for.
#[test]
fn a_transfer_of_leadership_fails_no_call() {
    crate::run(11, |schedule: &mut Schedule| {
        let (mut leader, mut successor) = schedule.formed()?;
        schedule.pass(Duration::from_secs(2))?;
        for _ in 0..10 {
            let term = schedule.term();
            let began = schedule.now();
            schedule.transfer_leadership(leader, successor);
            schedule.until("the successor leads", |schedule| schedule.leads(successor))?;
            let elected = schedule.now();
            schedule.pass(Duration::from_secs(4))?;
            let failed = schedule.failed_calls(began, elected);
            if schedule.term() != term + 1 || !schedule.leads(successor) || !failed.is_empty() {
                return Err(format!(
                    "the term is {} after {term}, and these calls failed: {failed:?}",
                    schedule.term()
                ));
            }
            // The voters' promise to the previous leader lasts for 700 ms, and nobody waits for its
            // end. Each message takes up to 10 ms.
            if elected.saturating_sub(began) > Duration::from_millis(200) {
                return Err(format!("nobody led from {began:?} to {elected:?}"));
            }
            std::mem::swap(&mut leader, &mut successor);
        }
        schedule.check()
    });
}

/// Five voters need a third vote for the successor, which comes once the promises to the previous
/// leader have run out.
#[test]
fn five_replicas_transfer_leadership_by_one_election() {
    crate::run_with(12, 5, |schedule: &mut Schedule| {
        let (leader, successor) = schedule.formed()?;
        let term = schedule.term();
        schedule.transfer_leadership(leader, successor);
        schedule.until("the successor leads", |schedule| schedule.leads(successor))?;
        schedule.pass(Duration::from_secs(2))?;
        if schedule.term() != term + 1 {
            return Err(format!("the term is {} after {term}", schedule.term()));
        }
        schedule.recover()?;
        schedule.check()
    });
}

/// The third replica does not hear the leader, so it votes for the successor at once. The leader
/// hears of that election late, and must have stopped leading before.
#[test]
fn a_leader_resigns_before_its_successor_stands() {
    crate::run(13, |schedule: &mut Schedule| {
        let (leader, successor) = schedule.formed()?;
        schedule.stop_clients();
        schedule.pass(Duration::from_secs(4))?;
        schedule.set_links_between(
            leader,
            3 - leader - successor,
            Link {
                cut: true,
                ..Link::default()
            },
        );
        schedule.set_links_between(
            leader,
            successor,
            Link {
                latency: Duration::from_millis(150),
                ..Link::default()
            },
        );
        schedule.pass(Duration::from_secs(2))?;
        schedule.transfer_leadership(leader, successor);
        // Every step checks that no two replicas lead.
        schedule.until("the successor leads", |schedule| schedule.leads(successor))?;
        schedule.set_all_links(leader, Link::default());
        schedule.check()
    });
}
