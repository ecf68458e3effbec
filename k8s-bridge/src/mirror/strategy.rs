//! The trait for each mode's write logic.

use super::pass::{Next, Pass};

/// How one mode writes objects.
pub trait Strategy: Send + Sync + 'static {
    /// The strategy's own state for one object between two passes.
    type ExtraState: Default + Send + 'static;

    /// Writes the spec of an object if it needs that, and says whether the status needs a pass.
    fn write_spec(&self, pass: &mut Pass<Self::ExtraState>) -> impl Future<Output = Next> + Send;

    /// Writes the status of an object if it needs that.
    fn write_status(&self, pass: &mut Pass<Self::ExtraState>) -> impl Future<Output = Next> + Send;
}
