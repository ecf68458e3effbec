//! Converts the errors of forwarded requests to and from protobuf.

use holdfast_api::raft::v1::refused::Reason;
use holdfast_api::raft::v1::{Refused, Space};
use holdfast_statemachine::rules::Rules;

use crate::error::{MemberError, ProposeError};

pub(crate) fn encode_propose_error(error: &ProposeError) -> Refused {
    let mut refused = Refused {
        message: error.to_string(),
        ..Refused::default()
    };
    let reason = match error {
        ProposeError::NotLeader { leader } => {
            refused.leader = leader.unwrap_or(0);
            Reason::NotLeader
        }
        ProposeError::Overloaded { commands, bytes } => {
            refused.size = *commands as u64;
            refused.max = *bytes as u64;
            Reason::Overloaded
        }
        ProposeError::TooLarge { unit, size, max } => {
            refused.size = *size as u64;
            refused.max = *max as u64;
            (*unit).clone_into(&mut refused.message);
            Reason::TooLarge
        }
        ProposeError::DiskFull { watermark, free } => {
            refused.watermark = *watermark;
            refused.space = free
                .iter()
                .map(|(name, free)| Space {
                    name: name.clone(),
                    free_bytes: *free,
                })
                .collect();
            Reason::DiskFull
        }
        ProposeError::Unknown { why } => {
            refused.message.clone_from(why);
            Reason::Unknown
        }
        ProposeError::Deadline { .. } => Reason::Deadline,
        ProposeError::NotReady { .. } => Reason::NotReady,
        ProposeError::Stopping => Reason::Stopping,
    };
    refused.set_reason(reason);
    refused
}

pub(crate) fn decode_propose_error(refused: Refused) -> ProposeError {
    let number = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
    match refused.reason() {
        Reason::NotLeader => ProposeError::NotLeader {
            leader: Some(refused.leader).filter(|node| *node != 0),
        },
        Reason::Overloaded => ProposeError::Overloaded {
            commands: number(refused.size),
            bytes: number(refused.max),
        },
        Reason::TooLarge => ProposeError::TooLarge {
            unit: if refused.message == "commands" {
                "commands"
            } else {
                "bytes"
            },
            size: number(refused.size),
            max: number(refused.max),
        },
        Reason::DiskFull => ProposeError::DiskFull {
            watermark: refused.watermark,
            free: refused
                .space
                .into_iter()
                .map(|space| (space.name, space.free_bytes))
                .collect(),
        },
        Reason::Deadline => ProposeError::Deadline {
            why: refused.message,
        },
        Reason::NotReady | Reason::Refused => ProposeError::NotReady {
            why: refused.message,
        },
        Reason::Stopping => ProposeError::Stopping,
        Reason::Unknown | Reason::Unspecified | Reason::Rules | Reason::NothingToReplace => {
            ProposeError::Unknown {
                why: refused.message,
            }
        }
    }
}

pub(crate) fn encode_member_error(error: MemberError) -> Refused {
    let mut refused = Refused::default();
    let (reason, message) = match error {
        MemberError::Unknown { name } => (Reason::Unspecified, name),
        MemberError::Rules {
            name,
            known,
            in_force,
        } => {
            refused.size = known.into();
            refused.max = in_force.into();
            (Reason::Rules, name)
        }
        MemberError::NothingToReplace { name } => (Reason::NothingToReplace, name),
        MemberError::Refused { why } => (Reason::Refused, why),
        MemberError::Deadline { why } => (Reason::Deadline, why),
        MemberError::NotReady { why } => (Reason::NotReady, why),
    };
    refused.set_reason(reason);
    refused.message = message;
    refused
}

/// The error from which [`encode_member_error`] made a refusal. `None`: the replica asked does not
/// lead, and the request is to be repeated.
pub(crate) fn decode_member_error(refused: &Refused) -> Option<MemberError> {
    let why = refused.message.clone();
    match refused.reason() {
        Reason::NotLeader | Reason::NotReady => None,
        Reason::Unspecified => Some(MemberError::Unknown { name: why }),
        Reason::NothingToReplace => Some(MemberError::NothingToReplace { name: why }),
        Reason::Deadline => Some(MemberError::Deadline { why }),
        Reason::Rules => {
            let number = |number: u64| Rules::try_from(number).unwrap_or(Rules::MAX);
            Some(MemberError::Rules {
                name: why,
                known: number(refused.size),
                in_force: number(refused.max),
            })
        }
        _ => Some(MemberError::Refused { why }),
    }
}
