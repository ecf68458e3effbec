//! Paginated LIST requests. Only a complete list proves that an object does not exist.

use std::fmt::Debug;

use kube::Api;
use kube::api::ListParams;
use serde::de::DeserializeOwned;

use super::backoff::pause;
use super::response::{RequestError, with_timeout};

const PAGE_SIZE: u32 = 500;
/// The most consecutive attempts for one page.
const TRIES: u32 = 4;

/// Lists a whole collection and maps each object with `keep`. Fails unless every page arrives.
///
/// The list has no resourceVersion, so all pages show etcd's state at the first page. A failed page
/// is retried. If that state has been compacted (410), the list restarts: the token that the API
/// server then offers would continue in a newer state, and miss objects that moved between pages.
pub async fn list_all<K, T, I>(
    api: &Api<K>,
    mut keep: impl FnMut(&K) -> I,
) -> Result<Vec<T>, RequestError>
where
    K: Clone + DeserializeOwned + Debug,
    I: IntoIterator<Item = T>,
{
    let mut kept = Vec::new();
    let mut page = ListParams::default().limit(PAGE_SIZE);
    let mut failures = 0;
    loop {
        let error = match with_timeout(api.list(&page)).await {
            Ok(list) => {
                failures = 0;
                kept.extend(list.items.iter().flat_map(&mut keep));
                match list.metadata.continue_.filter(|token| !token.is_empty()) {
                    Some(token) => page = page.continue_token(&token),
                    None => return Ok(kept),
                }
                continue;
            }
            Err(error) => error,
        };
        if error.status_code() == Some(410) {
            kept.clear();
            page = ListParams::default().limit(PAGE_SIZE);
        }
        failures += 1;
        if failures == TRIES {
            return Err(error);
        }
        tokio::time::sleep(pause(failures - 1)).await;
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fake_api as fake_api;
    use k8s_openapi::api::core::v1::Pod;
    use kube::ResourceExt;
    use serde_json::json;

    use super::*;

    const PODS: &str = "/api/v1/namespaces/db/pods";

    /// Lists 1,100 Pods. `answers` has the code of each answer, and 200 for all after them.
    async fn listed(answers: &[u16]) -> (Result<usize, Option<u16>>, Vec<u16>) {
        let server = fake_api::Api::new();
        for n in 0..1_100 {
            let name = format!("pg-{n}");
            server.put(&format!("{PODS}/{name}"), |pod| {
                *pod = json!({"metadata": {"name": name}});
            });
        }
        server.answer_lists("pods", answers);
        let pods = Api::<Pod>::namespaced(server.client(), "db");
        let names = list_all(&pods, |pod| [pod.name_any()]).await;
        let codes = server
            .made()
            .borrow()
            .iter()
            .map(|made| made.code)
            .collect();
        let count = names.map(|mut names| {
            names.sort();
            names.dedup();
            names.len()
        });
        (count.map_err(|error| error.status_code()), codes)
    }

    #[tokio::test(start_paused = true)]
    async fn errors_between_pages_lose_no_page() {
        assert_eq!(listed(&[]).await, (Ok(1_100), vec![200; 3]));
        let answers = [200, 500, 404, 200, 503, 200];
        assert_eq!(listed(&answers).await, (Ok(1_100), answers.to_vec()));
    }

    #[tokio::test]
    async fn an_expired_list_restarts() {
        assert_eq!(
            listed(&[200, 410]).await,
            (Ok(1_100), vec![200, 410, 200, 200, 200])
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_without_its_last_page_fails() {
        let (count, codes) = listed(&[200, 200, 404, 404, 404, 404]).await;
        assert_eq!(count, Err(Some(404)));
        assert_eq!(codes.len(), 6);
    }
}
