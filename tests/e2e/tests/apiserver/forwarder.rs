//! A fake kubelet's endpoints for port-forwards and logs, to which the API server sends requests
//! for the Node's Pods.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::{SinkExt, StreamExt};
use holdfast_api::tls::crypto_provider;
use holdfast_e2e::harness::node;
use holdfast_test_support::free_addresses;
use parking_lot::Mutex;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_tungstenite::tungstenite::handshake::server::{ErrorResponse, Request, Response};
use tokio_tungstenite::tungstenite::http::HeaderValue;
use tokio_tungstenite::tungstenite::{self, Message};
use tokio_tungstenite::{WebSocketStream, accept_hdr_async};

/// The channels of the first port in the protocol `v4.channel.k8s.io`.
const DATA: u8 = 0;
const ERROR: u8 = 1;
const PROTOCOL: &str = "v4.channel.k8s.io";

/// The log of each Pod, by the Pod's name.
type Logs = Mutex<BTreeMap<String, String>>;

/// Forwards every port of the Pod with ordinal N to the N-th address, until it is dropped.
pub struct Forwarder {
    address: String,
    logs: Arc<Logs>,
    task: JoinHandle<()>,
}

impl Forwarder {
    /// Listens as the kubelet of a Node.
    pub async fn start(replicas: Vec<String>) -> Forwarder {
        let address = free_addresses(1).remove(0);
        let listener = TcpListener::bind(&address).await.expect("a free address");
        let tls = TlsAcceptor::from(Arc::new(tls()));
        let replicas = Arc::new(replicas);
        let logs = Arc::new(Logs::default());
        let served_logs = logs.clone();

        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let tls = tls.clone();
                let replicas = replicas.clone();
                let logs = served_logs.clone();
                tokio::spawn(async move {
                    if let Err(error) = Box::pin(serve(&tls, stream, &replicas, &logs)).await {
                        eprintln!("forwarder: {error}");
                    }
                });
            }
        });
        Forwarder {
            address,
            logs,
            task,
        }
    }

    /// Sets the log of a Pod. A request for the log of any other Pod hangs.
    pub fn set_log(&self, pod: &str, text: &str) {
        self.logs.lock().insert(pod.to_owned(), text.to_owned());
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
    let builder = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
    let builder = builder
        .with_safe_default_protocol_versions()
        .expect("the provider has them")
        .with_no_client_auth();
    builder
        .with_single_cert(vec![cert.der().clone()], key)
        .expect("they belong together")
}

type Failed = Box<dyn std::error::Error + Send + Sync>;
type Connection = BufReader<TlsStream<TcpStream>>;

async fn serve(
    tls: &TlsAcceptor,
    stream: TcpStream,
    replicas: &[String],
    logs: &Logs,
) -> Result<(), Failed> {
    let mut stream = BufReader::new(tls.accept(stream).await?);

    if stream.fill_buf().await?.starts_with(b"GET /containerLogs/") {
        send_log(stream, logs).await
    } else {
        forward(stream, replicas).await
    }
}

/// Answers one request, `/containerLogs/NAMESPACE/POD/CONTAINER`.
async fn send_log(mut stream: Connection, logs: &Logs) -> Result<(), Failed> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head).await? == 0 {
            return Err("the request is incomplete".into());
        }
    }

    let pod = head.split('/').nth(3).expect("a Pod");
    let log = logs.lock().get(pod).cloned();
    if let Some(log) = log {
        let length = log.len();
        let response = format!(
            "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{log}"
        );
        stream.write_all(response.as_bytes()).await?;
        stream.flush().await?;
    }

    // The connection stays open until the API server closes it.
    stream.read_to_string(&mut head).await?;
    Ok(())
}

/// Answers one request, `/portForward/NAMESPACE/POD?port=PORT`.
async fn forward(stream: Connection, replicas: &[String]) -> Result<(), Failed> {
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
