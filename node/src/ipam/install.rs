//! Puts the plugins and the networks on the Node, and takes them away.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use holdfast_cni::Ipam;
use serde_json::Value;

use crate::files::{self, at};

const PLUGINS: [&str; 2] = [Ipam::TYPE, "holdfast-announce"];
/// How the networks that the agent has installed are told from other people's.
const OURS: &str = ".holdfast.conflist";

/// What the agent does about the Node's plugins and networks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// Somebody else installs them.
    Leave,
    /// The plugins are installed at once, and the networks once the group has accepted the Node.
    Install,
    /// The networks are removed at once, and the plugins after the last attachment.
    Uninstall,
}

/// Where plugins and networks come from, and where they go.
#[derive(Clone, Debug)]
pub struct Installation {
    /// What is to be done.
    pub task: Task,
    /// The folder that has the plugins.
    pub plugins: PathBuf,
    /// The folder whose `*.conflist` files are the networks, if there are any.
    pub networks: Option<PathBuf>,
    /// Where the container runtime looks for plugins.
    pub bin_dir: PathBuf,
    /// Where the container runtime looks for networks.
    pub conf_dir: PathBuf,
}

impl Installation {
    pub(crate) fn put_plugins(&self) -> io::Result<()> {
        PLUGINS.iter().try_for_each(|name| {
            let from = self.plugins.join(name);
            files::put(&self.bin_dir.join(name), &fs::read(&from).map_err(at(&from))?, 0o755)
        })
    }

    pub(crate) fn remove_plugins(&self) -> io::Result<()> {
        PLUGINS.iter().try_for_each(|name| files::remove(&self.bin_dir.join(name)))
    }

    /// Makes our networks on the Node equal to the wanted ones. If any of these is wrong, nothing changes.
    pub(crate) fn update_networks(&self) -> io::Result<()> {
        let mut wanted = BTreeMap::new();
        if let Some(folder) = self.networks.as_ref().filter(|_| self.task == Task::Install) {
            for (name, file) in ending_in(folder, ".conflist")? {
                wanted.insert(name, read_network(&file).map_err(at(&file))?);
            }
        }
        fs::create_dir_all(&self.conf_dir).map_err(at(&self.conf_dir))?;
        for (name, content) in &wanted {
            files::put(&self.conf_dir.join(format!("{name}{OURS}")), content, 0o644)?;
        }
        let installed = ending_in(&self.conf_dir, OURS)?;
        installed.iter().filter(|(name, _)| !wanted.contains_key(name)).try_for_each(|(_, file)| files::remove(file))
    }
}

/// The files of a folder whose names have this end, each with the rest of its name.
fn ending_in(folder: &Path, end: &str) -> io::Result<Vec<(String, PathBuf)>> {
    let named = |entry: fs::DirEntry| Some((entry.file_name().to_str()?.strip_suffix(end)?.to_owned(), entry.path()));
    fs::read_dir(folder).map_err(at(folder))?.filter_map(|entry| entry.map(named).transpose()).collect()
}

/// A network that the runtime cannot read would make every Node `NotReady`, so it is checked first.
fn read_network(file: &Path) -> io::Result<Vec<u8>> {
    let content = fs::read(file)?;
    let network: Value = serde_json::from_slice(&content)?;
    let plugins = network["plugins"].as_array().map(Vec::as_slice).unwrap_or_default();
    let mut texts = [&network["cniVersion"], &network["name"]].into_iter().chain(plugins.iter().map(|it| &it["type"]));
    if plugins.is_empty() || !texts.all(Value::is_string) {
        return Err(io::Error::other("a network needs a cniVersion, a name, and plugins that each have a type"));
    }
    for plugin in plugins.iter().filter(|plugin| plugin["ipam"]["type"] == Ipam::TYPE) {
        Ipam::read(&plugin["ipam"]).map_err(io::Error::other)?;
    }
    Ok(content)
}

#[test]
fn only_our_networks_are_replaced_and_only_by_right_ones() -> io::Result<()> {
    let (from, to) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let (from, to) = (from.path(), to.path());
    let (networks, bin_dir, conf_dir) = (Some(from.into()), to.into(), to.into());
    let mut installation = Installation { task: Task::Install, plugins: from.into(), networks, bin_dir, conf_dir };
    let network = |key: &str| {
        let plugin = serde_json::json!({"type": "bridge", "ipam": {"type": Ipam::TYPE, key: []}});
        serde_json::json!({"cniVersion": "1.1.0", "name": "pods", "plugins": [plugin]}).to_string()
    };
    fs::write(to.join("10-pods.conflist"), "another's")?;
    fs::write(from.join("10-pods.conflist"), network("pools"))?;
    installation.update_networks()?;
    fs::write(from.join("10-pods.conflist"), network("ranges"))?;
    assert!(installation.update_networks().is_err_and(|error| error.to_string().contains("ipam.ranges")));
    assert_eq!(fs::read_to_string(to.join("10-pods.holdfast.conflist"))?, network("pools"));
    installation.task = Task::Uninstall;
    installation.update_networks()?;
    assert_eq!(ending_in(to, "")?, [("10-pods.conflist".to_owned(), to.join("10-pods.conflist"))]);
    Ok(())
}
