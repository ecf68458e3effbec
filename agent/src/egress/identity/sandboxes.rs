//! Reads the Pod sandboxes of this Node from two sets of records.
//!
//! containerd and CRI-O run CNI through libcni, which writes a file for each attachment before the
//! sandbox's containers start. `holdfast-ipam` has the agent's journal. Either may have records of
//! sandboxes that are gone. libcni's files contain the CNI's configuration, so they are never
//! logged.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, thread};

use holdfast_api::gateway::FLOATING_POOLS_ANNOTATION;
use holdfast_cni::{Directory, Record};
use ipnet::IpNet;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::io::Errno;
use serde::Deserialize;

use crate::files::with_path;

/// The interface that Kubernetes takes a Pod's IPs from.
const PRIMARY_INTERFACE: &str = "eth0";
/// The kubelet sets this annotation, whatever the Pod has.
const CONFIG_SOURCE: &str = "kubernetes.io/config.source";

/// One interface of a Pod's sandbox.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sandbox {
    pub container: String,
    /// For a static Pod, it is not that of the mirror Pod.
    pub uid: String,
    pub namespace: String,
    pub name: String,
    pub is_primary: bool,
    /// Whether the kubelet has the Pod from elsewhere than the API server.
    pub is_static: bool,
    pub addresses: Vec<IpAddr>,
    /// The path of its network namespace. `None` for a record of this boot's journal whose
    /// namespace the agent cannot see.
    pub netns: Option<PathBuf>,
    /// The names of the links that the CNI has made on the Node.
    pub links: Vec<String>,
    /// `None` if the record has no annotations.
    pub asks_for_floating_ip: Option<bool>,
}

/// A file of libcni, of the kind `cniCacheV1`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct CachedResult {
    container_id: String,
    if_name: String,
    /// Missing before libcni 1.2.
    netns: Option<PathBuf>,
    cni_args: Vec<(String, String)>,
    capability_args: Capabilities,
    result: CniResult,
}

#[derive(Default, Deserialize)]
struct Capabilities {
    #[serde(rename = "io.kubernetes.cri.pod-annotations")]
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct CniResult {
    interfaces: Vec<CniInterface>,
    ips: Vec<CniAddress>,
}

#[derive(Deserialize)]
struct CniInterface {
    name: String,
    sandbox: Option<PathBuf>,
}

#[derive(Deserialize)]
struct CniAddress {
    address: IpNet,
}

impl Sandbox {
    /// `None` for the loopback, for a container that is no Pod, and without a namespace.
    fn from_cache(cached: CachedResult) -> Option<Sandbox> {
        let mut args: HashMap<_, _> = cached.cni_args.into_iter().collect();
        let uid = args.remove("K8S_POD_UID").filter(|uid| !uid.is_empty())?;
        if cached.if_name == "lo" {
            return None;
        }

        let (inside, outside): (Vec<_>, Vec<_>) = cached
            .result
            .interfaces
            .into_iter()
            .partition(|interface| interface.sandbox.is_some());
        let netns = cached
            .netns
            .or_else(|| inside.into_iter().next()?.sandbox)?;

        let annotations = cached.capability_args.annotations;
        let source = annotations.as_ref().and_then(|all| all.get(CONFIG_SOURCE));
        Some(Sandbox {
            is_static: source.is_some_and(|source| source != "api"),
            container: cached.container_id,
            uid,
            namespace: args.remove("K8S_POD_NAMESPACE").unwrap_or_default(),
            name: args.remove("K8S_POD_NAME").unwrap_or_default(),
            is_primary: cached.if_name == PRIMARY_INTERFACE,
            addresses: cached
                .result
                .ips
                .iter()
                .map(|ip| ip.address.addr())
                .collect(),
            netns: Some(locate_namespace(netns)),
            links: outside
                .into_iter()
                .map(|interface| interface.name)
                .collect(),
            asks_for_floating_ip: annotations
                .map(|all| all.contains_key(FLOATING_POOLS_ANNOTATION)),
        })
    }

    /// `None` without a UID, and if nothing could show that the sandbox still runs.
    fn from_journal(record: Record, boot: Option<&str>) -> Option<Sandbox> {
        let Record { add, addresses, .. } = record;
        let is_of_this_boot = Some(&*record.boot) == boot;
        if add.pod.uid.is_empty() || (add.netns.is_empty() && !is_of_this_boot) {
            return None;
        }

        Some(Sandbox {
            container: add.id.container().to_owned(),
            uid: add.pod.uid,
            namespace: add.pod.namespace,
            name: add.pod.name,
            is_primary: add.id.interface() == PRIMARY_INTERFACE,
            is_static: false,
            addresses: addresses.iter().map(|ip| ip.address.addr()).collect(),
            netns: (!add.netns.is_empty()).then(|| add.netns.into()),
            links: Vec::new(),
            asks_for_floating_ip: None,
        })
    }
}

/// On a Node, `/var/run` is `/run`. The agent's container has only `/var/run/netns`.
fn locate_namespace(path: PathBuf) -> PathBuf {
    match path.strip_prefix("/run/netns") {
        Ok(name) => Path::new("/var/run/netns").join(name),
        Err(_) => path,
    }
}

pub struct Sandboxes {
    results: PathBuf,
    directory: Directory,
    /// `None` until the agent has read it.
    pub boot: Option<String>,
    /// libcni's complete files, by name. They never change.
    cached: HashMap<OsString, Option<Sandbox>>,
    notifications: Option<Arc<OwnedFd>>,
}

impl Sandboxes {
    pub fn new(results: PathBuf, directory: Directory) -> Sandboxes {
        Sandboxes {
            results,
            directory,
            boot: None,
            cached: HashMap::new(),
            notifications: None,
        }
    }

    /// Calls `changed` after a record was written, until it returns `false`.
    pub fn listen(&mut self, changed: impl Fn() -> bool + Send + 'static) -> io::Result<()> {
        let notifications = Arc::new(inotify::init(CreateFlags::CLOEXEC)?);
        self.notifications = Some(notifications.clone());

        let listen = move || {
            let mut events = [0; 4096];
            while let Ok(_) | Err(Errno::INTR) = rustix::io::read(&notifications, &mut events) {
                if !changed() {
                    return;
                }
            }
        };
        thread::Builder::new()
            .name("sandboxes".to_owned())
            .spawn(listen)?;
        Ok(())
    }

    /// Watches the directories that exist by now. Call it before [`Sandboxes::read`].
    pub fn watch(&self) -> io::Result<()> {
        let Some(notifications) = &self.notifications else {
            return Ok(());
        };

        for directory in [&self.results, &self.directory.journal()] {
            let written = WatchFlags::CLOSE_WRITE | WatchFlags::MOVED_TO;
            match inotify::add_watch(notifications, directory, written) {
                Ok(_) | Err(Errno::NOENT) => {}
                Err(error) => return Err(with_path(directory)(error.into())),
            }
        }
        Ok(())
    }

    /// The runtime's records come first, because they say more.
    pub fn read(&mut self) -> io::Result<Vec<Sandbox>> {
        self.read_results().map_err(with_path(&self.results))?;
        let of_runtime = self.cached.values().flatten().cloned();

        let journal = match self.directory.records() {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            records => records?,
        };
        let of_journal = journal
            .into_iter()
            .filter_map(|record| Sandbox::from_journal(record, self.boot.as_deref()));
        Ok(of_runtime.chain(of_journal).collect())
    }

    fn read_results(&mut self) -> io::Result<()> {
        let mut before = std::mem::take(&mut self.cached);
        let entries = match fs::read_dir(&self.results) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };

        for entry in entries {
            let entry = entry?;
            // A file is written in place, so it may be incomplete, or gone already.
            let read = || {
                let cached = serde_json::from_slice(&fs::read(entry.path()).ok()?).ok()?;
                Some(Sandbox::from_cache(cached))
            };
            if let Some(sandbox) = before.remove(&entry.file_name()).or_else(read) {
                self.cached.insert(entry.file_name(), sandbox);
            }
        }
        Ok(())
    }
}

#[test]
fn only_the_complete_record_of_a_pods_own_interface_counts() {
    let record = r#"{"kind": "cniCacheV1", "containerId": "c", "config": "e30=", "ifName": "eth0",
        "cniArgs": [["K8S_POD_NAMESPACE", "shop"], ["K8S_POD_NAME", "db-0"], ["K8S_POD_UID", "u"]],
        "capabilityArgs": {"io.kubernetes.cri.pod-annotations": {"holdfast.dev/floating-ip-pools": "lan"}},
        "result": {"interfaces": [{"name": "veth1"}, {"name": "eth0", "sandbox": "/run/netns/cni-1"}],
            "ips": [{"address": "10.0.0.2/24"}, {"address": "fd00::2/64"}]}}"#;
    let disk = tempfile::tempdir().unwrap();
    let write = |name, text: &str| fs::write(disk.path().join(name), text).unwrap();
    let mut sandboxes = Sandboxes::new(disk.path().into(), Directory(disk.path().join("agent")));

    write("pods-c-eth0", &record[..100]);
    write(
        "loopback-c-lo",
        &record.replace(r#""ifName": "eth0""#, r#""ifName": "lo""#),
    );
    write("podman-d-eth0", &record.replace("K8S_POD_UID", "OTHER"));
    assert_eq!(sandboxes.read().unwrap(), []);

    write("pods-c-eth0", record);
    let expected = Sandbox {
        container: "c".into(),
        uid: "u".into(),
        namespace: "shop".into(),
        name: "db-0".into(),
        is_primary: true,
        is_static: false,
        addresses: ["10.0.0.2", "fd00::2"].map(|ip| ip.parse().unwrap()).into(),
        netns: Some("/var/run/netns/cni-1".into()),
        links: vec!["veth1".into()],
        asks_for_floating_ip: Some(true),
    };
    assert_eq!(sandboxes.read().unwrap(), [expected]);

    fs::remove_file(disk.path().join("pods-c-eth0")).unwrap();
    assert_eq!(sandboxes.read().unwrap(), []);
}
