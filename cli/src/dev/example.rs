//! Embeds `deploy/examples` in the binary, for `holdfast dev --example`.

use std::io;
use std::path::PathBuf;

use tempfile::TempDir;

macro_rules! embedded {
    ($($name:literal),*) => {
        [$(($name, include_str!(concat!("../../../deploy/examples/", $name)))),*]
    };
}

const FILES: [(&str, &str); 7] = embedded![
    "10-namespaces.yaml",
    "20-nodes.yaml",
    "30-pools.yaml",
    "40-statefulsets.yaml",
    "50-pods.yaml",
    "60-egresses.yaml",
    "70-floating-ips.yaml"
];

/// Writes the examples into a temporary directory, where the user can edit them while `dev` runs.
pub fn unpack() -> io::Result<TempDir> {
    let directory = tempfile::Builder::new()
        .prefix("holdfast-example-")
        .tempdir()?;
    FILES
        .iter()
        .try_for_each(|(name, text)| std::fs::write(directory.path().join(name), text))?;
    Ok(directory)
}

/// Whether the paths are one directory with the examples as they are shipped, and nothing else.
pub fn is_unedited(paths: &[PathBuf]) -> bool {
    let [directory] = paths else {
        return false;
    };

    let is_there = |(name, text): &(&str, &str)| {
        std::fs::read_to_string(directory.join(name)).is_ok_and(|found| found == *text)
    };
    std::fs::read_dir(directory).is_ok_and(|entries| entries.count() == FILES.len())
        && FILES.iter().all(is_there)
}

#[test]
fn every_example_is_embedded() {
    let examples = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/examples"))
        .expect("a directory");
    let mut names: Vec<_> = examples
        .map(|entry| entry.expect("an entry").file_name())
        .collect();
    names.sort();
    assert_eq!(names, FILES.map(|(name, _)| name));
}
