//! Forwards a membership change from a replica that is not a member yet.
//!
//! An operator may run `holdfast member replace` against the empty replica, for example in its Pod.
//! That replica knows no leader, but it knows the initial members.

use std::time::{Duration, Instant};

use holdfast_api::raft::v1 as pb;

use super::change::MemberChange;
use super::router::forward_change;
use crate::error::MemberError;
use crate::network::JoinClient;
use crate::time::deadline::pause_before_retry;

/// Sends a change to the replicas at these addresses until it reaches the leader.
pub(crate) async fn forward_from_non_member(
    join_client: &JoinClient,
    addresses: &[String],
    change: &MemberChange,
    deadline: Instant,
) -> Result<(), MemberError> {
    let mut why = "this replica is not in a Raft cluster and knows no member of one".to_owned();
    loop {
        for address in addresses {
            let answer = match join_client.identify(address).await {
                Ok(answer) if answer.cluster != 0 => answer,
                Ok(_) => continue,
                Err(error) => {
                    why = error.to_string();
                    continue;
                }
            };
            let route = pb::Route {
                cluster: answer.cluster,
                target: answer.node,
            };
            match forward_change(&join_client.peers, address, route, change, deadline).await {
                Ok(done) => return done,
                Err(error) => why = error.to_string(),
            }
        }
        if addresses.is_empty() || !pause_before_retry(Duration::from_secs(1), deadline).await {
            return Err(MemberError::NotReady { why });
        }
    }
}
