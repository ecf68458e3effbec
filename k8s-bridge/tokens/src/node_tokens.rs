//! Verifies agents' tokens offline, so that a new leader accepts agents while the API server is
//! unreachable.

use std::collections::HashSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use holdfast_k8s_client::{FailedRequest, pause};
use jiff::Timestamp;
use kube::Client;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::jwt::Jwt;
use super::key_set::KeySet;
use super::newest_pods::{NewestPods, PodToken};
use super::user::TokenUser;

/// The file in the data directory that has the keys.
const FILE: &str = "token-keys.json";
/// A key that the API server has withdrawn is still trusted for about this long.
const REFRESH_INTERVAL: Duration = Duration::from_mins(5);
/// The minimum interval between two successful fetches. Any client that reaches a replica can name
/// an unknown key.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// The maximum number of cached verifications. This is several for each of 5,000 Nodes, and takes
/// less than 4 MiB.
const VERIFIED_MAX: usize = 32_768;

/// The result of verifying a token offline.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The API server issued the token for this user. It may have been revoked since.
    Accepted(TokenUser),
    /// The token is invalid, for this reason.
    Refused(&'static str),
    /// The token needs a `TokenReview`.
    Unknown,
}

/// Checks tokens that are bound to a Node with the API server's public keys.
pub struct NodeTokens {
    client: Client,
    file: PathBuf,
    trusted: Mutex<Arc<Trusted>>,
    newest_pods: Mutex<NewestPods>,
    unknown_key: Notify,
}

/// Keys, and the digests of tokens that they have signed. Both are replaced together, so no digest
/// outlives its key.
struct Trusted {
    keys: KeySet,
    verified: Mutex<HashSet<Vec<u8>>>,
}

#[derive(Debug, thiserror::Error)]
enum RefreshError {
    #[error(transparent)]
    Fetch(#[from] FailedRequest),
    #[error("{}: {source}", file.display())]
    Store { file: PathBuf, source: io::Error },
}

impl NodeTokens {
    /// Creates a verifier with the keys that are cached in the data directory, if any.
    pub fn new(client: Client, data_dir: &Path) -> NodeTokens {
        let file = data_dir.join(FILE);
        let keys = KeySet::load(&file).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                warn!(%error, file = %file.display(), "failed to read the cached ServiceAccount signing keys (JWKS)");
            }
            KeySet::default()
        });
        let trusted = Mutex::new(Arc::new(Trusted {
            keys,
            verified: Mutex::default(),
        }));
        NodeTokens {
            client,
            file,
            trusted,
            newest_pods: Mutex::default(),
            unknown_key: Notify::new(),
        }
    }

    /// Verifies a token without I/O. The result is unknown unless it names a Node and a user that
    /// passes `is_agent`, and also if its Pod seems to have a successor.
    pub fn check(&self, token: &str, is_agent: impl FnOnce(&TokenUser) -> bool) -> Verdict {
        let Some(jwt) = Jwt::parse(token) else {
            return Verdict::Unknown;
        };
        let user = jwt.user();
        if !is_agent(&user) {
            return Verdict::Unknown;
        }
        if let Some(why) = jwt.rejection_reason(Timestamp::now()) {
            return Verdict::Refused(why);
        }

        let trusted = self.trusted.lock().clone();
        // An API server may accept several issuers, and publishes only the first.
        let Some(key) = trusted.keys.key(jwt.issuer(), jwt.key_id()) else {
            self.unknown_key.notify_one();
            return Verdict::Unknown;
        };
        let hash = digest(&SHA256, token.as_bytes()).as_ref().to_vec();
        let is_verified = trusted.verified.lock().contains(&hash);
        if !is_verified {
            if key.verify(jwt.signed, jwt.signature).is_err() {
                return Verdict::Refused("the token is not signed by the Kubernetes API server");
            }
            let mut verified = trusted.verified.lock();
            if verified.len() >= VERIFIED_MAX {
                verified.clear();
            }
            verified.insert(hash);
        }

        if let (Some(node), Some(pod_uid)) = (&user.node, &user.pod_uid) {
            let presented = PodToken {
                pod_uid: pod_uid.clone(),
                issued: jwt.issued(),
            };
            let mut newest_pods = self.newest_pods.lock();
            if newest_pods.is_superseded(node, &presented) {
                debug!(%node, %pod_uid, "another Pod has a newer token, so this one needs a review");
                return Verdict::Unknown;
            }
            newest_pods.record(node, presented);
        }
        Verdict::Accepted(user)
    }

    /// Keeps the keys and their file up to date, until the future is dropped. The data directory
    /// must exist.
    pub async fn refresh(&self) {
        let mut failures = 0_u32;
        loop {
            match self.refresh_once().await {
                Ok(()) => {
                    failures = 0;
                    sleep(REFRESH_INTERVAL_MIN).await;
                    let _ = timeout(REFRESH_INTERVAL, self.unknown_key.notified()).await;
                }
                Err(why) => {
                    if failures == 0 {
                        warn!(%why, "failed to refresh the ServiceAccount signing keys (JWKS); using the cached keys");
                    }
                    sleep(pause(failures)).await;
                    failures = failures.saturating_add(1);
                }
            }
        }
    }

    async fn refresh_once(&self) -> Result<(), RefreshError> {
        let keys = KeySet::fetch(&self.client).await?;
        self.set_trusted_keys(&keys);
        let file = self.file.clone();
        let stored = tokio::task::spawn_blocking(move || keys.store(&file)).await;
        let stored = stored.unwrap_or_else(|error| Err(io::Error::other(error)));
        stored.map_err(|source| RefreshError::Store {
            file: self.file.clone(),
            source,
        })
    }

    fn set_trusted_keys(&self, keys: &KeySet) {
        let mut trusted = self.trusted.lock();
        if trusted.keys != *keys {
            if keys.is_empty() {
                warn!(
                    "no ServiceAccount signing key is for RS256, ES256 or ES384, so agents are accepted only while the API server answers"
                );
            }
            *trusted = Arc::new(Trusted {
                keys: keys.clone(),
                verified: Mutex::default(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
    use base64::Engine;
    use base64::prelude::BASE64_URL_SAFE_NO_PAD;
    use http::{Request, Response};
    use kube::client::Body;
    use serde_json::{Value, json};
    use tempfile::TempDir;

    use super::*;

    const ISSUER: &str = "https://kubernetes.default.svc";
    const AGENT: &str = "system:serviceaccount:ns:agent";

    fn encode(bytes: impl AsRef<[u8]>) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }

    struct Signer {
        id: &'static str,
        pair: EcdsaKeyPair,
    }

    impl Signer {
        fn new(id: &'static str) -> Signer {
            let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
            let random = SystemRandom::new();
            let private = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key");
            Signer {
                id,
                pair: EcdsaKeyPair::from_pkcs8(algorithm, private.as_ref()).expect("a key"),
            }
        }

        fn token(&self) -> String {
            self.token_with("jti", json!("1"))
        }

        fn token_with(&self, field: &str, value: Value) -> String {
            self.token_with_all([(field, value)])
        }

        fn token_of_pod(&self, node: &str, pod_uid: &str, age_seconds: i64) -> String {
            let bound = json!({"namespace": "ns", "node": {"name": node}, "pod": {"uid": pod_uid}});
            let issued = Timestamp::now().as_second() - age_seconds;
            self.token_with_all([("kubernetes.io", bound), ("nbf", json!(issued))])
        }

        fn token_with_all<const N: usize>(&self, fields: [(&str, Value); N]) -> String {
            let now = Timestamp::now().as_second();
            let mut claims = json!({
                "iss": ISSUER, "sub": AGENT, "aud": [crate::AUDIENCE], "exp": now + 3_600, "nbf": now,
                "kubernetes.io": {"namespace": "ns", "node": {"name": "n1", "uid": "u1"}, "pod": {"uid": "p1"}},
            });
            for (field, value) in fields {
                claims[field] = value;
            }
            let header = json!({"alg": "ES256", "kid": self.id});
            let text = [header, claims]
                .map(|part| encode(part.to_string()))
                .join(".");
            let signature = self
                .pair
                .sign(&SystemRandom::new(), text.as_bytes())
                .expect("signs");
            format!("{text}.{}", encode(signature))
        }
    }

    /// An API server that publishes a key and counts how often it is fetched, and a data directory.
    struct Fixture {
        key: Mutex<Value>,
        fetches: AtomicUsize,
        directory: TempDir,
    }

    impl Fixture {
        fn new(signer: &Signer) -> Arc<Fixture> {
            let directory = tempfile::tempdir().expect("a directory");
            let fixture = Fixture {
                key: Mutex::default(),
                fetches: AtomicUsize::new(0),
                directory,
            };
            fixture.publish(signer);
            Arc::new(fixture)
        }

        fn publish(&self, signer: &Signer) {
            let (x, y) = signer.pair.public_key().as_ref()[1..].split_at(32);
            *self.key.lock() = json!({"kty": "EC", "alg": "ES256", "kid": signer.id, "x": encode(x), "y": encode(y)});
        }

        fn start(self: &Arc<Fixture>) -> NodeTokens {
            let fixture = self.clone();
            let answer = move |request: Request<Body>| {
                let body = if request.uri().path() == "/openid/v1/jwks" {
                    fixture.fetches.fetch_add(1, Ordering::Relaxed);
                    let key = fixture.key.lock().clone();
                    json!({"keys": [{"alg": "ES512", "kid": "other"}, key]})
                } else {
                    json!({"issuer": ISSUER})
                };
                std::future::ready(Ok::<_, kube::Error>(Response::new(Body::from(
                    body.to_string().into_bytes(),
                ))))
            };
            NodeTokens::new(
                Client::new(tower::service_fn(answer), "default"),
                self.directory.path(),
            )
        }
    }

    fn check(tokens: &NodeTokens, shown: &str) -> Verdict {
        tokens.check(shown, |user| user.name == AGENT)
    }

    fn accepted() -> Verdict {
        let groups = [
            "system:serviceaccounts",
            "system:serviceaccounts:ns",
            "system:authenticated",
        ];
        Verdict::Accepted(TokenUser {
            name: AGENT.to_owned(),
            groups: groups.map(str::to_owned).to_vec(),
            node: Some("n1".to_owned()),
            node_uid: Some("u1".to_owned()),
            pod_uid: Some("p1".to_owned()),
        })
    }

    #[tokio::test]
    async fn the_signature_and_every_claim_are_checked() {
        let signer = Signer::new("a");
        let fixture = Fixture::new(&signer);
        let tokens = fixture.start();
        tokens.refresh_once().await.expect("the API server answers");
        let genuine = signer.token();
        let forged = Signer::new("a").token();
        for _ in 0..2 {
            assert_eq!(check(&tokens, &genuine), accepted());
            assert_eq!(
                check(&tokens, &forged),
                Verdict::Refused("the token is not signed by the Kubernetes API server")
            );
        }
        let now = Timestamp::now().as_second();
        for (field, value, verdict) in [
            ("aud", json!("holdfast"), accepted()),
            (
                "aud",
                json!(["another"]),
                Verdict::Refused("the token's audience is not holdfast"),
            ),
            (
                "exp",
                json!(now - 600),
                Verdict::Refused("the token has expired"),
            ),
            ("exp", Value::Null, Verdict::Unknown),
            ("nbf", json!(now + 30), accepted()),
            (
                "nbf",
                json!(now + 600),
                Verdict::Refused("the token is not valid yet"),
            ),
            ("iss", json!("https://another"), Verdict::Unknown),
            (
                "sub",
                json!("system:serviceaccount:ns:admin"),
                Verdict::Unknown,
            ),
            (
                "kubernetes.io",
                json!({"namespace": "ns"}),
                Verdict::Unknown,
            ),
        ] {
            assert_eq!(
                check(&tokens, &signer.token_with(field, value)),
                verdict,
                "{field}"
            );
        }
    }

    #[tokio::test]
    async fn a_token_needs_a_review_once_another_pod_of_its_node_presents_a_newer_one() {
        let signer = Signer::new("a");
        let fixture = Fixture::new(&signer);
        let tokens = fixture.start();
        tokens.refresh_once().await.expect("the API server answers");
        let is_accepted = |token: &str| matches!(check(&tokens, token), Verdict::Accepted(_));
        let replaced = signer.token_of_pod("n1", "old", 300);
        assert!(is_accepted(&replaced));

        // Neither a renewal, nor another Node's agent, nor an invalid token is a successor.
        assert!(is_accepted(&signer.token_of_pod("n1", "old", 200)));
        assert!(is_accepted(&signer.token_of_pod("n2", "other", 0)));
        assert!(!is_accepted(&Signer::new("a").token_of_pod("n1", "new", 0)));
        assert!(is_accepted(&replaced));

        let successor = signer.token_of_pod("n1", "new", 100);
        for _ in 0..2 {
            assert!(is_accepted(&successor));
            assert_eq!(check(&tokens, &replaced), Verdict::Unknown);
        }
    }

    #[tokio::test]
    async fn the_keys_survive_a_restart_and_a_damaged_file_is_replaced() {
        let signer = Signer::new("a");
        let fixture = Fixture::new(&signer);
        std::fs::write(fixture.directory.path().join(FILE), "damaged").expect("writes");
        let tokens = fixture.start();
        assert_eq!(check(&tokens, &signer.token()), Verdict::Unknown);
        tokens.refresh_once().await.expect("the API server answers");
        assert_eq!(check(&fixture.start(), &signer.token()), accepted());
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_key_is_fetched_at_a_bounded_rate_and_a_withdrawn_one_is_distrusted() {
        let former = Signer::new("a");
        let next = Signer::new("b");
        let old = former.token();
        let new = next.token();
        let fixture = Fixture::new(&former);
        let tokens = Arc::new(fixture.start());
        let refreshed = tokens.clone();
        tokio::spawn(async move { refreshed.refresh().await });
        sleep(REFRESH_INTERVAL_MIN / 4).await;
        assert_eq!(check(&tokens, &old), accepted());
        fixture.publish(&next);
        for _ in 0..10 {
            assert_eq!(check(&tokens, &new), Verdict::Unknown);
            sleep(REFRESH_INTERVAL_MIN / 40).await;
        }
        sleep(REFRESH_INTERVAL_MIN).await;
        assert_eq!(fixture.fetches.load(Ordering::Relaxed), 2);
        assert_eq!(check(&tokens, &new), accepted());
        // No token names an unknown key this time.
        fixture.publish(&former);
        sleep(REFRESH_INTERVAL + REFRESH_INTERVAL_MIN).await;
        assert_eq!(check(&tokens, &new), Verdict::Unknown);
    }
}
