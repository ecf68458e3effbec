//! The SNAT source ports of an egress IP. A buddy allocator gives each Pod an exclusive block of
//! the lower half, and the upper half is shared.
//!
//! Block 2^d + i is part i of 2^d equal parts, so the halves of block b are 2b and 2b + 1.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

use holdfast_api::gateway::{PORT_DEPTH_MAX, SHARED_BLOCK};
use holdfast_statemachine::Name;

/// The eighths of the port range that are not shared. A Pod that has been running since 0.2.0 may
/// have a whole one.
const LARGEST_BLOCKS: std::ops::Range<u32> = 8..12;

/// Whether two blocks have a port in common.
fn overlaps(one: u32, other: u32) -> bool {
    let contains = |outer: u32, inner: u32| (0..=PORT_DEPTH_MAX).any(|up| inner >> up == outer);
    contains(one, other) || contains(other, one)
}

/// The half of the shared ports that an IP's Node uses for UDP.
///
/// Only that Node knows which Pod has which shared port. Its successor is sent the other half, so
/// that late replies to those ports reach no other Pod. It keeps the first half only if it has
/// imported all flows, and reports that.
///
/// The manual promises this only for one failover under one leader, for these reasons:
///
/// - There are two halves, so a second failover returns to the first.
/// - A Node that fails before its report arrives may have used its half or not. The leader assumes
///   that it has not, which protects the older flows.
/// - The half is not in the ledger, which a restore would rewind. A new leader learns it from the
///   host's report, or else from the agents' routes, which may be stale or missing.
pub struct SharedPorts {
    /// The half that the last host has used.
    block: u32,
    /// The last host and its boot ID, while it still has the conntrack entries.
    host: Option<(Name, Option<Name>)>,
    /// Whether nothing is known of an earlier host.
    is_guess: bool,
    /// The last epoch whose host has reported the IP.
    confirmed_epoch: Option<u64>,
}

impl Default for SharedPorts {
    fn default() -> SharedPorts {
        SharedPorts {
            block: 2 * SHARED_BLOCK,
            host: None,
            is_guess: true,
            confirmed_epoch: None,
        }
    }
}

impl SharedPorts {
    /// Continues from a route of an earlier leader.
    pub fn from_route(block: u32, node: Name, is_hosted: bool) -> SharedPorts {
        SharedPorts {
            block: block ^ u32::from(!is_hosted),
            host: is_hosted.then_some((node, None)),
            is_guess: false,
            confirmed_epoch: None,
        }
    }

    pub fn is_guess(&self) -> bool {
        self.is_guess
    }

    pub fn forget_host(&mut self) {
        self.host = None;
    }

    /// Records the half of which a Node has given out ports. That confirms the epoch.
    pub fn record_use(&mut self, block: u32, epoch: u64) {
        if block / 2 == SHARED_BLOCK {
            self.block = block;
            self.is_guess = false;
            self.confirmed_epoch = Some(epoch);
        }
    }

    /// Records that a Node has begun to host the IP with the half that was chosen for it. A
    /// repeated report must not switch the half again, so each epoch counts once.
    pub fn confirm_choice(&mut self, node: &Name, epoch: u64) {
        let is_new = self.confirmed_epoch.replace(epoch) != Some(epoch);
        if is_new && self.host.is_none() {
            self.choose_block(node, None, None, true);
        }
    }

    /// Chooses the half for the IP's assigned Node. The choice is final only once that Node hosts
    /// the IP. `kept` is the half that the Node reports to have kept, or `None` if it has not
    /// reported the IP.
    pub fn choose_block(
        &mut self,
        node: &Name,
        boot: Option<&Name>,
        kept: Option<u32>,
        is_hosted: bool,
    ) -> u32 {
        self.host.take_if(|(host, then)| {
            host != node
                || then
                    .as_ref()
                    .zip(boot)
                    .is_some_and(|(then, now)| then != now)
        });

        // A host that has been restarting since before this term confirms nothing, so late routes
        // still count.
        let is_guess = self.is_guess && kept.is_none();
        let kept = kept.filter(|block| is_hosted && block / 2 == SHARED_BLOCK);
        let block = kept.unwrap_or(self.block ^ u32::from(self.host.is_none()));
        if is_hosted {
            self.block = block;
            self.host = Some((node.clone(), boot.cloned()));
            self.is_guess = is_guess;
        }
        block
    }
}

/// The blocks of one egress IP.
pub struct PortBlocks {
    free: BTreeSet<u32>,
    /// The released blocks, oldest first. Servers may still send to them, so they are given last.
    cooling: VecDeque<u32>,
    used: BTreeMap<u32, IpAddr>,
    of_pod: BTreeMap<IpAddr, u32>,
}

impl Default for PortBlocks {
    fn default() -> PortBlocks {
        PortBlocks {
            free: LARGEST_BLOCKS.collect(),
            cooling: VecDeque::new(),
            used: BTreeMap::new(),
            of_pod: BTreeMap::new(),
        }
    }
}

impl PortBlocks {
    pub fn block_of(&self, pod: IpAddr) -> Option<u32> {
        self.of_pod.get(&pod).copied()
    }

    /// Gives a Pod the block that it had under an earlier leader. Returns `false` if that is not
    /// free.
    pub fn claim_block(&mut self, pod: IpAddr, block: u32) -> bool {
        while block != 0
            && let Some(place) = self
                .cooling
                .iter()
                .position(|other| overlaps(*other, block))
        {
            self.end_cool_down(place);
        }

        let ancestors = (0..=PORT_DEPTH_MAX).map(|up| block >> up);
        let Some(up) = ancestors
            .clone()
            .position(|it| self.free.contains(&it))
            .filter(|_| block < 2 << PORT_DEPTH_MAX)
        else {
            return false;
        };
        self.free.remove(&(block >> up));
        self.free.extend(ancestors.take(up).map(|it| it ^ 1));
        self.assign_block(pod, block);
        true
    }

    /// Gives a Pod a whole idle block, or else the largest free part of one, or else the block that
    /// was released first, or else half of the largest block. Returns the Pod that has lost that
    /// half. Beyond 1,024 Pods it gives nothing.
    pub fn allocate_block(&mut self, pod: IpAddr) -> Option<IpAddr> {
        if let Some(block) = self.find_idle_block() {
            self.claim_block(pod, block);
            return None;
        }

        if self.free.is_empty() {
            self.end_cool_down(0);
        }
        if let Some(&block) = self.free.first() {
            // So the first eight Pods take nothing from each other.
            let is_too_large = LARGEST_BLOCKS.contains(&block);
            self.claim_block(pod, if is_too_large { 2 * block } else { block });
            return None;
        }

        let (block, other) = self
            .used
            .first_entry()
            .filter(|it| *it.key() < 1 << PORT_DEPTH_MAX)?
            .remove_entry();
        self.assign_block(other, 2 * block);
        self.assign_block(pod, 2 * block + 1);
        Some(other)
    }

    /// Of the blocks of the first eight Pods, the one that has had no Pod for the longest time.
    ///
    /// A Pod's flows keep their ports when its block is divided. So a free half is still in use
    /// while that Pod runs, and gets its late replies afterwards.
    fn find_idle_block(&self) -> Option<u32> {
        let lower_halves = LARGEST_BLOCKS.map(|eighth| 2 * eighth);
        let all = lower_halves
            .clone()
            .chain(lower_halves.map(|half| half + 1));
        let unused = all.filter(|block| !self.used.keys().any(|used| overlaps(*used, *block)));

        let find_last_release = |block: &u32| {
            self.cooling
                .iter()
                .rposition(|released| overlaps(*released, *block))
        };
        let block = unused.min_by_key(find_last_release)?;

        // The Pod that has just been deleted is the most likely to get replies.
        let is_latest = self
            .cooling
            .back()
            .is_some_and(|latest| overlaps(*latest, block));
        (!is_latest).then_some(block)
    }

    pub fn release_block(&mut self, pod: IpAddr) {
        let Some(block) = self.of_pod.remove(&pod) else {
            return;
        };
        self.used.remove(&block);
        self.cooling.push_back(block);

        // Small blocks must merge again when the Pods get fewer.
        while self.cooling.len() > self.used.len().max(2 * LARGEST_BLOCKS.len()) {
            self.end_cool_down(0);
        }
    }

    fn end_cool_down(&mut self, place: usize) {
        let Some(mut block) = self.cooling.remove(place) else {
            return;
        };
        while !LARGEST_BLOCKS.contains(&block) && self.free.remove(&(block ^ 1)) {
            block /= 2;
        }
        self.free.insert(block);
    }

    fn assign_block(&mut self, pod: IpAddr, block: u32) {
        self.used.insert(block, pod);
        self.of_pod.insert(pod, block);
    }
}

#[test]
fn a_node_without_the_connections_of_the_last_host_uses_the_other_shared_ports() {
    let mut ports = SharedPorts::from_route(2 * SHARED_BLOCK, "a".into(), true);
    for (node, boot, has_hand_over, is_hosted, half) in [
        ("a", "1", false, true, 0),
        ("dead", "1", false, false, 1),
        ("b", "1", false, false, 1),
        ("b", "1", false, true, 1),
        ("c", "1", true, true, 1),
        ("c", "2", false, true, 0),
        ("dead", "1", false, false, 1),
        ("c", "2", false, true, 1),
    ] {
        let kept = has_hand_over.then_some(ports.block);
        let block = ports.choose_block(&node.into(), Some(&boot.into()), kept, is_hosted);
        assert_eq!(block, 2 * SHARED_BLOCK + half, "{node} in boot {boot}");
        let mut of_next_leader = SharedPorts::from_route(block, node.into(), is_hosted);
        assert_eq!(
            of_next_leader.choose_block(&node.into(), Some(&boot.into()), None, true),
            block
        );
    }
}

#[test]
fn a_repeated_confirmation_switches_the_shared_ports_once() {
    let mut ports = SharedPorts::from_route(2 * SHARED_BLOCK, "a".into(), true);
    for (epoch, half) in [(1, 1), (1, 1), (2, 0)] {
        ports.forget_host();
        ports.confirm_choice(&"b".into(), epoch);
        assert_eq!(ports.block, 2 * SHARED_BLOCK + half);
    }
}

#[test]
fn the_report_of_a_rolled_back_agent_does_not_switch_the_shared_ports() {
    let mut ports = SharedPorts::default();
    ports.record_use(2 * SHARED_BLOCK, 1);

    ports.confirm_choice(&"a".into(), 1);

    assert_eq!(ports.block, 2 * SHARED_BLOCK);
}

#[test]
fn no_two_pods_share_a_port_and_1024_fit() {
    use holdfast_api::gateway::SourcePorts;
    use rand::{RngExt, SeedableRng};
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    let mut blocks = PortBlocks::default();
    let pod = |number: u32| IpAddr::from(number.to_be_bytes());
    for step in 0..5_000 {
        let pod = pod(random.random_range(0..300));
        let block = random.random_range(0..3_000);
        blocks.release_block(pod);
        if step % 3 != 0 && !blocks.claim_block(pod, block) {
            blocks.allocate_block(pod);
        }
    }
    (1_000..3_000).for_each(|number| _ = blocks.allocate_block(pod(number)));
    let mut ranges: Vec<_> = blocks
        .of_pod
        .values()
        .filter_map(|it| SourcePorts::of(*it))
        .map(|it| it.unprivileged)
        .collect();
    ranges.sort_by_key(|range| *range.start());
    assert_eq!(ranges.len(), 1_024);
    assert!(ranges.into_iter().flatten().eq(1_024..33_280));
    (0..3_000).for_each(|number| blocks.release_block(pod(number)));
    (0..8).for_each(|_| blocks.end_cool_down(0));
    assert!(blocks.used.is_empty() && blocks.free.into_iter().eq(LARGEST_BLOCKS));
}

#[test]
fn a_released_block_is_the_last_to_be_given_again() {
    let mut blocks = PortBlocks::default();
    let pod = IpAddr::from([10, 0, 0, 1]);
    let given = [(); 16].map(|()| {
        blocks.release_block(pod);
        blocks.allocate_block(pod);
        blocks.block_of(pod).unwrap()
    });
    assert!(
        given
            .windows(8)
            .all(|window| BTreeSet::from_iter(window).len() == 8),
        "{given:?}"
    );
}

#[test]
fn after_a_scale_down_no_pod_gets_the_ports_of_its_predecessor_or_of_one_that_runs() {
    use holdfast_api::gateway::SourcePorts;
    let pod = |number: u32| IpAddr::from(number.to_be_bytes());
    let ports = |blocks: &PortBlocks, number| {
        let block = blocks.block_of(pod(number)).unwrap();
        SourcePorts::of(block).unwrap().unprivileged
    };

    for added in 5..40 {
        let mut blocks = PortBlocks::default();
        (0..4).for_each(|number| _ = blocks.allocate_block(pod(number)));
        let mut first = [0, 1, 2, 3].map(|number| ports(&blocks, number));

        (4..4 + added).for_each(|number| _ = blocks.allocate_block(pod(number)));
        (4..4 + added).for_each(|number| blocks.release_block(pod(number)));

        for _ in 0..20 {
            blocks.release_block(pod(3));
            blocks.allocate_block(pod(3));

            let start = *ports(&blocks, 3).start();
            assert!(!first.iter().any(|range| range.contains(&start)), "{added}");
            first[3] = ports(&blocks, 3);
        }
    }
}
