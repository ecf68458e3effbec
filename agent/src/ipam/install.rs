//! Installs and removes the CNI plugins and network configurations.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use holdfast_cni::Ipam;
use serde_json::Value;

use super::conflist::Conflist;
use crate::files::{self, with_path};

pub(super) const PLUGINS: [&str; 2] = [Ipam::TYPE, "holdfast-announce"];
/// Distinguishes the network configurations that the agent installed from all others.
pub(super) const CONFLIST_SUFFIX: &str = ".holdfast.conflist";

/// The agent's action on the Node's CNI plugins and network configurations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// They are managed by something else.
    Leave,
    /// The plugins are installed at once, and the networks once the controller has accepted the
    /// Node.
    Install,
    /// The networks are removed at once, and the plugins after the last attachment.
    Uninstall,
}

/// A check of the Node. While one fails, the agent is not ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// The Node has each plugin of a network, in a release that supports its version. Otherwise it
    /// is not installed.
    Plugins,
    /// A bridge that is not the Pods' gateway has an uplink. Otherwise its network is not
    /// installed.
    Uplink,
    /// The container runtime uses the two CNI directories.
    Directories,
    /// No other network sorts first.
    Order,
    /// The kernel passes the Service traffic of bridged Pods to kube-proxy's rules.
    Sysctls,
}

/// The source and target directories of the CNI plugins and network configurations.
#[derive(Clone, Debug)]
pub struct Installation {
    /// The action to take.
    pub task: Task,
    /// The folder that has the plugins.
    pub plugins: PathBuf,
    /// The folder whose `*.conflist` files are the networks, if there are any.
    pub networks: Option<PathBuf>,
    /// The container runtime's CNI bin directory.
    pub bin_dir: PathBuf,
    /// The container runtime's CNI conf directory.
    pub conf_dir: PathBuf,
    /// The checks that do not apply to this Node.
    pub ignored_checks: Vec<Check>,
}

impl Installation {
    pub(crate) fn install_plugins(&self) -> io::Result<()> {
        PLUGINS.iter().try_for_each(|name| {
            let from = self.plugins.join(name);
            files::write_atomically(
                &self.bin_dir.join(name),
                &fs::read(&from).map_err(with_path(&from))?,
                0o755,
            )
            .map_err(add_permission_advice)
        })
    }

    pub(crate) fn remove_plugins(&self) -> io::Result<()> {
        PLUGINS
            .iter()
            .try_for_each(|name| files::remove_if_exists(&self.bin_dir.join(name)))
    }

    pub(super) fn is_check_enabled(&self, check: Check) -> bool {
        !self.ignored_checks.contains(&check)
    }

    /// The installed path of the network `NAME.conflist`.
    pub(super) fn network_path(&self, name: &str) -> PathBuf {
        self.conf_dir.join(format!("{name}{CONFLIST_SUFFIX}"))
    }

    /// The networks by their names without `.conflist`. It is an error if a runtime could not load
    /// one of them.
    pub(super) fn read_desired_networks(&self) -> io::Result<BTreeMap<String, Conflist>> {
        let Some(folder) = &self.networks else {
            return Ok(BTreeMap::new());
        };
        let read = |file: &Path| Conflist::parse(fs::read(file)?).map_err(io::Error::other);
        let named =
            |(name, file): (String, PathBuf)| Ok((name, read(&file).map_err(with_path(&file))?));
        list_files_with_suffix(folder, ".conflist")?
            .into_iter()
            .map(named)
            .collect()
    }

    /// The copy of a network as the agent last installed it, which distinguishes its plugins from
    /// chained ones.
    fn source_copy_path(&self, name: &str) -> PathBuf {
        self.conf_dir.join(format!(".{name}.holdfast-source"))
    }

    /// An installed network without the plugins that other programs have chained into it, and those
    /// plugins.
    fn read_installed(&self, name: &str) -> (Value, Vec<Value>) {
        let mut installed = read_json(&self.network_path(name));
        let source = read_json(&self.source_copy_path(name));
        let Some((plugins, own)) = installed
            .get_mut("plugins")
            .and_then(Value::as_array_mut)
            .zip(source["plugins"].as_array())
        else {
            return (installed, Vec::new());
        };
        let mut own = own.iter().peekable();
        let chained = plugins
            .extract_if(.., |it| {
                own.next_if(|own| own["type"] == it["type"]).is_none()
            })
            .collect();
        (installed, chained)
    }

    pub(super) fn is_installed(&self, name: &str, network: &Conflist) -> bool {
        self.read_installed(name).0 == network.json
    }

    /// Reconciles the agent's networks with `wanted`, and preserves chained plugins, such as that
    /// of a service mesh.
    pub(super) fn install_networks(&self, wanted: &BTreeMap<String, Conflist>) -> io::Result<()> {
        self.write_networks(wanted).map_err(add_permission_advice)
    }

    pub(crate) fn remove_networks(&self) -> io::Result<()> {
        self.install_networks(&BTreeMap::new())
    }

    fn write_networks(&self, wanted: &BTreeMap<String, Conflist>) -> io::Result<()> {
        fs::create_dir_all(&self.conf_dir).map_err(with_path(&self.conf_dir))?;
        for (name, network) in wanted {
            let (installed, chained) = self.read_installed(name);
            if installed != network.json {
                files::write_atomically(
                    &self.network_path(name),
                    &network.append_plugins(chained),
                    0o644,
                )?;
            }
            files::write_atomically(&self.source_copy_path(name), &network.content, 0o644)?;
        }
        for (name, file) in list_files_with_suffix(&self.conf_dir, CONFLIST_SUFFIX)?
            .iter()
            .filter(|(name, _)| !wanted.contains_key(name))
        {
            files::remove_if_exists(&self.source_copy_path(name))?;
            files::remove_if_exists(file)?;
        }
        Ok(())
    }

    /// Another program's network that names one of these plugins or files.
    pub(super) fn find_dependent_network(&self, names: &[&str]) -> Option<PathBuf> {
        let names_ours =
            |text: String| names.iter().any(|name| text.contains(&format!("{name}\"")));
        let mut foreign = list_foreign_networks(&self.conf_dir)
            .into_iter()
            .map(|(_, path)| path);
        foreign.find(|path| fs::read_to_string(path).is_ok_and(names_ours))
    }
}

/// Some installers, such as Kubespray, give the CNI directories to another user than root.
fn add_permission_advice(error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return error;
    }
    let advice = "give the agent the capability DAC_OVERRIDE, or the directory to the agent's user";
    io::Error::new(error.kind(), format!("{error}: {advice}"))
}

/// Null for a file that is missing or malformed.
pub(super) fn read_json(path: &Path) -> Value {
    fs::read(path)
        .ok()
        .and_then(|content| serde_json::from_slice(&content).ok())
        .unwrap_or_default()
}

/// The files that a runtime loads and that the agent has not installed, in the runtime's order.
pub(super) fn list_foreign_networks(conf_dir: &Path) -> Vec<(String, PathBuf)> {
    let mut files = list_files_with_suffix(conf_dir, "").unwrap_or_default();
    let is_network = |name: &str| {
        matches!(
            name.rsplit_once('.'),
            Some((_, "conf" | "conflist" | "json"))
        )
    };
    files.retain(|(name, path)| {
        is_network(name) && !name.ends_with(CONFLIST_SUFFIX) && !path.is_dir()
    });
    files.sort();
    files
}

/// Returns each file with its name without the suffix.
pub(super) fn list_files_with_suffix(
    folder: &Path,
    end: &str,
) -> io::Result<Vec<(String, PathBuf)>> {
    let named = |entry: fs::DirEntry| {
        Some((
            entry.file_name().to_str()?.strip_suffix(end)?.to_owned(),
            entry.path(),
        ))
    };
    fs::read_dir(folder)
        .map_err(with_path(folder))?
        .filter_map(|entry| entry.map(named).transpose())
        .collect()
}
