//! The Kubernetes client of one leader session. It sends writes only while this replica is the
//! leader.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use http::{Method, Request};
use kube::Client;
use kube::client::Body;
use tower::BoxError;

use crate::ledger::Ledger;

/// Why a write was not sent.
#[derive(Debug, thiserror::Error)]
#[error("write not sent: this replica could not confirm that it leads term {term}")]
struct NotLeader {
    term: u64,
}

/// A client whose writes fail once this replica no longer leads this term. Reads pass at any time.
///
/// A session ends soon after its term, but not at that very moment. A process that was paused, for
/// example, may go on with a write before it learns that its term is over. So every poll of a write
/// asks first whether this replica still leads. hyper-util 0.1 hands a request to its connection
/// within such a poll, however long it took to connect.
pub fn term_client<L: Ledger>(client: &Client, ledger: L, term: u64) -> Client {
    let namespace = client.default_namespace().to_owned();
    let client = client.clone();
    let service = tower::service_fn(move |request: Request<Body>| {
        let client = client.clone();
        let ledger = ledger.clone();
        async move {
            let is_read = request.method() == Method::GET;
            let mut answer = pin!(client.send(request));
            poll_fn(|context| {
                if !is_read && !ledger.leads_now(term) {
                    return Poll::Ready(Err(BoxError::from(NotLeader { term })));
                }
                answer.as_mut().poll(context).map_err(BoxError::from)
            })
            .await
        }
    });
    Client::new(service, namespace)
}

#[cfg(test)]
mod tests {
    use holdfast_k8s_client::cause;
    use http::Response;
    use tokio::sync::watch;

    use super::*;
    use crate::in_memory::InMemory;

    /// An API server that accepts a connection only when a test says so. It counts the requests
    /// that reach it.
    struct Server {
        connects: watch::Sender<bool>,
        /// The requests that wait for a connection, and those that were sent.
        requests: watch::Sender<(usize, usize)>,
    }

    impl Server {
        fn new() -> Server {
            Server {
                connects: watch::Sender::new(true),
                requests: watch::Sender::default(),
            }
        }

        fn client(&self) -> Client {
            let connects = self.connects.clone();
            let requests = self.requests.clone();
            let service = tower::service_fn(move |_: Request<Body>| {
                let connects = connects.clone();
                let requests = requests.clone();
                async move {
                    requests.send_modify(|(waiting, _)| *waiting += 1);
                    connects.subscribe().wait_for(|connects| *connects).await?;
                    requests.send_modify(|(_, sent)| *sent += 1);
                    Ok::<_, BoxError>(Response::new(Body::empty()))
                }
            });
            Client::new(service, "default")
        }

        fn sent(&self) -> usize {
            self.requests.borrow().1
        }
    }

    async fn send(client: &Client, method: Method) -> Result<(), String> {
        let request = Request::builder()
            .method(method)
            .uri("/api")
            .body(Body::empty())
            .expect("a request");
        client
            .send(request)
            .await
            .map(drop)
            .map_err(|error| cause(&error))
    }

    #[tokio::test]
    async fn a_replica_that_does_not_lead_reads_and_does_not_write() {
        let server = Server::new();
        let ledger = InMemory::new();
        let client = term_client(&server.client(), ledger.clone(), 1);
        for method in [
            Method::GET,
            Method::PUT,
            Method::PATCH,
            Method::POST,
            Method::DELETE,
        ] {
            send(&client, method).await.expect("it leads");
        }
        assert_eq!(server.sent(), 5);
        for leads in [None, Some(2)] {
            ledger.set_leader_term(leads);
            for method in [Method::PUT, Method::PATCH, Method::POST, Method::DELETE] {
                let refused = send(&client, method).await.expect_err("its term is over");
                assert!(
                    refused.ends_with(
                        "write not sent: this replica could not confirm that it leads term 1"
                    ),
                    "{refused}"
                );
            }
            send(&client, Method::GET).await.expect("a read");
        }
        assert_eq!(server.sent(), 7);
    }

    #[tokio::test]
    async fn a_write_that_waits_for_its_connection_is_not_sent_after_the_term() {
        let server = Server::new();
        let ledger = InMemory::new();
        let client = term_client(&server.client(), ledger.clone(), 1);
        server.connects.send_replace(false);
        let write = tokio::spawn(async move { send(&client, Method::PUT).await });
        let mut requests = server.requests.subscribe();
        requests
            .wait_for(|(waiting, _)| *waiting == 1)
            .await
            .expect("the server is there");
        // The write is not notified that the term is over. It finds out when it could be sent.
        ledger.set_leader_term(None);
        server.connects.send_replace(true);
        write
            .await
            .expect("nothing panicked")
            .expect_err("its term is over");
        assert_eq!(server.sent(), 0);
    }
}
