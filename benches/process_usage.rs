//! The CPU time and the memory of a running process, from `/proc`.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};

/// The sum of `utime` and `stime`, as proc(5) calls them.
pub fn read_cpu_time(pid: u32) -> Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let fields = stat
        .rsplit_once(") ")
        .context("a process has a name")?
        .1
        .split(' ');
    let ticks = fields
        .skip(11)
        .take(2)
        .map(str::parse::<u64>)
        .sum::<Result<u64, _>>()?;
    Ok(Duration::from_millis(
        ticks * 1_000 / rustix::param::clock_ticks_per_second(),
    ))
}

pub fn read_resident_mib(pid: u32) -> Result<f64> {
    read_memory_mib(pid, "VmRSS")
}

/// A field of `/proc/PID/status`.
pub fn read_memory_mib(pid: u32, field: &str) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = status.lines().find_map(|line| {
        line.strip_prefix(field)?
            .strip_prefix(':')?
            .strip_suffix("kB")
    });
    Ok(kib
        .context("the process has ended")?
        .trim()
        .parse::<f64>()?
        / 1_024.0)
}
