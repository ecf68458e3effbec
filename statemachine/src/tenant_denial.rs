//! Why a pool denies addresses to a Namespace: its Namespace selector or its quota
//! (`spec/20-tenants.md`).

use serde::{Deserialize, Serialize};

use crate::Name;
use crate::object::PoolId;

/// Why a pool denies a Namespace the requested number of addresses: R20.2, R20.8.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Barred {
    /// The pool's selector does not match the labels of the Namespace.
    #[error(
        "{pool} is restricted to Namespaces that match {selector}, and Namespace {namespace} does not"
    )]
    NotForNamespace {
        /// The pool.
        pool: PoolId,
        /// The Namespace.
        namespace: Name,
        /// The selector, in kubectl syntax.
        selector: Name,
    },
    /// The Namespace would hold more of the pool than its quota.
    #[error(
        "{pool} has a quota of {quota} for each Namespace: {namespace} has {held}, and needs {needed} more"
    )]
    OverQuota {
        /// The pool.
        pool: PoolId,
        /// The Namespace.
        namespace: Name,
        /// The maximum number of addresses per Namespace.
        quota: u32,
        /// The number of addresses that the Namespace holds.
        held: u64,
        /// The number of additional addresses requested.
        needed: u32,
    },
    /// The pool has not opted in to floating IPs. Since cluster version 5.
    #[error(
        "{pool} gives no floating IPs, because it lacks the annotation holdfast.dev/floating: \"true\""
    )]
    NotFloating {
        /// The pool.
        pool: PoolId,
    },
    /// A running sandbox may have any free address. Since cluster version 7.
    #[error(
        "{pool} allocates no free IP until the Nodes' agents have reported to the restored controller, for at \
         most five minutes"
    )]
    AwaitingAgents {
        /// The pool.
        pool: PoolId,
    },
}

impl Barred {
    /// A stable code for programs.
    pub fn code(&self) -> &'static str {
        match self {
            Barred::NotForNamespace { .. } => "NotForNamespace",
            Barred::OverQuota { .. } => "OverQuota",
            Barred::NotFloating { .. } => "NotFloating",
            Barred::AwaitingAgents { .. } => "AwaitingAgents",
        }
    }
}
