//! The membership changes that an operator can request.

use holdfast_api::raft::v1::change_members_request::{Change, Place};

use crate::error::MemberError;

/// A membership change or a leadership transfer.
#[derive(Clone, Debug)]
pub enum MemberChange {
    /// Replaces the named member, whose data is lost, with an empty replica at the given address or
    /// at the member's own.
    Replace(String, Option<String>),
    /// Adds the empty replica with this name and address as a learner.
    AddLearner(String, String),
    /// Promotes the named learner to a voter.
    Promote(String),
    /// Changes the address of the named member.
    Update(String, String),
    /// Removes the named member.
    Remove(String),
    /// Transfers leadership to the named voter, or to the one whose log is the most up to date.
    Transfer(Option<String>),
}

impl MemberChange {
    pub(crate) fn from_wire(change: Change) -> MemberChange {
        let some = |text: String| Some(text).filter(|text| !text.is_empty());
        match change {
            Change::Replace(Place { name, address }) => MemberChange::Replace(name, some(address)),
            Change::AddLearner(Place { name, address }) => MemberChange::AddLearner(name, address),
            Change::Promote(name) => MemberChange::Promote(name),
            Change::Update(Place { name, address }) => MemberChange::Update(name, address),
            Change::Remove(name) => MemberChange::Remove(name),
            Change::Transfer(name) => MemberChange::Transfer(some(name)),
        }
    }

    pub(super) fn to_wire(&self) -> Change {
        match self.clone() {
            MemberChange::Replace(name, address) => Change::Replace(Place {
                name,
                address: address.unwrap_or_default(),
            }),
            MemberChange::AddLearner(name, address) => Change::AddLearner(Place { name, address }),
            MemberChange::Promote(name) => Change::Promote(name),
            MemberChange::Update(name, address) => Change::Update(Place { name, address }),
            MemberChange::Remove(name) => Change::Remove(name),
            MemberChange::Transfer(name) => Change::Transfer(name.unwrap_or_default()),
        }
    }
}

/// The error for a change that the cluster's state does not allow.
pub(super) fn refused_error<T>(why: impl Into<String>) -> Result<T, MemberError> {
    Err(MemberError::Refused { why: why.into() })
}

/// The error for a change that is not complete yet.
pub(super) fn deadline_error<T>(why: impl Into<String>) -> Result<T, MemberError> {
    Err(MemberError::Deadline { why: why.into() })
}
