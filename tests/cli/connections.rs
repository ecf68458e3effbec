//! Idle connections to the ports of a replica and an agent that may open only 128 files.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use holdfast_api::tls::{CredentialFiles, Credentials};
use holdfast_test_support::{
    Process, binary, command, command_of, eventually, free_addresses, http_get, run,
};
use serde_json::json;

/// More than the process can have open.
const FLOOD: usize = 200;

fn with_few_files(directory: &Path, arguments: &str) -> Process {
    let mut shell = command_of(Path::new("/bin/sh"));
    shell
        .args(["-c", r#"ulimit -n 128 && exec "$0" "$@""#])
        .arg(binary())
        .args(arguments.split(' '));
    Process::start(shell.current_dir(directory))
}

async fn flood(address: &str) -> Vec<TcpStream> {
    eventually("it listens", async || TcpStream::connect(address).ok()).await;
    (0..FLOOD)
        .map(|_| TcpStream::connect(address).expect("it listens"))
        .collect()
}

#[tokio::test]
async fn a_replica_serves_its_clients_among_idle_connections() {
    let directory = tempfile::tempdir().expect("a directory");
    let addresses = free_addresses(2);
    let listen = &addresses[0];
    let metrics = &addresses[1];
    let holdfast =
        |line: String| run(command().args(line.split(' ')).current_dir(&directory)).expect(0);
    let (host, _) = listen.split_once(':').expect("host:port");
    holdfast(format!(
        "certs --dir . --replica a={host} --user viewer=holdfast:viewers"
    ));
    let mut replica = with_few_files(
        directory.path(),
        &format!(
            "serve --name a --data-dir data --listen {listen} --initial-members a={listen} --metrics-listen {metrics} \
             --cert-file a/tls.crt --key-file a/tls.key --trusted-ca-file a/ca.crt"
        ),
    );
    let viewer = format!(
        "--endpoints {listen} --certificate-authority viewer/ca.crt --client-certificate viewer/tls.crt \
         --client-key viewer/tls.key"
    );
    let _idle_clients = flood(listen).await;
    let _idle_scrapers = flood(metrics).await;
    holdfast(format!("pool list {viewer}"));

    let files = CredentialFiles {
        authorities: directory.path().join("a/ca.crt"),
        own: None,
    };
    let anonymous = Credentials::read(files).expect("they were made");
    let mut secured = Vec::new();
    for _ in 0..FLOOD {
        let stream = tokio::net::TcpStream::connect(listen)
            .await
            .expect("it listens");
        secured.push(
            anonymous
                .secure(stream, listen, None)
                .await
                .expect("a new client is never refused"),
        );
    }
    holdfast(format!("pool list {viewer}"));
    assert!(http_get(metrics, "/metrics").contains("holdfast_has_leader 1"));
    replica.line(|line| line.contains("too many unauthenticated connections"));
    assert!(
        !replica
            .output()
            .iter()
            .any(|line| line.contains("Too many open files"))
    );
}

#[tokio::test]
async fn an_agent_serves_its_plugin_and_its_probes_among_idle_connections() {
    let directory = tempfile::tempdir().expect("a directory");
    let addresses = free_addresses(2);
    let nobody = &addresses[0];
    let metrics = &addresses[1];
    let here = directory.path().display();
    let mut agent = with_few_files(
        directory.path(),
        &format!(
            "agent --node-name=n --endpoints {nobody} --metrics-listen {metrics} --agent-dir {here}/disk \
             --run-dir {here}/run --add-wait=1m"
        ),
    );
    let _idle = flood(metrics).await;
    let connect =
        || UnixStream::connect(directory.path().join("disk/add.sock")).expect("it listens");
    let add = |container: &str| {
        let pod = json!({"namespace": "shop", "name": "db-0", "uid": "u"});
        let add = json!({"id": format!("{container}:eth0"), "pod": pod, "network": "n", "netns": "", "pools": [], "requested": []});
        let mut plugin = connect();
        plugin
            .write_all(format!("{add}\n").as_bytes())
            .expect("it reads");
        plugin
    };
    let in_progress = async |count: usize| {
        let line = format!("adds_in_progress {count}");
        eventually(&line, async || {
            http_get(metrics, "/metrics").contains(&line).then_some(())
        })
        .await;
    };
    let _before = add("before");
    in_progress(1).await;
    let mut silent: Vec<UnixStream> = (0..FLOOD).map(|_| connect()).collect();
    let _after = add("after");
    in_progress(2).await;
    silent[0]
        .set_read_timeout(Some(Duration::from_mins(1)))
        .expect("it is a socket");
    assert_eq!(
        silent[0].read(&mut [0]).ok(),
        Some(0),
        "the oldest was closed"
    );
    assert!(
        !agent
            .output()
            .iter()
            .any(|line| line.contains("Too many open files"))
    );
}
