//! `holdfast migrate`.

use std::path::PathBuf;

use clap::Args;
use holdfast_raft::{FirstFormat, Summary};

use super::{DEFAULT_RAISE, DataDir, OwnerGuard, parse_address};
use crate::commands::output::{eprint_line, print_lines};
use crate::failure::Failure;

/// See `holdfast migrate --help`.
#[derive(Args, Clone, Debug)]
pub struct MigrateArgs {
    /// The data directory; its replica must be stopped
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The address at which other replicas will reach this one [default: its previous address]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    address: Option<String>,
}

/// Runs `migrate`.
pub async fn migrate(args: MigrateArgs) -> Result<(), Failure> {
    let _owner = OwnerGuard(&args.data_dir);
    let original = FirstFormat::open(&args.data_dir)?;
    let data_dir = DataDir::lock(&args.data_dir)?;
    let staging = data_dir.prepare_staging()?;
    let founded = async {
        let remains = original.convert(&staging, args.address)?;
        let members = remains.summary()?.members;
        let summary = remains.found_group(DEFAULT_RAISE).await?;
        Ok::<_, Failure>((members, summary))
    };
    let (
        members,
        Summary {
            name,
            cluster,
            revision,
            ..
        },
    ) = founded
        .await
        .inspect_err(|_| drop(data_dir.prepare_staging()))?;
    data_dir.commit_staging()?;
    if members.len() > 1 {
        eprint_line(
            "WARNING: never start another previous member with its old data: it could allocate duplicate IPs",
        );
    }
    let group = cluster.map_or_default(|id| id.to_string());
    print_lines(format_args!(
        "{name} is the only member of the new cluster {group}: revision {revision}"
    ))
}
