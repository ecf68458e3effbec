//! Reconciles the journal with the ledger.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_cni::{Add, Record};
use tokio::net::UnixDatagram;
use tokio::time::{Instant, timeout};
use tracing::{error, info, warn};

use super::inspection::{Inspection, Inspector};
use super::install::{Installation, OURS, PLUGINS, Task};
use super::journal::Journal;
use crate::controller::{Controller, DETACH_MAX, Undone};
use crate::files;
use crate::health::Health;

/// How often the ledger's list is requested, even if its length matches the journal.
pub const LIST: Duration = Duration::from_mins(1);

/// The reason why the agent is not ready.
#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error("{0}")]
    Controller(#[from] Undone),
    #[error("{0}")]
    Files(#[from] io::Error),
    #[error("{}", .0.join("; "))]
    Node(Vec<String>),
}

/// The agent's side of its session. Passes run in sequence, so no list is older than a reported release.
pub struct JournalSync {
    pub group: Arc<Controller>,
    pub journal: Arc<Journal>,
    pub health: Arc<Health>,
    pub installation: Installation,
}

impl JournalSync {
    /// Syncs with each heartbeat and after each DEL. Returns once the agent is uninstalled.
    pub async fn run(self, bell: UnixDatagram) {
        let (mut list_due, mut inspector) = (Instant::now(), Inspector::default());
        loop {
            let result = self.pass(&mut list_due, &mut inspector).await;
            let trouble = result.as_ref().err().map(ToString::to_string);
            if self.health.trouble.send_replace(trouble.clone()) != trouble {
                if let Some(why) = trouble { warn!(why, "not ready") } else { info!("ready") }
            }
            if result.is_ok() && self.installation.task == Task::Uninstall {
                return info!("uninstalled");
            }
            drop(timeout(self.group.pause(), bell.recv(&mut [0])).await);
            while bell.try_recv(&mut [0]).is_ok() {}
        }
    }

    /// A failed step blocks only the steps that depend on it.
    async fn pass(&self, list_due: &mut Instant, inspector: &mut Inspector) -> Result<(), SyncError> {
        let files = self.group.refresh().and(self.journal.sync());
        let (task, counts) = (self.installation.task, self.journal.counts());
        inspector.is_called |= counts.all + counts.adding > 0;
        let Inspection { networks, problems } = match task {
            Task::Leave => Inspection::default(),
            Task::Install => inspector.inspect(&self.installation).await,
            Task::Uninstall => {
                let is_needed = self.installation.find_dependent_network(&[OURS]).is_some();
                Inspection { networks: (!is_needed).then(BTreeMap::new), problems: Vec::new() }
            }
        };
        let told = self.tell(list_due, &problems).await;
        if let Some(networks) =
            networks.filter(|_| task == Task::Uninstall || self.journal.directory.accepted().exists())
        {
            self.installation.put_networks(&networks)?;
        }
        told?;
        if task == Task::Uninstall {
            self.leave().await?;
        }
        files?;
        if problems.is_empty() { Ok(()) } else { Err(SyncError::Node(problems)) }
    }

    /// Ended attachments are reported only right after a heartbeat, so that an outage leaves the journal as it was.
    async fn tell(&self, list_due: &mut Instant, problems: &[String]) -> Result<(), SyncError> {
        let expected = self.journal.recorded();
        let mut listed = self.heartbeat((Instant::now() < *list_due).then_some(expected.len()), problems).await?;
        if let Some(listed) = &mut listed {
            *list_due = Instant::now();
            for outdated in self.journal.outdated(listed).chunks(DETACH_MAX) {
                self.group.detach(outdated, Vec::new()).await?;
                listed.retain(|record| !outdated.contains(&record.add.id));
            }
        }
        let compared = listed.map_or(Ok(()), |listed| {
            *list_due = Instant::now() + LIST;
            self.journal.compare(expected, listed)
        });
        for id in self.journal.end_vanished()? {
            info!(attachment = %id, "the sandbox is gone without a CNI DEL; releasing its attachment");
        }
        let attached = self.tell_attached().await;
        loop {
            let ended = self.journal.give_up(DETACH_MAX)?;
            if ended.is_empty() {
                return attached.and(compared.map_err(SyncError::from));
            }
            let conflicts = self.journal.directory.read_conflicts().into_iter().filter(|it| ended.contains(&it.add.id));
            self.group.detach(&ended, conflicts.flat_map(|it| it.hosts).collect()).await?;
            self.journal.forget(&ended)?;
        }
    }

    async fn heartbeat(&self, expected: Option<usize>, problems: &[String]) -> Result<Option<Vec<Record>>, SyncError> {
        let answer = self.group.heartbeat(expected, problems).await;
        self.health.has_session.store(answer.is_ok(), Ordering::Relaxed);
        let directory = &self.journal.directory;
        match &answer {
            Ok(_) => files::put(&directory.accepted(), b"", 0o600).and(files::remove(&directory.refusal()))?,
            // An agent stays accepted, or refused, while the controller is unreachable.
            Err(Undone::Away(_)) if directory.accepted().exists() => {}
            Err(why) => files::put(&directory.refusal(), why.to_string().as_bytes(), 0o600)?,
        }
        Ok(answer?)
    }

    async fn tell_attached(&self) -> Result<(), SyncError> {
        let mut waits = Ok(());
        for Record { add, addresses, .. } in self.journal.untold()? {
            let add = Add { requested: addresses.iter().map(|it| it.address.addr()).collect(), ..add };
            let told = self.group.attach(&add, true).await.and_then(|recorded| {
                let lacks = |used: &&IpAddr| recorded.addresses.iter().all(|it| it.address.addr() != **used);
                let lacking = add.requested.iter().find(lacks);
                lacking.map_or(Ok(()), |used| {
                    Err(Undone::Refused(format!("the controller recorded the attachment without {used}")))
                })
            });
            match told {
                Ok(()) => self.journal.confirm(&add.id)?,
                Err(Undone::Refused(why)) => {
                    error!(
                        pod = %add.pod,
                        attachment = %add.id,
                        why,
                        "a sandbox uses IPs that may be allocated to another Pod"
                    );
                    self.journal.refuse(&add.id);
                }
                Err(undone @ Undone::NotYet(_)) => waits = Err(undone.into()),
                Err(undone @ Undone::Away(_)) => return Err(undone.into()),
            }
        }
        waits
    }

    /// The plugins stay while the runtime may call them.
    async fn leave(&self) -> Result<(), SyncError> {
        if let Some(path) = self.installation.find_dependent_network(&[&PLUGINS[..], &[OURS]].concat()) {
            return Err(SyncError::Node(vec![format!(
                "the CNI plugins stay installed while {} needs Holdfast: change that file, or restart this Node's \
                 Multus Pod if it has generated it",
                path.display()
            )]));
        }
        let left = self.journal.counts().all;
        if left > 0 {
            return Err(Undone::NotYet(format!(
                "the CNI plugins stay installed while the Node has attachments: {left} left"
            ))
            .into());
        }
        self.group.leave().await?;
        files::remove(&self.journal.directory.accepted())?;
        Ok(self.installation.remove_plugins()?)
    }
}
