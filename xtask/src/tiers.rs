//! The test tiers beyond `cargo test --workspace`, and what each needs.

use std::path::Path;

use anyhow::{Result, ensure};
use xshell::{Cmd, Shell, cmd};

use crate::build;
use crate::prerequisites::Prerequisite::{self, BridgeNetfilter, Faketime, Root};
use crate::prerequisites::{self, BIRD, BUILDAH, FRR, IP, IPTABLES, JQ, MKFS, NFT, PKILL, QEMU, READELF, RUNC, XZ};
use crate::tools::{self, Tool};

/// Test targets with the same prerequisites.
pub struct Tier {
    pub name: &'static str,
    /// The arguments by which `cargo test` selects its tests.
    selection: &'static str,
    pub prerequisites: &'static [Prerequisite],
    pub tools: &'static [Tool],
    /// Builds what the tests run besides the usual binaries.
    build: fn(&Shell) -> Result<()>,
}

pub const FAULTS: Tier = Tier {
    name: "faults",
    selection: "--test faults",
    prerequisites: &[Root, Faketime, MKFS],
    tools: &[Tool::Rclone],
    build: |_| Ok(()),
};

pub const APISERVER: Tier = Tier {
    name: "apiserver",
    selection: "--test apiserver",
    prerequisites: &[Faketime],
    tools: &[Tool::Kubernetes, Tool::Helm4, Tool::OldestHelm, Tool::Etcd, Tool::Promtool, Tool::DebianPlugins],
    build: |_| Ok(()),
};

pub const EGRESS: Tier = Tier {
    name: "egress",
    selection: "--test egress",
    prerequisites: &[Root, BridgeNetfilter, Faketime, BIRD, FRR, IP, IPTABLES, NFT],
    tools: &[Tool::Kubernetes, Tool::Etcd],
    build: |_| Ok(()),
};

pub const KERNEL: Tier = Tier {
    name: "kernel",
    selection: "--test kernel",
    prerequisites: &[Root, BridgeNetfilter, IP, NFT, PKILL, QEMU, XZ],
    tools: &[Tool::Kubernetes, Tool::Etcd],
    build: |sh| {
        let package = if sh.var_os("HOLDFAST_SOAK").is_some() { "linux-image-6.12-amd64" } else { "linux-image-amd64" };
        let directory = tools::cache_dir()?.join(package);
        sh.set_var("HOLDFAST_KERNEL", &directory);
        Ok(cmd!(sh, "tests/e2e/vm/unpack {package} {directory}").run()?)
    },
};

pub const KUBELET: Tier = Tier {
    name: "kubelet",
    selection: "--test kubelet",
    prerequisites: &[Root, BridgeNetfilter, IP, IPTABLES, JQ, NFT, PKILL, READELF, RUNC],
    tools: &[Tool::Kubernetes, Tool::Helm4, Tool::Etcd, Tool::Containerd, Tool::DebianPlugins, Tool::Rclone],
    build: |sh| build::build_image(sh, Path::new(&sh.var("HOLDFAST_TEST_BINARY")?)),
};

/// Tests the release artifacts. They are slow to build, so this tier is not in [`ALL`] or `ci`.
pub const REGISTRY: Tier = Tier {
    name: "registry",
    selection: "--test registry",
    prerequisites: &[Root, BridgeNetfilter, BUILDAH, IP, IPTABLES, NFT, READELF, RUNC],
    tools: &[Tool::Kubernetes, Tool::Etcd, Tool::Containerd, Tool::Registry],
    ..KUBELET
};

pub const UPGRADE: Tier = Tier {
    name: "upgrade",
    selection: "--test upgrade --test upgrade_agents --test upgrade_chart",
    prerequisites: KUBELET.prerequisites,
    tools: &[Tool::Kubernetes, Tool::Helm4, Tool::Etcd, Tool::Containerd, Tool::DebianPlugins, Tool::Released],
    build: |sh| build::build_next_release(sh).and_then(|()| (KUBELET.build)(sh)),
};

/// The upgrade tier as `ci` runs it. It leaves out the tests with the releases, whose builds take minutes.
pub const UPGRADE_TO_NEXT: Tier =
    Tier { selection: "--test upgrade", prerequisites: &[], tools: &[], build: build::build_next_release, ..UPGRADE };

pub const SIMULATION: Tier = Tier {
    name: "simulation",
    selection: "--test simulation --test gateway --test ledger --features scenarios",
    prerequisites: &[],
    tools: &[],
    build: |_| Ok(()),
};

/// The simulation tier as `ci` runs it. The first tier has run the gateway's simulation and the ledger's model.
pub const RAFT_SIMULATION: Tier = Tier { selection: "--test simulation --features scenarios", ..SIMULATION };

pub const ALL: [Tier; 7] = [SIMULATION, FAULTS, APISERVER, EGRESS, KERNEL, KUBELET, UPGRADE];

impl Tier {
    /// Checks the prerequisites, installs the tools, and builds everything.
    pub fn prepare(&self, sh: &Shell) -> Result<()> {
        prerequisites::check(self.prerequisites)?;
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

    /// Whether the arguments select a test of a prepared tier. A test binary succeeds if they select none.
    pub fn has_match(&self, sh: &Shell, args: &[String]) -> Result<bool> {
        let args = args.iter().filter(|arg| *arg != "--list");
        let list = self.cargo_test(sh).args(["--", "--list"]).args(args).read()?;
        Ok(list.lines().any(|line| line.ends_with(": test")))
    }

    /// Fails unless the arguments select a test of a prepared tier.
    pub fn require_match(&self, sh: &Shell, args: &[String]) -> Result<()> {
        let (name, filter) = (self.name, args.join(" "));
        ensure!(self.has_match(sh, args)?, "no test matches `{filter}`: `cargo xtask {name} --list` lists the tests");
        Ok(())
    }

    /// The command that runs the tests of a prepared tier.
    pub fn cargo_test<'a>(&self, sh: &'a Shell) -> Cmd<'a> {
        let selection = self.selection.split(' ');
        cmd!(sh, "cargo test --workspace --locked --no-fail-fast {selection...}")
    }
}
