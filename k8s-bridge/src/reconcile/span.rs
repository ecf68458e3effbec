//! The tracing span of a reconcile.

use holdfast_k8s_objects::key::Key;
use tracing::{Span, debug_span};

/// A pass takes all of its objects through one step before the next, so each step opens the
/// object's span again.
pub(super) fn build_span(key: &Key) -> Span {
    debug_span!("reconcile", object = %key)
}
