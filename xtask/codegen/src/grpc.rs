//! Compiles every `.proto` file in `api/proto` without `protoc`, and keeps the descriptors for the
//! reflection service.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use protox::prost::Message;

pub fn generate(out: &Path) -> Result<()> {
    let root = Path::new("api/proto");
    let mut files = Vec::new();
    collect_proto_files(root, &mut files)?;
    files.sort();
    let set = protox::compile(files, [root])?;

    fs::create_dir_all(out)?;
    fs::write(out.join("descriptors.bin"), set.encode_to_vec())?;

    // The JSON output finds a message's descriptor by its type name.
    let mut config = tonic_prost_build::Config::new();
    config.enable_type_names();
    // api/src/gateway.rs implements it without the password.
    config.skip_debug([".holdfast.v1.BgpConfig.Peer"]);
    // Ordered maps give equal messages equal bytes. `Bytes` lets log entries and snapshots pass
    // without a copy.
    tonic_prost_build::configure()
        .btree_map(".holdfast")
        .bytes(".holdfast.raft.v1")
        .out_dir(out)
        .include_file("packages.rs")
        .compile_fds_with_config(set, config)?;
    Ok(())
}

fn collect_proto_files(directory: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            collect_proto_files(&path, files)?;
        } else if path
            .extension()
            .is_some_and(|extension| extension == "proto")
        {
            files.push(path);
        }
    }
    Ok(())
}
