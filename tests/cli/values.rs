//! Every value in a flag, a variable or the configuration file is understood, or rejected at once.

use std::fs;

use clap::FromArgMatches;
use holdfast_api::host::{BadHost, EndpointUrl, HostPort};
use holdfast_test_support::{Process, command, free_addresses, run};

#[test]
fn a_replica_address_must_be_dialable() {
    for text in [
        "10.0.0.1:7601",
        "[fd00::1]:7601",
        "[fe80::1%2]:1",
        "Holdfast-0.peers.svc.:7601",
        "my_host:1",
    ] {
        assert_eq!(
            HostPort::dialable(&format!(" {text}\n"))
                .map(|it| it.to_string())
                .as_deref(),
            Ok(text)
        );
    }
    for (bad, texts) in [
        (
            BadHost::Form,
            &["a", "a:", ":1", "a:+1", "a:65536", "a:http"][..],
        ),
        (BadHost::Url, &["http://a:1", "a:1/", "user@a:1"]),
        (
            BadHost::Brackets,
            &["::1:7601", "fd00::1", "[a]:1", "[10.0.0.1]:1"],
        ),
        (
            BadHost::Host,
            &[
                "10.0.0.256:1",
                "10.1:1",
                "010.0.0.1:1",
                "0x7f000001:1",
                "a b:1",
                "$(POD):1",
                "a..b:1",
            ],
        ),
        (
            BadHost::Undialable,
            &[
                "0.0.0.0:1",
                "[::]:1",
                ":::1",
                "[::ffff:0.0.0.0]:1",
                "224.0.0.1:1",
                "[fe80::1]:1",
                "a:0",
            ],
        ),
    ] {
        for text in texts {
            assert_eq!(HostPort::dialable(text), Err(bad.clone()), "{text}");
        }
    }
    let url = |text: &str| {
        text.parse::<EndpointUrl>()
            .map(|url| (url.address.to_string(), url.needs_tls))
    };
    assert_eq!(
        (url("HTTPS://a:1/"), url("http://a:1")),
        (Ok(("a:1".into(), true)), Ok(("a:1".into(), false)))
    );
    assert_eq!(
        (url("unix://a:1"), url("http://a:1/v1")),
        (Err(BadHost::Url), Err(BadHost::Url))
    );
}

#[test]
fn a_wrong_value_is_named_and_nothing_is_created() {
    let directory = tempfile::tempdir().expect("a directory");
    let nobody = free_addresses(1).remove(0);
    let serve = format!("serve --name=a --listen={nobody} --data-dir=d");
    let agent = format!("agent --agent-dir=d --run-dir=r --node-name=n --endpoints={nobody}");
    for (line, said) in [
        (format!("{serve} --advertise=0.0.0.0:7601"), "no wildcard"),
        (
            format!("{serve} --initial-members=a=http://{nobody}"),
            "without a scheme",
        ),
        (format!("{serve} --metrics-listen=::1:7680"), "brackets"),
        (
            format!("{serve} --otlp-endpoint=https://{nobody}"),
            "without TLS",
        ),
        (format!("{serve} --log-level=warning"), "\"warning\""),
        (format!("{serve} --log-level="), "log-level"),
        (
            format!("{serve} --log-level=info,holdfast-raft=debug"),
            "holdfast_raft",
        ),
        (
            format!("{serve} --log-level=holdfast_rafd=debug"),
            "holdfast_rafd",
        ),
        (format!("{serve} --heartbeat=0s"), "heartbeat: 0s"),
        (format!("{serve} --waiting-bytes=16"), "waiting-bytes: 16"),
        (
            format!("{serve} --egress-gateway=off --egress-lease=soon"),
            "\"soon\"",
        ),
        (format!("{serve} --archive=s3:/bucket"), "s3://BUCKET"),
        (
            format!("serve --name=a --listen={nobody} --data-dir=~/d"),
            "not expanded",
        ),
        (
            format!("serve --name=a --listen={nobody} --data-dir=-"),
            "standard input",
        ),
        (format!("{agent} --metrics-listen=7681"), "HOST:PORT"),
        (
            format!("{agent} --endpoints=https://{nobody}"),
            "--certificate-authority",
        ),
        (
            format!("{agent} --egress-gateway --egress-except=10.0.0.0/33"),
            "prefix length",
        ),
        (
            format!("{agent} --egress-gateway --egress-interface=eth0,eth1"),
            "one interface",
        ),
        (
            format!("{agent} --egress-gateway --egress-route-link=egress%d"),
            "one interface",
        ),
        (
            format!("{agent} --egress-gateway --egress-route-link=holdfast0"),
            "another purpose",
        ),
        (
            "certs --dir=d --replica=a=10.0.0.1:7601".to_owned(),
            "without a port",
        ),
        (
            "certs --dir=d --replica=admin=10.0.0.1".to_owned(),
            "two certificates are named admin",
        ),
        ("snapshot set-aside --data-dir=d".to_owned(), "--data-dir d"),
        ("snapshot save s3://bucket/backup".to_owned(), "not a URL"),
        ("snapshot save .".to_owned(), "is a directory"),
        (
            "member add d --address=0.0.0.0:7601".to_owned(),
            "no wildcard",
        ),
        ("pool get ".to_owned(), "not empty"),
        (
            "preflight --kubernetes --cluster=production".to_owned(),
            "16 hex digits",
        ),
        (
            "recover --data-dir=d --context=other".to_owned(),
            "cannot be used with --data-dir",
        ),
        (
            "snapshot restore f --data-dir=d --replace --kubeconfig=k".to_owned(),
            "cannot be used with --data-dir",
        ),
        (
            "snapshot restore f --data-dir=d --name=$(POD)".to_owned(),
            "variables written out",
        ),
        (
            "history --pod=$NAMESPACE/web-0".to_owned(),
            "unexpanded variables",
        ),
        (
            "preflight --kubernetes --tolerate=key=value:NoSchedule".to_owned(),
            "key alone",
        ),
    ] {
        let mut holdfast = command();
        holdfast
            .args(line.split(' '))
            .env("HOLDFAST_ENDPOINTS", &nobody)
            .env("KUBECONFIG", "/dev/null");
        let mut process = Process::start(holdfast.current_dir(&directory));
        let code = process.end();
        let output = process.output().join("\n");
        assert!(
            code == 2 && output.contains(said),
            "{line}: exit {code}: {output}"
        );
        assert_eq!(
            directory.path().read_dir().expect("reads").count(),
            0,
            "{line}"
        );
    }
    fs::write(
        directory.path().join("a.toml"),
        "name = \"a\"\ndata-dir = \"\"",
    )
    .expect("writes");
    let ran = run(command()
        .args(["serve", "--config=a.toml"])
        .current_dir(&directory))
    .expect(2);
    assert!(
        ran.err.contains("data-dir: \"\" is not allowed"),
        "{ran:#?}"
    );
}

#[test]
fn a_replica_accepts_every_duration_format() {
    let lease = |text: &str| {
        let line = format!(
            "holdfast serve --name=a --data-dir=d --kubernetes --egress-gateway=on --egress-restart-lease={text}"
        );
        let matches = holdfast_cli::command()
            .try_get_matches_from(line.split(' '))
            .expect("parses");
        let flags = FromArgMatches::from_arg_matches(
            matches.subcommand_matches("serve").expect("is serve"),
        );
        let config = holdfast_server::config::Config::load(flags.expect("flags")).ok()?;
        Some(config.gateway?.restart_lease.as_millis())
    };
    let valid = [0, 0, 90_000, 90_000, 1_500].map(Some);
    assert_eq!(["0s", "0", "1m30s", "1.5m", "1s500ms"].map(lease), valid);
    assert_eq!(
        ["30", "1m30", "30s1m", "0.5ms", "10m1s", "-1s"].map(lease),
        [None; 6]
    );
}

#[test]
fn a_variable_is_named_if_it_is_wrong_or_has_no_effect() {
    let with = |name: &str, value: &str, line: &str| {
        run(command().env(name, value).args(line.split(' '))).err
    };
    let misspelt = with("HOLDFAST_ENDPOINT", "a:1", "version");
    assert!(
        misspelt.contains("HOLDFAST_ENDPOINT has no effect; did you mean HOLDFAST_ENDPOINTS?"),
        "{misspelt}"
    );
    assert!(
        with("HOLDFAST_AGENT_GATEWAY", "true", "serve")
            .contains("did you mean HOLDFAST_EGRESS_GATEWAY?")
    );
    assert_eq!(
        with("HOLDFAST_PORT", "tcp://10.96.0.9:7601", "version"),
        "",
        "the kubelet sets it"
    );
    for name in ["HOLDFAST_TIMEOUT", "HOLDFAST_ENDPOINTS"] {
        let said = with(name, "soon", "status");
        assert!(said.contains(name) && said.contains("soon"), "{said}");
    }
}
