//! Three replicas with one pool.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_api::Client;
use holdfast_api::tls::{CredentialFiles, Credentials, KeyPairFiles};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::ask::{grant, only, propose, put_pool};
use crate::fixtures;
use crate::group::Group;
use crate::load::{Load, Measured, Writer};

const POOL: &str = "bench";

/// Three replicas, and a pool with more addresses than any run takes.
pub struct Replicas {
    group: Group,
    _certificates: TempDir,
}

impl Writer for Client {
    async fn write(&mut self, name: String) -> bool {
        self.propose(propose([grant(&name, POOL, None)])).await.is_ok_and(|answer| only(answer).is_ok())
    }
}

impl Replicas {
    /// Starts this build with these options of `holdfast serve`.
    pub async fn start(program: &Path, options: &[&str], tls: bool) -> Replicas {
        let mut group = Group::new(3, options);
        for replica in &mut group.replicas {
            program.clone_into(&mut replica.program);
            // This measures the default election timeouts, and not those of the tests.
            replica.environment.clear();
        }
        let certificates = tempfile::tempdir().expect("a directory");
        if tls {
            secure(&mut group, certificates.path());
        }
        group.form().await;
        let made = group.client().propose_repeatedly(propose([put_pool(POOL, "10.0.0.0/8")])).await;
        only(made.expect("a group that is formed")).expect("a good pool");
        Replicas { group, _certificates: certificates }
    }

    /// Measures grants.
    pub async fn measure(self, load: Load) -> Measured {
        let (group, leader) = (&self.group, self.group.leader().await);
        let measured = load.run(|| group.client_of(leader), [0, 1, 2].map(|number| group.pid(number)), leader).await;
        group.assert_equal_digests().await;
        measured
    }

    /// Ends the leader while clients of all replicas ask for addresses, and starts it again. Returns how long the longest
    /// call took.
    pub async fn longest_call(&mut self, clients: usize, signal: Signal, round: u32) -> Duration {
        // A replica that has just started or just been elected keeps its vote for a while.
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        let stop = Arc::new(AtomicBool::new(false));
        let ask = |number| {
            let (client, stop) = (self.group.client(), stop.clone());
            tokio::spawn(async move {
                let mut longest = Duration::ZERO;
                for call in (0..u64::MAX).take_while(|_| !stop.load(Ordering::Relaxed)) {
                    let (asked, owner) = (Instant::now(), format!("vm-{round}-{number}-{call}"));
                    let answer = client.propose_repeatedly(propose([grant(&owner, POOL, None)])).await;
                    only(answer.expect("no call fails")).expect("there are enough addresses");
                    longest = longest.max(asked.elapsed());
                }
                longest
            })
        };
        let clients: Vec<_> = (0..clients).map(ask).collect();
        tokio::time::sleep(Duration::from_millis(300)).await;
        let leader = self.group.leader().await;
        self.group.signal(leader, signal);
        self.group.ended(leader).await;
        self.group.leader().await;
        stop.store(true, Ordering::Relaxed);
        let longest = futures::future::try_join_all(clients).await.expect("no call fails").into_iter().max();
        self.group.start(leader);
        self.group.quiescent().await;
        longest.unwrap_or_default()
    }
}

/// Makes certificates in a directory, for the replicas and for an admin whom the clients are.
fn secure(group: &mut Group, directory: &Path) {
    let hosts = group.replicas.iter().map(|replica| replica.address.split(':').next().expect("host:port"));
    let hosts = format!("replicas={}", hosts.collect::<Vec<_>>().join(","));
    fixtures::run(fixtures::command().arg("certs").arg("--dir").arg(directory).args(["--replica", &hosts])).expect(0);
    let file = |name: &str| directory.join("replicas").join(name).display().to_string();
    for replica in &mut group.replicas {
        replica.options.extend(["--cert-file".to_owned(), file("tls.crt"), "--key-file".to_owned(), file("tls.key")]);
        replica.options.extend(["--trusted-ca-file".to_owned(), file("ca.crt")]);
    }
    let admin = directory.join("admin");
    let own = KeyPairFiles { certificate: admin.join("tls.crt"), key: admin.join("tls.key") };
    let files = CredentialFiles { authorities: admin.join("ca.crt"), own: Some(own) };
    group.access.credentials = Some(Arc::new(Credentials::read(files).expect("they were just made")));
}
