//! Compiles every `.proto` file in `proto/` without `protoc`, and keeps the descriptors for the
//! reflection service.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

use protox::prost::Message;

/// The messages that may gain fields. Every new message belongs here.
const EXTENSIBLE: &[&str] = &[
    "raft.v1.Vitals",
    "v1.AgentMessage",
    "v1.ExtendedCommand",
    "v1.ExtendedDryRunRequest",
    "v1.ExtendedProposeRequest",
    "v1.FloatingIpStatus",
    "v1.FloatingMappings",
    "v1.FloatingWarning",
    "v1.LeaderMessage",
    "v1.ListFloatingIpsRequest",
    "v1.ListFloatingIpsResponse",
    "v1.OrderExtension",
    "v1.PeerRanges",
    "v1.PodRanges",
    "v1.PutFloatingPod",
    "v1.ReportExtension",
    "v1.ScopedFaults",
    "v1.StatusDetailsRequest",
    "v1.StatusDetailsResponse",
];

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
    let builder = tonic_prost_build::configure()
        .btree_map(".holdfast")
        .bytes(".holdfast.raft.v1");
    EXTENSIBLE
        .iter()
        .fold(builder, |builder, message| {
            builder.type_attribute(format!(".holdfast.{message}"), "#[non_exhaustive]")
        })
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
