//! The programs of a control plane, and Helm. They are those of `KUBEBUILDER_ASSETS`, or else conda-forge's, or else
//! they are built from source.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// The environment variable that names a directory with etcd, kube-apiserver, kube-controller-manager and kubectl.
const ASSETS: &str = "KUBEBUILDER_ASSETS";
/// The environment variable that turns off the tests which need a control plane.
pub const SWITCH: &str = "HOLDFAST_TEST_KUBERNETES";
/// The environment variable that has the programs built even if conda-forge's can be had.
const FROM_SOURCE: &str = "HOLDFAST_TEST_FROM_SOURCE";

/// The version of Helm that is built.
const HELM: &str = "v3.22.0";

/// kubectl works only with a server that has a version.
const LINKER_FLAGS: &str = "-s -w -X k8s.io/component-base/version.gitVersion=v1.36.3 \
    -X k8s.io/component-base/version.gitMajor=1 -X k8s.io/component-base/version.gitMinor=36";

/// The environment of every build. The builds share compiled packages only if their flags are the same. Debug
/// information and the compiler's frequent garbage collection would only cost time.
const GO_ENVIRONMENT: [(&str, &str); 3] =
    [("CGO_ENABLED", "0"), ("GOFLAGS", "-buildvcs=false -trimpath -gcflags=all=-dwarf=false"), ("GOGC", "400")];

/// The programs.
pub enum Programs {
    /// A directory with a program of each name.
    Assets(PathBuf),
    /// One program that is all of them.
    Built(PathBuf),
}

impl Programs {
    /// Finds the programs, or builds them, which takes some minutes. The error says what to install.
    pub fn find() -> Result<Programs, String> {
        if let Some(directory) = std::env::var_os(ASSETS).map(PathBuf::from) {
            for part in ["etcd", "kube-apiserver", "kube-controller-manager", "kubectl"] {
                if !directory.join(part).exists() {
                    return Err(format!("{ASSETS} is {}, but it has no {part}", directory.display()));
                }
            }
            return Ok(Programs::Assets(directory));
        }
        Programs::all()
    }

    /// Programs that include the scheduler, the DNS server, the kubelet and kube-proxy.
    fn all() -> Result<Programs, String> {
        prebuilt().map_or_else(|| build().map(Programs::Built), |directory| Ok(Programs::Assets(directory)))
    }

    /// The programs of a whole cluster, which `KUBEBUILDER_ASSETS` lacks, and a directory with all that a Node runs.
    pub fn with_nodes() -> Result<(Programs, PathBuf), String> {
        let programs = Programs::all()?;
        let parts = ["kubelet", "kube-proxy"].map(|part| programs.command(part).get_program().to_owned());
        let of_node = once(&kept().join(format!("node-{}", key("../cluster/programs", &parts))), |directory| {
            let mut script = Command::new(source().join("../cluster/programs"));
            script.args(&parts).arg(directory);
            script
        })?;
        Ok((programs, of_node))
    }

    /// The command that runs one of them.
    pub fn command(&self, part: &str) -> Command {
        match self {
            Programs::Assets(directory) => Command::new(directory.join(part)),
            Programs::Built(program) => {
                let mut command = Command::new(program);
                command.arg(part);
                command
            }
        }
    }
}

/// The directory in which everything for the control plane is kept.
pub fn kept() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).parent().expect("lies in the target directory").join("control-plane")
}

fn source() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/controlplane")
}

/// The directory with conda-forge's programs, which are fetched at the first call. `None` if they must be built.
fn prebuilt() -> Option<PathBuf> {
    static FETCHED: OnceLock<Option<PathBuf>> = OnceLock::new();
    let fetch = || {
        if std::env::var_os(FROM_SOURCE).is_some() || Command::new("micromamba").arg("--version").output().is_err() {
            return None;
        }
        let fetched = once(&kept().join(format!("prebuilt-{}", key("prebuilt", ""))), |directory| {
            let mut script = Command::new(source().join("prebuilt"));
            script.arg(directory);
            script
        });
        fetched.inspect_err(|why| eprintln!("the programs are built from source, because {why}")).ok()
    };
    FETCHED.get_or_init(fetch).clone()
}

fn build() -> Result<PathBuf, String> {
    once(&kept().join(key("main.go", LINKER_FLAGS)), |program| {
        let mut go = Command::new("go");
        go.args(["build", "-ldflags", LINKER_FLAGS, "-o"]).arg(program).arg(".");
        go.current_dir(source());
        go
    })
}

/// The command that runs Helm, which is fetched or built at the first call.
pub fn helm() -> Result<Command, String> {
    if let Some(directory) = prebuilt() {
        return Ok(Command::new(directory.join("helm")));
    }
    // Helm needs newer libraries of Kubernetes than the control plane, so it is no part of that program.
    let directory = once(&kept().join(format!("helm-{HELM}")), |directory| {
        let mut go = Command::new("go");
        go.args(["install", "-ldflags", "-s -w", &format!("helm.sh/helm/v3/cmd/helm@{HELM}")]);
        go.env("GOBIN", directory);
        go
    })?;
    Ok(Command::new(directory.join("helm")))
}

/// Builds a program, or a directory with programs, unless an earlier call has. `go` is given the path for it.
pub fn once(built: &Path, go: impl FnOnce(&Path) -> Command) -> Result<PathBuf, String> {
    let failed = |error: std::io::Error| format!("{}: {error}", built.display());
    fs::create_dir_all(kept()).map_err(failed)?;
    let lock = File::create(kept().join("lock")).map_err(failed)?;
    // Only one of the test binaries that start at the same time builds it. Closing the file releases the lock.
    lock.lock().map_err(failed)?;
    if built.exists() {
        return Ok(built.to_owned());
    }
    eprintln!("building {}; this takes some minutes, once", built.display());
    let unfinished = built.with_extension("unfinished");
    let mut go = go(&unfinished);
    let output = go.envs(GO_ENVIRONMENT).output().map_err(|error| {
        format!(
            "go cannot be started ({error}). Tests against a real Kubernetes API server need Go 1.26 \
             (https://go.dev/dl), or {ASSETS} naming a directory with etcd, kube-apiserver, \
             kube-controller-manager and kubectl. {SWITCH}=off turns them off."
        )
    })?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{go:?} failed: {said}\n{SWITCH}=off turns these tests off."));
    }
    fs::rename(&unfinished, built).map_err(failed)?;
    Ok(built.to_owned())
}

/// Differs if the Go modules, a file in [`source`] or the arguments of its build differ.
fn key(file: &str, arguments: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    for file in ["go.mod", "go.sum", file] {
        fs::read(source().join(file)).expect("the program's source is there").hash(&mut hasher);
    }
    arguments.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}
