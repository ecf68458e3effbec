//! One running cluster, and the measurements on it.

use std::fmt;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use holdfast_e2e::busy_loop::BusyLoop;
use holdfast_test_support::free_addresses;

use crate::agents::Agents;
use crate::api_server::ApiServer;
use crate::floating::{self, FloatingPod};
use crate::machines::{Share, Summary};
use crate::objects::{self, Shape};
use crate::replicas::Replicas;
use crate::tokens::Issuer;

/// The pause between two looks at the agents. They note the times of events themselves, so it adds
/// to no figure.
const LOOK: Duration = Duration::from_millis(250);
/// The pause between two progress lines.
const PROGRESS: Duration = Duration::from_secs(10);
/// The pause before the Pods of each StatefulSet start.
const SET_INTERVAL: Duration = Duration::from_millis(200);

/// How a cluster is run.
pub struct Plan {
    pub shape: Shape,
    /// The number of processes with agents.
    pub processes: u32,
    /// More options of `holdfast serve`.
    pub options: Vec<String>,
    /// How long one step may take.
    pub patience: Duration,
    /// The cluster is at rest once no Egress has been written for this long.
    pub quiet: Duration,
}

/// What the leader used at rest, and what went wrong meanwhile.
pub struct Rest {
    pub cores: f64,
    /// The highest sample.
    pub resident_mib: f64,
    pub harm: Harm,
}

/// What the death of the leader caused.
pub struct Failover {
    /// Until the last agent had a session with the next leader.
    pub back: Duration,
    /// Until the last agent had that leader's routes.
    pub routed: Duration,
    pub harm: Harm,
}

/// Counts what must not happen while all Nodes run.
#[derive(Clone, Copy)]
pub struct Harm {
    losses: usize,
    lapses: u64,
    /// The IPs that have moved, or returned to a Node whose lease had expired.
    assignments: u64,
}

impl Harm {
    fn since(self, then: Harm) -> Harm {
        Harm {
            losses: self.losses - then.losses,
            lapses: self.lapses - then.lapses,
            assignments: self.assignments - then.assignments,
        }
    }
}

impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} Nodes lost, {} leases expired, {} IPs assigned again",
            self.losses, self.lapses, self.assignments
        )
    }
}

/// Dropping it ends all its processes.
pub struct Cluster {
    agents: Agents,
    replicas: Replicas,
    api: ApiServer,
    plan: Plan,
    floating_ips: u32,
    began: Instant,
}

impl Cluster {
    /// Starts everything, and waits until each Pod has its route and the cluster is at rest.
    pub fn start(plan: Plan) -> Result<Cluster> {
        let began = Instant::now();
        let shape = plan.shape;
        let directory =
            Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("fleet/{}", shape.nodes));
        if directory.exists() {
            std::fs::remove_dir_all(&directory)?;
        }
        std::fs::create_dir_all(&directory)?;
        println!(
            "{} Nodes, of which {} are gateways; logs in {}",
            shape.nodes,
            shape.gateways,
            directory.display()
        );

        let mut endpoints = free_addresses(3 + plan.processes as usize);
        let tunnels = endpoints.split_off(3);
        let issuer = Issuer::new()?;
        let api = ApiServer::start(shape, issuer.key_set(), &directory)?;
        let mut replicas = Replicas::start(&directory, &endpoints, &api.kubeconfig, &plan.options)?;
        // So the gateways join first, and become the witnesses. Other agents share their thread
        // with a thousand.
        replicas.wait_until("the import ends", plan.patience, Replicas::has_imported)?;
        let certificates = replicas.certificates.clone();
        let Shape { nodes, gateways } = shape;
        let first = Share {
            number: 0,
            nodes,
            gateways,
            endpoints,
            tunnels,
            certificates,
            key: issuer.pkcs8,
        };
        let agents = Agents::start(&directory, first)?;
        let mut cluster = Cluster {
            agents,
            replicas,
            api,
            plan,
            floating_ips: 0,
            began,
        };
        cluster.say(&format!(
            "replicas: {}; agents: {}",
            cluster.replicas.pids(),
            cluster.agents.pids()
        ));

        cluster.until(
            "all agents know their Pods",
            SystemTime::UNIX_EPOCH,
            |all| all.listed == all.running,
        )?;
        cluster.until("all CNI ADDs are recorded", SystemTime::UNIX_EPOCH, |all| {
            all.attached == all.running
        })?;
        // Earlier Egresses would stay on the gateways whose agents came first.
        (0..shape.nodes).for_each(|number| {
            cluster
                .api
                .store
                .put(objects::EGRESSES, objects::egress(number));
        });
        cluster.settle()?;
        Ok(cluster)
    }

    /// Watches the cluster while Pods are replaced and the kubelets report.
    pub fn rest(&mut self, length: Duration) -> Result<Rest> {
        let leader = self.replicas.leader()?;
        self.say(&format!(
            "at rest for {length:?}; the leader has PID {}",
            self.replicas.pid(leader)
        ));
        let before = self.harm()?;
        let cpu = self.replicas.cpu_times()?;
        let began = Instant::now();
        let mut resident_mib = 0.0_f64;
        loop {
            sleep(PROGRESS.min(length.saturating_sub(began.elapsed())));
            let harm = self.harm()?.since(before);
            let used = self.replicas.cpu_times()?;
            let elapsed = began.elapsed();
            let cores =
                [0, 1, 2].map(|at| used[at].saturating_sub(cpu[at]).div_duration_f64(elapsed));
            resident_mib = resident_mib.max(self.replicas.resident_mib(leader)?);
            self.say(&format!(
                "cores {cores:.3?}; the leader {resident_mib:.0} MiB; {harm}"
            ));
            if elapsed >= length {
                ensure!(
                    self.replicas.leader()? == leader,
                    "the leader has changed at rest"
                );
                return Ok(Rest {
                    cores: cores[leader],
                    resident_mib,
                    harm,
                });
            }
        }
    }

    /// Cuts the power of the gateway with the most egress IPs, this many times. Returns the median
    /// time until the last Pod's route led to a Node that had taken over its IP.
    pub fn lose_nodes(&mut self, times: u32) -> Result<Option<Duration>> {
        let mut took = Vec::new();
        for round in 0..times {
            let (hosted, node) = self.summary()?.busiest;
            let before = self.harm()?;
            // The rounds meet different phases of the Node's heartbeats.
            sleep(Duration::from_millis(500) * round / times);
            let cut = SystemTime::now();
            self.agents.set_power(node, false)?;
            let all = self.until("all Pods avoid the lost Node", cut, |all| {
                all.routed == all.running
            })?;
            let rerouted = all
                .last_rerouted
                .context("no route has changed")?
                .duration_since(cut)?;
            let harm = self.harm()?.since(before);
            self.say(&format!(
                "{} with {hosted} IPs was avoided after {rerouted:.3?}: {harm}",
                objects::node_name(node)
            ));
            // Otherwise the zeros of the other measurements would mean nothing.
            ensure!(
                harm.losses > 0 && harm.assignments >= u64::from(hosted),
                "a real loss was not counted: {harm}"
            );
            took.push(rerouted);
            self.agents.set_power(node, true)?;
            self.settle()?;
        }
        took.sort_unstable();
        Ok(took.get(took.len() / 2).copied())
    }

    /// Kills the leader, and watches until the next one has listed the cluster and come to rest.
    /// Then restarts it.
    pub fn kill_leader(&mut self, busy_loops: usize) -> Result<Failover> {
        let leader = self.replicas.leader()?;
        let before = self.harm()?;
        let _busy: Vec<_> = (0..busy_loops).map(|_| BusyLoop::start()).collect();
        let killed = SystemTime::now();
        self.replicas.kill(leader)?;
        self.say("killed the leader");
        self.until("all agents are back", killed, |all| {
            all.joined == all.running
        })?;
        self.until("the next leader has sent all routes", killed, |all| {
            all.listed == all.running
        })?;
        self.settle()?;
        // An agent that has lost its session again meanwhile was not back before.
        let all = self.summary()?;
        let back = all
            .last_joined
            .context("no agent has a session")?
            .duration_since(killed)?;
        let routed = all
            .last_listed
            .context("no agent has routes")?
            .duration_since(killed)?;

        self.replicas.restart_killed()?;
        let is_connected =
            |it: &Replicas| Ok(it.count_open_files(leader)? >= self.plan.shape.nodes as usize);
        self.replicas.wait_until(
            "the agents connect to the restarted replica",
            self.plan.patience,
            is_connected,
        )?;
        self.settle()?;
        Ok(Failover {
            back,
            routed,
            harm: self.harm()?.since(before),
        })
    }

    /// Kills the leader and a follower, and restarts them after this time. Returns the harm until
    /// then, and that until the cluster is at rest again.
    pub fn lose_quorum(&mut self, length: Duration) -> Result<[Harm; 2]> {
        let leader = self.replicas.leader()?;
        let before = self.harm()?;
        self.replicas.kill((leader + 1) % 3)?;
        self.replicas.kill(leader)?;
        self.say("killed two replicas");

        sleep(length);
        let during = self.harm()?.since(before);
        self.say(&format!("{length:?} without a quorum: {during}"));

        let restarted = SystemTime::now();
        self.replicas.restart_killed()?;
        self.until("the next leader has sent all routes", restarted, |all| {
            all.listed == all.running
        })?;
        self.settle()?;
        Ok([during, self.harm()?.since(before)])
    }

    /// Starts this many Pods with floating IPs, and waits until the cluster is at rest.
    pub fn add_floating_ips(&mut self, count: u32) -> Result<()> {
        let store = self.api.store.clone();
        let before = self.harm()?;
        self.floating_ips = count;

        floating::create_sets(&store, count);
        for number in 0..count {
            if number.is_multiple_of(floating::PODS_PER_SET) {
                sleep(SET_INTERVAL);
            }
            FloatingPod::new(number, self.plan.shape.gateways).put(&store);
        }

        self.until(
            "all Reservations are Hosted",
            SystemTime::UNIX_EPOCH,
            |_| floating::are_sets_hosted(&store, count),
        )?;
        self.until(
            "all Pods have their records",
            SystemTime::UNIX_EPOCH,
            |_| floating::are_pods_recorded(&store, count),
        )?;
        self.settle()?;

        let lapses = self.harm()?.since(before).lapses;
        self.say(&format!("added the floating IPs; {lapses} leases expired"));
        Ok(())
    }

    /// Replaces a Pod with a floating IP by one on another Node. Returns the time from its
    /// `status.podIP` until the last agent had that, and what the whole move has sent them.
    pub fn move_floating_pod(&mut self) -> Result<(Duration, Summary)> {
        let since = SystemTime::UNIX_EPOCH;
        self.agents.reset_received()?;
        let before = self.summary()?;

        let mut pod = FloatingPod {
            number: 0,
            node: 1,
            host: None,
        };
        pod.delete(&self.api.store);
        pod.put(&self.api.store);
        let scheduled = self.until("the floating IP has moved", since, |all| {
            all.taken > before.taken
                && all.hosted == before.hosted
                && all.floating_digests.len() == 1
        })?;

        let reported = SystemTime::now();
        pod.host = Some(floating::SPARE_HOST);
        pod.put(&self.api.store);
        self.until("all agents have the Pod's IP", since, |all| {
            all.floating_digests
                .is_disjoint(&scheduled.floating_digests)
        })?;
        self.settle()?;

        let all = self.summary()?;
        let mapped = all.last_mapped.context("no agent has a map")?;
        Ok((mapped.duration_since(reported)?, all))
    }

    fn settle(&mut self) -> Result<()> {
        let nodes = self.plan.shape.nodes;
        let ips = nodes + self.floating_ips;
        let quiet = self.plan.quiet;
        let since = SystemTime::UNIX_EPOCH;
        self.until("all Pods have their routes", since, |all| {
            all.routed == nodes && all.hosted == ips && all.floating_digests.len() == 1
        })?;
        let store = self.api.store.clone();
        let routed = Instant::now();
        self.until("at rest", since, |_| {
            store.written(objects::EGRESSES).max(routed).elapsed() >= quiet
        })
        .map(drop)
    }

    fn harm(&mut self) -> Result<Harm> {
        let Summary { lapses, taken, .. } = self.summary()?;
        Ok(Harm {
            losses: self.replicas.losses()?,
            lapses,
            assignments: taken,
        })
    }

    fn summary(&mut self) -> Result<Summary> {
        self.replicas.check()?;
        self.agents.summary(SystemTime::UNIX_EPOCH)
    }

    /// Waits for a state of the agents. `since` is the time from which their sessions and listings
    /// count.
    fn until(
        &mut self,
        what: &str,
        since: SystemTime,
        is_met: impl Fn(&Summary) -> bool,
    ) -> Result<Summary> {
        let began = Instant::now();
        let mut said = Instant::now();
        loop {
            self.replicas.check()?;
            let all = self.agents.summary(since)?;
            if is_met(&all) {
                self.say(&format!("{what}, after {:.1?}", began.elapsed()));
                return Ok(all);
            }
            ensure!(
                began.elapsed() < self.plan.patience,
                "not within {:?}: {what}: {all}",
                self.plan.patience
            );
            if said.elapsed() >= PROGRESS {
                self.say(&format!("waiting until {what}: {all}"));
                said = Instant::now();
            }
            sleep(LOOK);
        }
    }

    fn say(&self, text: &str) {
        println!("{:>7.1} s  {text}", self.began.elapsed().as_secs_f64());
    }
}
