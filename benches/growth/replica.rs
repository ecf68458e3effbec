//! One replica, and the CPU time that it and the CLI spend on an operation.
//!
//! The replica's figure is from its process's CPU clock, which counts nanoseconds and includes
//! threads that have ended. It runs until the replica is at rest again, so it has the work that
//! follows the response. What the empty replica uses at rest in that time is subtracted.
//!
//! The client's figure is that of the `holdfast` process. This program's own calls and the API
//! server are not counted.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use holdfast_api::Client;
use holdfast_api::v1::{GetSettingsRequest, StatusRequest};
use holdfast_test_support::LocalCluster;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;
use tokio::time::sleep;

/// Wake-ups and cold caches vary a figure by about this much, whatever the clock resolves.
const NOISE_MIN: Duration = Duration::from_millis(1);
/// A replica that uses less than this share of a core is at rest.
const REST_SHARE: f64 = 0.1;
/// How long it must rest after a read, and after a write, whose further entries wait for the disk.
const REST_AFTER_READ: Duration = Duration::from_millis(10);
const REST_AFTER_WRITE: Duration = Duration::from_millis(100);
/// The bridge refreshes the reasons in statuses a second after a change.
const REST_OF_BRIDGE: Duration = Duration::from_millis(1_200);
/// Only a failing run waits this long.
const TIMEOUT: Duration = Duration::from_mins(5);

/// A CPU time, and the least one that its measurement can tell from none.
#[derive(Clone, Copy)]
pub struct Figure {
    time: Duration,
    noise: Duration,
}

impl Figure {
    pub fn is_noise(self) -> bool {
        self.time < self.noise
    }

    pub fn growth_to(self, large: Figure) -> f64 {
        large.time.div_duration_f64(self.time.max(self.noise))
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        let bound = if self.is_noise() { "<" } else { "" };
        let milliseconds = self.time.max(self.noise).as_secs_f64() * 1e3;
        formatter.pad(&format!("{bound}{milliseconds:.1}"))
    }
}

#[derive(Clone, Copy)]
pub struct Cost {
    pub client: Figure,
    pub replica: Figure,
}

impl Cost {
    pub fn min(self, other: Cost) -> Cost {
        let min = |one, other| std::cmp::min_by_key(one, other, |figure: &Figure| figure.time);
        Cost {
            client: min(self.client, other.client),
            replica: min(self.replica, other.replica),
        }
    }
}

/// The clocks at one moment.
pub struct Reading {
    at: Instant,
    clients: Duration,
    replica: Duration,
}

pub struct Replica {
    pub client: Client,
    cluster: LocalCluster,
    has_bridge: bool,
    /// The share of a core that it used at rest while it was empty.
    idle_share: f64,
}

impl Replica {
    /// With a kubeconfig, it watches that API server.
    pub async fn start(options: &[&str], kubeconfig: Option<&Path>) -> Replica {
        let cluster = match kubeconfig.and_then(Path::to_str) {
            Some(path) => LocalCluster::start_with(
                1,
                &[options, &["--kubernetes"]].concat(),
                &[("KUBECONFIG", path)],
            ),
            None => LocalCluster::start(1, options),
        };
        let client = Client::new(&cluster.endpoints).expect("an endpoint");
        let mut replica = Replica {
            client: client.with_timeout(TIMEOUT),
            cluster,
            has_bridge: kubeconfig.is_some(),
            idle_share: 0.0,
        };

        replica.await_end_of_write().await;
        replica.idle_share = replica
            .measure_share(3 * replica.rest_after_write() / 2)
            .await;
        replica
    }

    pub fn endpoint(&self) -> &str {
        &self.cluster.endpoints[0]
    }

    pub fn stop(&mut self) {
        let mut process = self.cluster.replicas[0].take().expect("it runs");
        process.terminate();
        process.end();
    }

    pub fn start_again(&mut self) {
        self.cluster.start_replica(0);
        let process = self.cluster.replicas[0].as_mut().expect("it was started");
        process.line(|line| line.contains("\"ready\""));
    }

    pub fn read_clocks(&self) -> Reading {
        let children = getrusage(UsageWho::RUSAGE_CHILDREN).expect("Linux counts it");
        let microseconds = (children.user_time() + children.system_time()).num_microseconds();

        // A stopped replica's next process begins at zero.
        let replica = self.cluster.replicas[0].as_ref().map_or_default(|process| {
            let clock = clock_getcpuclockid(Pid::from_raw(process.id().cast_signed()));
            Duration::from(clock.and_then(nix::time::clock_gettime).expect("it runs"))
        });
        Reading {
            at: Instant::now(),
            clients: Duration::from_micros(microseconds.cast_unsigned()),
            replica,
        }
    }

    pub fn compute_cost(&self, before: &Reading, after: &Reading) -> Cost {
        let idle = (after.at - before.at).mul_f64(self.idle_share);
        Cost {
            client: Figure {
                time: after.clients.saturating_sub(before.clients),
                noise: NOISE_MIN,
            },
            replica: Figure {
                time: after.replica.saturating_sub(before.replica + idle),
                noise: idle.max(NOISE_MIN),
            },
        }
    }

    pub async fn await_end_of_read(&self) -> Reading {
        self.await_rest(REST_AFTER_READ).await
    }

    /// Waits until the ledger stops changing, and the bridge has written everything.
    pub async fn await_end_of_write(&self) -> Reading {
        let began = Instant::now();
        loop {
            let revision = self.read_revision().await;
            let reading = self.await_rest(self.rest_after_write()).await;

            // The status reads the whole ledger, so it is asked last, and after the clocks.
            if self.read_revision().await == revision && !self.is_bridge_busy().await {
                return reading;
            }
            assert!(
                began.elapsed() < TIMEOUT,
                "the replica does not finish its work"
            );
        }
    }

    fn rest_after_write(&self) -> Duration {
        if self.has_bridge {
            REST_OF_BRIDGE
        } else {
            REST_AFTER_WRITE
        }
    }

    async fn await_rest(&self, length: Duration) -> Reading {
        let began = Instant::now();
        while self.measure_share(length).await > REST_SHARE {
            assert!(
                began.elapsed() < TIMEOUT,
                "the replica does not come to rest"
            );
        }
        self.read_clocks()
    }

    async fn measure_share(&self, length: Duration) -> f64 {
        let before = self.read_clocks();
        sleep(length).await;
        let after = self.read_clocks();
        after
            .replica
            .saturating_sub(before.replica)
            .div_duration_f64(after.at - before.at)
    }

    async fn read_revision(&self) -> Option<u64> {
        let settings = self
            .client
            .get_settings(GetSettingsRequest::default())
            .await;
        Some(settings.expect("it answers").header?.revision)
    }

    async fn is_bridge_busy(&self) -> bool {
        if !self.has_bridge {
            return false;
        }
        let status = self.client.status(StatusRequest {}).await;
        let bridge = status.expect("it answers").kubernetes;
        bridge.is_none_or(|bridge| bridge.phase != "working" || bridge.unwritten > 0)
    }
}
