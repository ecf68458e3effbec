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

use super::refusal::{binding, is_forbidden};

/// How long opening a connection may take. It asks the API server, the kubelet and the replica in turn.
pub const CONNECT: Duration = Duration::from_secs(5);

/// Opens connections to the Pods of a Namespace over the API server. No port of this machine is used.
pub fn through(client: Client, namespace: String) -> Connect {
    Connect::new(move |address| {
        let (client, namespace) = (client.clone(), namespace.clone());
        Box::pin(async move {
            let pods = Api::<Pod>::namespaced(client, &namespace);
            let opened = open(&pods, &address).await;
            let stream = opened.map_err(|error| {
                io::Error::other(match error {
                    error if is_forbidden(&error) => {
                        let may_not = format!("you may not forward ports of Pods in the Namespace {namespace}");
                        format!("{may_not}; {}", binding(&namespace))
                    }
                    // What the kubelet says is not in the form that the other fields are read from.
                    kube::Error::Api(status) => status.message,
                    error => cause(&error),
                })
            })?;
            Ok(Box::new(stream) as Box<dyn Connection>)
        })
    })
}

/// Opens a connection to `POD.SERVICE.NAMESPACE.svc:PORT`.
async fn open(pods: &Api<Pod>, address: &str) -> Result<Forwarded, kube::Error> {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    let pod = host.split('.').next().unwrap_or_default();
    let port = port.parse().expect("`replicas::endpoints` gives a port");
    let mut forwarder = pods.portforward(pod, &[port]).await?;
    let taken = "the stream of a port is taken once";
    let (stream, error) = (forwarder.take_stream(port).expect(taken), forwarder.take_error(port).expect(taken));
    Ok(Forwarded { stream, error: Some(error.boxed()) })
}

/// A connection to a port of a Pod. Where only its end would be seen, it says why the kubelet has ended it.
struct Forwarded {
    stream: DuplexStream,
    /// Resolves with what the kubelet says if it cannot reach the port. `None`: it will say nothing.
    error: Option<BoxFuture<'static, Option<String>>>,
}

impl AsyncRead for Forwarded {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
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
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, from: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, from)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
