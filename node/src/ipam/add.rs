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
use tracing::{info, warn};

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

/// The source of the response, and the allocated addresses.
type Answer = (&'static str, Attached);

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
        let answer = tokio::select! {
            // A plugin that has exited may have been followed by a DEL, which its ADD must not
            // undo.
            biased;
            _ = plugin.read_u8() => {
                self.health.record_add("abandoned", began.elapsed());
                return Ok(());
            }
            answer = self.handle_add(&add) => answer,
        };
        self.health.record_add(
            answer.as_ref().map_or("failed", |(by, _)| by),
            began.elapsed(),
        );
        match &answer {
            Ok((by, Attached { addresses, .. })) => {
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
            while self
                .journal
                .directory
                .has_ended(&add.id)
                .map_err(to_cni_error)?
            {
                sleep(SPOOL_POLL_INTERVAL).await;
            }
            let adding = self.journal.begin_add(add);
            last = ControllerError::Unreachable("no replica responded in time".to_owned());
            loop {
                self.reject_if_deleted(add)?;
                match self.try_attach(&adding).await.map_err(to_cni_error)? {
                    Ok((by, attached)) => {
                        // Not even the first packet of a selected Pod may leave under another
                        // source.
                        if let Some(gateway) = &self.health.gateway {
                            let why = gateway
                                .not_ready_reason(None)
                                .unwrap_or("the leader has not sent the Pod's IP yet".to_owned());
                            last = ControllerError::Pending(format!(
                                "the Pod's Egress rules are not programmed yet: {why}"
                            ));
                            let addresses: Vec<_> = attached
                                .addresses
                                .iter()
                                .map(|ip| ip.address.addr())
                                .collect();
                            gateway
                                .wait_for_pod(&attached.pod_uid, &addresses, by == "journal")
                                .await;
                        }
                        return self.reject_if_deleted(add).map(|()| (by, attached));
                    }
                    Err(ControllerError::Refused(why)) => {
                        return Err(Code::TryAgainLater.because(why));
                    }
                    Err(error) => last = error,
                }
                sleep(RETRY_DELAY).await;
            }
        };
        let answer = timeout(self.wait, asking).await;
        answer.unwrap_or_else(|_| {
            let refusal = self
                .read_refusal()
                .map(|why| format!(" (last error: {why})"))
                .unwrap_or_default();
            Err(Code::TryAgainLater.because(format!("{last}{refusal}")))
        })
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
        let request = adding.build_request();
        let mut asking = pin!(self.controller.attach(&request, false));
        let in_time = timeout(RESPONSE_TIMEOUT.min(self.wait / 2), &mut asking)
            .await
            .ok();
        if matches!(in_time, None | Some(Err(ControllerError::Unreachable(_))))
            && self.read_refusal().is_none()
            && let Some(attached) = adding.reuse_addresses()?
        {
            return Ok(Ok(("journal", attached)));
        }
        let answer = if let Some(answer) = in_time {
            answer
        } else {
            asking.await
        };
        if let Ok(attached) = &answer {
            adding.record_response(attached)?;
        }
        Ok(answer.map(|attached| ("group", attached)))
    }

    /// The reason why the controller refuses this agent, if it does. The ledger may then have ended
    /// its attachments.
    fn read_refusal(&self) -> Option<String> {
        std::fs::read_to_string(self.journal.directory.refusal()).ok()
    }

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
