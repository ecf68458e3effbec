//! Decides whether a response proves that an object does not exist.
//!
//! A missing object's addresses are released, so a false positive frees an address in use. HTTP 404
//! alone is not enough: proxies return it too, and so does the API server for a kind that it is not
//! currently serving.

use kube::Resource;
use kube::core::Status;
use kube::core::response::reason;

/// Proof that an object does not exist. Only [`or_absent`] makes it.
#[derive(Debug)]
pub struct Absent(());

/// Turns a `NotFound` for exactly this object into [`Absent`]. Every other failure stays an error.
///
/// `Status::is_not_found` and `Api::get_opt` of kube 5.0 are too lax: they ignore the name, and
/// check only the code if the reason is unknown.
pub fn or_absent<K: Resource, T>(
    answer: Result<T, kube::Error>,
    resource: &K::DynamicType,
    name: &str,
) -> Result<Result<T, Absent>, kube::Error> {
    match answer {
        Ok(found) => Ok(Ok(found)),
        Err(kube::Error::Api(status)) if is_not_found_for::<K>(&status, resource, name) => {
            Ok(Err(Absent(())))
        }
        Err(error) => Err(error),
    }
}

/// Whether a Status is a `NotFound` for exactly this object. `details.kind` holds the resource
/// (`pods`).
fn is_not_found_for<K: Resource>(status: &Status, resource: &K::DynamicType, name: &str) -> bool {
    let Some(details) = &status.details else {
        return false;
    };
    status.reason == reason::NOT_FOUND
        && !name.is_empty()
        && details.name == name
        && details.group == K::group(resource)
        && (details.kind == K::plural(resource) || details.kind == K::kind(resource))
}

#[cfg(test)]
mod tests {
    use http::{Request, Response};
    use k8s_openapi::api::core::v1::Pod;
    use kube::client::Body;
    use kube::{Api, Client};
    use serde_json::{Value, json};

    use super::*;
    use crate::{Egresses, Watched};

    /// The result of a GET of the object `x` that gets this response.
    async fn outcome<K>(code: u16, body: &str) -> &'static str
    where
        K: Resource<DynamicType = ()> + Clone + std::fmt::Debug + serde::de::DeserializeOwned,
    {
        let body = body.to_owned();
        let answer = move |_: Request<Body>| {
            let response = Response::builder()
                .status(code)
                .body(Body::from(body.clone().into_bytes()));
            std::future::ready(Ok::<_, kube::Error>(response.expect("is a response")))
        };
        let api = Api::<K>::all(Client::new(tower::service_fn(answer), "default"));
        match or_absent::<K, _>(api.get("x").await, &(), "x") {
            Ok(Ok(_)) => "there",
            Ok(Err(Absent(()))) => "absent",
            Err(_) => "error",
        }
    }

    fn status(code: u16, reason: &str, details: &Value) -> String {
        let status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": "no",
            "reason": reason, "details": details, "code": code,
        });
        status.to_string()
    }

    #[tokio::test]
    async fn only_a_status_that_names_the_object_proves_its_absence() {
        let not_found = |details: Value| status(404, "NotFound", &details);
        let cases = [
            (
                "a missing Pod",
                404,
                not_found(json!({"name": "x", "kind": "pods"})),
                "absent",
            ),
            (
                "its kind instead of its resource",
                404,
                not_found(json!({"name": "x", "kind": "Pod"})),
                "absent",
            ),
            (
                "a Pod",
                200,
                json!({"metadata": {"name": "x"}}).to_string(),
                "there",
            ),
            ("an empty answer", 404, String::new(), "error"),
            (
                "a page",
                404,
                "<html><body>404 Not Found</body></html>".to_owned(),
                "error",
            ),
            (
                "a wrong path",
                404,
                "404 page not found\n".to_owned(),
                "error",
            ),
            (
                "another object as JSON",
                404,
                json!({"error": "not found", "code": 404}).to_string(),
                "error",
            ),
            (
                "another name",
                404,
                not_found(json!({"name": "y", "kind": "pods"})),
                "error",
            ),
            (
                "another kind",
                404,
                not_found(json!({"name": "x", "kind": "nodes"})),
                "error",
            ),
            (
                "another group",
                404,
                not_found(json!({"name": "x", "group": "a.io", "kind": "pods"})),
                "error",
            ),
            (
                "a resource that is not served",
                404,
                not_found(json!({})),
                "error",
            ),
            ("no details", 404, not_found(Value::Null), "error"),
            ("no name", 404, not_found(json!({"kind": "pods"})), "error"),
            (
                "no reason",
                404,
                status(404, "", &json!({"name": "x", "kind": "pods"})),
                "error",
            ),
            (
                "an expired version",
                410,
                status(410, "Expired", &json!({"name": "x", "kind": "pods"})),
                "error",
            ),
            (
                "a right that is missing",
                403,
                status(403, "Forbidden", &json!({"name": "x", "kind": "pods"})),
                "error",
            ),
        ];
        for (what, code, body, expected) in cases {
            assert_eq!(outcome::<Pod>(code, &body).await, expected, "{what}");
        }
        let egress =
            |group: &str| not_found(json!({"name": "x", "group": group, "kind": "egresses"}));
        assert_eq!(
            outcome::<Watched<Egresses>>(404, &egress("crd.antrea.io")).await,
            "absent"
        );
        assert_eq!(
            outcome::<Watched<Egresses>>(404, &egress("")).await,
            "error"
        );
    }
}
