//! API server outages during which objects change.

use std::future::ready;
use std::time::{Duration, Instant};

use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use holdfast_e2e::fake_kubelet::{Addresses, Kubelet};
use holdfast_e2e::harness::{
    Fixture, Harness, Kind, PATIENCE, PAUSE, egress, external_pool, node, pool, range, run_of, set,
};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;

/// How long the API server is unreachable. It is the longest backoff between two attempts of the
/// bridge.
const AWAY: Duration = Duration::from_secs(30);

/// How many lists of the kinds that are followed the bridge has asked for.
fn listed(harness: &Harness) -> usize {
    // The bridge keeps looking for the optional kinds, whose CRDs are absent.
    let others = [
        "reservations",
        "network-attachment-definitions",
        "ipamclaims",
        "ciliumegressgatewaypolicies",
    ];
    let is_other = |resource: &Value| others.iter().any(|other| resource == other);
    let is_list =
        |event: &&Value| event["verb"] == "list" && !is_other(&event["objectRef"]["resource"]);
    harness.asked().iter().filter(is_list).count()
}

/// Whether a pool shows the address that was granted to `vm-7`.
fn shows_vm(pool: Option<&Value>) -> bool {
    let entries = pool.and_then(|pool| pool["status"]["ipAddresses"].as_array());
    entries
        .into_iter()
        .flatten()
        .any(|entry| entry["owner"]["name"] == "vm-7")
}

/// The kinds that are followed.
const FOLLOWED: [&str; 7] = [
    "Namespace",
    "IPPool",
    "ExternalIPPool",
    "Node",
    "Pod",
    "StatefulSet",
    "Egress",
];

#[easy_ext::ext(OutageSteps)]
impl Harness {
    /// Waits until the watches of all kinds are up, or all are down. Each has been so since a time
    /// after this one, and gives a reason if it is down. `holdfast status` names only those that
    /// are down. Returns its text.
    async fn watches(&self, up: bool, after: Timestamp) -> String {
        let all = |bridge: &Value| {
            bridge["watches"]
                .as_array()
                .expect("a list")
                .iter()
                .all(|watch| watch["up"] == up)
        };
        let bridge = self
            .bridge(
                &format!("that it is {up} of all watches that they are up"),
                all,
            )
            .await;
        let watches = bridge["watches"].as_array().expect("a list");
        let kinds: Vec<_> = watches
            .iter()
            .map(|watch| watch["kind"].as_str().expect("text"))
            .collect();
        assert_eq!(kinds, FOLLOWED);
        for watch in watches {
            let since: Timestamp = watch["since"]
                .as_str()
                .expect("text")
                .parse()
                .expect("a time");
            assert!(
                since >= after && since <= Timestamp::now(),
                "{after}: {watch}"
            );
            assert_eq!(
                watch["error"]
                    .as_str()
                    .is_some_and(|error| error.len() > 10),
                !up,
                "{watch}"
            );
        }
        let text = self.group.holdfast(&["status"]).expect(0).out;
        let down: Vec<_> = text
            .lines()
            .filter(|line| line.starts_with("  watch down: "))
            .collect();
        assert_eq!(down.len(), usize::from(!up), "{text}");
        assert_eq!(text.contains(" watches stale, "), !up, "{text}");
        let is_named = |kind: &&str| text.contains(&format!(" {kind} since "));
        assert!(up || FOLLOWED.iter().all(is_named), "{text}");
        text
    }
}

/// Failure mode: "The API server is down".
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_bridge_catches_up_with_an_api_server_that_was_away() {
    let harness = Harness::start().await;
    let kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Others);
    let space = harness.namespace("outage").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "outage",
                &[range("10.2.2.100", "10.2.2.120")],
                "10.2.2.1",
                24,
            ),
        )
        .await;
    harness
        .api
        .create(
            Kind::ExternalIpPool,
            &external_pool("outage", &[range("1.1.1.1", "1.1.1.9")]),
        )
        .await;
    for name in ["node1", "node2"] {
        harness.api.create(Kind::Node, &node(name)).await;
    }
    harness
        .api
        .create(
            Kind::Egress,
            &egress("before", &json!({"externalIPPool": "outage"})),
        )
        .await;
    for (name, used) in [("stays", 3), ("goes", 6)] {
        harness
            .api
            .create(Kind::StatefulSet, &set(&space, name, 3, "outage"))
            .await;
        harness.used("outage", used, 21).await;
    }
    let before = harness.quiescent().await;
    harness.watches(true, Timestamp::UNIX_EPOCH).await;
    let processes: Vec<_> = harness
        .group
        .replicas
        .iter()
        .flatten()
        .map(holdfast_test_support::Process::id)
        .collect();
    drop(kubelet);
    harness.rotate_token().await;
    let stopped = Timestamp::now();
    harness.control_plane().stop_api_server();
    harness.control_plane().compact_etcd();
    // The ledger works without the API server.
    harness
        .group
        .holdfast(&[
            "grant",
            "vm-7",
            "--pool",
            "outage",
            "--address",
            "10.2.2.110",
        ])
        .expect(0);
    let carries = &*before
        .rows
        .placements
        .values()
        .next()
        .expect("the Egress is placed")
        .node;
    harness.group.holdfast(&["drain", carries]).expect(0);
    tokio::time::sleep(AWAY).await;
    harness.watches(false, stopped).await;
    let started = Timestamp::now();
    harness.control_plane().start_api_server();
    // Objects change before anybody has looked again, and their past is forgotten once more.
    harness.api.delete(Kind::StatefulSet, &space, "goes").await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "comes", 4, "outage"))
        .await;
    harness
        .api
        .create(
            Kind::Egress,
            &egress("after", &json!({"externalIPPool": "outage"})),
        )
        .await;
    harness.control_plane().compact_etcd();
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Others);
    // The longest pause of the bridge may have just begun, and so may the random part that is added
    // to it.
    let outage = (Kind::IpPool, "", "outage");
    harness
        .api
        .until_within(PATIENCE * 3, outage, "what was granted meanwhile", shows_vm)
        .await;
    let without =
        |pool: Option<&Value>| pool.is_some_and(|pool| pool["status"]["usage"]["used"] == 8);
    harness
        .api
        .until_within(
            PATIENCE * 3,
            outage,
            "what was made meanwhile, not what was deleted",
            without,
        )
        .await;
    harness
        .holds("outage", (&space, "stays"), 0, &run_of("10.2.2.100", 3))
        .await;
    let world = harness.quiescent().await;
    let nodes: Vec<_> = world
        .egresses
        .values()
        .map(|it| it["status"]["egressNode"].as_str())
        .collect();
    assert!(
        nodes
            .iter()
            .all(|node| node.is_some_and(|node| !node.is_empty() && node != carries)),
        "{nodes:?}"
    );
    let after: Vec<_> = harness
        .group
        .replicas
        .iter()
        .flatten()
        .map(holdfast_test_support::Process::id)
        .collect();
    assert_eq!(after, processes, "none was started anew");
    let status = harness.watches(true, started).await;
    assert!(status.contains("last error"), "{status}");
    harness.end().await;
}

/// If nothing changes, nothing is written, even though everything is listed again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiet_cluster_is_not_written_to() {
    let harness = Harness::start().await;
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
    let space = harness.namespace("quiet").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "quiet",
                &[range("10.2.2.100", "10.2.2.120")],
                "10.2.2.1",
                24,
            ),
        )
        .await;
    harness
        .api
        .create(
            Kind::ExternalIpPool,
            &external_pool("quiet", &[range("1.1.1.1", "1.1.1.2")]),
        )
        .await;
    harness.api.create(Kind::Node, &node("node1")).await;
    for name in ["one", "two", "waits"] {
        harness
            .api
            .create(
                Kind::Egress,
                &egress(name, &json!({"externalIPPool": "quiet"})),
            )
            .await;
    }
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 3, "quiet"))
        .await;
    harness.runs(&space, "web", 0..3).await;
    harness.quiescent().await;
    harness.seen().await;
    harness.quiescent().await;
    harness.reservations_are_shown().await;
    let index = harness.rows().await.index;
    let before = harness.writes().len();
    let lists = listed(&harness);
    // An object of another kind changes. So no watch is at the newest version, and none can resume.
    harness
        .api
        .create(
            Kind::Secret,
            &json!({"metadata": {"name": "changes", "namespace": space}}),
        )
        .await;
    harness.control_plane().stop_api_server();
    harness.control_plane().compact_etcd();
    harness.control_plane().back_up_etcd();
    harness.control_plane().start_api_server();
    let deadline = Instant::now() + PATIENCE * 2;
    while listed(&harness) < lists + 7 {
        assert!(Instant::now() < deadline, "not all kinds are listed again");
        tokio::time::sleep(PAUSE).await;
    }
    // `seen` creates one object of each kind. Any other write would have no reason.
    harness.seen().await;
    let of_others = |event: &Value| {
        let about = &event["objectRef"]["name"];
        event["objectRef"]["resource"] != "events"
            && !about.as_str().is_some_and(|it| it.starts_with("sync-"))
    };
    let writes: Vec<_> = harness
        .writes()
        .into_iter()
        .skip(before)
        .filter(of_others)
        .collect();
    let brief: Vec<_> = writes
        .iter()
        .map(|it| format!("{} {}", it["verb"], it["requestURI"]))
        .collect();
    assert_eq!(brief, Vec::<String>::new());
    assert!(harness.rows().await.index > index);
    writes_again_what_a_restored_etcd_lacks(&harness).await;
    harness.end().await;
}

/// The bridge remembers newer versions of the objects than a restored etcd has.
async fn writes_again_what_a_restored_etcd_lacks(harness: &Harness) {
    harness
        .group
        .holdfast(&["grant", "vm-7", "--pool", "quiet"])
        .expect(0);
    harness
        .api
        .until(Kind::IpPool, "", "quiet", "what was granted", shows_vm)
        .await;
    harness.control_plane().stop_api_server();
    harness.control_plane().restore_etcd();
    let before = harness.writes().len();
    harness.control_plane().start_api_server();
    harness
        .api
        .until_within(
            PATIENCE * 3,
            (Kind::IpPool, "", "quiet"),
            "what was granted",
            shows_vm,
        )
        .await;
    let of_pool = |event: &Value| {
        event["objectRef"]["resource"] == "ippools" && event["objectRef"]["name"] == "quiet"
    };
    // The API server records a request after it has answered.
    let deadline = Instant::now() + PATIENCE;
    while !harness.writes().iter().skip(before).any(of_pool) {
        assert!(
            Instant::now() < deadline,
            "the restored pool was not written"
        );
        tokio::time::sleep(PAUSE).await;
    }
}

/// A connection to the API server that can be cut.
struct Connection {
    /// The address at which it begins.
    from: String,
    /// The address of the API server.
    to: String,
    /// The tasks that pass bytes on. Dropping them cuts the connection.
    open: Option<JoinSet<()>>,
}

impl Connection {
    /// From now on the kubeconfig of the fixture names this connection. It is not open yet.
    fn of(fixture: &Fixture) -> Connection {
        let text = std::fs::read_to_string(fixture.kubeconfig()).expect("is there");
        let mut config: Value = serde_json::from_str(&text).expect("is JSON");
        let server = &mut config["clusters"][0]["cluster"]["server"];
        let to = server
            .as_str()
            .and_then(|url| url.strip_prefix("https://"))
            .expect("a URL")
            .to_owned();
        // The certificate of the API server names the host, so the host must be the same.
        let from = format!("{}:7690", to.rsplit_once(':').expect("a port").0);
        *server = format!("https://{from}").into();
        std::fs::write(fixture.kubeconfig(), config.to_string()).expect("writes");
        Connection {
            from,
            to,
            open: None,
        }
    }

    async fn open(&mut self) {
        let listener = TcpListener::bind(&self.from)
            .await
            .expect("nobody else is there");
        let to = self.to.clone();
        let mut passing = JoinSet::new();
        passing.spawn(async move {
            let mut each = JoinSet::new();
            while let Ok((mut here, _)) = listener.accept().await {
                let mut there = TcpStream::connect(&to).await.expect("it listens");
                each.spawn(async move { drop(copy_bidirectional(&mut here, &mut there).await) });
            }
        });
        self.open = Some(passing);
    }

    /// Cuts existing connections, and refuses new ones.
    async fn cut(&mut self) {
        self.open.take().expect("it is open").shutdown().await;
    }
}

/// A watch resumes where it ended if the API server never stopped. Without a change it shows
/// nothing, so it must count as up as soon as the API server accepts it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_watch_is_up_before_anything_changes() {
    let fixture = Fixture::empty().await;
    let mut connection = Connection::of(&fixture);
    connection.open().await;
    let harness = fixture.start_group(&[]);
    harness.seen().await;
    harness.watches(true, Timestamp::UNIX_EPOCH).await;
    let lists = listed(&harness);
    assert_eq!(
        lists,
        FOLLOWED.len() + 3,
        "and the Services: to adopt, to withhold before the first allocation, and to watch"
    );
    let cut = Timestamp::now();
    connection.cut().await;
    harness.watches(false, cut).await;
    // The first error is the end of the connection.
    let is_refused = |bridge: &Value| bridge["watches"].to_string().contains("refused");
    harness
        .bridge("that new connections are refused", is_refused)
        .await;
    let opened = Timestamp::now();
    connection.open().await;
    harness.watches(true, opened).await;
    assert_eq!(listed(&harness), lists);
    harness.end().await;
}

/// An API server that forgets each version at once would have to list all objects without end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kind_whose_versions_expire_at_once_is_listed_at_growing_pauses() {
    // One leader needs five lists. Each new leader begins with the shortest pause again.
    const LISTS_MAX: usize = 20;
    let fixture = Fixture::empty().await;
    let (listed, mut lists) = unbounded_channel();
    let intercept = move |asked: &Parts| {
        let is_of_egresses = asked.uri.path().ends_with("/egresses");
        let is_watch = asked
            .uri
            .query()
            .is_some_and(|query| query.contains("watch=true"));
        if is_of_egresses && !is_watch {
            // The test may be over already.
            listed.send(Instant::now()).ok();
        }
        ready((is_of_egresses && is_watch).then(expired)).boxed()
    };
    fixture.route_through(intercept).await;
    let harness = fixture.start_group(&[]);
    // The second list follows at once. The least pause doubles with each list after it.
    let least = [250, 500, 1_000].map(Duration::from_millis);
    let have_grown = |three: &[Duration]| {
        three
            .iter()
            .zip(least)
            .all(|(pause, least)| *pause >= least)
    };
    let mut previous = None::<Instant>;
    let mut pauses = Vec::<Duration>::new();
    while !pauses.windows(least.len()).any(have_grown) {
        assert!(pauses.len() < LISTS_MAX, "{pauses:?}");
        let at = tokio::time::timeout(PATIENCE, lists.recv())
            .await
            .expect("it is listed again")
            .expect("goes on");
        pauses.extend(previous.replace(at).map(|before| at.duration_since(before)));
    }
    harness.end().await;
}

/// The event with which the API server ends a watch whose version it no longer has.
fn expired() -> Response {
    let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "code": 410,
        "reason": "Expired", "message": "too old resource version"});
    json!({"type": "ERROR", "object": status})
        .to_string()
        .into_response()
}
