//! Authenticates and authorizes every RPC.

use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, RwLock};

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use holdfast_api::tls::Identity;
use holdfast_k8s_tokens::{NodeTokens, TokenUser, Tokens, Verdict};
use tonic::Status;

use super::bindings::Bindings;
use super::caller::{Caller, Connected};
use super::role::{Permission, Role, required_permission};

/// The prefix of a Node's user name in Kubernetes.
const NODE_USER_PREFIX: &str = "system:node:";

struct ClientCredentials {
    certificate: Option<Identity>,
    token: Option<String>,
    address: Option<SocketAddr>,
}

impl ClientCredentials {
    fn from_request(request: &Request) -> ClientCredentials {
        let connected = request.extensions().get::<Connected>().cloned();
        let (certificate, address) =
            connected.map_or((None, None), |it| (it.certificate, it.address));
        let header = request
            .headers()
            .get("authorization")
            .and_then(|value| value.to_str().ok());
        let token = header
            .and_then(|value| value.strip_prefix("Bearer "))
            .map(str::to_owned);
        ClientCredentials {
            certificate,
            token,
            address,
        }
    }
}

struct AuthenticatedUser {
    identity: Identity,
    role: Option<Role>,
    node: Option<String>,
    node_uid: Option<String>,
    pod_uid: Option<String>,
}

impl AuthenticatedUser {
    fn from_token_user(user: TokenUser, role: Option<Role>) -> AuthenticatedUser {
        let TokenUser {
            name,
            groups,
            node,
            node_uid,
            pod_uid,
        } = user;
        AuthenticatedUser {
            identity: Identity { user: name, groups },
            role,
            node,
            node_uid,
            pod_uid,
        }
    }
}

/// Authenticates and authorizes RPCs.
pub struct Guard {
    /// The organization (O) in the replicas' certificates. Raft clusters that share a CA each need
    /// their own.
    pub replicas: String,
    /// The role bindings. They may be reloaded at any time.
    pub bindings: RwLock<Bindings>,
    /// Authenticates bearer tokens. `None`: only certificates are accepted.
    pub tokens: Option<Tokens>,
    /// Checks tokens of the role `node` without the API server. `None`: they are checked like all
    /// others.
    pub node_tokens: Option<NodeTokens>,
}

impl Guard {
    /// Authenticates the caller and checks its role. Returns `None` for RPCs that need no role.
    async fn authorize(
        &self,
        path: &str,
        presented: ClientCredentials,
    ) -> Result<Option<Caller>, Status> {
        let needed = required_permission(path);
        if needed == Permission::Anonymous {
            return Ok(None);
        }

        let is_replica = presented
            .certificate
            .as_ref()
            .is_some_and(|identity| identity.is_in(&self.replicas));
        let AuthenticatedUser {
            identity,
            role: bound,
            node,
            node_uid,
            pod_uid,
        } = match presented.certificate {
            Some(identity) => {
                let node = identity
                    .user
                    .strip_prefix(NODE_USER_PREFIX)
                    .map(str::to_owned);
                let role = self.bound_role(&identity);
                AuthenticatedUser {
                    identity,
                    role,
                    node,
                    node_uid: None,
                    pod_uid: None,
                }
            }
            // Tokens are not accepted, because an API server can put its users into groups of any
            // name.
            None if needed == Permission::Replica => {
                return Err(Status::unauthenticated(
                    "a replica must present a client certificate",
                ));
            }
            None => self.authenticate_token(presented.token.as_deref()).await?,
        };

        let (needed, role) = match needed {
            Permission::RoleOrReplica(needed) if is_replica => (needed, Some(needed)),
            Permission::Role(needed) | Permission::RoleOrReplica(needed) => (needed, bound),
            Permission::Replica if !is_replica => {
                let why = format!(
                    "{path} requires a certificate with the organization {}, which {} does not have",
                    self.replicas, identity.user
                );
                return Err(Status::permission_denied(why));
            }
            Permission::Replica | Permission::Anonymous => return Ok(None),
        };

        let Identity { user, groups } = identity;
        let Some(role) = role else {
            // Any tenant can request tokens. They must not evict the cached tokens of users who
            // have a role.
            if let Some((tokens, token)) = self.tokens.as_ref().zip(presented.token) {
                tokens.forget(&token);
            }
            let groups = groups.join(", ");
            return Err(Status::permission_denied(format!(
                "no role is bound to user {user} or to the groups [{groups}]"
            )));
        };

        let caller = Caller {
            user: Some(user),
            role,
            node,
            node_uid,
            pod_uid,
            address: presented.address,
        };
        caller.must_be(needed, path)?;
        Ok(Some(caller))
    }

    fn bound_role(&self, identity: &Identity) -> Option<Role> {
        self.bindings
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .role(identity)
    }

    /// Resolves a token to its user, and to the Node of the Pod that it is bound to.
    async fn authenticate_token(&self, token: Option<&str>) -> Result<AuthenticatedUser, Status> {
        let (Some(token), Some(tokens)) = (token, &self.tokens) else {
            let token = if self.tokens.is_some() {
                " or a token"
            } else {
                ""
            };
            return Err(Status::unauthenticated(format!(
                "this replica requires a client certificate{token}"
            )));
        };
        let role_of = |user: &TokenUser| {
            self.bound_role(&Identity {
                user: user.name.clone(),
                groups: user.groups.clone(),
            })
        };
        if let Some(node_tokens) = &self.node_tokens {
            // Only the API server knows whether a token was revoked, so every higher role needs its
            // answer.
            match node_tokens.check(token, |user| role_of(user) == Some(Role::Node)) {
                Verdict::Accepted(user) => {
                    return Ok(AuthenticatedUser::from_token_user(user, Some(Role::Node)));
                }
                Verdict::Refused(why) => return Err(Status::unauthenticated(why)),
                Verdict::Unknown => {}
            }
        }
        match tokens.user(token).await {
            Ok(Some(user)) => {
                let role = role_of(&user);
                Ok(AuthenticatedUser::from_token_user(user, role))
            }
            Ok(None) => Err(Status::unauthenticated(
                "the Kubernetes API rejected the token",
            )),
            Err(why) => Err(Status::unavailable(format!(
                "cannot verify the token with the Kubernetes API: {why}"
            ))),
        }
    }
}

/// Middleware that rejects unauthorized RPCs, and attaches the `Caller` to the others.
pub async fn authorize_request(
    State(guard): State<Arc<Guard>>,
    mut request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path().to_owned();
    let presented = ClientCredentials::from_request(&request);
    match guard.authorize(&path, presented).await {
        Ok(caller) => {
            if let Some(caller) = caller {
                // All agents share a user, so the Node is part of the key. Clients with a
                // certificate were registered at the handshake.
                let client = || {
                    caller
                        .user
                        .iter()
                        .chain(&caller.node)
                        .cloned()
                        .collect::<Vec<_>>()
                        .join(" on ")
                };
                let connected = request
                    .extensions()
                    .get::<Connected>()
                    .filter(|it| it.certificate.is_none());
                if connected.is_some_and(|it| !it.ticket.authenticate(client)) {
                    return connection_closed_response();
                }
                request.extensions_mut().insert(caller);
            }
            next.run(request).await
        }
        Err(refused) => refused.into_http(),
    }
}

/// The middleware without TLS: every RPC is authorized, and clients are identified by IP.
pub async fn allow_request(request: Request, next: Next) -> Response {
    let is_closed = |it: &Connected| {
        !it.ticket
            .authenticate(|| it.address.map_or_default(|at| at.ip().to_string()))
    };
    if request.extensions().get().is_some_and(is_closed) {
        connection_closed_response()
    } else {
        next.run(request).await
    }
}

fn connection_closed_response() -> Response {
    Status::unavailable("the replica has closed this connection").into_http()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_listener::{Limits, Listener};
    use serde_json::json;
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};
    use tower::ServiceExt;

    use super::*;

    /// Whether a connection with a token of this group stays open when an anonymous one competes
    /// for its slot.
    async fn outlasts_anonymous_connection(group: &'static str) -> bool {
        let review = move |_: http::Request<kube::client::Body>| async move {
            let user = json!({"username": "agent", "groups": [group]});
            let status = json!({"authenticated": true, "audiences": ["holdfast"], "user": user});
            let body = json!({"metadata": {}, "spec": {}, "status": status})
                .to_string()
                .into_bytes();
            Ok::<_, kube::Error>(http::Response::new(kube::client::Body::from(body)))
        };
        let tokens = Some(Tokens::new(kube::Client::new(
            tower::service_fn(review),
            "default",
        )));
        let state = Guard {
            replicas: "replicas".to_owned(),
            bindings: RwLock::default(),
            tokens,
            node_tokens: None,
        };
        let routes = axum::Router::new().fallback(async || ());
        let routes = routes.layer(axum::middleware::from_fn_with_state(
            Arc::new(state),
            authorize_request,
        ));

        let socket = TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a port on loopback");
        let address = socket.local_addr().expect("it is bound");
        let limits = Limits {
            anonymous: 1,
            timeout: Duration::from_hours(1),
            authenticated: 1,
        };
        let mut listener = Listener::new(socket, limits);
        let _agent = TcpStream::connect(address).await.expect("it listens");
        let (mut first, _) = listener.accept().await;
        let request = http::Request::post("/holdfast.v1.Agent/Heartbeat")
            .header("authorization", "Bearer e30.eyJleHAiOjQxMDI0NDQ4MDB9.sig");
        let request = request.extension(Connected {
            address: None,
            certificate: None,
            ticket: first.ticket().clone(),
        });
        routes
            .oneshot(request.body(axum::body::Body::empty()).expect("a request"))
            .await
            .expect("it answers");
        let _stranger = TcpStream::connect(address).await.expect("it listens");
        let _second = listener.accept().await;
        first.flush().await.is_ok()
    }

    #[tokio::test]
    async fn only_a_token_with_a_role_authenticates_its_connection() {
        assert!(outlasts_anonymous_connection("holdfast:nodes").await);
        assert!(!outlasts_anonymous_connection("tenants").await);
    }

    #[tokio::test]
    async fn a_node_may_access_only_its_own_data() {
        let guard = Guard {
            replicas: "replicas".to_owned(),
            bindings: RwLock::default(),
            tokens: None,
            node_tokens: None,
        };
        let caller = async |user: &str, group: &str| {
            let certificate = Some(Identity {
                user: user.to_owned(),
                groups: vec![group.to_owned()],
            });
            let presented = ClientCredentials {
                certificate,
                token: None,
                address: None,
            };
            let admitted = guard
                .authorize("/holdfast.v1.Ledger/ListEgresses", presented)
                .await;
            admitted
                .expect("it has a role")
                .expect("the call needs a role")
        };
        let may = |caller: &Caller, node: Option<&str>| caller.check_node_access(node).is_ok();
        let node = caller("system:node:n1", "holdfast:nodes").await;
        assert_eq!(
            [Some("n1"), Some("n2"), None].map(|of| may(&node, of)),
            [true, false, false]
        );
        let unnamed = caller("agent", "holdfast:nodes").await;
        assert_eq!(
            [Some("n1"), None].map(|of| may(&unnamed, of)),
            [false, false]
        );
        let viewer = caller("system:node:n1", "holdfast:viewers").await;
        assert_eq!([Some("n2"), None].map(|of| may(&viewer, of)), [true, true]);
        let presented = ClientCredentials {
            certificate: Some(Identity {
                user: "n".into(),
                groups: vec!["holdfast:nodes".into()],
            }),
            token: None,
            address: None,
        };
        assert!(
            guard
                .authorize("/holdfast.v1.Ledger/ListPools", presented)
                .await
                .is_err()
        );
    }
}
