//! Input files for the binary.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_api::tls::{CredentialFiles, Credentials, KeyPairFiles};

/// The root of the repository.
pub const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The directory of the examples that the repository ships.
pub fn examples() -> PathBuf {
    Path::new(ROOT).join("deploy/examples")
}

/// A copy of the examples that a test may edit.
pub fn copied_examples() -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for entry in examples().read_dir().expect("the examples are there") {
        let path = entry.expect("a file").path();
        std::fs::copy(
            &path,
            directory.path().join(path.file_name().expect("a name")),
        )
        .expect("copies");
    }
    directory
}

/// A directory with one file of manifests.
pub fn manifests(text: &str) -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(directory.path().join("all.yaml"), text).expect("writes");
    directory
}

/// The certificates in a directory that `holdfast certs` has made.
pub fn credentials(directory: &Path, with_own: bool) -> Arc<Credentials> {
    let own = KeyPairFiles {
        certificate: directory.join("tls.crt"),
        key: directory.join("tls.key"),
    };
    let files = CredentialFiles {
        authorities: directory.join("ca.crt"),
        own: with_own.then_some(own),
    };
    Arc::new(Credentials::read(files).expect("they are right"))
}

/// Asserts that a generated file, named from the repository's root, is current.
/// `cargo xtask generate` writes it.
#[track_caller]
pub fn assert_generated(name: &str, text: &str) {
    let path = Path::new(ROOT).join(name);
    if std::env::var_os("HOLDFAST_BLESS").is_some() {
        std::fs::write(&path, text).expect("writes");
    }
    assert!(
        std::fs::read_to_string(&path).is_ok_and(|there| there == text),
        "{name} is stale: run `cargo xtask generate`"
    );
}
