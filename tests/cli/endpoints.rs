//! The client with endpoints that hang, belong to another Raft cluster, or disagree about TLS.

use std::fs;
use std::path::Path;

use holdfast_api::{Client, ClientError, v1};
use holdfast_test_support::requests::{propose, put_pool};
use holdfast_test_support::{LocalCluster, Secured, command, free_addresses, holdfast, run};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose as Usage, Issuer, KeyPair};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/run runs it"]
async fn endpoints_of_two_clusters_are_refused_even_if_one_comes_late() {
    let mut one = LocalCluster::start(1, &[]);
    let mut other = LocalCluster::start(1, &[]);
    let endpoints = [one.endpoints[0].clone(), other.endpoints[0].clone()];
    for line in [
        "status",
        "check",
        "snapshot take",
        "pool list",
        "settings set --policy spread",
    ] {
        let ran = run(command()
            .args(line.split(' '))
            .args(["--endpoints", &endpoints.join(",")]))
        .expect(1);
        assert!(
            ran.err.contains("different clusters")
                && endpoints.iter().all(|it| ran.err.contains(it)),
            "{ran:#?}"
        );
    }
    other.kill(0);
    let client = Client::new(&endpoints)
        .expect("endpoints")
        .verify_single_cluster()
        .await
        .expect("one cluster answers");
    one.kill(0);
    other.start_replica(0);
    other.leader();
    let client = client.with_timeout(std::time::Duration::from_secs(1));
    let refused = client
        .propose(propose([put_pool("p", "10.1.0.0/24")]))
        .await
        .expect_err("it is another cluster");
    assert!(
        matches!(refused, ClientError::Unreachable { .. }),
        "{refused}"
    );
    assert_eq!(other.holdfast(&["pool", "list"]).expect(0).out, "");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/run runs it"]
async fn a_write_skips_a_hung_first_endpoint_even_if_it_was_the_leader() {
    let group = LocalCluster::start(3, &[]);
    let leader = group.leader();
    let mut endpoints = group.endpoints.clone();
    endpoints.swap(0, leader);
    group.replicas[leader].as_ref().expect("runs").stop();
    holdfast(&[
        "settings",
        "set",
        "--policy",
        "spread",
        "--endpoints",
        &endpoints.join(","),
    ])
    .expect(0);
    let status = holdfast(&["status", "--endpoints", &endpoints.join(",")]).expect(0);
    assert!(
        status.err.contains("is unreachable: no response within 3s"),
        "{status:#?}"
    );
    let unsurveyed = Client::new(&endpoints).expect("endpoints");
    unsurveyed
        .propose(propose([put_pool("p", "10.1.0.0/24")]))
        .await
        .expect("two replicas serve");
    assert_eq!(
        unsurveyed
            .list_pools(v1::ListPoolsRequest::default())
            .await
            .expect("reads")
            .items
            .len(),
        1
    );
}

/// Writes `NAME.crt` and `NAME.key`, signed by the CA in this directory.
fn issue(directory: &Path, name: &str, change: impl FnOnce(&mut CertificateParams)) {
    let read =
        |file: &str| fs::read_to_string(directory.join("ca").join(file)).expect("it was made");
    let issuer = Issuer::from_ca_cert_pem(
        &read("tls.crt"),
        KeyPair::from_pem(&read("tls.key")).expect("a key"),
    );
    let mut params = CertificateParams::default();
    let key = KeyPair::generate().expect("a key");
    params
        .distinguished_name
        .push(DnType::OrganizationName, "holdfast:replicas");
    change(&mut params);
    let certificate = params
        .signed_by(&key, &issuer.expect("a CA"))
        .expect("signs");
    fs::write(directory.join(format!("{name}.crt")), certificate.pem()).expect("writes");
    fs::write(directory.join(format!("{name}.key")), key.serialize_pem()).expect("writes");
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn each_mistake_with_tls_is_named() {
    let secured = Secured::start(&["admin=holdfast:admins"]);
    let directory = secured.certificates.path();
    let holdfast = |line: &str| {
        run(command()
            .args(line.split_whitespace())
            .current_dir(directory))
    };
    issue(directory, "old", |params| {
        params.not_after = rcgen::date_time_ymd(2000, 1, 1);
    });
    issue(directory, "half", |params| {
        params.extended_key_usages = vec![Usage::ServerAuth];
    });
    holdfast("certs --dir foreign --replica a=127.0.0.1").expect(0);
    let metrics = free_addresses(1).remove(0);
    let plain = LocalCluster::start(1, &["--metrics-listen", &metrics]);
    let tls = &secured.group.endpoints[0];
    let own = |name: &str| format!("--cacert admin/ca.crt --cert {name}.crt --key {name}.key");
    for (endpoint, options, said) in [
        (tls, String::new(), "it requires TLS"),
        (tls, own("old"), "expired"),
        (tls, own("half"), "clientAuth"),
        (
            tls,
            own("foreign/admin/tls"),
            "not signed by a CA in its --trusted-ca-file",
        ),
        (
            tls,
            "--cacert foreign/admin/ca.crt".to_owned(),
            "not signed by a CA in this client's CA bundle",
        ),
        (&plain.endpoints[0], own("admin/tls"), "does not use TLS"),
        (&metrics, String::new(), "not its metrics port"),
    ] {
        let ran = holdfast(&format!(
            "grant vm --pool p --endpoints {endpoint} {options}"
        ))
        .expect(3);
        assert!(ran.err.contains(said), "{options}: {ran:#?}");
    }

    // Files that were joined without a newline, the first with a byte order mark.
    let read = |file: &str| {
        fs::read_to_string(directory.join(file))
            .expect("it was made")
            .trim()
            .to_owned()
    };
    for files in [
        ["admin/ca.crt", "foreign/admin/ca.crt"],
        ["foreign/admin/ca.crt", "admin/ca.crt"],
    ] {
        fs::write(
            directory.join("both.crt"),
            format!("\u{feff}{}", files.map(read).concat()),
        )
        .expect("writes");
        holdfast(&format!(
            "pool list --endpoints https://{tls} --cacert both.crt --cert admin/tls.crt --key admin/tls.key"
        ))
        .expect(0);
    }

    // Copied out of a manifest, and saved by Windows PowerShell.
    let indented = format!("\u{feff}  {}", read("admin/ca.crt").replace('\n', "\r\n  "));
    let utf16: Vec<u8> = indented.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(directory.join("saved.crt"), utf16).expect("writes");
    holdfast(&format!(
        "pool list --endpoints https://{tls} --cacert saved.crt --cert admin/tls.crt --key admin/tls.key"
    ))
    .expect(0);

    let [a, b]: [String; 2] = free_addresses(2).try_into().expect("two");
    let files = "--cert-file half.crt --key-file half.key --trusted-ca-file admin/ca.crt";
    let ran = holdfast(&format!(
        "serve --name a --data-dir a --listen {a} --initial-members a={a},b={b} {files}"
    ));
    assert!(ran.expect(2).err.contains("serverAuth and clientAuth"));
}
