//! A proxy in front of the API server that lets a test block or delay requests.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use holdfast_test_support::free_addresses;
use kube::Client;
use serde_json::json;
use tokio::net::TcpListener;

use super::Fixture;

type Intercept = dyn Fn(&Parts) -> BoxFuture<'static, Option<Response>> + Send + Sync;

struct Proxy {
    client: Client,
    intercept: Box<Intercept>,
}

impl Fixture {
    /// Routes the bridge through such a proxy. `intercept` gets each request, and returns an answer
    /// in the API server's place or `None` to let the request pass.
    pub async fn route_through(
        &self,
        intercept: impl Fn(&Parts) -> BoxFuture<'static, Option<Response>> + Send + Sync + 'static,
    ) {
        let address = free_addresses(1).remove(0);
        let listener = TcpListener::bind(&address)
            .await
            .expect("the address is free");
        // The proxy has the bridge's rights.
        let client = self.control_plane().client_of("holdfast", "holdfast").await;
        let routes = Router::new().fallback(pass).with_state(Arc::new(Proxy {
            client,
            intercept: Box::new(intercept),
        }));
        tokio::spawn(async move { axum::serve(listener, routes).await });
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "proxy", "cluster": {"server": format!("http://{address}")}}],
            "users": [{"name": "proxy", "user": {}}],
            "contexts": [{"name": "proxy", "context": {"cluster": "proxy", "user": "proxy"}}],
            "current-context": "proxy",
        });
        std::fs::write(self.kubeconfig(), config.to_string()).expect("writes");
    }
}

async fn pass(State(proxy): State<Arc<Proxy>>, request: Request) -> Response {
    let (mut parts, body) = request.into_parts();
    if let Some(answer) = (proxy.intercept)(&parts).await {
        return answer;
    }
    let body = to_bytes(body, 4 << 20).await.expect("it is whole");
    parts.headers = of_content(&parts.headers);
    let asked = axum::http::Request::from_parts(parts, kube::client::Body::from(body.to_vec()));
    match proxy.client.send(asked).await {
        Ok(answer) => {
            let (mut parts, body) = answer.into_parts();
            parts.headers = of_content(&parts.headers);
            Response::from_parts(parts, Body::new(body))
        }
        Err(error) => (StatusCode::BAD_GATEWAY, error.to_string()).into_response(),
    }
}

/// The headers that describe the body, or the wanted answer. Other headers are for one connection
/// only.
fn of_content(headers: &HeaderMap) -> HeaderMap {
    let kept = [ACCEPT, CONTENT_TYPE].into_iter();
    kept.filter_map(|name| headers.get(&name).cloned().map(|value| (name, value)))
        .collect()
}
