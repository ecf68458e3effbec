//! Serves a store over HTTP, as a cluster in which Holdfast is installed.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tokio::net::TcpListener;

use crate::store::{Store, Target, respond};

impl Store {
    /// Serves the store until the current runtime ends. Returns a kubeconfig for it, which is
    /// written to `directory`.
    pub async fn serve(self: &Arc<Self>, address: &str, directory: &Path) -> io::Result<PathBuf> {
        let listener = TcpListener::bind(address).await?;
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "fake",
            "clusters": [{"name": "fake", "cluster": {"server": format!("http://{}", listener.local_addr()?)}}],
            "users": [{"name": "fake", "user": {}}],
            "contexts": [{"name": "fake", "context": {"cluster": "fake", "user": "fake"}}],
        });
        let path = directory.join("kubeconfig");
        let routes = Router::new().fallback(answer).with_state(self.clone());
        std::fs::write(&path, config.to_string())?;
        tokio::spawn(async move { axum::serve(listener, routes).await });
        Ok(path)
    }
}

async fn answer(State(store): State<Arc<Store>>, request: Parts, body: Bytes) -> Response {
    match Target::parse(request.uri.path()) {
        Some(Target {
            plural: "customresourcedefinitions",
            name: Some(name),
            ..
        }) => {
            let metadata = json!({"name": name, "labels": {"holdfast.dev/crds": "standalone"}});
            let crd = json!({"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata", "metadata": metadata});
            respond(StatusCode::OK, crd.to_string())
        }
        // Before a replica has the keys, it asks for a review. The agent then tries again.
        Some(Target {
            plural: "tokenreviews",
            ..
        }) => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        _ => store.answer(
            &request,
            serde_json::from_slice(&body).unwrap_or_default(),
            |_| {},
        ),
    }
}
