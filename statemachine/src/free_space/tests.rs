use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_test_size::choose_size;
use proptest::prelude::*;

use super::{FreeSpace, Own, Pass, Run};
use crate::address::{number, offset};
use crate::command::Contiguity;
use crate::object::ReservationId;
use crate::{Millis, Range};

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

fn range(first: &str, last: &str) -> Range {
    Range::new(ip(first), ip(last)).expect("a range")
}

fn run(first: &str, count: u32) -> Run {
    Run {
        first: ip(first),
        count,
    }
}

/// One flag of each kind an address, in the order of the ranges; everything by plain scans.
#[derive(Clone, Debug)]
struct Naive {
    ranges: Vec<Vec<Flags>>,
    tails: BTreeMap<IpAddr, usize>,
}

#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "four independent marks")]
struct Flags {
    address: IpAddr,
    held: bool,
    cooling: bool,
    headroom: bool,
    leaving: bool,
}

impl Flags {
    fn open(self, pass: Pass) -> bool {
        !self.held
            && (pass >= Pass::Leaving || !self.leaving)
            && (pass >= Pass::Cooling || !self.cooling)
            && (pass >= Pass::Headroom || !self.headroom)
    }
}

impl Naive {
    fn new(ranges: &[Range]) -> Naive {
        let flags = |address| Flags {
            address,
            held: false,
            cooling: false,
            headroom: false,
            leaving: false,
        };
        let all = |range: &Range| {
            (0..range.len())
                .map(|i| flags(offset(range.first(), i).expect("inside")))
                .collect()
        };
        Naive {
            ranges: ranges.iter().map(all).collect(),
            tails: BTreeMap::new(),
        }
    }

    /// Headroom is what is free behind a held tail, up to the next address that is held.
    fn mark(&mut self) {
        for range in &mut self.ranges {
            let mut left = 0;
            for flags in range {
                flags.headroom = !flags.held && left > 0;
                left = if flags.held {
                    self.tails.get(&flags.address).copied().unwrap_or(0)
                } else {
                    left.max(1) - 1
                };
            }
        }
    }

    fn at(&mut self, address: IpAddr) -> Option<&mut Flags> {
        self.ranges
            .iter_mut()
            .flatten()
            .find(|flags| flags.address == address)
    }

    fn block(&self, pass: Pass, n: usize) -> Option<IpAddr> {
        let blocks = self.ranges.iter().flat_map(|range| range.windows(n));
        let mut open = blocks.filter(|block| block.iter().all(|flags| flags.open(pass)));
        open.next().map(|block| block[0].address)
    }

    /// R4.25
    fn longest_cooled(&self, pass: Pass, n: usize) -> Option<Vec<IpAddr>> {
        let open = || {
            self.ranges
                .iter()
                .flatten()
                .filter(|flags| flags.open(pass))
        };
        let mut chosen: Vec<&Flags> = open().collect();
        let key = |flags: &&Flags| flags.cooling.then(|| (since(flags.address), flags.address));
        chosen.sort_by_key(key);
        let chosen: Vec<IpAddr> = chosen
            .into_iter()
            .take(n)
            .map(|flags| flags.address)
            .collect();
        let in_order = open()
            .map(|flags| flags.address)
            .filter(|address| chosen.contains(address));
        (chosen.len() == n).then(|| in_order.collect())
    }

    fn search(
        &self,
        pass: Pass,
        n: usize,
        headroom: usize,
        contiguity: Contiguity,
    ) -> Option<Vec<IpAddr>> {
        if pass >= Pass::Cooling && n == 1 {
            return self.longest_cooled(pass, n);
        }
        let roomy = if pass == Pass::Clear {
            self.block(pass, n + headroom)
        } else {
            None
        };
        if let Some(first) = roomy.or_else(|| self.block(pass, n)) {
            return Some(
                (0..n as u128)
                    .map(|i| offset(first, i).expect("inside"))
                    .collect(),
            );
        }
        if pass >= Pass::Cooling && contiguity == Contiguity::Preferred {
            return self.longest_cooled(pass, n);
        }
        let open = self
            .ranges
            .iter()
            .flatten()
            .filter(|flags| flags.open(pass));
        let lowest: Vec<IpAddr> = open.take(n).map(|flags| flags.address).collect();
        (contiguity == Contiguity::Preferred && lowest.len() == n).then_some(lowest)
    }

    fn longest(&self, pass: Pass) -> u128 {
        let runs = self
            .ranges
            .iter()
            .flat_map(|range| range.split(|flags| !flags.open(pass)));
        runs.map(|run| run.len() as u128).max().unwrap_or(0)
    }

    fn open(&self, pass: Pass) -> u128 {
        self.ranges
            .iter()
            .flatten()
            .filter(|flags| flags.open(pass))
            .count() as u128
    }
}

/// The start of the cool-down of an address, if it has one. It deliberately does not follow the
/// order of addresses.
fn since(address: IpAddr) -> Millis {
    let low = number(address) & 63;
    u64::try_from((low * 37) % 11).expect("it is small")
}

fn listed(runs: &[Run]) -> Vec<IpAddr> {
    let each = |run: &Run| {
        (0..u128::from(run.count))
            .map(|i| offset(run.first, i).expect("inside"))
            .collect::<Vec<_>>()
    };
    runs.iter().flat_map(each).collect()
}

#[derive(Clone, Debug)]
enum Step {
    Hold(u128),
    Release(u128),
    Cool(u128),
    Uncool(u128),
    Tail(u128, u32),
    RemoveTail(u128),
    Leave(u128, u128),
}

/// Addresses of the tests: 64 from here on, of which the pools leave some out.
const FIRST: [&str; 3] = [
    "10.0.0.0",
    "2001:db8::ffff:ffff:ffff:ffe0",
    "255.255.255.192",
];

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let at = || 0u128..64;
    let step = prop_oneof![
        6 => at().prop_map(Step::Hold),
        4 => at().prop_map(Step::Release),
        3 => at().prop_map(Step::Cool),
        2 => at().prop_map(Step::Uncool),
        4 => (at(), 0u32..8).prop_map(|(at, n)| Step::Tail(at, n)),
        2 => at().prop_map(Step::RemoveTail),
        1 => (at(), 0u128..20).prop_map(|(at, n)| Step::Leave(at, n)),
    ];
    proptest::collection::vec(step, 1..120)
}

/// Three ranges, not in the order of their addresses; two of them touch.
fn ranges_of(base: IpAddr) -> Vec<Range> {
    let address = |n| offset(base, n).expect("inside the family");
    let range = |first, last| Range::new(address(first), address(last)).expect("a range");
    vec![range(30, 50), range(2, 20), range(51, 63)]
}

fn do_both(
    space: &mut FreeSpace,
    naive: &mut Naive,
    base: IpAddr,
    step: &Step,
) -> Result<(), TestCaseError> {
    let address = |n: u128| offset(base, n.min(63)).expect("inside the family");
    match *step {
        Step::Hold(at) => {
            let flags = naive.at(address(at)).filter(|flags| !flags.held);
            prop_assert_eq!(
                space.hold(address(at)),
                flags.map(|flags| flags.held = true).is_some()
            );
        }
        Step::Release(at) => {
            let flags = naive.at(address(at)).filter(|flags| flags.held);
            prop_assert_eq!(
                space.release(address(at)),
                flags.map(|flags| flags.held = false).is_some()
            );
        }
        Step::Cool(at) => {
            space.cool(address(at), since(address(at)));
            naive
                .at(address(at))
                .into_iter()
                .for_each(|flags| flags.cooling = true);
        }
        Step::Uncool(at) => {
            space.end_cooling(address(at), since(address(at)));
            naive
                .at(address(at))
                .into_iter()
                .for_each(|flags| flags.cooling = false);
        }
        Step::Tail(at, want) => {
            space.set_tail(address(at), &owner(at), want);
            if naive.at(address(at)).is_some() {
                naive.tails.insert(address(at), want as usize);
            }
        }
        Step::RemoveTail(at) => {
            space.remove_tail(address(at));
            naive.tails.remove(&address(at));
        }
        Step::Leave(at, more) => {
            let range = Range::new(address(at), address(at + more)).expect("a range");
            space.set_leaving(&[range]);
            let all = naive.ranges.iter_mut().flatten();
            all.for_each(|flags| flags.leaving = range.contains(flags.address));
        }
    }
    naive.mark();
    Ok(())
}

fn owner(n: u128) -> ReservationId {
    ReservationId::for_stateful_set("n", format!("s-{n}"))
}

fn compare(space: &FreeSpace, naive: &Naive) -> Result<(), TestCaseError> {
    let held = naive
        .ranges
        .iter()
        .flatten()
        .filter(|flags| flags.held)
        .count() as u128;
    prop_assert_eq!(space.used(), held);
    prop_assert_eq!(space.free(), space.total() - held);
    let count = |what: fn(&Flags) -> bool| {
        naive
            .ranges
            .iter()
            .flatten()
            .filter(|flags| what(flags))
            .count() as u128
    };
    prop_assert_eq!(
        space.held_leaving(),
        count(|flags| flags.leaving && flags.held)
    );
    prop_assert_eq!(
        (space.cooling(), space.headroom()),
        (count(|flags| flags.cooling), count(|flags| flags.headroom))
    );
    prop_assert_eq!(space.largest_free_run(), naive.longest(Pass::Leaving));
    for pass in Pass::ALL {
        prop_assert_eq!(space.open(pass), naive.open(pass), "{:?}", pass);
        prop_assert_eq!(
            space.largest_open_run(pass),
            naive.longest(pass),
            "{:?}",
            pass
        );
        for (n, headroom) in [
            (1, 0),
            (1, 2),
            (2, 0),
            (3, 3),
            (5, 0),
            (9, 1),
            (14, 30),
            (40, 0),
        ] {
            for contiguity in [Contiguity::Required, Contiguity::Preferred] {
                let found = space.search(pass, n, headroom, contiguity, Own::default());
                let wanted = naive.search(pass, n as usize, headroom as usize, contiguity);
                prop_assert_eq!(
                    found.as_deref().map(listed),
                    wanted,
                    "{:?} {} {} {:?}",
                    pass,
                    n,
                    headroom,
                    contiguity
                );
            }
        }
    }
    for range in &naive.ranges {
        for (i, flags) in range.iter().enumerate() {
            prop_assert_eq!(space.is_held(flags.address), flags.held);
            prop_assert_eq!(space.is_free(flags.address), !flags.held);
            prop_assert_eq!(space.is_cooling(flags.address), flags.cooling);
            prop_assert_eq!(space.is_leaving(flags.address), flags.leaving);
            prop_assert_eq!(
                space.headroom_owner(flags.address).is_some(),
                flags.headroom,
                "{}",
                flags.address
            );
            let behind = range[i + 1..]
                .iter()
                .take_while(|flags| flags.headroom)
                .map(|flags| flags.address)
                .last();
            let own = flags.held && naive.tails.contains_key(&flags.address);
            let behind = behind
                .filter(|_| own)
                .and_then(|last| Range::new(range[i + 1].address, last));
            prop_assert_eq!(space.headroom_behind(flags.address), behind);
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(choose_size(24, 96)))]

    /// R4.14, R4.10, R3.37
    #[test]
    fn free_space_matches_a_per_address_model(base in 0..FIRST.len(), steps in steps()) {
        let base = ip(FIRST[base]);
        let ranges = ranges_of(base);
        let mut space = FreeSpace::new(&ranges);
        let mut naive = Naive::new(&ranges);
        for (i, step) in steps.iter().enumerate() {
            do_both(&mut space, &mut naive, base, step)?;
            if i % 8 == 0 {
                compare(&space, &naive)?;
            }
        }
        compare(&space, &naive)?;
    }
}

fn free_space(ranges: &[Range], held: &[&str]) -> FreeSpace {
    let mut space = FreeSpace::new(ranges);
    for address in held {
        assert!(space.hold(ip(address)), "{address}");
    }
    space
}

fn block(space: &FreeSpace, n: u32) -> Option<Vec<Run>> {
    space.search(Pass::Clear, n, 0, Contiguity::Required, Own::default())
}

/// R4.13, R4.14
#[test]
fn first_fit_is_the_lowest_block_in_the_order_of_the_ranges() {
    let space = free_space(
        &[range("10.2.2.1", "10.2.2.254")],
        &["10.2.2.13", "10.2.2.30"],
    );
    assert_eq!(block(&space, 15), Some(vec![run("10.2.2.14", 15)]));

    let space = free_space(&[range("1.1.1.10", "1.1.1.20")], &["1.1.1.12", "1.1.1.16"]);
    assert_eq!(block(&space, 5), None);
    let scattered = vec![run("1.1.1.10", 2), run("1.1.1.13", 3)];
    assert_eq!(
        space.search(Pass::Clear, 5, 0, Contiguity::Preferred, Own::default()),
        Some(scattered)
    );

    let two = [range("1.1.1.10", "1.1.1.20"), range("2.2.2.10", "2.2.2.30")];
    let space = free_space(&two, &["1.1.1.15", "2.2.2.15", "2.2.2.16"]);
    assert_eq!(block(&space, 10), Some(vec![run("2.2.2.17", 10)]));

    let three = [
        range("2001::2", "2001::5"),
        range("2001::10", "2001::12"),
        range("2001::20", "2001::29"),
    ];
    assert_eq!(
        block(&free_space(&three, &[]), 10),
        Some(vec![run("2001::20", 10)])
    );

    let external = [range("1.1.1.1", "1.1.1.2"), range("1.1.2.10", "1.1.2.20")];
    assert_eq!(
        block(&free_space(&external, &["1.1.1.1", "1.1.1.2"]), 1),
        Some(vec![run("1.1.2.10", 1)])
    );
}

/// R4.14
#[test]
fn a_small_pool_allocates_all_or_nothing() {
    let space = free_space(&[range("10.2.2.100", "10.2.2.110")], &[]);
    assert_eq!(space.total(), 11);
    assert_eq!(block(&space, 11), Some(vec![run("10.2.2.100", 11)]));
    assert_eq!(
        space.search(Pass::Cooling, 20, 0, Contiguity::Preferred, Own::default()),
        None
    );
    assert_eq!(block(&space, 0), Some(vec![]));
}

/// R4.14
#[test]
fn wanted_headroom_moves_a_block_only_in_the_first_pass() {
    let space = free_space(&[range("10.0.0.1", "10.0.0.20")], &["10.0.0.6"]);
    assert_eq!(
        space.search(Pass::Clear, 4, 2, Contiguity::Required, Own::default()),
        Some(vec![run("10.0.0.7", 4)])
    );
    assert_eq!(
        space.search(Pass::Headroom, 4, 2, Contiguity::Required, Own::default()),
        Some(vec![run("10.0.0.1", 4)])
    );
    // No room for the headroom: the block alone will do.
    assert_eq!(
        space.search(Pass::Clear, 14, 1, Contiguity::Required, Own::default()),
        Some(vec![run("10.0.0.7", 14)])
    );
}

/// R2.10
#[test]
fn touching_ranges_stay_two() {
    let space = free_space(
        &[range("10.0.0.1", "10.0.0.4"), range("10.0.0.5", "10.0.0.8")],
        &[],
    );
    assert_eq!((space.free(), space.largest_free_run()), (8, 4));
    assert_eq!(block(&space, 5), None);
    let mut space = space;
    assert!(space.hold(ip("10.0.0.2")));
    space.set_tail(ip("10.0.0.2"), &owner(0), 100);
    assert_eq!(
        space.headroom_behind(ip("10.0.0.2")),
        Some(range("10.0.0.3", "10.0.0.4"))
    );
    assert_eq!(
        space.range_of(ip("10.0.0.5")),
        Some(range("10.0.0.5", "10.0.0.8"))
    );
}

/// R4.12
#[test]
fn each_pass_takes_more() {
    let mut space = free_space(&[range("10.0.0.1", "10.0.0.9")], &["10.0.0.2"]);
    space.cool(ip("10.0.0.1"), 5);
    space.set_tail(ip("10.0.0.2"), &owner(0), 2);
    space.set_leaving(&[range("10.0.0.0", "10.0.0.0"), range("10.0.0.6", "10.0.0.7")]);
    let first = |pass, count| space.search(pass, count, 0, Contiguity::Required, Own::default());
    assert_eq!(first(Pass::Clear, 1), Some(vec![run("10.0.0.5", 1)]));
    assert_eq!(first(Pass::Headroom, 1), Some(vec![run("10.0.0.3", 1)]));
    assert_eq!(
        first(Pass::Cooling, 1),
        Some(vec![run("10.0.0.3", 1)]),
        "one that does not cool"
    );
    assert_eq!(
        (first(Pass::Cooling, 4), first(Pass::Leaving, 4)),
        (None, Some(vec![run("10.0.0.3", 4)]))
    );
}

/// R4.15
#[test]
fn an_owner_may_take_its_own_headroom_and_cooling_addresses() {
    let mut space = free_space(&[range("10.0.0.1", "10.0.0.9")], &["10.0.0.1", "10.0.0.4"]);
    space.set_tail(ip("10.0.0.1"), &owner(0), 2);
    space.set_tail(ip("10.0.0.4"), &owner(1), 2);
    space.cool(ip("10.0.0.2"), 5);
    space.cool(ip("10.0.0.7"), 6);
    let tails = [ip("10.0.0.1")];
    let cooled = [ip("10.0.0.7")];
    let me = owner(0);
    let own = Own {
        headroom_of: Some(&me),
        tails: &tails,
        cooled: &cooled,
    };
    let first = |n| space.search(Pass::Clear, n, 0, Contiguity::Required, own);
    assert_eq!(
        (first(1), first(3)),
        (
            Some(vec![run("10.0.0.3", 1)]),
            Some(vec![run("10.0.0.7", 3)])
        )
    );
}

/// R4.25
#[test]
fn the_longest_cooled_address_is_allocated_first() {
    let mut space = free_space(&[range("10.0.0.1", "10.0.0.5")], &["10.0.0.2"]);
    for (address, since) in [
        ("10.0.0.1", 30),
        ("10.0.0.3", 20),
        ("10.0.0.4", 10),
        ("10.0.0.5", 40),
    ] {
        space.cool(ip(address), since);
    }
    let found = |n| space.search(Pass::Cooling, n, 0, Contiguity::Preferred, Own::default());
    assert_eq!(found(1), Some(vec![run("10.0.0.4", 1)]));
    // A block is the lowest one, and what is scattered comes in the order of the addresses.
    assert_eq!(found(2), Some(vec![run("10.0.0.3", 2)]));
    assert_eq!(
        found(4),
        Some(vec![
            run("10.0.0.1", 1),
            run("10.0.0.3", 1),
            run("10.0.0.4", 1),
            run("10.0.0.5", 1)
        ])
    );
    assert_eq!(found(5), None);
}

/// R4.22
#[test]
fn a_closed_address_is_not_allocated() {
    let mut space = free_space(&[range("10.0.0.1", "10.0.0.3")], &["10.0.0.1"]);
    space.close(ip("10.0.0.1"));
    space.close(ip("10.0.0.2"));
    assert_eq!(
        (space.used(), space.closed(), space.free()),
        (2, 1, 1),
        "one that is held cannot be closed"
    );
    assert!(space.is_closed(ip("10.0.0.2")) && !space.is_free(ip("10.0.0.2")));
    assert_eq!(
        space.search(Pass::Leaving, 2, 0, Contiguity::Preferred, Own::default()),
        None
    );
    space.set_leaving(&[range("10.0.0.1", "10.0.0.3")]);
    assert_eq!(space.held_leaving(), 1);
    space.reopen(ip("10.0.0.1"));
    space.reopen(ip("10.0.0.2"));
    assert_eq!((space.used(), space.closed()), (1, 0));
}

#[test]
fn all_of_ipv6() {
    let mut space = free_space(
        &[range("::", "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff")],
        &["::", "::2"],
    );
    assert_eq!(
        (space.total(), space.used(), space.free()),
        (u128::MAX, 2, u128::MAX - 2),
        "together the total"
    );
    assert_eq!(block(&space, u32::MAX), Some(vec![run("::3", u32::MAX)]));
    assert!(space.release(ip("::")) && !space.release(ip("::")));
    assert_eq!(block(&space, 2), Some(vec![run("::", 2)]));
    assert_eq!(block(&space, 3), Some(vec![run("::3", 3)]));
    let last = ip("ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff");
    assert!(space.hold(last));
    space.set_tail(last, &owner(0), 3);
    assert_eq!(space.headroom_behind(last), None);
}

#[test]
fn addresses_outside_the_pool_are_ignored() {
    let mut space = free_space(&[range("10.0.0.1", "10.0.0.2")], &[]);
    for address in ["10.0.0.0", "10.0.0.3", "::a00:1"] {
        assert!(!space.hold(ip(address)) && !space.release(ip(address)));
        space.cool(ip(address), 5);
        assert!(
            !space.is_held(ip(address))
                && !space.is_free(ip(address))
                && !space.is_cooling(ip(address))
        );
        assert_eq!(space.range_of(ip(address)), None);
    }
    let empty = FreeSpace::new(&[]);
    assert_eq!(
        (empty.total(), empty.free(), empty.largest_free_run()),
        (0, 0, 0)
    );
    assert_eq!(block(&empty, 1), None);
}
