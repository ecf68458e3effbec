//! Identifies replicas that are not members yet, and asks them to join the Raft cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_api::client::with_causes;
use holdfast_api::connection::is_lookup_hanging;
use holdfast_api::raft::v1 as pb;
use tonic::Status;

use super::peers::Peers;
use crate::config::Timings;
use crate::types::{Member, NodeId};

/// Why a replica was not identified or invited.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinCallError {
    #[error("{}", .0.message())]
    Connect(#[source] Status),
    #[error("{address}: {}", source.message())]
    Identify { address: String, source: Status },
    #[error("{address} is unreachable")]
    Unreachable { address: String },
    #[error("{}", with_causes(.0))]
    Join(#[source] Status),
    #[error("the replica has not stored the cluster's ID in time: check its volume")]
    JoinTimedOut,
    #[error("the DNS lookup of {address} gets no answer")]
    LookupHangs { address: String },
}

impl JoinCallError {
    /// The cause, without the address.
    pub(crate) fn describe_cause(&self) -> String {
        match self {
            Self::Connect(source) | Self::Identify { source, .. } | Self::Join(source) => {
                with_causes(source)
            }
            Self::Unreachable { .. } => "no response".to_owned(),
            Self::JoinTimedOut | Self::LookupHangs { .. } => self.to_string(),
        }
    }
}

/// The client for the `Identify` and `Join` RPCs. These name no cluster, or one that the other
/// replica does not know yet, so they include the cluster token instead.
#[derive(Clone)]
pub(crate) struct JoinClient {
    pub(crate) peers: Peers,
    pub(crate) token: String,
    pub(crate) timings: Timings,
}

impl JoinClient {
    pub(crate) async fn identify(
        &self,
        address: &str,
    ) -> Result<pb::IdentifyResponse, JoinCallError> {
        self.identify_within(self.timings.election_min, address)
            .await
    }

    pub(crate) async fn identify_within(
        &self,
        timeout: Duration,
        address: &str,
    ) -> Result<pb::IdentifyResponse, JoinCallError> {
        let mut client = self
            .peers
            .message_client(address)
            .map_err(JoinCallError::Connect)?;
        let request = pb::IdentifyRequest {
            token: self.token.clone(),
        };
        let answer = async {
            match client.identify(request.clone()).await {
                // A restart of the replica breaks a cached connection, and only the next call
                // reconnects.
                Err(_) => client.identify(request).await,
                answer => answer,
            }
        };
        match tokio::time::timeout(timeout, answer).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            _ if is_lookup_hanging(address) => Err(JoinCallError::LookupHangs {
                address: address.to_owned(),
            }),
            Ok(Err(source)) => Err(JoinCallError::Identify {
                address: address.to_owned(),
                source,
            }),
            Err(_) => Err(JoinCallError::Unreachable {
                address: address.to_owned(),
            }),
        }
    }

    /// Asks an empty replica to join the cluster that `route` names. The replica has stored that
    /// durably when this returns. `initial_members` is empty if the cluster is already
    /// bootstrapped.
    ///
    /// The answer waits for the replica's disk, so the timeout must be much longer than an election's.
    /// The connection's pings find a dead replica sooner.
    pub(crate) async fn request_join(
        &self,
        route: pb::Route,
        address: &str,
        initial_members: &BTreeMap<NodeId, Member>,
        timeout: Duration,
    ) -> Result<(), JoinCallError> {
        let mut client = self
            .peers
            .message_client(address)
            .map_err(JoinCallError::Connect)?;
        let member = |(node, member): (&NodeId, &Member)| pb::Member {
            node: *node,
            name: member.name.clone(),
            address: member.address.clone(),
        };
        let request = pb::JoinRequest {
            token: self.token.clone(),
            route: Some(route),
            members: initial_members.iter().map(member).collect(),
        };
        match tokio::time::timeout(timeout, client.join(request)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(JoinCallError::Join(status)),
            Err(_) => Err(JoinCallError::JoinTimedOut),
        }
    }
}
