//! A slow link to a replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// Forwards connections from one address to another, at a rate that can be set.
pub struct Link {
    /// Bytes per second towards the replica; 0 means that there is no limit.
    rate: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl Link {
    pub async fn new(from: &str, to: &str) -> Link {
        let listener = TcpListener::bind(from).await.expect("the address is free");
        let rate = Arc::new(AtomicU64::new(0));
        let to = to.to_owned();
        let of_link = rate.clone();
        let task = tokio::spawn(async move {
            while let Ok((from, _)) = listener.accept().await {
                if let Ok(to) = TcpStream::connect(&to).await {
                    tokio::spawn(pass(from, to, of_link.clone()));
                }
            }
        });
        Link { rate, task }
    }

    /// Limits the bytes per second towards the replica; 0 lifts the limit.
    pub fn slow(&self, bytes_per_second: u64) {
        self.rate.store(bytes_per_second, Ordering::SeqCst);
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn pass(from: TcpStream, to: TcpStream, rate: Arc<AtomicU64>) {
    from.set_nodelay(true).ok();
    to.set_nodelay(true).ok();
    let (mut from, mut answers) = from.into_split();
    let (mut back, mut to) = to.into_split();
    let there = async {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            if let Some(micros) =
                (length as u64 * 1_000_000).checked_div(rate.load(Ordering::SeqCst))
            {
                tokio::time::sleep(Duration::from_micros(micros)).await;
            }
            if to.write_all(&buffer[..length]).await.is_err() {
                return;
            }
        }
    };
    let back = async { drop(tokio::io::copy(&mut back, &mut answers).await) };
    tokio::select! {
        () = there => {}
        () = back => {}
    }
}
