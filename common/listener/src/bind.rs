//! Opens TCP listening sockets.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV6};

use rustix::io::Errno;
use rustix::net::sockopt::set_ipv6_v6only;
use tokio::net::{TcpListener, TcpSocket, ToSocketAddrs};

use crate::listener::BACKLOG;

/// Listens on `HOST:PORT`. The host `[::]` stands for all addresses of both families, whatever
/// `net.ipv6.bindv6only` says, and also on a kernel without IPv6.
pub async fn bind_tcp(address: &str) -> io::Result<TcpListener> {
    let Some(wildcard) = address
        .parse::<SocketAddrV6>()
        .ok()
        .filter(|it| it.ip().is_unspecified())
    else {
        return bind_with_backlog(address).await;
    };
    let socket = match TcpSocket::new_v6() {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT) => {
            return bind_with_backlog((Ipv4Addr::UNSPECIFIED, wildcard.port())).await;
        }
        socket => socket?,
    };
    set_ipv6_v6only(&socket, false)?;
    socket.set_reuseaddr(true)?;
    socket.bind(wildcard.into())?;
    socket.listen(BACKLOG)
}

/// tokio listens with a backlog of 128, which thousands of agents overflow. A second `listen`
/// changes it.
async fn bind_with_backlog(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address).await?;
    rustix::net::listen(&listener, BACKLOG.cast_signed())?;
    Ok(listener)
}
