//! Port-forward streams to the replicas' Pods.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_api::connection::{Connect, Connection};
use holdfast_k8s_client::cause;
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

use super::errors::{is_forbidden, port_forward_refusal};

/// The timeout for opening a connection, which passes through the API server and the kubelet to the
/// replica.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens connections to the Pods of a Namespace over the API server. No port of this machine is
/// used.
pub fn connector(client: Client, namespace: String) -> Connect {
    Connect::new(move |address| {
        let client = client.clone();
        let namespace = namespace.clone();
        Box::pin(async move {
            let pods = Api::<Pod>::namespaced(client, &namespace);
            let opened = open_port_forward(&pods, &address).await;
            let stream = opened.map_err(|error| {
                io::Error::other(match error {
                    error if is_forbidden(&error) => port_forward_refusal(&namespace),
                    // The kubelet's error has only a message.
                    kube::Error::Api(status) => status.message,
                    error => cause(&error),
                })
            })?;
            Ok(Box::new(stream) as Box<dyn Connection>)
        })
    })
}

/// Opens a connection to `POD.SERVICE.NAMESPACE.svc:PORT`.
async fn open_port_forward(pods: &Api<Pod>, address: &str) -> Result<Forwarded, kube::Error> {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    let pod = host.split('.').next().unwrap_or_default();
    let port = port.parse().expect("`replicas::endpoints` gives a port");
    let mut forwarder = pods.portforward(pod, &[port]).await?;
    let taken = "the stream of a port is taken once";
    let stream = forwarder.take_stream(port).expect(taken);
    let error = forwarder.take_error(port).expect(taken);
    Ok(Forwarded {
        stream,
        error: Some(error.boxed()),
    })
}

/// A connection to a Pod's port. A read returns the kubelet's error instead of a bare EOF.
struct Forwarded {
    stream: DuplexStream,
    /// Resolves with the kubelet's error if it cannot reach the port. `None` once it has resolved.
    error: Option<BoxFuture<'static, Option<String>>>,
}

impl AsyncRead for Forwarded {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(Poll::Ready(said)) = self.error.as_mut().map(|error| error.poll_unpin(cx)) {
            self.error = None;
            if let Some(why) = said {
                return Poll::Ready(Err(io::Error::other(why)));
            }
        }
        Pin::new(&mut self.stream).poll_read(cx, into)
    }
}

impl AsyncWrite for Forwarded {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, from)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
