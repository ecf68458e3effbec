//! Bootstrap and membership changes.

use std::time::{Duration, Instant};

use holdfast_raft::{MemberError, Phase, ProposeError};

use crate::cluster::{Cluster, free_address, put_node, soon, wipe};
use crate::elections::{TRICKLE, behind_a_slow_link};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_waits_for_all_initial_members() {
    let mut cluster = Cluster::new(3);
    cluster.start("a").await;
    cluster.start("b").await;
    cluster
        .wait_phase(
            "a",
            |phase| matches!(phase, Phase::Forming { why } if why.contains("waiting for c")),
        )
        .await;
    let early = cluster.node("a").propose(vec![put_node("n")], soon()).await;
    assert!(
        matches!(early, Err(ProposeError::NotReady { .. })),
        "{early:?}"
    );
    cluster.start("c").await;
    cluster.ready().await;
    let groups: Vec<_> = cluster
        .replicas
        .values()
        .map(|replica| replica.node.cluster())
        .collect();
    assert!(
        groups[0].is_some() && groups.iter().all(|group| *group == groups[0]),
        "{groups:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_mismatch_prevents_bootstrap() {
    let mut cluster = Cluster::new(2);
    cluster.start("a").await;
    let mut config = cluster.config("b");
    "another".clone_into(&mut config.cluster_token);
    let b = crate::cluster::Replica::start(config)
        .await
        .expect("the replica starts");
    cluster.replicas.insert("b".to_owned(), b);
    cluster
        .wait_phase(
            "a",
            |phase| matches!(phase, Phase::Forming { why } if why.contains("token")),
        )
        .await;
    cluster.kill("b");
    cluster.start("b").await;
    cluster.ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn an_empty_replica_does_not_join_until_its_member_is_replaced() {
    let mut cluster = Cluster::formed(3).await;
    cluster
        .node("a")
        .propose(vec![put_node("n")], soon())
        .await
        .expect("the proposal is applied");
    for name in ["c", "a"] {
        let former = cluster.node(name).id();
        cluster.kill(name);
        wipe(&cluster.data_dir(name));
        cluster.start(name).await;
        let command = format!("holdfast member replace {name}");
        cluster
            .wait_phase(
                name,
                |phase| matches!(phase, Phase::Outside { why } if why.contains(&command)),
            )
            .await;
        let refused = cluster
            .node(name)
            .propose(vec![put_node("m")], soon())
            .await;
        assert!(
            matches!(refused, Err(ProposeError::NotReady { .. })),
            "{refused:?}"
        );
        cluster
            .node("b")
            .ready(soon())
            .await
            .expect("two of three are a quorum");
        cluster
            .node("b")
            .replace(name, None, soon())
            .await
            .expect("the member is replaced");
        cluster.ready().await;
        let members = cluster.node("b").members().await;
        assert_eq!(members.len(), 3, "{members:?}");
        assert!(
            members
                .iter()
                .all(|member| member.voter && member.id.node != former),
            "{members:?}"
        );
        cluster.agree().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_lost_member_is_replaced() {
    let cluster = Cluster::formed(3).await;
    let refused = cluster.node("a").replace("b", None, soon()).await;
    assert_eq!(
        refused,
        Err(MemberError::NothingToReplace {
            name: "b".to_owned()
        })
    );
    let refused = cluster.node("b").replace("x", None, soon()).await;
    assert_eq!(
        refused,
        Err(MemberError::Unknown {
            name: "x".to_owned()
        })
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_moves_to_another_address() {
    let mut cluster = Cluster::formed(3).await;
    cluster.kill("b");
    wipe(&cluster.data_dir("b"));
    let address = free_address();
    cluster.members[1].1.clone_from(&address);
    cluster.start("b").await;
    cluster
        .node("a")
        .ready(soon())
        .await
        .expect("two of three are a quorum");
    cluster
        .node("a")
        .replace("b", Some(&address), soon())
        .await
        .expect("the member is replaced");
    cluster.ready().await;
    cluster.agree().await;
}

/// A learner that catches up gets no vote yet, and the refusal says how far it is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn a_learner_that_is_behind_is_not_promoted() {
    let (mut cluster, leader, name) = behind_a_slow_link().await;
    let node = cluster.node(&leader).clone();
    node.remove(&name, soon())
        .await
        .expect("the others are a quorum");
    wipe(&cluster.data_dir(&name));
    cluster.links[&name].0.slow(TRICKLE);
    cluster.start(&name).await;
    let address = cluster.config(&name).address;
    node.add_learner(&name, &address, soon())
        .await
        .expect("the learner is added");
    // Over this link the learner may not even answer in time, which is a refusal of its own.
    let mut refused = Ok(());
    let give_up = soon();
    while Instant::now() < give_up {
        refused = node
            .promote(&name, Instant::now() + Duration::from_secs(8))
            .await;
        if !matches!(&refused, Err(MemberError::Refused { why }) if why.contains("is unreachable"))
        {
            break;
        }
    }
    let last = node.status().await.last_log.expect("there is a log");
    let why = format!("{name} has replicated 0 of {last} log entries");
    assert!(
        matches!(&refused, Err(MemberError::Refused { why: told }) if told.contains(&why)),
        "{refused:?}"
    );
    assert_eq!(
        node.members()
            .await
            .iter()
            .filter(|member| member.voter)
            .count(),
        2
    );
    cluster.links[&name].0.slow(0);
    let give_up = soon();
    while let Err(error) = node.promote(&name, soon()).await {
        assert!(Instant::now() < give_up, "{error}");
    }
    cluster.agree().await;
    assert_eq!(
        node.members()
            .await
            .iter()
            .filter(|member| member.voter)
            .count(),
        3
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_grows_and_shrinks() {
    let mut cluster = Cluster::formed(1).await;
    cluster
        .node("a")
        .propose(vec![put_node("n")], soon())
        .await
        .expect("the proposal is applied");
    for name in ["b", "c"] {
        let address = free_address();
        let founders = cluster.members.clone();
        cluster.members.push((name.to_owned(), address.clone()));
        let mut config = cluster.config(name);
        config.initial_members = founders;
        let replica = crate::cluster::Replica::start(config)
            .await
            .expect("the replica starts");
        cluster.replicas.insert(name.to_owned(), replica);
        cluster
            .node("a")
            .add_learner(name, &address, soon())
            .await
            .expect("the learner is added");
        cluster
            .node("a")
            .add_learner(name, &address, soon())
            .await
            .expect("a repeat changes nothing");
        cluster
            .node("a")
            .promote(name, soon())
            .await
            .expect("the learner is promoted");
    }
    cluster.agree().await;
    assert_eq!(
        cluster
            .node("c")
            .members()
            .await
            .iter()
            .filter(|member| member.voter)
            .count(),
        3
    );
    cluster
        .node("a")
        .transfer_leadership(Some("c"), soon())
        .await
        .expect("leadership is transferred");
    cluster
        .node("b")
        .remove("a", soon())
        .await
        .expect("the member is removed");
    cluster.kill("a");
    cluster
        .node("b")
        .propose(vec![put_node("m")], soon())
        .await
        .expect("two replicas go on");
    assert_eq!(cluster.node("b").members().await.len(), 2);
}

/// A replacement may wait for long. It does not undo a change of the voters that is made meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn a_voter_that_is_added_during_a_replacement_stays() {
    let (mut cluster, leader, name) = behind_a_slow_link().await;
    let node = cluster.node(&leader).clone();
    wipe(&cluster.data_dir(&name));
    cluster.links[&name].0.slow(TRICKLE);
    cluster.start(&name).await;
    let address = free_address();
    cluster.members.push(("d".to_owned(), address.clone()));
    cluster.start("d").await;
    let meanwhile = async {
        let give_up = soon();
        while node.members().await.len() < 4 {
            assert!(Instant::now() < give_up, "the replacement begins");
            tokio::task::yield_now().await;
        }
        node.add_learner("d", &address, soon())
            .await
            .expect("the learner is added");
        node.promote("d", soon())
            .await
            .expect("the learner is promoted");
        cluster.links[&name].0.slow(0);
    };
    let (replaced, ()) = tokio::join!(node.replace(&name, None, soon()), meanwhile);
    replaced.expect("the member is replaced");
    let voters: Vec<_> = node
        .members()
        .await
        .into_iter()
        .filter(|it| it.voter)
        .map(|it| it.id.name)
        .collect();
    assert_eq!(voters, ["a", "b", "c", "d"]);
}
