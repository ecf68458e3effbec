//! Helpers that reject a command: invalid field, object managed by another source, or object not
//! found.

use crate::command::OwnerRef;
use crate::object::Source;
use crate::outcome::{Note, Outcome, Rejection};
use crate::{Name, Revision};

pub(super) fn malformed(field: &str, value: &str, allowed: &str) -> Rejection {
    Rejection::Malformed {
        field: field.into(),
        value: value.into(),
        allowed: allowed.into(),
    }
}

pub(super) fn unknown(kind: &str, name: &str) -> Rejection {
    Rejection::Unknown {
        kind: kind.into(),
        name: name.into(),
    }
}

/// Rejects a change to an object that another source manages: R1.11, R1.12, R15.19.
pub(super) fn check_same_source(
    kind: &str,
    name: &str,
    recorded: &Source,
    asking: &Source,
) -> Result<(), Rejection> {
    if recorded == asking {
        return Ok(());
    }
    Err(Rejection::OtherSource {
        kind: kind.into(),
        name: name.into(),
        source_of: recorded.clone(),
    })
}

/// Rejects the release of another source's grant or binding, unless the source is `api`: R1.14.
pub(super) fn check_may_release(
    kind: &str,
    owner: &OwnerRef,
    recorded: &Source,
    asking: &Source,
) -> Result<(), Rejection> {
    if *asking == Source::Api {
        Ok(())
    } else {
        check_same_source(kind, &owner.to_string(), recorded, asking)
    }
}

/// The outcome of a release that names something that is not held: R1.16, R15.17.
pub(super) fn not_held_outcome(held_by_uid: Option<Name>, revision: Option<Revision>) -> Outcome {
    Outcome {
        notes: vec![Note::NotHeld {
            held_by_uid,
            revision,
        }],
        ..Outcome::default()
    }
}

pub(super) fn check_at_most(
    field: &str,
    count: usize,
    most: usize,
    unit: &str,
) -> Result<(), Rejection> {
    if count > most {
        return Err(malformed(
            field,
            &format!("{count} {unit}"),
            &format!("at most {most} {unit}"),
        ));
    }
    Ok(())
}
