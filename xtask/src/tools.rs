//! The pinned tools. They are installed once into a cache that all checkouts share.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use xshell::{Shell, cmd};

use crate::prerequisites::which;
use crate::{cnis, go, releases};

const KUBE_ROUTER: &str = "github.com/cloudnativelabs/kube-router/v2@v2.1.0";
const WHEREABOUTS: &str = "github.com/k8snetworkplumbingwg/whereabouts@v0.9.2";

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Tool {
    /// The control plane, kubelet, kube-proxy, kubectl, Helm and the DNS server, from conda-forge
    Kubernetes,
    /// Helm 4, from conda-forge
    Helm4,
    /// The oldest Helm that the manual names, from conda-forge
    OldestHelm,
    /// The CNI reference plugins of the distribution's package
    DebianPlugins,
    /// The etcd of xtask/go/go.mod. conda-forge's is older than Kubernetes requires
    Etcd,
    /// containerd and the CNI reference plugins of xtask/go/go.mod
    Containerd,
    /// The S3 server of the backup tests, from conda-forge
    Rclone,
    /// promtool, from PATH or else from the distribution's package
    Promtool,
    /// An image registry, from PATH or else from the distribution's package
    Registry,
    /// Helm and Mozilla's CA certificates for a release, from conda-forge
    Packaging,
    /// cargo-deny, shellcheck, actionlint and lychee, from conda-forge
    Linters,
    /// The IPAM plugin that a benchmark uses as its baseline, built with Go
    Whereabouts,
    /// The policy engine of the tier `addons`, built with Go
    KubeRouter,
    /// flannel for the tier `cni`, built with Go
    Flannel,
    /// Calico for the tier `cni`, built with Go
    Calico,
    /// Cilium for the tier `cni`, built with Go
    Cilium,
    /// cargo-fuzz, built with Cargo
    CargoFuzz,
    /// The last release of Holdfast, built from this repository's history
    LastRelease,
}

impl Tool {
    pub fn all() -> &'static [Tool] {
        Tool::value_variants()
    }

    /// Its version pin. The tool is reinstalled when this changes.
    fn pin(self) -> &'static str {
        match self {
            Tool::Kubernetes => {
                "kubernetes-server=1.34.3 kubernetes-node=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=3.19.0 coredns=1.8.4"
            }
            Tool::Etcd | Tool::Containerd => include_str!("../go/go.mod"),
            Tool::Rclone => "rclone=1.73",
            Tool::Helm4 => "kubernetes-helm=4.2.0",
            Tool::OldestHelm => "kubernetes-helm=3.14.4",
            Tool::Promtool | Tool::Registry => "",
            Tool::DebianPlugins => "bridge host-local loopback",
            Tool::Packaging => "kubernetes-helm=3.19.0 ca-certificates=2026.10.18",
            Tool::Linters => "cargo-deny=0.19.0 shellcheck=0.11.0 actionlint=1.7.12 lychee=0.23.0",
            Tool::KubeRouter => KUBE_ROUTER,
            Tool::Whereabouts => WHEREABOUTS,
            Tool::Flannel => cnis::FLANNEL,
            Tool::Calico => cnis::CALICO,
            Tool::Cilium => cnis::CILIUM,
            Tool::CargoFuzz => "cargo-fuzz@0.13.2",
            Tool::LastRelease => releases::LAST,
        }
    }

    /// Puts its files into `out`. `work` is an empty directory.
    fn install(self, sh: &Shell, work: &Path, out: &Path) -> Result<()> {
        match self {
            Tool::Kubernetes => {
                let servers = "kube-apiserver kube-controller-manager kube-scheduler kube-proxy kubelet coredns";
                install_from_conda(
                    sh,
                    self.pin(),
                    &format!("{servers} kubectl helm"),
                    work,
                    out,
                )
            }
            Tool::Helm4 => install_from_conda(
                sh,
                self.pin(),
                "helm",
                work,
                &sh.create_dir(out.join("helm4"))?,
            ),
            Tool::OldestHelm => install_from_conda(
                sh,
                self.pin(),
                "helm",
                work,
                &sh.create_dir(out.join("oldest-helm"))?,
            ),
            Tool::DebianPlugins => {
                let out = sh.create_dir(out.join("debian-plugins"))?;
                self.pin().split(' ').try_for_each(|plugin| {
                    let path = format!("/usr/lib/cni/{plugin}");
                    install_from_debian(sh, &path, &["containernetworking-plugins"], work, &out)
                })
            }
            Tool::Rclone => install_from_conda(sh, self.pin(), "rclone", work, out),
            Tool::Linters => install_from_conda(
                sh,
                self.pin(),
                "cargo-deny shellcheck actionlint lychee",
                work,
                out,
            ),
            Tool::Etcd => go::build(
                sh,
                Path::new("xtask/go"),
                &["go.etcd.io/etcd/server/v3"],
                &out.join("etcd"),
            ),
            Tool::Containerd => {
                let containerd = ["containerd", "containerd-shim-runc-v2", "ctr"];
                let containerd =
                    containerd.map(|it| format!("github.com/containerd/containerd/v2/cmd/{it}"));
                let plugins = ["ipam/host-local", "main/bridge", "main/macvlan", "main/ptp"];
                let plugins = plugins
                    .map(|it| format!("github.com/containernetworking/plugins/plugins/{it}"));
                let packages: Vec<&str> = containerd
                    .iter()
                    .chain(&plugins)
                    .map(String::as_str)
                    .collect();
                go::build(sh, Path::new("xtask/go"), &packages, out)
            }
            // conda-forge's Prometheus has no promtool. Newer distributions have a package for it
            // alone.
            Tool::Promtool => {
                install_from_debian(sh, "promtool", &["promtool", "prometheus"], work, out)
            }
            Tool::Registry => {
                install_from_debian(sh, "docker-registry", &["docker-registry"], work, out)
            }
            Tool::Packaging => {
                let out = sh.create_dir(out.join("packaging"))?;
                install_from_conda(sh, self.pin(), "helm", work, &out)?;
                Ok(sh.copy_file(work.join("conda/ssl/cacert.pem"), out)?)
            }
            Tool::KubeRouter => go::build(
                sh,
                &go::download_module(sh, KUBE_ROUTER)?,
                &["./cmd/kube-router"],
                out,
            ),
            Tool::Whereabouts => build_whereabouts(sh, &out.join("whereabouts")),
            Tool::Flannel => cnis::build_flannel(sh, work, &out.join("flannel")),
            Tool::Calico => cnis::build_calico(sh, work, &out.join("calico")),
            Tool::Cilium => cnis::build_cilium(sh, &out.join("cilium")),
            Tool::CargoFuzz => {
                cmd!(sh, "cargo install --locked --debug --root {work}")
                    .arg(self.pin())
                    .run()?;
                Ok(fs::rename(
                    work.join("bin/cargo-fuzz"),
                    out.join("cargo-fuzz"),
                )?)
            }
            Tool::LastRelease => releases::install(sh, self.pin(), work, out),
        }
    }
}

/// The directory with all programs: `HOLDFAST_TOOLS`, or else one in the user's cache.
pub fn cache_dir() -> Result<PathBuf> {
    let variable = |name: &str| {
        std::env::var_os(name)
            .filter(|it| !it.is_empty())
            .map(PathBuf::from)
    };
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(std::env::home_dir()?.join(".cache")));
    let directory = variable("HOLDFAST_TOOLS").or_else(|| Some(cache?.join("holdfast/tools")));
    Ok(std::path::absolute(directory.context(
        "there is no home directory: set HOLDFAST_TOOLS",
    )?)?)
}

/// Installs each tool whose pinned version is not in the cache.
pub fn install(sh: &Shell, tools: &[Tool]) -> Result<()> {
    let out = cache_dir()?;
    let stamps = sh.create_dir(out.join(".installed"))?;
    let lock = File::create(stamps.join("lock"))?;
    lock.lock()?;
    for tool in tools {
        let mut hasher = DefaultHasher::new();
        tool.pin().hash(&mut hasher);
        if let Tool::LastRelease = tool {
            // This script packs its image.
            include_str!("../../deploy/image").hash(&mut hasher);
        }
        let stamp = stamps.join(format!("{tool:?}"));
        let version = hasher.finish().to_string();
        if fs::read_to_string(&stamp).is_ok_and(|installed| installed == version) {
            continue;
        }
        eprintln!("installing {tool:?} into {}", out.display());
        // An interrupted installation leaves no stamp, and is repeated.
        let work = out.join(".work");
        sh.remove_path(&stamp)?;
        sh.remove_path(&work)?;
        tool.install(sh, &sh.create_dir(&work)?, &out)
            .with_context(|| format!("cannot install {tool:?}"))?;
        sh.remove_path(&work)?;
        sh.write_file(stamp, version)?;
    }
    Ok(())
}

/// Installs conda packages and moves these binaries out of the environment, whose libraries they do
/// not need.
fn install_from_conda(
    sh: &Shell,
    packages: &str,
    programs: &str,
    work: &Path,
    out: &Path,
) -> Result<()> {
    ensure!(
        which("micromamba").is_some(),
        "micromamba is missing: install it (https://mamba.readthedocs.io)"
    );
    let prefix = work.join("conda");
    let packages = packages.split(' ');
    cmd!(
        sh,
        "micromamba create --yes --quiet --prefix {prefix} --override-channels --channel conda-forge {packages...}"
    )
    .run()?;
    Ok(programs
        .split(' ')
        .try_for_each(|it| fs::rename(prefix.join("bin").join(it), out.join(it)))?)
}

/// Takes a program from `PATH` or its absolute path, or else from the first of these packages that
/// exists. The package is not installed, because that would start a server.
fn install_from_debian(
    sh: &Shell,
    program: &str,
    packages: &[&str],
    work: &Path,
    out: &Path,
) -> Result<()> {
    if let Some(installed) = which(program) {
        return Ok(sh.copy_file(installed, out)?);
    }
    ensure!(
        which("apt-get").is_some(),
        "{program} is missing: install it into PATH"
    );
    let _work = sh.push_dir(sh.create_dir(work.join(program.replace('/', "-")))?);
    let download = || {
        packages
            .iter()
            .any(|it| cmd!(sh, "apt-get download {it}").run().is_ok())
    };
    let is_there = download() || (cmd!(sh, "apt-get update --quiet").run().is_ok() && download());
    ensure!(
        is_there,
        "no apt package provides {program}: install it into PATH"
    );
    let package = sh.read_dir(".")?;
    cmd!(sh, "dpkg-deb --extract {package...} .").run()?;
    Ok(sh.copy_file(Path::new("/usr/bin").join(program).strip_prefix("/")?, out)?)
}

/// Makes a directory with the plugin and its CRDs. `go install` refuses this module, which replaces
/// a dependency.
fn build_whereabouts(sh: &Shell, out: &Path) -> Result<()> {
    let module = go::download_module(sh, WHEREABOUTS)?;
    sh.remove_path(out)?;
    let crds = sh.create_dir(out.join("crds"))?;
    for file in sh.read_dir(module.join("doc/crds"))? {
        if file
            .file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with("whereabouts."))
        {
            sh.copy_file(file, &crds)?;
        }
    }
    go::build(sh, &module, &["./cmd"], &out.join("whereabouts"))
}
