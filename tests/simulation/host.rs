//! A machine that runs a replica and a client of it.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use holdfast_api::connection::WINDOW_BYTES;
use holdfast_raft::{
    Connect, Connection, FreeSpace, LogWrites, MemberRepair, Node, NodeConfig, NodeId, Role,
    Timings,
};
use holdfast_statemachine::store::Operation;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{Builder, Runtime};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Server;

use crate::dice::Dice;
use crate::disk::Death;
use crate::machine::{self, Machine};
use crate::network::Network;
use crate::workload::{Client, History};

/// What the simulation knows of a replica.
#[derive(Default)]
pub struct View {
    /// Its client, while the replica is running.
    pub client: Option<Client>,
    /// Its current term.
    pub term: u64,
    /// Whether it calls itself the leader.
    pub is_leader: bool,
    /// The last index that was purged from its log.
    pub purged: u64,
    /// The last index in its log.
    pub last_log: u64,
    /// The members as it sees them, and whether each votes.
    pub members: BTreeMap<NodeId, bool>,
    /// Why it stopped or did not start.
    pub ended: Option<String>,
    /// The requests that are complete, and their results.
    pub done: BTreeMap<Request, Result<(), String>>,
}

/// What the simulation requests of a replica while it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Request {
    /// To stop.
    Stop,
    /// To put an empty replica in the place of a lost one.
    Replace,
    /// Anything else.
    Other,
}

/// A machine that runs a replica and a client of it.
pub struct Host {
    /// Its index among all hosts.
    pub index: usize,
    /// Its replica's name.
    pub name: String,
    /// Its clock, random numbers and disk.
    pub machine: &'static Machine,
    /// What the simulation knows of its replica.
    pub view: Arc<Mutex<View>>,
    /// The ID of the replica that has last started on its disk.
    pub disk_owner: Arc<Mutex<NodeId>>,
    /// The time up to which it has run. That is behind the simulation's time while the host is
    /// paused.
    clock: Duration,
    dir: PathBuf,
    runtime: Option<Runtime>,
    starts: u64,
}

/// What all hosts share.
#[derive(Clone)]
pub struct World {
    /// The replicas' names.
    pub names: Vec<String>,
    /// The network between them.
    pub network: Network,
    /// The calls of their clients.
    pub history: History,
    /// The seed of this run.
    pub seed: u64,
    /// For how long a leader's own proposals stay unwritten.
    pub leader_delay: Duration,
    /// Whether the replicas run with self-repair.
    pub has_self_repair: bool,
    /// Whether they run with the product's timers, instead of shorter ones.
    pub has_default_timers: bool,
    /// The slow operation of each replica that starts.
    pub disk_delay_at_start: Option<(Operation, Duration)>,
}

/// An address that only the simulated network knows.
pub fn address(name: &str) -> String {
    format!("{name}.test:7701")
}

impl World {
    fn config(&self, host: &Host) -> NodeConfig {
        let mut config = NodeConfig::new(&host.name, &host.dir, address(&host.name));
        config.initial_members = self
            .names
            .iter()
            .map(|name| (name.clone(), address(name)))
            .collect();
        "token".clone_into(&mut config.cluster_token);
        let ms = Duration::from_millis;
        config.timings = Timings {
            heartbeat: ms(100),
            election_min: ms(700),
            election_max: ms(1_200),
            connect: ms(200),
            snapshot: Duration::from_mins(1),
            housekeeping: ms(250),
            file_check: Duration::from_hours(1),
            row_check: Duration::from_hours(1),
        };
        if self.has_default_timers {
            config.timings = Timings::default();
        }
        config.snapshots.entries = 40;
        config.snapshots.keep_entries = 5;
        config.snapshots.keep_files = 1;
        config.disk_watermark = 1;
        config.free_space = FreeSpace::new(|_| Ok(1 << 40));
        config.log_writes = LogWrites::Awaited {
            leader_delay: self.leader_delay,
        };
        let network = self.network.clone();
        let names = self.names.clone();
        let index = host.index;
        let machine = host.machine;
        config.connect = Connect::new(move |to| {
            let network = network.clone();
            let names = names.clone();
            async move {
                let to = names
                    .iter()
                    .position(|name| address(name) == to)
                    .expect("the address is a replica's");
                let stream = network.connect(index, machine, to).await?;
                Ok(Box::new(stream) as Box<dyn Connection>)
            }
            .boxed()
        });
        config
    }
}

impl Host {
    /// A host that is turned off.
    pub fn new(index: usize, world: &World, root: &std::path::Path) -> Host {
        let name = world.names[index].clone();
        let dir = root.join(&name);
        fs::create_dir_all(&dir).expect("the disk has room");
        let number = u32::try_from(index).expect("the number is small") + 1;
        let machine = Machine::new(number, world.seed, Some(&dir));
        machine.disk().begin(&dir, true);
        Host {
            index,
            name,
            machine,
            view: Arc::default(),
            disk_owner: Arc::default(),
            clock: Duration::ZERO,
            dir,
            runtime: None,
            starts: 0,
        }
    }

    /// What the simulation knows of its replica.
    pub fn view(&self) -> MutexGuard<'_, View> {
        self.view.lock()
    }

    /// Whether it is turned on.
    pub fn is_on(&self) -> bool {
        self.runtime.is_some()
    }

    /// Turns it on and starts its replica.
    pub fn start(&mut self, world: &World, now: Duration) {
        self.clock = now;
        self.machine.set_elapsed(now);
        self.starts += 1;
        let machine = self.machine;
        *self.view() = View::default();
        let runtime = machine.enter(|| {
            let mut builder = Builder::new_current_thread();
            builder.enable_time().start_paused(true);
            builder
                .on_thread_start(move || machine.adopt_thread())
                .on_thread_unpark(move || machine.follow_runtime());
            builder.build().expect("the runtime starts")
        });
        let config = world.config(self);
        let view = self.view.clone();
        let history = world.history.clone();
        let incoming = world.network.listen(self.index);
        let has_self_repair = world.has_self_repair;
        let disk_delay = world.disk_delay_at_start;
        let disk_owner = self.disk_owner.clone();
        let name = format!("{}{}", self.name, self.starts);
        let seed = world
            .seed
            .wrapping_mul(31)
            .wrapping_add(self.starts * 8 + self.index as u64);
        machine.enter(|| {
            runtime.spawn(async move {
                let set = |change: &dyn Fn(&mut View)| change(&mut view.lock());
                let config = NodeConfig {
                    has_self_repair,
                    ..config
                };
                let node = match Node::start(config).await {
                    Ok(node) => node,
                    Err(error) => {
                        return set(&|view| {
                            view.ended = Some(format!("the replica does not start: {error}"));
                        });
                    }
                };
                node.simulate_disk_delay(disk_delay);
                *disk_owner.lock() = node.id();
                let client = Client {
                    node: node.clone(),
                    machine,
                    history,
                };
                set(&|view| view.client = Some(client.clone()));
                let server = Server::builder()
                    .initial_stream_window_size(WINDOW_BYTES)
                    .initial_connection_window_size(WINDOW_BYTES)
                    .add_service(node.peer_service());
                tokio::spawn(server.serve_with_incoming(UnboundedReceiverStream::new(incoming)));
                tokio::spawn(client.run(name, seed));
                tokio::spawn(watch(node.clone(), view.clone()));
                if has_self_repair {
                    tokio::spawn(repair(node.clone()));
                }
                let why = node.fatal().await;
                set(&|view| view.ended = Some(why.to_string()));
            });
        });
        self.runtime = Some(runtime);
    }

    /// Lets it run until this time of the simulation.
    pub fn run(&mut self, now: Duration) {
        let Some(runtime) = &self.runtime else { return };
        let step = now.saturating_sub(self.clock);
        self.clock = now;
        // After a pause, every timer that expired meanwhile fires at once.
        let missed = step.saturating_sub(Duration::from_millis(10));
        if !missed.is_zero() {
            self.machine
                .set_elapsed(now.saturating_sub(Duration::from_millis(10)));
        }
        self.machine.enter(|| {
            runtime.block_on(async {
                if !missed.is_zero() {
                    tokio::time::advance(missed).await;
                }
                tokio::time::sleep(step.saturating_sub(missed)).await;
            });
        });
        self.machine.set_elapsed(now);
    }

    /// Begins something on its replica. The result appears in [`View::done`].
    pub fn request<F: Future<Output = Result<(), String>> + Send + 'static>(
        &self,
        request: Request,
        what: impl FnOnce(Node) -> F,
    ) {
        let node = self
            .view()
            .client
            .as_ref()
            .map(|client| client.node.clone());
        let (Some(runtime), Some(node)) = (&self.runtime, node) else {
            return;
        };
        let view = self.view.clone();
        let doing = self.machine.enter(|| what(node));
        self.machine.enter(|| {
            runtime.spawn(async move {
                let done = doing.await;
                view.lock().done.insert(request, done);
            });
        });
    }

    /// The machine dies, if it has not already. Its disk then holds the remains.
    pub fn die(&mut self, world: &World, death: Death) {
        if !self.machine.is_dead() {
            self.machine.set_dead(true);
            let mut dice = Dice::new(world.seed ^ self.starts);
            self.machine
                .disk()
                .die(death, || dice.below(1 << 30) as u64);
        }
        let is_power_cut = self.machine.disk().died() == Some(Death::PowerCut);
        self.turn_off(world, !is_power_cut);
        let remains = self.machine.disk().remains();
        fs::remove_dir_all(&self.dir).expect("the path exists");
        fs::rename(remains, &self.dir).expect("what is left of the disk was set aside");
        self.machine.disk().begin(&self.dir, is_power_cut);
    }

    /// Turns it off after its replica has stopped.
    pub fn stop(&mut self, world: &World) {
        self.turn_off(world, true);
        self.machine.disk().begin(&self.dir, false);
    }

    fn turn_off(&mut self, world: &World, resets: bool) {
        *self.view() = View::default();
        self.machine.set_dead(true);
        world.network.turn_off(self.index, resets);
        let runtime = self.runtime.take();
        self.machine.enter(|| drop(runtime));
        self.machine.set_dead(false);
    }

    /// Takes out its disk, which then lies at `to`, and puts in the one at `from`, or an empty one.
    pub fn swap_disk(&mut self, to: &std::path::Path, from: Option<&std::path::Path>) {
        fs::rename(&self.dir, to).expect("the path exists");
        match from {
            Some(from) => fs::rename(from, &self.dir).expect("the path exists"),
            None => fs::create_dir_all(&self.dir).expect("the disk has room"),
        }
        self.machine.disk().begin(&self.dir, true);
    }

    /// Replaces its disk by an empty one.
    pub fn wipe(&mut self) {
        fs::remove_dir_all(&self.dir).expect("the path exists");
        fs::create_dir_all(&self.dir).expect("the disk has room");
        self.machine.disk().begin(&self.dir, true);
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let view = std::mem::take(&mut *self.view());
        let runtime = self.runtime.take();
        self.machine.enter(|| {
            drop(view);
            drop(runtime);
        });
        machine::forget(&self.dir);
    }
}

/// The grace period is far shorter than a replica's, so that replacements meet other faults.
async fn repair(node: Node) {
    let mut repair = MemberRepair::new(node, Duration::from_millis(300));
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        repair.run_round().await;
    }
}

async fn watch(node: Node, view: Arc<Mutex<View>>) {
    loop {
        let status = node.status().await;
        {
            let mut view = view.lock();
            view.term = status.term;
            view.is_leader = status.role == Role::Leader;
            view.purged = status.purged.unwrap_or(0);
            view.last_log = status.last_log.unwrap_or(0);
            view.members = status
                .members
                .iter()
                .map(|member| (member.id.node, member.voter))
                .collect();
        }
        tokio::time::sleep_until((Instant::now() + Duration::from_millis(50)).into()).await;
    }
}
