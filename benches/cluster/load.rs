//! Closed-loop load: each client sends its next write when the previous one is answered.

#![allow(clippy::cast_precision_loss, reason = "for people to read")]

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use holdfast_api::Client;
use holdfast_test_support::requests::{grant, only, propose};
use tokio::task::JoinHandle;

/// The pool from which addresses are granted.
pub const POOL: &str = "bench";
const WARM_UP: Duration = Duration::from_secs(1);

/// A client with a connection of its own.
pub trait Writer: Send + 'static {
    /// Makes one durable write under a new name. Returns whether it succeeded.
    fn write(&mut self, name: String) -> impl Future<Output = bool> + Send;
}

/// How many clients write, and for how long they are measured.
#[derive(Clone, Copy)]
pub struct Load {
    pub clients: usize,
    pub time: Duration,
    /// How long a client waits after each answer.
    pub pause: Duration,
}

/// The result of one run.
pub struct Measured {
    pub per_second: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub failed: u64,
    /// Microseconds of CPU that the three servers together take for one write.
    pub servers_cpu_us: f64,
    /// Microseconds of CPU for one write, by the role of the process and the name of the thread.
    pub cpu_us: BTreeMap<String, f64>,
    /// The mean microseconds of the steps of a write, if the cluster reports them.
    pub steps_us: Vec<(String, f64)>,
    /// How many terms began meanwhile, if the cluster reports it.
    pub elections: Option<u64>,
}

impl Load {
    /// Measures a cluster whose processes have these ids.
    pub async fn run<W: Writer>(
        self,
        connect: impl Fn() -> W,
        processes: [u32; 3],
        leader: usize,
    ) -> Measured {
        let begin = Instant::now() + WARM_UP;
        let end = begin + self.time;
        let clients = (0..self.clients)
            .map(|number| tokio::spawn(write_until(connect(), number, begin..end, self.pause)));
        let clients: Vec<_> = clients.collect();
        tokio::time::sleep_until(begin.into()).await;
        let before = cpu_nanos(processes, leader);
        let servers_before = cpu_seconds(processes);
        let mut latencies = histogram();
        let mut failed = 0;
        for client in clients {
            let (own, own_failed) = client.await.expect("a client");
            latencies.add(own).expect("all have the same bounds");
            failed += own_failed;
        }
        let writes = latencies.len() as f64;
        let servers_cpu_us = (cpu_seconds(processes) - servers_before) * 1e6 / writes;
        let cpu_us = cpu_nanos(processes, leader)
            .into_iter()
            .map(|(threads, nanos)| {
                let used = nanos.saturating_sub(before.get(&threads).copied().unwrap_or_default());
                (threads, used as f64 / 1e3 / writes)
            });
        let [p50_ms, p99_ms] =
            [0.5, 0.99].map(|quantile| latencies.value_at_quantile(quantile) as f64 / 1e3);
        let per_second = writes / self.time.as_secs_f64();
        let cpu_us = cpu_us.collect();
        Measured {
            per_second,
            p50_ms,
            p99_ms,
            failed,
            servers_cpu_us,
            cpu_us,
            steps_us: Vec::new(),
            elections: None,
        }
    }
}

/// Returns the latencies of the writes that are answered within this time, and how many writes
/// failed.
async fn write_until(
    mut writer: impl Writer,
    number: usize,
    time: Range<Instant>,
    pause: Duration,
) -> (Histogram<u64>, u64) {
    let mut latencies = histogram();
    let mut failed = 0;
    for call in (0..u64::MAX).take_while(|_| Instant::now() < time.end) {
        let asked = Instant::now();
        if !writer.write(format!("vm-{number}-{call}")).await {
            failed += 1;
        } else if time.contains(&Instant::now()) {
            latencies.saturating_record(
                u64::try_from(asked.elapsed().as_micros()).expect("less than an hour"),
            );
        }
        rest(pause).await;
    }
    (latencies, failed)
}

/// tokio's shortest sleep takes a millisecond.
async fn rest(pause: Duration) {
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
}

/// Clients that ask for addresses until they are stopped, and repeat each call until it is
/// answered.
pub struct Asking {
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Duration>>,
}

impl Asking {
    /// `round` is a part of the owners' names.
    pub fn start(clients: Vec<Client>, round: u32, pause: Duration) -> Asking {
        let stop = Arc::new(AtomicBool::new(false));
        let ask = |(number, client): (usize, Client)| {
            let stop = stop.clone();
            tokio::spawn(async move {
                let mut longest = Duration::ZERO;
                for call in (0..u64::MAX).take_while(|_| !stop.load(Ordering::Relaxed)) {
                    let asked = Instant::now();
                    let owner = format!("vm-{round}-{number}-{call}");
                    let answer = client
                        .propose_repeatedly(propose([grant(&owner, POOL, None)]))
                        .await;
                    only(answer.expect("no call fails")).expect("there are enough addresses");
                    longest = longest.max(asked.elapsed());
                    rest(pause).await;
                }
                longest
            })
        };
        let clients = clients.into_iter().enumerate().map(ask).collect();
        Asking { stop, clients }
    }

    /// Returns how long the longest call took.
    pub async fn stop(self) -> Duration {
        self.stop.store(true, Ordering::Relaxed);
        let longest = futures::future::try_join_all(self.clients)
            .await
            .expect("no call fails");
        longest.into_iter().max().unwrap_or_default()
    }
}

/// A histogram of microseconds, up to a minute.
fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 60_000_000, 3).expect("good bounds")
}

/// By the nearest rank.
pub fn percentile(mut values: Vec<f64>, percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values[(values.len() * percent).div_ceil(100) - 1]
}

/// The user and system time of these processes, with that of their threads that have exited.
fn cpu_seconds(processes: [u32; 3]) -> f64 {
    let ticks = processes.map(|process| {
        let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).expect("it runs");
        // `utime` and `stime` are the 12th and 13th fields after the name, which may have spaces.
        let (_, fields) = stat.rsplit_once(')').expect("a name in parentheses");
        fields
            .split_whitespace()
            .skip(11)
            .take(2)
            .map(|ticks| ticks.parse::<u64>().expect("a number"))
            .sum::<u64>()
    });
    ticks.iter().sum::<u64>() as f64 / rustix::param::clock_ticks_per_second() as f64
}

/// The CPU time of the threads that run now. Threads whose names differ only in a number count
/// together.
fn cpu_nanos(processes: [u32; 3], leader: usize) -> BTreeMap<String, u64> {
    let roles = [0, 1, 2].map(|number| {
        (
            if number == leader {
                "leader"
            } else {
                "followers"
            },
            processes[number],
        )
    });
    let mut all = BTreeMap::new();
    for (role, process) in roles.into_iter().chain([("clients", std::process::id())]) {
        for thread in std::fs::read_dir(format!("/proc/{process}/task"))
            .into_iter()
            .flatten()
            .flatten()
        {
            let read = |file| std::fs::read_to_string(thread.path().join(file)).unwrap_or_default();
            let nanos = read("schedstat")
                .split(' ')
                .next()
                .and_then(|nanos| nanos.parse().ok())
                .unwrap_or(0);
            let name = format!(
                "{role}, {}",
                read("comm").trim_end_matches(|c: char| !c.is_alphabetic())
            );
            *all.entry(name).or_default() += nanos;
        }
    }
    all
}
