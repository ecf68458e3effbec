//! The operating modes, `standalone` and `antrea` (`spec/17-mode-antrea.md`).

use std::fmt;

use serde::{Deserialize, Serialize};

/// Whether Antrea also allocates from the pools. A ledger's mode never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Mode {
    /// Holdfast is the only allocator.
    Standalone,
    /// Antrea's agents and controller also allocate, and they assign egress IPs to Nodes.
    Antrea,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Mode::Standalone => "standalone",
            Mode::Antrea => "antrea",
        })
    }
}
