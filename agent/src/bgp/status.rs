//! The state of each BGP peer, as the agent reports it.

use std::collections::BTreeMap;

use holdfast_api::v1::BgpPeerStatus;
use parking_lot::Mutex;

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
    pub fn snapshot(&self) -> Vec<BgpPeerStatus> {
        self.peers.lock().values().cloned().collect()
    }

    pub fn add_listener(&self, listener: Listener) {
        self.listeners.lock().push(listener);
    }

    /// Sets the status of a peer, or removes it.
    pub fn set(&self, key: &PeerKey, status: Option<&BgpPeerStatus>) {
        let before = match status {
            Some(status) => self.peers.lock().insert(key.clone(), status.clone()),
            None => self.peers.lock().remove(key),
        };
        if before.as_ref() != status {
            for listener in &*self.listeners.lock() {
                listener();
            }
        }
    }
}
