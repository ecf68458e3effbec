//! Three members of etcd with its default settings. The messages are those of
//! `etcdserverpb/rpc.proto`, with only the fields that are used here.

use holdfast_api::Access;
use holdfast_e2e::tools::tool;
use holdfast_test_support::{Process, eventually, free_addresses};
use prost::Message;

use crate::bare::BareClient;
use crate::certificates::Certificates;
use crate::load::{Load, Measured, Writer};

#[derive(Message)]
struct PutRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

struct Putting(BareClient);

impl Writer for Putting {
    async fn write(&mut self, key: String) -> bool {
        self.0
            .call(
                "/etcdserverpb.KV/Put",
                PutRequest {
                    key,
                    value: "10.100.100.100".to_owned(),
                },
            )
            .await
            == Some(())
    }
}

/// Starts the members, and measures their puts. With `tls`, all connections have certificates at
/// both ends.
pub async fn measure(load: Load, tls: bool) -> Measured {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let addresses = free_addresses(6);
    let certificates = tls.then(|| Certificates::new(addresses.iter()));
    let access = certificates
        .as_ref()
        .map_or_else(Access::default, Certificates::access);

    let scheme = if tls { "https" } else { "http" };
    let urls: Vec<_> = addresses
        .iter()
        .map(|address| format!("{scheme}://{address}"))
        .collect();
    let (clients, peers) = urls.split_at(3);
    let all = [0, 1, 2]
        .map(|number| format!("m{number}={}", peers[number]))
        .join(",");

    let members = [0, 1, 2].map(|number| {
        let mut etcd = std::process::Command::new(tool("etcd"));
        etcd.args([
            "--name",
            &format!("m{number}"),
            "--initial-cluster",
            &all,
            "--log-level=error",
        ]);
        etcd.args([
            "--listen-client-urls",
            &clients[number],
            "--advertise-client-urls",
            &clients[number],
        ]);
        etcd.args([
            "--listen-peer-urls",
            &peers[number],
            "--initial-advertise-peer-urls",
            &peers[number],
        ]);

        if let Some(certificates) = &certificates {
            // With one TLS port for both, etcd passes gRPC through Go's slower HTTP server.
            let http = format!("https://{}", free_addresses(1)[0]);
            etcd.args(["--listen-client-http-urls", &http]);
            etcd.args(certificates.options(""))
                .args(certificates.options("peer-"));
        }

        Process::start(etcd.current_dir(&directory))
    });

    // The load goes to the leader, because a follower would add a hop to each put.
    let connect = |number: usize| BareClient::new(&addresses[number], &access);
    let leader = eventually("etcd has a leader", async || {
        for number in 0..3 {
            let status: StatusResponse = connect(number)
                .call("/etcdserverpb.Maintenance/Status", ())
                .await?;
            if status.header?.member_id == status.leader {
                return Some(number);
            }
        }
        None
    })
    .await;

    load.run(
        || Putting(connect(leader)),
        members.each_ref().map(Process::id),
        leader,
    )
    .await
}
