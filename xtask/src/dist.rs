//! `cargo xtask dist`: builds the release artifacts.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use xshell::{Cmd, Shell, cmd};

use crate::prerequisites::{self, READELF};
use crate::tools::{self, Tool};
use crate::version::VERSION;
use crate::{build, image_name};

const BINARIES: [&str; 3] = ["holdfast", "holdfast-ipam", "holdfast-announce"];
/// The full name, because CRI-O may refuse a short one.
const REPOSITORY: &str = "docker.io/library/holdfast";

#[derive(Args)]
pub struct Dist {
    /// The image that the packaged chart installs, as REPOSITORY without a tag
    #[arg(long, value_name = "REPOSITORY", default_value = REPOSITORY)]
    repository: String,
    /// Package the static binaries in this directory instead of building them
    #[arg(long, value_name = "DIR")]
    binaries: Option<PathBuf>,
}

impl Default for Dist {
    fn default() -> Dist {
        Dist::for_repository(REPOSITORY.to_owned())
    }
}

/// The output directory.
pub fn artifacts_dir() -> PathBuf {
    build::target_dir().join("artifacts")
}

impl Dist {
    pub fn for_repository(repository: String) -> Dist {
        Dist {
            repository,
            binaries: None,
        }
    }

    pub fn run(self, sh: &Shell) -> Result<()> {
        let Dist {
            repository,
            binaries,
        } = self;
        ensure!(
            image_name::is_repository(&repository),
            "--repository: {repository:?} is invalid: expected [HOST[:PORT]/]PATH with PATH in lower \
             case, and without a tag or a digest"
        );

        prerequisites::check(&[READELF])?;
        tools::install(sh, &[Tool::Packaging])?;
        let tools = tools::cache_dir()?.join("packaging");
        let work = build::target_dir().join("artifacts.new");
        sh.remove_path(artifacts_dir())?;
        sh.remove_path(&work)?;
        let out = sh.create_dir(work.join("out"))?;

        // The chart takes a second, so package it first and fail before the long build.
        package_chart(sh, &tools.join("helm"), &repository, &work, &out)?;
        let built = binaries.map_or_else(|| build_static(sh), |it| Ok(std::path::absolute(it)?))?;
        // `deploy/image` refuses plugins of another architecture.
        let platform = format!(
            "holdfast-{VERSION}-linux-{}",
            read_architecture(sh, &built.join("holdfast"))?
        );
        let staged = sh.create_dir(work.join(&platform))?;
        for name in BINARIES {
            require_static(sh, &built.join(name))?;
            sh.copy_file(built.join(name), &staged)?;
        }
        sh.copy_file("LICENSE", &staged)?;
        let tarball = out.join(format!("{platform}.tar.gz"));
        cmd!(
            sh,
            "tar --create --gzip --sort=name --owner=0 --group=0 --file {tarball} --directory {work} {platform}"
        )
        .run()?;

        let binary = staged.join("holdfast");
        let image = out.join(format!("{platform}.oci.tar"));
        // The build host's CA bundle may include a proxy's or a company's CA.
        cmd!(
            sh,
            "deploy/image {binary} {image} {repository}:{VERSION} oci"
        )
        .env("SSL_CERT_FILE", tools.join("cacert.pem"))
        .run()?;

        write_checksums(sh, &out)?;
        std::fs::rename(&out, artifacts_dir())?;
        sh.remove_path(&work)?;
        for file in sh.read_dir(artifacts_dir())? {
            println!("{:>10} bytes  {}", file.metadata()?.len(), file.display());
        }
        Ok(())
    }
}

/// A binary's architecture, as OCI images name it.
fn read_architecture(sh: &Shell, binary: &Path) -> Result<&'static str> {
    let header = cmd!(sh, "readelf --file-header {binary}")
        .env("LC_ALL", "C")
        .read()?;
    match header
        .lines()
        .find_map(|line| line.trim().strip_prefix("Machine:"))
        .map(str::trim)
    {
        Some("Advanced Micro Devices X86-64") => Ok("amd64"),
        Some("AArch64") => Ok("arm64"),
        _ => bail!("{} is not a binary for amd64 or arm64", binary.display()),
    }
}

/// Builds the stripped, statically linked binaries, and returns their directory.
pub fn build_static(sh: &Shell) -> Result<PathBuf> {
    let packages =
        ["holdfast", "holdfast-cni", "holdfast-announce"].map(|name| format!("--package={name}"));
    configure_cargo(sh, "build")?.args(packages).run()?;

    Ok(build::target_dir()
        .join(build::read_host_tuple(sh)?)
        .join("dist"))
}

/// Returns a cargo subcommand with the profile and the flags of the released binaries.
pub fn configure_cargo<'a>(sh: &'a Shell, subcommand: &str) -> Result<Cmd<'a>> {
    // With `--target`, the flags do not apply to build scripts and procedural macros, which cannot
    // be static.
    let host = build::read_host_tuple(sh)?;
    let cargo = cmd!(
        sh,
        "cargo {subcommand} --profile dist --locked --target {host}"
    );
    Ok(cargo.env("CARGO_ENCODED_RUSTFLAGS", "-Ctarget-feature=+crt-static"))
}

fn require_static(sh: &Shell, binary: &Path) -> Result<()> {
    let dynamic = cmd!(sh, "readelf --dynamic {binary}")
        .read()
        .with_context(|| binary.display().to_string())?;
    ensure!(
        !dynamic.contains("(NEEDED)"),
        "{} needs shared libraries: a static binary is required",
        binary.display()
    );
    Ok(())
}

/// Packages a copy of the chart whose default image is that of the release.
fn package_chart(sh: &Shell, helm: &Path, repository: &str, work: &Path, out: &Path) -> Result<()> {
    let chart = work.join("chart");
    cmd!(sh, "cp --recursive deploy/chart {chart}").run()?;

    let values = sh.read_file(chart.join("values.yaml"))?;
    let line = format!("\nimage: {REPOSITORY}:{VERSION}\n");
    ensure!(
        values.contains(&line),
        "deploy/chart/values.yaml: image is not {REPOSITORY}:{VERSION}, as Cargo.toml requires"
    );
    sh.write_file(
        chart.join("values.yaml"),
        values.replace(&line, &format!("\nimage: {repository}:{VERSION}\n")),
    )?;

    // The chart reads this instead if a user sets `image` to a map.
    let metadata = sh.read_file(chart.join("Chart.yaml"))?;
    let annotation = format!(" defaultRepository: {REPOSITORY}\n");
    ensure!(
        metadata.contains(&annotation),
        "deploy/chart/Chart.yaml: the annotation defaultRepository is not {REPOSITORY}"
    );
    sh.write_file(
        chart.join("Chart.yaml"),
        metadata.replace(&annotation, &format!(" defaultRepository: {repository}\n")),
    )?;

    Ok(cmd!(
        sh,
        "{helm} package {chart} --version {VERSION} --app-version {VERSION} --destination {out}"
    )
    .run()?)
}

/// Writes `SHA256SUMS` for the files in a directory.
pub fn write_checksums(sh: &Shell, out: &Path) -> Result<()> {
    let _out = sh.push_dir(out);
    let files = sh.read_dir(".")?;
    let names = files.iter().filter_map(|file| file.file_name());
    let sums = cmd!(sh, "sha256sum {names...}").read()?;
    Ok(sh.write_file("SHA256SUMS", sums + "\n")?)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_artifacts_optimise_each_of_our_crates_that_cargo_install_does_not() {
        let manifest: toml::Table = crate::open_checkout()
            .unwrap()
            .read_file("Cargo.toml")
            .unwrap()
            .parse()
            .unwrap();
        let dist = &manifest["profile"]["dist"];

        let unoptimised = manifest["profile"]["release"]["package"]
            .as_table()
            .unwrap();
        for name in unoptimised
            .keys()
            .filter(|name| name.starts_with("holdfast"))
        {
            let level = dist["package"]
                .get(name)
                .map(|package| &package["opt-level"]);
            assert!(
                level.is_some_and(|level| level.as_integer() != Some(0)),
                "[profile.dist.package]: {name}"
            );
        }
    }
}
