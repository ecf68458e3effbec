//! Sets the clocks of real replicas years ahead and back.

use holdfast_api::Client;
use holdfast_api::v1::command::Action;
use holdfast_api::v1::{
    Grant, ListPoolsRequest, Owner, Pool, PutPool, Reference, ReleaseGrant, ReleaseReservation,
    Reserve, ReserveSpec,
};
use holdfast_e2e::clock::Clock;
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::requests::{grant, named, only, propose, put_pool, release};
use holdfast_test_support::{eventually, http_get};

use crate::cluster_version::until_raised;

/// Declares a pool whose freed addresses cool down for this long.
fn cooling_pool(name: &str, cidr: &str, cool_down: &str) -> Action {
    let Action::PutPool(put) = put_pool(name, cidr) else {
        unreachable!("it is a pool")
    };
    Action::PutPool(PutPool {
        cool_down: cool_down.to_owned(),
        ..put
    })
}

/// A pool as it is now.
async fn pool(client: &Client, name: &str) -> Pool {
    let request = ListPoolsRequest {
        name: name.to_owned(),
        ..ListPoolsRequest::default()
    };
    client
        .list_pools(request)
        .await
        .expect("a group that is whole")
        .items
        .remove(0)
}

/// Declares and deletes a StatefulSet that retains one address of a pool for this long.
async fn retain(client: &Client, pool: &str, when_deleted: &str) {
    let id = Some(Reference {
        namespace: "db".to_owned(),
        ..named("StatefulSet", pool)
    });
    let spec = ReserveSpec {
        replicas: 1,
        pools: vec![pool.to_owned()],
        contiguity: "preferred".to_owned(),
        when_scaled: "retain".to_owned(),
        when_deleted: when_deleted.to_owned(),
        ..ReserveSpec::default()
    };
    let reserve = Action::Reserve(Reserve {
        id: id.clone(),
        uid: pool.to_owned(),
        spec: Some(spec),
    });
    // Only an ordinal that has had a Pod is retained (R6.5).
    let pod = Reference {
        namespace: "db".to_owned(),
        ..named("Pod", &format!("{pool}-0"))
    };
    let owner = Owner {
        namespace: pod.namespace.clone(),
        name: pod.name.clone(),
        uid: pod.name.clone(),
        stateful_set: id.clone().map(|id| Reference {
            ordinal: Some(0),
            ..id
        }),
        ..Owner::default()
    };
    let bind = Action::Grant(Grant {
        owner: Some(owner),
        pools: vec![pool.to_owned()],
        ..Grant::default()
    });
    let unbind = Action::ReleaseGrant(ReleaseGrant {
        uid: pod.name.clone(),
        owner: Some(pod),
        revision: None,
    });
    for action in [
        reserve,
        bind,
        unbind,
        Action::ReleaseReservation(ReleaseReservation {
            id,
            uid: pool.to_owned(),
        }),
    ] {
        let answer = client
            .propose_repeatedly(propose([action]))
            .await
            .expect("a group that is whole");
        only(answer).expect("it is not refused");
    }
}

/// Asserts that time passes as it should: a short cool-down and a short retention end, and long
/// ones do not.
async fn time_goes_on(client: &Client, round: &str) {
    retain(client, "retained", "300ms").await;
    for action in [grant(round, "short", None), release(round)] {
        client
            .propose_repeatedly(propose([action]))
            .await
            .expect("a group that is whole");
    }
    eventually("a short cool-down ends", async || {
        (pool(client, "short").await.cooling == 0).then_some(())
    })
    .await;
    eventually("a short retention ends", async || {
        (pool(client, "retained").await.used == 0).then_some(())
    })
    .await;
    let long = pool(client, "long").await;
    assert_eq!(
        (long.cooling, long.used),
        (1, 1),
        "a day has not passed: {round}"
    );
}

/// Clocks are set ten years ahead and back, while a replica leads and before one is elected.
/// Nothing ends early, and nothing hangs.
#[tokio::test]
async fn a_clock_ten_years_off_ends_nothing_early_and_hangs_nothing() {
    let clocks: Vec<_> = (0..3).map(|_| Clock::real()).collect();
    let set = |number: usize, offset: &str| clocks[number].set(offset);
    let mut group = FaultCluster::new(3, &[]);
    for (number, clock) in clocks.iter().enumerate() {
        let variables = clock
            .environment()
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        group.replicas[number].environment.extend(variables);
        group.start(number);
    }
    let mut leader = group.leader().await;
    let client = group.client();
    let pools = propose([
        cooling_pool("short", "10.0.0.0/24", "300ms"),
        cooling_pool("long", "10.1.0.0/24", "1d"),
        put_pool("retained", "10.2.0.0/24"),
    ]);
    client
        .propose_repeatedly(pools)
        .await
        .expect("a group that is formed");
    retain(&client, "long", "1d").await;
    for action in [grant("a", "long", None), release("a")] {
        client
            .propose_repeatedly(propose([action]))
            .await
            .expect("a group that is formed");
    }
    time_goes_on(&client, "now").await;
    for offset in ["+2d", "-2d", "+10y", "-10y", "+0"] {
        set(leader, offset);
        time_goes_on(&client, &format!("the leader's clock at {offset}")).await;
    }
    for offset in ["+10y", "-10y", "+0"] {
        (0..3).for_each(|number| set(number, offset));
        group.kill(leader);
        let next = group.leader().await;
        time_goes_on(&client, &format!("a leader elected at {offset}")).await;
        group.start(leader);
        leader = next;
        group.quiescent().await;
    }
    group.assert_equal_digests().await;
}

/// All replicas are stopped for 400 days. A majority of them starts again, and dates its first
/// change correctly.
#[tokio::test]
async fn times_are_true_after_a_long_downtime() {
    let clock = Clock::real();
    let mut group = FaultCluster::new(3, &[]);
    clock.set("-400d");
    for number in 0..3 {
        let variables = clock
            .environment()
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        group.replicas[number].environment.extend(variables);
        group.start(number);
    }
    group.leader().await;
    let client = group.client();
    for action in [
        cooling_pool("long", "10.1.0.0/24", "30d"),
        grant("then", "long", None),
        release("then"),
    ] {
        client
            .propose_repeatedly(propose([action]))
            .await
            .expect("a group that is formed");
    }
    // Two replicas cannot raise the cluster version above the floor.
    until_raised(&group).await;
    (0..3).for_each(|number| group.kill(number));
    clock.set("+0");
    let since = jiff::Timestamp::now();
    (0..2).for_each(|number| group.start(number));
    group.leader().await;
    client
        .propose_repeatedly(propose([grant("now", "long", None)]))
        .await
        .expect("a majority runs");
    let history = group
        .holdfast(&["history", "--owner", "now", "-o", "json"])
        .await
        .expect(0)
        .json();
    let at: jiff::Timestamp = history["items"][0]["from"]["at"]
        .as_str()
        .expect("a time")
        .parse()
        .expect("RFC 3339");
    assert!((since..=jiff::Timestamp::now()).contains(&at), "{at}");
    assert_eq!(pool(&client, "long").await.cooling, 0);
}

async fn begin_periods(client: &Client, name: &str, cidr: &str) {
    let actions = [
        cooling_pool(name, cidr, "1d"),
        grant(name, name, None),
        release(name),
    ];
    client
        .propose_repeatedly(propose(actions))
        .await
        .expect("a majority runs");
    retain(client, name, "1d").await;
}

/// The ledger serves with a time that lags, and catches up under another leader.
#[tokio::test]
async fn a_period_that_begins_while_the_time_lags_keeps_its_length() {
    #[derive(Debug, PartialEq)]
    enum Cause {
        LeaderClock,
        FollowerClock,
        Suspension,
    }

    for cause in [Cause::LeaderClock, Cause::FollowerClock, Cause::Suspension] {
        let clocks: Vec<_> = (0..3).map(|_| Clock::real()).collect();
        let mut group = FaultCluster::new(3, &[]);
        for (number, clock) in clocks.iter().enumerate() {
            let variables = clock
                .environment()
                .map(|(name, value)| (name.to_owned(), value.to_owned()));
            group.replicas[number].environment.extend(variables);
            group.start(number);
        }
        until_raised(&group).await;
        let client = group.client();
        begin_periods(&client, "before", "10.0.0.0/24").await;

        let leader = group.leader().await;
        let follower = (leader + 1) % 3;
        let late = (leader + 2) % 3;
        let (right, offset) = match cause {
            Cause::LeaderClock => (vec![follower, late], "+2d"),
            Cause::FollowerClock => (vec![leader, late], "+2d"),
            Cause::Suspension => (vec![leader, follower, late], "+9d"),
        };
        group.kill(late);
        for number in right {
            clocks[number].set(offset);
        }
        begin_periods(&client, "during", "10.1.0.0/24").await;

        group.kill(leader);
        group.kill(follower);
        (0..3).for_each(|number| group.start(number));
        group.leader().await;
        eventually("the downtime counts", async || {
            drop(
                client
                    .propose_repeatedly(propose([release("nobody")]))
                    .await,
            );
            (pool(&client, "before").await.used == 0).then_some(())
        })
        .await;

        let during = pool(&client, "during").await;
        assert_eq!((during.cooling, during.used), (1, 1), "{cause:?}");
        group.assert_equal_digests().await;
    }
}

#[tokio::test]
async fn the_status_shows_a_time_in_doubt_and_no_command_counts_as_rejected() {
    let clock = Clock::real();
    let mut group = FaultCluster::new(3, &[]);
    let variables = clock
        .environment()
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    group.replicas[1].environment.extend(variables);
    let (host, _) = group.replicas[0].listen.split_once(':').expect("a port");
    let metrics = format!("{host}:7680");
    group.replicas[0]
        .options
        .push(format!("--metrics-listen={metrics}"));
    (0..3).for_each(|number| group.start(number));
    until_raised(&group).await;

    let expect_doubt = async |group: &FaultCluster, is_in_doubt: bool| {
        eventually("the status follows the doubt", async || {
            let request = propose([release("nobody")]);
            group.client().propose_repeatedly(request).await.ok()?;
            let status = group.holdfast(&["status", "-o", "json"]).await.json();
            (status["timeInDoubt"] == is_in_doubt).then_some(())
        })
        .await;
        let text = group.holdfast(&["status"]).await.out;
        assert_eq!(text.contains("time is in doubt"), is_in_doubt, "{text}");
    };
    expect_doubt(&group, false).await;

    eventually("the first replica leads", async || {
        let name = &group.replicas[0].name;
        group.holdfast(&["leader", "transfer", "--to", name]).await;
        (group.leader().await == 0).then_some(())
    })
    .await;
    group.kill(2);
    clock.set("+30");
    expect_doubt(&group, true).await;
    group.start(2);
    expect_doubt(&group, false).await;

    let scraped = http_get(&metrics, "/metrics");
    assert!(
        scraped.contains("\nholdfast_commands_refused_total 0\n"),
        "{scraped}"
    );
}

#[tokio::test]
async fn the_age_of_a_replayed_entry_is_no_clock_skew() {
    let clock = Clock::real();
    let mut group = FaultCluster::new(3, &[]);
    let variables = clock
        .environment()
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    for number in 0..3 {
        group.replicas[number].environment.extend(variables.clone());
        group.start(number);
    }
    until_raised(&group).await;
    let leader = group.leader().await;
    let late = (leader + 1) % 3;
    let client = group.client_of(leader);
    let write = async |owner: &str| {
        let written = client.propose_repeatedly(propose([release(owner)])).await;
        written.expect("a quorum").index
    };
    let read_skew = async |group: &FaultCluster, index| {
        eventually("it has caught up", async || {
            let status = group.status(late).await.ok()?;
            (status.applied_index >= index).then_some(status.clock_skew_ms)
        })
        .await
    };

    // All clocks agree, and the entry is 100 s old when the replica gets it.
    group.kill(late);
    let index = write("missed").await;
    clock.set("+100");
    group.start(late);
    let skew = read_skew(&group, index).await;
    assert!(skew.abs() < 60_000, "{skew}");

    let own_clock = Clock::real();
    own_clock.set("+300");
    group.kill(late);
    let variables = own_clock
        .environment()
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    group.replicas[late].environment.extend(variables);
    group.start(late);
    eventually("a wrong clock is still reported", async || {
        (read_skew(&group, write("seen").await).await > 60_000).then_some(())
    })
    .await;
}
