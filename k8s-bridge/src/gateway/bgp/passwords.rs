//! Reads the Secret that has the TCP MD5 keys of BGP sessions.

use std::collections::BTreeMap;
use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_gateway_core::{BgpPeer, Password};
use kube::api::DynamicObject;

/// The Secret's name, as in Antrea. It is in the controller's Namespace.
pub const SECRET: &str = "antrea-bgp-passwords";
/// `TCP_MD5SIG_MAXKEYLEN` of Linux.
pub const PASSWORD_MAX: usize = 80;

/// The passwords by peer address and ASN.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Passwords {
    pub has_secret: bool,
    by_peer: BTreeMap<(IpAddr, u32), Password>,
}

impl Passwords {
    pub fn from_secret(secret: Option<&DynamicObject>) -> Passwords {
        let data = secret
            .and_then(|it| it.data["data"].as_object())
            .into_iter()
            .flatten();
        let by_peer = data.filter_map(|(key, value)| {
            let bytes = STANDARD
                .decode(value.as_str()?)
                .ok()
                .filter(|it| !it.is_empty())?;
            Some((parse_secret_key(key)?, Password::new(bytes.into())))
        });
        Passwords {
            has_secret: secret.is_some(),
            by_peer: by_peer.collect(),
        }
    }

    pub fn for_peer(&self, peer: &BgpPeer) -> Option<&Password> {
        self.by_peer.get(&(peer.address, peer.asn))
    }
}

/// A peer's key, `ADDRESS-ASN`. The API server allows no colon in a key, so an IPv6 address has `-`
/// in its place.
pub fn format_secret_key(peer: &BgpPeer) -> String {
    format!("{}-{}", peer.address, peer.asn).replace(':', "-")
}

/// Accepts any spelling of an IPv6 address, with any separator that a Secret's key may contain.
fn parse_secret_key(key: &str) -> Option<(IpAddr, u32)> {
    let (address, asn) = key.rsplit_once('-')?;
    let address = address
        .parse::<IpAddr>()
        .or_else(|_| address.replace(['-', '_', '.'], ":").parse())
        .ok()?;
    Some((address.to_canonical(), asn.parse().ok()?))
}
