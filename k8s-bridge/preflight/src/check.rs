//! A finding, and whether it fails preflight.

use super::finding::Finding;

/// A finding, and whether it fails preflight.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// The result, and its remedy.
    pub finding: Finding,
    /// Whether the install needs the remedy. If not, the finding is a warning.
    pub required: bool,
}

impl Check {
    /// Whether the install would fail.
    pub fn fails(&self) -> bool {
        self.required && self.finding.todo.is_some()
    }

    pub(super) fn new(finding: Finding, required: bool) -> Check {
        Check { finding, required }
    }

    /// A warning that objects could not be read. The controller's own account may not read them
    /// either.
    pub(super) fn unknown(about: &str, error: &str) -> Check {
        Check::new(Finding::unknown(about, error), false)
    }
}

impl From<Finding> for Check {
    fn from(finding: Finding) -> Check {
        Check::new(finding, true)
    }
}
