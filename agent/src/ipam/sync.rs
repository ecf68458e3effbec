//! Reconciles the journal with the ledger.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use holdfast_api::sandbox::NODE_NAME_TAKEN;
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

/// The state that one pass leaves for the next.
struct SyncMemory {
    /// When the ledger's list is requested again.
    list_due: Instant,
    inspector: Inspector,
    /// Why the networks could not be written. The next heartbeat reports it.
    install_error: Option<String>,
}

/// The agent's side of its session. Passes run in sequence, so no list is older than a reported
/// release.
pub struct JournalSync {
    pub controller: Arc<Controller>,
    pub journal: Arc<Journal>,
    pub health: Arc<Health>,
    pub installation: Installation,
}

impl JournalSync {
    /// Syncs with each heartbeat and after each DEL. Returns once the agent is uninstalled.
    pub async fn run(self, bell: UnixDatagram) {
        let mut memory = SyncMemory {
            list_due: Instant::now(),
            inspector: Inspector::default(),
            install_error: None,
        };
        let mut last_trouble = self.health.not_ready_reason.borrow().clone();
        let mut was_ready = false;

        loop {
            let result = self.sync_once(&mut memory).await;
            if result.is_ok() && self.installation.task == Task::Uninstall {
                self.health.not_ready_reason.send_replace(None);
                return info!("uninstalled");
            }

            // A DaemonSet replaces all of its unready Pods at once. Without a leader, none of the
            // new ones could start.
            let is_outage = was_ready
                && matches!(
                    result,
                    Err(SyncError::Controller(ControllerError::Unreachable(_)))
                );
            let trouble = result.err().map(|error| error.to_string());
            was_ready |= trouble.is_none();
            self.health
                .not_ready_reason
                .send_replace(trouble.clone().filter(|_| !is_outage));

            if trouble != last_trouble {
                match &trouble {
                    None => info!("ready"),
                    Some(why) if is_outage => {
                        warn!(
                            why,
                            will_retry = true,
                            "lost contact with the controller; staying ready"
                        );
                    }
                    Some(why) => warn!(why, "not ready"),
                }
                last_trouble = trouble;
            }

            drop(timeout(self.controller.heartbeat_interval(), bell.recv(&mut [0])).await);
            while bell.try_recv(&mut [0]).is_ok() {}
        }
    }

    /// A failed step blocks only the steps that depend on it.
    async fn sync_once(&self, memory: &mut SyncMemory) -> Result<(), SyncError> {
        let files = self
            .controller
            .reload_credentials()
            .and(self.journal.sync());
        let task = self.installation.task;
        let Inspection { networks, problems } = self.inspect_node(&mut memory.inspector).await;

        let to_report: Vec<String> = memory
            .install_error
            .iter()
            .chain(&problems)
            .cloned()
            .collect();
        let reported = self
            .sync_attachments(&mut memory.list_due, &to_report)
            .await;

        if let Some(networks) =
            networks.filter(|_| task == Task::Uninstall || self.is_node_managed(&reported))
        {
            let installed = self.installation.install_networks(&networks);
            memory.install_error = installed.as_ref().err().map(ToString::to_string);
            installed?;
        }

        // An outage must not hide a problem of the Node.
        let checked = files.map_err(SyncError::from).and(if problems.is_empty() {
            Ok(())
        } else {
            Err(SyncError::Node(problems))
        });
        if matches!(
            reported,
            Err(SyncError::Controller(ControllerError::Unreachable(_)))
        ) {
            return checked.and(reported);
        }
        reported?;

        if task == Task::Uninstall {
            self.finish_uninstall().await?;
        }
        checked
    }

    async fn inspect_node(&self, inspector: &mut Inspector) -> Inspection {
        let counts = self.journal.counts();
        inspector.is_called |= counts.all + counts.adding > 0;

        match self.installation.task {
            Task::Leave => Inspection::default(),
            Task::Install => inspector.inspect(&self.installation).await,
            Task::Uninstall => {
                let is_needed = self
                    .installation
                    .find_dependent_network(&[CONFLIST_SUFFIX])
                    .is_some();
                Inspection {
                    networks: (!is_needed).then(BTreeMap::new),
                    problems: Vec::new(),
                }
            }
        }
    }

    /// Whether this Node's Pods get their IPs from the controller. Where another machine has the
    /// Node's name, they should wait for it, and not start with the IPs of another network.
    fn is_node_managed(&self, reported: &Result<(), SyncError>) -> bool {
        self.journal.directory.accepted().exists()
            || matches!(reported, Err(SyncError::Controller(ControllerError::Refused(why))) if why.starts_with(NODE_NAME_TAKEN))
    }

    /// Whether the controller has recently confirmed the journal, and there is nothing to report.
    fn is_in_sync(&self) -> io::Result<bool> {
        if !self
            .controller
            .is_heartbeat_redundant(self.journal.recorded_ids().len())
        {
            return Ok(false);
        }

        self.end_vanished_sandboxes()?;
        Ok(self.journal.directory.ended()?.is_empty()
            && self.journal.unreported_records()?.is_empty())
    }

    fn end_vanished_sandboxes(&self) -> io::Result<()> {
        for id in self.journal.end_vanished_sandboxes()? {
            info!(attachment = %id, "the sandbox is gone without a CNI DEL; releasing its attachment");
        }
        Ok(())
    }

    /// Ended attachments are reported only right after a heartbeat, so that an outage leaves the
    /// journal as it was.
    async fn sync_attachments(
        &self,
        list_due: &mut Instant,
        problems: &[String],
    ) -> Result<(), SyncError> {
        let is_list_due = Instant::now() >= *list_due;
        if !is_list_due && problems.is_empty() && self.is_in_sync()? {
            return Ok(());
        }

        let expected = self.journal.recorded_ids();
        let mut listed = self
            .send_heartbeat((!is_list_due).then_some(expected.len()), problems)
            .await?;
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

        self.end_vanished_sandboxes()?;
        let attached = self.report_attachments().await;
        // The leader withholds the IPs of a sandbox whose attachment is pending.
        if let (Ok(()), Ok(()) | Err(SyncError::Controller(ControllerError::Pending(_)))) =
            (&compared, &attached)
        {
            self.controller.finish_report();
        }

        loop {
            let ended = self.journal.remove_ended_records(DETACH_MAX)?;
            if ended.is_empty() {
                return attached.and(compared.map_err(SyncError::from));
            }
            let conflicts = self
                .journal
                .directory
                .read_conflicts()
                .into_iter()
                .filter(|conflict| ended.contains(&conflict.add.id));
            self.controller
                .detach(
                    &ended,
                    conflicts.flat_map(|conflict| conflict.hosts).collect(),
                )
                .await?;
            self.journal.remove_from_spool(&ended)?;
        }
    }

    async fn send_heartbeat(
        &self,
        expected: Option<usize>,
        problems: &[String],
    ) -> Result<Option<Vec<Record>>, SyncError> {
        let answer = self.controller.heartbeat(expected, problems).await;
        self.health.record_heartbeat(answer.is_ok());
        let directory = &self.journal.directory;
        match &answer {
            Ok(_) => files::write_atomically(&directory.accepted(), b"", 0o600)
                .and(files::remove_if_exists(&directory.refusal()))?,
            // An agent stays accepted, or refused, while the controller is unreachable.
            Err(ControllerError::Unreachable(_)) if directory.accepted().exists() => {}
            Err(why) => {
                files::write_atomically(&directory.refusal(), why.to_string().as_bytes(), 0o600)?;
            }
        }
        Ok(answer?)
    }

    async fn report_attachments(&self) -> Result<(), SyncError> {
        let mut waits = Ok(());
        for Record { add, addresses, .. } in self.journal.unreported_records()? {
            let add = Add {
                requested: addresses
                    .iter()
                    .map(|assigned| assigned.address.addr())
                    .collect(),
                ..add
            };
            let reported = self
                .controller
                .attach(&add, true)
                .await
                .and_then(|recorded| {
                    let lacks = |used: &&IpAddr| {
                        recorded
                            .addresses
                            .iter()
                            .all(|assigned| assigned.address.addr() != **used)
                    };
                    let missing = add.requested.iter().find(lacks);
                    missing.map_or(Ok(()), |used| {
                        Err(ControllerError::Refused(format!(
                            "the controller recorded the attachment without {used}"
                        )))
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
        if let Some(path) = self
            .installation
            .find_dependent_network(&[&PLUGINS[..], &[CONFLIST_SUFFIX]].concat())
        {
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
