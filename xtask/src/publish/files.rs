//! The files of a release, from the artifacts of each architecture.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use xshell::{Shell, cmd};

use crate::dist;
use crate::version::VERSION;

const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];

pub struct Files {
    pub images: Vec<PathBuf>,
    pub chart: PathBuf,
    /// Also the binaries and the checksums.
    pub all: Vec<PathBuf>,
}

impl Files {
    /// Checks each `dist-ARCHITECTURE` in a directory, and copies its files to `release` there.
    pub fn merge(sh: &Shell, directory: &Path) -> Result<Files> {
        let out = sh.create_dir(directory.join("release"))?;

        let mut images = Vec::new();
        for architecture in ARCHITECTURES {
            let _built = sh.push_dir(directory.join(format!("dist-{architecture}")));
            cmd!(sh, "sha256sum --check --strict SHA256SUMS")
                .run()
                .with_context(|| format!("the files for {architecture} are missing or damaged"))?;

            let platform = format!("holdfast-{VERSION}-linux-{architecture}");
            let image = format!("{platform}.oci.tar");
            sh.copy_file(format!("{platform}.tar.gz"), &out)?;
            sh.copy_file(&image, &out)?;
            images.push(out.join(image));
        }

        // Each architecture has the chart. That of amd64 was tested.
        let chart = format!("holdfast-{VERSION}.tgz");
        sh.copy_file(directory.join("dist-amd64").join(&chart), &out)?;

        sh.remove_path(out.join("SHA256SUMS"))?;
        dist::write_checksums(sh, &out)?;
        Ok(Files {
            images,
            chart: out.join(chart),
            all: sh.read_dir(&out)?,
        })
    }
}
