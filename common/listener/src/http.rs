//! The HTTP server of metrics and health, whose clients never authenticate.

use std::io;
use std::net::SocketAddr;

use axum::Router;
use axum::http::HeaderValue;
use axum::http::header::CONNECTION;
use axum::middleware::map_response;
use axum::response::Response;
use tokio::net::{TcpListener, TcpStream};

use crate::limits::Limits;
use crate::listener::Listener;
use crate::socket::Socket;

/// Serves these routes until the future is dropped.
pub async fn serve_http(socket: TcpListener, routes: Router) -> io::Result<()> {
    // With keep-alive, the connection's timeout could fall into a later scrape.
    let close = async |mut response: Response| {
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
        response
    };
    axum::serve(
        Listener::new(socket, Limits::http()),
        routes.layer(map_response(close)),
    )
    .await
}

impl axum::serve::Listener for Listener<TcpListener> {
    type Io = Socket<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        Listener::accept(self).await
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}
