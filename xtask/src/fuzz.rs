//! `cargo xtask fuzz`: runs the targets in `tests/fuzz/` with cargo-fuzz.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use clap::Args;
use xshell::{Shell, cmd};

use crate::prerequisites::which;
use crate::tools::{self, Tool};

/// Each target, and the git pathspecs of the files that seed its corpus.
const TARGETS: [(&str, &[&str]); 7] = [
    (
        "manifests",
        &["deploy/examples/*.yaml", "k8s-bridge/*/testdata/*.yaml"],
    ),
    ("annotations", &["tests/fuzz/seeds/annotations.txt"]),
    ("selectors", &["tests/fuzz/seeds/selectors.txt"]),
    ("codec", &["statemachine/tests/golden/*.hex"]),
    ("snapshots", &["tests/compat/releases/*/stored.tar.gz"]),
    ("cni", &["*.conflist", "tests/fuzz/seeds/cni.txt"]),
    ("netlink", &["tests/fuzz/seeds/netlink.hex"]),
];

#[derive(Args)]
pub struct Fuzz {
    /// Only this target [default: all]
    #[arg(value_parser = TARGETS.map(|(name, _)| name))]
    target: Option<String>,
    /// How long to run each target
    #[arg(long, default_value_t = 180, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
}

impl Fuzz {
    pub fn run(self, sh: &Shell) -> Result<()> {
        ensure!(
            which("c++").is_some(),
            "c++ is missing: install a C++ compiler to build libFuzzer"
        );
        tools::install(sh, &[Tool::CargoFuzz])?;
        let cargo_fuzz = tools::cache_dir()?.join("cargo-fuzz");
        // A run takes minutes, and a fully optimised build would take longer.
        let _profile = sh.push_env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "1");
        let features = "fuzz-targets,libfuzzer-sys/link_libfuzzer";
        // Sanitizers need a nightly compiler, and our own code is safe Rust.
        let build = [
            "--fuzz-dir",
            "tests/fuzz",
            "--sanitizer",
            "none",
            "--codegen-units",
            "16",
            "--features",
            features,
        ];
        let time = format!("-max_total_time={}", self.seconds);
        let mut failed = Vec::new();
        for (name, seeds) in TARGETS
            .into_iter()
            .filter(|(name, _)| self.target.as_ref().is_none_or(|it| it == name))
        {
            seed_corpus(sh, name, seeds)?;
            cmd!(sh, "{cargo_fuzz} build {build...} {name}").run()?;
            let run = cmd!(
                sh,
                "{cargo_fuzz} run {build...} {name} -- {time} -timeout=60 -print_final_stats=1"
            );
            failed.extend(run.run().is_err().then_some(name));
        }
        ensure!(
            failed.is_empty(),
            "{} failed: the inputs are in tests/fuzz/artifacts",
            failed.join(", ")
        );
        Ok(())
    }
}

fn seed_corpus(sh: &Shell, target: &str, pathspecs: &[&str]) -> Result<()> {
    let files = cmd!(sh, "git ls-files -- {pathspecs...}").read()?;
    let inputs = files
        .lines()
        .map(|file| read_seed_inputs(sh, file))
        .collect::<Result<Vec<_>>>()?
        .concat();
    ensure!(!inputs.is_empty(), "no file seeds the target {target}");
    let corpus = Path::new("tests/fuzz/corpus").join(target);
    Ok(inputs
        .iter()
        .enumerate()
        .try_for_each(|(at, input)| sh.write_file(corpus.join(format!("seed-{at}")), input))?)
}

/// The inputs in a file: its lines, its named lines of hexadecimal bytes, a release's backup, or
/// else all of it.
fn read_seed_inputs(sh: &Shell, file: &str) -> Result<Vec<Vec<u8>>> {
    let bytes = |line: &str| {
        let (_, hex) = line.split_once(' ')?;
        (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok())
            .collect::<Option<Vec<_>>>()
    };
    Ok(
        match Path::new(file).extension().and_then(|it| it.to_str()) {
            Some("txt") => sh.read_file(file)?.lines().map(Vec::from).collect(),
            Some("hex") => sh
                .read_file(file)?
                .lines()
                .map(bytes)
                .collect::<Option<_>>()
                .context(file.to_owned())?,
            Some("gz") => vec![
                cmd!(
                    sh,
                    "tar --extract --to-stdout --file {file} backup.snapshot"
                )
                .output()?
                .stdout,
            ],
            _ => vec![sh.read_binary_file(file)?],
        },
    )
}
