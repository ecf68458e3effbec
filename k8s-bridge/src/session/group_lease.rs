//! The Lease that stops two Holdfast installations from managing one Kubernetes cluster.
//!
//! This is not leader election, which Raft does. The holder is the Raft cluster, so a new leader
//! continues with the Lease at once. Two installations would allocate the same addresses, so a
//! leader acquires the Lease before any other API request, and renews it while it leads.
//!
//! No clocks are compared. As in `client-go` leader election, the Lease expires only once a
//! candidate has seen no change to it for [`DURATION`]. The holder stops writing once its last
//! renewal is older than `WRITES`. The difference is the request timeout, so a request sent in time
//! completes or is abandoned before another installation acts. This is not fencing: a request can
//! still arrive late if the network delays it for longer, or if the process is paused between the
//! check and the send.

use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_client::{REQUEST_TIMEOUT, or_absent, with_timeout};
use holdfast_k8s_objects::FIELD_MANAGER;
use holdfast_k8s_preflight::group_lease::REPLICA_ANNOTATION;
use http::{Method, Request};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use kube::api::PostParams;
use kube::client::Body;
use kube::{Api, Client, ResourceExt};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::data_volume::{DataVolume, VOLUMES_ANNOTATION};
use super::etcd_restore::RestoreDetector;
use super::reverted_ledger::{record_revision, reopen_if_reverted};
use crate::diagnostics::report::Report;
use crate::events::micro_time;
use crate::ledger::term_ledger::TermLedger;

pub use holdfast_k8s_preflight::group_lease::{DURATION, Holder, NAME, NAMESPACE, serving};

/// The interval between renewals, and between checks of another Raft cluster's Lease.
pub const RENEWAL: Duration = Duration::from_secs(5);
/// How long after a renewal the holder may still send writes.
const WRITE_WINDOW: Duration = DURATION.saturating_sub(REQUEST_TIMEOUT);
/// How long a write waits for the next renewal before it fails.
const RENEWAL_WAIT_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay after a failed renewal.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The most consecutive conflicts after which a renewal is retried.
const CONFLICTS_MAX: u32 = 5;

/// Whether the API server accepts this client, and reads the Lease for it.
pub async fn is_readable(client: &Client) -> bool {
    let leases: Api<Lease> = Api::namespaced(client.clone(), NAMESPACE);
    let read =
        with_timeout(async { or_absent::<Lease, _>(leases.get(NAME).await, &(), NAME) }).await;
    read.inspect_err(|error| tracing::debug!(%error, "cannot read the Lease"))
        .is_ok()
}

/// The Lease as the leader of one Raft cluster sees it, during one leader session.
pub struct GroupLease {
    leases: Api<Lease>,
    /// The id of this Raft cluster.
    cluster: String,
    /// A human-readable name of this replica.
    replica: String,
    /// The version of another Raft cluster's Lease, and since when it has not changed.
    other: Mutex<Option<(String, Instant)>>,
    /// The deadline for sending writes. `None` while this Raft cluster does not hold the Lease.
    writes_until: watch::Sender<Option<Instant>>,
    restores: Arc<RestoreDetector>,
    volume: Option<Arc<DataVolume>>,
    /// The ledger whose revision the Lease records.
    ledger: Option<TermLedger>,
    /// How long another Raft cluster's Lease must stay unchanged before this one takes it.
    expiry: Duration,
}

impl GroupLease {
    /// Creates a handle. It does not acquire the Lease.
    pub fn new(client: &Client, cluster: &str) -> GroupLease {
        let host = hostname::get()
            .ok()
            .and_then(|name| name.into_string().ok())
            .filter(|name| !name.is_empty());
        let host = host.unwrap_or_else(|| "unknown host".to_owned());
        GroupLease {
            leases: Api::namespaced(client.clone(), NAMESPACE),
            cluster: cluster.to_owned(),
            replica: format!("{host}, Namespace {}", client.default_namespace()),
            other: Mutex::default(),
            writes_until: watch::Sender::new(None),
            restores: Arc::default(),
            volume: None,
            ledger: None,
            expiry: DURATION,
        }
    }

    /// Reports the versions of the Lease, and the requests of [`guard`](Self::guard), to this
    /// detector.
    pub(super) fn with_restore_detector(self, restores: Arc<RestoreDetector>) -> GroupLease {
        GroupLease { restores, ..self }
    }

    pub(super) fn with_volume(self, volume: Option<Arc<DataVolume>>) -> GroupLease {
        GroupLease { volume, ..self }
    }

    pub(super) fn with_ledger(self, ledger: TermLedger) -> GroupLease {
        GroupLease {
            ledger: Some(ledger),
            ..self
        }
    }

    /// Takes over from another Raft cluster only once a restart lease of this length has ended. A
    /// backup lacks those that were granted after it, so their IPs could get a second Node.
    ///
    /// The Lease's `renewTime` cannot shorten that wait, because a leader grants restart leases
    /// without the API server.
    pub(super) fn with_restart_lease(self, restart_lease: Duration) -> GroupLease {
        GroupLease {
            expiry: DURATION.max(restart_lease),
            ..self
        }
    }

    /// How long another Raft cluster's Lease must stay unchanged before this one takes it.
    pub(super) fn expiry(&self) -> Duration {
        self.expiry
    }

    /// Acquires the Lease unless it is already held. The inner error is the other Raft cluster that
    /// holds it.
    pub async fn take(&self) -> Result<Result<(), Holder>, String> {
        if self.writes_until.borrow().is_some() {
            Ok(Ok(()))
        } else {
            with_timeout(self.renew())
                .await
                .map_err(|error| error.to_string())
        }
    }

    /// Renews the Lease once it is acquired, and returns when another Raft cluster takes it.
    ///
    /// While the API server is unreachable, this keeps retrying, and only writes are blocked.
    pub async fn keep(&self, report: &Report) -> Holder {
        drop(
            self.writes_until
                .subscribe()
                .wait_for(Option::is_some)
                .await,
        );
        let mut wait = RENEWAL;
        loop {
            sleep(wait).await;
            wait = match with_timeout(self.renew()).await {
                Ok(Ok(())) => RENEWAL,
                Ok(Err(holder)) => return holder,
                Err(error) => {
                    report.failed(&format!("Lease {NAMESPACE}/{NAME}: {error}"));
                    RETRY_DELAY
                }
            };
        }
    }

    /// Releases the Lease, so that another Raft cluster need not wait for its expiry. Failures are
    /// ignored.
    pub async fn release(&self) {
        self.writes_until.send_replace(None);
        let released = async {
            let Ok(mut lease) = or_absent::<Lease, _>(self.leases.get(NAME).await, &(), NAME)?
            else {
                return Ok(());
            };
            if let Some(spec) = &mut lease.spec
                && spec.holder_identity.as_ref() == Some(&self.cluster)
            {
                spec.holder_identity = None;
                self.put(&lease).await?;
            }
            Ok::<_, kube::Error>(())
        };
        drop(timeout(RENEWAL_WAIT_TIMEOUT, released).await);
    }

    /// A client that sends writes only while this Raft cluster holds the Lease. Reads pass.
    pub fn guard(self: &Arc<Self>, client: &Client) -> Client {
        let lease = self.clone();
        let inner = client.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let lease = lease.clone();
            let client = inner.clone();
            async move {
                lease.restores.record_request(request.uri());
                if *request.method() != Method::GET {
                    lease.wait_until_writable().await?;
                }
                client.send(request).await
            }
        });
        Client::new(service, client.default_namespace())
    }

    /// Waits briefly for a valid Lease.
    async fn wait_until_writable(&self) -> Result<(), kube::Error> {
        let mut until = self.writes_until.subscribe();
        let is_renewed = until.wait_for(|until| until.is_some_and(|until| Instant::now() < until));
        if timeout(RENEWAL_WAIT_TIMEOUT, is_renewed)
            .await
            .is_ok_and(|renewed| renewed.is_ok())
        {
            return Ok(());
        }
        let why = format!("writes are blocked until the Lease {NAMESPACE}/{NAME} is renewed");
        Err(kube::Error::Service(why.into()))
    }

    async fn renew(&self) -> Result<Result<(), Holder>, kube::Error> {
        let mut conflicts = 0;
        loop {
            // Taken before the request, so that a candidate's expiry timer starts later than ours.
            let requested_at = Instant::now();
            let found =
                or_absent::<Lease, _>(self.leases.get(NAME).await, &(), NAME)?.unwrap_or_default();
            self.restores
                .record_lease_read(found.metadata.resource_version.as_deref());

            let holder = Holder::from_lease(&found);
            if let Some(holder) = &holder
                && holder.cluster != self.cluster
                && !self.is_expired(&found)
            {
                self.writes_until.send_replace(None);
                return Ok(Err(holder.clone()));
            }
            let is_ours = holder.is_some_and(|holder| holder.cluster == self.cluster);
            let mut renewal = self.build_renewal(found, is_ours);
            if let Some(volume) = &self.volume {
                volume
                    .record_in(&self.leases.clone().into_client(), &mut renewal)
                    .await;
            }
            if let Some(ledger) = &self.ledger {
                // A session adopts only at its start.
                if self.writes_until.borrow().is_none() {
                    reopen_if_reverted(ledger, &renewal)
                        .await
                        .map_err(|error| kube::Error::Service(error.into()))?;
                }
                record_revision(ledger, &mut renewal);
            }

            match self.put(&renewal).await {
                Ok(()) => {
                    self.writes_until
                        .send_replace(Some(requested_at + WRITE_WINDOW));
                    return Ok(Ok(()));
                }
                // Somebody else wrote first: a previous leader of this Raft cluster, or another
                // Raft cluster. The code is 422 if there was no Lease before.
                Err(kube::Error::Api(status))
                    if matches!(status.code, 409 | 422) && conflicts < CONFLICTS_MAX =>
                {
                    conflicts += 1;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Whether another Raft cluster's Lease has been unchanged for long enough.
    fn is_expired(&self, lease: &Lease) -> bool {
        let version = lease.resource_version().unwrap_or_default();
        let mut other = self.other.lock();
        match &*other {
            Some((seen, since)) if *seen == version => since.elapsed() >= self.expiry,
            _ => {
                *other = Some((version, Instant::now()));
                false
            }
        }
    }

    fn build_renewal(&self, mut lease: Lease, is_ours: bool) -> Lease {
        let now = micro_time(Timestamp::now());
        let previous = lease.spec.take().unwrap_or_default();
        let taken_before = previous.lease_transitions.unwrap_or_default();
        lease.metadata.name = Some(NAME.to_owned());
        lease.metadata.namespace = Some(NAMESPACE.to_owned());
        lease
            .annotations_mut()
            .insert(REPLICA_ANNOTATION.to_owned(), self.replica.clone());
        if !is_ours {
            lease.annotations_mut().remove(VOLUMES_ANNOTATION);
        }
        lease.spec = Some(LeaseSpec {
            holder_identity: Some(self.cluster.clone()),
            lease_duration_seconds: i32::try_from(DURATION.as_secs()).ok(),
            acquire_time: previous
                .acquire_time
                .filter(|_| is_ours)
                .or_else(|| Some(now.clone())),
            lease_transitions: Some(if is_ours {
                taken_before
            } else {
                taken_before.saturating_add(1)
            }),
            renew_time: Some(now),
            ..LeaseSpec::default()
        });
        lease
    }

    /// Writes the Lease over the version that was read. Without a version this creates it: the API
    /// server takes a PUT for a Lease that does not exist, and refuses one without a version for a
    /// Lease that does. So the right to create is needed for this name alone. A POST would need it
    /// for all names.
    async fn put(&self, lease: &Lease) -> Result<(), kube::Error> {
        let params = PostParams {
            field_manager: Some(FIELD_MANAGER.to_owned()),
            ..PostParams::default()
        };
        let watched = self.restores.watched_version();
        let written = self.leases.replace(NAME, &params, lease).await?;

        self.restores
            .record_lease_write(written.metadata.resource_version.as_deref(), watched);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fake_api as fake_api;

    use super::*;

    fn lease(server: &fake_api::Api, cluster: &str) -> Arc<GroupLease> {
        Arc::new(GroupLease::new(&server.client(), cluster))
    }

    /// The Raft cluster that keeps this one from the Lease.
    async fn holder(lease: &GroupLease) -> Option<String> {
        lease
            .take()
            .await
            .expect("the API server answers")
            .err()
            .map(|holder| holder.cluster)
    }

    #[tokio::test(start_paused = true)]
    async fn an_expired_lease_is_taken_over() {
        let server = fake_api::Api::new();
        let first = lease(&server, "first");
        let second = lease(&server, "second");
        assert_eq!(holder(&first).await, None);
        assert_eq!(holder(&second).await.as_deref(), Some("first"));
        sleep(DURATION / 2).await;
        first
            .renew()
            .await
            .expect("is answered")
            .expect("it is its own");
        // Each renewal restarts the duration.
        for _ in 0..DURATION.as_secs() / RENEWAL.as_secs() {
            sleep(RENEWAL).await;
            assert_eq!(holder(&second).await.as_deref(), Some("first"));
        }
        sleep(RENEWAL).await;
        assert_eq!(holder(&second).await, None);
        // The first one returns, and finds out.
        assert_eq!(first.keep(&Report::default()).await.cluster, "second");
        assert_eq!(holder(&first).await.as_deref(), Some("second"));
    }

    #[tokio::test(start_paused = true)]
    async fn an_empty_replica_objects_only_on_a_claim_that_had_a_ledger() {
        let server = fake_api::Api::new();
        let client = server.client();
        let put_claim = |uid: &str| {
            let path = format!(
                "/api/v1/namespaces/{}/persistentvolumeclaims/data-holdfast-0",
                client.default_namespace()
            );
            server.put(&path, |claim| {
                claim["metadata"] = serde_json::json!({"name": "data-holdfast-0", "uid": uid});
            });
        };
        let objection = async || {
            DataVolume::in_pod("holdfast-0")
                .find_bootstrap_objection(&client)
                .await
        };
        put_claim("first");
        assert_eq!(objection().await, None);

        for member in ["holdfast-0", "holdfast-1"] {
            let leader = GroupLease::new(&client, "one")
                .with_volume(Some(Arc::new(DataVolume::in_pod(member))));
            assert_eq!(holder(&leader).await, None);
            assert!(
                objection()
                    .await
                    .unwrap()
                    .contains("had the ledger of Raft cluster one")
            );
        }

        put_claim("reinstalled");
        assert_eq!(objection().await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_of_the_same_cluster_keeps_the_lease() {
        let server = fake_api::Api::new();
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases/{NAME}");
        let previous = lease(&server, "one");
        let next = lease(&server, "one");
        assert_eq!((holder(&previous).await, holder(&next).await), (None, None));
        let spec = server.get(&path)["spec"].clone();
        assert_eq!(
            (&spec["holderIdentity"], &spec["leaseTransitions"]),
            (&"one".into(), &1.into())
        );
        // A Raft cluster that has no further use for the Lease leaves it to others.
        next.release().await;
        assert_eq!(
            server.get(&path)["spec"]["holderIdentity"],
            serde_json::Value::Null
        );
        assert_eq!(holder(&lease(&server, "other")).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_cluster_that_renews_the_lease_writes() {
        let server = fake_api::Api::new();
        let lease = lease(&server, "one");
        let objects = Api::<Lease>::namespaced(lease.guard(&server.client()), "default");
        let write = async || {
            let object = Lease {
                metadata: kube::core::ObjectMeta {
                    name: Some("x".to_owned()),
                    ..Default::default()
                },
                spec: None,
            };
            server.remove("/apis/coordination.k8s.io/v1/namespaces/default/leases/x");
            objects
                .replace("x", &PostParams::default(), &object)
                .await
                .map(drop)
        };
        let refused = |written: Result<(), kube::Error>| {
            written.is_err_and(|why| why.to_string().contains("writes are blocked until"))
        };
        assert!(refused(write().await), "it does not hold the Lease");
        assert_eq!(holder(&lease).await, None);
        write().await.expect("it holds the Lease");
        sleep(WRITE_WINDOW).await;
        assert!(objects.get("x").await.is_ok(), "reads pass");
        assert!(refused(write().await), "the last renewal is too old");
        lease
            .renew()
            .await
            .expect("is answered")
            .expect("it is its own");
        write().await.expect("it holds the Lease");
    }

    #[tokio::test(start_paused = true)]
    async fn a_cluster_counts_as_serving_only_if_it_renews_the_lease() {
        let server = fake_api::Api::new();
        assert_eq!(serving(&server.client(), |_| ()).await, Ok(None));
        let lease = lease(&server, "one");
        assert_eq!(holder(&lease).await, None);
        assert_eq!(
            serving(&server.client(), |_| ()).await,
            Ok(None),
            "it is not renewed"
        );
        let renewed = tokio::spawn(async move { lease.keep(&Report::default()).await });
        let found = serving(&server.client(), |_| ())
            .await
            .expect("the API server answers");
        assert_eq!(found.map(|holder| holder.cluster).as_deref(), Some("one"));
        renewed.abort();
    }
}
