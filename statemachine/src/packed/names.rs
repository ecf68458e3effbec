//! String interning for one map, such as pool and Namespace names. Entries store the IDs.

use std::collections::BTreeMap;

use crate::Name;

/// Each name stays for as long as an entry has its number.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    /// By number: the name, and how often entries have it. A free number has no uses.
    slots: Vec<(Name, u64)>,
    numbers: BTreeMap<Name, usize>,
    free: Vec<usize>,
    /// The numbers that were looked up last. Entries that are put one after the other mostly have
    /// the same names.
    recent: [usize; 4],
}

impl Names {
    pub(super) fn get(&self, number: usize) -> &Name {
        &self.slots[number].0
    }

    /// The number of a name, which has one more use now.
    pub(super) fn acquire(&mut self, name: &Name) -> usize {
        let has = |number: &usize| {
            self.slots
                .get(*number)
                .is_some_and(|(known, uses)| *uses > 0 && known == name)
        };
        let number = self.recent.into_iter().find(has).unwrap_or_else(|| {
            let number = self
                .numbers
                .get(name)
                .copied()
                .unwrap_or_else(|| self.add(name));
            self.recent.rotate_right(1);
            self.recent[0] = number;
            number
        });
        self.slots[number].1 += 1;
        number
    }

    fn add(&mut self, name: &Name) -> usize {
        let number = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Default::default());
            self.slots.len() - 1
        });
        self.slots[number].0 = name.clone();
        self.numbers.insert(name.clone(), number);
        number
    }

    pub(super) fn release(&mut self, number: usize) {
        let (name, uses) = &mut self.slots[number];
        *uses -= 1;
        if *uses == 0 {
            self.numbers.remove(&std::mem::take(name));
            self.free.push(number);
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.numbers.len()
    }
}
