//! What a replica must log, and what it must never log.

use std::io::{BufRead, BufReader, Write};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use holdfast_test_support::{Process, command, free_addresses, run};

#[test]
fn no_key_and_no_token_is_logged_at_any_level() {
    let directory = tempfile::tempdir().expect("a directory");
    let holdfast = |line: &str| {
        let mut command = command();
        command.args(line.split(' ')).current_dir(&directory);
        command
    };
    let read =
        |name: &str| std::fs::read_to_string(directory.path().join(name)).expect("it was made");
    let addresses = free_addresses(2);
    let (host, _) = addresses[0].split_once(':').expect("host:port");
    run(&mut holdfast(&format!(
        "certs --dir . --replica all={host}"
    )))
    .expect(0);
    let token = read("cluster-token/token");
    let key = read("all/tls.key");
    let mut replicas = [0, 1].map(|at| {
        Process::start(&mut holdfast(&format!(
            "serve --name r{at} --data-dir r{at} --listen {} --initial-members r0={},r1={} --cluster-token {token} \
             --cert-file all/tls.crt --key-file all/tls.key --trusted-ca-file all/ca.crt --log-level trace",
            addresses[at], addresses[0], addresses[1]
        )))
    });
    replicas[0].line(|line| line.contains("this replica is a Raft cluster member"));
    // The same text stands for a client's token.
    let ask =
        "pool list --certificate-authority all/ca.crt --token-file cluster-token/token --endpoints";
    run(holdfast(ask).arg(&addresses[0])).expect(1);
    let secrets = [
        token.as_str(),
        key.lines().nth(2).expect("a key has several lines"),
    ];
    for replica in &mut replicas {
        replica.kill();
        replica.end();
        assert_eq!(
            replica
                .seen()
                .iter()
                .find(|line| secrets.iter().any(|secret| line.contains(secret))),
            None
        );
    }
}

#[test]
fn plain_text_beyond_loopback_needs_a_flag_and_is_warned_of() {
    let directory = tempfile::tempdir().expect("a directory");
    let address = free_addresses(1).remove(0);
    let free = std::net::TcpListener::bind("0.0.0.0:0")
        .and_then(|it| it.local_addr())
        .expect("a free port");
    let mut serve = command();
    serve.args([
        "serve",
        "--name",
        "a",
        "--listen",
        &free.to_string(),
        "--advertise",
        &address,
    ]);
    let refused = run(serve.arg("--data-dir").arg(directory.path()));
    assert!(
        refused.code != 0 && refused.err.contains("plaintext"),
        "{refused:#?}"
    );
    Process::start(serve.arg("--plaintext"))
        .line(|line| line.contains("WARN") && line.contains("TLS is off"));
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_failure_that_is_retried_is_logged_once() {
    let directory = tempfile::tempdir().expect("a directory");
    let api_server = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", api_server.local_addr().expect("it is bound"));
    let kubeconfig = directory.path().join("kubeconfig");
    let text = format!(
        "{{current-context: a, contexts: [{{name: a, context: {{cluster: a}}}}], \
         clusters: [{{name: a, cluster: {{server: '{url}'}}}}]}}"
    );
    std::fs::write(&kubeconfig, text).expect("writes");

    let address = free_addresses(1).remove(0);
    let mut serve = command();
    serve
        .args(["serve", "--name=a", "--listen"])
        .arg(&address)
        .arg(format!("--initial-members=a={address}"))
        .arg("--data-dir")
        .arg(directory.path().join("data"))
        .env("KUBECONFIG", kubeconfig);

    // With Kubernetes, even the bootstrap would wait for the Lease.
    Process::start(&mut serve).line(|line| line.contains("became the leader"));
    let mut replica = Process::start(serve.arg("--kubernetes=standalone"));

    // The fifth request for the Lease proves that several attempts have failed.
    let (lease_requests, received) = mpsc::channel();
    thread::spawn(move || {
        for mut stream in api_server.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            drop(stream.write_all(b"HTTP/1.1 403 Forbidden\r\nconnection: close\r\n\r\n"));
            if head.concat().contains("/leases") && lease_requests.send(()).is_err() {
                return;
            }
        }
    });
    for _ in 0..5 {
        let request = received.recv_timeout(Duration::from_mins(1));
        assert!(request.is_ok(), "{:#?}", replica.output());
    }

    replica.kill();
    replica.end();
    let lines = replica.seen().iter();
    let count = lines
        .filter(|line| line.contains("failed to acquire the Lease"))
        .count();
    assert_eq!(count, 1, "{:#?}", replica.seen());
}
