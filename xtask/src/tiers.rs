//! The test tiers beyond `cargo test --workspace`, and what each needs.

use anyhow::{Result, ensure};
use clap::ValueEnum;
use xshell::{Cmd, Shell, cmd};

use crate::prerequisites::Prerequisite::{self, BridgeNetfilter, Ebpf, Faketime, Root};
use crate::prerequisites::{
    self, ARPING, BIRD, BUILDAH, CLANG, CONNTRACK, FRR, IP, IPSET, IPTABLES, JQ, MKFS, NFT, PKILL,
    QEMU, READELF, REDIS, RUNC, TCPDUMP, XZ,
};
use crate::tools::{self, Tool};
use crate::{build, dist, image};

/// The packages of Debian's kernels. `HOLDFAST_KERNEL_PACKAGE` chooses the one that the kernel tier
/// boots.
pub const LINUX_6_1: &str = "linux-image-amd64";
pub const LINUX_6_12: &str = "linux-image-6.12-amd64";
/// How many seeds of Raft's simulation its tier runs.
pub const SEEDS: u32 = 100;
/// The prerequisites of the tiers that run real kubelets.
pub const CLUSTER_PREREQUISITES: &[Prerequisite] = &[
    Root,
    BridgeNetfilter,
    IP,
    IPTABLES,
    JQ,
    NFT,
    PKILL,
    READELF,
    RUNC,
];

/// Test targets with the same prerequisites.
pub struct Tier {
    pub name: &'static str,
    /// The arguments by which `cargo test` selects and builds its tests.
    pub selection: &'static str,
    /// The files and folders that no other tier uses.
    pub sources: &'static [&'static str],
    pub prerequisites: &'static [Prerequisite],
    pub tools: &'static [Tool],
    /// Builds what the tests run besides the usual binaries, and sets their variables.
    build: fn(&Shell) -> Result<()>,
}

pub const FAULTS: Tier = Tier {
    name: "faults",
    selection: "--test faults",
    sources: &["tests/e2e/tests/faults"],
    prerequisites: &[Root, Faketime, MKFS],
    tools: &[Tool::Rclone],
    build: |_| Ok(()),
};

pub const APISERVER: Tier = Tier {
    name: "apiserver",
    selection: "--test apiserver",
    sources: &["tests/e2e/tests/apiserver"],
    prerequisites: &[Faketime],
    tools: &[
        Tool::Kubernetes,
        Tool::Helm4,
        Tool::OldestHelm,
        Tool::Etcd,
        Tool::Promtool,
        Tool::DebianPlugins,
    ],
    build: |_| Ok(()),
};

pub const EGRESS: Tier = Tier {
    name: "egress",
    selection: "--test egress",
    sources: &["tests/e2e/tests/egress"],
    prerequisites: &[
        Root,
        BridgeNetfilter,
        Faketime,
        BIRD,
        FRR,
        IP,
        IPTABLES,
        NFT,
    ],
    tools: &[Tool::Kubernetes, Tool::Etcd],
    build: |_| Ok(()),
};

/// It is apart from [`EGRESS`], so that the main run need not build kube-router.
pub const ADDONS: Tier = Tier {
    name: "addons",
    selection: "--test addons",
    sources: &["tests/e2e/tests/addons"],
    prerequisites: &[
        Root,
        BridgeNetfilter,
        IP,
        IPSET,
        IPTABLES,
        JQ,
        NFT,
        PKILL,
        READELF,
        REDIS,
        RUNC,
    ],
    tools: &[
        Tool::Kubernetes,
        Tool::Etcd,
        Tool::Containerd,
        Tool::DebianPlugins,
        Tool::KubeRouter,
    ],
    build: image::build_test_image,
};

/// Each has a tier of its own, so that a run builds only the CNI that it tests.
#[derive(Clone, Copy, ValueEnum)]
pub enum Cni {
    Flannel,
    Calico,
    Cilium,
}

impl Cni {
    pub fn tier(self) -> &'static Tier {
        match self {
            Cni::Flannel => &FLANNEL,
            Cni::Calico => &CALICO,
            Cni::Cilium => &CILIUM,
        }
    }
}

const FLANNEL: Tier = Tier {
    name: "cni flannel",
    selection: "--test cni",
    sources: &["tests/e2e/tests/cni", "tests/e2e/cluster/cni"],
    prerequisites: CLUSTER_PREREQUISITES,
    tools: &[
        Tool::Kubernetes,
        Tool::Etcd,
        Tool::Containerd,
        Tool::DebianPlugins,
        Tool::Flannel,
    ],
    build: |sh| prepare_cni(sh, "flannel"),
};

const CALICO: Tier = Tier {
    name: "cni calico",
    prerequisites: &[
        Root,
        BridgeNetfilter,
        IP,
        IPTABLES,
        JQ,
        NFT,
        PKILL,
        READELF,
        RUNC,
        CONNTRACK,
        IPSET,
    ],
    tools: &[
        Tool::Kubernetes,
        Tool::Etcd,
        Tool::Containerd,
        Tool::DebianPlugins,
        Tool::Calico,
    ],
    build: |sh| prepare_cni(sh, "calico"),
    ..FLANNEL
};

const CILIUM: Tier = Tier {
    name: "cni cilium",
    prerequisites: &[
        Root,
        BridgeNetfilter,
        IP,
        IPTABLES,
        JQ,
        NFT,
        PKILL,
        READELF,
        RUNC,
        CLANG,
        Ebpf,
    ],
    tools: &[
        Tool::Kubernetes,
        Tool::Etcd,
        Tool::Containerd,
        Tool::DebianPlugins,
        Tool::Cilium,
    ],
    build: |sh| prepare_cni(sh, "cilium"),
    ..FLANNEL
};

fn prepare_cni(sh: &Shell, name: &str) -> Result<()> {
    sh.set_var("HOLDFAST_CNI", name);
    image::build_test_image(sh)
}

pub const KERNEL: Tier = Tier {
    name: "kernel",
    selection: "--test kernel",
    sources: &["tests/e2e/tests/kernel", "tests/e2e/vm"],
    prerequisites: &[Root, BridgeNetfilter, IP, NFT, PKILL, QEMU, RUNC, XZ],
    tools: &[
        Tool::Kubernetes,
        Tool::Etcd,
        Tool::Containerd,
        Tool::DebianPlugins,
    ],
    build: |sh| {
        let package = sh
            .var("HOLDFAST_KERNEL_PACKAGE")
            .unwrap_or_else(|_| LINUX_6_1.to_owned());
        let directory = tools::cache_dir()?.join(&package);
        sh.set_var("HOLDFAST_KERNEL", &directory);
        Ok(cmd!(sh, "tests/e2e/vm/unpack {package} {directory}").run()?)
    },
};

pub const KUBELET: Tier = Tier {
    name: "kubelet",
    selection: "--test kubelet",
    sources: &["tests/e2e/tests/kubelet"],
    prerequisites: &[
        Root,
        BridgeNetfilter,
        ARPING,
        BIRD,
        IP,
        IPTABLES,
        JQ,
        NFT,
        PKILL,
        READELF,
        RUNC,
        TCPDUMP,
    ],
    tools: &[
        Tool::Kubernetes,
        Tool::Helm4,
        Tool::Etcd,
        Tool::Containerd,
        Tool::DebianPlugins,
        Tool::Rclone,
    ],
    build: image::build_test_image,
};

/// Tests the release artifacts.
pub const REGISTRY: Tier = Tier {
    name: "registry",
    selection: "--test registry",
    sources: &["tests/e2e/tests/registry.rs"],
    prerequisites: &[
        Root,
        BridgeNetfilter,
        BUILDAH,
        IP,
        IPTABLES,
        NFT,
        READELF,
        RUNC,
    ],
    tools: &[
        Tool::Kubernetes,
        Tool::Etcd,
        Tool::Containerd,
        Tool::Registry,
    ],
    build: |sh| {
        let artifacts = dist::artifacts_dir();
        ensure!(
            artifacts.exists(),
            "{} is missing: run `cargo xtask dist` first",
            artifacts.display()
        );
        sh.set_var("HOLDFAST_ARTIFACTS", artifacts);
        // Only here does `deploy/image` build the plugins itself.
        build::build_image(sh, sh.var("HOLDFAST_TEST_BINARY")?.as_ref())
    },
};

pub const UPGRADE: Tier = Tier {
    name: "upgrade",
    selection: "--test upgrade --test upgrade_agents --test upgrade_chart",
    sources: &[
        "tests/e2e/tests/upgrade",
        "tests/e2e/tests/upgrade_agents.rs",
        "tests/e2e/tests/upgrade_chart.rs",
    ],
    prerequisites: CLUSTER_PREREQUISITES,
    tools: &[
        Tool::Kubernetes,
        Tool::Helm4,
        Tool::Etcd,
        Tool::Containerd,
        Tool::DebianPlugins,
        Tool::LastRelease,
    ],
    build: |sh| build::build_next_release(sh).and_then(|()| image::build_test_image(sh)),
};

pub const SIMULATION: Tier = Tier {
    name: "simulation",
    selection: "--test simulation --test gateway --test ledger \
                --features scenarios --profile simulation",
    sources: &["tests/simulation", "statemachine/tests"],
    prerequisites: &[],
    tools: &[],
    build: |sh| {
        sh.set_var("HOLDFAST_FULL_SIZE", "1");
        for (name, default) in [
            ("HOLDFAST_SCHEDULES", SEEDS),
            ("HOLDFAST_HISTORIES", 1000),
            ("PROPTEST_CASES", 256),
        ] {
            sh.set_var(name, sh.var(name).unwrap_or_else(|_| default.to_string()));
        }
        Ok(())
    },
};

/// The benchmark of many agents, as a smoke test.
pub const FLEET: Tier = Tier {
    name: "fleet",
    selection: "--bench fleet",
    sources: &["benches"],
    prerequisites: &[],
    tools: &[],
    build: |_| Ok(()),
};

/// All tiers, in the order of the full run.
pub const ALL: [&Tier; 13] = [
    &SIMULATION,
    &FLEET,
    &FAULTS,
    &APISERVER,
    &EGRESS,
    &ADDONS,
    &KUBELET,
    &FLANNEL,
    &CALICO,
    &CILIUM,
    &UPGRADE,
    &KERNEL,
    &REGISTRY,
];
/// The tiers that `cargo xtask soak` runs.
pub const SOAKED: [&Tier; 7] = [
    &SIMULATION,
    &FAULTS,
    &APISERVER,
    &EGRESS,
    &KERNEL,
    &KUBELET,
    &UPGRADE,
];

impl Tier {
    /// Checks the prerequisites, installs the tools, and builds everything.
    pub fn prepare(&self, sh: &Shell) -> Result<()> {
        prerequisites::check(self.prerequisites)?;
        // CI may have installed it only a moment ago.
        if let Some(library) = prerequisites::find_libfaketime() {
            sh.set_var("HOLDFAST_FAKETIME", library);
        }

        tools::install(sh, self.tools)?;
        build::build_binaries(sh)?;
        (self.build)(sh)?;
        Ok(self.cargo_test(sh).arg("--no-run").run()?)
    }

    /// Prepares the tier, and runs its tests with these arguments. It fails if they select no test.
    pub fn run(&self, sh: &Shell, args: &[String]) -> Result<()> {
        self.prepare(sh)?;
        self.require_match(sh, args)?;
        self.test(sh, args)
    }

    /// Runs the tests of a prepared tier.
    pub fn test(&self, sh: &Shell, args: &[String]) -> Result<()> {
        Ok(self.cargo_test(sh).arg("--").args(args).run()?)
    }

    /// Whether the arguments select a test of a prepared tier. A test binary succeeds if they
    /// select none.
    pub fn has_match(&self, sh: &Shell, args: &[String]) -> Result<bool> {
        Ok(!self.list_tests(sh, args)?.is_empty())
    }

    /// The names of a prepared tier's tests that the arguments select.
    pub fn list_tests(&self, sh: &Shell, args: &[String]) -> Result<Vec<String>> {
        let args = args.iter().filter(|arg| *arg != "--list");
        let list = self
            .cargo_test(sh)
            .args(["--", "--list"])
            .args(args)
            .read()?;
        Ok(list
            .lines()
            .filter_map(|line| line.strip_suffix(": test"))
            .map(str::to_owned)
            .collect())
    }

    /// Fails unless the arguments select a test of a prepared tier.
    pub fn require_match(&self, sh: &Shell, args: &[String]) -> Result<()> {
        let name = self.name;
        let filter = args.join(" ");
        ensure!(
            self.has_match(sh, args)?,
            "no test matches `{filter}`: `cargo xtask {name} --list` lists the tests"
        );
        Ok(())
    }

    /// The command that runs the tests of a prepared tier.
    pub fn cargo_test<'a>(&self, sh: &'a Shell) -> Cmd<'a> {
        let selection = self.selection.split(' ');
        cmd!(
            sh,
            "cargo test --workspace --locked --no-fail-fast {selection...}"
        )
    }
}
