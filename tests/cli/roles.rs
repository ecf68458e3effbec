//! Every call with every role, and without any.

use std::collections::BTreeMap;

use holdfast_api::{Access, FILE_DESCRIPTOR_SET};
use holdfast_test_support::{Secured, command, credentials, manifests, run};
use prost::Message;
use prost_types::FileDescriptorSet;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

/// Who calls, from the one who may do the least to the one who may do the most. The last one is a
/// replica.
const CALLERS: [&str; 7] = [
    "nobody", "stranger", "node", "viewer", "operator", "admin", "replicas",
];

/// The paths of all calls that the contract defines.
fn calls() -> Vec<String> {
    let files = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET)
        .expect("descriptors")
        .file;
    let services = files.iter().flat_map(|file| {
        file.service
            .iter()
            .map(|it| (file.package().to_owned(), it))
    });
    let path =
        |package: &str, service: &str, method: &str| format!("/{package}.{service}/{method}");
    services
        .flat_map(|(package, service)| {
            service
                .method
                .iter()
                .map(move |method| path(&package, service.name(), method.name()))
        })
        .collect()
}

/// Makes a call with an empty message. Returns whether the caller may make it.
async fn may(channel: &Channel, path: &str) -> bool {
    let mut client = Grpc::new(channel.clone());
    client.ready().await.expect("it connects");
    let mut request = Request::new(());
    request.set_timeout(std::time::Duration::from_secs(5));
    let path = path.parse().expect("a path");
    let answer = client
        .server_streaming(request, path, ProstCodec::<(), ()>::default())
        .await;
    // A replica that may call is refused all the same if it does not name the cluster's token, and
    // so is a Node that does not ask about itself.
    let is_refused = |status: &Status| {
        matches!(
            status.code(),
            Code::Unauthenticated | Code::PermissionDenied
        ) && status.message() != "cluster token mismatch"
            && !status.message().ends_with("names a Node")
    };
    match answer {
        Ok(mut answer) => !answer
            .get_mut()
            .message()
            .await
            .is_err_and(|status| is_refused(&status)),
        Err(status) => !is_refused(&status),
    }
}

#[tokio::test]
#[ignore = "slow: .ci/run runs it"]
async fn each_rpc_is_allowed_for_its_role_and_higher_ones() {
    let secured = Secured::start(&[
        "stranger=somebody",
        "node=holdfast:nodes",
        "viewer=holdfast:viewers",
        "operator=holdfast:operators",
        "admin=holdfast:admins",
    ]);
    let endpoint = format!("http://{}", secured.group.endpoints[0]);
    let mut channels = BTreeMap::new();
    for caller in CALLERS {
        let directory = secured.directory(if caller == "nobody" { "viewer" } else { caller });
        let access = Access {
            credentials: Some(credentials(&directory, caller != "nobody")),
            ..Access::default()
        };
        channels.insert(
            caller,
            access.channel(&Endpoint::from_shared(endpoint.clone()).expect("an endpoint")),
        );
    }
    for path in calls() {
        let expected = match path.as_str() {
            path if path.starts_with("/holdfast.raft.v1.") => vec!["replicas"],
            "/holdfast.v1.Agent/ListProblems" => vec!["viewer", "operator", "admin"],
            path if path.starts_with("/holdfast.v1.Agent/")
                || path == "/holdfast.v1.Gateway/Session" =>
            {
                vec!["node", "admin"]
            }
            "/holdfast.v1.Cluster/MemberAdd"
            | "/holdfast.v1.Cluster/MemberPromote"
            | "/holdfast.v1.Cluster/MemberRemove"
            | "/holdfast.v1.Cluster/MemberUpdate"
            | "/holdfast.v1.Cluster/LeaderTransfer"
            | "/holdfast.v1.Cluster/Snapshot"
            | "/holdfast.v1.Cluster/SnapshotSave" => vec!["admin"],
            "/holdfast.v1.Cluster/MemberReplace" => vec!["admin", "replicas"],
            "/holdfast.v1.Ledger/ListEgresses"
            | "/holdfast.v1.Ledger/ListAttachments"
            | "/holdfast.v1.Ledger/Watch" => {
                vec!["node", "viewer", "operator", "admin"]
            }
            "/holdfast.v1.Ledger/Propose"
            | "/holdfast.v1.LedgerExtension/Propose"
            | "/holdfast.v1.Cluster/Compare" => {
                vec!["operator", "admin"]
            }
            _ => vec!["viewer", "operator", "admin"],
        };
        let mut allowed = Vec::new();
        for caller in CALLERS {
            if may(&channels[caller], &path).await {
                allowed.push(caller);
            }
        }
        assert_eq!(allowed, expected, "{path}");
    }
    let checked = secured.holdfast("viewer", &["check"]).expect(0);
    assert!(
        checked.out.contains("DIGEST") && checked.err.contains("requires the role operator"),
        "{checked:#?}"
    );
    // A load balancer has no certificate.
    assert!(may(&channels["nobody"], "/grpc.health.v1.Health/Check").await);
    // A replica of another cluster may have a certificate of the same CA.
    let own = credentials(&secured.directory("replicas"), true);
    let address = &secured.group.endpoints[0];
    let stream = holdfast_api::connection::open(address)
        .await
        .expect("it listens");
    let refused = own
        .secure(stream, address, Some("others"))
        .await
        .expect_err("it is of this group");
    assert!(
        refused
            .to_string()
            .contains("has the organizations [holdfast:replicas], but needs others"),
        "{refused}"
    );
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn the_cli_reports_the_permission_that_a_certificate_lacks() {
    let secured = Secured::start(&["operator=holdfast:operators"]);
    secured.holdfast("operator", &["settings", "get"]).expect(0);
    let refused = secured
        .holdfast("operator", &["settings", "set", "--policy", "spread"])
        .expect(1);
    assert!(
        refused
            .err
            .contains("requires the role admin, but operator has the role operator"),
        "{}",
        refused.err
    );
    let status = secured.holdfast("operator", &["status"]).expect(0);
    status.line("earliest certificate expiry: 20");
    let authority = secured.directory("operator").join("ca.crt");
    let mut anonymous = command();
    anonymous
        .args(["pool", "list"])
        .env("HOLDFAST_ENDPOINTS", secured.group.endpoints.join(","));
    let refused = run(anonymous.env("HOLDFAST_CERTIFICATE_AUTHORITY", authority)).expect(1);
    assert!(
        refused
            .err
            .contains("this replica requires a client certificate"),
        "{}",
        refused.err
    );
    // In plain text nothing answers.
    secured
        .group
        .holdfast(&["pool", "list", "--timeout", "2s"])
        .expect(3);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn roles_are_reloaded_and_changes_are_audited_with_their_author() {
    let mut secured = Secured::start_with(&["alice=staff"], Some("viewer: {users: [alice]}"));
    let pools = manifests(
        "{apiVersion: crd.antrea.io/v1beta1, kind: IPPool, metadata: {name: p}, spec: {ipRanges: [{cidr: 10.0.0.0/29}], \
         subnetInfo: {gateway: 10.0.0.1, prefixLength: 24}}}",
    );
    let apply = ["apply", "-f", pools.path().to_str().expect("text")];
    let refused = secured.holdfast("alice", &apply).expect(1);
    assert!(
        refused
            .err
            .contains("requires the role operator, but alice has the role viewer"),
        "{refused:#?}"
    );
    std::fs::write(
        secured.certificates.path().join("roles.yaml"),
        "operator: {groups: [staff]}",
    )
    .expect("written");
    for replica in secured.group.replicas.iter_mut().flatten() {
        replica.line(|line| line.contains("reloaded the roles file"));
    }
    secured.holdfast("alice", &apply).expect(0);
    // The first endpoint is asked first.
    let replica = secured.group.replicas[0].as_mut().expect("it runs");
    let line = replica.line(|line| line.contains("holdfast::audit"));
    for text in [
        "\"user\":\"alice\"",
        "\"role\":\"operator\"",
        "IPPool p",
        "\"index\":",
    ] {
        assert!(line.contains(text), "{text}: {line}");
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn every_call_of_an_admin_is_audited_even_if_it_fails() {
    let mut secured = Secured::start(&["admin=holdfast:admins"]);
    let audited = |secured: &mut Secured, args: &[&str]| {
        secured.holdfast(
            "admin",
            &[args, &["--endpoints", &secured.group.endpoints[0]]].concat(),
        );
        let line = secured.group.replicas[0]
            .as_mut()
            .expect("it runs")
            .line(|line| line.contains("holdfast::audit"));
        let line: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        let words = ["user", "call", "result"].map(|field| line[field].as_str().expect("text"));
        (words.join(" "), line["index"].is_u64())
    };
    assert_eq!(
        audited(&mut secured, &["snapshot", "take"]),
        ("admin Snapshot done".to_owned(), true)
    );
    assert_eq!(
        audited(&mut secured, &["member", "remove", "x"]),
        ("admin MemberRemove refused".to_owned(), false)
    );
    assert_eq!(
        audited(&mut secured, &["member", "remove", "c"]),
        ("admin MemberRemove done".to_owned(), true)
    );
    secured.group.kill(1);
    let without_quorum = ["grant", "vm", "--pool", "p", "--timeout", "3s"];
    assert_eq!(
        audited(&mut secured, &without_quorum),
        ("admin Propose unknown".to_owned(), false)
    );
}
