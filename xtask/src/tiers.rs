//! The test tiers beyond `cargo test --workspace`, and what each needs.

use anyhow::Result;
use xshell::{Cmd, Shell, cmd};

use crate::build;
use crate::prerequisites::Prerequisite::{self, Faketime, Root};
use crate::prerequisites::{self, BUILDAH, IP, MKFS, NFT, PKILL, RUNC};
use crate::tools::{self, Tool};

/// Test targets that need the same things.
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
    tools: &[Tool::Kubernetes, Tool::Etcd, Tool::Promtool],
    build: |_| Ok(()),
};

pub const EGRESS: Tier = Tier {
    name: "egress",
    selection: "--test egress",
    prerequisites: &[Root, Faketime, IP, NFT],
    tools: &[Tool::Kubernetes, Tool::Etcd],
    build: |_| Ok(()),
};

pub const KUBELET: Tier = Tier {
    name: "kubelet",
    selection: "--test kubelet",
    prerequisites: &[Root, BUILDAH, IP, NFT, PKILL, RUNC],
    tools: &[Tool::Kubernetes, Tool::Etcd, Tool::Containerd],
    build: |sh| build::image(sh, &build::directory(sh, "debug").join("holdfast")),
};

pub const UPGRADE: Tier = Tier {
    name: "upgrade",
    selection: "--test upgrade --test upgrade_agents",
    prerequisites: &[Root, IP, NFT],
    tools: &[Tool::Kubernetes, Tool::Etcd, Tool::Containerd, Tool::Released],
    build: build::next,
};

/// What `ci` runs of the upgrade tier. It leaves out the tests with the last release, whose build takes minutes.
pub const UPGRADE_TO_NEXT: Tier = Tier { selection: "--test upgrade", prerequisites: &[], tools: &[], ..UPGRADE };

pub const SIMULATION: Tier = Tier {
    name: "simulation",
    selection: "--test simulation --test ledger --features scenarios",
    prerequisites: &[],
    tools: &[],
    build: |_| Ok(()),
};

pub const ALL: [Tier; 6] = [SIMULATION, FAULTS, APISERVER, EGRESS, KUBELET, UPGRADE];

impl Tier {
    /// Checks the prerequisites, installs the tools, and builds everything.
    pub fn prepare(&self, sh: &Shell) -> Result<()> {
        prerequisites::check(self.prerequisites)?;
        tools::install(sh, self.tools)?;
        build::binaries(sh)?;
        (self.build)(sh)?;
        Ok(self.cargo_test(sh).arg("--no-run").run()?)
    }

    /// Prepares the tier, and runs its tests with these arguments.
    pub fn run(&self, sh: &Shell, args: &[String]) -> Result<()> {
        self.prepare(sh)?;
        Ok(self.cargo_test(sh).arg("--").args(args).run()?)
    }

    /// The command that runs the tests of a prepared tier.
    pub fn cargo_test<'a>(&self, sh: &'a Shell) -> Cmd<'a> {
        let selection = self.selection.split(' ');
        cmd!(sh, "cargo test --workspace --locked --no-fail-fast {selection...}")
    }
}
