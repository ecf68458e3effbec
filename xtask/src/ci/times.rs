//! Measures and prints the wall and CPU time of steps.

use std::fmt::{self, Display, Formatter};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};

/// The unit of `/proc/stat` is 1/100 s on amd64 and arm64.
const USER_HZ: u32 = 100;

#[derive(Clone, Copy, Default, Deserialize, Serialize)]
pub struct Times {
    wall: Duration,
    cpu: Duration,
}

impl Display for Times {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "wall {}, CPU {}",
            format_minutes(self.wall),
            format_minutes(self.cpu)
        )
    }
}

pub struct Stopwatch {
    started: Instant,
    cpu_before: Duration,
}

impl Stopwatch {
    pub fn start() -> Result<Stopwatch> {
        Ok(Stopwatch {
            started: Instant::now(),
            cpu_before: read_machine_cpu()?,
        })
    }

    pub fn read(&self) -> Result<Times> {
        Ok(Times {
            wall: self.started.elapsed(),
            cpu: read_machine_cpu()?.saturating_sub(self.cpu_before),
        })
    }
}

/// The busy time of all cores. getrusage(2) would miss the test clusters, which end with their PID
/// namespace without being waited for.
fn read_machine_cpu() -> Result<Duration> {
    let stat = std::fs::read_to_string("/proc/stat")?;
    let ticks: Vec<u64> = stat
        .split_whitespace()
        .skip(1)
        .map_while(|field| field.parse().ok())
        .collect();
    let [user, nice, system, _idle, _iowait, irq, softirq, ..] = ticks[..] else {
        bail!("/proc/stat does not begin with the CPU times")
    };
    Ok(Duration::from_secs(user + nice + system + irq + softirq) / USER_HZ)
}

fn format_minutes(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}

/// The summary of a run.
#[derive(Default)]
pub struct Table {
    rows: Vec<String>,
    total: Times,
}

impl Table {
    pub fn add(&mut self, step: &str, verdict: &str, times: Option<Times>) {
        self.rows.push(format_row(step, verdict, times));
        if let Some(times) = times {
            self.total.wall += times.wall;
            self.total.cpu += times.cpu;
        }
    }
}

impl Display for Table {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        writeln!(
            out,
            "{:<24} {:<13} {:>7} {:>7}",
            "STEP", "RESULT", "WALL", "CPU"
        )?;
        self.rows
            .iter()
            .try_for_each(|row| writeln!(out, "{row}"))?;
        write!(out, "{}", format_row("total", "", Some(self.total)))
    }
}

fn format_row(step: &str, verdict: &str, times: Option<Times>) -> String {
    let Some(times) = times else {
        return format!("{step:<24} {verdict}");
    };
    format!(
        "{step:<24} {verdict:<13} {:>7} {:>7}",
        format_minutes(times.wall),
        format_minutes(times.cpu)
    )
}
