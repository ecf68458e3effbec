//! `holdfast snapshot`: takes, saves, inspects and restores snapshots.

use std::io::Write;
use std::path::{Path, PathBuf};

use bytesize::ByteSize;
use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand};
use holdfast_api::{Client, v1};
use holdfast_k8s_objects::text;
use holdfast_raft::{Contents, Error};

use super::arguments::ClientArguments;
use super::backup_file::{self, Destination};
use super::output::{self, Format};
use super::responses::Responses;
use super::restore::{DataDir, OwnerGuard, RestoreArgs, restore};
use super::table::Table;
use crate::failure::Failure;

/// See `holdfast snapshot --help`.
#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct SnapshotArgs {
    #[command(subcommand)]
    verb: Option<SnapshotVerb>,
    #[command(flatten)]
    take: Local,
}

/// The flags of `take`, for `snapshot` without a subcommand. The subcommands do not inherit them,
/// because some have other flags of the same names.
#[derive(Clone, Debug)]
struct Local(ClientArguments);

impl Args for Local {
    fn augment_args(command: Command) -> Command {
        ClientArguments::augment_args(command).mut_args(|arg| arg.global(false))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Local::augment_args(command)
    }
}

impl FromArgMatches for Local {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Local, clap::Error> {
        ClientArguments::from_arg_matches(matches).map(Local)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.update_from_arg_matches(matches)
    }
}

#[derive(Clone, Debug, Subcommand)]
enum SnapshotVerb {
    /// Take a snapshot on each endpoint, so that it can compact its log
    Take(ClientArguments),
    /// Save a verified backup of all acknowledged writes to a file
    Save {
        /// The file or pipe to write, or - for standard output; it is written only after the backup
        /// is verified
        file: PathBuf,
        /// Save the local state of the first replica that responds; this needs no quorum
        #[arg(long)]
        stale: bool,
        #[command(flatten)]
        arguments: ClientArguments,
    },
    /// Verify a snapshot file offline and summarize its contents
    Inspect {
        /// The snapshot file, or - for standard input
        file: PathBuf,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Restore a snapshot file or an archive into a new Raft cluster
    ///
    /// With --data-dir, this prepares one replica in an empty directory, and needs no running
    /// controller. Start that replica, then add the others with `holdfast member add`. With
    /// --kubernetes, it restores all replicas of the StatefulSet.
    Restore(RestoreArgs),
    /// Move a stopped replica's data to the subdirectory replaced-TIME, so that it starts empty
    SetAside {
        /// The replica's data directory
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
}

/// Runs `snapshot`.
pub async fn run(args: SnapshotArgs) -> Result<(), Failure> {
    match args.verb.unwrap_or(SnapshotVerb::Take(args.take.0)) {
        SnapshotVerb::Take(arguments) => {
            // This fails if the endpoints belong to several Raft clusters.
            arguments.client().await?;
            let answers = Responses::query_all(&arguments, async |client| {
                client.snapshot(v1::SnapshotRequest {}).await
            })
            .await?;
            answers.print(&arguments, &["ENDPOINT", "INDEX"], |at, it| {
                vec![at.to_owned(), it.index.to_string()]
            })
        }
        SnapshotVerb::Save {
            file,
            stale,
            arguments,
        } => {
            let destination = Destination::from_path(&file)?;
            let summary = save_snapshot(
                &arguments.client().await?,
                &destination,
                stale,
                arguments.output,
            )
            .await?;
            if matches!(destination, Destination::Stdout) {
                output::eprint_lines(summary);
                return Ok(());
            }
            output::print_lines(summary)
        }
        SnapshotVerb::Inspect { file, output } => {
            output::print_lines(format_summary(&inspect_snapshot(&file)?, output)?)
        }
        SnapshotVerb::Restore(args) => restore(args).await,
        SnapshotVerb::SetAside { data_dir } => {
            let _owner = OwnerGuard(&data_dir);
            DataDir::lock(&data_dir)?.set_aside()
        }
    }
}

/// Receives a snapshot, verifies it, and delivers it. Returns its summary.
async fn save_snapshot(
    client: &Client,
    destination: &Destination,
    stale: bool,
    format: Format,
) -> Result<String, Failure> {
    let mut file = destination.create_temp_file()?;
    let mut parts = client.snapshot_save(stale).await?;
    while let Some(next) = parts
        .message()
        .await
        .map_err(|status| Failure::Replica(status.message().to_owned()))?
    {
        file.write_all(&next.data)?;
    }

    let summary = match verify_backup(file.path())? {
        Some(contents) => format_summary(&contents, format)?,
        None => format_size(file.as_file().metadata()?.len(), format)?,
    };
    destination.write_backup(file)?;
    Ok(summary)
}

/// Verifies a received snapshot. One from a later release is kept if its checksums are right, so
/// that an upgrade of the controller stops no backup. `None` if not even its header can be read.
fn verify_backup(path: &Path) -> Result<Option<Contents>, Failure> {
    match Contents::read(path) {
        Err(Error::NewerRules { .. } | Error::NewerFormat { .. }) => {
            let contents = Contents::read_any_version(path)?;
            output::eprint_line(
                "warning: the snapshot is from a later release, so its checksums were verified, but its contents were \
                 not inspected: restore it with the controller's release",
            );
            Ok(contents)
        }
        read => Ok(Some(read?)),
    }
}

/// The summary of a snapshot of which only the size is known.
fn format_size(bytes: u64, format: Format) -> Result<String, Failure> {
    let summary = serde_json::json!({"bytes": bytes});
    match format {
        Format::Json => Ok(text::to_json(&summary)?.trim_end().to_owned()),
        Format::Yaml => Ok(text::to_yaml(&summary)?.trim_end().to_owned()),
        Format::Table | Format::Wide => Ok(format!("SIZE\n{}", ByteSize(bytes))),
    }
}

fn inspect_snapshot(path: &Path) -> Result<Contents, Failure> {
    let Some(stream) = backup_file::open_if_stream(path)? else {
        return Ok(Contents::read(path)?);
    };
    let mut copy = backup_file::create_spool_file()?;
    backup_file::copy_stream(stream, &mut copy)?;
    Contents::read(copy.path())
        .map_err(|error| backup_file::error_with_stream_name(error, copy.path(), path))
}

fn format_summary(it: &Contents, format: Format) -> Result<String, Failure> {
    match format {
        Format::Json => return Ok(text::to_json(it)?.trim_end().to_owned()),
        Format::Yaml => return Ok(text::to_yaml(it)?.trim_end().to_owned()),
        Format::Table | Format::Wide => {}
    }
    let mut table = Table::new(&[
        "INDEX",
        "REVISION",
        "ROWS",
        "CHANGES",
        "CLUSTER-VERSION",
        "DIGEST",
        "SIZE",
        "MEMBERS",
    ]);
    let mut cells = [it.index, it.revision, it.rows, it.changes, it.rules.into()]
        .map(|n| n.to_string())
        .to_vec();
    cells.extend([
        it.digest.clone(),
        ByteSize(it.bytes).to_string(),
        it.members.join(","),
    ]);
    table.push(cells);
    Ok(table.to_string())
}
