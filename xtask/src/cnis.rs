//! Builds the CNIs of `cargo xtask cni` from their Go modules. Each gets a directory with its
//! programs, and with the files that its image or its install would have.

use std::fs;
use std::path::Path;

use anyhow::Result;
use xshell::{Shell, cmd};

use crate::go;

pub const FLANNEL: &str = "github.com/flannel-io/flannel@v0.28.11";
pub const CILIUM: &str = "github.com/cilium/cilium@v1.20.5";
/// Calico's tags are no module versions. This is its release branch at 3.28.5.
pub const CALICO: &str =
    "github.com/projectcalico/calico@v1.11.0-cni-plugin.0.20250813170300-a0db560f0520";
/// Calico replaces this module by one of its directories, which its own module lacks.
const CALICO_API: &str = "github.com/projectcalico/api";
const CALICO_API_VERSION: &str = "v0.0.0-20240708202104-e3f70b269c2c";

/// These programs are large, and no packet passes through them.
const UNOPTIMISED: &str = "-gcflags=all=-N -l -dwarf=false";

/// `work` is an empty directory.
pub fn build_flannel(sh: &Shell, work: &Path, out: &Path) -> Result<()> {
    let module = work.join("flannel");
    copy_writable(sh, &go::download_module(sh, FLANNEL)?, &module)?;
    recreate_dir(sh, out)?;

    // The tests use VXLAN. These backends would need a cloud's SDK, and a C compiler.
    let main = module.join("main.go");
    cmd!(
        sh,
        "sed -i -e /backend.tencentvpc/d -e /backend.udp/d {main}"
    )
    .run()?;

    let build = go::configure_build(sh, &module, out)?;
    Ok(build.args([UNOPTIMISED, "."]).run()?)
}

pub fn build_cilium(sh: &Shell, out: &Path) -> Result<()> {
    let module = go::download_module(sh, CILIUM)?;
    recreate_dir(sh, out)?;

    let (path, version) = CILIUM.split_once("@v").expect("it is pinned");
    let stamp = format!("-ldflags=-s -w -X {path}/pkg/version.ciliumVersion={version}");
    go::configure_build(sh, &module, out)?
        .args([UNOPTIMISED, &stamp, "-mod=readonly"])
        .args(["./daemon", "./plugins/cilium-cni"])
        .run()?;
    fs::rename(out.join("daemon"), out.join("cilium-agent"))?;

    for (from, to) in [
        ("bpf", "bpf"),
        ("install/kubernetes/cilium", "chart"),
        ("pkg/k8s/apis/cilium.io/client/crds", "crds"),
    ] {
        copy_writable(sh, &module.join(from), &out.join(to))?;
    }
    Ok(())
}

/// `work` is an empty directory.
pub fn build_calico(sh: &Shell, work: &Path, out: &Path) -> Result<()> {
    let module = go::download_module(sh, CALICO)?;
    recreate_dir(sh, out)?;

    for file in ["go.mod", "go.sum"] {
        copy_writable(sh, &module.join(file), &work.join(file))?;
    }
    let go_mod = work.join("go.mod");
    let replacement = format!("{CALICO_API}={CALICO_API}@{CALICO_API_VERSION}");
    cmd!(sh, "go mod edit -replace {replacement} {go_mod}").run()?;

    go::configure_build(sh, &module, out)?
        .args([UNOPTIMISED, "-mod=mod", "-modfile"])
        .arg(go_mod)
        .args(["./node/cmd/calico-node", "./cni-plugin/cmd/calico"])
        .run()?;
    let manifest = "calico-vxlan.yaml";
    copy_writable(
        sh,
        &module.join("manifests").join(manifest),
        &out.join(manifest),
    )
}

fn recreate_dir(sh: &Shell, directory: &Path) -> Result<()> {
    sh.remove_path(directory)?;
    sh.create_dir(directory)?;
    Ok(())
}

fn copy_writable(sh: &Shell, from: &Path, to: &Path) -> Result<()> {
    Ok(cmd!(sh, "cp --recursive --no-preserve=mode {from} {to}").run()?)
}
