//! Exit codes: 0 success, 1 refused, 2 usage error, 3 unreachable, 4 outcome unknown.

use std::io::Read;
use std::net::TcpListener;

use holdfast_test_support::{Dev, examples, free_addresses, holdfast};

#[test]
fn success_exits_with_0_and_a_refusal_with_1() {
    let dev = Dev::start(&examples());
    dev.holdfast(&["drain", "worker-1"]).expect(0);
    let refused = dev.holdfast(&["pin", "web", "worker-1"]).expect(1);
    assert!(
        refused.err.contains("worker-1") && refused.err.contains("SelectorMismatch"),
        "{refused:#?}"
    );
    let held = dev
        .holdfast(&[
            "grant",
            "vm",
            "--pool",
            "pods-v4",
            "--address",
            "10.20.0.10",
        ])
        .expect(1);
    assert!(
        held.err
            .contains("10.20.0.10 is allocated to StatefulSet shop/postgres ordinal 0"),
        "{held:#?}"
    );
    let unknown = dev.holdfast(&["egress", "get", "nobody"]).expect(1);
    assert!(unknown.err.contains("nobody"), "{unknown:#?}");
    let json = dev
        .holdfast(&["pin", "web", "nowhere", "-o", "json"])
        .expect(1)
        .json();
    assert_eq!(
        (
            json["results"][0]["result"].as_str(),
            json["results"][0]["refusal"]["code"].as_str()
        ),
        (Some("refused"), Some("Unknown"))
    );
}

#[test]
fn wrong_use_exits_with_2() {
    for args in [
        &["--no-such-flag"][..],
        &["history"],
        &["history", "10.0.0.1", "--owner", "vm"],
        &["grant"],
        &["grant", "vm"],
        &["rebalance", "--max-moves", "0"],
        &["settings", "set"],
        &["pool", "list", "--timeout", "soon"],
        &["pool", "list", "--endpoints", "nowhere"],
        &["pool", "list", "--endpoints", "a:1", "--kubernetes"],
        &["pool", "list", "--context", "other"],
        &["dev", "x", "-o", "json"],
        &["serve", "--name", "a"],
        &["preflight"],
    ] {
        let ran = holdfast(args).expect(2);
        assert!(
            !ran.err.is_empty() && ran.out.is_empty(),
            "{args:?}: {ran:#?}"
        );
    }
    for (listen, given) in [
        ("127.0.0.1:1", "1 address given"),
        ("127.0.0.1:1,127.0.0.1:2", "2 addresses given"),
    ] {
        let ran = holdfast(&["dev", "x", "--listen", listen]).expect(2);
        assert!(ran.err.contains(given), "{ran:#?}");
    }
}

#[test]
fn dev_listens_beyond_loopback_only_with_plaintext() {
    let listen = "--listen=127.0.0.1:1,192.0.2.1:2,127.0.0.1:3";
    let ran = holdfast(&["dev", "--example", "--once", listen]).expect(2);
    let why =
        "192.0.2.1:2 is not a loopback address, and `dev` has no TLS, so it needs --plaintext";
    assert!(ran.err.contains(why), "{ran:#?}");
}

#[test]
fn unreachable_replicas_exit_with_3() {
    let nobody = free_addresses(2).join(",");
    for args in [
        &["pool", "list"][..],
        &["status"],
        &["grant", "vm", "--pool", "p"],
        &["watch", "--timeout", "200ms"],
    ] {
        let ran = holdfast(&[args, &["--endpoints", &nobody]].concat()).expect(3);
        assert!(
            nobody.split(',').any(|endpoint| ran.err.contains(endpoint)),
            "{ran:#?}"
        );
    }
}

/// Whether the headers of an HTTP/2 request have arrived. The preface has 24 bytes. A frame begins
/// with its length in three bytes and its type, which is 1 for headers.
fn has_headers(received: &[u8]) -> bool {
    let mut rest = received.get(24..).unwrap_or_default();
    while let [a, b, c, kind, ..] = *rest {
        if kind == 1 {
            return true;
        }
        let length = 9 + (usize::from(a) << 16) + (usize::from(b) << 8) + usize::from(c);
        rest = rest.get(length..).unwrap_or_default();
    }
    false
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_write_without_an_answer_exits_with_4() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let endpoint = listener.local_addr().expect("is bound").to_string();
    // This endpoint reads the request, and closes the connection without an answer.
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.expect("connects");
            let mut received = Vec::new();
            let mut some = [0; 512];
            while !has_headers(&received) {
                match stream.read(&mut some) {
                    Ok(0) | Err(_) => break,
                    Ok(bytes) => received.extend_from_slice(&some[..bytes]),
                }
            }
        }
    });
    let write = [
        "grant",
        "vm",
        "--pool",
        "p",
        "--endpoints",
        &endpoint,
        "--timeout",
        "5s",
    ];
    let ran = holdfast(&write).expect(4);
    assert!(ran.err.contains("safe to retry"), "{ran:#?}");
    holdfast(&[
        "pool",
        "list",
        "--endpoints",
        &endpoint,
        "--timeout",
        "200ms",
    ])
    .expect(3);
}

#[test]
fn one_dead_endpoint_of_three_is_skipped() {
    let dev = Dev::start(&examples());
    let dead = free_addresses(1).remove(0);
    for at in 0..3 {
        let mut endpoints = dev.endpoints.clone();
        endpoints[at].clone_from(&dead);
        let endpoints = endpoints.join(",");
        let owner = format!("vm-{at}");
        let granted = holdfast(&[
            "grant",
            &owner,
            "--pool",
            "pods-v4",
            "--endpoints",
            &endpoints,
        ])
        .expect(0);
        assert!(granted.err.is_empty(), "{granted:#?}");
        let listed = holdfast(&[
            "grant",
            "list",
            "--owner",
            &owner,
            "--endpoints",
            &endpoints,
        ])
        .expect(0);
        assert!(
            listed.err.is_empty() && listed.out.contains("10.20.0."),
            "{listed:#?}"
        );
    }
}
