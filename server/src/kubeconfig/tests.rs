//! The client against an API server and proxies on loopback.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::{StreamExt, stream};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::Client;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tokio::io::{
    AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader,
    copy_bidirectional,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};
use tokio_rustls::TlsAcceptor;

use super::Kubeconfig;

/// Serves each connection to a new port of loopback.
async fn listen<F: Future<Output = ()> + Send + 'static>(
    serve: impl Fn(TcpStream) -> F + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("is bound");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    address
}

/// A TLS server that offers HTTP/2. It answers with the request's version and token, and keeps
/// `/watch` open.
struct ApiServer {
    address: SocketAddr,
    tls: TlsAcceptor,
    directory: tempfile::TempDir,
}

impl ApiServer {
    async fn start() -> ApiServer {
        let made =
            rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
        let directory = tempfile::tempdir().expect("a temporary directory");
        std::fs::write(directory.path().join("ca.crt"), made.cert.pem()).expect("writes");
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let tls =
            ServerConfig::builder_with_provider(Arc::new(holdfast_api::tls::crypto_provider()))
                .with_safe_default_protocol_versions()
                .expect("the provider has them")
                .with_no_client_auth()
                .with_single_cert(vec![made.cert.der().clone()], key);
        let mut tls = tls.expect("they belong together");
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let tls = TlsAcceptor::from(Arc::new(tls));
        let acceptor = tls.clone();
        let address = listen(move |stream| {
            let accepted = acceptor.accept(stream);
            async move {
                let Ok(stream) = accepted.await else { return };
                let is_h2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
                let stream = TokioIo::new(stream);
                let service = service_fn(respond);
                if is_h2 {
                    drop(
                        http2::Builder::new(TokioExecutor::new())
                            .serve_connection(stream, service)
                            .await,
                    );
                } else {
                    drop(
                        http1::Builder::new()
                            .serve_connection(stream, service)
                            .await,
                    );
                }
            }
        });
        ApiServer {
            address: address.await,
            tls,
            directory,
        }
    }

    /// A client of a kubeconfig whose cluster has these fields too.
    async fn client(&self, mut cluster: Value) -> Client {
        cluster["server"] = format!("https://{}", self.address).into();
        cluster["certificate-authority"] = "ca.crt".into();
        let file = json!({
            "clusters": [{"name": "other", "cluster": {}}, {"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": "t"}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        });
        let path = self.directory.path().join("kubeconfig");
        std::fs::write(&path, file.to_string()).expect("writes");
        Kubeconfig {
            kubeconfig: Some(path),
            context: Some("test".into()),
        }
        .client()
        .await
        .expect("is valid")
    }
}

async fn respond(request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    Ok(Response::new(if request.uri().path() == "/watch" {
        Body::from_stream(stream::pending::<Result<String, Infallible>>())
    } else {
        Body::from(format!(
            "{:?} {:?}",
            request.version(),
            request.headers()["authorization"]
        ))
    }))
}

const OVER_HTTP2: &str = r#"HTTP/2.0 "Bearer t""#;

fn request(path: &str) -> Request<Vec<u8>> {
    Request::get(path).body(Vec::new()).expect("a request")
}

async fn get(client: &Client) -> Result<String, String> {
    client
        .request_text(request("/"))
        .await
        .map_err(|error| holdfast_k8s_client::cause(&error))
}

/// Accepts a CONNECT request, and relays it to `server`. `heads` gets the request.
async fn tunnel(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    server: SocketAddr,
    heads: mpsc::UnboundedSender<String>,
) {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await.expect("reads") > "\r\n".len() {}
    drop(heads.send(head));
    stream
        .write_all(b"HTTP/1.1 200 OK\r\n\r\n")
        .await
        .expect("writes");
    drop(
        copy_bidirectional(
            &mut stream,
            &mut TcpStream::connect(server).await.expect("it listens"),
        )
        .await,
    );
}

#[tokio::test]
async fn only_upgrades_use_http1() {
    let server = ApiServer::start().await;
    let client = server.client(json!({})).await;
    assert_eq!(get(&client).await.as_deref(), Ok(OVER_HTTP2));
    let upgrade = Request::get("/")
        .header("upgrade", "websocket")
        .body(Vec::new())
        .expect("a request");
    assert_eq!(
        client.request_text(upgrade).await.expect("an answer"),
        r#"HTTP/1.1 "Bearer t""#
    );
}

#[tokio::test]
async fn the_certificate_must_have_the_tls_server_name() {
    let server = ApiServer::start().await;
    let error = get(&server
        .client(json!({"tls-server-name": "other.example"}))
        .await)
    .await
    .expect_err("it has not");
    assert!(error.contains("other.example"), "{error}");
}

#[tokio::test]
async fn http_and_https_proxies_get_a_connect_with_credentials() {
    let server = ApiServer::start().await;
    for scheme in ["http", "https"] {
        let address = server.address;
        let tls = server.tls.clone();
        let (heads, mut seen) = mpsc::unbounded_channel();
        let proxy = listen(move |stream| {
            let tls = tls.clone();
            let heads = heads.clone();
            async move {
                match scheme {
                    "http" => tunnel(stream, address, heads).await,
                    _ => tunnel(tls.accept(stream).await.expect("TLS"), address, heads).await,
                }
            }
        });
        let client = server
            .client(json!({"proxy-url": format!("{scheme}://me:p%40ss@{}", proxy.await)}))
            .await;
        assert_eq!(get(&client).await.as_deref(), Ok(OVER_HTTP2));
        let head = seen.try_recv().expect("the proxy was used");
        assert!(
            head.starts_with(&format!("CONNECT {address} ")) && head.contains("Basic bWU6cEBzcw=="),
            "{head}"
        );
    }
}

#[tokio::test]
async fn a_socks5_proxy_gets_the_credentials_and_the_address() {
    let server = ApiServer::start().await;
    let address = server.address;
    let (done, mut was_used) = mpsc::unbounded_channel();
    let proxy = listen(move |mut stream| {
        let done = done.clone();
        async move {
            let connect = [
                &[5, 1, 0, 1, 127, 0, 0, 1][..],
                &address.port().to_be_bytes(),
            ]
            .concat();
            // RFC 1928 and RFC 1929: the method, the credentials, and the destination.
            let exchanges: [(&[u8], &[u8]); 3] = [
                (&[5, 1, 2], &[5, 2]),
                (b"\x01\x02me\x02pw", &[1, 0]),
                (&connect, &[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]),
            ];
            for (wanted, reply) in exchanges {
                let mut read = vec![0; wanted.len()];
                stream.read_exact(&mut read).await.expect("reads");
                assert_eq!(read, wanted);
                stream.write_all(reply).await.expect("writes");
            }
            done.send(()).expect("the test runs");
            drop(
                copy_bidirectional(
                    &mut stream,
                    &mut TcpStream::connect(address).await.expect("it listens"),
                )
                .await,
            );
        }
    });
    let client = server
        .client(json!({"proxy-url": format!("socks5://me:pw@{}", proxy.await)}))
        .await;
    assert_eq!(get(&client).await.as_deref(), Ok(OVER_HTTP2));
    was_used.try_recv().expect("the proxy was used");
}

#[tokio::test]
async fn an_error_names_the_proxy() {
    let server = ApiServer::start().await;
    let proxy = listen(|_| async {}).await;
    let client = server
        .client(json!({"proxy-url": format!("http://me:secret@{proxy}")}))
        .await;
    let error = get(&client).await.expect_err("the proxy hangs up");
    assert!(
        error.contains(&format!("proxy http://{proxy}/ (from proxy-url)"))
            && !error.contains("secret"),
        "{error}"
    );
}

/// The proxy keeps the TCP connection open, so only a ping can detect the failure.
#[tokio::test]
async fn a_watch_on_a_silent_connection_fails_within_45_s_and_the_client_reconnects() {
    let server = ApiServer::start().await;
    let address = server.address;
    let silence = Arc::new(Notify::new());
    let silenced = silence.clone();
    let proxy = listen(move |mut stream| {
        let silenced = silenced.clone();
        async move {
            tokio::select! {
                biased;
                () = silenced.notified() => std::future::pending().await,
                () = tunnel(&mut stream, address, mpsc::unbounded_channel().0) => {}
            }
        }
    });
    let client = server
        .client(json!({"proxy-url": format!("http://{}", proxy.await)}))
        .await;
    let events = client
        .request_events::<Value>(request("/watch"))
        .await
        .expect("is accepted");
    let mut events = std::pin::pin!(events);
    silence.notify_waiters();
    tokio::time::pause();
    let event = tokio::time::timeout(Duration::from_secs(45), events.next())
        .await
        .expect("it is noticed");
    // A watch that merely ended would be resumed without a report.
    assert!(matches!(event, Some(Err(_))), "{event:?}");
    tokio::time::resume();
    assert_eq!(get(&client).await.as_deref(), Ok(OVER_HTTP2));
}
