//! `deploy/`: what an operator applies, and that it works. The CRDs are a kustomize base of their
//! own.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_e2e::control_plane::{ControlPlane, control_plane};
use holdfast_e2e::fake_kubelet::Kubelet;
use holdfast_e2e::harness::{Fixture, Kind, pool, range, set};
use holdfast_test_support::{Process, Ran, command, free_addresses, http_until, run};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::Api;
use kube::api::DeleteParams;
use kube::runtime::wait::await_condition;
use serde_json::Value;

use crate::container::process;

/// The version of each object that a kustomization has.
pub fn applied_versions(
    control_plane: &ControlPlane,
    directory: &str,
) -> Vec<(Value, Value, Value)> {
    let version = |object: &Value| {
        // Controllers write a status without a change of the generation.
        let field = if object["metadata"]["generation"].is_null() {
            "resourceVersion"
        } else {
            "generation"
        };
        (
            object["kind"].clone(),
            object["metadata"]["name"].clone(),
            object["metadata"][field].clone(),
        )
    };
    let read = control_plane
        .kubectl(&["get", "-k", directory, "-o", "json"])
        .expect(0)
        .json();
    read["items"]
        .as_array()
        .expect("a list")
        .iter()
        .map(version)
        .collect()
}

/// The Pod that the controller made for an ordinal.
async fn made_pod(pods: &Api<Pod>, ordinal: usize) -> Pod {
    let name = format!("holdfast-{ordinal}");
    let there = |pod: Option<&Pod>| pod.is_some();
    let pod = await_condition(pods.clone(), &name, there)
        .await
        .expect("the API server answers");
    pod.expect("the condition says so")
}

/// Where a Pod's names and ports are on this machine.
struct Places {
    /// The replicas.
    grpc: Vec<String>,
    /// Their metrics and probes.
    http: Vec<String>,
}

impl Places {
    fn new() -> Places {
        let mut grpc = free_addresses(6);
        let http = grpc.split_off(3);
        Places { grpc, http }
    }

    fn of(&self, ordinal: usize) -> BTreeMap<String, String> {
        let peers = "holdfast-peers.holdfast.svc";
        let name = |(i, address): (usize, &String)| {
            (format!("holdfast-{i}.{peers}:7601"), address.clone())
        };
        let mut places: BTreeMap<String, String> = self.grpc.iter().enumerate().map(name).collect();
        places.insert("[::]:7601".to_owned(), self.grpc[ordinal].clone());
        places.insert("[::]:7680".to_owned(), self.http[ordinal].clone());
        // All replicas are at one address, which the certificate names in place of their names.
        let (host, _) = self.grpc[ordinal].split_once(':').expect("host:port");
        places.insert(format!("*.{peers}"), host.to_owned());
        places
    }
}

/// The process of the Job that makes certificates, with the rights of its ServiceAccount.
async fn certificates_job(fixture: &Fixture, places: &Places, directory: &Path) -> Command {
    let control_plane = fixture.control_plane();
    let client = control_plane.client().await;
    let job = Api::<Job>::namespaced(client.clone(), "holdfast")
        .get("holdfast-certs")
        .await
        .expect("is applied");
    let template = job.spec.expect("a Job has a spec").template;
    let account = template
        .spec
        .as_ref()
        .and_then(|spec| spec.service_account_name.clone())
        .expect("an account");
    let token = directory.join("token");
    std::fs::write(
        &token,
        control_plane.token_of("holdfast", &account, None).await,
    )
    .expect("writes");
    let kubeconfig = directory.join("kubeconfig");
    std::fs::write(&kubeconfig, control_plane.kubeconfig_for(&token)).expect("writes");
    let pod = Pod {
        metadata: job.metadata,
        spec: template.spec,
        status: None,
    };
    let mut job = process(&client, &pod, directory, places.of(0)).await;
    job.env("KUBECONFIG", kubeconfig);
    job
}

/// Makes the Secrets that the Pods wait for. The daily job may run at the same time as the first:
/// whoever is late fails, and finds all well when it tries again.
async fn make_secrets(fixture: &Fixture, places: &Places, directory: &Path) {
    let mut jobs = Vec::new();
    for _ in 0..3 {
        jobs.push(certificates_job(fixture, places, directory).await);
    }
    let ran: Vec<Ran> = std::thread::scope(|scope| {
        let running: Vec<_> = jobs
            .iter_mut()
            .map(|job| scope.spawn(|| run(job)))
            .collect();
        running
            .into_iter()
            .map(|job| job.join().expect("it ends"))
            .collect()
    });
    assert!(ran.iter().any(|ran| ran.code == 0), "{ran:#?}");
    assert!(
        ran.iter()
            .all(|ran| ran.code == 0 || ran.err.contains("the object has been modified")),
        "{ran:#?}"
    );
    let secrets = || {
        fixture
            .control_plane()
            .kubectl(&["get", "secret", "-n=holdfast", "-o", "json"])
            .expect(0)
            .out
    };
    let before = secrets();
    assert_eq!(
        run(&mut jobs[0]).expect(0).out,
        "all certificates are up to date\n",
        "{ran:#?}"
    );
    assert_eq!(secrets(), before);
}

/// Starts a process with the arguments, the environment and the files of a replica's Pod. Returns
/// also its container.
async fn start(
    fixture: &Fixture,
    places: &Places,
    ordinal: usize,
    directory: &Path,
) -> (Process, Container) {
    let client = fixture.control_plane().client().await;
    let pod = made_pod(&Api::namespaced(client.clone(), "holdfast"), ordinal).await;
    // A Pod finds its ServiceAccount in mounted files. The process gets a kubeconfig instead.
    let mut replica = process(&client, &pod, directory, places.of(ordinal)).await;
    let replica = Process::start(replica.env("KUBECONFIG", fixture.kubeconfig()));
    let mut spec = pod.spec.expect("a Pod has a spec");
    assert_eq!(spec.service_account_name.as_deref(), Some("holdfast"));
    assert_eq!(spec.enable_service_links, Some(false));
    let volume = spec
        .volumes
        .iter()
        .flatten()
        .find(|volume| volume.name == "data")
        .expect("a volume");
    let claim = volume
        .persistent_volume_claim
        .as_ref()
        .expect("that is claimed");
    assert_eq!(claim.claim_name, format!("data-holdfast-{ordinal}"));
    (replica, spec.containers.remove(0))
}

/// What the kubelet's probes get from a replica that is ready.
fn probe(container: &Container, at: &str) {
    for probe in [
        &container.startup_probe,
        &container.liveness_probe,
        &container.readiness_probe,
    ] {
        let get = probe
            .as_ref()
            .and_then(|probe| probe.http_get.as_ref())
            .expect("a probe over HTTP");
        assert_eq!(get.port, IntOrString::String("metrics".to_owned()));
        http_until(at, get.path.as_deref().expect("a path"), &["HTTP/1.1 200 "]);
    }
}

#[tokio::test]
async fn replicas_with_the_arguments_of_the_pods_form_a_secured_group() {
    let fixture = Fixture::empty().await;
    let control_plane = fixture.control_plane();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let places = Places::new();
    make_secrets(&fixture, &places, directory.path()).await;
    let mut replicas = Vec::new();
    for ordinal in 0..3 {
        replicas.push(
            start(
                &fixture,
                &places,
                ordinal,
                &directory.path().join(ordinal.to_string()),
            )
            .await,
        );
    }
    for ((replica, container), at) in replicas.iter_mut().zip(&places.http) {
        replica.line(|line| line.contains("ready") && !line.contains("not ready"));
        probe(container, at);
    }
    let namespace = fixture.namespace("base").await;
    let only = [range("10.77.0.10", "10.77.0.12")];
    fixture
        .api
        .create(Kind::IpPool, &pool("base", &only, "10.77.0.1", 24))
        .await;
    fixture
        .api
        .create(Kind::StatefulSet, &set(&namespace, "base", 3, "base"))
        .await;
    let reserved =
        |pool: Option<&Value>| pool.is_some_and(|pool| pool["status"]["usage"]["used"] == 3);
    fixture
        .api
        .until(
            Kind::IpPool,
            "",
            "base",
            "three addresses reserved",
            reserved,
        )
        .await;

    let admin = directory.path().join("admin");
    write_secret(control_plane, "holdfast-admin", &admin);
    let client = |args: &[&str], shown: &[(&str, PathBuf)]| {
        let mut client = command();
        client
            .args(args)
            .args(["--timeout", "60s"])
            .env("HOLDFAST_ENDPOINTS", places.grpc.join(","));
        run(client
            .env("HOLDFAST_CERTIFICATE_AUTHORITY", admin.join("ca.crt"))
            .envs(shown.iter().cloned()))
    };
    let certificate = [
        ("HOLDFAST_CLIENT_CERTIFICATE", admin.join("tls.crt")),
        ("HOLDFAST_CLIENT_KEY", admin.join("tls.key")),
    ];
    client(&["leader", "show"], &certificate).expect(0);
    let status = client(&["status", "-o", "json"], &certificate).expect(0);
    for ordinal in 0..3 {
        assert!(
            status.out.contains(&format!("holdfast-{ordinal}")),
            "{status:#?}"
        );
        assert!(
            directory
                .path()
                .join(format!("{ordinal}/data/log"))
                .exists(),
            "its data is in its volume"
        );
    }
    client(&["check"], &certificate).expect(0);
    // The replicas may ask whom a token names. This one's user has no role.
    let token = directory.path().join("client-token");
    let create = [
        "create",
        "token",
        "default",
        "-n=holdfast",
        "--audience=holdfast",
    ];
    std::fs::write(&token, control_plane.kubectl(&create).expect(0).out.trim()).expect("writes");
    let refused = client(&["pool", "list"], &[("HOLDFAST_TOKEN_FILE", token)]);
    assert!(
        refused
            .err
            .contains("no role is bound to user system:serviceaccount:holdfast:default"),
        "{refused:#?}"
    );
    for (mut replica, _) in replicas {
        replica.terminate();
        assert_eq!(replica.end(), 0, "{:#?}", replica.seen());
    }
}

/// Writes the files of a Secret into a directory, as an operator does.
fn write_secret(control_plane: &ControlPlane, name: &str, directory: &Path) {
    std::fs::create_dir_all(directory).expect("a directory");
    let secret = format!("secret/{name}");
    for file in ["ca.crt", "tls.crt", "tls.key"] {
        let template = format!("--template={{{{index .data {file:?} | base64decode}}}}");
        let read = control_plane
            .kubectl(&["get", &secret, "-n=holdfast", "-o=go-template", &template])
            .expect(0);
        std::fs::write(directory.join(file), read.out).expect("writes");
    }
}

/// Three replicas in one process, over the current kubeconfig.
#[tokio::test]
async fn dev_follows_the_cluster_of_the_kubeconfig() {
    let fixture = Fixture::empty().await;
    let mut dev = command();
    dev.args([
        "dev",
        "--kubernetes",
        "--listen",
        &free_addresses(3).join(","),
    ]);
    let mut dev = Process::start(dev.env("KUBECONFIG", fixture.kubeconfig()));
    dev.line(|line| line.contains("watching the Kubernetes API"));
    let namespace = fixture.namespace("dev").await;
    let only = [range("10.78.0.10", "10.78.0.12")];
    fixture
        .api
        .create(Kind::IpPool, &pool("dev", &only, "10.78.0.1", 24))
        .await;
    fixture
        .api
        .create(Kind::StatefulSet, &set(&namespace, "dev", 3, "dev"))
        .await;
    let reserved =
        |pool: Option<&Value>| pool.is_some_and(|pool| pool["status"]["usage"]["used"] == 3);
    fixture
        .api
        .until(
            Kind::IpPool,
            "",
            "dev",
            "three addresses reserved",
            reserved,
        )
        .await;
    dev.line(|line| line.contains("10.78.0.12 in IPPool dev allocated"));
    dev.terminate();
    assert_eq!(dev.end(), 0, "{:#?}", dev.seen());
    // The next one need not wait.
    let lease = fixture
        .api
        .get(Kind::Lease, "kube-system", "holdfast")
        .await
        .expect("is there");
    assert_eq!(
        lease["spec"]["holderIdentity"],
        serde_json::Value::Null,
        "{lease:#}"
    );
}

#[tokio::test]
async fn the_stateful_set_becomes_ready_and_replaces_its_pods() {
    let control_plane = control_plane();
    control_plane.apply_base();
    let client = control_plane.client().await;
    let _kubelet = Kubelet::start(client.clone(), "holdfast");
    let ready = |set: Option<&StatefulSet>| {
        set.and_then(|set| set.status.as_ref())
            .is_some_and(|status| status.ready_replicas == Some(3))
    };
    let sets = Api::<StatefulSet>::namespaced(client.clone(), "holdfast");
    await_condition(sets, "holdfast", ready)
        .await
        .expect("the API server answers");
    let pods = Api::<Pod>::namespaced(client, "holdfast");
    let uid = pods.get("holdfast-1").await.expect("is there").metadata.uid;
    pods.delete("holdfast-1", &DeleteParams::default())
        .await
        .expect("is there");
    let another_runs = |pod: Option<&Pod>| {
        pod.is_some_and(|pod| {
            pod.metadata.uid != uid && pod.status.as_ref().is_some_and(|it| it.pod_ip.is_some())
        })
    };
    await_condition(pods.clone(), "holdfast-1", another_runs)
        .await
        .expect("the API server answers");
}

#[test]
fn the_base_applies_again_without_a_change() {
    let control_plane = control_plane();
    control_plane.apply_base();
    let base = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy");
    let before = applied_versions(&control_plane, base);
    assert!(before.len() > 15, "{before:#?}");
    let again = control_plane
        .kubectl(&["apply", "--server-side", "--validate=strict", "-k", base])
        .expect(0);
    assert_eq!(
        again.err, "",
        "the API server would warn of Pods that the Namespace does not admit"
    );
    assert_eq!(applied_versions(&control_plane, base), before);
}

#[test]
fn the_documented_command_replaces_the_authority() {
    let control_plane = control_plane();
    control_plane.apply_base();
    let docs = include_str!("../../../../docs/operations/security.md");
    let from = docs
        .lines()
        .skip_while(|line| !line.contains("create job replace-authority"));
    let script: Vec<&str> = from.map_while(|line| line.strip_prefix("    ")).collect();
    control_plane
        .shell(&std::env::temp_dir(), &script.join("\n"))
        .expect(0);
    let made = ["get", "job/replace-authority", "-n=holdfast", "-o", "json"];
    let container =
        &control_plane.kubectl(&made).expect(0).json()["spec"]["template"]["spec"]["containers"][0];
    assert!(
        container["args"]
            .as_array()
            .is_some_and(|args| args.contains(&"--rotate-authority".into())),
        "{container}"
    );
    control_plane
        .kubectl(&["delete", "job/replace-authority", "-n=holdfast"])
        .expect(0);
}

#[test]
fn whoever_deletes_the_base_keeps_pools_and_egresses() {
    let control_plane = control_plane();
    // Deleting a definition would delete all of its objects.
    let base = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy");
    let objects = control_plane.kubectl(&["kustomize", base]).expect(0).out;
    assert!(
        objects.contains("kind: StatefulSet")
            && !objects.contains("kind: CustomResourceDefinition"),
        "{objects}"
    );
}

#[test]
fn the_pods_of_the_base_with_agents_need_no_network_of_pods_and_set_only_options_that_exist() {
    let control_plane = control_plane();
    let base = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/agent");
    let manifest = control_plane.kubectl(&["kustomize", base]).expect(0).out;
    let objects: Vec<Value> = serde_saphyr::from_multiple(&manifest).expect("is YAML");
    let pod = |kind: &str| {
        let object = objects
            .iter()
            .find(|object| object["kind"] == kind)
            .expect("is there");
        object.pointer("/spec/jobTemplate").unwrap_or(object)["spec"]["template"]["spec"].clone()
    };
    for spec in ["StatefulSet", "Job", "CronJob", "DaemonSet"].map(pod) {
        assert_eq!(spec["hostNetwork"], true, "{spec}");
        assert_eq!(spec["tolerations"][0]["operator"], "Exists", "{spec}");
    }
    let agent = pod("DaemonSet");
    assert!(
        !agent["volumes"].to_string().contains("secret"),
        "every kubelet could read it"
    );
    let help = |verb: &str| run(command().args([verb, "--help"])).expect(0).out;
    let options = help("agent");
    for variable in agent["containers"][0]["env"].as_array().expect("a list") {
        let name = variable["name"].as_str().expect("text");
        assert!(
            name == "POD_NAMESPACE" || options.contains(name),
            "{name} is no option of the agent"
        );
    }
    // The kubelet sets variables that begin like this for the Service `holdfast`.
    for link in [
        "HOLDFAST_PORT",
        "HOLDFAST_SERVICE_HOST",
        "HOLDFAST_SERVICE_PORT",
    ] {
        assert!(
            !options.contains(link) && !help("serve").contains(link),
            "{link}"
        );
    }
}
