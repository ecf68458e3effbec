//! Sends what no correct client sends. The replicas answer with errors, change nothing, and keep
//! serving.

use holdfast_api::v1::command::Action;
use holdfast_api::v1::{self, ProposeRequest};
use holdfast_api::{Client, ClientError, FILE_DESCRIPTOR_SET};
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::requests::{grant, named, only, propose, put_pool, release};
use holdfast_test_support::{seed, soak};
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use prost::Message as _;
use prost::bytes::{Buf, BufMut};
use prost_types::{FileDescriptorSet, MethodDescriptorProto};
use tokio::io::AsyncWriteExt as _;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::cluster_version::until_raised;

/// Passes messages on as raw bytes.
#[derive(Clone, Copy, Default)]
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining()).to_vec()))
    }
}

/// Generates values of proptest strategies. The same seed gives the same values.
struct Values(TestRunner);

impl Values {
    fn new(seed: u64) -> Values {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        let config = Config {
            failure_persistence: None,
            ..Config::default()
        };
        Values(TestRunner::new_with_rng(
            config,
            TestRng::from_seed(RngAlgorithm::ChaCha, &bytes),
        ))
    }

    fn next<S: Strategy>(&mut self, strategy: &S) -> S::Value {
        strategy
            .new_tree(&mut self.0)
            .expect("no strategy here gives up")
            .current()
    }
}

/// Forms a cluster with one pool and one grant, which must not change.
async fn formed() -> FaultCluster {
    let group = FaultCluster::formed(3, &[]).await;
    until_raised(&group).await;
    let setup = propose([
        put_pool("pods", "10.0.0.0/24"),
        grant("owner", "pods", None),
    ]);
    group
        .client()
        .propose_repeatedly(setup)
        .await
        .expect("a group that is formed");
    group
}

/// The ledger's revision, and all its rows except the clock, which every entry moves.
async fn rows(group: &FaultCluster) -> (u64, Vec<String>) {
    let parts = group
        .client()
        .export(v1::ExportRequest {
            read: None,
            rows: true,
        })
        .await
        .expect("all run");
    let revision = parts[0].header.as_ref().expect("each has one").revision;
    let rows = parts
        .into_iter()
        .flat_map(|part| part.items)
        .filter(|row| !row.starts_with(r#"[{"Clock""#));
    (revision, rows.collect())
}

/// Asserts that all replicas run, that none has panicked, and that the ledger has not changed.
async fn assert_unhurt(group: &mut FaultCluster, before: &(u64, Vec<String>)) {
    for number in 0..3 {
        assert!(group.runs(number), "{}", group.log(number));
        assert!(
            !group.log(number).contains("panicked"),
            "{}",
            group.log(number)
        );
    }
    assert_eq!(group.assert_equal_digests().await.len(), 3);
    assert_eq!(rows(group).await, *before);
    let works = group
        .client()
        .propose(propose([grant("owner", "pods", None)]))
        .await;
    assert!(!only(works.expect("all run")).expect("it is held").changed);
}

/// The path of every method of our services.
fn methods() -> Vec<String> {
    let set = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).expect("our own descriptors");
    let mut methods = Vec::new();
    for file in &set.file {
        for service in &file.service {
            let names = service.method.iter().map(MethodDescriptorProto::name);
            methods
                .extend(names.map(|name| format!("/{}.{}/{name}", file.package(), service.name())));
        }
    }
    // An empty `LeaderTransfer` is a valid request, which random bytes may well contain.
    methods.retain(|method| !method.ends_with("/LeaderTransfer"));
    methods
}

/// Calls a method with these bytes, and waits until the answer begins.
async fn call(channel: &Channel, path: &str, message: Vec<u8>) -> Result<(), Status> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    client
        .ready()
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let path = path.parse().expect("a path");
    client
        .server_streaming(Request::new(message), path, Raw)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_messages_change_nothing() {
    let mut values = Values::new(seed());
    let mut group = formed().await;
    let before = rows(&group).await;
    let methods = methods();
    assert!(methods.len() > 25, "{methods:?}");
    let address = group.replicas[group.leader().await].address.clone();
    let channel = Endpoint::from_shared(format!("http://{address}"))
        .expect("a URL")
        .connect_lazy();
    let honest = propose([grant("owner", "pods", None)]).encode_to_vec();
    // The messages are random bytes, a first field that claims to be far too long, and a correct
    // grant with one byte changed.
    let bytes = prop_oneof![
        proptest::collection::vec(any::<u8>(), 0..200),
        proptest::collection::vec(any::<u8>(), 0..20).prop_map(|tail| [
            vec![0x0a, 0xff, 0xff, 0xff, 0x7f],
            tail
        ]
        .concat()),
        (0..honest.len(), 1..=255_u8).prop_map(move |(at, flip)| {
            let mut bytes = honest.clone();
            bytes[at] ^= flip;
            bytes.truncate(bytes.len() - at % 2);
            bytes
        }),
    ];
    let times = if soak() { 2_000 } else { 40 };
    let mut calls = 0;
    let mut refused = 0;
    for method in &methods {
        for _ in 0..times {
            let message = values.next(&bytes);
            // A grant with one byte changed may still be valid, and would then change the ledger.
            if method.ends_with(".Ledger/Propose") && ProposeRequest::decode(&*message).is_ok() {
                continue;
            }
            calls += 1;
            if let Err(status) = call(&channel, method, message.clone()).await {
                refused += 1;
                assert!(
                    !matches!(status.code(), Code::Unavailable | Code::Cancelled),
                    "{method} {message:?}: {status:?}"
                );
            }
        }
    }
    assert!(refused > calls / 4, "{refused} of {calls}");
    assert_unhurt(&mut group, &before).await;
    println!(
        "{calls} calls of {} methods with random bytes, {refused} refused, nothing changed",
        methods.len()
    );
}

/// Sends random bytes over connections. Half of them begin with a valid HTTP/2 preface.
#[tokio::test]
async fn random_bytes_on_connections_change_nothing() {
    let mut values = Values::new(seed());
    let mut group = formed().await;
    let before = rows(&group).await;
    let noise = (
        any::<bool>(),
        proptest::collection::vec(any::<u8>(), 0..4_000),
    );
    for number in 0..if soak() { 3_000 } else { 90 } {
        let (preface, noise) = values.next(&noise);
        let mut stream = tokio::net::TcpStream::connect(&group.replicas[number % 3].address)
            .await
            .expect("it listens");
        if preface {
            stream
                .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
                .await
                .expect("nothing is said yet");
        }
        // The replica may close the connection before it has read everything.
        drop(stream.write_all(&noise).await);
    }
    assert_unhurt(&mut group, &before).await;
}

/// Strings that are not valid names.
fn bad_name() -> impl Strategy<Value = String> {
    prop_oneof![
        Just(String::new()),
        "[a-z]{254,300}",
        Just("x".repeat(1 << 20)),
        "[a-z]{1,5}[\u{0}-\u{1f}][a-z]{1,5}",
    ]
}

/// Strings that are not addresses.
fn bad_address() -> impl Strategy<Value = String> {
    "[0-9a-f.:/ ]{0,40}|\\PC{0,40}".prop_filter("no address", |text| {
        text.parse::<std::net::IpAddr>().is_err()
    })
}

/// Words that name no kind and no policy.
fn bad_word() -> impl Strategy<Value = String> {
    "[a-z]{1,12}".prop_filter("no policy", |word| {
        !["sticky", "spread"].contains(&word.as_str())
    })
}

fn with(mut action: Action, change: impl FnOnce(&mut Action)) -> Action {
    change(&mut action);
    action
}

/// A grant that is wrong in one place.
fn wrong_grant() -> impl Strategy<Value = Option<Action>> {
    (0..7, bad_name(), bad_address(), bad_word()).prop_map(|(place, name, address, word)| {
        Some(with(grant("other", "pods", None), |action| {
            let Action::Grant(grant) = action else {
                unreachable!("it is a grant")
            };
            match place {
                0 => grant.owner = None,
                1 => {
                    grant.owner = Some(v1::Owner {
                        name,
                        ..v1::Owner::default()
                    });
                }
                2 => grant.kind = word,
                3 => grant.pools = vec![name],
                4 => grant.pools = Vec::new(),
                5 => grant.addresses = vec![address],
                // A Pod without a UID.
                _ => {
                    grant.owner = Some(v1::Owner {
                        namespace: word.clone(),
                        name: word,
                        ..v1::Owner::default()
                    });
                }
            }
        }))
    })
}

/// A pool that is wrong in one place.
fn wrong_pool() -> impl Strategy<Value = Option<Action>> {
    (0..7, bad_name(), bad_address(), bad_word(), 129..u32::MAX).prop_map(
        |(place, name, address, word, length)| {
            Some(with(put_pool("other", "10.7.0.0/24"), |action| {
                let Action::PutPool(pool) = action else {
                    unreachable!("it is a pool")
                };
                let subnet = pool.subnet.as_mut().expect("it has one");
                match place {
                    0 => pool.pool = None,
                    1 => pool.pool = Some(named(&word, "other")),
                    2 => pool.pool = Some(named("IPPool", &name)),
                    3 => pool.ranges = vec![v1::RangeSpec::default()],
                    4 => pool.ranges = Vec::new(),
                    5 => subnet.gateway = address,
                    _ => subnet.prefix_length = length,
                }
            }))
        },
    )
}

/// Other actions that are wrong in one place.
fn wrong_other() -> impl Strategy<Value = Option<Action>> {
    (0..9, bad_name(), bad_address(), bad_word()).prop_map(|(place, name, address, word)| {
        let item = v1::EgressItem {
            pool: Some("pods".to_owned()),
            address: Some(address),
        };
        let egress = v1::PutEgress {
            name: "other".to_owned(),
            items: vec![item],
            ..v1::PutEgress::default()
        };
        let node = v1::PutNode {
            name,
            ..v1::PutNode::default()
        };
        Some(match place {
            0 => return None,
            1 => Action::ReleaseGrant(v1::ReleaseGrant::default()),
            2 => with(release("owner"), |action| {
                let Action::ReleaseGrant(release) = action else {
                    unreachable!("it is a release")
                };
                release.owner = Some(named(&word, "owner"));
            }),
            3 => Action::Reserve(v1::Reserve::default()),
            4 => Action::PutEgress(egress),
            5 => Action::PutNode(node),
            6 => {
                let settings = Some(v1::Settings {
                    policy: Some(word),
                    ..v1::Settings::default()
                });
                Action::PutSettings(v1::PutSettings {
                    settings,
                    force: false,
                })
            }
            7 => Action::Sweep(v1::Sweep::default()),
            _ => Action::DeletePool(v1::DeletePool::default()),
        })
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_messages_are_refused_and_change_nothing() {
    let mut values = Values::new(seed());
    let mut group = formed().await;
    let before = rows(&group).await;
    let wrong = prop_oneof![wrong_grant(), wrong_pool(), wrong_other()];
    let wrong = proptest::collection::vec(wrong, 1..4);
    let client = group.client();
    let mut errors = 0;
    let mut rejections = 0;
    for _ in 0..if soak() { 5_000 } else { 300 } {
        let actions = values.next(&wrong);
        let commands = actions
            .into_iter()
            .map(|action| v1::Command { action })
            .collect();
        let request = ProposeRequest {
            source: String::new(),
            commands,
        };
        let text = format!("{request:?}");
        match client.propose(request).await {
            Err(ClientError::Invalid { field, .. }) => {
                assert!(field.starts_with("commands["), "{field}");
                errors += 1;
            }
            Err(error) => panic!("{error:?}: {text:.400}"),
            Ok(answer) => {
                for result in answer.results {
                    assert!(result.refusal.is_some(), "{result:?}: {text:.400}");
                }
                rejections += 1;
            }
        }
    }
    assert!(errors > 0 && rejections > 0, "{errors} and {rejections}");
    assert_unhurt(&mut group, &before).await;
    println!(
        "{} wrong messages: {errors} refused by the service, {rejections} by the ledger",
        errors + rejections
    );
}

#[tokio::test]
async fn calls_beyond_the_bounds_are_refused_as_a_whole() {
    let mut group = formed().await;
    let before = rows(&group).await;
    let client = group.client();
    let many = |count| propose((0..count).map(|_| grant("other", "pods", None)));
    let refused = |answer: Result<v1::ProposeResponse, ClientError>, what: &str| {
        let error = answer.expect_err(what);
        assert!(
            matches!(
                error,
                ClientError::Invalid { .. }
                    | ClientError::Other {
                        code: Code::OutOfRange | Code::ResourceExhausted,
                        ..
                    }
            ),
            "{what}: {error:?}"
        );
    };
    refused(client.propose(many(0)).await, "no command");
    refused(client.propose(many(1_001)).await, "too many commands");
    let mut long_rest = v1::PutEgress {
        name: "other".to_owned(),
        rest: "x".repeat(3 << 20),
        ..Default::default()
    };
    long_rest.items = vec![v1::EgressItem {
        pool: None,
        address: Some("10.9.9.9".to_owned()),
    }];
    refused(
        client
            .propose(propose([Action::PutEgress(long_rest)]))
            .await,
        "a field of 3 MiB",
    );
    for source in [
        "kubernetes",
        "manifests",
        "manifests:",
        "nobody",
        &"x".repeat(2_000),
    ] {
        let request = ProposeRequest {
            source: source.to_owned(),
            ..many(1)
        };
        refused(client.propose(request).await, source);
    }
    // If one command of a call is invalid, none of its commands is applied.
    let mut half = propose([put_pool("other", "10.7.0.0/24")]);
    half.commands.push(v1::Command { action: None });
    refused(client.propose(half).await, "a command without an action");
    let other = v1::ListPoolsRequest {
        name: "other".to_owned(),
        ..v1::ListPoolsRequest::default()
    };
    assert_eq!(client.list_pools(other).await.expect("all run").items, []);
    too_long_for_any_message(&group, &client).await;
    assert_unhurt(&mut group, &before).await;
}

/// Sends a message that is longer than a replica accepts. It is refused, and other calls succeed.
async fn too_long_for_any_message(group: &FaultCluster, client: &Client) {
    let url = format!("http://{}", group.replicas[0].address);
    let channel = Endpoint::from_shared(url).expect("a URL").connect_lazy();
    let status = call(&channel, "/holdfast.v1.Ledger/Propose", vec![0x0a; 6 << 20])
        .await
        .expect_err("6 MiB");
    assert!(
        matches!(status.code(), Code::OutOfRange | Code::ResourceExhausted),
        "{status:?}"
    );
    client
        .get_settings(v1::GetSettingsRequest::default())
        .await
        .expect("the others go on");
}
