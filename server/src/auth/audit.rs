//! The audit log.

use super::caller::Caller;

/// The audit log lines of one RPC, one for each affected object.
///
/// A change may commit although its RPC fails or is cancelled. So dropping this also writes the
/// lines, with the result `unknown`.
pub struct Audit {
    caller: Caller,
    call: &'static str,
    objects: Vec<String>,
}

impl Audit {
    /// Call this before the RPC has any effect.
    pub fn begin(caller: Caller, call: &'static str, objects: Vec<String>) -> Audit {
        Audit {
            caller,
            call,
            objects,
        }
    }

    /// Writes the lines with the result for each object. `index` is the log entry by which the call
    /// had taken effect.
    pub fn finish<'a>(mut self, results: impl IntoIterator<Item = &'a str>, index: Option<u64>) {
        self.write_lines(results, index);
    }

    fn write_lines<'a>(&mut self, results: impl IntoIterator<Item = &'a str>, index: Option<u64>) {
        let Caller {
            user,
            role,
            address,
            ..
        } = &self.caller;
        let user = user.as_deref().unwrap_or("unknown");
        let from = address.map(tracing::field::display);
        for (on, result) in self.objects.drain(..).zip(results) {
            tracing::info!(target: "holdfast::audit", user, from, %role, call = self.call, on, result, index, "audit");
        }
    }
}

impl Drop for Audit {
    fn drop(&mut self) {
        self.write_lines(std::iter::repeat("unknown"), None);
    }
}
