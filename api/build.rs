//! Compiles every `.proto` file in `proto/` without `protoc`, and keeps the descriptors for the
//! reflection service.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

use protox::prost::Message;

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new("proto");
    println!("cargo::rerun-if-changed=proto");
    let mut files = Vec::new();
    collect_proto_files(root, &mut files)?;
    files.sort();
    let set = protox::compile(files, [root])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("descriptors.bin"), set.encode_to_vec())?;
    // The JSON output finds a message's descriptor by its type name.
    let mut config = tonic_prost_build::Config::new();
    config.enable_type_names();
    // src/gateway.rs implements it without the password.
    config.skip_debug([".holdfast.v1.BgpConfig.Peer"]);
    // Ordered maps give equal messages equal bytes. `Bytes` lets log entries and snapshots pass
    // without a copy.
    tonic_prost_build::configure()
        .btree_map(".holdfast")
        .bytes(".holdfast.raft.v1")
        .include_file("packages.rs")
        .compile_fds_with_config(set, config)?;
    Ok(())
}

fn collect_proto_files(directory: &Path, files: &mut Vec<PathBuf>) -> Result<(), Box<dyn Error>> {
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
