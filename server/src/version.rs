//! The release and the commit of this build.
//!
//! The binary sets its commit when it starts, so that a new commit compiles no library again.

use std::sync::OnceLock;

/// The value of `HOLDFAST_COMMIT` when this crate was compiled, or `unknown`. [`read_commit`]
/// returns the commit of the running program.
pub const COMMIT: &str = env!("BUILD_COMMIT");
/// The release with [`COMMIT`]. [`describe_build`] describes the running program.
pub const LONG: &str = concat!(
    env!("CARGO_PKG_VERSION"),
    " (commit ",
    env!("BUILD_COMMIT"),
    ")"
);

static BUILD: OnceLock<Build> = OnceLock::new();

struct Build {
    commit: &'static str,
    description: String,
}

/// Sets the abbreviated commit of the running program. Only the first call has an effect.
pub fn set_commit(commit: &'static str) {
    BUILD.get_or_init(|| Build {
        commit,
        description: format!("{} (commit {commit})", env!("CARGO_PKG_VERSION")),
    });
}

/// Returns the commit that the program has set, or else [`COMMIT`].
pub fn read_commit() -> &'static str {
    BUILD.get().map_or(COMMIT, |build| build.commit)
}

/// Returns the release with its commit, as `--version` prints it.
pub fn describe_build() -> &'static str {
    BUILD.get().map_or(LONG, |build| build.description.as_str())
}
