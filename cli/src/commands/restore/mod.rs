//! Disaster recovery: `holdfast recover` and `holdfast snapshot restore` create a new Raft cluster
//! from a replica's data, a snapshot or an archive.
//!
//! | file | does |
//! |---|---|
//! | `kubernetes` | runs them in the volumes of a StatefulSet, and brings all its replicas back |
//! | `migrate` | `holdfast migrate`, which does the same with a data directory of format 0 |
//! | `data_dir` | sets a replica's data aside |
//! | `owner` | keeps the owner of a data directory in which root restores |

mod data_dir;
mod kubernetes;
mod migrate;
mod owner;

use std::path::{Path, PathBuf};

use clap::Args;
use futures::{StreamExt, stream};
use holdfast_raft::{Contents, EphemeralStorage, Error, Remains, Summary};
use holdfast_server::archive::{Folder, Location};
use holdfast_server::config::member_name;
use holdfast_server::wire::{self, words};

use super::backup_file;
use super::output::{eprint_line, eprint_lines, print_lines};
use crate::failure::Failure;
pub use data_dir::DataDir;
use kubernetes::{Plan, Target};
pub use migrate::{MigrateArgs, migrate};
pub use owner::OwnerGuard;

/// The default of `--raise`.
const DEFAULT_RAISE: u64 = 1_000_000_000;
/// The maximum of `--raise`, so that index and revision stay exact as JSON numbers.
const RAISE_MAX: u64 = 1_000_000_000_000;
const DOWNLOAD_CONCURRENCY: usize = 16;
/// The file name that stands for standard input.
const STDIN: &str = "-";

/// The only member of the new Raft cluster.
#[derive(Args, Clone, Debug)]
struct FirstMember {
    /// The data directory; its replica must be stopped
    #[arg(
        long,
        visible_alias = "data",
        value_name = "DIR",
        required_unless_present = "kubernetes"
    )]
    data_dir: Option<PathBuf>,
    /// The address at which other replicas will reach this one [default: its previous address]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    address: Option<String>,
    /// Raise the log index and the revision by at least this much; it must exceed the number of
    /// lost changes
    #[arg(long, value_name = "COUNT", default_value_t = DEFAULT_RAISE)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=RAISE_MAX))]
    raise: u64,
    /// Refuse to create a data directory on overlayfs or tmpfs
    #[arg(long, env = "HOLDFAST_REQUIRE_PERSISTENT_STORAGE", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_name = "true|false")]
    require_persistent_storage: Option<bool>,
}

/// See `holdfast recover --help`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  holdfast recover --data-dir /var/lib/holdfast                      show what would be recovered
  holdfast recover --data-dir /var/lib/holdfast --force-new-group    create the new Raft cluster
  holdfast recover --kubernetes --survivor holdfast-1 --force-new-group")]
pub struct RecoverArgs {
    #[command(flatten)]
    first_member: FirstMember,
    /// Create the new Raft cluster. Without it, the command only describes the data and exits with
    /// 2
    #[arg(long, visible_alias = "force-new-cluster")]
    force_new_group: bool,
    /// Restore this snapshot file into an empty data directory, like `snapshot restore`
    #[arg(
        long,
        value_name = "FILE",
        requires = "force_new_group",
        conflicts_with = "kubernetes"
    )]
    from: Option<PathBuf>,
    /// The replica's name, with --from [default: the first member by name]
    #[arg(long, requires = "from", conflicts_with = "kubernetes", value_parser = parse_member_name)]
    name: Option<String>,
    /// The Pod whose data is kept
    #[arg(
        long,
        help_heading = "Kubernetes",
        value_name = "POD",
        conflicts_with = "data_dir"
    )]
    #[arg(required_unless_present = "data_dir")]
    survivor: Option<String>,
    #[command(flatten)]
    target: Target,
}

/// See `holdfast snapshot restore --help`.
#[derive(Args, Clone, Debug)]
pub struct RestoreArgs {
    /// A snapshot file, or - for standard input
    #[arg(required_unless_present = "archive", conflicts_with = "archive")]
    file: Option<PathBuf>,
    /// Restore the newest intact snapshot and the log after it from this archive: a directory, or
    /// `s3://BUCKET/PREFIX`
    #[arg(long, value_name = "LOCATION")]
    archive: Option<Location>,
    /// The ID of the lost Raft cluster, if the archive has several
    #[arg(
        long,
        visible_alias = "cluster",
        value_name = "ID",
        conflicts_with = "file"
    )]
    group: Option<String>,
    /// If the archive's log is damaged or has a gap, restore up to that point
    #[arg(long, conflicts_with = "file")]
    partial: bool,
    /// The replica's name [default: the first member by name]
    #[arg(long, conflicts_with = "kubernetes", value_parser = parse_member_name)]
    name: Option<String>,
    /// Allow a data directory that has a replica's data; its contents move to a subdirectory once
    /// the restore has succeeded
    #[arg(long, conflicts_with = "kubernetes")]
    replace: bool,
    #[command(flatten)]
    first_member: FirstMember,
    #[command(flatten)]
    target: Target,
}

fn parse_address(text: &str) -> Result<String, wire::Invalid> {
    wire::host_and_port("address", text.to_owned())
}

fn parse_member_name(text: &str) -> Result<String, String> {
    member_name(text).map_err(|allowed| format!("expected {allowed}"))
}

/// Runs `recover`.
pub async fn recover(args: RecoverArgs) -> Result<(), Failure> {
    let RecoverArgs {
        first_member,
        force_new_group,
        from,
        name,
        survivor,
        target,
    } = args;
    target.check_flags()?;
    first_member.check_storage()?;
    let unchanged = || {
        let how = "--force-new-group makes this replica the only member of a new Raft cluster";
        Err(Failure::Usage(format!("nothing was changed: {how}")))
    };
    let Some(data_dir) = &first_member.data_dir else {
        if !force_new_group {
            return unchanged();
        }
        let args = vec![
            "recover".into(),
            "--force-new-group".into(),
            format!("--raise={}", first_member.raise),
        ];
        return target
            .restore(Plan {
                first_member: survivor,
                args,
                input: None,
            })
            .await;
    };

    let _owner = OwnerGuard(data_dir);
    let remains = match from {
        Some(file) => Remains::from_snapshot(&file, data_dir, name, first_member.address.clone())?,
        None => Remains::open(data_dir, first_member.address.clone())?,
    };
    if force_new_group {
        return first_member.bootstrap_cluster(remains).await;
    }
    eprint_lines(describe_recovery(&remains.summary()?));
    unchanged()
}

/// Runs `snapshot restore`.
pub async fn restore(args: RestoreArgs) -> Result<(), Failure> {
    args.target.check_flags()?;
    args.first_member.check_storage()?;

    let _owner = args.first_member.data_dir.as_deref().map(OwnerGuard);
    match &args.first_member.data_dir {
        None => args.target.restore(build_pod_plan(&args)?).await,
        Some(data_dir) if args.replace => {
            std::fs::create_dir_all(data_dir)?;
            let data_dir = DataDir::lock(data_dir)?;
            restore_into(&data_dir.prepare_staging()?, &args).await?;
            data_dir.commit_staging()
        }
        Some(data_dir) => restore_into(data_dir, &args).await,
    }
}

/// Builds the arguments for the same restore in a Pod. A file is verified first, because the
/// replicas are stopped for it.
fn build_pod_plan(args: &RestoreArgs) -> Result<Plan<'_>, Failure> {
    let mut words = ["snapshot", "restore", "--replace"]
        .map(String::from)
        .to_vec();
    words.push(format!("--raise={}", args.first_member.raise));
    match args.file.as_deref() {
        Some(file) if file == STDIN || file.metadata().is_ok_and(|found| !found.is_file()) => {
            return Err(Failure::Usage(format!(
                "file: {} is not allowed with --kubernetes: name a file",
                file.display()
            )));
        }
        Some(file) => {
            Contents::read(file)?;
            words.push(STDIN.to_owned());
        }
        None => {}
    }
    words.extend(
        args.archive
            .iter()
            .map(|archive| format!("--archive={archive}")),
    );
    words.extend(args.group.iter().map(|group| format!("--group={group}")));
    words.extend(args.partial.then(|| "--partial".to_owned()));
    Ok(Plan {
        first_member: None,
        args: words,
        input: args.file.as_deref(),
    })
}

async fn restore_into(data_dir: &Path, args: &RestoreArgs) -> Result<(), Failure> {
    let RestoreArgs {
        file,
        archive,
        group,
        partial,
        name,
        first_member,
        ..
    } = args;

    let unpack = |file: &Path| {
        Remains::from_snapshot(file, data_dir, name.clone(), first_member.address.clone())
    };
    // A container may have nowhere else to write.
    let temporary =
        || std::fs::create_dir_all(data_dir).and_then(|()| backup_file::create_partial(data_dir));

    let Some(archive) = archive else {
        let file = file.as_deref().expect("it is required without --archive");
        let remains = if let Some(stream) = backup_file::open_if_stream(file)? {
            let mut copy = temporary()?;
            backup_file::copy_stream(stream, &mut copy)?;
            unpack(copy.path())
                .map_err(|error| backup_file::error_with_stream_name(error, copy.path(), file))?
        } else {
            unpack(file)?
        };
        return first_member.bootstrap_cluster(remains).await;
    };

    let folder = open_archive_folder(archive, group.clone()).await?;
    let copy = temporary()?;
    let index = fetch_snapshot(&folder, copy.path()).await?;
    let remains = unpack(copy.path())?;
    drop(copy);

    let later = stream::iter(
        folder
            .segments
            .iter()
            .copied()
            .filter(|(_, last)| *last > index),
    );
    let mut segments = later
        .map(|range| folder.get_segment(range))
        .buffered(DOWNLOAD_CONCURRENCY);
    while let Some(segment) = segments.next().await {
        match remains.replay(&segment?).await {
            Err(why @ (Error::ArchiveGap { .. } | Error::Undecodable { .. })) => {
                if !partial {
                    return Err(Failure::Refused(format!(
                        "archive: {why}: use --partial to restore up to that point"
                    )));
                }
                eprint_line(format_args!(
                    "warning: skipping the rest of the archive's log: {why}"
                ));
                break;
            }
            replayed => replayed?,
        }
    }

    first_member.bootstrap_cluster(remains).await
}

/// Opens the archive's folder of this Raft cluster, or of its only one.
async fn open_archive_folder(archive: &Location, group: Option<String>) -> Result<Folder, Failure> {
    if let Location::Directory(path) = archive {
        path.read_dir()
            .map_err(|error| Failure::Usage(format!("--archive {}: {error}", path.display())))?;
    }
    let groups = archive.groups().await?;
    if groups.is_empty() {
        return Err(Failure::Usage(format!(
            "--archive {archive}: no Raft cluster has a folder here: name the location that the replicas have in \
             --archive, which is the parent of those folders"
        )));
    }
    let only = groups.first().filter(|_| groups.len() == 1).cloned();
    if let Some(group) = group.or(only).filter(|group| groups.contains(group)) {
        return Ok(Folder::open(archive, &group).await?);
    }
    let mut lines = vec![format!(
        "--group must name one of the {} Raft clusters in the archive",
        groups.len()
    )];
    for group in groups {
        if let Some((index, at)) = Folder::open(archive, &group).await?.snapshots.pop_last() {
            let at = jiff::Timestamp::try_from(at).unwrap_or_default();
            lines.push(format!(
                "  {group}: newest snapshot at log index {index}, taken {at}"
            ));
        }
    }
    Err(Failure::Usage(lines.join("\n")))
}

/// Downloads the newest intact snapshot to a file, and returns its last index.
async fn fetch_snapshot(folder: &Folder, to: &Path) -> Result<u64, Failure> {
    for index in folder.snapshots.keys().rev() {
        folder.get_snapshot(*index, to).await?;
        match Contents::read(to) {
            Ok(contents) => return Ok(contents.index),
            Err(Error::Store(why)) => {
                eprint_line(format_args!(
                    "warning: the snapshot of entry {index} is damaged: {why}"
                ));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Err(Failure::Refused(
        "archive: no intact snapshot of this Raft cluster".to_owned(),
    ))
}

impl FirstMember {
    fn check_storage(&self) -> Result<(), Failure> {
        if let (Some(data_dir), Some(true)) = (&self.data_dir, self.require_persistent_storage) {
            EphemeralStorage::Refuse.check(data_dir)?;
        }
        Ok(())
    }

    async fn bootstrap_cluster(&self, remains: Remains) -> Result<(), Failure> {
        eprint_lines(describe_recovery(&remains.summary()?));
        let Summary {
            name,
            cluster,
            last_log,
            revision,
            ..
        } = remains.found_group(self.raise).await?;
        eprint_line(
            "WARNING: restore only one replica, and never start another with its old data: both could allocate one IP",
        );
        eprint_line(
            "start the others with empty data directories, and add each with `holdfast member add NAME --address HOST:PORT`",
        );
        eprint_line(
            "WARNING: if the old cluster still has a quorum, starting this replica stops it: use `member replace`",
        );
        let group = cluster.map_or_default(|id| id.to_string());
        print_lines(format_args!(
            "{name} is the only member of the new cluster {group}: entry {last_log}, revision {revision}"
        ))
    }
}

/// Describes the surviving data, and which writes are lost.
fn describe_recovery(summary: &Summary) -> String {
    let Summary {
        name,
        cluster,
        members,
        last_log,
        term,
        applied,
        revision,
        time,
    } = summary;
    let members = members.join(", ");
    let time = words::time(*time);
    let group = cluster.map_or_else(
        || "a snapshot".to_owned(),
        |cluster| format!("cluster {cluster}"),
    );
    format!(
        "{name} has the data of {group} with the members {members}\n\
         the log ends with entry {last_log} of term {term}\n\
         the ledger is at entry {applied}, revision {revision}, {time}\n\
         every write acknowledged after entry {last_log} is lost; the history is kept, and marks that gap"
    )
}
