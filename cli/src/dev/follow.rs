//! Watches manifest files and reapplies them when they change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use holdfast_api::Client;
use holdfast_k8s_translate as translate;
use holdfast_raft::Node;
use holdfast_statemachine::{Action, Source};
use notify::event::{AccessKind, AccessMode};
use notify::{EventKind, RecursiveMode, Watcher};
use tokio::sync::mpsc;

use crate::commands::{Input, Target, eprint_lines, is_refused};
use crate::failure::Failure;

/// The deadline of each call to the replicas.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Files are read after this long without a write: an editor may write several times.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// Applies manifest files, and remembers the commands that it has proposed.
pub struct Applier {
    client: Client,
    /// One of the replicas. Its ledger has the earlier declarations.
    node: Node,
    source: Source,
    paths: Vec<PathBuf>,
    lenient: bool,
    proposed: Vec<Action>,
}

/// The result of applying the files.
pub struct Outcome {
    /// How many objects the files declare.
    pub objects: usize,
    /// Refused commands, with their reasons.
    pub refused: Vec<String>,
    /// How many commands were new.
    pub proposed: usize,
}

impl Applier {
    pub fn new(
        client: Client,
        node: Node,
        source: Source,
        paths: Vec<PathBuf>,
        lenient: bool,
    ) -> Applier {
        Applier {
            client,
            node,
            source,
            paths,
            lenient,
            proposed: Vec::new(),
        }
    }

    /// Rereads the files and applies the changes.
    pub async fn reapply(&mut self) -> Result<Outcome, Failure> {
        self.apply(Input::read(&self.paths, &self.source, self.lenient)?)
            .await
    }

    /// Proposes the commands that have changed since the last call, and deletes the objects that
    /// are no longer declared.
    pub async fn apply(&mut self, mut input: Input) -> Result<Outcome, Failure> {
        input.check_settings(&self.client).await?;
        self.await_writes().await?;
        let declared = self
            .node
            .read(|ledger| translate::gone(ledger.tables(), &self.source, &BTreeMap::new()));
        input.adapt_to_ledger(&self.source, &declared)?;

        let plan = &input.plan;
        let actions: Vec<Action> = plan
            .commands
            .iter()
            .map(|command| command.action.clone())
            .collect();
        let new: Vec<Action> = actions
            .iter()
            .filter(|action| !self.proposed.contains(action))
            .cloned()
            .collect();
        let mut target = Target::new(self.client.clone(), false).await?;
        let mut results = target.declare(&self.source, &new).await?;

        self.await_writes().await?;

        let gone = self
            .node
            .read(|ledger| translate::gone(ledger.tables(), &self.source, &plan.declared));
        let deletions = translate::deletions(&gone, &self.source, None);
        let deletions: Vec<Action> = deletions
            .into_iter()
            .map(|command| command.action)
            .collect();
        results.extend(target.declare(&self.source, &deletions).await?);
        self.proposed = actions;

        // The ledger keeps no waiting request of a Pod, so these are proposed each time.
        let floating = input.list_floating_actions(&declared);
        let floated = target.declare(&self.source, &floating).await?;
        let moved = floated.iter().filter(|result| result.changed).count();
        results.extend(floated);

        let (refused, accepted): (Vec<_>, Vec<_>) = results.into_iter().partition(is_refused);
        // For example, that a deleted pool is retired until its last address is released.
        accepted
            .iter()
            .filter(|result| !result.notes.is_empty())
            .for_each(|result| eprint_lines(&result.text));
        let refused = refused
            .iter()
            .map(|result| input.format_rejection(result))
            .collect();

        Ok(Outcome {
            objects: plan.declared.len(),
            refused,
            proposed: new.len() + deletions.len() + moved,
        })
    }

    /// Waits until this replica's ledger has every acknowledged write.
    async fn await_writes(&self) -> Result<(), Failure> {
        let current = self.node.read_index(Instant::now() + CALL_TIMEOUT).await;
        current
            .map(drop)
            .map_err(|error| Failure::Replica(error.to_string()))
    }
}

/// Watches the paths for writes.
pub struct FileWatcher {
    // Watching ends when this is dropped.
    _watcher: notify::RecommendedWatcher,
    written: mpsc::Receiver<()>,
}

impl FileWatcher {
    pub fn start(paths: &[PathBuf]) -> Result<FileWatcher, Failure> {
        // A capacity of one is enough: the notification stands for any number of writes since the
        // last read.
        let (sender, written) = mpsc::channel(1);
        let mut watcher =
            notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
                let kind = event.map_or(EventKind::Any, |event| event.kind);
                // Reading the files makes events, too.
                let written = !kind.is_access()
                    || kind == EventKind::Access(AccessKind::Close(AccessMode::Write));
                if written && sender.try_send(()).is_err() {
                    // A notification is already pending, or the receiver is gone.
                }
            })
            .map_err(watch_error)?;
        for path in paths {
            if path.is_dir() {
                watcher
                    .watch(path, RecursiveMode::Recursive)
                    .map_err(watch_error)?;
            } else {
                // Editors replace a file by a new one: only a watch of the directory sees that.
                let parent = path
                    .parent()
                    .filter(|parent| !parent.as_os_str().is_empty());
                watcher
                    .watch(
                        parent.unwrap_or(Path::new(".")),
                        RecursiveMode::NonRecursive,
                    )
                    .map_err(watch_error)?;
            }
        }
        Ok(FileWatcher {
            _watcher: watcher,
            written,
        })
    }

    /// Waits for a write, and then for the debounce interval. `None`: the watcher has stopped.
    pub async fn written(&mut self) -> Option<()> {
        self.written.recv().await?;
        while let Ok(more) = tokio::time::timeout(DEBOUNCE, self.written.recv()).await {
            more?;
        }
        Some(())
    }
}

#[allow(clippy::needless_pass_by_value)]
fn watch_error(error: notify::Error) -> Failure {
    Failure::Replica(format!("watching the files: {error}"))
}
