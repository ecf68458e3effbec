//! A machine's disk: real files. Writes that were not synced may be lost, and the disk may be full.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A machine's disk.
#[derive(Debug, Default)]
pub struct Disk {
    dir: PathBuf,
    /// The writes to each file since it was last synced, in order.
    unsynced: BTreeMap<PathBuf, Vec<Undo>>,
    /// How long each file can be by the writes that were seen. A longer file was written by a call
    /// that is not taken over.
    sizes: BTreeMap<PathBuf, u64>,
    /// The trouble to come, and the number of steps until then.
    next_trouble: Option<(u32, Trouble)>,
    /// The trouble that has come and that nobody has taken note of yet.
    last_trouble: Option<Trouble>,
    /// What counts as a step.
    counted: Steps,
    /// How the machine died. Whatever its threads still write does not count.
    died: Option<Death>,
    /// Which writes fail because the disk is full.
    full: Full,
    /// Whether a write failed that a replica cannot do without, which is any but those to
    /// snapshots.
    has_refused: bool,
    /// The steps so far.
    pub steps: u64,
}

/// What counts as a step of a machine: each write, sync, truncation, renaming and removal of some
/// files, and perhaps each message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Steps {
    /// Those of all files but the ledger's store. sled's own threads write that at times that no
    /// seed determines.
    #[default]
    WithoutLedger,
    /// Those of all files.
    Disk,
    /// Those of all files, and each message that the machine sends. This is everything by which a
    /// crash can differ from one a moment earlier.
    DiskAndMessages,
}

/// sled writes the manifest of a batch alone. Our pages are all longer.
const BATCH_MANIFEST_MAX: usize = 32;

/// Which writes fail because the disk is full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Full {
    /// None.
    #[default]
    Nothing,
    /// Those to snapshots.
    Snapshots,
    /// Those of sled's batch manifests. They fail late, after the writes that began with them.
    BatchManifests,
    /// All.
    All,
}

/// How a machine dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Death {
    /// Its process is killed. All that it wrote is there.
    Kill,
    /// Its power is cut. Of the writes that were not synced, a part is there.
    PowerCut,
}

/// What can go wrong at a step of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// The machine dies.
    Dies(Death),
    /// The disk is full from then on.
    DiskFull,
    /// The replica is asked to stop.
    ToldToStop,
}

/// A write that is about to happen.
#[derive(Clone, Copy, Debug)]
pub struct Write {
    /// The offset in the file; `None` means at its end.
    pub at: Option<u64>,
    /// In bytes.
    pub length: usize,
}

/// What is needed to undo a write that was not synced.
#[derive(Debug)]
struct Undo {
    at: u64,
    length: u64,
    before: Vec<u8>,
    size: u64,
}

impl Disk {
    /// Restarts in this directory, which is empty or as the last process left it. The last
    /// process's writes that were not synced may still be lost, unless a power cut has decided that
    /// already. `lost` says so.
    pub fn begin(&mut self, dir: &Path, lost: bool) {
        let unsynced = if lost {
            BTreeMap::new()
        } else {
            std::mem::take(&mut self.unsynced)
        };
        *self = Disk {
            dir: dir.to_owned(),
            unsynced,
            steps: self.steps,
            ..Disk::default()
        };
        measure(dir, &mut self.sizes);
    }

    /// Lets trouble come after so many more steps of this kind.
    pub fn cause(&mut self, trouble: Trouble, steps: u32, counted: Steps) {
        self.next_trouble = Some((steps, trouble));
        self.last_trouble = None;
        self.counted = counted;
    }

    /// Whether a write failed that a replica cannot do without.
    pub fn has_refused(&self) -> bool {
        self.has_refused
    }

    /// No more trouble comes.
    pub fn end_trouble(&mut self) {
        self.next_trouble = None;
    }

    /// The trouble that has come since the last call.
    pub fn take_trouble(&mut self) -> Option<Trouble> {
        self.last_trouble.take()
    }

    /// Sets which writes fail from now on.
    pub fn set_full(&mut self, full: Full) {
        self.full = full;
    }

    /// The real time that a write takes to fail.
    pub fn failure_delay(&self) -> Duration {
        match self.full {
            Full::BatchManifests => Duration::from_millis(300),
            _ => Duration::ZERO,
        }
    }

    /// Where the remains of the disk are put when the machine dies.
    pub fn remains(&self) -> PathBuf {
        self.dir.with_extension("remains")
    }

    /// Has to be called before each step. Returns `true` if the machine dies at it, and an error
    /// number if the step fails.
    pub fn step(
        &mut self,
        path: &Path,
        write: Option<Write>,
        mut random: impl FnMut() -> u64,
    ) -> Result<bool, libc::c_int> {
        if self.died.is_some() {
            return Ok(false);
        }
        let counts = self.counted != Steps::WithoutLedger
            || !path.components().any(|part| part.as_os_str() == "ledger");
        if counts && self.count(&mut random) {
            return Ok(true);
        }
        let fails = match self.full {
            Full::Nothing => false,
            Full::Snapshots => is_snapshot(path),
            Full::BatchManifests => write
                .as_ref()
                .is_some_and(|write| write.length <= BATCH_MANIFEST_MAX),
            Full::All => true,
        };
        if fails && write.is_some() {
            self.has_refused |= !is_snapshot(path);
            return Err(libc::ENOSPC);
        }
        if let Some(Write { at, length }) = write {
            self.note(path, at, length);
        }
        Ok(false)
    }

    /// Has to be called before each message that the machine sends. Returns `true` if the machine
    /// dies at it.
    pub fn message(&mut self, mut random: impl FnMut() -> u64) -> bool {
        self.died.is_none() && self.counted == Steps::DiskAndMessages && self.count(&mut random)
    }

    /// Counts a step. Returns `true` if the machine dies at it.
    fn count(&mut self, random: &mut impl FnMut() -> u64) -> bool {
        self.steps += 1;
        match self.next_trouble {
            Some((0, trouble)) => {
                self.next_trouble = None;
                self.last_trouble = Some(trouble);
                match trouble {
                    Trouble::Dies(death) => {
                        self.die(death, random);
                        return true;
                    }
                    Trouble::DiskFull => self.full = Full::All,
                    Trouble::ToldToStop => {}
                }
            }
            Some((left, trouble)) => self.next_trouble = Some((left - 1, trouble)),
            None => {}
        }
        false
    }

    fn note(&mut self, path: &Path, at: Option<u64>, length: usize) {
        let Ok(file) = fs::File::open(path) else {
            return;
        };
        let size = file.metadata().map_or(0, |file| file.len());
        let known = self.sizes.entry(path.to_owned()).or_default();
        assert!(
            size <= *known,
            "{} was written to by a call that is not taken over",
            path.display()
        );
        let at = at.unwrap_or(size);
        *known = (*known).max(at + length as u64);
        let replaced = usize::try_from(size.saturating_sub(at))
            .unwrap_or(usize::MAX)
            .min(length);
        let mut before = vec![0; replaced];
        if file.read_exact_at(&mut before, at).is_ok() {
            let undo = Undo {
                at,
                length: length as u64,
                before,
                size,
            };
            self.unsynced.entry(path.to_owned()).or_default().push(undo);
        }
    }

    /// A file was synced.
    pub fn synced(&mut self, path: &Path) {
        if self.died.is_none() {
            self.unsynced.remove(path);
        }
    }

    /// A file was truncated or extended.
    pub fn cut(&mut self, path: &Path, length: u64) {
        self.synced(path);
        self.sizes.insert(path.to_owned(), length);
    }

    /// A file was removed.
    pub fn removed(&mut self, path: &Path) {
        self.synced(path);
        self.sizes.remove(path);
    }

    /// How its machine died, if it did.
    pub fn died(&self) -> Option<Death> {
        self.died
    }

    /// A file was renamed.
    pub fn renamed(&mut self, from: &Path, to: &Path) {
        if self.died.is_some() {
            return;
        }
        self.unsynced.remove(to);
        self.sizes.remove(to);
        if let Some(size) = self.sizes.remove(from) {
            self.sizes.insert(to.to_owned(), size);
        }
        if let Some(writes) = self.unsynced.remove(from) {
            self.unsynced.insert(to.to_owned(), writes);
        }
    }

    /// Copies the disk as it is after this death to [`remains`](Disk::remains).
    pub fn die(&mut self, death: Death, mut random: impl FnMut() -> u64) {
        self.died = Some(death);
        let remains = self.remains();
        drop(fs::remove_dir_all(&remains));
        copy(&self.dir, &remains);
        if death == Death::Kill {
            return;
        }
        for (path, writes) in &self.unsynced {
            let Ok(inside) = path.strip_prefix(&self.dir) else {
                continue;
            };
            let Ok(file) = fs::OpenOptions::new()
                .write(true)
                .open(remains.join(inside))
            else {
                continue;
            };
            // Of the writes to a file the first few are there, and some bytes of the next one.
            let there =
                usize::try_from(random() % (writes.len() as u64 + 1)).expect("the number is small");
            for (i, undo) in writes.iter().enumerate().skip(there).rev() {
                let kept = if i == there {
                    random() % (undo.length + 1)
                } else {
                    0
                };
                let from = usize::try_from(kept)
                    .expect("the number is small")
                    .min(undo.before.len());
                file.write_all_at(&undo.before[from..], undo.at + from as u64)
                    .expect("the disk has room");
                file.set_len(undo.size.max(undo.at + kept))
                    .expect("the disk has room");
            }
            // A file system may have extended the file before it wrote the bytes.
            if random().is_multiple_of(3)
                && let Some(undo) = writes.get(there)
            {
                file.set_len(undo.size.max(undo.at + undo.length))
                    .expect("the disk has room");
            }
        }
    }
}

fn is_snapshot(path: &Path) -> bool {
    path.parent().is_some_and(|dir| dir.ends_with("snapshots"))
}

fn measure(dir: &Path, sizes: &mut BTreeMap<PathBuf, u64>) {
    let Ok(items) = fs::read_dir(dir) else { return };
    for item in items.flatten() {
        match item.metadata() {
            Ok(of) if of.is_dir() => measure(&item.path(), sizes),
            Ok(of) => drop(sizes.insert(item.path(), of.len())),
            // It was removed meanwhile.
            Err(_) => {}
        }
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the directory can be created");
    let Ok(items) = fs::read_dir(from) else {
        return;
    };
    for item in items.flatten() {
        let path = item.path();
        let target = to.join(item.file_name());
        if item.file_type().is_ok_and(|kind| kind.is_dir()) {
            copy(&path, &target);
        } else {
            // It may be removed meanwhile.
            drop(fs::copy(&path, &target));
        }
    }
}
