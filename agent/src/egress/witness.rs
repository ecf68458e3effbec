//! Lease renewal without a leader. The agent requests vouches from the witnesses, and may be a
//! witness itself.
//!
//! `gateway/FENCING.md` has the argument. The timing of a vouch affects only availability. Safety
//! requires that a witness counts every vouch, and never returns to an earlier witness set.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, io};

use aws_lc_rs::hmac;
use holdfast_api::gateway::derive_key;
use holdfast_api::v1::peer_message::Kind;
use holdfast_api::v1::{PeerMessage, WitnessConfig, WitnessSet};
use prost::Message;
use tracing::debug;

use super::fence::SLOTS;
use crate::files;

/// After an outage a witness keeps vouching for this long, because other agents may find the leader
/// later.
const OUTAGE_GRACE: Duration = Duration::from_secs(5);

/// One request to all witnesses.
struct Ballot {
    nonce: u64,
    /// The key of a lease that was armed before.
    lease: u32,
    vouched: BTreeSet<String>,
}

/// Saves the configuration for the next agent in this boot.
pub type SaveConfig = Box<dyn FnMut(&WitnessConfig) -> io::Result<()> + Send>;

pub struct Witness {
    node: String,
    save: SaveConfig,
    config: WitnessConfig,
    /// The open ballots, oldest first. A busy witness may answer one after the next has begun.
    ballots: VecDeque<Ballot>,
    vouches: u64,
    /// When it last vouched for each Node.
    vouched: HashMap<String, Instant>,
    /// The start and end of the current period of uninterrupted grants from a leader.
    leader_span: Option<(Instant, Instant)>,
    /// Whether the last grant had `is_leader_busy`. The leader then accepts no stream, which is an
    /// outage to other Nodes.
    is_leader_busy: bool,
}

impl Witness {
    /// `config` is the last one that an agent has saved in this boot.
    pub fn new(node: String, config: WitnessConfig, save: SaveConfig) -> Witness {
        Witness {
            node,
            save,
            config,
            ballots: VecDeque::new(),
            vouches: 0,
            vouched: HashMap::new(),
            leader_span: None,
            is_leader_busy: false,
        }
    }

    pub fn open(node: String, file: PathBuf) -> Witness {
        let config = fs::read(&file)
            .ok()
            .and_then(|bytes| WitnessConfig::decode(&*bytes).ok())
            .unwrap_or_default();
        Witness::new(
            node,
            config,
            Box::new(move |config| {
                files::write_atomically(&file, &config.encode_to_vec(), 0o600).map(drop)
            }),
        )
    }

    pub fn configure(&mut self, config: WitnessConfig) -> io::Result<()> {
        let Some(generation) = config.sets.last().map(|set| set.generation) else {
            return Ok(());
        };

        // A leader retires a set on the promise that its members never vouch in it again.
        let current = self.generation();
        if generation < current {
            debug!(generation, current, "ignoring an earlier witness set");
            return Ok(());
        }

        // The promise also binds the next agent, so the set is saved before it is reported.
        (self.save)(&config)?;
        debug!(generation, previous = current, "saved the witness sets");
        self.config = config;
        self.ballots.clear();
        Ok(())
    }

    pub fn node(&self) -> &str {
        &self.node
    }

    pub fn sets(&self) -> &[WitnessSet] {
        &self.config.sets
    }

    pub fn generation(&self) -> u64 {
        self.sets().last().map_or(0, |set| set.generation)
    }

    pub fn vouches(&self) -> u64 {
        self.vouches
    }

    /// The longest lease that the witnesses vouch for.
    pub fn max_lease(&self) -> Option<Duration> {
        self.sets()
            .last()
            .map(|set| Duration::from_millis(set.lease_ms))
    }

    /// Records a grant of this duration. The leader counts as unreachable after a third of it.
    pub fn record_grant(&mut self, lease: Duration, is_leader_busy: bool, now: Instant) {
        let since = match self.leader_span {
            Some((since, _)) if self.has_leader(now) => since,
            _ => now,
        };
        self.leader_span = Some((since, now + lease / 3));
        self.is_leader_busy = is_leader_busy;
    }

    pub fn has_leader(&self, now: Instant) -> bool {
        self.leader_span.is_some_and(|(_, until)| now < until)
    }

    /// Returns a request to each witness, for a lease that is already armed.
    pub fn request_vouches(
        &mut self,
        lease: u32,
        length: Duration,
        nonce: u64,
    ) -> Vec<(String, PeerMessage)> {
        // After a vouch, the leader waits only for the set's lease.
        let max_lease = self.max_lease();
        if max_lease.is_none_or(|max_lease| length > max_lease) {
            debug!(
                ?length,
                ?max_lease,
                "asking no witness: no set covers the lease"
            );
            self.ballots.clear();
            return Vec::new();
        }

        debug!(
            lease,
            generation = self.generation(),
            "asking the witnesses to vouch"
        );
        self.ballots.push_back(Ballot {
            nonce,
            lease,
            vouched: BTreeSet::new(),
        });
        // The slot of an older lease has been armed again.
        if self.ballots.len() > SLOTS.len() {
            self.ballots.pop_front();
        }

        let keys = self.config.keys.iter();
        keys.map(|(witness, key)| (witness.clone(), self.sign_message(Kind::Ask, nonce, key)))
            .collect()
    }

    /// Returns the vouch, or `None` if this agent refuses.
    pub fn handle_vouch_request(
        &mut self,
        request: &PeerMessage,
        now: Instant,
    ) -> Option<PeerMessage> {
        // Only the members of the current set have a key.
        if self.config.own_key.is_empty() {
            return None;
        }
        let lease = self.max_lease()?;

        // The request is for another set, or forged. Anyone can send one, so it is not logged.
        let key = derive_key(&self.config.own_key, &request.node);
        if !has_valid_signature(request, &key) {
            return None;
        }

        // If only the holder is cut off from the leader, its IPs must fail over.
        let holder = request.node.as_str();
        if self.has_leader(now) && !self.is_leader_busy && !self.is_in_grace(holder, lease, now) {
            debug!(holder, "refusing to vouch: this agent has a leader");
            return None;
        }

        // The leader learns of each vouch from this count.
        debug!(
            holder,
            is_leader_busy = self.is_leader_busy,
            "vouching for a lease"
        );
        self.vouches += 1;
        self.vouched.insert(request.node.clone(), now);
        Some(self.sign_message(Kind::Vouch, request.nonce, &key))
    }

    /// Whether an outage has just ended here, and may go on for a holder that still has its lease.
    fn is_in_grace(&self, holder: &str, lease: Duration, now: Instant) -> bool {
        let Some((leader_since, _)) = self.leader_span else {
            return false;
        };
        let last_vouch = self.vouched.get(holder);
        now < leader_since + OUTAGE_GRACE && last_vouch.is_some_and(|at| now < *at + lease)
    }

    /// Returns the key of the lease once a majority has vouched for it.
    pub fn handle_vouch(&mut self, answer: &PeerMessage) -> Option<u32> {
        let key = self.config.keys.get(&answer.node)?;
        if !has_valid_signature(answer, key) {
            return None;
        }

        // A vouch counts only for its own request, because it may precede the arming of a later lease.
        let mut ballots = self.ballots.iter_mut().enumerate();
        let (index, ballot) = ballots.find(|(_, ballot)| ballot.nonce == answer.nonce)?;

        // Only a majority is sure to have a member in the leader's blocking quorum.
        ballot.vouched.insert(answer.node.clone());
        if ballot.vouched.len() <= self.config.keys.len() / 2 {
            return None;
        }

        let lease = ballot.lease;
        debug!(lease, witnesses = ?ballot.vouched, "a majority has vouched");
        self.ballots.drain(..=index);
        Some(lease)
    }

    fn sign_message(&self, kind: Kind, nonce: u64, key: &[u8]) -> PeerMessage {
        let mac = hmac::sign(
            &hmac::Key::new(hmac::HMAC_SHA256, key),
            &signed_bytes(kind.into(), nonce),
        );
        PeerMessage {
            kind: kind.into(),
            node: self.node.clone(),
            nonce,
            mac: mac.as_ref().to_vec(),
        }
    }
}

fn has_valid_signature(message: &PeerMessage, key: &[u8]) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::verify(
        &key,
        &signed_bytes(message.kind, message.nonce),
        &message.mac,
    )
    .is_ok()
}

fn signed_bytes(kind: i32, nonce: u64) -> Vec<u8> {
    [&kind.to_be_bytes()[..], &nonce.to_be_bytes()].concat()
}

#[test]
fn a_lease_is_renewed_only_by_a_majority_of_leaderless_witnesses_that_have_the_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let now = Instant::now();
    let lease = Duration::from_secs(3);
    let open = |node: &str, generation| {
        let mut agent = Witness::open(node.to_owned(), dir.path().join(node));
        let own_key = |witness| derive_key(&[generation], witness);
        let keys = ["a", "b", "c"]
            .map(|witness| (witness.to_owned(), derive_key(&own_key(witness), node)))
            .into();
        let sets = vec![WitnessSet {
            generation: generation.into(),
            lease_ms: 3_000,
            members: Vec::new(),
        }];
        agent
            .configure(WitnessConfig {
                sets,
                keys,
                own_key: own_key(node),
            })
            .expect("saves");
        agent
    };
    let mut holder = open("holder", 1);
    let mut a = open("a", 1);
    let mut b = open("b", 1);
    let mut c = open("c", 2);
    let earlier: HashMap<_, _> = holder.request_vouches(6, lease, 1).into_iter().collect();
    let asks: HashMap<_, _> = holder.request_vouches(7, lease, 2).into_iter().collect();
    assert_eq!(
        open("c", 1).generation(),
        2,
        "a successor does not return to an earlier set"
    );
    assert_eq!(
        c.handle_vouch_request(&asks["c"], now),
        None,
        "it has left the set"
    );
    assert_eq!(
        a.handle_vouch_request(&asks["b"], now),
        None,
        "it is signed for another witness"
    );
    b.record_grant(lease, false, now);
    assert_eq!(
        b.handle_vouch_request(&asks["b"], now),
        None,
        "it has a leader"
    );

    let vouch = a
        .handle_vouch_request(&asks["a"], now)
        .expect("it has no leader");
    let forged = PeerMessage {
        node: "b".to_owned(),
        ..vouch.clone()
    };
    let stale = b
        .handle_vouch_request(&earlier["b"], now + lease)
        .expect("its leader is gone");
    assert_eq!(
        [&vouch, &vouch, &forged, &stale].map(|answer| holder.handle_vouch(answer)),
        [None; 4]
    );
    assert_eq!(
        a.handle_vouch_request(&earlier["a"], now)
            .and_then(|answer| holder.handle_vouch(&answer)),
        Some(6),
        "a late majority renews only the lease that was armed before its request"
    );
    assert_eq!(
        b.handle_vouch_request(&asks["b"], now + lease)
            .and_then(|answer| holder.handle_vouch(&answer)),
        Some(7)
    );
    assert_eq!(
        (
            a.vouches(),
            b.vouches(),
            holder.request_vouches(8, lease * 2, 3).len()
        ),
        (2, 2, 0)
    );
}
