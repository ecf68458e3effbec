//! A page: a few consecutive entries, serialized together.

/// A page is split when it has more entries. Fewer would take more memory, and more would make a
/// change slower.
pub(super) const ENTRIES_MAX: usize = 64;

/// Entries, one after the other. It has about as much memory as they need.
#[derive(Clone, Debug, Default)]
pub(super) struct Page {
    bytes: Vec<u8>,
    /// Where each entry ends.
    ends: Vec<u32>,
}

impl Page {
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    fn start(&self, at: usize) -> usize {
        if at == 0 {
            0
        } else {
            self.ends[at - 1] as usize
        }
    }

    pub(super) fn entry(&self, at: usize) -> &[u8] {
        &self.bytes[self.start(at)..self.ends[at] as usize]
    }

    pub(super) fn insert(&mut self, at: usize, entry: &[u8]) {
        let start = self.start(at);
        let end = self.bytes.len();
        if self.bytes.capacity() - end < entry.len() {
            self.bytes.reserve_exact(entry.len() + end / 8);
        }
        self.bytes.extend_from_slice(entry);
        self.bytes.copy_within(start..end, start + entry.len());
        self.bytes[start..start + entry.len()].copy_from_slice(entry);
        self.ends.insert(at, to_u32_offset(start));
        let length = to_u32_offset(entry.len());
        self.ends[at..].iter_mut().for_each(|end| *end += length);
    }

    pub(super) fn remove(&mut self, at: usize) {
        let start = self.start(at);
        let end = self.ends.remove(at) as usize;
        self.bytes.drain(start..end);
        let length = to_u32_offset(end - start);
        self.ends[at..].iter_mut().for_each(|end| *end -= length);
        if self.bytes.len() < self.bytes.capacity() / 2 {
            self.shrink();
        }
    }

    /// Takes the entries from `at` on into a page of their own.
    pub(super) fn split_off(&mut self, at: usize) -> Page {
        let start = self.start(at);
        let ends = self
            .ends
            .drain(at..)
            .map(|end| end - to_u32_offset(start))
            .collect();
        let behind = Page {
            bytes: self.bytes.split_off(start),
            ends,
        };
        self.shrink();
        behind
    }

    /// Copies the page, because an allocator may ignore a request to shrink a block.
    fn shrink(&mut self) {
        *self = self.clone();
    }
}

fn to_u32_offset(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("requests bound the size of an entry")
}
