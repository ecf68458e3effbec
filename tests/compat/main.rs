//! What any release has stored opens, and what the last release's manual shows keeps working.
//!
//! `releases/` has one directory for each release, which `cargo xtask record` wrote.
//!
//! | file of a release | has | checked by |
//! |---|---|---|
//! | `stored.tar.gz` | a data directory, a backup, an archive and an agent's directory | `stored` |
//! | `answers.json` | what the release's CLI printed about that state | `stored` |
//! | `envelope.snapshot` | that backup, as the release sent it to the CLI of 0.3.0 | `stored` |
//! | `large-envelope.snapshot` | the same for a ledger with 800 grants | `stored` |
//! | `held-at-N/` | the first two files, for older data that the release kept at cluster version N | `stored` |
//! | `cluster/` | three replicas, four agents and the Kubernetes objects | the Egress tier's `stored` |
//! | `surface.txt` | the documented names, only of the last release | `surface` |
//!
//! `gateway` has the JSON fields that the CLI prints only for a controller with an Egress gateway.
//! `first_format` checks `releases/19a7e00`, which is no release: only its data has to open, by
//! `holdfast migrate`.

mod first_format;
mod gateway;
mod stored;
mod surface;

use std::path::{Path, PathBuf};

use holdfast_test_support::ROOT;

const FIRST_FORMAT: &str = "19a7e00";
const LAST_RELEASE: &str = "1661134";

fn locate_release(commit: &str) -> PathBuf {
    Path::new(ROOT).join("tests/compat/releases").join(commit)
}

/// The directory of each release.
fn releases() -> Vec<PathBuf> {
    let all = locate_release("").read_dir().expect("a directory");
    let all: Vec<PathBuf> = all
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| !path.ends_with(FIRST_FORMAT))
        .collect();
    assert!(!all.is_empty(), "no release is recorded");
    all
}
