//! Serves CNI ADD requests from the IPAM plugin.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_cni::{Add, Code, Conflict, Error, Ipam, MESSAGE_MAX};
use holdfast_listener::{Limits, Listener, Socket};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};
use tracing::{Instrument, debug, debug_span, info, warn};

use crate::controller::{Attached, Controller, ControllerError, RESPONSE_TIMEOUT};
use crate::health::Health;
use crate::journal::{Journal, PendingAdd};

/// The delay before a request to the controller is retried.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Reporting a DEL takes two round trips.
const SPOOL_POLL_INTERVAL: Duration = Duration::from_millis(10);

pub struct AddServer {
    pub controller: Arc<Controller>,
    pub journal: Arc<Journal>,
    pub health: Arc<Health>,
    /// How long an ADD waits for the controller, or for a pending reservation.
    pub wait: Duration,
}

/// Where the addresses of an ADD come from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AnswerSource {
    Controller,
    /// The record of an earlier sandbox of the Pod.
    Journal,
}

impl AnswerSource {
    /// The value in logs and metrics.
    fn label(self) -> &'static str {
        match self {
            AnswerSource::Controller => "group",
            AnswerSource::Journal => "journal",
        }
    }
}

type Answer = (AnswerSource, Attached);

fn to_cni_error(error: io::Error) -> Error {
    Code::Io.because(error)
}

impl AddServer {
    pub async fn serve(self, listener: UnixListener) -> io::Result<()> {
        let adds = Arc::new(self);
        let mut listener = Listener::new(listener, Limits::api());
        loop {
            let adds = adds.clone();
            let (plugin, _) = listener.accept().await;
            tokio::spawn(async move {
                if let Err(error) = adds.handle_connection(plugin).await {
                    warn!(%error, "the connection from the CNI plugin failed");
                }
            });
        }
    }

    async fn handle_connection(&self, mut plugin: Socket<UnixStream>) -> io::Result<()> {
        let began = Instant::now();
        let mut line = String::new();
        // A client that sends nothing is not worth a warning.
        if BufReader::new((&mut plugin).take(MESSAGE_MAX))
            .read_line(&mut line)
            .await
            .unwrap_or(0)
            == 0
        {
            return Ok(());
        }

        let add: Add = serde_json::from_str(&line)?;
        // Only the directory's owner can connect, so a valid request is enough to authenticate.
        if !plugin.ticket().authenticate(|| Ipam::TYPE.to_owned()) {
            return Ok(());
        }

        let span = debug_span!("cni_add", pod = %add.pod, attachment = %add.id);
        self.answer_plugin(plugin, &add, began)
            .instrument(span)
            .await
    }

    async fn answer_plugin(
        &self,
        mut plugin: Socket<UnixStream>,
        add: &Add,
        began: Instant,
    ) -> io::Result<()> {
        debug!(
            network = %add.network,
            pools = ?add.pools,
            requested = ?add.requested,
            "received a CNI ADD"
        );
        let answer = tokio::select! {
            // A plugin that has exited may have been followed by a DEL, which its ADD must not
            // undo.
            biased;
            _ = plugin.read_u8() => {
                debug!("the plugin has exited; abandoning the ADD");
                self.health.record_add("abandoned", began.elapsed());
                return Ok(());
            }
            answer = self.handle_add(add) => answer,
        };

        self.health.record_add(
            answer
                .as_ref()
                .map_or("failed", |(source, _)| source.label()),
            began.elapsed(),
        );
        match &answer {
            Ok((source, Attached { addresses, .. })) => {
                let by = source.label();
                info!(pod = %add.pod, attachment = %add.id, ?addresses, by, "attached");
            }
            Err(why) => warn!(pod = %add.pod, attachment = %add.id, %why, "CNI ADD failed"),
        }

        plugin
            .write_all(&serde_json::to_vec(
                &answer.map(|(_, attached)| attached.addresses),
            )?)
            .await
    }

    async fn handle_add(&self, add: &Add) -> Result<Answer, Error> {
        self.wait_for_conflict_report(add).await;
        let mut last = ControllerError::Unreachable(format!(
            "the earlier CNI DEL of {} is not reported yet",
            add.id
        ));
        let asking = async {
            // Hot-plug: the spool cannot distinguish two attachments of one interface, so the
            // earlier one must end first.
            self.wait_for_del_report(add).await.map_err(to_cni_error)?;

            let adding = self.journal.begin_add(add);
            last = ControllerError::Unreachable("no replica responded in time".to_owned());
            loop {
                self.reject_if_deleted(add)?;
                match self.try_attach(&adding).await.map_err(to_cni_error)? {
                    Ok((source, attached)) => {
                        // Not even the first packet of a selected Pod may leave under another
                        // source.
                        if let Some(gateway) = &self.health.gateway {
                            let why = gateway
                                .not_ready_reason(None)
                                .unwrap_or("the leader has not sent the Pod's IP yet".to_owned());
                            last = ControllerError::Pending(format!(
                                "the Pod's Egress rules are not installed yet: {why}"
                            ));
                            let addresses: Vec<_> = attached
                                .addresses
                                .iter()
                                .map(|ip| ip.address.addr())
                                .collect();
                            let is_reused = source == AnswerSource::Journal;

                            debug!(?addresses, "waiting for the Pod's Egress rules");
                            gateway
                                .wait_for_pod(&attached.pod_uid, &addresses, is_reused)
                                .await;
                        }
                        return self.reject_if_deleted(add).map(|()| (source, attached));
                    }
                    // A refusal is definite, so the Pod's Events should show it at once.
                    Err(ControllerError::Refused(why)) => {
                        return Err(Code::TryAgainLater.because(why));
                    }
                    Err(error) => {
                        debug!(why = %error, "no IP yet; retrying");
                        last = error;
                    }
                }
                sleep(RETRY_DELAY).await;
            }
        };

        let answer = timeout(self.wait, asking).await;
        answer.unwrap_or_else(|_| {
            let refusal = self
                .read_refusal()
                .map_or_default(|why| format!(" (last error: {why})"));
            Err(Code::TryAgainLater.because(format!("{last}{refusal}")))
        })
    }

    async fn wait_for_del_report(&self, add: &Add) -> io::Result<()> {
        let directory = &self.journal.directory;
        if !directory.has_ended(&add.id)? {
            return Ok(());
        }

        debug!("waiting until the interface's earlier DEL is reported");
        while directory.has_ended(&add.id)? {
            sleep(SPOOL_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until the address conflict of this interface's previous sandbox is reported. Before
    /// that, the controller would return the same address.
    async fn wait_for_conflict_report(&self, add: &Add) {
        let directory = &self.journal.directory;
        let is_due = |conflict: &Conflict| {
            conflict.add.is_like(add) && directory.has_ended(&conflict.add.id).unwrap_or(false)
        };
        let reported = async {
            while directory.read_conflicts().iter().any(is_due) {
                debug!("waiting until the previous sandbox's IP conflict is reported");
                sleep(RETRY_DELAY).await;
            }
        };
        // Without the controller the Pod tries its address again, which the other host may have
        // released.
        timeout(RESPONSE_TIMEOUT.min(self.wait / 2), reported)
            .await
            .ok();
    }

    /// Calls the controller once. If it is unreachable or slow, falls back to the journal where
    /// that is safe.
    async fn try_attach(
        &self,
        adding: &PendingAdd<'_>,
    ) -> io::Result<Result<Answer, ControllerError>> {
        debug!("asking the controller");
        let request = adding.build_request();
        let mut asking = pin!(self.controller.attach(&request, false));
        let in_time = timeout(RESPONSE_TIMEOUT.min(self.wait / 2), &mut asking)
            .await
            .ok();

        if matches!(in_time, None | Some(Err(ControllerError::Unreachable(_)))) {
            // The ledger may have given the IPs of a refused agent to other Pods.
            if let Some(why) = self.read_refusal() {
                debug!(why, "not using the journal: this agent is refused");
            } else if let Some(attached) = adding.reuse_addresses()? {
                debug!("no response; reusing the IPs of the Pod's earlier sandbox");
                return Ok(Ok((AnswerSource::Journal, attached)));
            } else {
                debug!("no response, and the journal has no IPs that the Pod may reuse");
            }
        }

        let answer = if let Some(answer) = in_time {
            answer
        } else {
            asking.await
        };
        if let Ok(attached) = &answer {
            adding.record_response(attached)?;
            debug!("wrote the controller's response to the journal");
        }
        Ok(answer.map(|attached| (AnswerSource::Controller, attached)))
    }

    /// The reason why the controller refuses this agent, if it does. The ledger may then have ended
    /// its attachments.
    fn read_refusal(&self) -> Option<String> {
        std::fs::read_to_string(self.journal.directory.refusal()).ok()
    }

    /// A DEL releases the IPs, so an ADD that it has overtaken must not return them.
    fn reject_if_deleted(&self, add: &Add) -> Result<(), Error> {
        if self
            .journal
            .directory
            .has_ended(&add.id)
            .map_err(to_cni_error)?
        {
            return Err(Code::TryAgainLater.because(format!(
                "{} was deleted by a CNI DEL during this ADD",
                add.id
            )));
        }
        Ok(())
    }
}
