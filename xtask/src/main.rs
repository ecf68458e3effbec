//! `cargo xtask`: every development task beyond `cargo run` and `cargo test --workspace`.

mod bench;
mod build;
mod chart;
mod ci;
mod cnis;
mod codegen;
mod dist;
mod fuzz;
mod go;
mod image;
mod image_name;
mod kind;
mod links;
mod lint;
mod prerequisites;
mod publish;
mod releases;
mod screenshot;
mod seed;
mod tiers;
mod tools;
mod version;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::{Args, CommandFactory, Parser, Subcommand};
use xshell::{Shell, cmd};

use tools::Tool;

/// How many seconds the outage of the Egress soak lasts.
const OUTAGE: &str = "600";

#[derive(Parser)]
#[command(
    bin_name = "cargo xtask",
    about = "Holdfast's development tasks. CONTRIBUTING.md describes the test tiers."
)]
struct Xtask {
    #[command(subcommand)]
    task: Option<Task>,
}

#[derive(Subcommand)]
enum Task {
    /// Test tier: kill -9, partitions, full and failing disks, wrong clocks
    Faults(TestArgs),
    /// Test tier: three replicas on a real Kubernetes API server
    Apiserver(TestArgs),
    /// Test tier: the Egress gateway on a LAN of network namespaces
    Egress(TestArgs),
    /// Test tier: floating IPs beside kube-proxy and kube-router's policy engine
    Addons(TestArgs),
    /// Test tier: Egresses and floating IPs beside a real CNI, on real kubelets
    Cni {
        /// The CNI
        name: tiers::Cni,
        #[command(flatten)]
        test: TestArgs,
    },
    /// Test tier: VLANs, bonds and missing modules, on Debian's kernel in QEMU
    Kernel(TestArgs),
    /// Test tier: real kubelets, containerd and CNI plugins
    Kubelet(TestArgs),
    /// Test tier: upgrades from the last release, also by Helm on real kubelets, and to a simulated
    /// next one
    Upgrade(TestArgs),
    /// Test tier: push the artifacts of `dist` to a registry on loopback, and install from there
    Registry(TestArgs),
    /// Test tier: the Raft simulation's scenarios and many seeds, and more cases against the
    /// ledger's model
    Simulation {
        /// How many seeds to run, from `HOLDFAST_SEED` on. The gateway runs ten times as many
        #[arg(long, default_value_t = tiers::SEEDS)]
        seeds: u32,
        #[command(flatten)]
        test: TestArgs,
    },
    /// Run the README's section "Try it in kind", and leave its cluster running
    Kind,
    /// Run the randomized tests for hours: more seeds, more faults, longer outages
    Soak {
        /// Only this tier [default: all]
        #[arg(value_parser = tiers::SOAKED.map(|tier| tier.name))]
        tier: Option<String>,
        #[command(flatten)]
        test: TestArgs,
    },
    /// Fuzz the parsers with cargo-fuzz
    Fuzz(fuzz::Fuzz),
    /// Run the lints, `cargo test --workspace` and the main system tests, or with --full all tests
    Ci(ci::Ci),
    /// Print a seed and the steps of the full run, as the matrix of a workflow
    Matrix,
    /// Run rustfmt, clippy, rustdoc, cargo-deny, shellcheck, actionlint, and check links, versions,
    /// the generated code and the chart's files
    Lint,
    /// Check the dependencies for security advisories and yanked versions. This needs the network
    Advisories,
    /// Install the pinned tools into the cache. Other tasks install what they need on demand
    Tools {
        /// Only these [default: all]
        tools: Vec<Tool>,
    },
    /// Install the system packages that the tiers need, with apt-get
    Packages,
    /// Regenerate the gRPC code, Kubernetes' schemas, the CRDs, reference pages, alerts, dashboards,
    /// the chart's files, golden rulesets and new golden bytes
    Generate,
    /// Redraw docs/images/terminal.svg from a real run of `holdfast`
    Screenshot,
    /// Record this build's data and interface, for the compatibility tests of later builds
    Record {
        /// A new directory, such as tests/compat/releases/COMMIT
        directory: PathBuf,
    },
    /// Build the release artifacts: static binaries, an OCI image, the chart and their checksums
    Dist(dist::Dist),
    /// The jobs of the release workflow
    #[command(subcommand)]
    Publish(publish::Publish),
    /// Build the image, as an archive that containerd, podman and docker can load
    Image(image::Image),
    /// Measure the binary of `dist` and print the table of docs/performance.md, or run one benchmark
    Bench(bench::Bench),
    /// Start a local three-Node cluster with Holdfast, for experiments
    Cluster,
}

#[derive(Args)]
struct TestArgs {
    /// Arguments of the test binary, such as a part of a test's name, `--list` or `--nocapture`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<String>,
}

fn main() -> ExitCode {
    let Err(error) = run() else {
        return ExitCode::SUCCESS;
    };
    eprintln!("error: {error:#}");
    ExitCode::FAILURE
}

fn run() -> Result<()> {
    let Some(task) = Xtask::parse().task else {
        return Ok(Xtask::command().print_help()?);
    };
    let sh = &open_checkout()?;
    // `cargo run` has set these for xtask. Some build scripts watch them, and would run again.
    let cargo_variables = std::env::vars()
        .map(|(name, _)| name)
        .filter(|name| build::is_cargo_run_variable(name));
    let cargo_variables: Vec<String> = cargo_variables.collect();
    if !cargo_variables.is_empty() {
        return build::exec_without(&cargo_variables);
    }
    sh.set_var("HOLDFAST_TOOLS", tools::cache_dir()?);
    sh.set_var("HOLDFAST_TEST_BINARY", build::binary_under_test(sh)?);

    match task {
        Task::Faults(it) => tiers::FAULTS.run(sh, &it.args),
        Task::Apiserver(it) => tiers::APISERVER.run(sh, &it.args),
        Task::Egress(it) => tiers::EGRESS.run(sh, &it.args),
        Task::Kernel(it) => tiers::KERNEL.run(sh, &it.args),
        Task::Kubelet(it) => tiers::KUBELET.run(sh, &it.args),
        Task::Upgrade(it) => tiers::UPGRADE.run(sh, &it.args),
        Task::Addons(it) => tiers::ADDONS.run(sh, &it.args),
        Task::Cni { name, test } => name.tier().run(sh, &test.args),
        Task::Registry(it) => tiers::REGISTRY.run(sh, &it.args),
        Task::Simulation { seeds, test } => {
            sh.set_var("HOLDFAST_SCHEDULES", seeds.to_string());
            sh.set_var(
                "HOLDFAST_HISTORIES",
                sh.var("HOLDFAST_HISTORIES")
                    .unwrap_or_else(|_| (10 * seeds).to_string()),
            );
            tiers::SIMULATION.run(sh, &test.args)
        }
        Task::Kind => kind::run(sh),
        Task::Soak { tier, test } => soak(sh, tier.as_deref(), &test.args),
        Task::Fuzz(it) => it.run(sh),
        Task::Ci(it) => it.run(sh),
        Task::Matrix => ci::print_matrix(sh),
        Task::Lint => lint::run(sh),
        Task::Advisories => lint::check_advisories(sh),
        Task::Tools { tools } => tools::install(
            sh,
            if tools.is_empty() {
                Tool::all()
            } else {
                &tools
            },
        ),
        Task::Packages => prerequisites::install(sh, &prerequisites::INSTALLABLE),
        Task::Generate => generate(sh),
        Task::Screenshot => screenshot::run(sh),
        Task::Record { directory } => record_release(sh, &directory),
        Task::Dist(it) => it.run(sh),
        Task::Publish(it) => it.run(sh),
        Task::Image(it) => it.run(sh),
        Task::Bench(it) => it.run(sh),
        Task::Cluster => {
            tiers::KUBELET.prepare(sh)?;
            Ok(sh
                .cmd(build::profile_dir("debug").join("playground"))
                .run()?)
        }
    }
}

/// Returns a shell in the workspace's root.
fn open_checkout() -> Result<Shell> {
    let sh = Shell::new()?;
    sh.change_dir(
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .parent()
            .expect("xtask is in the workspace"),
    );
    Ok(sh)
}

fn soak(sh: &Shell, only: Option<&str>, args: &[String]) -> Result<()> {
    sh.set_var("HOLDFAST_SOAK", "1");
    sh.set_var("HOLDFAST_SCHEDULES", "1000");
    sh.set_var("HOLDFAST_HISTORIES", "10000");
    sh.set_var("PROPTEST_CASES", "2000");
    sh.set_var("HOLDFAST_OUTAGE", OUTAGE);
    sh.set_var("HOLDFAST_KERNEL_PACKAGE", tiers::LINUX_6_12);
    seed::export(sh, seed::read_requested(sh)?.unwrap_or_else(seed::generate));

    let mut has_run = false;
    for tier in tiers::SOAKED
        .iter()
        .filter(|tier| only.is_none_or(|name| name == tier.name))
    {
        tier.prepare(sh)?;
        if args.is_empty() {
            // The long outage is a case of the Egress tier, and must not drop out of the soak
            // unnoticed.
            tier.require_match(
                sh,
                (tier.name == tiers::EGRESS.name)
                    .then(|| "outage".to_owned())
                    .as_slice(),
            )?;
        } else if !tier.has_match(sh, args)? {
            continue;
        }
        tier.test(sh, args)?;
        has_run = true;
    }
    ensure!(
        has_run,
        "no test matches `{}`: `cargo xtask TIER --list` lists the tests",
        args.join(" ")
    );
    Ok(())
}

fn generate(sh: &Shell) -> Result<()> {
    codegen::write(sh)?;
    for (group, file) in [
        ("crd.antrea.io", "crd.antrea.io.yaml"),
        ("holdfast.dev", "holdfast.dev/reservations.yaml"),
    ] {
        let crds = cmd!(sh, "cargo run --locked -- crds {group}").read()?;
        sh.write_file(Path::new("deploy/crds").join(file), crds + "\n")?;
    }
    // With this variable, the tests that compare a generated file write it first. Golden bytes are
    // only ever added.
    let _bless = sh.push_env("HOLDFAST_BLESS", "1");
    for selection in [
        "--lib --test store -- generated golden",
        "--test cli -- reference::",
    ] {
        cmd!(sh, "cargo test --workspace --locked --no-fail-fast")
            .args(selection.split(' '))
            .run()?;
    }
    chart::copy_manifests(sh)
}

fn record_release(sh: &Shell, directory: &Path) -> Result<()> {
    let directory = std::path::absolute(directory)?;
    ensure!(
        !directory.exists(),
        "{} already exists: a recorded release must not be overwritten",
        directory.display()
    );
    prerequisites::check(tiers::UPGRADE.prerequisites)?;
    tools::install(sh, tiers::KUBELET.tools)?;
    build::build_binaries(sh)?;
    // The compatibility tests treat every directory as a release, so move it into place only when
    // complete.
    let draft = build::target_dir().join("record");
    sh.remove_path(&draft)?;
    let record = build::profile_dir("debug").join("record");
    for part in ["replica", "cluster"] {
        cmd!(sh, "{record} {part} {draft}").run()?;
    }
    cmd!(
        sh,
        "cargo test --workspace --locked --test compat -- surface::"
    )
    .env("HOLDFAST_RECORD", &draft)
    .run()?;
    ensure!(
        draft.join("surface.txt").exists(),
        "no test has written surface.txt"
    );
    directory
        .parent()
        .map(|parent| sh.create_dir(parent))
        .transpose()?;
    Ok(cmd!(sh, "mv --no-target-directory {draft} {directory}").run()?)
}
