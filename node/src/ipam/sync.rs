//! Reconciles the journal with the ledger.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use holdfast_cni::{Add, Record};
use tokio::net::UnixDatagram;
use tokio::time::{Instant, timeout};
use tracing::{error, info, warn};

use super::inspection::{Inspection, Inspector};
use super::install::{CONFLIST_SUFFIX, Installation, PLUGINS, Task};
use crate::controller::{Controller, ControllerError, DETACH_MAX, LIST_INTERVAL};
use crate::files;
use crate::health::Health;
use crate::journal::Journal;

/// The reason why the agent is not ready.
#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error("{0}")]
    Controller(#[from] ControllerError),
    #[error("{0}")]
    Files(#[from] io::Error),
    #[error("{}", .0.join("; "))]
    Node(Vec<String>),
}

/// The agent's side of its session. Passes run in sequence, so no list is older than a reported release.
pub struct JournalSync {
    pub controller: Arc<Controller>,
    pub journal: Arc<Journal>,
    pub health: Arc<Health>,
    pub installation: Installation,
}

impl JournalSync {
    /// Syncs with each heartbeat and after each DEL. Returns once the agent is uninstalled.
    pub async fn run(self, bell: UnixDatagram) {
        let (mut list_due, mut inspector) = (Instant::now(), Inspector::default());
        loop {
            let result = self.sync_once(&mut list_due, &mut inspector).await;
            let trouble = result.as_ref().err().map(ToString::to_string);
            if self.health.not_ready_reason.send_replace(trouble.clone()) != trouble {
                if let Some(why) = trouble { warn!(why, "not ready") } else { info!("ready") }
            }
            if result.is_ok() && self.installation.task == Task::Uninstall {
                return info!("uninstalled");
            }
            drop(timeout(self.controller.heartbeat_interval(), bell.recv(&mut [0])).await);
            while bell.try_recv(&mut [0]).is_ok() {}
        }
    }

    /// A failed step blocks only the steps that depend on it.
    async fn sync_once(&self, list_due: &mut Instant, inspector: &mut Inspector) -> Result<(), SyncError> {
        let files = self.controller.reload_credentials().and(self.journal.sync());
        let (task, counts) = (self.installation.task, self.journal.counts());
        inspector.is_called |= counts.all + counts.adding > 0;
        let Inspection { networks, problems } = match task {
            Task::Leave => Inspection::default(),
            Task::Install => inspector.inspect(&self.installation).await,
            Task::Uninstall => {
                let is_needed = self.installation.find_dependent_network(&[CONFLIST_SUFFIX]).is_some();
                Inspection { networks: (!is_needed).then(BTreeMap::new), problems: Vec::new() }
            }
        };
        let reported = self.sync_attachments(list_due, &problems).await;
        if let Some(networks) =
            networks.filter(|_| task == Task::Uninstall || self.journal.directory.accepted().exists())
        {
            self.installation.install_networks(&networks)?;
        }
        reported?;
        if task == Task::Uninstall {
            self.finish_uninstall().await?;
        }
        files?;
        if problems.is_empty() { Ok(()) } else { Err(SyncError::Node(problems)) }
    }

    /// Ended attachments are reported only right after a heartbeat, so that an outage leaves the journal as it was.
    async fn sync_attachments(&self, list_due: &mut Instant, problems: &[String]) -> Result<(), SyncError> {
        let expected = self.journal.recorded_ids();
        let mut listed = self.send_heartbeat((Instant::now() < *list_due).then_some(expected.len()), problems).await?;
        if let Some(listed) = &mut listed {
            *list_due = Instant::now();
            for outdated in self.journal.find_outdated(listed).chunks(DETACH_MAX) {
                self.controller.detach(outdated, Vec::new()).await?;
                listed.retain(|record| !outdated.contains(&record.add.id));
            }
        }
        let compared = listed.map_or(Ok(()), |listed| {
            *list_due = Instant::now() + LIST_INTERVAL;
            self.journal.merge_ledger_list(expected, listed)
        });
        for id in self.journal.end_vanished_sandboxes()? {
            info!(attachment = %id, "the sandbox is gone without a CNI DEL; releasing its attachment");
        }
        let attached = self.report_attachments().await;
        loop {
            let ended = self.journal.remove_ended_records(DETACH_MAX)?;
            if ended.is_empty() {
                return attached.and(compared.map_err(SyncError::from));
            }
            let conflicts = self.journal.directory.read_conflicts().into_iter().filter(|it| ended.contains(&it.add.id));
            self.controller.detach(&ended, conflicts.flat_map(|it| it.hosts).collect()).await?;
            self.journal.remove_from_spool(&ended)?;
        }
    }

    async fn send_heartbeat(
        &self,
        expected: Option<usize>,
        problems: &[String],
    ) -> Result<Option<Vec<Record>>, SyncError> {
        let answer = self.controller.heartbeat(expected, problems).await;
        self.health.has_session.store(answer.is_ok(), Ordering::Relaxed);
        let directory = &self.journal.directory;
        match &answer {
            Ok(_) => files::write_atomically(&directory.accepted(), b"", 0o600)
                .and(files::remove_if_exists(&directory.refusal()))?,
            // An agent stays accepted, or refused, while the controller is unreachable.
            Err(ControllerError::Unreachable(_)) if directory.accepted().exists() => {}
            Err(why) => files::write_atomically(&directory.refusal(), why.to_string().as_bytes(), 0o600)?,
        }
        Ok(answer?)
    }

    async fn report_attachments(&self) -> Result<(), SyncError> {
        let mut waits = Ok(());
        for Record { add, addresses, .. } in self.journal.unreported_records()? {
            let add = Add { requested: addresses.iter().map(|it| it.address.addr()).collect(), ..add };
            let reported = self.controller.attach(&add, true).await.and_then(|recorded| {
                let lacks = |used: &&IpAddr| recorded.addresses.iter().all(|it| it.address.addr() != **used);
                let missing = add.requested.iter().find(lacks);
                missing.map_or(Ok(()), |used| {
                    Err(ControllerError::Refused(format!("the controller recorded the attachment without {used}")))
                })
            });
            match reported {
                Ok(()) => self.journal.mark_recorded(&add.id)?,
                Err(ControllerError::Refused(why)) => {
                    error!(
                        pod = %add.pod,
                        attachment = %add.id,
                        why,
                        "a sandbox uses IPs that may be allocated to another Pod"
                    );
                    self.journal.mark_refused(&add.id);
                }
                Err(error @ ControllerError::Pending(_)) => waits = Err(error.into()),
                Err(error @ ControllerError::Unreachable(_)) => return Err(error.into()),
            }
        }
        waits
    }

    /// The plugins stay while the runtime may call them.
    async fn finish_uninstall(&self) -> Result<(), SyncError> {
        if let Some(path) = self.installation.find_dependent_network(&[&PLUGINS[..], &[CONFLIST_SUFFIX]].concat()) {
            return Err(SyncError::Node(vec![format!(
                "the CNI plugins stay installed while {} needs Holdfast: change that file, or restart this Node's \
                 Multus Pod if it has generated it",
                path.display()
            )]));
        }
        let left = self.journal.counts().all;
        if left > 0 {
            return Err(ControllerError::Pending(format!(
                "the CNI plugins stay installed while the Node has attachments: {left} left"
            ))
            .into());
        }
        self.controller.leave().await?;
        files::remove_if_exists(&self.journal.directory.accepted())?;
        Ok(self.installation.remove_plugins()?)
    }
}
