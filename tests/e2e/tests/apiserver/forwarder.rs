//! A fake kubelet port-forward endpoint, to which the API server sends requests for the Node's
//! Pods.

use std::sync::Arc;

use futures::{SinkExt, StreamExt};
use holdfast_e2e::harness::node;
use holdfast_test_support::free_addresses;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tokio_tungstenite::tungstenite::handshake::server::{ErrorResponse, Request, Response};
use tokio_tungstenite::tungstenite::http::HeaderValue;
use tokio_tungstenite::tungstenite::{self, Message};
use tokio_tungstenite::{WebSocketStream, accept_hdr_async};

/// The channels of the first port in the protocol `v4.channel.k8s.io`.
const DATA: u8 = 0;
const ERROR: u8 = 1;
const PROTOCOL: &str = "v4.channel.k8s.io";

/// Forwards every port of the Pod with ordinal N to the N-th address, until it is dropped.
pub struct Forwarder {
    address: String,
    task: JoinHandle<()>,
}

impl Forwarder {
    /// Listens as the kubelet of a Node.
    pub async fn start(replicas: Vec<String>) -> Forwarder {
        let address = free_addresses(1).remove(0);
        let listener = TcpListener::bind(&address).await.expect("a free address");
        let tls = TlsAcceptor::from(Arc::new(tls()));
        let replicas = Arc::new(replicas);
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let tls = tls.clone();
                let replicas = replicas.clone();
                tokio::spawn(async move {
                    if let Err(error) = forward(&tls, stream, &replicas).await {
                        eprintln!("forwarder: {error}");
                    }
                });
            }
        });
        Forwarder { address, task }
    }

    /// The Node of this kubelet.
    pub fn node(&self, name: &str) -> Value {
        let (host, port) = self.address.rsplit_once(':').expect("host:port");
        let port: u16 = port.parse().expect("a port");
        let mut node = node(name);
        node["status"]["addresses"] = json!([{"type": "InternalIP", "address": host}]);
        node["status"]["daemonEndpoints"] = json!({"kubeletEndpoint": {"Port": port}});
        node
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A certificate that signs itself. The API server of the tests trusts any kubelet.
fn tls() -> ServerConfig {
    let CertifiedKey { cert, signing_key } =
        generate_simple_self_signed(Vec::new()).expect("a certificate");
    let key = PrivateKeyDer::Pkcs8(signing_key.serialize_der().into());
    let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder
        .with_safe_default_protocol_versions()
        .expect("ring has them")
        .with_no_client_auth();
    builder
        .with_single_cert(vec![cert.der().clone()], key)
        .expect("they belong together")
}

type Failed = Box<dyn std::error::Error + Send + Sync>;

/// Answers one request, `/portForward/NAMESPACE/POD?port=PORT`.
async fn forward(tls: &TlsAcceptor, stream: TcpStream, replicas: &[String]) -> Result<(), Failed> {
    let stream = tls.accept(stream).await?;
    let mut ordinal = 0;
    let mut port = 0_u16;
    let accept = |request: &Request, mut response: Response| -> Result<Response, ErrorResponse> {
        let number = |text: Option<(&str, &str)>| text.and_then(|(_, number)| number.parse().ok());
        ordinal = number(request.uri().path().rsplit_once('-')).expect("a Pod of a StatefulSet");
        port = number(request.uri().query().and_then(|it| it.split_once("port=")))
            .expect("one port")
            .try_into()
            .expect("a port");
        response
            .headers_mut()
            .insert("sec-websocket-protocol", HeaderValue::from_static(PROTOCOL));
        Ok(response)
    };
    let mut socket = accept_hdr_async(stream, accept).await?;
    for channel in [DATA, ERROR] {
        socket.send(message(channel, &port.to_le_bytes())).await?;
    }
    let replica: &String = &replicas[ordinal];
    match TcpStream::connect(replica).await {
        Ok(replica) => relay(socket, replica).await?,
        Err(error) => {
            socket
                .send(message(
                    ERROR,
                    format!("nothing listens on port {port}: {error}").as_bytes(),
                ))
                .await?;
            socket.close(None).await?;
            // Closing a connection with unread data resets it, and the client could lose the
            // message.
            while let Some(Ok(_)) = socket.next().await {}
        }
    }
    Ok(())
}

fn message(channel: u8, data: &[u8]) -> Message {
    Message::binary([&[channel], data].concat())
}

/// Passes everything on, until one side ends.
async fn relay<S>(
    socket: WebSocketStream<S>,
    mut replica: TcpStream,
) -> Result<(), tungstenite::Error>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    let (mut to_client, mut from_client) = socket.split();
    let (mut from_replica, mut to_replica) = replica.split();
    let answers = async {
        let mut buffer = vec![0; 1 << 14];
        loop {
            match from_replica.read(&mut buffer).await? {
                0 => return to_client.close().await,
                read => to_client.send(message(DATA, &buffer[..read])).await?,
            }
        }
    };
    let requests = async {
        while let Some(message) = from_client.next().await {
            if let Message::Binary(data) = message?
                && let Some((&DATA, data)) = data.split_first()
            {
                to_replica.write_all(data).await?;
            }
        }
        Ok(())
    };
    tokio::select! {
        ended = answers => ended,
        ended = requests => ended,
    }
}
