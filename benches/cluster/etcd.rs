//! Three members of etcd with its default settings. The messages are those of `etcdserverpb/rpc.proto`, with only the
//! fields that are used here.

use prost::Message;
use tonic::Request;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::fixtures::{Process, free_addresses};
use crate::group::eventually;
use crate::load::{Load, Measured, Writer};
use crate::programs::Programs;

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

struct Client(Grpc<Channel>);

impl Client {
    fn new(url: &str) -> Client {
        Client(Grpc::new(Endpoint::from_shared(url.to_owned()).expect("a URL").connect_lazy()))
    }

    async fn call<A: Message + Default + 'static>(&mut self, path: &str, request: impl Message + 'static) -> Option<A> {
        self.0.ready().await.ok()?;
        let answer = self.0.unary(Request::new(request), path.parse().expect("a path"), ProstCodec::default()).await;
        Some(answer.ok()?.into_inner())
    }
}

impl Writer for Client {
    async fn write(&mut self, key: String) -> bool {
        self.call("/etcdserverpb.KV/Put", PutRequest { key, value: "10.100.100.100".to_owned() }).await == Some(())
    }
}

/// Starts the members, and measures their puts.
pub async fn measure(load: Load) -> Measured {
    let programs = Programs::find().unwrap_or_else(|why| panic!("{why}"));
    let directory = tempfile::tempdir().expect("a temporary directory");
    let urls: Vec<_> = free_addresses(6).iter().map(|address| format!("http://{address}")).collect();
    let (clients, peers) = urls.split_at(3);
    let all = [0, 1, 2].map(|number| format!("m{number}={}", peers[number])).join(",");
    let members = [0, 1, 2].map(|number| {
        let mut etcd = programs.command("etcd");
        etcd.args(["--name", &format!("m{number}"), "--initial-cluster", &all, "--log-level=error"]);
        etcd.args(["--listen-client-urls", &clients[number], "--advertise-client-urls", &clients[number]]);
        etcd.args(["--listen-peer-urls", &peers[number], "--initial-advertise-peer-urls", &peers[number]]);
        Process::start(etcd.current_dir(&directory))
    });
    let leader = eventually("etcd has a leader", async || {
        for (number, url) in clients.iter().enumerate() {
            let status: StatusResponse = Client::new(url).call("/etcdserverpb.Maintenance/Status", ()).await?;
            if status.header?.member_id == status.leader {
                return Some(number);
            }
        }
        None
    })
    .await;
    load.run(|| Client::new(&clients[leader]), members.each_ref().map(Process::id), leader).await
}
