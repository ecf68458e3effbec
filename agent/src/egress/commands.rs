//! Sends the datagrams by which the rules change their own sets.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, UdpSocket};

use nix::sys::socket::{setsockopt, sockopt};
use tracing::warn;

use super::ruleset::{COMMAND_MARK, Command};

const DISCARD_PORT: u16 = 9;

pub struct Commands(UdpSocket);

impl Commands {
    pub fn open() -> io::Result<Commands> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        setsockopt(&socket, sockopt::Mark, &COMMAND_MARK)?;
        Ok(Commands(socket))
    }

    /// The command has taken effect when this returns. Without the rules it has none.
    pub fn send(&self, command: Command) {
        let sent = self
            .0
            .send_to(&command.to_datagram(), (Ipv4Addr::LOCALHOST, DISCARD_PORT));

        // The rules drop the datagram.
        if let Err(error) = sent
            && error.kind() != ErrorKind::PermissionDenied
        {
            warn!(%error, "failed to send a command to the nftables rules");
        }
    }
}
