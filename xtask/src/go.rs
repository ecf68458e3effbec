//! Builds Go programs from their modules.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use xshell::{Cmd, Shell, cmd};

use crate::prerequisites::which;

fn require_go() -> Result<()> {
    ensure!(
        which("go").is_some(),
        "go is missing: install Go 1.27 (https://go.dev/dl)"
    );
    Ok(())
}

/// Returns the directory of its source, which is read-only.
pub fn download_module(sh: &Shell, module: &str) -> Result<PathBuf> {
    require_go()?;
    cmd!(sh, "go mod download {module}").run()?;
    Ok(Path::new(&cmd!(sh, "go env GOMODCACHE").read()?).join(module))
}

pub fn build(sh: &Shell, module: &Path, packages: &[&str], out: &Path) -> Result<()> {
    Ok(configure_build(sh, module, out)?.args(packages).run()?)
}

/// The command without its packages. Flags that are added to it override its own.
pub fn configure_build<'a>(sh: &'a Shell, module: &Path, out: &Path) -> Result<Cmd<'a>> {
    require_go()?;
    let module = sh.current_dir().join(module);

    // Debug information and the compiler's frequent garbage collection would only cost time.
    let environment = [
        ("CGO_ENABLED", "0"),
        (
            "GOFLAGS",
            "-buildvcs=false -trimpath -gcflags=all=-dwarf=false",
        ),
        ("GOGC", "400"),
    ];
    let build = cmd!(
        sh,
        "go build -C {module} -ldflags '-s -w' -tags no_btrfs,no_devmapper,no_zfs -o {out}"
    );
    Ok(build.envs(environment))
}
