//! What was released keeps working. `releases/` has one directory for each release, which
//! `cargo xtask record` wrote and which never changes.
//!
//! | file of a release | has | checked by |
//! |---|---|---|
//! | `stored.tar.gz` | a data directory, a backup, an archive and an agent's directory | `stored` |
//! | `answers.json` | what the release's CLI printed about that state | `stored` |
//! | `surface.txt` | every name that a program or a manifest may rely on | `surface` |
//! | `paths.rs` | the public Rust paths | the compiler |
//!
//! `gateway` has the JSON fields that the CLI prints only for a controller with an Egress gateway.
//! `first_format` checks `releases/19a7e00`, which is no release: only its data has to open, by
//! `holdfast migrate`.

mod first_format;
mod gateway;
mod stored;
mod surface;

#[allow(unused_imports, deprecated, reason = "that they resolve is the test")]
mod paths_of_9f02e8c {
    include!("releases/9f02e8c/paths.rs");
}

#[allow(unused_imports, deprecated, reason = "that they resolve is the test")]
mod paths_of_727ea03 {
    include!("releases/727ea03/paths.rs");
}

#[allow(unused_imports, deprecated, reason = "that they resolve is the test")]
mod paths_of_9183eb3 {
    include!("releases/9183eb3/paths.rs");
}

#[allow(unused_imports, deprecated, reason = "that they resolve is the test")]
mod paths_of_dfcd73b {
    include!("releases/dfcd73b/paths.rs");
}

#[allow(unused_imports, deprecated, reason = "that they resolve is the test")]
mod paths_of_35af071 {
    include!("releases/35af071/paths.rs");
}

#[allow(unused_imports, deprecated, reason = "that they resolve is the test")]
mod paths_of_8456d74 {
    include!("releases/8456d74/paths.rs");
}

use std::path::{Path, PathBuf};

const FIRST_FORMAT: &str = "19a7e00";

/// The directory of each release.
fn releases() -> Vec<PathBuf> {
    let all = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/compat/releases")
        .read_dir()
        .expect("a directory");
    let all: Vec<PathBuf> = all
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| !path.ends_with(FIRST_FORMAT))
        .collect();
    assert!(!all.is_empty(), "no release is recorded");
    all
}
