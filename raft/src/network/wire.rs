//! Converts openraft's types and ours to and from protobuf.

use std::collections::BTreeMap;

use holdfast_api::raft::v1 as pb;
use holdfast_statemachine::codec::{self, Kind};
use holdfast_statemachine::store::KindDigests;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use tonic::Status;

use crate::error::Error;
use crate::log::{RecordKind, RecordPayload};
use crate::status::Build;
use crate::stored::Stored;
use crate::types::{Entry, LogId, StoredMembership, TypeConfig, Vote};

fn missing_field_error(field: &'static str) -> Status {
    Status::invalid_argument(format!("{field} is missing"))
}

fn invalid_argument_error(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}

pub(crate) fn encode_vote(vote: &Vote) -> pb::Ballot {
    pb::Ballot {
        term: vote.leader_id.term,
        node: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

pub(crate) fn decode_vote(ballot: Option<pb::Ballot>) -> Result<Vote, Status> {
    let ballot = ballot.ok_or_else(|| missing_field_error("ballot"))?;
    Ok(Vote::from_layout((
        ballot.term,
        ballot.node,
        ballot.committed,
    )))
}

pub(crate) fn encode_log_id(id: &LogId) -> pb::LogId {
    pb::LogId {
        term: id.leader_id.term,
        node: id.leader_id.node_id,
        index: id.index,
    }
}

pub(crate) fn decode_log_id(id: &pb::LogId) -> LogId {
    LogId::from_layout((id.term, id.node, id.index))
}

pub(crate) fn encode_vote_request(
    request: &VoteRequest<TypeConfig>,
    route: pb::Route,
) -> pb::VoteRequest {
    pb::VoteRequest {
        route: Some(route),
        ballot: Some(encode_vote(&request.vote)),
        last_log: request.last_log_id.as_ref().map(encode_log_id),
    }
}

pub(crate) fn decode_vote_request(
    request: &pb::VoteRequest,
) -> Result<VoteRequest<TypeConfig>, Status> {
    Ok(VoteRequest::new(
        decode_vote(request.ballot)?,
        request.last_log.as_ref().map(decode_log_id),
    ))
}

pub(crate) fn encode_vote_response(response: &VoteResponse<TypeConfig>) -> pb::VoteResponse {
    pb::VoteResponse {
        ballot: Some(encode_vote(&response.vote)),
        granted: response.vote_granted,
        last_log: response.last_log_id.as_ref().map(encode_log_id),
    }
}

pub(crate) fn decode_vote_response(
    response: &pb::VoteResponse,
) -> Result<VoteResponse<TypeConfig>, Status> {
    let vote = decode_vote(response.ballot)?;
    Ok(VoteResponse::new(
        vote,
        response.last_log.as_ref().map(decode_log_id),
        response.granted,
    ))
}

pub(crate) fn encode_append_request(
    request: AppendEntriesRequest<TypeConfig>,
    route: pb::Route,
    leader_ms: u64,
    progress: Option<pb::Progress>,
) -> std::io::Result<pb::AppendRequest> {
    Ok(pb::AppendRequest {
        route: Some(route),
        ballot: Some(encode_vote(&request.vote)),
        previous: request.prev_log_id.as_ref().map(encode_log_id),
        entries: request
            .entries
            .into_iter()
            .map(encode_log_entry)
            .collect::<std::io::Result<_>>()?,
        committed: request.leader_commit.as_ref().map(encode_log_id),
        leader_ms,
        progress,
        is_keep_alive: false,
    })
}

fn encode_log_entry(entry: Entry) -> std::io::Result<pb::LogEntry> {
    let id = encode_log_id(&entry.log_id);
    let kind = match &entry.payload {
        EntryPayload::Blank => pb::log_entry::Kind::Blank,
        EntryPayload::Normal(_) => pb::log_entry::Kind::Proposal,
        EntryPayload::Membership(_) => pb::log_entry::Kind::Membership,
    };
    let payload = RecordPayload::encode_entry(entry.payload)?.bytes;
    Ok(pb::LogEntry {
        id: Some(id),
        kind: kind.into(),
        payload,
    })
}

pub(crate) fn decode_append_request(
    request: pb::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
    Ok(AppendEntriesRequest {
        vote: decode_vote(request.ballot)?,
        prev_log_id: request.previous.as_ref().map(decode_log_id),
        entries: request
            .entries
            .into_iter()
            .map(decode_log_entry)
            .collect::<Result<_, _>>()?,
        leader_commit: request.committed.as_ref().map(decode_log_id),
    })
}

fn decode_log_entry(entry: pb::LogEntry) -> Result<Entry, Status> {
    let kind = match entry.kind() {
        pb::log_entry::Kind::Blank => RecordKind::Blank,
        pb::log_entry::Kind::Proposal => RecordKind::Proposal,
        pb::log_entry::Kind::Membership => RecordKind::Membership,
    };
    let id = entry
        .id
        .as_ref()
        .map(decode_log_id)
        .ok_or_else(|| missing_field_error("id"))?;
    RecordPayload {
        kind,
        bytes: entry.payload,
    }
    .into_entry(id)
    .map_err(invalid_argument_error)
}

/// A replica takes all entries of an append or none.
pub(crate) fn encode_append_response(
    response: &AppendResult<TypeConfig>,
    clock: u64,
    vitals: pb::Vitals,
) -> pb::AppendResponse {
    use pb::append_response::{Conflict, Done, Result};
    let result = match response {
        Ok(_) => Result::Done(Done {}),
        Err(AppendError::Conflict { .. }) => Result::Conflict(Conflict {}),
        Err(AppendError::HigherVote(vote)) => Result::Higher(encode_vote(vote)),
    };
    pb::AppendResponse {
        result: Some(result),
        clock,
        vitals: Some(vitals),
    }
}

/// The append had the entries after `previous`, up to `last`.
pub(crate) fn decode_append_response(
    response: pb::AppendResponse,
    previous: Option<LogId>,
    last: Option<LogId>,
) -> Result<AppendResult<TypeConfig>, Status> {
    use pb::append_response::Result;
    let result = response.result;
    Ok(match result.ok_or_else(|| missing_field_error("result"))? {
        Result::Done(_) => Ok(last),
        Result::Conflict(_) => Err(AppendError::Conflict {
            log_id: previous
                .ok_or_else(|| invalid_argument_error("the log's beginning cannot conflict"))?,
            hint: None,
        }),
        Result::Higher(ballot) => Err(AppendError::HigherVote(decode_vote(Some(ballot))?)),
    })
}

pub(crate) fn encode_own_build() -> pb::Build {
    let build = Build::current();
    pb::Build {
        rules: build.rules,
        version: build.version,
    }
}

/// `None` if the message does not say which cluster versions the build supports.
pub(crate) fn decode_build(build: Option<pb::Build>) -> Option<Build> {
    build.filter(|build| build.rules > 0).map(|build| Build {
        rules: build.rules,
        version: build.version,
    })
}

/// The error of the first entry of an append that has a newer format than this build reads.
pub(crate) fn find_newer_format_error(request: &pb::AppendRequest) -> Option<Error> {
    request.entries.iter().find_map(|entry| {
        let source = codec::newer(Kind::LogEntry, &entry.payload)?;
        Some(Error::undecodable_entry(
            entry.id.map_or(0, |id| id.index),
            source,
        ))
    })
}

pub(crate) fn encode_membership(
    membership: &StoredMembership,
) -> Result<Vec<u8>, codec::CodecError> {
    membership.encode_as(Kind::PeerRequest)
}

pub(crate) fn decode_membership(bytes: &[u8]) -> Result<StoredMembership, Status> {
    StoredMembership::decode_as(Kind::PeerRequest, bytes).map_err(invalid_argument_error)
}

/// A digest is 16 bytes, big-endian.
pub(crate) fn encode_digest(digest: u128) -> bytes::Bytes {
    digest.to_be_bytes().to_vec().into()
}

/// `None` unless there are exactly 16 bytes.
pub(crate) fn decode_digest(bytes: &[u8]) -> Option<u128> {
    bytes.try_into().ok().map(u128::from_be_bytes)
}

pub(crate) fn encode_checkpoints(checkpoints: &BTreeMap<u64, u128>) -> Vec<pb::Checkpoint> {
    checkpoints
        .iter()
        .map(|(index, sum)| pb::Checkpoint {
            index: *index,
            digest: encode_digest(*sum),
        })
        .collect()
}

/// A checkpoint whose digest cannot be read is left out.
pub(crate) fn decode_checkpoints(checkpoints: &[pb::Checkpoint]) -> BTreeMap<u64, u128> {
    let read =
        |checkpoint: &pb::Checkpoint| Some((checkpoint.index, decode_digest(&checkpoint.digest)?));
    checkpoints.iter().filter_map(read).collect()
}

pub(crate) fn encode_kind_digests(kinds: &KindDigests) -> Vec<pb::KindDigest> {
    kinds
        .sums()
        .map(|(tag, sum)| pb::KindDigest {
            tag: tag.into(),
            digest: encode_digest(sum),
        })
        .collect()
}

/// A part that cannot be read is left out.
pub(crate) fn decode_kind_digests(kinds: &[pb::KindDigest]) -> KindDigests {
    let read =
        |kind: &pb::KindDigest| Some((u8::try_from(kind.tag).ok()?, decode_digest(&kind.digest)?));
    KindDigests::new(kinds.iter().filter_map(read))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoints_round_trip() {
        let all = BTreeMap::from([(64, 7), (128, u128::MAX)]);
        assert_eq!(decode_checkpoints(&encode_checkpoints(&all)), all);
    }
}
