//! Detects that etcd was restored to an earlier state.
//!
//! A watch cannot: the API server accepts a resourceVersion from the future, and sends nothing
//! until etcd reaches it. But the leader writes its Lease every few seconds, so every backup has an
//! older Lease than the last one written.
//!
//! An API server that keeps running through the restore serves its old cache, so a list may still
//! return a version from the future. After a restore, no watch may therefore begin at a later
//! version than the Lease's next write.

use std::time::Duration;

use http::Uri;
use tokio::sync::watch;
use tokio::time::sleep;

/// The least time between two lists from an API server with a stale cache.
const STALE_CACHE_PAUSE: Duration = Duration::from_secs(30);

/// The evidence of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Evidence {
    /// The Lease is older than it was. `found` is 0 if it is missing.
    #[error(
        "etcd was restored, or the Lease was deleted: its resourceVersion went back from {written} to {found}"
    )]
    OlderLease { written: u64, found: u64 },
    /// A watch began at a version that etcd has not reached.
    #[error(
        "etcd was restored and is at revision {revision}, but an API server listed resourceVersion {watched}: restart \
         all API servers"
    )]
    StaleCache { revision: u64, watched: u64 },
}

#[derive(Default)]
struct State {
    /// The version of the Lease's last write.
    written: u64,
    /// Whether the Lease has ever gone back.
    was_restored: bool,
    /// Whether a watch was ahead of the Lease before any restore. Leases are then in an etcd of
    /// their own.
    has_unrelated_versions: bool,
    /// The highest version at which a watch of this session began.
    watched: u64,
    /// Why the lists of this session are outdated.
    evidence: Option<Evidence>,
    /// Whether the IPs of the owners that the restore has removed are yet to be set aside.
    has_unprotected_owners: bool,
}

/// Compares the resourceVersions of the Lease and of the watches. It outlives the leader sessions.
#[derive(Default)]
pub struct RestoreDetector(watch::Sender<State>);

/// A version that is missing or no number counts as 0.
fn parse_version(version: Option<&str>) -> u64 {
    version.and_then(|text| text.parse().ok()).unwrap_or(0)
}

impl RestoreDetector {
    /// Forgets what concerns the previous session's lists. Call it before anything is listed.
    pub fn begin_session(&self) {
        self.0.send_modify(|state| {
            state.watched = 0;
            state.evidence = None;
        });
    }

    /// Records the version of the Lease as it was read, or `None` if it is missing.
    pub fn record_lease_read(&self, version: Option<&str>) {
        let found = parse_version(version);
        self.0.send_modify(|state| {
            if found < state.written {
                state.evidence = Some(Evidence::OlderLease {
                    written: state.written,
                    found,
                });
                state.has_unprotected_owners = true;
                state.was_restored = true;
                state.written = found;
            }
        });
    }

    /// Records a write of the Lease, whose version is etcd's newest revision. `watched` is
    /// [`Self::watched_version`] from before the write.
    pub fn record_lease_write(&self, version: Option<&str>, watched: u64) {
        let revision = parse_version(version);
        self.0.send_modify(|state| {
            state.written = revision;

            // A new session may have begun during the write.
            let watched = watched.min(state.watched);
            if watched <= revision || state.has_unrelated_versions {
                return;
            }

            if state.was_restored {
                state
                    .evidence
                    .get_or_insert(Evidence::StaleCache { revision, watched });
                state.has_unprotected_owners = true;
            } else {
                state.has_unrelated_versions = true;
            }
        });
    }

    /// Records the version at which a request begins a watch, if it does.
    pub fn record_request(&self, uri: &Uri) {
        let mut parameters = uri.query().unwrap_or_default().split('&');
        if parameters
            .clone()
            .any(|parameter| parameter == "watch=true")
        {
            let version = parse_version(
                parameters.find_map(|parameter| parameter.strip_prefix("resourceVersion=")),
            );
            self.0
                .send_modify(|state| state.watched = state.watched.max(version));
        }
    }

    /// The highest version at which a watch of this session began.
    pub fn watched_version(&self) -> u64 {
        self.0.borrow().watched
    }

    /// Returns once this session must list everything again.
    pub async fn wait_for_restore(&self) -> Evidence {
        let pause = sleep(STALE_CACHE_PAUSE);
        let found = self
            .0
            .subscribe()
            .wait_for(|state| state.evidence.is_some())
            .await
            .map(|state| state.evidence);
        let evidence = found
            .ok()
            .flatten()
            .expect("the sender is borrowed, so the wait ends only with evidence");

        if matches!(evidence, Evidence::StaleCache { .. }) {
            pause.await;
        }
        evidence
    }

    /// Whether a restore may have removed owners whose IPs are not set aside yet.
    pub fn has_unprotected_owners(&self) -> bool {
        self.0.borrow().has_unprotected_owners
    }

    /// Records that those IPs are set aside, unless the lists that showed the owners are outdated
    /// already.
    pub fn mark_owners_protected(&self) {
        self.0
            .send_modify(|state| state.has_unprotected_owners = state.evidence.is_some());
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;

    fn renew(detector: &RestoreDetector, found: u64, written: u64) {
        detector.record_lease_read(Some(&found.to_string()));
        detector.record_lease_write(Some(&written.to_string()), detector.watched_version());
    }

    fn watch_from(detector: &RestoreDetector, version: u64) {
        let uri = format!("/api/v1/pods?&watch=true&timeoutSeconds=290&resourceVersion={version}");
        detector.record_request(&uri.parse().expect("is a URI"));
    }

    async fn find_evidence(detector: &RestoreDetector) -> Option<Evidence> {
        timeout(Duration::from_mins(1), detector.wait_for_restore())
            .await
            .ok()
    }

    #[tokio::test(start_paused = true)]
    async fn another_writer_or_a_separate_etcd_for_leases_is_no_restore() {
        let detector = RestoreDetector::default();
        renew(&detector, 0, 10);
        watch_from(&detector, 9_000);
        renew(&detector, 15, 20);

        assert_eq!(find_evidence(&detector).await, None);
        assert!(!detector.has_unprotected_owners());

        // A deleted Lease costs one list.
        renew(&detector, 0, 25);
        detector.begin_session();
        watch_from(&detector, 9_100);
        renew(&detector, 25, 30);
        assert_eq!(find_evidence(&detector).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stale_cache_is_listed_again_at_intervals_until_it_is_fresh() {
        let detector = RestoreDetector::default();
        renew(&detector, 0, 900);
        renew(&detector, 100, 101);
        assert_eq!(
            find_evidence(&detector).await,
            Some(Evidence::OlderLease {
                written: 900,
                found: 100
            })
        );

        let began = Instant::now();
        detector.begin_session();
        watch_from(&detector, 905);
        renew(&detector, 101, 902);
        detector.mark_owners_protected();
        assert_eq!(
            find_evidence(&detector).await,
            Some(Evidence::StaleCache {
                revision: 902,
                watched: 905
            })
        );
        assert!(began.elapsed() >= STALE_CACHE_PAUSE && detector.has_unprotected_owners());

        detector.begin_session();
        watch_from(&detector, 903);
        renew(&detector, 902, 904);
        detector.mark_owners_protected();
        assert_eq!(find_evidence(&detector).await, None);
        assert!(!detector.has_unprotected_owners());
    }
}
