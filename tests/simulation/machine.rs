//! The machines of a simulation. Each has a clock, random numbers and a disk of its own.
//!
//! The code under test gets the time, random numbers and files from libc. This file replaces those
//! functions of libc, for the threads that belong to a machine and for the files in its directory.
//! All other threads and files get what the kernel returns.

#![allow(unsafe_code, reason = "this file replaces functions of libc")]
#![allow(
    clippy::cast_possible_truncation,
    reason = "libc's functions return what the system call does"
)]

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ffi::CStr;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use libc::{c_char, c_int, c_long, c_uint, c_void, off_t, size_t, ssize_t, timespec};
use parking_lot::{Mutex, MutexGuard};

use crate::disk::{Disk, Write};

/// Where the machines' monotonic clocks begin. That is later than any kernel's clock, so a thread
/// that waits for a machine's time by the kernel's clock never wakes by itself.
const ORIGIN: Duration = Duration::from_secs(1 << 30);
/// How far apart the monotonic clocks of two machines are. Code that compares them fails visibly.
const APART: Duration = Duration::from_secs(1 << 20);
/// What all wall clocks show at first.
const WALL: Duration = Duration::from_hours(500_000);

/// A machine.
#[derive(Debug)]
pub struct Machine {
    /// Where its monotonic clock begins.
    began: Duration,
    /// The nanoseconds since its clock began.
    elapsed: AtomicU64,
    /// By how many milliseconds its wall clock is ahead.
    skew: AtomicI64,
    random: AtomicU64,
    /// Whether the machine has died. Its threads run until the simulation turns it off, but no
    /// other machine hears of it.
    is_dead: AtomicBool,
    disk: Mutex<Disk>,
    panics: Mutex<Vec<String>>,
}

thread_local! {
    static CURRENT: Cell<Option<&'static Machine>> = const { Cell::new(None) };
}

/// The machines, by the directories of their files.
static DISKS: Mutex<BTreeMap<PathBuf, &'static Machine>> = Mutex::new(BTreeMap::new());
static IN_USE: AtomicBool = AtomicBool::new(false);

impl Machine {
    /// The `number`th machine of a simulation. It is never freed, because threads may still point
    /// to it.
    pub fn new(number: u32, seed: u64, dir: Option<&Path>) -> &'static Machine {
        let machine: &Machine = Box::leak(Box::new(Machine {
            began: ORIGIN + APART * number,
            elapsed: AtomicU64::new(0),
            skew: AtomicI64::new(0),
            random: AtomicU64::new(mixed(seed ^ mixed(u64::from(number)))),
            is_dead: AtomicBool::new(false),
            disk: Mutex::default(),
            panics: Mutex::default(),
        }));
        if let Some(dir) = dir {
            DISKS.lock().insert(dir.to_owned(), machine);
            IN_USE.store(true, Ordering::Release);
        }
        machine
    }

    /// Makes this thread belong to this machine while `run` runs.
    pub fn enter<T>(&'static self, run: impl FnOnce() -> T) -> T {
        let before = CURRENT.replace(Some(self));
        let done = run();
        CURRENT.set(before);
        done
    }

    /// Makes this thread belong to this machine from now on.
    pub fn adopt_thread(&'static self) {
        CURRENT.set(Some(self));
    }

    /// Sets the time since its clock began.
    pub fn set_elapsed(&self, elapsed: Duration) {
        self.elapsed.store(
            u64::try_from(elapsed.as_nanos()).expect("a run takes less than centuries"),
            Ordering::Release,
        );
    }

    /// Sets by how many milliseconds its wall clock is ahead.
    pub fn set_skew(&self, millis: i64) {
        self.skew.store(millis, Ordering::Release);
    }

    /// Its disk.
    pub fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock()
    }

    /// Whether it has died.
    pub fn is_dead(&self) -> bool {
        self.is_dead.load(Ordering::Acquire)
    }

    /// Sets whether it has died.
    pub fn set_dead(&self, dead: bool) {
        self.is_dead.store(dead, Ordering::Release);
    }

    /// Has to be called before it sends a message. It may die at that.
    pub fn sends(&self) {
        let dies = self.disk().message(|| self.random());
        if dies {
            self.set_dead(true);
        }
    }

    /// The panics on its threads.
    pub fn panics(&self) -> Vec<String> {
        self.panics.lock().clone()
    }

    /// The next random number, from a mixed Weyl sequence. Threads may call this at the same time.
    fn random(&self) -> u64 {
        mixed(
            self.random
                .fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed),
        )
    }

    /// Sets its time to that of the tokio runtime on this thread. That time moves on only when no
    /// task is ready.
    pub fn follow_runtime(&self) {
        let now = tokio::time::Instant::now().into_std();
        let since_origin = now.saturating_duration_since(origin());
        self.set_elapsed((ORIGIN + since_origin).saturating_sub(self.began));
    }

    fn monotonic(&self) -> Duration {
        self.began + Duration::from_nanos(self.elapsed.load(Ordering::Acquire))
    }

    fn wall(&self) -> Duration {
        let ahead = WALL + Duration::from_nanos(self.elapsed.load(Ordering::Acquire));
        let skew = self.skew.load(Ordering::Acquire);
        let by = Duration::from_millis(skew.unsigned_abs());
        if skew < 0 {
            ahead.saturating_sub(by)
        } else {
            ahead + by
        }
    }
}

fn mixed(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// [`ORIGIN`] as an [`Instant`].
fn origin() -> Instant {
    static AT: OnceLock<Instant> = OnceLock::new();
    *AT.get_or_init(|| {
        let first = Machine::new(0, 0, None);
        first.enter(Instant::now)
    })
}

/// Records panics on the machines' threads from now on.
pub fn note_panics() {
    static ONCE: OnceLock<()> = OnceLock::new();
    ONCE.get_or_init(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if let Some(machine) = CURRENT.get() {
                machine.panics.lock().push(panic.to_string());
            }
            before(panic);
        }));
    });
}

/// Removes a machine's directory from the list.
pub fn forget(dir: &Path) {
    DISKS.lock().remove(dir);
}

/// The machine to which a file belongs.
fn owner(path: &Path) -> Option<&'static Machine> {
    let disks = DISKS.lock();
    path.ancestors().find_map(|dir| disks.get(dir).copied())
}

fn file(fd: c_int) -> Option<(&'static Machine, PathBuf)> {
    if !IN_USE.load(Ordering::Acquire) {
        return None;
    }
    let mut buffer = [0_u8; 512];
    let link = format!("/proc/self/fd/{fd}\0");
    // SAFETY: both pointers are valid for the call, which writes at most the length that it is
    // given.
    let length = unsafe {
        libc::readlink(
            link.as_ptr().cast(),
            buffer.as_mut_ptr().cast(),
            buffer.len(),
        )
    };
    let bytes = buffer.get(..usize::try_from(length).ok()?)?;
    if !bytes.starts_with(b"/") {
        return None;
    }
    let path = PathBuf::from(std::str::from_utf8(bytes).ok()?);
    Some((owner(&path)?, path))
}

fn named(path: *const c_char) -> Option<(&'static Machine, PathBuf)> {
    if !IN_USE.load(Ordering::Acquire) {
        return None;
    }
    // SAFETY: libc's contract demands a string that ends with a zero.
    let path = PathBuf::from(unsafe { CStr::from_ptr(path) }.to_str().ok()?);
    Some((owner(&path)?, path))
}

fn failed(errno: c_int) -> c_int {
    // SAFETY: the pointer is to this thread's own error number.
    unsafe { *libc::__errno_location() = errno };
    -1
}

/// Has to be called before each step of a machine's disk. `Err` is the error number if the step
/// fails.
fn step(machine: &'static Machine, path: &Path, write: Option<Write>) -> Result<(), c_int> {
    let mut disk = machine.disk();
    if disk.step(path, write, || machine.random())? {
        machine.set_dead(true);
    }
    Ok(())
}

fn write_at(fd: c_int, offset: Option<off_t>, length: size_t) -> Result<(), c_int> {
    let Some((machine, path)) = file(fd) else {
        return Ok(());
    };
    // SAFETY: both calls only read the state of the file descriptor.
    let (at, appends) = unsafe {
        (
            offset.unwrap_or_else(|| libc::lseek(fd, 0, libc::SEEK_CUR)),
            libc::fcntl(fd, libc::F_GETFL) & libc::O_APPEND,
        )
    };
    let at = if appends == 0 {
        u64::try_from(at).ok()
    } else {
        None
    };
    step(machine, &path, Some(Write { at, length })).inspect_err(|_| {
        // The disk's lock is released first, so that other writes can pass this one.
        let delay = machine.disk().failure_delay();
        std::thread::sleep(delay);
    })
}

/// Replaces libc's function.
#[unsafe(no_mangle)]
pub extern "C" fn clock_gettime(clock: libc::clockid_t, out: *mut timespec) -> c_int {
    let machine = CURRENT.try_with(Cell::get).ok().flatten();
    let time = match (machine, clock) {
        (Some(machine), libc::CLOCK_MONOTONIC) => machine.monotonic(),
        (Some(machine), libc::CLOCK_REALTIME) => machine.wall(),
        // SAFETY: this is the system call that libc's function makes, with the caller's arguments.
        _ => {
            return unsafe { libc::syscall(libc::SYS_clock_gettime, c_long::from(clock), out) }
                as c_int;
        }
    };
    // SAFETY: libc's contract demands a valid pointer.
    unsafe {
        (*out).tv_sec = time.as_secs().cast_signed();
        (*out).tv_nsec = time.subsec_nanos().into();
    }
    0
}

/// Replaces libc's function.
#[unsafe(no_mangle)]
pub extern "C" fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    let Some(machine) = CURRENT.try_with(Cell::get).ok().flatten() else {
        // SAFETY: this is the system call that libc's function makes, with the caller's arguments.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as ssize_t;
    };
    // SAFETY: libc's contract demands a buffer of this length.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
    for chunk in bytes.chunks_mut(8) {
        chunk.copy_from_slice(&machine.random().to_le_bytes()[..chunk.len()]);
    }
    length.cast_signed()
}

/// Replaces libc's function.
///
/// # Safety
/// As for that function.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn write(fd: c_int, buffer: *const c_void, length: size_t) -> ssize_t {
    match write_at(fd, None, length) {
        // SAFETY: this is the system call that libc's function makes, with the caller's arguments.
        Ok(()) => unsafe { libc::syscall(libc::SYS_write, fd, buffer, length) as ssize_t },
        Err(errno) => failed(errno) as ssize_t,
    }
}

/// Replaces libc's function.
#[unsafe(no_mangle)]
pub extern "C" fn pwrite64(
    fd: c_int,
    buffer: *const c_void,
    length: size_t,
    offset: off_t,
) -> ssize_t {
    match write_at(fd, Some(offset), length) {
        // SAFETY: this is the system call that libc's function makes, with the caller's arguments.
        Ok(()) => unsafe {
            libc::syscall(libc::SYS_pwrite64, fd, buffer, length, offset) as ssize_t
        },
        Err(errno) => failed(errno) as ssize_t,
    }
}

/// Replaces libc's function.
#[unsafe(no_mangle)]
pub extern "C" fn writev(fd: c_int, parts: *const libc::iovec, count: c_int) -> ssize_t {
    // SAFETY: libc's contract demands this many parts.
    let all = unsafe { std::slice::from_raw_parts(parts, usize::try_from(count).unwrap_or(0)) };
    match write_at(fd, None, all.iter().map(|part| part.iov_len).sum()) {
        // SAFETY: this is the system call that libc's function makes, with the caller's arguments.
        Ok(()) => unsafe { libc::syscall(libc::SYS_writev, fd, parts, count) as ssize_t },
        Err(errno) => failed(errno) as ssize_t,
    }
}

/// Notes that the writes to a file are synced. The kernel is not asked to sync, because the files
/// need not survive this process.
fn sync(fd: c_int, call: c_long) -> c_int {
    let Some((machine, path)) = file(fd) else {
        // SAFETY: this is the system call that libc's function makes, with the caller's arguments.
        return unsafe { libc::syscall(call, fd) } as c_int;
    };
    match step(machine, &path, None) {
        Ok(()) => {
            machine.disk().synced(&path);
            0
        }
        Err(errno) => failed(errno),
    }
}

/// Replaces libc's function.
#[unsafe(no_mangle)]
pub extern "C" fn fsync(fd: c_int) -> c_int {
    sync(fd, libc::SYS_fsync)
}

/// Replaces libc's function.
#[unsafe(no_mangle)]
pub extern "C" fn fdatasync(fd: c_int) -> c_int {
    sync(fd, libc::SYS_fdatasync)
}

/// Replaces libc's function.
#[unsafe(no_mangle)]
pub extern "C" fn ftruncate64(fd: c_int, length: off_t) -> c_int {
    if let Some((machine, path)) = file(fd) {
        if let Err(errno) = step(machine, &path, None) {
            return failed(errno);
        }
        machine
            .disk()
            .cut(&path, u64::try_from(length).unwrap_or(0));
    }
    // SAFETY: this is the system call that libc's function makes, with the caller's arguments.
    unsafe { libc::syscall(libc::SYS_ftruncate, fd, length) as c_int }
}

/// Replaces libc's function.
#[unsafe(no_mangle)]
pub extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    let found = named(from);
    if let Some((machine, path)) = &found
        && let Err(errno) = step(machine, path, None)
    {
        return failed(errno);
    }
    // SAFETY: this is the system call that libc's function makes, with the caller's arguments.
    let done = unsafe { libc::syscall(libc::SYS_rename, from, to) as c_int };
    if let (0, Some((machine, path)), Some((_, to))) = (done, found, named(to)) {
        machine.disk().renamed(&path, &to);
    }
    done
}

/// Replaces libc's function.
#[unsafe(no_mangle)]
pub extern "C" fn unlink(path: *const c_char) -> c_int {
    if let Some((machine, path)) = named(path) {
        if let Err(errno) = step(machine, &path, None) {
            return failed(errno);
        }
        machine.disk().removed(&path);
    }
    // SAFETY: this is the system call that libc's function makes, with the caller's arguments.
    unsafe { libc::syscall(libc::SYS_unlink, path) as c_int }
}
