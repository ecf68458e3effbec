//! Client subcommands over a port-forward, for users who can reach only the Kubernetes API.

use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use axum::response::IntoResponse;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use holdfast_api::v1::{AgentId, HeartbeatRequest};
use holdfast_api::{Access, Client};
use holdfast_e2e::fake_kubelet::Kubelet;
use holdfast_e2e::harness::{Fixture, Kind, PATIENCE, PAUSE, node};
use holdfast_e2e::manual::Page;
use holdfast_test_support::{LocalCluster, ROOT, Ran, command, credentials, free_addresses, run};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::forwarder::Forwarder;

/// Who has which role. The certificates of `holdfast certs` name these groups.
const ROLES: &str = "\
node: {users: ['system:serviceaccount:holdfast:holdfast']}
viewer: {groups: ['holdfast:viewers'], users: ['system:serviceaccount:holdfast:reports']}
operator: {groups: ['holdfast:operators']}
admin: {groups: ['holdfast:admins']}
";

/// Real replicas that stand for the Pods of `deploy`, and a kubelet that forwards their ports.
pub struct Laptop {
    pub group: LocalCluster,
    pub directory: TempDir,
    pub fixture: Fixture,
    _kubelet: Kubelet,
    pub forwarder: Forwarder,
}

impl Laptop {
    pub async fn start() -> Laptop {
        let fixture = Fixture::empty().await;
        let plane = fixture.control_plane();
        let directory = tempfile::tempdir().expect("a directory");
        let file = |name: &str| {
            directory
                .path()
                .join(name)
                .to_str()
                .expect("text")
                .to_owned()
        };
        let endpoints = free_addresses(3);
        let (host, _) = endpoints[0].split_once(':').expect("host:port");
        let names =
            (0..3).map(|ordinal| format!("holdfast-{ordinal}.holdfast-peers.holdfast.svc,"));
        let certs = format!(
            "holdfast certs --secrets holdfast --replica replicas={}{host} --user admin=holdfast:admins \
             --user operator=holdfast:operators --user viewer=holdfast:viewers",
            names.collect::<String>()
        );
        plane.shell(directory.path(), &certs).expect(0);
        fixture.at_end(&["delete", "-n", "holdfast", "configmap", "holdfast-ca.crt"]);
        // The replicas get the files of their Secret, as a kubelet would give them.
        let secret = fixture
            .api
            .get(Kind::Secret, "holdfast", "holdfast-replicas")
            .await
            .expect("it was made");
        let data: BTreeMap<String, String> =
            serde_json::from_value(secret["data"].clone()).expect("texts");
        for (name, text) in data {
            std::fs::write(file(&name), BASE64_STANDARD.decode(text).expect("base64"))
                .expect("writes");
        }
        std::fs::write(file("roles.yaml"), ROLES).expect("writes");
        let forwarder = Forwarder::start(endpoints.clone()).await;
        fixture
            .api
            .create(Kind::Node, &forwarder.node("node"))
            .await;
        let kubelet = Kubelet::start(plane.client().await, "holdfast");
        let files = [
            file("tls.crt"),
            file("tls.key"),
            file("ca.crt"),
            file("roles.yaml"),
        ];
        let [certificate, key, authorities, roles] = files.each_ref().map(String::as_str);
        let options = [
            "--cert-file",
            certificate,
            "--key-file",
            key,
            "--trusted-ca-file",
            authorities,
        ];
        let options = [&options[..], &["--roles-file", roles, "--kubernetes"]].concat();
        let kubeconfig = fixture.kubeconfig();
        let group = LocalCluster::start_at(
            endpoints,
            &options,
            &[("KUBECONFIG", kubeconfig.to_str().expect("text"))],
        );
        for ordinal in 0..3 {
            let pod = format!("holdfast-{ordinal}");
            let is_bound =
                |pod: Option<&Value>| pod.is_some_and(|pod| pod["spec"]["nodeName"] == "node");
            fixture
                .api
                .until(Kind::Pod, "holdfast", &pod, "a Node", is_bound)
                .await;
        }
        Laptop {
            group,
            directory,
            fixture,
            _kubelet: kubelet,
            forwarder,
        }
    }

    /// Runs a client subcommand as the cluster's administrator, until it succeeds.
    pub async fn insist(&self, words: &str) {
        let script = format!("holdfast {words} --kubernetes");
        let deadline = Instant::now() + PATIENCE;
        while let failed @ Ran { code: 1.., .. } = self
            .fixture
            .control_plane()
            .shell(self.directory.path(), &script)
        {
            assert!(Instant::now() < deadline, "{failed:#?}");
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Undoes the test's changes to the objects of `deploy`, which later tests share.
    pub fn reapply_base_at_end(&self) {
        let base = format!("{ROOT}/deploy");
        self.fixture
            .at_end(&["apply", "--server-side", "--force-conflicts", "-k", &base]);
    }

    /// The kubeconfig of a new user, who may do nothing yet.
    async fn user(&self, name: &str) -> PathBuf {
        let account = json!({"metadata": {"name": name, "namespace": "default"}});
        self.fixture
            .api
            .create(Kind::ServiceAccount, &account)
            .await;
        self.fixture.at_end(&["delete", "serviceaccount", name]);
        let token = self
            .fixture
            .control_plane()
            .token_of("default", name, None)
            .await;
        let [token_file, kubeconfig] =
            ["token", "kubeconfig"].map(|it| self.directory.path().join(format!("{name}-{it}")));
        std::fs::write(&token_file, token).expect("writes");
        std::fs::write(
            &kubeconfig,
            self.fixture.control_plane().kubeconfig_for(&token_file),
        )
        .expect("writes");
        kubeconfig
    }

    /// Lets a user do what a Role of the Namespace `holdfast` allows.
    fn bind(&self, role: &str, user: &str) {
        let name = format!("{user}-{role}");
        let role = format!("--role={role}");
        let account = format!("--serviceaccount=default:{user}");
        let create = [
            "create",
            "rolebinding",
            &name,
            "-n",
            "holdfast",
            &role,
            &account,
        ];
        self.fixture.control_plane().kubectl(&create).expect(0);
        self.fixture
            .at_end(&["delete", "rolebinding", &name, "-n", "holdfast"]);
    }
}

/// Runs a client subcommand with `--kubernetes`.
fn holdfast(kubeconfig: &Path, args: &[&str]) -> Ran {
    run(command()
        .args(args)
        .arg("--kubernetes")
        .env("KUBECONFIG", kubeconfig))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_has_a_role_in_the_cluster_asks_the_replicas_from_anywhere() {
    let mut laptop = Laptop::start().await;
    let alice = laptop.user("alice").await;
    let refused = holdfast(&alice, &["settings", "get"]).expect(1);
    for text in [
        "cannot get resource \"statefulsets\"",
        "kubectl create rolebinding NAME -n holdfast",
    ] {
        assert!(refused.err.contains(text), "{refused:#?}");
    }

    // The certificate of an operator is the only one that she may read.
    laptop.bind("holdfast-operator", "alice");
    let deadline = Instant::now() + Duration::from_mins(1);
    while let refused @ Ran { code: 1, .. } = holdfast(&alice, &["reservation", "list"]) {
        assert!(
            Instant::now() < deadline,
            "the API server does not follow the binding: {refused:#?}"
        );
    }
    let refused = holdfast(&alice, &["settings", "set", "--policy", "spread"]).expect(1);
    assert!(
        refused.err.contains("operator has the role operator"),
        "{refused:#?}"
    );
    let refused = holdfast(&alice, &["settings", "get", "--secret", "holdfast-admin"]).expect(1);
    assert!(
        refused
            .err
            .contains("you may not read the Secret holdfast-admin"),
        "{refused:#?}"
    );
    let missing = run(command()
        .args(["status", "--kubernetes=holdfast/other"])
        .env("KUBECONFIG", &alice))
    .expect(1);
    assert!(
        missing
            .err
            .contains("there is no StatefulSet other in the Namespace holdfast"),
        "{missing:#?}"
    );

    // With one replica down, the others answer, and one of them passes a write on to the leader.
    let status = holdfast(&alice, &["status", "-o", "json"]).expect(0).json();
    assert_eq!(
        status["items"].as_array().map(Vec::len),
        Some(3),
        "{status:#}"
    );
    assert!(
        status["items"][0]["certificateExpires"].is_string(),
        "{status:#}"
    );
    laptop.group.kill(0);
    let admin = laptop.directory.path().join("admin");
    let show = "kubectl config view --raw --flatten > admin";
    laptop
        .fixture
        .control_plane()
        .shell(laptop.directory.path(), show)
        .expect(0);
    // A read waits until a leader is alive.
    holdfast(&admin, &["settings", "get"]).expect(0);
    holdfast(&admin, &["settings", "set", "--policy", "spread"]).expect(0);
    let status = holdfast(&alice, &["status"]).expect(0);
    assert!(
        status
            .err
            .contains("holdfast-0.holdfast-peers.holdfast.svc:7601 is unreachable"),
        "{status:#?}"
    );
    assert!(
        status.err.contains("nothing listens on port 7601"),
        "{status:#?}"
    );

    // Without a certificate, a ServiceAccount's token says who somebody is.
    let account = json!({"metadata": {"name": "reports", "namespace": "holdfast"}});
    laptop
        .fixture
        .api
        .create(Kind::ServiceAccount, &account)
        .await;
    laptop
        .fixture
        .at_end(&["delete", "serviceaccount", "reports", "-n", "holdfast"]);
    let as_reports = ["--service-account", "holdfast/reports"];
    let refused = holdfast(&alice, &[&["settings", "get"], &as_reports[..]].concat()).expect(1);
    assert!(
        refused
            .err
            .contains("--resource=serviceaccounts/token --resource-name=reports"),
        "{refused:#?}"
    );
    holdfast(&admin, &[&["settings", "get"], &as_reports[..]].concat()).expect(0);
    let refused = holdfast(
        &admin,
        &[&["grant", "vm", "--pool", "p"], &as_reports[..]].concat(),
    )
    .expect(1);
    assert!(
        refused
            .err
            .contains("system:serviceaccount:holdfast:reports has the role viewer"),
        "{refused:#?}"
    );

    // The same binary as a plugin of kubectl.
    symlink(
        holdfast_test_support::binary(),
        laptop.directory.path().join("kubectl-holdfast"),
    )
    .expect("a link");
    let script = "PATH=$PWD:$PATH; kubectl holdfast settings get; kubectl holdfast member list --context test";
    let ran = laptop
        .fixture
        .control_plane()
        .shell(laptop.directory.path(), script)
        .expect(0);
    assert!(
        ran.out.contains("spread") && ran.out.contains("MEMBER"),
        "{ran:#?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_viewer_of_replicas_in_the_host_network_is_told_to_use_endpoints_and_can() {
    let laptop = Laptop::start().await;
    let shell = |script: &str| {
        let control_plane = laptop.fixture.control_plane();
        control_plane.shell(laptop.directory.path(), script)
    };
    laptop.reapply_base_at_end();
    shell(&format!(
        r"kubectl kustomize {ROOT}/deploy/agent | awk -v RS='\n---\n' '/\n  name: holdfast-viewer\n/' |
           kubectl apply --server-side -f -"
    ))
    .expect(0);
    let bob = laptop.user("bob").await;
    laptop.bind("holdfast-viewer", "bob");
    let as_bob = format!("export KUBECONFIG={}", bob.display());
    shell(&format!(
        "{as_bob}; timeout 60 bash -c 'until kubectl -n holdfast get secret holdfast-viewer; do sleep 0.2; done'"
    ))
    .expect(0);

    let refused = holdfast(&bob, &["settings", "get", "--timeout=5s"]);
    assert_ne!(refused.code, 0, "{refused:#?}");
    for remedy in [
        "--endpoints holdfast.holdfast.svc:7601",
        "viewerPortForward=true",
    ] {
        assert!(refused.err.contains(remedy), "{refused:#?}");
    }

    let page = Page::read("docs/operations/security.md").section("Replicas in the host network");
    let commands: Vec<&str> = page.steps.iter().map(|step| &*step.command).collect();
    let script = commands.join("\n").replace(
        "holdfast.holdfast.svc:7601",
        &laptop.group.endpoints.join(","),
    );
    shell(&format!("{as_bob}; mkdir bob; cd bob\n{script}")).expect(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_token_of_a_pod_reads_what_its_own_node_carries() {
    let laptop = Laptop::start().await;
    let file = |name: &str| laptop.directory.path().join(name);
    let token = |bound: &str| {
        let script = format!(
            "kubectl create token holdfast -n holdfast --audience holdfast {bound} > pod-token"
        );
        laptop
            .fixture
            .control_plane()
            .shell(laptop.directory.path(), &script)
            .expect(0);
    };
    let holdfast = |args: &[&str]| {
        let mut verb = command();
        verb.args(args)
            .env("HOLDFAST_ENDPOINTS", laptop.group.endpoints.join(","));
        run(verb
            .env("HOLDFAST_CERTIFICATE_AUTHORITY", file("ca.crt"))
            .env("HOLDFAST_TOKEN_FILE", file("pod-token")))
    };
    token("--bound-object-kind Pod --bound-object-name holdfast-0");
    holdfast(&["egress", "list", "--node", "node"]).expect(0);
    for args in [
        &["egress", "list"][..],
        &["egress", "list", "--node", "other"],
        &["watch"],
    ] {
        let refused = holdfast(args).expect(1);
        assert!(
            refused
                .err
                .contains("has the role node, and may access only Node node"),
            "{refused:#?}"
        );
    }
    let refused = holdfast(&["pool", "list"]).expect(1);
    assert!(
        refused.err.contains("requires the role viewer"),
        "{refused:#?}"
    );
    // A token that was made for no Pod is on no Node.
    token("");
    let refused = holdfast(&["egress", "list", "--node", "node"]).expect(1);
    assert!(
        refused
            .err
            .contains("neither its token nor its certificate names a Node"),
        "{refused:#?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_checks_the_token_of_a_node_without_the_api_server() {
    let mut laptop = Laptop::start().await;
    let deadline = Instant::now() + PATIENCE;
    while !(0..3).all(|replica| laptop.group.data(replica).join("token-keys.json").exists()) {
        assert!(
            Instant::now() < deadline,
            "not every replica has stored the keys"
        );
        tokio::time::sleep(PAUSE).await;
    }
    // Only the replica that starts again reads the kubeconfig of the proxy.
    laptop
        .fixture
        .route_through(|_| Box::pin(async { Some(StatusCode::BAD_GATEWAY.into_response()) }))
        .await;
    laptop.group.kill(2);
    laptop.group.start_replica(2);
    laptop.group.replicas[2]
        .as_mut()
        .expect("it runs")
        .line(|line| line.contains("\"ready\""));

    laptop
        .fixture
        .control_plane()
        .kubectl(&["create", "serviceaccount", "reports", "-n=holdfast"])
        .expect(0);
    laptop
        .fixture
        .at_end(&["delete", "serviceaccount", "reports", "-n=holdfast"]);
    let [agent, viewer] = ["holdfast", "reports"].map(|account| {
        let bound = "--bound-object-kind Node --bound-object-name node";
        let script =
            format!("kubectl create token {account} -n holdfast --audience holdfast {bound}");
        laptop
            .fixture
            .control_plane()
            .shell(laptop.directory.path(), &script)
            .expect(0)
            .out
    });
    let file = |name: &str| laptop.directory.path().join(name);
    let ask = |token: &str, timeout: &str| {
        std::fs::write(file("shown"), token.trim()).expect("writes");
        let mut verb = command();
        verb.args(["egress", "list", "--node", "node", "--timeout", timeout]);
        verb.env("HOLDFAST_ENDPOINTS", &laptop.group.endpoints[2]);
        run(verb
            .env("HOLDFAST_CERTIFICATE_AUTHORITY", file("ca.crt"))
            .env("HOLDFAST_TOKEN_FILE", file("shown")))
    };
    ask(&agent, "60s").expect(0);
    let (claims, _) = agent.rsplit_once('.').expect("a token");
    let (_, signature) = viewer.rsplit_once('.').expect("a token");
    let forged = ask(&format!("{claims}.{signature}"), "60s");
    assert!(
        forged
            .err
            .contains("is not signed by the Kubernetes API server"),
        "{forged:#?}"
    );
    let higher = ask(&viewer, "2s");
    assert_ne!(
        higher.code, 0,
        "a higher role needs the API server: {higher:#?}"
    );

    let credentials = Some(credentials(laptop.directory.path(), false));
    let access = Access {
        credentials,
        token: Some(agent.trim().to_owned()),
        ..Access::default()
    };
    let client = Client::with_access(&laptop.group.endpoints, &access).expect("endpoints");
    let id = AgentId {
        node: "node".into(),
        machine: "machine".into(),
        boot: "boot".into(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let request = HeartbeatRequest {
        agent: Some(id.clone()),
        recorded: Some(0),
        ..HeartbeatRequest::default()
    };
    let heartbeat = async || client.heartbeat(request.clone()).await;
    laptop.insist("node get node").await;
    laptop.insist("leader transfer --to c").await;
    let first = heartbeat()
        .await
        .expect("a leader without the API server accepts the agent");
    assert!(
        first.listed,
        "a new leader may have been restored, so an equal number of attachments proves nothing"
    );

    laptop.insist("leader transfer --to a").await;
    laptop.fixture.api.delete(Kind::Node, "", "node").await;
    laptop.fixture.api.create(Kind::Node, &node("node")).await;
    let deadline = Instant::now() + PATIENCE;
    while !heartbeat().await.is_err_and(|why| {
        why.to_string()
            .contains("belongs to a previous Node named node")
    }) {
        assert!(Instant::now() < deadline, "the token outlives its Node");
        tokio::time::sleep(PAUSE).await;
    }
}
