//! The next build, and a Raft cluster whose replicas switch between builds.

use std::path::{Path, PathBuf};

use holdfast_api::raft::v1 as pb;
use holdfast_api::raft::v1::peer_client::PeerClient;
use holdfast_api::v1::{LeaderTransferRequest, PutSettings, Settings, command};
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_statemachine::codec::{self, Kind};
use holdfast_statemachine::rules::{NEWEST, Rules};
use holdfast_statemachine::set_aside::SetAsideReason;
use holdfast_statemachine::{Action, Outcome, Rejection, Source};
use holdfast_test_support::eventually;
use holdfast_test_support::requests::{grant, only, propose, put_pool};
use rustix::process::Signal;
use serde::de::value;
use serde::{Deserialize, Serialize};

/// The newest cluster version of this build.
pub(crate) const PRESENT: Rules = NEWEST;
/// That of the next build.
pub(crate) const NEXT: Rules = PRESENT + 1;

/// This build's binary.
pub(crate) fn present_build() -> PathBuf {
    holdfast_test_support::binary()
}

/// The next build's binary.
pub(crate) fn next_build() -> PathBuf {
    holdfast_e2e::tools::built("holdfast-next")
}

/// A cluster of this build with two pools. It takes a snapshot every few entries and keeps little
/// log behind it.
pub(crate) struct Mixed {
    pub(crate) group: FaultCluster,
    /// How many owners were given an address so far.
    owners: usize,
}

impl Mixed {
    pub(crate) async fn formed() -> Mixed {
        Mixed::founded(3).await
    }

    /// A cluster of three, with more replicas that are not started.
    pub(crate) async fn founded(size: usize) -> Mixed {
        let mixed = Mixed::of_build(size, &present_build()).await;
        mixed.raised(PRESENT).await;
        mixed
    }

    /// The same with replicas of any build. Its cluster version may not be raised yet.
    pub(crate) async fn of_build(size: usize, binary: &Path) -> Mixed {
        let mut group = FaultCluster::with_founders(
            3,
            size,
            &["--snapshot-entries", "30", "--snapshot-keep-entries", "5"],
        );
        group
            .replicas
            .iter_mut()
            .for_each(|replica| binary.clone_into(&mut replica.program));
        (0..3).for_each(|number| group.start(number));
        group.leader().await;
        let pools = propose([
            put_pool("first", "10.1.0.0/16"),
            put_pool("last", "10.2.0.0/16"),
        ]);
        group
            .client()
            .propose_repeatedly(pools)
            .await
            .expect("a group that is formed");
        Mixed { group, owners: 0 }
    }

    /// Stops a replica as an operator does, and starts it with this program.
    pub(crate) async fn restart(&mut self, number: usize, program: PathBuf) {
        self.stop(number).await;
        self.group.replicas[number].program = program;
        self.group.start(number);
        self.group.leader().await;
    }

    /// Stops a replica as an operator does.
    pub(crate) async fn stop(&mut self, number: usize) {
        self.group.signal(number, Signal::TERM);
        let ended = self.group.ended(number).await;
        assert!(ended.success(), "{ended}: {}", self.group.log(number));
    }

    /// Hands the lead to a replica, and waits until it leads.
    pub(crate) async fn let_lead(&self, number: usize) {
        let to = self.group.replicas[number].name.clone();
        eventually("the lead is handed over", async || {
            let leader = self.group.leader().await;
            if leader == number {
                return Some(());
            }
            let transfer = LeaderTransferRequest { to: to.clone() };
            drop(self.group.client_of(leader).leader_transfer(transfer).await);
            None
        })
        .await;
    }

    /// Gives some owners an address each, from either of two pools. The cluster version decides
    /// which pool that is.
    pub(crate) async fn give(&mut self, in_force: Rules) {
        for _ in 0..10 {
            self.owners += 1;
            let command::Action::Grant(mut both) =
                grant(&format!("owner-{}", self.owners), "first", None)
            else {
                unreachable!("a grant");
            };
            both.pools.push("last".to_owned());
            let given = self
                .group
                .client()
                .propose_repeatedly(propose([command::Action::Grant(both)]))
                .await;
            let outcome = only(given.expect("two of three run")).expect("there is room");
            let address = &outcome.granted[0].first;
            let expected = if in_force < NEXT { "10.1." } else { "10.2." };
            assert!(
                address.starts_with(expected),
                "{address} by rules {in_force}"
            );
        }
    }

    /// Waits until all replicas that run are equal, and asserts that this cluster version is in
    /// effect on each.
    pub(crate) async fn assert_equal(&self, in_force: Rules) {
        for status in self.group.assert_equal_digests().await {
            let rules = status.rules.expect("each says so");
            assert_eq!(rules.in_force, in_force, "{}", status.name);
        }
    }

    /// Waits until this cluster version is in effect on all replicas that run.
    pub(crate) async fn raised(&self, in_force: Rules) {
        eventually("the rules are raised", async || {
            let all = self.group.quiescent().await;
            all.iter()
                .all(|status| {
                    status
                        .rules
                        .as_ref()
                        .is_some_and(|it| it.in_force == in_force)
                })
                .then_some(())
        })
        .await;
    }

    /// Waits until the leader has asked all members, and names exactly these reasons why a newer
    /// cluster version is not in effect.
    pub(crate) async fn held_back_by(&self, expected: &[String]) {
        let what = format!("held back by {expected:?}");
        let down = |name: &str| {
            self.group
                .replicas
                .iter()
                .any(|it| it.name == name && !it.is_started())
        };
        eventually(&what, async || {
            let status = self.group.status(self.group.leader().await).await.ok()?;
            let asked = status
                .members
                .iter()
                .all(|it| it.rules.is_some() != down(&it.name));
            let by = status.rules?.held_back;
            let right = by.len() == expected.len() && expected.iter().all(|one| by.contains(one));
            (asked && right).then_some(())
        })
        .await;
    }

    /// How the leader describes a member that supports this cluster version, or that reports none.
    pub(crate) fn member(&self, number: usize, known: Option<Rules>) -> String {
        let name = &self.group.replicas[number].name;
        let said = known.map(|known| format!("{name} supports cluster version {known}"));
        said.unwrap_or_else(|| format!("{name} does not report its supported cluster version"))
    }

    /// Proposes the command that only the next build knows.
    pub(crate) async fn remark(&self) -> Result<Outcome, Rejection> {
        /// The number of the stored form of a `SetAside` with a reason, which is released.
        const SET_ASIDE_FOR: u32 = 39;

        // This build has no such reason, but it can write its bytes. Variants are numbered, and
        // this one has the first number that this build does not know.
        let is_unknown = |number: &u32| {
            SetAsideReason::deserialize(value::U32Deserializer::<value::Error>::new(*number))
                .is_err()
        };
        let reason = (0..=255).find(is_unknown).expect("fewer reasons");
        let remark = (SET_ASIDE_FOR, reason, Vec::<u8>::new());
        self.send_bytes(&(1_u64, Source::Api, None::<u64>, remark))
            .await
    }

    /// Sets the hold, or ends it with 0.
    pub(crate) async fn hold(&self, rules_hold: Rules) {
        let settings = Some(Settings {
            rules_hold: Some(rules_hold),
            ..Settings::default()
        });
        let put = PutSettings {
            settings,
            force: false,
        };
        let set = propose([command::Action::PutSettings(put)]);
        let outcome = only(
            self.group
                .client()
                .propose_repeatedly(set)
                .await
                .expect("a group that is formed"),
        );
        assert!(outcome.expect("a good setting").changed);
    }

    /// Proposes raw bytes until the leader applies them. They are laid out like a list of one
    /// command.
    async fn send_bytes(&self, commands: &impl Serialize) -> Result<Outcome, Rejection> {
        let applied = eventually("the leader takes it", async || {
            let leader = self.group.leader().await;
            match self.post(leader, commands).await?.result? {
                pb::propose_response::Result::Applied(applied) => Some(applied),
                pb::propose_response::Result::Refused(_) => None,
            }
        })
        .await;
        let outcomes: Vec<Result<Outcome, Rejection>> =
            codec::decode(Kind::Outcomes, &applied.outcomes).expect("outcomes");
        <[_; 1]>::try_from(outcomes)
            .expect("one outcome")
            .into_iter()
            .next()
            .expect("one")
    }

    /// Proposes raw bytes once to one replica, and returns its answer, if any.
    async fn post(&self, number: usize, commands: &impl Serialize) -> Option<pb::ProposeResponse> {
        let commands = codec::encode(Kind::PeerRequest, commands)
            .expect("they are short")
            .into();
        let status = self.group.status(number).await.ok()?;
        let [cluster, target] = [&status.cluster_id, &status.id]
            .map(|id| u64::from_str_radix(id, 16).expect("a number"));
        let mut peer =
            PeerClient::connect(format!("http://{}", self.group.replicas[number].address))
                .await
                .ok()?;
        let route = Some(pb::Route { cluster, target });
        let request = pb::ProposeRequest {
            route,
            commands,
            term: status.term,
            deadline_ms: u64::MAX,
        };
        peer.propose(request)
            .await
            .ok()
            .map(tonic::Response::into_inner)
    }

    /// Proposes a command that ends the leader, and returns the leader's number.
    pub(crate) async fn end_leader_by(&mut self, action: Action) -> usize {
        let leader = self.group.leader().await;
        let answer = self
            .post(leader, &(1_u64, Source::Api, None::<u64>, action))
            .await;
        let applied = answer.and_then(|answer| answer.result);
        assert!(
            !matches!(applied, Some(pb::propose_response::Result::Applied(_))),
            "{applied:?}"
        );
        leader
    }
}
