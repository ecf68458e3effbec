//! The TCP transport for gRPC: timeouts, the HTTP/2 window, and static host resolution.

mod lookup;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

#[doc(hidden)]
pub use self::lookup::is_lookup_hanging;
use crate::host::Host;

/// `TCP_USER_TIMEOUT`: how long sent data may stay unacknowledged before the connection is closed.
///
/// A slow link still acknowledges, so this distinguishes it from a dead one. HTTP/2 pings cannot,
/// because they queue behind earlier data. Outside Linux, only the pings are available.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(10);

/// While kube-proxy's rules are missing or stale, as after a reboot, conntrack sends each
/// retransmission the way of the first SYN. Only a new connection finds the Service.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The server's HTTP/2 flow-control window, for each stream and for the connection.
///
/// It bounds how long a ping queues behind other data, so a sender can distinguish a slow link from
/// a dead one. At a round-trip time of 10 ms it still allows 12 MB/s.
pub const WINDOW_BYTES: u32 = 128 << 10;

/// Opens a connection to `host:port`.
pub async fn open(address: &str) -> io::Result<TcpStream> {
    let stream = connect_first(lookup::resolve(address).await?).await?;
    stream.set_nodelay(true)?;
    #[cfg(target_os = "linux")]
    rustix::net::sockopt::set_tcp_user_timeout(
        &stream,
        u32::try_from(TCP_USER_TIMEOUT.as_millis()).unwrap_or(u32::MAX),
    )?;
    Ok(stream)
}

async fn connect_first(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut last_error = io::ErrorKind::AddrNotAvailable.into();
    for address in addresses {
        last_error = match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error,
            Err(_) => io::Error::new(io::ErrorKind::HostUnreachable, "no response"),
        };
    }
    Err(last_error)
}

/// Static host entries that bypass DNS, written as `NAME=IP,...`.
#[derive(Clone, Debug, Default)]
pub struct Hosts(BTreeMap<String, IpAddr>);

impl Hosts {
    /// The socket address of `host:port`, if the host has an entry.
    fn resolve(&self, address: &str) -> Option<SocketAddr> {
        let (name, port) = address.rsplit_once(':')?;
        Some(SocketAddr::new(
            *self.0.get(&name.to_ascii_lowercase())?,
            port.parse().ok()?,
        ))
    }
}

impl FromStr for Hosts {
    type Err = String;

    fn from_str(text: &str) -> Result<Hosts, String> {
        let mut hosts = BTreeMap::new();
        for item in text
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty())
        {
            let refused = || {
                format!(
                    "{item:?} is not allowed; expected NAME=IP without ports, comma-separated, each name once"
                )
            };
            let (name, ip) = item.split_once('=').ok_or_else(refused)?;
            let (Ok(Host::Name(name)), Ok(Host::Ip(ip))) = (name.trim().parse(), ip.trim().parse())
            else {
                return Err(refused());
            };
            if ip.is_unspecified() || ip.is_multicast() || hosts.insert(name, ip).is_some() {
                return Err(refused());
            }
        }
        Ok(Hosts(hosts))
    }
}

/// How connections are opened. The default is plain TCP.
#[derive(Clone)]
pub struct Connect(Arc<Dial>);

type Dial = dyn Fn(String) -> BoxFuture<'static, io::Result<Box<dyn Connection>>> + Send + Sync;

/// A connection to a replica.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

impl Default for Connect {
    fn default() -> Connect {
        Connect::resolving(Hosts::default())
    }
}

impl Connect {
    /// Opens connections by `dial`, which is given a `host:port`.
    pub fn new(
        dial: impl Fn(String) -> BoxFuture<'static, io::Result<Box<dyn Connection>>>
        + Send
        + Sync
        + 'static,
    ) -> Connect {
        Connect(Arc::new(dial))
    }

    /// Opens TCP connections, and asks DNS only for other hosts than these. TLS above it still
    /// checks the host's name.
    pub fn resolving(hosts: Hosts) -> Connect {
        Connect::new(move |address| {
            let address = hosts
                .resolve(&address)
                .map_or(address, |resolved| resolved.to_string());
            Box::pin(async move {
                let stream = open(&address).await?;
                Ok(Box::new(stream) as Box<dyn Connection>)
            })
        })
    }

    /// Opens a connection to `host:port`.
    pub async fn open(&self, address: String) -> io::Result<Box<dyn Connection>> {
        (self.0)(address).await
    }

    /// A channel that connects when it is first used.
    pub fn channel(&self, endpoint: &Endpoint) -> Channel {
        let connect = self.clone();
        endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| {
            let connect = connect.clone();
            let address = uri.authority().map_or_default(ToString::to_string);
            async move { connect.open(address).await.map(TokioIo::new) }
        }))
    }
}

impl fmt::Debug for Connect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connect")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_read_from_a_list_and_a_wrong_item_is_named() {
        let hosts: Hosts = " a.svc=10.0.0.1,\n B = fd00::2, "
            .parse()
            .expect("is right");
        assert_eq!(hosts.resolve("A.svc:1"), "10.0.0.1:1".parse().ok());
        assert_eq!(hosts.resolve("b:2"), "[fd00::2]:2".parse().ok());
        assert_eq!(hosts.resolve("c:3"), None);
        for item in [
            "b",
            "=10.0.0.2",
            "b=$(HOST)",
            "b=10.0.0.2:1",
            "b:1=10.0.0.2",
            "a=10.0.0.2",
        ] {
            let why = format!("a=10.0.0.1,{item}")
                .parse::<Hosts>()
                .expect_err(item);
            assert!(
                why.starts_with(&format!("{item:?} is not allowed; expected NAME=IP")),
                "{why}"
            );
        }
    }

    #[tokio::test]
    async fn a_connection_to_a_listed_host_goes_to_its_address() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let connect = Connect::resolving("replica.invalid=127.0.0.1".parse().expect("is right"));
        let _stream = connect
            .open(format!("replica.invalid:{port}"))
            .await
            .expect("it listens");
        listener.accept().await.expect("a connection");
    }
}
