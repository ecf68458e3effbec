//! Connections to the API server.
//!
//! kube's own transport speaks HTTP/1.1 without keepalive, so a watch on a dead connection looks
//! like a quiet one. This one prefers HTTP/2 and sends pings, which also pass through proxies and
//! TCP load balancers.

use std::time::Duration;

use http::header::UPGRADE;
use http::{Request, Uri};
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy::Builder;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kube::client::retry::RetryPolicy;
use kube::client::{Body, ConfigExt};
use kube::{Client, Config};
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tower::retry::RetryLayer;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceBuilder, ServiceExt};

use super::proxy::{Proxy, port_or_default};

/// The timeout for connecting, including the proxy's handshake and TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection is probed after this much silence, and closed if the probe is unanswered for as
/// long. That makes 30 s, where client-go takes 45 s.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// The number of TCP keepalive probes in that time. They replace pings if the server speaks only
/// HTTP/1.1.
const TCP_PROBES: u32 = 3;
/// How long an HTTP/1.1 connection may be silent: a little longer than a watch lasts.
const READ_TIMEOUT: Duration = Duration::from_mins(5);
/// The HTTP/2 flow control window of a connection, as in Go. With hyper's 5 MiB, three watches that
/// are not being read would block all other responses. Each stream still buffers at most 2 MiB.
const CONNECTION_WINDOW: u32 = 1 << 30;

/// Opens a byte stream to the API server. The TLS in its type is that of an `https://` proxy.
type Dialer = BoxCloneSyncService<Uri, MaybeHttpsStream<TokioIo<TcpStream>>, BoxError>;

/// A connection through a proxy failed.
#[derive(Debug, thiserror::Error)]
#[error("{proxy}: {source}")]
struct ProxyError {
    proxy: String,
    source: BoxError,
}

/// A client with the URL, the credentials and the retry policy of `config`.
pub fn build_client(config: &Config, proxy: Option<Proxy>) -> Result<Client, BoxError> {
    let tls = config.rustls_client_config()?;
    let dialer = match proxy {
        None => Dialer::new(
            tcp_connector()
                .map_response(MaybeHttpsStream::Http)
                .map_err(BoxError::from),
        ),
        Some(proxy) => proxy_dialer(&proxy, tls.clone()),
    };

    let https = || {
        let builder = HttpsConnectorBuilder::new()
            .with_tls_config(tls.clone())
            .https_or_http();
        let Some(name) = &config.tls_server_name else {
            return Ok(builder.enable_http1());
        };
        match name.clone().try_into() {
            Ok(name) => Ok(builder
                .with_server_name_resolver(FixedServerNameResolver::new(name))
                .enable_http1()),
            Err(_) => Err(format!(
                "tls-server-name: {name:?} is neither a DNS name nor an IP address"
            )),
        }
    };

    let pool = |connector| {
        let mut connector = TimeoutConnector::new(connector);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        connector.set_read_timeout(Some(READ_TIMEOUT));
        connector.set_write_timeout(config.write_timeout);
        Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .http2_keep_alive_interval(KEEPALIVE)
            .http2_keep_alive_timeout(KEEPALIVE)
            .http2_keep_alive_while_idle(true)
            .http2_initial_connection_window_size(CONNECTION_WINDOW)
            .build::<_, Body>(connector)
    };

    // A port-forward is a WebSocket, and HTTP/2 has no Upgrade.
    let upgrades = pool(https()?.wrap_connector(dialer.clone()));
    let others = pool(https()?.enable_http2().wrap_connector(dialer));

    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(
            config
                .default_retry
                .then(|| RetryLayer::new(RetryPolicy::server_retry())),
        )
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service_fn(move |request: Request<Body>| {
            if request.headers().contains_key(UPGRADE) {
                upgrades.request(request)
            } else {
                others.request(request)
            }
        });
    Ok(Client::new(service, &config.default_namespace))
}

fn tcp_connector() -> HttpConnector {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_keepalive(Some(KEEPALIVE));
    tcp.set_keepalive_interval(Some(KEEPALIVE / TCP_PROBES));
    tcp.set_keepalive_retries(Some(TCP_PROBES));
    // Keepalive does not probe while sent data is unacknowledged.
    #[cfg(target_os = "linux")]
    tcp.set_tcp_user_timeout(Some(2 * KEEPALIVE));
    tcp
}

/// As in client-go, an `https://` proxy is verified with the cluster's CA.
fn proxy_dialer(proxy: &Proxy, tls: ClientConfig) -> Dialer {
    let url = with_port(proxy.intercept.uri().clone());
    let dialer = if matches!(url.scheme_str(), Some("http" | "https")) {
        let https = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1();
        let mut tunnel = Tunnel::new(url, https.wrap_connector(tcp_connector()));
        if let Some(credentials) = proxy.intercept.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        Dialer::new(tunnel.map_err(BoxError::from))
    } else {
        let mut socks = SocksV5::new(url, tcp_connector());
        if let Some((user, password)) = proxy.intercept.raw_auth() {
            socks = socks.with_auth(user.to_owned(), password.to_owned());
        }
        Dialer::new(
            socks
                .map_response(MaybeHttpsStream::Http)
                .map_err(BoxError::from),
        )
    };
    let proxy = proxy.to_string();
    Dialer::new(
        dialer
            .map_request(with_port)
            .map_err(move |source| BoxError::from(ProxyError { proxy, source })),
    )
}

/// Without a port, hyper-util looks for a SOCKS proxy at 80, and asks any proxy for 443.
fn with_port(url: Uri) -> Uri {
    let scheme = url.scheme_str().unwrap_or_default();
    let host = url.host().unwrap_or_default();
    format!("{scheme}://{host}:{}", port_or_default(&url))
        .parse()
        .unwrap_or(url)
}
