//! The state of each BGP peer, as the agent reports it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use holdfast_api::v1::BgpPeerStatus;

/// The states of RFC 4271, under its names. `Active` is for speakers that listen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Idle,
    Connect,
    OpenSent,
    OpenConfirm,
    Established,
}

/// A peer's address and port, as configured.
pub type PeerKey = (String, u32);

type Listener = Box<dyn Fn() + Send + Sync>;

#[derive(Default)]
pub struct Statuses {
    peers: Mutex<BTreeMap<PeerKey, BgpPeerStatus>>,
    listeners: Mutex<Vec<Listener>>,
}

impl Statuses {
    pub fn all(&self) -> Vec<BgpPeerStatus> {
        lock(&self.peers).values().cloned().collect()
    }

    pub fn listen(&self, listener: Listener) {
        lock(&self.listeners).push(listener);
    }

    /// Sets the status of a peer, or removes it.
    pub fn set(&self, key: &PeerKey, status: Option<&BgpPeerStatus>) {
        let before = match status {
            Some(status) => lock(&self.peers).insert(key.clone(), status.clone()),
            None => lock(&self.peers).remove(key),
        };
        if before.as_ref() != status {
            for listener in &*lock(&self.listeners) {
                listener();
            }
        }
    }
}

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
