//! A Pod's program that names itself in every packet, from its first instruction on.
//! `cluster::talkers` reads what it sends and logs.
//!
//!     talker NAME LOG SERVER...

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::net::{Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

const PAUSE: Duration = Duration::from_millis(50);
/// Linux repeats a SYN after a second.
const FIRST_SYN: Duration = Duration::from_millis(900);

fn main() -> io::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [name, log, servers @ ..] = &args[..] else {
        return Err(io::Error::other("usage: talker NAME LOG SERVER..."));
    };
    let servers = servers
        .iter()
        .map(|it| it.parse().map_err(io::Error::other));
    let servers: Vec<SocketAddr> = servers.collect::<io::Result<_>>()?;

    // A postStart hook runs this.
    if name == "--once" {
        return TcpStream::connect_timeout(&servers[0], Duration::from_secs(10)).map(drop);
    }

    let log = File::options().create(true).append(true).open(log)?;
    let write = |text: &str| (&log).write_all(format!("{name} {text}\n").as_bytes());
    thread::scope(|scope| {
        scope.spawn(|| {
            let has_passed = TcpStream::connect_timeout(&servers[0], FIRST_SYN).is_ok();
            write(if has_passed { "connected" } else { "waited" })
        });
        talk(name, &servers, write)
    })
}

/// Sends on one lasting flow and on a new one, and logs each text that it gets for the first time.
fn talk(
    name: &str,
    servers: &[SocketAddr],
    write: impl Fn(&str) -> io::Result<()>,
) -> io::Result<()> {
    let began = Instant::now();
    let since_epoch = SystemTime::UNIX_EPOCH.elapsed().map_err(io::Error::other)?;
    let run = since_epoch.as_micros();

    // With the same port in all Pods, the next one with this IP meets its conntrack entries.
    let lasting = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, servers[0].port()))?;
    lasting.set_nonblocking(true)?;
    write("started")?;

    let mut seen = BTreeSet::new();
    for round in 0_u64.. {
        let fresh = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?;
        for server in servers {
            for (socket, flow) in [(&lasting, "lasting"), (&fresh, "new")] {
                let text = format!(
                    "{name} {run} {flow} {round} {}",
                    began.elapsed().as_millis()
                );
                drop(socket.send_to(text.as_bytes(), server));
            }
        }

        let mut buffer = [0; 64];
        while let Ok(length) = lasting.recv(&mut buffer) {
            let text = String::from_utf8_lossy(&buffer[..length]).into_owned();
            if seen.insert(text.clone()) {
                write(&format!("got {text}"))?;
            }
        }
        thread::sleep(PAUSE);
    }
    Ok(())
}
