//! The points of a hash ring, bucketed by hash.

use super::bitmap::Bitmap;

/// How many points a Node has on a ring. It has fewer if two of its own have one hash.
const POINTS: u32 = 50;
/// The buckets are doubled when they have more points than this on average. So one is read in a
/// cache line or two.
const MAX_POINTS_PER_BUCKET: usize = 8;
const MIN_BUCKETS: usize = 64;

/// The key of an address, or the hash of a point: CRC-32 (IEEE), as in Antrea.
pub(super) fn hash(text: &str) -> u32 {
    crc32fast::hash(text.as_bytes())
}

/// The points of a Node of this name, ascending: hashes of `<i><name>`.
pub(super) fn node_points(name: &str) -> Box<[u32]> {
    let mut points: Vec<u32> = (0..POINTS).map(|i| hash(&format!("{i}{name}"))).collect();
    points.sort_unstable();
    points.dedup();
    points.into()
}

/// Points in the order of their hashes. A point is *open* if its member owns it and has room. A
/// search sees only open points, and skips buckets that have none.
#[derive(Clone, Debug)]
pub(super) struct RingPoints {
    buckets: Vec<Bucket>,
    /// Buckets with an open point.
    open: Bitmap,
    /// A hash without this many of its low bits is the index of its bucket.
    shift: u32,
    points: usize,
}

#[derive(Clone, Debug, Default)]
struct Bucket {
    /// By hash. Of those with one hash the owner comes first, then the others by name.
    points: Vec<Point>,
    open: u32,
}

#[derive(Clone, Copy, Debug)]
struct Point {
    hash: u32,
    /// The member times two, plus one if the point is open. So a point takes eight bytes.
    tagged: u32,
}

impl Point {
    fn member(self) -> usize {
        (self.tagged >> 1) as usize
    }

    fn is_open(self) -> bool {
        self.tagged & 1 == 1
    }
}

/// The ownership of a point after [`RingPoints::insert`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Insertion {
    /// The new member owns it. `before` is its previous owner, if it had one.
    Owned { before: Option<usize> },
    /// Another member with a smaller name owns it.
    Shared,
}

/// The ownership of a point after [`RingPoints::remove`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removal {
    /// The removed member owned it. `next_owner` takes it over, if there is one.
    Owned { next_owner: Option<usize> },
    /// Another member still owns it.
    Shared,
}

impl RingPoints {
    pub fn new() -> RingPoints {
        RingPoints::with_buckets(MIN_BUCKETS)
    }

    fn with_buckets(buckets: usize) -> RingPoints {
        RingPoints {
            buckets: vec![Bucket::default(); buckets],
            open: Bitmap::new(buckets),
            shift: u32::BITS - buckets.trailing_zeros(),
            points: 0,
        }
    }

    fn bucket_index(&self, hash: u32) -> usize {
        (hash >> self.shift) as usize
    }

    /// Adds a point, which is closed at first. `precedes(other)` says whether the new member's name
    /// is smaller than that of `other`.
    pub fn insert(
        &mut self,
        hash: u32,
        member: usize,
        precedes: impl Fn(usize) -> bool,
    ) -> Insertion {
        if self.points >= self.buckets.len() * MAX_POINTS_PER_BUCKET {
            self.grow();
        }
        self.points += 1;
        let index = self.bucket_index(hash);
        let bucket = &mut self.buckets[index];
        let first = bucket.points.partition_point(|point| point.hash < hash);
        let sharers = bucket.points[first..]
            .iter()
            .take_while(|point| point.hash == hash);
        let at = first
            + sharers
                .take_while(|point| !precedes(point.member()))
                .count();
        let tagged = u32::try_from(member << 1).expect("fewer than 2^31 members fit into memory");
        bucket.points.insert(at, Point { hash, tagged });
        if at > first {
            return Insertion::Shared;
        }
        let before = bucket
            .points
            .get(at + 1)
            .filter(|point| point.hash == hash)
            .map(|point| point.member());
        if before.is_some() {
            self.set_open_at(index, at + 1, false);
        }
        Insertion::Owned { before }
    }

    /// Removes a point. The next owner's point is closed.
    pub fn remove(&mut self, hash: u32, member: usize) -> Removal {
        self.points -= 1;
        let index = self.bucket_index(hash);
        let points = &self.buckets[index].points;
        let first = points.partition_point(|point| point.hash < hash);
        let at = first
            + points[first..]
                .iter()
                .position(|point| point.hash == hash && point.member() == member)
                .expect("a member is removed from the points that it was added to");
        self.set_open_at(index, at, false);
        let points = &mut self.buckets[index].points;
        points.remove(at);
        if at > first {
            return Removal::Shared;
        }
        Removal::Owned {
            next_owner: points
                .get(at)
                .filter(|point| point.hash == hash)
                .map(|point| point.member()),
        }
    }

    /// Opens or closes the point, if it is the member's own.
    pub fn set_open(&mut self, hash: u32, member: usize, open: bool) {
        let index = self.bucket_index(hash);
        if let Some(at) = self.position(index, hash, member) {
            self.set_open_at(index, at, open);
        }
    }

    /// Whether the point at this hash is the member's own.
    pub fn is_owned_by(&self, hash: u32, member: usize) -> bool {
        self.position(self.bucket_index(hash), hash, member)
            .is_some()
    }

    fn position(&self, index: usize, hash: u32, member: usize) -> Option<usize> {
        let points = &self.buckets[index].points;
        let at = points.iter().position(|point| point.hash >= hash)?;
        (points[at].hash == hash && points[at].member() == member).then_some(at)
    }

    fn set_open_at(&mut self, index: usize, at: usize, open: bool) {
        let bucket = &mut self.buckets[index];
        let point = &mut bucket.points[at];
        if point.is_open() == open {
            return;
        }
        point.tagged ^= 1;
        if open {
            bucket.open += 1;
            if bucket.open == 1 {
                self.open.set(index);
            }
        } else {
            bucket.open -= 1;
            if bucket.open == 0 {
                self.open.clear(index);
            }
        }
    }

    /// The member of the first open point from the key on that `wanted` accepts. After the last
    /// point comes the first.
    pub fn find_open_member(&self, key: u32, wanted: impl Fn(usize) -> bool) -> Option<usize> {
        let find = |points: &[Point]| {
            points
                .iter()
                .find(|point| point.is_open() && wanted(point.member()))
                .map(|point| point.member())
        };
        let start = self.bucket_index(key);
        let home = &self.buckets[start].points;
        let split = home
            .iter()
            .position(|point| point.hash >= key)
            .unwrap_or(home.len());
        if let Some(member) = find(&home[split..]) {
            return Some(member);
        }
        let mut at = start + 1;
        while let Some(index) = self.open.next_set_bit(at) {
            if let Some(member) = find(&self.buckets[index].points) {
                return Some(member);
            }
            at = index + 1;
        }
        at = 0;
        while let Some(index) = self.open.next_set_bit(at).filter(|index| *index < start) {
            if let Some(member) = find(&self.buckets[index].points) {
                return Some(member);
            }
            at = index + 1;
        }
        find(&home[..split])
    }

    /// Doubles the buckets. That is rare, so its cost is spread over many insertions.
    fn grow(&mut self) {
        let mut grown = RingPoints::with_buckets(self.buckets.len() * 2);
        grown.points = self.points;
        for bucket in &self.buckets {
            for point in &bucket.points {
                let index = grown.bucket_index(point.hash);
                grown.buckets[index].points.push(*point);
                if point.is_open() {
                    grown.buckets[index].open += 1;
                    grown.open.set(index);
                }
            }
        }
        *self = grown;
    }

    /// Every point in order: its hash, its member, and whether it is open.
    pub fn iter(&self) -> impl Iterator<Item = (u32, usize, bool)> {
        self.buckets
            .iter()
            .flat_map(|bucket| &bucket.points)
            .map(|p| (p.hash, p.member(), p.is_open()))
    }

    pub fn count_inconsistent_buckets(&self) -> usize {
        let wrong = |(index, bucket): &(usize, &Bucket)| {
            let open = bucket.points.iter().filter(|point| point.is_open()).count();
            open != bucket.open as usize
                || (self.open.next_set_bit(*index) == Some(*index)) != (open > 0)
                || bucket
                    .points
                    .iter()
                    .any(|point| self.bucket_index(point.hash) != *index)
        };
        self.buckets.iter().enumerate().filter(wrong).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_match_antrea() {
        for (text, value) in [
            ("1.1.1.1", 218_290_772),
            ("1.1.1.11", 4_023_875_712),
            ("1.1.1.21", 3_304_729_411),
            ("0node1", 4_134_892_627),
            ("49node1", 2_717_440_519),
            ("0node2", 1_870_407_145),
            ("0node3", 410_719_615),
        ] {
            assert_eq!(hash(text), value, "{text}");
        }
    }

    #[test]
    fn a_shared_point_passes_to_the_next_owner_and_back() {
        let mut circle = RingPoints::new();
        let precedes = |member: usize| move |other: usize| member < other;
        assert_eq!(
            circle.insert(7, 2, precedes(2)),
            Insertion::Owned { before: None }
        );
        circle.set_open(7, 2, true);
        assert_eq!(circle.insert(7, 3, precedes(3)), Insertion::Shared);
        circle.set_open(7, 3, true);
        assert_eq!(circle.find_open_member(0, |_| true), Some(2));
        assert_eq!(
            circle.insert(7, 1, precedes(1)),
            Insertion::Owned { before: Some(2) }
        );
        assert_eq!(
            circle.find_open_member(0, |_| true),
            None,
            "closed until its new owner opens it"
        );
        circle.set_open(7, 1, true);
        assert_eq!(circle.find_open_member(8, |_| true), Some(1));
        assert_eq!(circle.remove(7, 2), Removal::Shared);
        assert_eq!(
            circle.remove(7, 1),
            Removal::Owned {
                next_owner: Some(3)
            }
        );
        assert_eq!(circle.find_open_member(0, |_| true), None);
        assert_eq!(circle.remove(7, 3), Removal::Owned { next_owner: None });
        assert_eq!(circle.count_inconsistent_buckets(), 0);
    }

    #[test]
    fn a_search_wraps_into_its_own_bucket_and_the_one_before() {
        let mut circle = RingPoints::new();
        circle.insert(5, 0, |_| false);
        circle.set_open(5, 0, true);
        assert_eq!(circle.find_open_member(5, |_| true), Some(0));
        assert_eq!(circle.find_open_member(6, |_| true), Some(0));
        let next_bucket = 1 << circle.shift;
        assert_eq!(circle.find_open_member(next_bucket, |_| true), Some(0));
        assert_eq!(circle.find_open_member(u32::MAX, |_| true), Some(0));
        assert_eq!(circle.find_open_member(6, |_| false), None);
    }

    #[test]
    fn growing_keeps_every_point() {
        let mut circle = RingPoints::new();
        for member in 0..100 {
            for point in node_points(&format!("node-{member}")) {
                circle.insert(point, member, |other| member < other);
                circle.set_open(point, member, true);
            }
        }
        assert!(circle.buckets.len() > MIN_BUCKETS);
        assert_eq!(circle.iter().count(), 5_000);
        assert!(circle.iter().is_sorted_by_key(|(hash, ..)| hash));
        assert_eq!(circle.count_inconsistent_buckets(), 0);
        assert_eq!(circle.find_open_member(hash("1.1.1.1"), |_| true), Some(79));
    }
}
