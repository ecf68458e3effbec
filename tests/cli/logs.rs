//! What a replica must log, and what it must never log.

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
