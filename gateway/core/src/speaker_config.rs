//! The configuration of one Node's BGP speaker.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use holdfast_statemachine::Name;

/// The configuration of a Node's BGP speaker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpeakerConfig {
    /// No BGPPolicy advertises egress IPs from the Node.
    Off,
    /// It advertises the Node's routed egress IPs.
    On {
        /// The BGPPolicy that applies to the Node.
        policy: Name,
        /// The Node's AS number.
        local_asn: u32,
        /// The Node's BGP identifier.
        router_id: Ipv4Addr,
        /// The routers that it connects to.
        peers: Vec<BgpPeer>,
    },
}

/// One item of `spec.bgpPeers`, with its defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BgpPeer {
    /// The router's IP.
    pub address: IpAddr,
    /// Its TCP port.
    pub port: u32,
    /// Its AS number.
    pub asn: u32,
    /// The IP TTL of the session's packets.
    pub ttl: u32,
    /// The hold time that the speaker offers.
    pub hold_seconds: u32,
    /// The TCP MD5 key, if the Secret has one.
    pub password: Option<Password>,
}

/// A TCP MD5 key. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(Arc<[u8]>);

impl Password {
    /// Wraps a key.
    pub fn new(key: Arc<[u8]>) -> Password {
        Password(key)
    }

    /// The key itself.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<redacted>")
    }
}
