//! Polls the CNI's settings, and decides whether they keep the Pods' traffic from the gateway.

use std::time::Duration;

use futures::{Stream, stream};
use holdfast_k8s_preflight::{Bypass, CniSettings};
use kube::Client;
use tokio::time::sleep;
use tracing::warn;

const POLL_INTERVAL: Duration = Duration::from_secs(15);
const RETRIES: u32 = 2;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Reads the settings at once, and then periodically.
pub fn poll_cni_settings(client: Client) -> impl Stream<Item = CniSettings> + Send {
    let start = (client, CniSettings::default(), Duration::ZERO, false);
    stream::unfold(
        start,
        |(client, mut settings, pause, had_failed)| async move {
            sleep(pause).await;

            // A new leader has no earlier settings, so one failed request would hide a bypass.
            let mut read = settings.refresh(&client).await;
            for _ in 0..RETRIES {
                if read
                    .as_ref()
                    .is_err_and(|error| !matches!(error.status_code(), Some(403 | 404)))
                {
                    sleep(RETRY_PAUSE).await;
                    read = settings.refresh(&client).await;
                }
            }

            if let Err(error) = &read
                && !had_failed
            {
                warn!(%error, "failed to read whether the CNI bypasses the gateway; keeping the last known settings");
            }
            Some((
                settings.clone(),
                (client, settings, POLL_INTERVAL, read.is_err()),
            ))
        },
    )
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
