//! Divergence detection: finds a replica whose ledger differs from the others' at the same log
//! index.
//!
//! Applying entries is deterministic, so equal logs give equal ledgers unless a disk, memory or a
//! build is faulty. Replicas compare their ledgers at run time. One that differs from the majority
//! stops, and its data directory is kept for investigation.
//!
//! | file | what it does |
//! |---|---|
//! | `checkpoints` | each replica keeps the digest of its ledger at every 64th entry and at the newest |
//! | `marks` | each replica keeps its rows as they were at the latest mark in the log |
//! | `rows` | the leader proposes a mark, and finds the rows in which the members differ there |
//! | `comparison` | the leader compares the voters' digests, and notifies a diverged replica |
//! | `files` | each replica compares its ledger with what is on its disk |

mod checkpoints;
mod comparison;
mod error;
mod files;
mod marks;
mod rows;

pub(crate) use checkpoints::Checkpoints;
pub(crate) use comparison::{DivergenceDetector, ensure_not_diverged};
pub(crate) use files::FileCheck;
pub(crate) use marks::Marks;
pub(crate) use rows::RowComparer;
