//! The validated configuration of one BGP session.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use holdfast_api::v1::BgpConfig;
use holdfast_api::v1::bgp_config::Peer;

use super::error::Error;

/// The longest key that Linux accepts.
const TCP_MD5SIG_MAXKEYLEN: usize = 80;

/// The least hold time that BGP allows, and the default.
pub const HOLD_SECONDS_MIN: u16 = 3;

/// Does not implement `Debug`, so that the password is never logged.
#[derive(Clone, PartialEq, Eq)]
pub struct Peering {
    pub local_asn: u32,
    pub router_id: Ipv4Addr,
    /// The session carries the routes of this address's family.
    pub address: SocketAddr,
    pub asn: u32,
    pub password: Vec<u8>,
    /// `None` for the kernel's default.
    pub ttl: Option<u8>,
    pub hold_seconds: u16,
}

impl Peering {
    pub fn new(config: &BgpConfig, peer: &Peer) -> Result<Peering, Error> {
        let invalid = |field, value, allowed| Error::Invalid {
            field,
            value,
            allowed,
        };
        let router_id: Ipv4Addr = config.router_id.parse().map_err(|_| {
            invalid(
                "the router ID",
                format!("{:?}", config.router_id),
                "an IPv4 address",
            )
        })?;
        let address: IpAddr = peer
            .address
            .parse()
            .map_err(|_| invalid("address", format!("{:?}", peer.address), "an IP address"))?;
        let port = u16::try_from(peer.port)
            .map_err(|_| invalid("port", peer.port.to_string(), "at most 65535"))?;
        let ttl = u8::try_from(peer.ttl)
            .map_err(|_| invalid("multihopTTL", peer.ttl.to_string(), "at most 255"))?;
        if peer.password.len() > TCP_MD5SIG_MAXKEYLEN {
            return Err(invalid(
                "the password",
                format!("{} bytes long", peer.password.len()),
                "at most 80",
            ));
        }
        Ok(Peering {
            local_asn: config.local_asn,
            router_id,
            address: SocketAddr::new(address.to_canonical(), port),
            asn: peer.asn,
            password: peer.password.clone(),
            ttl: (ttl > 0).then_some(ttl),
            hold_seconds: u16::try_from(peer.hold_seconds)
                .unwrap_or(u16::MAX)
                .max(HOLD_SECONDS_MIN),
        })
    }

    pub fn has_family_of(&self, address: IpAddr) -> bool {
        address.is_ipv4() == self.address.is_ipv4()
    }
}
