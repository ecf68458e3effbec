//! Starts the node agent: IPAM, the Egress gateway, and the health endpoints.

use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::v1::AgentId;
use holdfast_cni::Directory;
use tokio::net::{UnixDatagram, UnixListener};
use tokio::task::JoinSet;

use crate::controller::{Controller, Replicas};
use crate::egress::{self, ColdStart, GatewayOptions};
use crate::files::{self, with_path};
use crate::health::Health;
use crate::ipam::add::AddServer;
use crate::ipam::host::{DirectoryLock, read_product_uuid};
use crate::ipam::install::{Installation, Task};
use crate::ipam::sync::JournalSync;
use crate::journal::Journal;

/// The agent's configuration.
#[derive(Debug)]
pub struct Options {
    /// The name of the Node.
    pub node: String,
    /// The controller's replicas.
    pub replicas: Replicas,
    /// The state directory on the Node's disk. The plugin must be configured with the same one.
    pub data_dir: PathBuf,
    /// A directory that is empty after the Node has restarted, and only then.
    pub run_dir: PathBuf,
    /// How long an ADD waits for the controller, or for a pending reservation.
    pub add_wait: Duration,
    /// The installation of CNI plugins and network configurations.
    pub installation: Installation,
    /// The Egress gateway, if enabled.
    pub gateway: Option<GatewayOptions>,
    /// The listen address for metrics and health, as `host:port`.
    pub metrics_listen: Option<String>,
}

impl Options {
    /// The plugin's default for `data_dir`.
    pub const DATA_DIR: &str = Directory::DEFAULT;
}

/// Removes the Egress gateway's state from the kernel, and its checkpoint. Fails while an agent is running.
pub fn cleanup(run_dir: &Path, data_dir: &Path) -> io::Result<()> {
    let _alone = DirectoryLock::acquire(run_dir, "boot")?;
    egress::cleanup(run_dir, &Directory(data_dir.to_owned()))
}

/// Removes the networks, so that the runtime returns to the Node's other ones. Fails while an agent
/// is running.
///
/// The plugins and the journal stay. Running Pods need them for their DEL, which a later agent
/// reports.
pub fn remove_networks(installation: &Installation, data_dir: &Path) -> io::Result<()> {
    let _alone = DirectoryLock::acquire(data_dir, "machine")?;
    installation.remove_networks()?;
    files::remove_if_exists(&Directory(data_dir.to_owned()).accepted())
}

/// Runs the agent until it fails, or until `stop` resolves. It may also be killed at any moment:
/// that only forfeits the restart lease.
///
/// The futures are boxed, so that the agent is compiled in this crate, and not in the caller's.
#[inline(never)]
pub fn run(
    options: Options,
    stop: Pin<Box<dyn Future<Output = ()>>>,
) -> Pin<Box<dyn Future<Output = io::Result<()>>>> {
    Box::pin(run_until(options, stop))
}

async fn run_until(options: Options, stop: impl Future<Output = ()>) -> io::Result<()> {
    let Options {
        node,
        replicas,
        data_dir,
        run_dir,
        add_wait,
        installation,
        gateway,
        metrics_listen,
    } = options;

    let machine = DirectoryLock::acquire(&data_dir, "machine")?;
    let directory = Directory(data_dir.clone());

    // After a reboot the kubelet starts Pods beside the agent, so this comes before all else.
    let mut gateway = gateway.map(|options| {
        (
            ColdStart::close(&node, &options, directory.clone()),
            options,
        )
    });

    holdfast_listener::raise_open_files();
    let identity = machine.id.clone() + &read_product_uuid();
    let boot = DirectoryLock::acquire_boot(&run_dir, &data_dir, &identity)?;
    let agent = AgentId {
        node,
        machine: identity,
        boot: boot.id.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let controller = Arc::new(Controller::new(replicas, agent)?);
    if let Some((cold_start, _)) = &mut gateway {
        cold_start.set_boot(&boot.id);
    }

    if let Some((cold_start, options)) = gateway.take_if(|_| installation.task == Task::Uninstall) {
        release_ips(options, &controller, &run_dir, cold_start).await?;
        egress::cleanup(&run_dir, &directory)?;
    }
    if gateway.is_none() {
        ColdStart::remove_checkpoint(&directory)?;
    }

    let journal = Arc::new(Journal::open(directory.clone(), boot.id.clone())?);
    let health = Arc::new(Health::new(
        journal.clone(),
        gateway.as_ref().map(|_| Arc::default()),
    ));
    let (socket, bell) = bind_sockets(&journal.directory)?;

    if installation.task == Task::Install {
        installation.install_plugins()?;
    }

    let mut tasks = JoinSet::new();
    if let Some(address) = metrics_listen {
        let listener = holdfast_listener::bind_tcp(&address).await;
        let unbound = |error| io::Error::other(format!("metrics-listen: {address}: {error}"));
        tasks.spawn(health.clone().serve(listener.map_err(unbound)?));
    }
    let adds = AddServer {
        controller: controller.clone(),
        journal: journal.clone(),
        health: health.clone(),
        wait: add_wait,
    };
    tasks.spawn(adds.serve(socket));

    let gateway = gateway.zip(health.gateway.clone());
    let until_stopped = async {
        let Some(((cold_start, options), state)) = gateway else {
            stop.await;
            return Ok(());
        };
        let last_lease = options.restart_lease;
        let stop = async {
            stop.await;
            last_lease
        };
        egress::run(
            options,
            controller.clone(),
            run_dir,
            cold_start,
            state,
            stop,
        )
        .await
    };

    // The session syncs files. It runs on the caller's thread, so that no ADD waits for that.
    let session = async {
        JournalSync {
            controller: controller.clone(),
            journal,
            health,
            installation,
        }
        .run(bell)
        .await;
        // A DaemonSet would restart an agent that exits.
        std::future::pending().await
    };

    tokio::select! {
        stopped = until_stopped => stopped,
        never = session => never,
        Some(ended) = tasks.join_next() => ended?,
    }
}

/// Stops the gateway without a restart lease.
async fn release_ips(
    options: GatewayOptions,
    controller: &Arc<Controller>,
    run_dir: &Path,
    cold_start: ColdStart,
) -> io::Result<()> {
    let give_up = std::future::ready(Duration::ZERO);
    egress::run(
        options,
        controller.clone(),
        run_dir.to_owned(),
        cold_start,
        Arc::default(),
        give_up,
    )
    .await
}

/// Binds the two sockets of the CNI plugin, in place of those that a previous agent has left.
fn bind_sockets(directory: &Directory) -> io::Result<(UnixListener, UnixDatagram)> {
    let socket = directory.socket();
    let bell = directory.bell();
    files::remove_if_exists(&socket).and(files::remove_if_exists(&bell))?;
    let socket = UnixListener::bind(&socket).map_err(with_path(&socket))?;
    let bell = UnixDatagram::bind(&bell).map_err(with_path(&bell))?;
    Ok((socket, bell))
}
