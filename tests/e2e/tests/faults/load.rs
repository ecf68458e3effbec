//! Clients that read and write through every fault, and record their history.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_api::v1::{ListAddressesRequest, Read};
use holdfast_api::{Client, ClientError};
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::eventually;
use holdfast_test_support::requests::{
    grant, holder, named, only, owner, propose, put_pool, release,
};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;

use crate::address_model::{Address, Call, Reply};
use crate::linearizability::{Clock, Operation, check};

/// The pool of contended addresses. Owners ask for them by address, and compete for them.
const CONTENDED: &str = "contended";
/// How many contended addresses there are.
const ADDRESSES: usize = 24;
/// The pool of kept addresses. Owners ask for any of them, and never release it.
const KEPT: &str = "kept";
/// How long a client waits for an answer. An election takes less.
const TIMEOUT: Duration = Duration::from_secs(8);

type History = Vec<Operation<Call, Reply>>;

/// Clients and readers at work.
pub(crate) struct Load {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    clock: Clock,
    /// The calls about each contended address.
    histories: Mutex<HashMap<usize, History>>,
    /// Acknowledged grants of kept addresses: owner, address, revision.
    kept: Mutex<Vec<(String, String, u64)>>,
    /// Owners that do not know whether they got a kept address.
    unknown: Mutex<Vec<String>>,
    /// The reason for each call with an unknown outcome.
    why_unknown: Mutex<Vec<String>>,
    /// The holder of each kept address, as any answer showed it.
    seen: Mutex<HashMap<String, String>>,
    /// Linearizable answers: the times of call and answer, and the ledger's revision.
    revisions: Mutex<Vec<(u64, u64, u64)>>,
    reads: AtomicU64,
    stale_reads: AtomicU64,
}

/// How much was done and seen.
#[derive(Debug)]
pub(crate) struct Counts {
    /// Calls about contended addresses that were answered.
    pub(crate) answered: usize,
    /// The calls with an unknown outcome, counted by reason.
    pub(crate) unknown: BTreeMap<String, usize>,
    /// Acknowledged grants of kept addresses.
    pub(crate) kept: usize,
    /// Linearizable reads of kept addresses.
    pub(crate) reads: u64,
    /// Stale reads of kept addresses.
    pub(crate) stale_reads: u64,
}

impl Load {
    /// Starts `clients` writers and two readers on a cluster that is formed.
    pub(crate) async fn start(group: &FaultCluster, clients: usize, seed: u64) -> Load {
        let pools = propose([
            put_pool(CONTENDED, "10.1.0.0/24"),
            put_pool(KEPT, "10.64.0.0/10"),
        ]);
        group
            .client()
            .propose_repeatedly(pools)
            .await
            .expect("a group that is formed");
        let shared = Arc::new(Shared::default());
        let mut tasks = JoinSet::new();
        for number in 0..clients {
            let client = group.client().with_timeout(TIMEOUT);
            let random = StdRng::seed_from_u64(seed.wrapping_add(number as u64));
            tasks.spawn(
                Writer {
                    shared: shared.clone(),
                    client,
                    number,
                    random,
                    asked: 0,
                }
                .run(),
            );
        }
        for number in 0..2 {
            let stale = group
                .endpoints()
                .iter()
                .map(|at| Client::new([at]).expect("a good endpoint"))
                .collect();
            let random = StdRng::seed_from_u64(seed ^ number);
            tasks.spawn(read(
                shared.clone(),
                group.client().with_timeout(TIMEOUT),
                stale,
                random,
            ));
        }
        Load { shared, tasks }
    }

    /// How many grants of kept addresses were acknowledged so far.
    pub(crate) fn acknowledged(&self) -> usize {
        self.shared.kept.lock().len()
    }

    /// Waits until two more grants of kept addresses are acknowledged.
    pub(crate) async fn progress(&self) {
        // A client may have asked for the first one earlier.
        let enough = self.acknowledged() + 2;
        eventually("grants are acknowledged", async || {
            (self.acknowledged() >= enough).then_some(())
        })
        .await;
    }

    /// Stops the clients, and waits until every call has ended.
    pub(crate) async fn stop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("what a client saw is right");
        }
    }

    /// Checks everything that was seen against the cluster as it is now. Call [`stop`](Load::stop)
    /// first.
    pub(crate) async fn check(&self, group: &FaultCluster) -> Counts {
        let shared = &self.shared;
        let mut answered = 0;
        for (address, history) in shared.histories.lock().iter() {
            answered += history.iter().filter(|call| call.reply.is_some()).count();
            check::<Address>(history).unwrap_or_else(|error| panic!("address {address}: {error}"));
        }
        check_revisions(&mut shared.revisions.lock());
        let held = all_grants(group).await;
        let kept = shared.kept.lock().clone();
        for (owner, address, revision) in &kept {
            assert_eq!(
                held.get(address),
                Some(&(owner.clone(), *revision)),
                "{address} was acknowledged to {owner}"
            );
        }
        let lost: std::collections::HashSet<_> = shared.unknown.lock().iter().cloned().collect();
        let acknowledged: std::collections::HashSet<_> =
            kept.iter().map(|(owner, ..)| owner).collect();
        for (owner, _) in held.values() {
            assert!(
                acknowledged.contains(owner) || lost.contains(owner),
                "{owner} holds an address, though its call was answered as not done"
            );
        }
        let mut unknown = BTreeMap::new();
        for why in shared.why_unknown.lock().iter() {
            *unknown.entry(why.clone()).or_default() += 1;
        }
        Counts {
            answered,
            unknown,
            kept: kept.len(),
            reads: shared.reads.load(Ordering::Relaxed),
            stale_reads: shared.stale_reads.load(Ordering::Relaxed),
        }
    }
}

/// All kept addresses: address → (owner, revision). Fails if an address is listed twice.
async fn all_grants(group: &FaultCluster) -> BTreeMap<String, (String, u64)> {
    let client = group.client();
    let mut held = BTreeMap::new();
    let mut page_token = String::new();
    loop {
        let read = Some(Read {
            page_size: 10_000,
            page_token,
            stale: false,
        });
        let request = ListAddressesRequest {
            read,
            of: vec![named("IPPool", KEPT)],
        };
        let part = client
            .list_addresses(request)
            .await
            .expect("a group that is whole again");
        for grant in part.items {
            let owner = owner(&grant).expect("a named owner").to_owned();
            let before = held.insert(grant.address.clone(), (owner, grant.revision));
            assert_eq!(before, None, "{} is listed twice", grant.address);
        }
        page_token = part.next_page_token;
        if page_token.is_empty() {
            return held;
        }
    }
}

/// Asserts that no answer shows an older revision than another answer that came before its call.
fn check_revisions(answers: &mut [(u64, u64, u64)]) {
    let mut returned: Vec<_> = answers
        .iter()
        .map(|&(_, returned, revision)| (returned, revision))
        .collect();
    returned.sort_unstable();
    answers.sort_unstable();
    let mut at = 0;
    let mut newest = 0;
    for &(invoked, _, revision) in answers.iter() {
        while at < returned.len() && returned[at].0 < invoked {
            newest = newest.max(returned[at].1);
            at += 1;
        }
        assert!(
            revision >= newest,
            "an answer shows revision {revision} after another showed {newest}"
        );
    }
}

/// One client. Half of its calls are about contended addresses, and half ask for an address to
/// keep.
struct Writer {
    shared: Arc<Shared>,
    client: Client,
    number: usize,
    random: StdRng,
    /// How many times it has asked for an address to keep.
    asked: u64,
}

impl Writer {
    async fn run(mut self) {
        while !self.shared.stop.load(Ordering::Relaxed) {
            if self.random.random_bool(0.5) {
                self.keep_one().await;
            } else {
                self.contend().await;
            }
        }
    }

    /// Asks for any address to keep. If the outcome of the call is unknown, retries it half of the
    /// time.
    async fn keep_one(&mut self) {
        self.asked += 1;
        let owner = format!("c{}-{}", self.number, self.asked);
        let request = propose([grant(&owner, KEPT, None)]);
        let mut answer = self.client.propose(request.clone()).await;
        if matches!(answer, Err(ClientError::FateUnknown { .. })) && self.random.random_bool(0.5) {
            let unknown = answer;
            // A failed repetition says nothing about the first call.
            answer = self.client.propose_repeatedly(request).await.or(unknown);
        }
        match answer {
            Ok(answer) => {
                let outcome = only(answer).expect("there are enough addresses");
                let [granted] = &outcome.granted[..] else {
                    panic!("one address: {outcome:?}")
                };
                saw(&self.shared, &granted.first, &owner);
                self.shared
                    .kept
                    .lock()
                    .push((owner, granted.first.clone(), granted.revision));
            }
            Err(ClientError::FateUnknown { why }) => {
                self.shared.why_unknown.lock().push(why);
                self.shared.unknown.lock().push(owner);
            }
            Err(error) => not_done(&error),
        }
    }

    /// Grants, releases or reads a contended address.
    async fn contend(&mut self) {
        let at = self.random.random_range(0..ADDRESSES);
        let address = format!("10.1.0.{}", at + 10);
        let owner = u32::try_from(self.number).expect("few clients");
        let call = match self.random.random_range(0..10) {
            0..5 => Call::Grant(owner),
            5..8 => Call::Release(owner),
            _ => Call::Read,
        };
        let invoked = self.shared.clock.now();
        let answer = match call {
            Call::Grant(_) => {
                self.ask(grant(&name(owner, at), CONTENDED, Some(&address)))
                    .await
            }
            Call::Release(_) => self.ask(release(&name(owner, at))).await,
            Call::Read => self.read(&address).await,
        };
        let returned = self.shared.clock.now();
        let reply = match answer {
            Ok((reply, revision)) => {
                self.shared
                    .revisions
                    .lock()
                    .extend(revision.map(|revision| (invoked, returned, revision)));
                Some((reply, returned))
            }
            Err(ClientError::FateUnknown { why }) if call != Call::Read => {
                self.shared.why_unknown.lock().push(why);
                None
            }
            Err(error) => return not_done(&error),
        };
        let operation = Operation {
            client: self.number,
            call,
            invoked,
            reply,
        };
        self.shared
            .histories
            .lock()
            .entry(at)
            .or_default()
            .push(operation);
    }

    /// The reply, and the ledger's revision if the answer has it.
    async fn ask(
        &self,
        action: holdfast_api::v1::command::Action,
    ) -> Result<(Reply, Option<u64>), ClientError> {
        let answer = only(self.client.propose(propose([action.clone()])).await?);
        Ok(match (answer, action) {
            (Ok(outcome), holdfast_api::v1::command::Action::Grant(_)) => {
                let [granted] = &outcome.granted[..] else {
                    panic!("one address: {outcome:?}")
                };
                let reply = Reply::Granted {
                    revision: granted.revision,
                    changed: outcome.changed,
                };
                (reply, Some(outcome.revision))
            }
            (Ok(outcome), _) => {
                let reply = if outcome.changed {
                    Reply::Released
                } else {
                    Reply::NotHeld
                };
                (reply, Some(outcome.revision))
            }
            (Err(refusal), _) => {
                assert_eq!(refusal.code, "AddressHeld", "{refusal:?}");
                (
                    Reply::HeldBy(owner_in(&refusal.holder.expect("it says by whom").name)),
                    None,
                )
            }
        })
    }

    async fn read(&self, address: &str) -> Result<(Reply, Option<u64>), ClientError> {
        let answer = self.client.list_addresses(holder(address, false)).await?;
        let held = answer
            .items
            .first()
            .map(|held| (owner_in(owner(held).expect("a named owner")), held.revision));
        Ok((
            Reply::Holder(held),
            Some(answer.header.expect("each has one").revision),
        ))
    }
}

/// The name under which a client owns a contended address. A client has one name for each of them,
/// because an owner holds only one address.
fn name(client: u32, address: usize) -> String {
    format!("{client}/{address}")
}

fn owner_in(name: &str) -> u32 {
    name.split_once('/')
        .and_then(|(client, _)| client.parse().ok())
        .expect("a name that we made")
}

/// These errors promise that nothing was done, so the call is left out of the history. A broken
/// promise then shows as a violation.
fn not_done(error: &ClientError) {
    assert!(
        matches!(
            error,
            ClientError::Unreachable { .. } | ClientError::Overloaded { .. }
        ),
        "{error:?}"
    );
}

/// Records who holds a kept address. Fails if another owner was seen to hold it.
fn saw(shared: &Shared, address: &str, owner: &str) {
    let before = shared
        .seen
        .lock()
        .insert(address.to_owned(), owner.to_owned());
    assert!(
        before.as_deref().is_none_or(|before| before == owner),
        "{address} is held by {owner} and {before:?}"
    );
}

/// Reads kept addresses all the time: linearizably from any replica, and stale from each.
async fn read(shared: Arc<Shared>, client: Client, replicas: Vec<Client>, mut random: StdRng) {
    while !shared.stop.load(Ordering::Relaxed) {
        let known = {
            let kept = shared.kept.lock();
            if kept.is_empty() {
                None
            } else {
                Some(kept[random.random_range(0..kept.len())].clone())
            }
        };
        let Some((by, address, _)) = known else {
            tokio::task::yield_now().await;
            continue;
        };
        if let Ok(answer) = client.list_addresses(holder(&address, false)).await {
            let held = answer
                .items
                .first()
                .unwrap_or_else(|| panic!("{address} was acknowledged to {by}, and is free"));
            saw(&shared, &address, owner(held).expect("a named owner"));
            shared.reads.fetch_add(1, Ordering::Relaxed);
        }
        let replica = &replicas[random.random_range(0..replicas.len())];
        if let Ok(answer) = replica.list_addresses(holder(&address, true)).await {
            if let Some(held) = answer.items.first() {
                saw(&shared, &address, owner(held).expect("a named owner"));
            }
            shared.stale_reads.fetch_add(1, Ordering::Relaxed);
        }
    }
}
