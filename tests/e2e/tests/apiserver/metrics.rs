//! Metrics, health endpoints and traces of running processes.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_api::v1::ledger_client::LedgerClient;
use holdfast_e2e::harness::{
    Fixture, Harness, Kind, PATIENCE, PAUSE, cidr, egress, external_pool, node, pool, range, set,
};
use holdfast_test_support::metrics::list::Source;
use holdfast_test_support::metrics::scraped::mismatches;
use holdfast_test_support::{
    LocalCluster, Process, command, free_addresses, holdfast, http_get, http_until,
};
use opentelemetry_proto::tonic::trace::v1::Span;
use serde_json::{Value, json};

use crate::collector::Collector;

/// The span of the client that the test plays.
const CLIENT: [u8; 8] = [0x11; 8];
/// How long the spans of one request are waited for, before another is made. Replicas send theirs
/// every 5 s.
const EXPORT: Duration = Duration::from_secs(8);

/// Where a replica serves its metrics, by its log.
fn listener(replica: &mut Process) -> String {
    let tells = |line: &str| line.contains("serving metrics and health");
    let seen = replica.seen().iter().find(|line| tells(line)).cloned();
    let line: Value =
        serde_json::from_str(&seen.unwrap_or_else(|| replica.line(tells))).expect("is JSON");
    line["at"].as_str().expect("text").to_owned()
}

/// The largest value of a series in some answers.
fn value(answers: &str, series: &str) -> f64 {
    let values = answers
        .lines()
        .filter_map(|line| line.strip_prefix("holdfast_")?.strip_prefix(series));
    values
        .filter_map(|rest| rest.strip_prefix(' ')?.parse::<f64>().ok())
        .fold(f64::NAN, f64::max)
}

/// Scrapes all of these until nothing is amiss in their answers.
#[track_caller]
fn scrape_until(listeners: &[String], amiss: impl Fn(&str) -> Vec<String>) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let answers: String = listeners
            .iter()
            .map(|at| http_get(at, "/metrics"))
            .collect();
        let amiss = amiss(&answers);
        if amiss.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "{amiss:#?}\n{answers}");
        std::thread::sleep(PAUSE);
    }
}

/// Makes a pool that is full, a StatefulSet that waits for it, an Egress on a Node, and one for
/// which no Node fits.
async fn declare(harness: &Harness) {
    let api = &harness.api;
    let namespace = harness.namespace("observe").await;
    api.create(
        Kind::IpPool,
        &pool(
            "full",
            &[range("10.78.0.10", "10.78.0.11")],
            "10.78.0.1",
            24,
        ),
    )
    .await;
    api.create(Kind::StatefulSet, &set(&namespace, "first", 2, "full"))
        .await;
    harness
        .ledger("a full pool", |rows| rows.grants.len() == 2)
        .await;
    api.create(Kind::StatefulSet, &set(&namespace, "second", 1, "full"))
        .await;
    api.create(Kind::Node, &node("observed")).await;
    api.create(
        Kind::ExternalIpPool,
        &external_pool("anywhere", &[cidr("10.78.1.0/24")]),
    )
    .await;
    let mut nowhere = external_pool("nowhere", &[cidr("10.78.2.0/24")]);
    nowhere["spec"]["nodeSelector"] = json!({"matchLabels": {"no": "node"}});
    api.create(Kind::ExternalIpPool, &nowhere).await;
    for name in ["anywhere", "nowhere"] {
        api.create(
            Kind::Egress,
            &egress(name, &json!({"externalIPPool": name})),
        )
        .await;
    }
}

fn replicas_have_the_listed_metrics(listeners: &[String]) {
    let exactly = [
        ("has_leader", 1.0),
        ("voters", 3.0),
        ("member_diverged{member=\"a\"}", 0.0),
        ("pool_size{pool=\"IPPool full\"}", 2.0),
        ("pool_addresses{pool=\"IPPool full\",state=\"free\"}", 0.0),
        ("waiting{kind=\"reservation\"}", 1.0),
        (
            "unplaced_egress_addresses{reason=\"SelectorMismatch\"}",
            1.0,
        ),
        ("egress_moves_total{reason=\"Homeless\"}", 1.0),
        ("node_egress_capacity{node=\"observed\"}", 255.0),
        ("bridge_watch_up{kind=\"Pod\"}", 1.0),
    ];
    let positive = [
        "leader_changes_total",
        "commands_applied_total",
        "proposal_duration_seconds_sum",
        "log_sync_duration_seconds_sum",
        "apply_duration_seconds_sum",
        "snapshot_take_duration_seconds_sum",
        "ledger_bytes",
        "waiting_longest_seconds{kind=\"reservation\"}",
        "bridge_reconcile_duration_seconds_sum",
        "bridge_status_write_duration_seconds_sum",
    ];
    scrape_until(listeners, |answers| {
        let exactly =
            exactly.map(|(series, wanted)| (series, (value(answers, series) - wanted).abs() < 0.1));
        let positive = positive.map(|series| (series, value(answers, series) > 0.0));
        let wrong = exactly
            .into_iter()
            .chain(positive)
            .filter(|(_, is_right)| !is_right);
        let wrong = wrong.map(|(series, _)| format!("{series} is {}", value(answers, series)));
        wrong
            .chain(mismatches(answers, &[Source::Replica, Source::Bridge]))
            .collect()
    });
}

fn an_agent_has_the_listed_metrics(group: &LocalCluster) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let at = free_addresses(1);
    let mut agent = command();
    agent.args([
        "agent",
        "--node-name=observed",
        "--add-wait=5s",
        "--log-format=json",
        "--metrics-listen",
        &at[0],
    ]);
    agent.args(["--endpoints", &group.endpoints.join(",")]);
    agent
        .arg("--agent-dir")
        .arg(directory.path().join("data"))
        .arg("--run-dir")
        .arg(directory.path().join("run"));
    let mut agent = Process::start(&mut agent);
    agent.line(|line| line.contains("\"ready\""));
    // An ADD for a Pod that does not exist fails, and is counted.
    let pod = json!({"namespace": "default", "name": "none", "uid": "none"});
    let add = json!({"id": "c:eth0", "pod": pod, "network": "pods", "netns": "", "pools": [], "requested": []});
    let mut plugin =
        UnixStream::connect(directory.path().join("data/add.sock")).expect("the agent listens");
    writeln!(plugin, "{add}").expect("the agent reads");
    plugin
        .read_to_end(&mut Vec::new())
        .expect("the agent answers");
    scrape_until(&at, |answer| mismatches(answer, &[Source::Agent]));
}

/// Whether one trace leads from the client over a follower to the leader, and there to the write of
/// the status.
fn has_whole_trace(spans: &[Span]) -> bool {
    let child = |parent: &Span, name: &str| {
        let is_child =
            |it: &Span| it.trace_id == parent.trace_id && it.parent_span_id == parent.span_id;
        spans.iter().find(|it| is_child(it) && it.name == name)
    };
    let calls = spans
        .iter()
        .filter(|it| it.parent_span_id == CLIENT && it.name == "holdfast.v1.Ledger/Propose");
    let mut forwarded = calls.filter_map(|call| child(call, "holdfast.raft.v1.Peer/Propose"));
    forwarded.any(|call| {
        ["commit", "apply", "write status"]
            .into_iter()
            .all(|step| child(call, step).is_some())
    })
}

/// A change of the leader cuts a trace short, so requests are made until one has a whole trace.
async fn a_request_is_traced(harness: &Harness, collector: &Collector) {
    let mut spans = collector.spans.subscribe();
    for attempt in 1..=10_u32 {
        let follower = format!(
            "http://{}",
            harness.group.endpoints[(harness.leader().await + 1) % 3]
        );
        let owner = Some(v1::Owner {
            name: format!("traced-{attempt}"),
            ..v1::Owner::default()
        });
        let grant = v1::Grant {
            owner,
            pools: vec!["anywhere".to_owned()],
            ..v1::Grant::default()
        };
        let commands = vec![v1::Command {
            action: Some(v1::command::Action::Grant(grant)),
        }];
        let mut request = tonic::Request::new(v1::ProposeRequest {
            source: String::new(),
            commands,
        });
        let parent = format!("00-{attempt:032x}-{:016x}-01", u64::from_be_bytes(CLIENT));
        request
            .metadata_mut()
            .insert("traceparent", parent.parse().expect("is ASCII"));
        let channel = tonic::transport::Endpoint::from_shared(follower)
            .expect("an address")
            .connect_lazy();
        if let Err(error) = LedgerClient::new(channel).propose(request).await {
            eprintln!("attempt {attempt}: {error}");
        }
        if tokio::time::timeout(EXPORT, spans.wait_for(|spans| has_whole_trace(spans)))
            .await
            .is_ok()
        {
            return;
        }
    }
    panic!(
        "no trace is whole: {:?}",
        spans
            .borrow()
            .iter()
            .map(|span| &span.name)
            .collect::<Vec<_>>()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_and_an_agent_show_what_they_do() {
    let fixture = Fixture::empty().await;
    let collector = Collector::start().await;
    let mut harness = fixture.start_group(&[
        "--metrics-listen=127.0.0.1:0",
        "--otlp-endpoint",
        &collector.at,
    ]);
    let listeners: Vec<String> = harness
        .group
        .replicas
        .iter_mut()
        .flatten()
        .map(listener)
        .collect();
    declare(&harness).await;
    harness
        .ledger_client()
        .snapshot(v1::SnapshotRequest {})
        .await
        .expect("a snapshot is taken");
    replicas_have_the_listed_metrics(&listeners);
    an_agent_has_the_listed_metrics(&harness.group);
    a_request_is_traced(&harness, &collector).await;
    assert!(
        !harness.log().iter().any(|line| line.contains("\"span\"")),
        "traces do not show in the log"
    );
    harness
        .group
        .holdfast(&["status"])
        .expect(0)
        .line("pools nearly full: IPPool full (0 of 2 free)");
    for at in &listeners {
        http_until(
            at,
            "/readyz?verbose",
            &["HTTP/1.1 200 ", "[+] read-index", "[+] mirror-synced"],
        );
        http_until(at, "/readyz/mirror-synced", &["HTTP/1.1 200 "]);
    }
    // Without a quorum a replica is alive, is not ready, and still has its metrics.
    harness.group.kill(1);
    harness.group.kill(2);
    http_until(
        &listeners[0],
        "/readyz",
        &["HTTP/1.1 503 ", "[-] read-index: "],
    );
    http_until(
        &listeners[0],
        "/metrics",
        &["\nholdfast_has_leader 0", "\nholdfast_leader 0"],
    );
    assert!(http_get(&listeners[0], "/livez").starts_with("HTTP/1.1 200 "));
}

#[test]
fn certificates_and_the_archive_have_the_listed_metrics() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let at = free_addresses(3);
    let root = directory.path().display();
    let (host, _) = at[0].split_once(':').expect("host:port");
    holdfast(&[
        "certs",
        &format!("--dir={root}"),
        &format!("--replica=own={host}"),
    ])
    .expect(0);
    std::fs::create_dir(directory.path().join("archive")).expect("a directory");
    let options = [
        format!("--cert-file={root}/own/tls.crt"),
        format!("--key-file={root}/own/tls.key"),
        format!("--trusted-ca-file={root}/own/ca.crt"),
        format!("--archive={root}/archive"),
        format!("--metrics-listen={}", at[1]),
        // An unreachable collector blocks neither the replica's startup nor its shutdown.
        format!("--otlp-endpoint={}", at[2]),
    ];
    let export_soon = [("OTEL_BSP_SCHEDULE_DELAY", "100")];
    let mut group = LocalCluster::start_at(
        at[..1].to_vec(),
        &options.each_ref().map(String::as_str),
        &export_soon,
    );
    scrape_until(&at[1..2], |answer| {
        mismatches(answer, &[Source::Tls, Source::Archive])
    });
    let files = [
        ("certificate-authority", "ca.crt"),
        ("client-certificate", "tls.crt"),
        ("client-key", "tls.key"),
    ];
    let [authority, certificate, key] =
        files.map(|(flag, file)| format!("--{flag}={root}/admin/{file}"));
    group
        .holdfast(&["pool", "list", &authority, &certificate, &key])
        .expect(0);
    let replica = group.replicas[0].as_mut().expect("runs");
    replica.line(|line| line.contains("dropping spans"));
    replica.terminate();
    assert_eq!(replica.end(), 0);
}
