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

/// A release of Holdfast.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    commit: &'static str,
    /// The newest cluster version that it supports.
    pub version: u32,
    /// The tag of its image, and the version that its binary reports. 0.2.0 calls itself 0.1.0.
    pub tag: &'static str,
}

impl Release {
    pub const FIRST: Release = Release {
        commit: "9f02e8c",
        version: 1,
        tag: "0.1.0",
    };
    pub const SECOND: Release = Release {
        commit: "727ea03",
        version: 2,
        tag: "0.1.0",
    };
    pub const THIRD: Release = Release {
        commit: "9183eb3",
        version: 3,
        tag: "0.3.0",
    };
    pub const FOURTH: Release = Release {
        commit: "dfcd73b",
        version: 4,
        tag: "0.4.0",
    };
    pub const FIFTH: Release = Release {
        commit: "35af071",
        version: 5,
        tag: "0.5.0",
    };
    pub const LAST: Release = Release {
        commit: "8456d74",
        version: 6,
        tag: "0.6.0",
    };
    pub const ALL: [Release; 6] = [
        Release::FIRST,
        Release::SECOND,
        Release::THIRD,
        Release::FOURTH,
        Release::FIFTH,
        Release::LAST,
    ];

    /// Its `holdfast`. Its image `holdfast.tar` and its `deploy` lie beside it.
    #[track_caller]
    pub fn binary(self) -> PathBuf {
        tool(&format!("released/{}/holdfast", self.commit))
    }
}
