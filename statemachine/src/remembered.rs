//! The rows by which the ledger knows whose an address was (`spec/28-allocation-order.md`).

use serde::{Deserialize, Serialize};

use crate::holder::Holder;
use crate::set_aside::RETURN_PERIOD;
use crate::{Millis, Name};

/// The most remembered addresses of one Namespace, and also the most recorded ones: those of a
/// dual-stack StatefulSet with the default limit of replicas.
pub const PER_NAMESPACE_MAX: usize = 20_000;

/// The last static owner that freed an address: R28.4.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RememberedRow {
    /// An ordinal, an Egress, or a Pod under the name of its identity. See also
    /// [`RememberedRow::without_owner`].
    pub owner: Holder,
    /// When it freed the address.
    pub since: Millis,
    /// Whether the address was confirmed: R25.18.
    pub was_confirmed: bool,
}

impl RememberedRow {
    /// The row of an address that `owner` freed at `since`.
    pub fn new(owner: Holder, since: Millis, was_confirmed: bool) -> RememberedRow {
        RememberedRow {
            owner,
            since,
            was_confirmed,
        }
    }

    /// The row of an address that another kind of owner freed, and that returns to nobody: R28.11.
    pub fn without_owner(since: Millis) -> RememberedRow {
        RememberedRow::new(
            Holder::Observed {
                owner: Name::default(),
            },
            since,
            false,
        )
    }

    /// Whether a static owner freed the address.
    pub fn has_owner(&self) -> bool {
        !matches!(self.owner, Holder::Observed { .. })
    }

    /// When the ledger forgets it.
    pub fn until(&self) -> Millis {
        self.since.saturating_add(RETURN_PERIOD)
    }
}

/// A StatefulSet, IPAMClaim or identity whose record names an address that it cannot have: R28.10.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisplacedRow {
    /// When the ledger forgets it.
    pub until: Millis,
}

impl DisplacedRow {
    /// The row of an owner whose record arrived at `since`.
    pub fn new(since: Millis) -> DisplacedRow {
        DisplacedRow {
            until: since.saturating_add(RETURN_PERIOD),
        }
    }
}

/// Marks a held address that its owner has used, and so waits for in a conflict: R25.18.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmedRow {}
