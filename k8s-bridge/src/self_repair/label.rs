//! The label in which a repair records its state, so that the next leader can continue it.

use std::fmt;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::ResourceExt;

/// Its value is `ROLE-MEMBER[-DELETIONS-PVC]`.
pub(super) const REPAIR_LABEL: &str = "holdfast.dev/self-repair";

/// What a volume is to its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// It has the member's data, and self-repair has begun to leave it.
    Original,
    /// It has the member's data, and self-repair has no move to undo.
    Kept,
    /// A replacement that self-repair has left.
    Failed,
}

impl Role {
    fn name(self) -> &'static str {
        match self {
            Role::Original => "original",
            Role::Kept => "kept",
            Role::Failed => "failed",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Label {
    pub(super) role: Role,
    pub(super) member: u64,
    pub(super) spent: Spent,
}

/// What a repair has used of its budget.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Spent {
    pub(super) deletions: u8,
    /// The UID of the last PVC that was counted, without dashes.
    claim: String,
}

impl Spent {
    /// Counts the deletion of this PVC. Resuming an interrupted one costs nothing.
    pub(super) fn add_deletion(&self, claim: &PersistentVolumeClaim) -> Spent {
        let claim = claim.uid().unwrap_or_default().replace('-', "");
        let deletions = self.deletions.saturating_add(u8::from(claim != self.claim));
        Spent { deletions, claim }
    }
}

impl Label {
    pub(super) fn read(volume: &PersistentVolume) -> Option<Label> {
        let mut parts = volume.labels().get(REPAIR_LABEL)?.split('-');
        let name = parts.next()?;
        let mut roles = [Role::Original, Role::Kept, Role::Failed].into_iter();

        Some(Label {
            role: roles.find(|role| role.name() == name)?,
            member: u64::from_str_radix(parts.next()?, 16).ok()?,
            spent: Spent {
                deletions: parts.next().map_or(Ok(0), str::parse).ok()?,
                claim: parts.next().unwrap_or_default().to_owned(),
            },
        })
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.role.name(), self.member)?;
        if self.spent.deletions > 0 {
            write!(f, "-{}-{}", self.spent.deletions, self.spent.claim)?;
        }
        Ok(())
    }
}

pub(super) fn has_role(volume: &PersistentVolume, role: Role) -> bool {
    Label::read(volume).is_some_and(|label| label.role == role)
}
