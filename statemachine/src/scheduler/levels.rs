//! The Nodes of a hash ring, grouped by the number of egress IPs that they host.

/// Members have room, so each hosts fewer addresses than the largest capacity, which is 255.
const LEVELS: usize = 256;

/// Members in lists by load.
#[derive(Clone, Debug)]
pub(super) struct Levels {
    lists: Vec<Vec<usize>>,
    /// A bit for each list that is not empty.
    occupied: [u64; LEVELS / 64],
    len: usize,
}

impl Levels {
    pub fn new() -> Levels {
        Levels {
            lists: vec![Vec::new(); LEVELS],
            occupied: [0; LEVELS / 64],
            len: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The total number of members.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Adds a member. Returns its slot in the list, which is needed to take it out again.
    pub fn insert(&mut self, level: u32, member: usize) -> usize {
        let list = &mut self.lists[level as usize];
        list.push(member);
        self.occupied[level as usize / 64] |= 1 << (level % 64);
        self.len += 1;
        list.len() - 1
    }

    /// Takes a member out. Returns the member that has its slot now, if any has.
    pub fn remove(&mut self, level: u32, slot: usize) -> Option<usize> {
        let list = &mut self.lists[level as usize];
        list.swap_remove(slot);
        if list.is_empty() {
            self.occupied[level as usize / 64] &= !(1 << (level % 64));
        }
        self.len -= 1;
        list.get(slot).copied()
    }

    /// The members at a level, in an order that must not be visible outside.
    pub fn members_at(&self, level: u32) -> &[usize] {
        &self.lists[level as usize]
    }

    /// The levels that have members, ascending.
    pub fn occupied(&self) -> impl Iterator<Item = u32> {
        (0..)
            .step_by(64)
            .zip(self.occupied)
            .flat_map(|(base, word)| {
                std::iter::successors(Some(word), |rest| Some(rest & rest.wrapping_sub(1)))
                    .take_while(|rest| *rest != 0)
                    .map(move |rest| base + rest.trailing_zeros())
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_found_from_the_lowest() {
        let mut levels = Levels::new();
        for (level, member) in [(254, 1), (0, 2), (64, 3), (63, 4), (64, 5)] {
            levels.insert(level, member);
        }
        assert_eq!(levels.occupied().collect::<Vec<_>>(), [0, 63, 64, 254]);
        assert_eq!(levels.remove(64, 0), Some(5));
        assert_eq!(levels.remove(64, 0), None);
        assert_eq!(levels.remove(0, 0), None);
        assert_eq!(levels.occupied().collect::<Vec<_>>(), [63, 254]);
        assert_eq!(levels.len(), 2);
    }
}
