//! A buddy allocator that gives each Pod of an egress IP an exclusive block of source ports.
//! [`holdfast_api::ports`] defines the blocks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

use holdfast_api::ports::PORT_DEPTH_MAX;

/// The eighths of the port range that are not shared. A Pod that has been running since 0.2.0 may
/// have a whole one.
const LARGEST_BLOCKS: std::ops::Range<u32> = 8..12;

/// Whether two blocks have a port in common.
fn overlaps(one: u32, other: u32) -> bool {
    let contains = |outer: u32, inner: u32| (0..=PORT_DEPTH_MAX).any(|up| inner >> up == outer);
    contains(one, other) || contains(other, one)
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
    pub fn allocate_block(
        &mut self,
        pod: IpAddr,
        is_clean: impl Fn(u32) -> bool,
    ) -> Option<IpAddr> {
        if let Some(block) = self.find_idle_block(is_clean) {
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

    /// Of the blocks of the first eight Pods, the one that has had no Pod for the longest time. One
    /// without UDP flows comes first.
    ///
    /// A Pod's flows keep their ports when its block is divided. So a free half is still in use
    /// while that Pod runs, and gets its late replies afterwards.
    fn find_idle_block(&self, is_clean: impl Fn(u32) -> bool) -> Option<u32> {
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
        let block = unused.min_by_key(|block| (!is_clean(*block), find_last_release(block)))?;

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
fn no_two_pods_share_a_port_and_1024_fit() {
    use holdfast_api::ports::SourcePorts;
    use rand::{RngExt, SeedableRng};
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    let mut blocks = PortBlocks::default();
    let pod = |number: u32| IpAddr::from(number.to_be_bytes());
    for step in 0..5_000 {
        let pod = pod(random.random_range(0..300));
        let block = random.random_range(0..3_000);
        blocks.release_block(pod);
        if step % 3 != 0 && !blocks.claim_block(pod, block) {
            blocks.allocate_block(pod, |_| true);
        }
    }
    (1_000..3_000).for_each(|number| _ = blocks.allocate_block(pod(number), |_| true));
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
        blocks.allocate_block(pod, |_| true);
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
    use holdfast_api::ports::SourcePorts;
    let pod = |number: u32| IpAddr::from(number.to_be_bytes());
    let ports = |blocks: &PortBlocks, number| {
        let block = blocks.block_of(pod(number)).unwrap();
        SourcePorts::of(block).unwrap().unprivileged
    };

    for added in 5..40 {
        let mut blocks = PortBlocks::default();
        (0..4).for_each(|number| _ = blocks.allocate_block(pod(number), |_| true));
        let mut first = [0, 1, 2, 3].map(|number| ports(&blocks, number));

        (4..4 + added).for_each(|number| _ = blocks.allocate_block(pod(number), |_| true));
        (4..4 + added).for_each(|number| blocks.release_block(pod(number)));

        for _ in 0..20 {
            blocks.release_block(pod(3));
            blocks.allocate_block(pod(3), |_| true);

            let start = *ports(&blocks, 3).start();
            assert!(!first.iter().any(|range| range.contains(&start)), "{added}");
            first[3] = ports(&blocks, 3);
        }
    }
}
