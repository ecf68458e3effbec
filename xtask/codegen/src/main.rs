//! Writes the generated sources below the directory that its argument names. `cargo xtask generate`
//! runs it in the repository's root.
//!
//! They are checked in, because the generators would make every first build about a tenth slower.

mod grpc;
mod schemas;

use std::path::PathBuf;

use anyhow::{Context, Result};

fn main() -> Result<()> {
    let out = std::env::args_os().nth(1).map(PathBuf::from);
    let out = out.context("usage: holdfast-codegen DIRECTORY")?;

    grpc::generate(&out.join("api/generated"))?;
    schemas::generate(&out.join("k8s-bridge/manifests/generated"))
}
