//! Encodes and decodes the `Failure` detail of a `google.rpc.Status`.

use prost::Message as _;
use tonic::{Code, Status};
use tonic_types::pb;

use crate::v1::Failure;
use crate::v1::failure::Reason;

/// The type URL of [`Failure`] in the details of a `google.rpc.Status`.
pub const FAILURE_TYPE_URL: &str = "type.googleapis.com/holdfast.v1.Failure";

/// A status with this reason and message, and with the code that the contract assigns to the
/// reason.
pub fn status(reason: Reason, message: impl Into<String>) -> Status {
    let code = grpc_code(&reason);
    let message = message.into();
    let failure = Failure {
        reason: Some(reason),
    };
    let detail = prost_types::Any {
        type_url: FAILURE_TYPE_URL.to_owned(),
        value: failure.encode_to_vec(),
    };
    let details = pb::Status {
        code: code.into(),
        message: message.clone(),
        details: vec![detail],
    };
    Status::with_details(code, message, details.encode_to_vec().into())
}

/// The status of a call that the controller's state does not allow. Nothing was done.
pub fn refused(why: &str) -> Status {
    status(
        Reason::Refused(crate::v1::failure::Refused {
            why: why.to_owned(),
        }),
        why,
    )
}

/// The reason in a status. `None` if there is none, or none that this release knows.
pub fn failure(status: &Status) -> Option<Reason> {
    let details = pb::Status::decode(status.details()).ok()?.details;
    let detail = details
        .into_iter()
        .find(|detail| detail.type_url == FAILURE_TYPE_URL)?;
    Failure::decode(detail.value.as_slice()).ok()?.reason
}

fn grpc_code(reason: &Reason) -> Code {
    match reason {
        Reason::Invalid(_) => Code::InvalidArgument,
        Reason::NotFound(_) => Code::NotFound,
        Reason::Overloaded(_) | Reason::DiskFull(_) => Code::ResourceExhausted,
        Reason::FateUnknown(_) => Code::Unknown,
        Reason::NoLeader(_) => Code::Unavailable,
        Reason::Expired(_) => Code::DeadlineExceeded,
        Reason::TooOld(_) => Code::OutOfRange,
        Reason::Refused(_) => Code::FailedPrecondition,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::failure::{FateUnknown, TooOld};

    #[test]
    fn a_status_carries_its_reason() {
        let reason = Reason::TooOld(TooOld {
            asked: 3,
            oldest: 9,
        });
        let status = status(reason.clone(), "too old");
        assert_eq!(
            (status.code(), status.message()),
            (Code::OutOfRange, "too old")
        );
        assert_eq!(failure(&status), Some(reason));
    }

    #[test]
    fn an_unknown_outcome_needs_both_the_code_and_the_detail() {
        let unknown = status(
            Reason::FateUnknown(FateUnknown {
                why: "leadership lost".into(),
            }),
            "",
        );
        assert_eq!(unknown.code(), Code::Unknown);
        assert_eq!(failure(&Status::unknown("a proxy said so")), None);
    }

    #[test]
    fn malformed_details_have_no_reason() {
        let noise = Status::with_details(Code::Internal, "", vec![0xff, 0x01, 0x80].into());
        assert_eq!(failure(&noise), None);
    }
}
