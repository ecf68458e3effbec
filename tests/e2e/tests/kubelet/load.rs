//! A client that allocates addresses continuously, and expects no call to fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use holdfast_api::Client;
use holdfast_api::v1::{ListAddressesRequest, Read};
use holdfast_test_support::requests::{grant, named, only, owner, propose, put_pool};
use tokio::task::JoinHandle;

const POOL: &str = "load";
/// How long the load may need for its next write. An election takes less.
const PATIENCE: Duration = Duration::from_mins(1);

/// A running load.
pub struct Load {
    /// Begins the names of its owners.
    name: String,
    stop: Arc<AtomicBool>,
    written: Arc<AtomicUsize>,
    writer: JoinHandle<()>,
    client: Client,
}

impl Load {
    /// Starts to write.
    pub async fn start(client: Client) -> Load {
        client
            .propose_repeatedly(propose([put_pool(POOL, "10.64.0.0/12")]))
            .await
            .expect("a group that is formed");
        let stop = Arc::new(AtomicBool::new(false));
        let written = Arc::new(AtomicUsize::new(0));
        let name = format!("{:08x}", rand::random::<u32>());
        let writer = tokio::spawn({
            let name = name.clone();
            let stop = stop.clone();
            let written = written.clone();
            let client = client.clone();
            async move {
                while !stop.load(Ordering::Relaxed) {
                    let owner = format!("{name}-{}", written.load(Ordering::Relaxed));
                    let answer = client
                        .propose_repeatedly(propose([grant(&owner, POOL, None)]))
                        .await;
                    only(answer.expect("no write fails")).expect("there are addresses");
                    written.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        Load {
            name,
            stop,
            written,
            writer,
            client,
        }
    }

    /// Waits until writes that began after this call are done.
    pub async fn progress(&self) {
        let before = self.written.load(Ordering::Relaxed);
        let deadline = Instant::now() + PATIENCE;
        while self.written.load(Ordering::Relaxed) < before + 2 {
            assert!(
                !self.writer.is_finished() && Instant::now() < deadline,
                "nothing is written"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Stops, and checks that the cluster still has every write. Returns their number.
    pub async fn stop(self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        self.writer.await.expect("no write has failed");
        let written = self.written.load(Ordering::Relaxed);
        let mut owners = std::collections::HashSet::new();
        let mut page_token = String::new();
        loop {
            let read = Some(Read {
                page_size: 10_000,
                page_token,
                stale: false,
            });
            let request = ListAddressesRequest {
                read,
                of: vec![named("IPPool", POOL)],
            };
            let part = self
                .client
                .list_addresses(request)
                .await
                .expect("a group that is formed");
            owners.extend(part.items.iter().filter_map(owner).map(str::to_owned));
            page_token = part.next_page_token;
            if page_token.is_empty() {
                break;
            }
        }
        for number in 0..written {
            assert!(
                owners.contains(&format!("{}-{number}", self.name)),
                "write {number} is lost"
            );
        }
        written
    }
}
