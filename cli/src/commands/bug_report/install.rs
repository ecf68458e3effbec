//! Access to the install that the report is about.

use std::time::Duration;

use crate::commands::names::Namespaced;

/// An install in a Kubernetes cluster.
#[derive(Clone)]
pub(super) struct Install {
    pub(super) client: kube::Client,
    pub(super) stateful_set: Namespaced,
    pub(super) timeout: Duration,
}

impl Install {
    /// Limits a request, so that a hanging API server or kubelet costs only that part.
    pub(super) async fn await_response<T>(
        &self,
        request: impl Future<Output = T>,
    ) -> Result<T, String> {
        tokio::time::timeout(self.timeout, request)
            .await
            .map_err(|_| format!("timed out after {:?}", self.timeout))
    }
}
