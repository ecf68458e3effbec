//! The programs that the tests run. `cargo xtask` installs or builds them first: no test does.

use std::path::PathBuf;

use holdfast_test_support::binary;

/// The tools that are Helm 3, Helm 4, and the oldest Helm that the manual names.
pub const HELMS: [&str; 3] = ["helm", "helm4/helm", "oldest-helm/helm"];

/// The directory of the pinned tools.
pub fn tools() -> PathBuf {
    std::env::var_os("HOLDFAST_TOOLS")
        .expect("the tools are unknown: run this through `cargo xtask`")
        .into()
}

/// A pinned tool, such as `kubectl`.
#[track_caller]
pub fn tool(name: &str) -> PathBuf {
    let path = tools().join(name);
    assert!(
        path.exists(),
        "{} is missing: `cargo xtask tools` installs it",
        path.display()
    );
    path
}

/// The path of libfaketime, which replaces the system's clock.
pub fn faketime() -> PathBuf {
    let found = std::env::var_os("HOLDFAST_FAKETIME");
    found
        .expect("libfaketime is unknown: install that package, and run this through `cargo xtask`")
        .into()
}

/// A file that is built beside the `holdfast` binary, such as `holdfast-ipam`.
#[track_caller]
pub fn built(name: &str) -> PathBuf {
    let path = binary().with_file_name(name);
    assert!(
        path.exists(),
        "{} is missing: run this through `cargo xtask`, which builds it",
        path.display()
    );
    path
}

/// The last release of Holdfast.
pub mod last_release {
    use std::path::PathBuf;

    const COMMIT: &str = "1661134";
    /// The newest cluster version that it supports.
    pub const CLUSTER_VERSION: u32 = 6;
    /// The tag of its image, and the version that its binary reports.
    pub const TAG: &str = "0.7.0";

    /// Its `holdfast`. Its image `holdfast.tar` and its `deploy` lie beside it.
    #[track_caller]
    pub fn binary() -> PathBuf {
        super::tool(&format!("released/{COMMIT}/holdfast"))
    }
}
