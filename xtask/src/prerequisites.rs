//! Host prerequisites of the test tiers. If one is missing, a tier fails before it builds anything.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, bail};
use xshell::{Shell, cmd};

/// A requirement that only the machine's owner can install or grant.
#[derive(Clone, Copy)]
pub enum Prerequisite {
    /// Permission to mount file systems and to create namespaces.
    Root,
    /// A program in `PATH` or its absolute path, and the Debian package that has it.
    Program(&'static str, &'static str),
    /// libfaketime, which shifts a process's wall clock.
    Faketime,
    /// The kernel module `br_netfilter`, which a network namespace does not load by itself.
    BridgeNetfilter,
    /// A kernel that runs eBPF programs, and a mounted cgroup v2 for them.
    Ebpf,
}

use Prerequisite::{BridgeNetfilter, Ebpf, Faketime, Program, Root};

pub const ARPING: Prerequisite = Program("arping", "arping");
pub const BIRD: Prerequisite = Program("/usr/sbin/bird", "bird2");
pub const BUILDAH: Prerequisite = Program("buildah", "buildah");
pub const CLANG: Prerequisite = Program("clang-19", "clang-19");
pub const CONNTRACK: Prerequisite = Program("conntrack", "conntrack");
pub const FRR: Prerequisite = Program("/usr/lib/frr/bgpd", "frr");
pub const IP: Prerequisite = Program("ip", "iproute2");
pub const IPSET: Prerequisite = Program("ipset", "ipset");
pub const IPTABLES: Prerequisite = Program("iptables-nft", "iptables");
pub const JQ: Prerequisite = Program("jq", "jq");
pub const MKFS: Prerequisite = Program("mkfs.ext4", "e2fsprogs");
pub const NFT: Prerequisite = Program("nft", "nftables");
pub const PKILL: Prerequisite = Program("pkill", "procps");
pub const QEMU: Prerequisite = Program("qemu-system-x86_64", "qemu-system-x86");
pub const READELF: Prerequisite = Program("readelf", "binutils");
pub const REDIS: Prerequisite = Program("redis-cli", "redis-tools");
pub const RUNC: Prerequisite = Program("runc", "runc");
pub const TCPDUMP: Prerequisite = Program("tcpdump", "tcpdump");
pub const XZ: Prerequisite = Program("xz", "xz-utils");
pub const INSTALLABLE: [Prerequisite; 21] = [
    ARPING,
    BIRD,
    BUILDAH,
    CLANG,
    CONNTRACK,
    FRR,
    IP,
    IPSET,
    IPTABLES,
    JQ,
    MKFS,
    NFT,
    PKILL,
    QEMU,
    READELF,
    REDIS,
    RUNC,
    TCPDUMP,
    XZ,
    Faketime,
    BridgeNetfilter,
];

impl Prerequisite {
    fn is_met(self) -> bool {
        match self {
            Root => {
                let mut unshare = Command::new("unshare");
                unshare
                    .args(["--net", "--pid", "--mount", "--fork", "true"])
                    .stderr(Stdio::null());
                unshare.status().is_ok_and(|status| status.success())
            }
            Program(name, _) => which(name).is_some(),
            Faketime => find_libfaketime().is_some(),
            BridgeNetfilter => Path::new("/proc/sys/net/bridge").exists(),
            Ebpf => {
                lists_file_system("/proc/filesystems", "bpf")
                    && lists_file_system("/proc/mounts", "cgroup2")
            }
        }
    }

    fn package(self) -> Option<&'static str> {
        match self {
            Root | BridgeNetfilter | Ebpf => None,
            Program(_, package) => Some(package),
            Faketime => Some("libfaketime"),
        }
    }

    fn describe_remedy(self) -> String {
        let remedy = match self {
            Root => "root: this task mounts file systems or creates namespaces, so run it as root",
            BridgeNetfilter => {
                "br_netfilter: load this kernel module (`cargo xtask packages` does so with modprobe)"
            }
            Ebpf => {
                "eBPF: Cilium needs a kernel with CONFIG_BPF_SYSCALL and CONFIG_CGROUP_BPF, and cgroup v2 \
                 mounted at or below /sys/fs/cgroup"
            }
            Program(..) | Faketime => {
                "install this package (`cargo xtask packages` does so with apt-get)"
            }
        };
        match self.package() {
            Some(package) => format!("{package}: {remedy}"),
            None => remedy.to_owned(),
        }
    }
}

fn lists_file_system(file: &str, kind: &str) -> bool {
    std::fs::read_to_string(file).is_ok_and(|list| list.split_whitespace().any(|it| it == kind))
}

/// The path of a program in `PATH`.
pub fn which(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|directory| directory.join(program))
        .find(|it| it.is_file())
}

/// The path of libfaketime. Distributions put it into different directories.
pub fn find_libfaketime() -> Option<PathBuf> {
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let places = [
        multiarch.as_str(),
        "/usr/lib64",
        "/usr/lib",
        "/usr/local/lib",
    ];
    places
        .iter()
        .map(|lib| Path::new(lib).join("faketime/libfaketimeMT.so.1"))
        .find(|it| it.exists())
}

/// Fails with a remedy for each prerequisite that is missing.
pub fn check(prerequisites: &[Prerequisite]) -> Result<()> {
    let remedies: Vec<_> = prerequisites
        .iter()
        .filter(|it| !it.is_met())
        .map(|missing| missing.describe_remedy())
        .collect();
    if !remedies.is_empty() {
        bail!("prerequisites are missing:\n  {}", remedies.join("\n  "));
    }
    Ok(())
}

/// Installs the missing packages of these prerequisites, and loads their kernel module.
pub fn install(sh: &Shell, prerequisites: &[Prerequisite]) -> Result<()> {
    let missing: BTreeSet<&str> = prerequisites
        .iter()
        .filter(|it| !it.is_met())
        .filter_map(|it| it.package())
        .collect();
    if !missing.is_empty() {
        cmd!(sh, "apt-get update --quiet").run()?;
        let install =
            cmd!(sh, "apt-get install --yes --quiet --no-install-recommends").args(&missing);
        without_services(sh, || Ok(install.run()?))?;
        // The tests start routers in their own namespaces. The machine must not become one at its
        // next boot.
        for (package, service) in [("bird2", "bird"), ("frr", "frr")] {
            if missing.contains(&package) && which("systemctl").is_some() {
                cmd!(sh, "systemctl disable {service}").run()?;
            }
        }
    }
    if prerequisites
        .iter()
        .any(|it| matches!(it, BridgeNetfilter) && !it.is_met())
    {
        cmd!(sh, "modprobe br_netfilter").run()?;
    }
    Ok(())
}

/// Keeps Debian's packages from starting their services, unless the machine has its own policy for
/// that.
fn without_services(sh: &Shell, install: impl FnOnce() -> Result<()>) -> Result<()> {
    const POLICY: &str = "/usr/sbin/policy-rc.d";
    if sh.path_exists(POLICY) {
        return install();
    }
    sh.write_file(POLICY, "#!/bin/sh\nexit 101\n")?;
    let installed = std::fs::set_permissions(POLICY, Permissions::from_mode(0o755))
        .map_err(anyhow::Error::from);
    let installed = installed.and_then(|()| install());
    sh.remove_path(POLICY)?;
    installed
}
