//! Polls the CNI's settings, and decides whether they keep the Pods' traffic from the gateway.

use std::time::Duration;

use futures::{Stream, stream};
use holdfast_k8s_preflight::{Bypass, CniSettings};
use kube::Client;
use tokio::time::sleep;
use tracing::warn;

const POLL_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// No status is published before the first settings, so a kind that the API server cannot serve must
/// not delay them for ever.
const FIRST_READ_ERRORS_MAX: u32 = 15;

struct Poller {
    client: Client,
    settings: CniSettings,
    /// Before the next read.
    pause: Duration,
    has_failed: bool,
    /// The errors that the first read may still retry.
    retries_left: u32,
}

impl Poller {
    async fn read_settings(&mut self) -> CniSettings {
        loop {
            sleep(self.pause).await;
            let read = self.settings.refresh(&self.client).await;
            if let Err(error) = &read
                && !self.has_failed
            {
                warn!(%error, "failed to read whether the CNI bypasses the gateway; keeping the last known settings");
            }
            self.has_failed = read.is_err();

            // A new leader has no earlier settings, so a failed request would hide a bypass.
            let status = read.err().map(|error| error.status_code());
            let is_transient = !matches!(status, None | Some(Some(403 | 404)));
            self.pause = if is_transient {
                RETRY_INTERVAL
            } else {
                POLL_INTERVAL
            };
            if !is_transient || self.retries_left == 0 {
                self.retries_left = 0;
                return self.settings.clone();
            }

            // While the API server is unreachable, no status can be written anyway.
            self.retries_left -= u32::from(status.flatten().is_some());
        }
    }
}

/// Reads the settings at once, and then periodically.
pub fn poll_cni_settings(client: Client) -> impl Stream<Item = CniSettings> + Send {
    let poller = Poller {
        client,
        settings: CniSettings::default(),
        pause: Duration::ZERO,
        has_failed: false,
        retries_left: FIRST_READ_ERRORS_MAX,
    };
    stream::unfold(poller, |mut poller| async move {
        let settings = poller.read_settings().await;
        Some((settings, poller))
    })
}

/// Decides whether the gateway sees the Pods' traffic. `None` if that depends on Pods that are not
/// listed yet.
///
/// A bypass holds every new Pod's readiness gate, so a tenant must not be able to fake one. A CNI
/// runs on the host network, which Pod Security denies to tenants.
pub fn check_cni(
    settings: &CniSettings,
    has_host_pods: Option<impl Fn(&str) -> bool>,
) -> Option<Result<(), String>> {
    let is_system = |namespace: &str| namespace == "kube-system";
    let bypass = match has_host_pods {
        Some(has_host_pods) => {
            settings.find_bypass(|namespace| is_system(namespace) || has_host_pods(namespace))
        }
        None if settings.find_bypass(is_system) != settings.find_bypass(|_| true) => return None,
        None => settings.find_bypass(is_system),
    };

    Some(match bypass {
        None => Ok(()),
        Some(Bypass {
            cni, mode, remedy, ..
        }) => Err(format!(
            "{cni} bypasses the Egress gateway with {mode}, so Pods leave with their Node's IP: {remedy}. \
             If that is wrong, run the controller with --ignore-cni-bypass"
        )),
    })
}
