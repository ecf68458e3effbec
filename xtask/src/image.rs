//! `cargo xtask image`: packs Holdfast into an image archive.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use xshell::{Shell, cmd};

use crate::{build, dist};

#[derive(Args)]
pub struct Image {
    /// The archive to write [default: holdfast.tar in cargo's target directory]
    archive: Option<PathBuf>,
    /// The image's NAME:TAG [default: the one in deploy/]
    name: Option<String>,
    /// Pack the binary that `cargo run` has built. It is not optimised, so use it in a test cluster
    #[arg(long)]
    debug: bool,
}

impl Image {
    pub fn run(self, sh: &Shell) -> Result<()> {
        check_prerequisites(sh)?;

        let archive = self
            .archive
            .unwrap_or_else(|| build::target_dir().join("holdfast.tar"));
        let archive = std::path::absolute(archive)?;

        let directory = if self.debug {
            // This selects what `cargo run` does, so it compiles only what has changed since.
            cmd!(sh, "cargo build --locked").run()?;
            let plugins = build::build_static_plugins(sh, &build::target_dir())?;
            sh.set_var("HOLDFAST_PLUGINS", plugins);
            build::profile_dir("debug")
        } else {
            dist::build_static(sh)?
        };

        Ok(cmd!(sh, "deploy/image {directory}/holdfast {archive}")
            .args(self.name)
            .run()?)
    }
}

/// Fails with the packages to install. The build would find that out only after many minutes.
fn check_prerequisites(sh: &Shell) -> Result<()> {
    let checked = cmd!(sh, "deploy/image --check").ignore_status().output()?;
    ensure!(
        checked.status.success(),
        "{}",
        String::from_utf8_lossy(&checked.stderr).trim_end()
    );
    Ok(())
}

/// Builds the image of the binary under test, as `holdfast.tar` beside it.
pub fn build_test_image(sh: &Shell) -> Result<()> {
    let binary = PathBuf::from(sh.var("HOLDFAST_TEST_BINARY")?);
    if !binary.starts_with(build::profile_dir("debug")) {
        return build::build_image(sh, &binary);
    }

    // The tests install what the README's `cargo xtask image --debug` packs.
    let image = Image {
        archive: Some(binary.with_file_name("holdfast.tar")),
        name: None,
        debug: true,
    };
    image.run(&sh.clone())
}

#[cfg(test)]
mod tests;
