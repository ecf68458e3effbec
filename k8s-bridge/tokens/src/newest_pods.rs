//! Finds the tokens whose Pod may have been deleted, without the API server.
//!
//! A deleted Pod gets no further token, so all of its tokens are older than its successor's. Only
//! those need a `TokenReview`. If every token had one, a recreated ServiceAccount would cut off all
//! agents, and a Pod that is deleted while its kubelet is down would cut off a running one.

use std::collections::HashMap;

/// The most Nodes that are remembered, deleted ones included.
const NODES_MAX: usize = 32_768;

/// For each Node, the Pod that has presented the newest token.
#[derive(Default)]
pub struct NewestPods(HashMap<String, PodToken>);

/// A token that is bound to a Pod.
pub struct PodToken {
    pub pod_uid: String,
    /// In seconds since the Unix epoch.
    pub issued: i64,
}

impl NewestPods {
    /// Whether another Pod of the Node has presented a newer token.
    pub fn is_superseded(&self, node: &str, token: &PodToken) -> bool {
        self.0
            .get(node)
            .is_some_and(|newest| newest.pod_uid != token.pod_uid && newest.issued > token.issued)
    }

    /// Records a token whose signature has been verified.
    pub fn record(&mut self, node: &str, token: PodToken) {
        if let Some(newest) = self.0.get_mut(node) {
            if token.issued > newest.issued {
                *newest = token;
            }
            return;
        }

        // Each agent is recorded again at its next call.
        if self.0.len() >= NODES_MAX {
            self.0.clear();
        }
        self.0.insert(node.to_owned(), token);
    }
}
