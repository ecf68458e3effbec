//! Finds out why a connection broke, if the two sides disagree about TLS or HTTP/2.
//!
//! The failed call does not reveal the cause. In TLS 1.3 a server rejects a client certificate
//! after the client's handshake has ended, and hyper reports whichever of its reads and writes
//! fails first.

use std::io::ErrorKind;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::access::Access;
use crate::tls;

/// The first bytes that an HTTP/2 client sends: the preface and an empty SETTINGS frame (RFC 9113,
/// section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// The diagnosis of a plain HTTP server.
pub(super) const NOT_GRPC: &str =
    "it serves HTTP, but not gRPC: use the replica's --listen port, not its metrics port";

/// Opens one more connection and reads the server's first bytes. `None` if they show nothing wrong.
pub(super) async fn diagnose(access: &Access, address: &str) -> Option<String> {
    let mut stream = access.dialer().open(address.to_owned()).await.ok()?;
    // A server that has closed the connection may still have said why.
    drop(stream.write_all(PREFACE).await.and(stream.flush().await));
    let mut first = [0; 5];
    let read = stream.read_exact(&mut first).await;
    match (read, first) {
        (Err(error), _) => (error.kind() == ErrorKind::InvalidData).then(|| tls::add_likely_cause(error).to_string()),
        // The header of a TLS alert.
        (Ok(_), [0x15, 0x03, ..]) => Some(
            "it requires TLS: pass --certificate-authority, and either --client-certificate and --client-key, or \
             --token-file"
                .to_owned(),
        ),
        (Ok(_), [b'H', b'T', b'T', b'P', b'/']) => Some(NOT_GRPC.to_owned()),
        (Ok(_), _) => None,
    }
}
