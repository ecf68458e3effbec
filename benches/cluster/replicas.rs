//! Three replicas with one pool.

use std::path::Path;
use std::time::Duration;

use holdfast_api::Client;
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::http_get;
use holdfast_test_support::requests::{grant, only, propose, put_pool};
use rustix::process::Signal;

use crate::bare::BareClient;
use crate::certificates::Certificates;
use crate::load::{Asking, Load, Measured, POOL, Writer};

/// The steps of a write: whether the leader or a follower is asked, its histogram, and what that
/// times.
const STEPS: [(bool, &str, &str); 6] = [
    (
        true,
        "proposal_duration",
        "leader, from the queue to the outcome",
    ),
    (true, "log_sync_duration", "leader, sync of an entry"),
    (true, "peer_round_trip", "leader, round trip of an append"),
    (false, "log_sync_duration", "follower, sync of an append"),
    (true, "apply_duration", "leader, apply of an entry"),
    (false, "apply_duration", "follower, apply of an entry"),
];

/// Three replicas, and a pool with more addresses than any run takes.
pub struct Replicas {
    pub group: FaultCluster,
    _certificates: Option<Certificates>,
}

impl Writer for Client {
    async fn write(&mut self, name: String) -> bool {
        self.propose(propose([grant(&name, POOL, None)]))
            .await
            .is_ok_and(|answer| only(answer).is_ok())
    }
}

/// A client whose calls do nothing.
struct Checking(BareClient);

impl Writer for Checking {
    async fn write(&mut self, _: String) -> bool {
        self.0.call("/grpc.health.v1.Health/Check", ()).await == Some(())
    }
}

impl Replicas {
    /// Starts this build with these options of `holdfast serve`.
    pub async fn start(program: &Path, options: &[&str], tls: bool) -> Replicas {
        let mut group = FaultCluster::new(3, options);
        let certificates = tls.then(|| Certificates::new(group.endpoints().iter()));
        for replica in &mut group.replicas {
            program.clone_into(&mut replica.program);
            // This measures the default election timeouts, and not those of the tests.
            replica.environment.clear();
            replica.options.push(format!(
                "--metrics-listen={}",
                metrics_address(&replica.address)
            ));
            replica.options.extend(
                certificates
                    .iter()
                    .flat_map(|certificates| certificates.options("")),
            );
        }
        group.access = certificates.as_ref().map_or_default(Certificates::access);
        group.form().await;
        let made = group
            .client()
            .propose_repeatedly(propose([put_pool(POOL, "10.0.0.0/8")]))
            .await;
        only(made.expect("a group that is formed")).expect("a good pool");
        Replicas {
            group,
            _certificates: certificates,
        }
    }

    fn processes(&self) -> [u32; 3] {
        [0, 1, 2].map(|number| self.group.pid(number))
    }

    /// Measures grants.
    pub async fn measure(self, load: Load) -> Measured {
        let group = &self.group;
        let leader = self.group.leader().await;
        let term = group.status(leader).await.expect("it runs").term;
        let measured = load
            .run(|| group.client_of(leader), self.processes(), leader)
            .await;
        let terms = group
            .assert_equal_digests()
            .await
            .into_iter()
            .map(|status| status.term);
        let [of_leader, of_follower] = [leader, (leader + 1) % 3].map(|number| {
            http_get(
                &metrics_address(&group.replicas[number].address),
                "/metrics",
            )
        });
        let steps = STEPS.map(|(leads, histogram, what)| {
            (
                what.to_owned(),
                mean(if leads { &of_leader } else { &of_follower }, histogram) * 1e6,
            )
        });
        Measured {
            steps_us: steps.into(),
            elections: terms.max().map(|last| last - term),
            ..measured
        }
    }

    /// Measures calls that do nothing. No write can be faster.
    pub async fn measure_nothing(self, load: Load) -> Measured {
        let group = &self.group;
        let leader = self.group.leader().await;
        let connect = || {
            Checking(BareClient::new(
                &group.replicas[leader].address,
                &group.access,
            ))
        };
        load.run(connect, self.processes(), leader).await
    }

    /// Ends the leader so many times. Returns the longest call of each time, in milliseconds.
    pub async fn failovers(mut self, clients: usize, signal: Signal, times: u32) -> Vec<f64> {
        let mut waits = Vec::new();
        for round in 0..times {
            waits.push(
                self.longest_call(clients, signal, round)
                    .await
                    .as_secs_f64()
                    * 1e3,
            );
        }
        waits
    }

    /// Ends the leader while clients of all replicas ask for addresses, and starts it again.
    /// Returns how long the longest call took.
    async fn longest_call(&mut self, clients: usize, signal: Signal, round: u32) -> Duration {
        // A replica that has just started or just been elected keeps its vote for a while.
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        let asking = Asking::start(
            (0..clients).map(|_| self.group.client()).collect(),
            round,
            Duration::ZERO,
        );
        tokio::time::sleep(Duration::from_millis(300)).await;
        let leader = self.group.leader().await;
        self.group.signal(leader, signal);
        self.group.ended(leader).await;
        self.group.leader().await;
        let longest = asking.stop().await;
        self.group.start(leader);
        self.group.quiescent().await;
        longest
    }
}

/// Each replica has a loopback address of its own.
fn metrics_address(address: &str) -> String {
    format!("{}:7947", address.split(':').next().expect("host:port"))
}

/// The mean of a histogram over all its labels, in seconds.
fn mean(metrics: &str, histogram: &str) -> f64 {
    let total = |series: &str| -> f64 {
        let name = format!("holdfast_{histogram}_seconds_{series}");
        let lines = metrics.lines().filter(|line| line.starts_with(&name));
        lines
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    };
    total("sum") / total("count")
}
