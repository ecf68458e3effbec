//! The calls of `LedgerExtension`, and the conversions between its messages and those of `Ledger`.

use std::sync::atomic::Ordering;

use super::{Client, ClientError, RetryPolicy, ledger_extension};
use crate::v1;
use crate::v1::dry_run_request::Call;

impl Client {
    /// As [`Client::propose_repeatedly`]. It uses `Ledger` where that is enough, so that an older
    /// controller serves it.
    pub async fn propose_extended(
        &self,
        request: v1::ExtendedProposeRequest,
    ) -> Result<v1::ProposeResponse, ClientError> {
        if let Some(plain) = request.to_plain() {
            return self.propose_repeatedly(plain).await;
        }

        self.await_responsive_leader().await?;
        let ask =
            |channel, request| async move { ledger_extension(channel).propose(request).await };
        self.call_with_failover(RetryPolicy::Idempotent, request, ask)
            .await
    }

    /// A follower would forward a proposal to a leader that hangs. A linearizable read waits for the
    /// next leader.
    pub(super) async fn await_responsive_leader(&self) -> Result<(), ClientError> {
        if self.leader_may_hang.swap(false, Ordering::Relaxed) {
            self.get_settings(v1::GetSettingsRequest::default()).await?;
        }
        Ok(())
    }
}

impl v1::ExtendedCommand {
    /// Whether its `command` says all of it.
    fn is_plain(&self) -> bool {
        self.put_floating_pod.is_none() && self.peer_source.is_empty()
    }
}

impl v1::ExtendedProposeRequest {
    /// `None` if a command needs the extension.
    fn to_plain(&self) -> Option<v1::ProposeRequest> {
        let commands = self
            .commands
            .iter()
            .map(|extended| extended.command.clone().filter(|_| extended.is_plain()));

        Some(v1::ProposeRequest {
            source: self.source.clone(),
            commands: commands.collect::<Option<_>>()?,
        })
    }
}

impl From<v1::Command> for v1::ExtendedCommand {
    fn from(command: v1::Command) -> v1::ExtendedCommand {
        v1::ExtendedCommand {
            command: Some(command),
            ..v1::ExtendedCommand::default()
        }
    }
}

impl From<v1::ProposeRequest> for v1::ExtendedProposeRequest {
    fn from(request: v1::ProposeRequest) -> v1::ExtendedProposeRequest {
        v1::ExtendedProposeRequest {
            source: request.source,
            commands: request.commands.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<v1::DryRunRequest> for v1::ExtendedDryRunRequest {
    fn from(request: v1::DryRunRequest) -> v1::ExtendedDryRunRequest {
        let mut extended = v1::ExtendedDryRunRequest::default();
        match request.call {
            Some(Call::Propose(propose)) => extended.propose = Some(propose.into()),
            Some(Call::Declarations(declarations)) => extended.declarations = Some(declarations),
            None => {}
        }
        extended
    }
}
