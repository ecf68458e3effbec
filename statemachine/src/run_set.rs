//! A run-length encoded set of integers that finds the lowest run of a given length in one tree
//! descent.

#[cfg(test)]
mod tests;

/// The maximum number of runs in a leaf, and of children of an inner node. It is small in tests, so
/// that small sets have several levels.
const NODE_CAPACITY: usize = if cfg!(test) { 4 } else { 32 };

/// A set of `u128`, kept as disjoint inclusive runs, no two of which touch.
///
/// It is a B-tree. The leaves hold the runs in ascending order, and an inner node knows the lowest
/// number and the longest run below each child. A run takes 32 bytes, and the leaves have some room
/// to spare. Counts are exact, except that the set of all 2^128 numbers counts as `u128::MAX`.
#[derive(Clone, Debug, Default)]
pub struct RunSet {
    root: Node,
    /// How many numbers, modulo 2^128.
    count: u128,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    first: u128,
    last: u128,
}

impl Run {
    /// One less than the length, which may be 2^128.
    fn span(self) -> u128 {
        self.last - self.first
    }
}

#[derive(Clone, Debug)]
enum Node {
    Leaf(Vec<Run>),
    /// It is only ever empty inside [`Node::replace`]. All leaves are equally deep.
    Inner(Vec<Child>),
}

#[derive(Clone, Debug)]
struct Child {
    /// The lowest number below.
    first: u128,
    /// The longest [`Run::span`] below this child.
    span: u128,
    node: Node,
}

impl RunSet {
    /// The empty set.
    pub fn new() -> RunSet {
        RunSet::default()
    }

    /// Adds `first..=last`, which is nothing if `first > last`. Returns whether anything changed.
    /// O(log n) for each run that it touches.
    pub fn insert(&mut self, first: u128, last: u128) -> bool {
        if first > last {
            return false;
        }
        let mut new = Run { first, last };
        while let Some(run) = self.root.run_from(first.saturating_sub(1))
            && run.first <= last.saturating_add(1)
        {
            if run.first <= first && run.last >= last {
                return false;
            }
            new.first = new.first.min(run.first);
            new.last = new.last.max(run.last);
            self.replace(run.first, [None, None]);
            self.count = self.count.wrapping_sub(run.span()).wrapping_sub(1);
            if run.last > last {
                break;
            }
        }
        self.replace(new.first, [Some(new), None]);
        self.count = self.count.wrapping_add(new.span()).wrapping_add(1);
        true
    }

    /// Removes `first..=last`, which is nothing if `first > last`. Returns whether anything
    /// changed. O(log n) for each run that it touches.
    pub fn remove(&mut self, first: u128, last: u128) -> bool {
        let mut changed = false;
        while let Some(run) = self.root.run_from(first)
            && run.first <= last
            && first <= last
        {
            let before = (run.first < first).then(|| Run {
                first: run.first,
                last: first - 1,
            });
            let after = (run.last > last).then(|| Run {
                first: last + 1,
                last: run.last,
            });
            let cut = Run {
                first: run.first.max(first),
                last: run.last.min(last),
            };
            self.replace(run.first, [before, after]);
            self.count = self.count.wrapping_sub(cut.span()).wrapping_sub(1);
            changed = true;
            if run.last >= last {
                break;
            }
        }
        changed
    }

    /// Whether `x` is in the set.
    pub fn contains(&self, x: u128) -> bool {
        self.run_at(x).is_some()
    }

    /// The run that holds `x`.
    pub fn run_at(&self, x: u128) -> Option<(u128, u128)> {
        self.run_from(x).filter(|&(first, _)| first <= x)
    }

    /// The run that holds `from`, or else the next one after it. The run is whole, even if it
    /// begins before `from`.
    pub fn run_from(&self, from: u128) -> Option<(u128, u128)> {
        self.root.run_from(from).map(|run| (run.first, run.last))
    }

    /// The length of the longest run, or 0 for the empty set.
    pub fn longest(&self) -> u128 {
        self.root.span().map_or(0, |span| span.saturating_add(1))
    }

    /// How many numbers are in the set.
    pub fn count(&self) -> u128 {
        if self.count == 0 && !self.is_empty() {
            u128::MAX
        } else {
            self.count
        }
    }

    /// Whether nothing is in the set.
    pub fn is_empty(&self) -> bool {
        self.root.len() == 0
    }

    /// The lowest `s >= from` such that `s ..= s + n - 1` are all in the set. It may lie inside a
    /// run that begins before `from`. `None` if there is none, or if `n` is 0. O(log n).
    pub fn lowest_run(&self, n: u128, from: u128) -> Option<u128> {
        self.root.lowest_run(n.checked_sub(1)?, from)
    }

    /// The highest `s` such that `s ..= s + n - 1` are all in the set, and at most `last`. O(log n).
    pub(crate) fn highest_run(&self, n: u128, last: u128) -> Option<u128> {
        self.root.highest_run(n.checked_sub(1)?, last)
    }

    /// The parts of the runs within `first..=last`, ascending.
    pub(crate) fn runs_within(
        &self,
        first: u128,
        last: u128,
    ) -> impl Iterator<Item = (u128, u128)> + '_ {
        let next = move |&(_, end): &(u128, u128)| {
            if end < last {
                self.run_from(end + 1)
            } else {
                None
            }
        };
        std::iter::successors(self.run_from(first), next)
            .take_while(move |(start, _)| *start <= last)
            .map(move |(start, end)| (start.max(first), end.min(last)))
    }

    /// The runs, ascending, as (first, last).
    pub fn runs(&self) -> impl Iterator<Item = (u128, u128)> + '_ {
        std::iter::successors(self.run_from(0), |&(_, last)| {
            self.run_from(last.checked_add(1)?)
        })
    }

    /// See [`Node::replace`].
    fn replace(&mut self, at: u128, with: [Option<Run>; 2]) {
        if let Some(right) = self.root.replace(at, with) {
            let left = Child::new(std::mem::take(&mut self.root))
                .expect("a node that was split is not empty");
            self.root = Node::Inner(vec![left, right]);
        }
        while let Node::Inner(children) = &mut self.root
            && children.len() < 2
        {
            self.root = children.pop().map_or_default(|child| child.node);
        }
    }
}

impl Default for Node {
    fn default() -> Node {
        Node::Leaf(Vec::new())
    }
}

impl Node {
    fn len(&self) -> usize {
        match self {
            Node::Leaf(runs) => runs.len(),
            Node::Inner(children) => children.len(),
        }
    }

    /// The lowest number below; `None` if there is nothing.
    fn first(&self) -> Option<u128> {
        match self {
            Node::Leaf(runs) => runs.first().map(|run| run.first),
            Node::Inner(children) => children.first().map(|child| child.first),
        }
    }

    /// The longest span below; `None` if there is nothing.
    fn span(&self) -> Option<u128> {
        match self {
            Node::Leaf(runs) => runs.iter().map(|run| run.span()).max(),
            Node::Inner(children) => children.iter().map(|child| child.span).max(),
        }
    }

    /// The first run whose last number is at least `x`.
    fn run_from(&self, x: u128) -> Option<Run> {
        match self {
            Node::Leaf(runs) => runs.get(runs.partition_point(|run| run.last < x)).copied(),
            Node::Inner(children) => {
                // If the child that could hold x has no such run, the next child begins with it. So
                // there are two descents at most.
                children[child_index(children, x)..]
                    .iter()
                    .take(2)
                    .find_map(|child| child.node.run_from(x))
            }
        }
    }

    /// The lowest `s >= from` with `s ..= s + span` in one run.
    fn lowest_run(&self, span: u128, from: u128) -> Option<u128> {
        match self {
            Node::Leaf(runs) => {
                let start = runs.partition_point(|run| run.last < from);
                let mut clipped = runs[start..].iter().map(|run| Run {
                    first: run.first.max(from),
                    last: run.last,
                });
                clipped.find(|run| run.span() >= span).map(|run| run.first)
            }
            Node::Inner(children) => {
                // Only the first child can have a run that `from` makes too short. So there are two
                // descents at most.
                let mut long = children[child_index(children, from)..]
                    .iter()
                    .filter(|child| child.span >= span);
                long.find_map(|child| child.node.lowest_run(span, from))
            }
        }
    }

    /// The highest `s` with `s ..= s + span` in one run, and at most `last`.
    fn highest_run(&self, span: u128, last: u128) -> Option<u128> {
        match self {
            Node::Leaf(runs) => runs.iter().rev().find_map(|run| {
                run.last
                    .min(last)
                    .checked_sub(span)
                    .filter(|first| *first >= run.first)
            }),
            Node::Inner(children) => {
                let below = children[..=child_index(children, last)].iter().rev();
                below
                    .filter(|child| child.span >= span)
                    .find_map(|child| child.node.highest_run(span, last))
            }
        }
    }

    /// Replaces the run that begins at `at`, if there is one, by `with`. The new runs must ascend
    /// and lie before the next run, and there may be one more of them than are replaced. Returns
    /// the upper half if the node became too large. May leave the node empty.
    fn replace(&mut self, at: u128, with: [Option<Run>; 2]) -> Option<Child> {
        match self {
            Node::Leaf(runs) => {
                let place = runs.partition_point(|run| run.first < at);
                let replaced = runs.get(place).is_some_and(|run| run.first == at);
                match (with, replaced) {
                    ([Some(first), after], true) => {
                        runs[place] = first;
                        if let Some(after) = after {
                            runs.insert(place + 1, after);
                        }
                    }
                    ([None, Some(only)], true) => runs[place] = only,
                    ([None, None], true) => drop(runs.remove(place)),
                    (with, false) => {
                        for run in with.into_iter().flatten() {
                            runs.insert(place, run);
                        }
                    }
                }
                split_if_full(runs).and_then(|upper| Child::new(Node::Leaf(upper)))
            }
            Node::Inner(children) => {
                let place = child_index(children, at);
                let upper = children[place].node.replace(at, with);
                if children[place].update_summary() {
                    match upper {
                        Some(upper) => children.insert(place + 1, upper),
                        None => merge_if_underfull(children, place),
                    }
                } else {
                    children.remove(place);
                }
                split_if_full(children).and_then(|upper| Child::new(Node::Inner(upper)))
            }
        }
    }

    /// Takes over what the next node on the same level holds.
    fn append(&mut self, next: Node) {
        match (self, next) {
            (Node::Leaf(runs), Node::Leaf(next)) => runs.extend(next),
            (Node::Inner(children), Node::Inner(next)) => children.extend(next),
            _ => unreachable!("all leaves are equally deep"),
        }
    }
}

impl Child {
    /// `None` for an empty node.
    fn new(node: Node) -> Option<Child> {
        Some(Child {
            first: node.first()?,
            span: node.span()?,
            node,
        })
    }

    /// Brings `first` and `span` up to date; `false` if the node is empty.
    fn update_summary(&mut self) -> bool {
        let (Some(first), Some(span)) = (self.node.first(), self.node.span()) else {
            return false;
        };
        self.first = first;
        self.span = span;
        true
    }
}

/// The child below which `x` is, or would be put.
fn child_index(children: &[Child], x: u128) -> usize {
    children
        .partition_point(|child| child.first <= x)
        .saturating_sub(1)
}

/// Splits the upper half off if there are more than [`NODE_CAPACITY`] items, and frees its memory.
fn split_if_full<T>(items: &mut Vec<T>) -> Option<Vec<T>> {
    if items.len() <= NODE_CAPACITY {
        return None;
    }
    let upper = items.split_off(items.len() / 2);
    items.shrink_to(NODE_CAPACITY);
    Some(upper)
}

/// Joins the child with a neighbour if it is less than half full, and both together leave room for
/// growth.
fn merge_if_underfull(children: &mut Vec<Child>, place: usize) {
    let len = |place: usize| {
        children
            .get(place)
            .map_or(NODE_CAPACITY, |child| child.node.len())
    };
    if len(place) >= NODE_CAPACITY / 2 {
        return;
    }
    let fits = |left: usize| len(left) + len(left + 1) <= NODE_CAPACITY * 3 / 4;
    let left = match place.checked_sub(1) {
        _ if fits(place) => place,
        Some(before) if fits(before) => before,
        _ => return,
    };
    let next = children.remove(left + 1);
    children[left].node.append(next.node);
    children[left].update_summary();
}
