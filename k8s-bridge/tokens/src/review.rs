//! Authenticates a token with a `TokenReview`.

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use holdfast_k8s_client::{RequestError, with_timeout};
use jiff::Timestamp;
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec};
use kube::api::PostParams;
use kube::{Api, Client};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::jwt::decode;
use super::user::{AUDIENCE, TokenUser};

/// The keys in `user.extra` of a token that is bound to a Pod.
const NODE: &str = "authentication.kubernetes.io/node-name";
const NODE_UID: &str = "authentication.kubernetes.io/node-uid";
const POD_UID: &str = "authentication.kubernetes.io/pod-uid";

/// The age at which a cached review is repeated, because the token may have been revoked.
const CACHE_TTL: Duration = Duration::from_mins(10);
const CACHED_MAX: usize = 1_024;
/// Any client that reaches a replica can send it tokens.
const CONCURRENT_REVIEWS_MAX: usize = 8;

/// Authenticates tokens with the API server, and caches the results.
///
/// While the API server is unreachable, a cached result is used until the token expires.
pub struct Tokens {
    client: Client,
    known: Mutex<HashMap<String, CachedReview>>,
    review_permits: Semaphore,
}

#[derive(Clone)]
struct CachedReview {
    user: TokenUser,
    reviewed: Instant,
    expires: Timestamp,
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The tokens must never be logged.
        f.debug_struct("Tokens").finish_non_exhaustive()
    }
}

#[derive(Debug, thiserror::Error)]
enum ReviewError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("the TokenReview response has no username")]
    NoUsername,
}

impl Tokens {
    /// Creates an authenticator with an empty cache.
    pub fn new(client: Client) -> Tokens {
        Tokens {
            client,
            known: Mutex::default(),
            review_permits: Semaphore::new(CONCURRENT_REVIEWS_MAX),
        }
    }

    /// Authenticates a token. `None` if the API server rejects it; an error if the review fails and
    /// nothing is cached.
    pub async fn user(&self, token: &str) -> Result<Option<TokenUser>, String> {
        let known = self
            .known
            .lock()
            .get(token)
            .filter(|known| Timestamp::now() < known.expires)
            .cloned();
        if let Some(known) = known
            .as_ref()
            .filter(|known| known.reviewed.elapsed() < CACHE_TTL)
        {
            return Ok(Some(known.user.clone()));
        }
        let reviewed = Instant::now();
        let _permit = self
            .review_permits
            .acquire()
            .await
            .map_err(|error| error.to_string())?;
        match self.review(token).await {
            Ok(Some(user)) => {
                if let Some(expires) = parse_expiry(token) {
                    self.cache_review(
                        token,
                        CachedReview {
                            user: user.clone(),
                            reviewed,
                            expires,
                        },
                    );
                }
                Ok(Some(user))
            }
            Ok(None) => {
                self.forget(token);
                Ok(None)
            }
            Err(why) => known
                .map(|known| Some(known.user))
                .ok_or_else(|| why.to_string()),
        }
    }

    /// Evicts a token from the cache.
    pub fn forget(&self, token: &str) {
        self.known.lock().remove(token);
    }

    async fn review(&self, token: &str) -> Result<Option<TokenUser>, ReviewError> {
        let spec = TokenReviewSpec {
            token: token.to_owned(),
            audiences: Some(vec![AUDIENCE.to_owned()]),
        };
        let review = TokenReview {
            spec,
            ..TokenReview::default()
        };
        let reviews = Api::<TokenReview>::all(self.client.clone());
        let status = with_timeout(reviews.create(&PostParams::default(), &review))
            .await?
            .status
            .unwrap_or_default();
        // An API server without audience support returns none, and then the token may be intended
        // for any service.
        let is_meant = status
            .audiences
            .unwrap_or_default()
            .iter()
            .any(|audience| audience == AUDIENCE);
        if status.authenticated != Some(true) || !is_meant {
            return Ok(None);
        }
        let user = status.user.unwrap_or_default();
        let mut extra = user.extra.unwrap_or_default();
        let [node, node_uid, pod_uid] = [NODE, NODE_UID, POD_UID]
            .map(|key| extra.remove(key).and_then(|mut values| values.pop()));
        let name = user
            .username
            .filter(|name| !name.is_empty())
            .ok_or(ReviewError::NoUsername)?;
        Ok(Some(TokenUser {
            name,
            groups: user.groups.unwrap_or_default(),
            node,
            node_uid,
            pod_uid,
        }))
    }

    fn cache_review(&self, token: &str, known: CachedReview) {
        let mut all = self.known.lock();
        all.insert(token.to_owned(), known);
        if all.len() > CACHED_MAX
            && let Some(oldest) = all
                .iter()
                .min_by_key(|(_, known)| known.reviewed)
                .map(|(token, _)| token.clone())
        {
            all.remove(&oldest);
        }
    }
}

/// Reads the token's `exp` claim. The API server has verified its signature.
fn parse_expiry(token: &str) -> Option<Timestamp> {
    #[derive(Deserialize)]
    struct Claims {
        exp: i64,
    }
    Timestamp::from_second(decode::<Claims>(token.split('.').nth(1)?)?.exp).ok()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use base64::Engine;
    use base64::prelude::BASE64_URL_SAFE_NO_PAD;
    use http::{Request, Response};
    use kube::client::Body;
    use serde_json::{Value, json};

    use super::*;

    /// A fake API server with a configurable response, which counts its requests.
    #[derive(Default)]
    struct Server {
        /// The status of the response. `None`: the API server is unreachable.
        status: Mutex<Option<Value>>,
        reviewed: AtomicUsize,
    }

    impl Server {
        fn tokens(self: &Arc<Server>) -> Tokens {
            let server = self.clone();
            let answer = move |_: Request<Body>| {
                server.reviewed.fetch_add(1, Ordering::Relaxed);
                let status = server.status.lock().clone();
                std::future::ready(match status {
                    Some(status) => {
                        let body =
                            json!({"metadata": {}, "spec": {}, "status": status}).to_string();
                        Ok(Response::new(Body::from(body.into_bytes())))
                    }
                    None => Err(kube::Error::Service("away".into())),
                })
            };
            Tokens::new(Client::new(tower::service_fn(answer), "default"))
        }

        fn say(&self, status: Option<Value>) {
            *self.status.lock() = status;
        }

        fn reviewed(&self) -> usize {
            self.reviewed.load(Ordering::Relaxed)
        }
    }

    fn token(expires_in: i64) -> String {
        let claims = json!({"exp": Timestamp::now().as_second() + expires_in}).to_string();
        format!("e30.{}.sig", BASE64_URL_SAFE_NO_PAD.encode(claims))
    }

    fn alice(audience: &str) -> Value {
        json!({"authenticated": true, "audiences": [audience], "user": {"username": "alice", "groups": ["staff"]}})
    }

    #[tokio::test(start_paused = true)]
    async fn a_review_is_cached_for_its_ttl_and_during_an_outage_until_the_token_expires() {
        let server = Arc::new(Server::default());
        let tokens = server.tokens();
        let token = token(3_600);
        server.say(Some(alice(AUDIENCE)));
        let user = TokenUser {
            name: "alice".to_owned(),
            groups: vec!["staff".to_owned()],
            ..TokenUser::default()
        };
        for _ in 0..3 {
            assert_eq!(tokens.user(&token).await, Ok(Some(user.clone())));
        }
        assert_eq!(server.reviewed(), 1);
        tokio::time::advance(CACHE_TTL).await;
        server.say(None);
        assert_eq!(
            tokens.user(&token).await,
            Ok(Some(user)),
            "the API server is away"
        );
        server.say(Some(json!({"authenticated": false})));
        assert_eq!(tokens.user(&token).await, Ok(None), "the token was revoked");
        server.say(None);
        assert!(
            tokens.user(&token).await.is_err(),
            "nothing is remembered of it"
        );
    }

    #[tokio::test]
    async fn a_review_yields_the_node_and_the_uids_of_node_and_pod() {
        let server = Arc::new(Server::default());
        let mut status = alice(AUDIENCE);
        status["user"]["extra"] = json!({NODE: ["n1"], NODE_UID: ["u1"], POD_UID: ["p1"]});
        server.say(Some(status));
        let user = server
            .tokens()
            .user(&token(3_600))
            .await
            .expect("an answer")
            .expect("a user");
        assert_eq!(
            (user.node.as_deref(), user.node_uid.as_deref()),
            (Some("n1"), Some("u1"))
        );
        assert_eq!(user.pod_uid.as_deref(), Some("p1"));
    }

    #[tokio::test]
    async fn a_token_that_is_expired_or_for_another_audience_is_not_cached() {
        let server = Arc::new(Server::default());
        let tokens = server.tokens();
        server.say(Some(alice("another")));
        assert_eq!(tokens.user(&token(3_600)).await, Ok(None));
        server.say(Some(alice(AUDIENCE)));
        let old = token(-1);
        for _ in 0..2 {
            assert!(
                tokens.user(&old).await.is_ok_and(|user| user.is_some()),
                "the API server decides"
            );
        }
        assert_eq!(server.reviewed(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_token_evicts_the_oldest() {
        let server = Arc::new(Server::default());
        let tokens = server.tokens();
        let token = token(3_600);
        server.say(Some(alice(AUDIENCE)));
        for number in 0..=CACHED_MAX {
            tokens
                .user(&format!("{token}{number}"))
                .await
                .expect("the API server answers");
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        server.say(None);
        assert!(tokens.user(&format!("{token}{CACHED_MAX}")).await.is_ok());
        assert!(tokens.user(&format!("{token}0")).await.is_err());
    }
}
