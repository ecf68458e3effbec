//! Client errors and their CLI exit codes.

use std::fmt;

use tonic::{Code, Status};

use super::Quorum;
use crate::failure::failure;
use crate::v1::failure::Reason;

/// Why a call failed. Nothing was written, except perhaps after
/// [`FateUnknown`](ClientError::FateUnknown).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// An endpoint is neither `host:port` nor a URL.
    #[error("{endpoint:?} is not a valid endpoint: expected HOST:PORT")]
    Endpoint {
        /// The endpoint as given.
        endpoint: String,
    },
    /// No endpoint answered. Nothing was done.
    #[error("no replica is reachable: {}", Tried(.tried))]
    Unreachable {
        /// Each endpoint tried, and what went wrong there.
        tried: Vec<(String, String)>,
    },
    /// Replicas respond, but they have no leader. Nothing was done.
    #[error("{}", format_no_quorum(.quorum, .tried))]
    NoQuorum {
        /// How many voters are left.
        quorum: Quorum,
        /// Each endpoint tried, and what went wrong there.
        tried: Vec<(String, String)>,
    },
    /// The endpoints are not of one Raft cluster. Nothing was done.
    #[error(
        "the endpoints belong to different clusters, which can allocate the same IPs: {}; list the replicas of only one",
        format_clusters(.clusters)
    )]
    SeveralClusters {
        /// The ID of each cluster, with its endpoints.
        clusters: Vec<(String, Vec<String>)>,
    },
    /// A field of the request is not allowed. Nothing was done.
    #[error("{field}: {value:?} is not allowed; expected {allowed}")]
    Invalid {
        /// The field's path.
        field: String,
        /// The rejected value.
        value: String,
        /// A description of the allowed values.
        allowed: String,
    },
    /// No object has the given name. Nothing was done.
    #[error("no {kind} named {name}")]
    NotFound {
        /// The object's kind.
        kind: String,
        /// The object's name.
        name: String,
    },
    /// A limit was reached. Nothing was done; retry with backoff.
    #[error("overloaded: at most {limit} {what}")]
    Overloaded {
        /// The limited resource.
        what: String,
        /// The limit.
        limit: u64,
    },
    /// Too few replicas have free disk space. Nothing was done.
    #[error(
        "too few replicas have free disk space: {voters_with_room} of the {quorum} needed; free up space \
         (`holdfast status` shows how much each has)"
    )]
    DiskFull {
        /// The number of voters with enough space.
        voters_with_room: u32,
        /// The number required.
        quorum: u32,
    },
    /// The write may have been applied, or may be applied later. Retrying it is safe.
    #[error("outcome unknown; safe to retry: {why}")]
    FateUnknown {
        /// The cause.
        why: String,
    },
    /// The requested revision has been compacted.
    #[error(
        "history after revision {asked} has been compacted; the oldest revision to resume from is {oldest}"
    )]
    TooOld {
        /// The revision that was asked for.
        asked: u64,
        /// The lowest revision after which a watch can resume.
        oldest: u64,
    },
    /// The controller's current state does not allow the call. Nothing was done.
    #[error("{why}")]
    Refused {
        /// The reason.
        why: String,
    },
    /// A status that the contract does not define.
    #[error("{code:?}: {message}")]
    Other {
        /// The gRPC code.
        code: Code,
        /// The status message.
        message: String,
    },
}

fn format_no_quorum(quorum: &Quorum, tried: &[(String, String)]) -> String {
    if tried.is_empty() {
        quorum.to_string()
    } else {
        format!("{quorum}; {}", Tried(tried))
    }
}

fn format_clusters(clusters: &[(String, Vec<String>)]) -> String {
    clusters
        .iter()
        .map(|(id, at)| format!("cluster {id} at {}", at.join(", ")))
        .collect::<Vec<_>>()
        .join(" and ")
}

struct Tried<'a>(&'a [(String, String)]);

impl fmt::Display for Tried<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Endpoints often fail for the same reason.
        for (at, same) in self
            .0
            .chunk_by(|(_, one), (_, other)| one == other)
            .enumerate()
        {
            let between = if at == 0 { "" } else { "; " };
            let endpoints: Vec<&str> = same.iter().map(|(endpoint, _)| endpoint.as_str()).collect();
            write!(f, "{between}{}: {}", endpoints.join(", "), same[0].1)?;
        }
        Ok(())
    }
}

impl ClientError {
    /// The exit code of the `holdfast` command: 1 refused, 2 usage error, 3 unreachable or no
    /// quorum, 4 outcome unknown.
    pub fn exit_code(&self) -> u8 {
        match self {
            ClientError::NotFound { .. }
            | ClientError::DiskFull { .. }
            | ClientError::TooOld { .. }
            | ClientError::SeveralClusters { .. }
            | ClientError::Refused { .. }
            | ClientError::Other {
                code: Code::PermissionDenied | Code::Unauthenticated,
                ..
            } => 1,
            ClientError::Endpoint { .. } | ClientError::Invalid { .. } => 2,
            ClientError::Unreachable { .. }
            | ClientError::NoQuorum { .. }
            | ClientError::Overloaded { .. }
            | ClientError::Other { .. } => 3,
            ClientError::FateUnknown { .. } => 4,
        }
    }

    /// `None` if another replica may still serve the call.
    pub(super) fn from_status(status: &Status) -> Option<ClientError> {
        Some(match failure(status)? {
            Reason::Invalid(it) => ClientError::Invalid {
                field: it.field,
                value: it.value,
                allowed: it.allowed,
            },
            Reason::NotFound(it) => ClientError::NotFound {
                kind: it.kind,
                name: it.name,
            },
            Reason::Overloaded(it) => ClientError::Overloaded {
                what: it.what,
                limit: it.limit,
            },
            Reason::DiskFull(it) => ClientError::DiskFull {
                voters_with_room: it.voters_with_room,
                quorum: it.quorum,
            },
            Reason::FateUnknown(it) => ClientError::FateUnknown { why: it.why },
            Reason::TooOld(it) => ClientError::TooOld {
                asked: it.asked,
                oldest: it.oldest,
            },
            Reason::Refused(it) => ClientError::Refused { why: it.why },
            Reason::NoLeader(_) | Reason::Expired(_) => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_that_fail_alike_share_a_reason() {
        let tried = [("a:1", "refused"), ("b:1", "refused"), ("c:1", "timed out")];
        let tried = tried
            .map(|(endpoint, why)| (endpoint.to_owned(), why.to_owned()))
            .to_vec();
        let text = ClientError::Unreachable { tried }.to_string();
        assert_eq!(
            text,
            "no replica is reachable: a:1, b:1: refused; c:1: timed out"
        );
    }
}
