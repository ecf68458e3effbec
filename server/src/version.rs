//! The release and the commit of this build.

/// The abbreviated commit, or `unknown` for a build outside a git checkout.
pub const COMMIT: &str = env!("BUILD_COMMIT");
/// The release with its commit, as `--version` prints it.
pub const LONG: &str = concat!(
    env!("CARGO_PKG_VERSION"),
    " (commit ",
    env!("BUILD_COMMIT"),
    ")"
);
