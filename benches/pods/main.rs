//! Starts the Pods of one StatefulSet on one real Node, with host-local, whereabouts and
//! holdfast-ipam in turn.
//!
//! `cargo xtask bench pods --pods 60 --runs 3`
//!
//! It also times single calls, those with an IPAMClaim or an IP that is set aside, and the
//! attachments of simulated Nodes. It needs what the tests in a real cluster need, and the whole
//! cluster shares the machine.
//!
//! Each IPAM plugin runs under the bridge plugin. Holdfast's times include the reservation and
//! `holdfast-announce`. While many sandboxes start, every process waits for a CPU, so `/bin/true`
//! is timed before each call as a baseline.

mod at_rest;
#[path = "../process_usage.rs"]
mod process_usage;

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use clap::Parser;
use futures::future::join_all;
use holdfast_api::{Client, v1};
use holdfast_e2e::cluster::nodes::Cluster;
use holdfast_e2e::cluster::replicas::Replicas;
use holdfast_e2e::cluster::workloads::{node, pod, pool, set_of};
use holdfast_e2e::lan;
use holdfast_e2e::tools::tool;
use holdfast_test_support::ROOT;
use serde_json::{Value, json};

#[derive(Parser)]
struct Options {
    /// The size of the StatefulSet
    #[arg(long, default_value_t = 60)]
    pods: usize,
    /// How often the StatefulSet is started with each plugin
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// How many Nodes are simulated
    #[arg(long, default_value_t = 64)]
    nodes: usize,
    /// Measure instead the CPU and memory of idle replicas and agents
    #[arg(long)]
    at_rest: bool,
    /// Cargo passes this
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> ExitCode {
    let options = Options::parse();
    if options.at_rest {
        return lan::run(at_rest::measure);
    }

    lan::run(async |directory| measure(options, directory).await)
}

async fn measure(options: Options, directory: PathBuf) {
    let whereabouts = tool("whereabouts");
    let replicas = Replicas::deploy(Cluster::without_nodes(directory).with_nodes()).await;
    let cluster = &replicas.cluster;
    cluster.kube("delete statefulset/db --cascade=foreground");
    cluster
        .kubectl(&[
            "apply",
            "-f",
            &whereabouts.join("crds").display().to_string(),
        ])
        .expect(0);
    let mut copy = Command::new("cp");
    copy.arg(whereabouts.join("whereabouts"))
        .arg(format!("{ROOT}/benches/pods/timed"));
    holdfast_test_support::run(copy.arg(cluster.directory.join("node1/disk/opt/cni/bin")))
        .expect(0);
    cluster
        .on(
            1,
            "mkdir /etc/cni/net.d/whereabouts.d; echo {} > /etc/cni/net.d/whereabouts.d/whereabouts.conf",
        )
        .expect(0);
    // whereabouts accepts no other type than its own name, so all three are called by that.
    cluster
        .on(
            1,
            "cd /opt/cni/bin; mkdir real; mv whereabouts real; ln timed whereabouts",
        )
        .expect(0);
    time_calls(cluster).await;
    time_claims(cluster).await;
    time_returning_pods(cluster).await;
    if options.runs > 0 {
        compare(cluster, &options).await;
    }
    simulate(&replicas, options.nodes).await;
}

fn percentile(times: &mut [Duration], percent: usize) -> Duration {
    times.sort_unstable();
    times[times.len() * percent / 100]
}

fn spread(mut times: Vec<Duration>) -> String {
    format!(
        "p50 {:.1?}, p99 {:.1?}",
        percentile(&mut times, 50),
        percentile(&mut times, 99)
    )
}

fn read_times(cluster: &Cluster, file: &str) -> Vec<Duration> {
    let noted = cluster.on(1, &format!("cat {file}")).expect(0).out;
    noted
        .lines()
        .map(|micros| Duration::from_micros(micros.parse().expect("a number")))
        .collect()
}

/// The times that `timed` has noted of a command since it was last asked, and those of a program
/// that does nothing.
fn timed(cluster: &Cluster, command: &str) -> String {
    let [plugin, nothing] =
        [command, "true"].map(|what| spread(read_times(cluster, &format!("/run/times.{what}"))));
    cluster.on(1, "rm /run/times.*").expect(0);
    format!("{plugin} (/bin/true: {nothing})")
}

/// One call after the other, on a Node that does nothing else. Each ADD is of another sandbox of
/// one Pod.
async fn time_calls(cluster: &Cluster) {
    cluster.apply(&[pod("quiet", "lan", "node1")]);
    cluster.running("quiet").await;
    let uid = cluster.kube("get pod/quiet --output=jsonpath={.metadata.uid}");
    for (plugin, ipam) in [
        ("host-local", json!({"subnet": "10.91.0.0/16"})),
        ("holdfast-ipam", json!({})),
    ] {
        let config = json!({"cniVersion": "1.1.0", "name": "quiet", "ipam": ipam});
        for command in ["STATUS", "ADD", "DEL"] {
            let calls = format!(
                "echo {plugin} > /run/timed
                export CNI_COMMAND={command} CNI_PATH=/ CNI_IFNAME=net1 CNI_NETNS=$(ls /run/netns/* | head -n 1)
                export CNI_ARGS='IgnoreUnknown=1;K8S_POD_NAMESPACE=default;K8S_POD_NAME=quiet;K8S_POD_UID={uid}'
                for id in {{1..200}}; do CNI_CONTAINERID=$id /opt/cni/bin/timed <<< '{config}'; done"
            );
            cluster.on(1, &calls).expect(0);
            println!(
                "start and {command} of {plugin}: {}",
                timed(cluster, command)
            );
        }
    }
    cluster.kube("delete pod/quiet");
}

/// The first ADD of an interface with an IPAMClaim, and of one without, in turn. Each call has an
/// interface of its own.
async fn time_claims(cluster: &Cluster) {
    const CALLS: usize = 30;
    const ROUNDS: usize = 5;

    cluster.install_multus();
    let config = json!({"cniVersion": "1.1.0", "name": "vms", "allowPersistentIPs": true, "ipam": {"type": "holdfast-ipam", "pools": ["vms"]}});
    let object = |version: &str, kind: &str, name: &str, spec: Value| json!({"apiVersion": format!("k8s.cni.cncf.io/{version}"), "kind": kind, "metadata": {"name": name}, "spec": spec});
    let network = object(
        "v1",
        "NetworkAttachmentDefinition",
        "vms",
        json!({"config": config.to_string()}),
    );
    cluster.apply(&[
        pool("vms", "10.94.0.2", "10.94.255.254", "10.94.0.1/16"),
        network,
    ]);

    for round in 0..ROUNDS {
        let claims = (1..=CALLS)
            .map(|call| format!("vm-{round}-{call}"))
            .collect::<Vec<_>>();
        cluster.apply(
            &claims
                .iter()
                .map(|it| {
                    object(
                        "v1alpha1",
                        "IPAMClaim",
                        it,
                        json!({"network": "vms", "interface": ""}),
                    )
                })
                .collect::<Vec<_>>(),
        );
        cluster.kube("wait --for=jsonpath={.status.ips[0]} --timeout=120s ipamclaims --all");

        let mut uids = Vec::new();
        for kind in ["plain", "claim"] {
            let name = format!("{kind}-{round}");
            let select = |(call, claim): (usize, &String)| json!({"name": "vms", "interface": format!("net{call}"), "ipam-claim-reference": (kind == "claim").then_some(claim)});
            let mut launcher = pod(&name, "lan", "node1");
            launcher["metadata"]["annotations"]["k8s.v1.cni.cncf.io/networks"] = (1..)
                .zip(&claims)
                .map(select)
                .collect::<Value>()
                .to_string()
                .into();

            cluster.apply(&[launcher]);
            cluster.running(&name).await;
            uids.push(format!(
                "{kind}:{}",
                cluster.kube(&format!(
                    "get pod/{name} --output=jsonpath={{.metadata.uid}}"
                ))
            ));
        }

        // The two kinds alternate, so that a change in the machine's load affects both alike.
        let calls = format!(
            "echo holdfast-ipam > /run/timed
            export CNI_COMMAND=ADD CNI_PATH=/ CNI_NETNS=$(ls -t /run/netns/* | head -n 1)
            for id in {{1..{CALLS}}}; do for pod in {}; do
                export CNI_ARGS=\"K8S_POD_NAMESPACE=default;K8S_POD_NAME=${{pod%:*}}-{round};K8S_POD_UID=${{pod#*:}}\"
                CNI_IFNAME=net$id CNI_CONTAINERID=${{pod#*:}} /opt/cni/bin/timed <<< '{config}' > /dev/null
                tail -n 1 /run/times.ADD >> /run/claims.${{pod%:*}}
            done; done",
            uids.join(" ")
        );
        cluster.on(1, &calls).expect(0);
    }

    let [plain, claim] = ["plain", "claim"]
        .map(|kind| percentile(&mut read_times(cluster, &format!("/run/claims.{kind}")), 50));
    println!(
        "first ADD with an IPAMClaim: p50 {claim:.1?}, {:.2} × the {plain:.1?} without one",
        claim.div_duration_f64(plain)
    );

    cluster.on(1, "rm /run/times.*").expect(0);
    cluster.kube("delete pods,ipamclaims --all");
}

/// The first ADD of a Pod that gets its predecessor's IP back, and of a plain Pod, in turn. It uses
/// the pool `vms`.
async fn time_returning_pods(cluster: &Cluster) {
    const CALLS: usize = 30;
    const ROUNDS: usize = 5;
    let config = json!({"cniVersion": "1.1.0", "name": "vms", "ipam": {"type": "holdfast-ipam", "pools": ["vms"]}});
    let start = async |kind: &str, round: usize| {
        let name = format!("{kind}-{round}");
        let mut object = pod(&name, "lan", "node1");
        if kind == "returning" {
            object["metadata"]["annotations"]["holdfast.dev/when-deleted"] = "1h".into();
        }

        cluster.apply(&[object]);
        cluster.running(&name).await;
        format!(
            "{kind}:{}",
            cluster.kube(&format!(
                "get pod/{name} --output=jsonpath={{.metadata.uid}}"
            ))
        )
    };
    // Returns the results of the returning Pod.
    let call = |command: &str, round: usize, pods: &str, times: &str| {
        let calls = format!(
            "echo holdfast-ipam > /run/timed
            export CNI_COMMAND={command} CNI_PATH=/ CNI_NETNS=$(ls -t /run/netns/* | head -n 1)
            for id in {{1..{CALLS}}}; do for pod in {pods}; do
                export CNI_ARGS=\"K8S_POD_NAMESPACE=default;K8S_POD_NAME=${{pod%:*}}-{round};K8S_POD_UID=${{pod#*:}}\"
                CNI_IFNAME=net$id CNI_CONTAINERID=${{pod#*:}} /opt/cni/bin/timed <<< '{config}' >> /run/results.${{pod%:*}}
                tail -n 1 /run/times.{command} >> /run/{times}.${{pod%:*}}
            done; done
            cat /run/results.returning; rm /run/results.*"
        );
        cluster.on(1, &calls).expect(0).out
    };

    for round in 0..ROUNDS {
        let predecessor = start("returning", round).await;
        let had = call("ADD", round, &predecessor, "untimed");
        call("DEL", round, &predecessor, "untimed");
        cluster.kube(&format!("delete pod/returning-{round}"));

        let pods = [
            start("ordinary", round).await,
            start("returning", round).await,
        ]
        .join(" ");
        assert_eq!(
            call("ADD", round, &pods, "first"),
            had,
            "the successor gets the same IPs"
        );
    }

    let [ordinary, returning] = ["ordinary", "returning"]
        .map(|kind| percentile(&mut read_times(cluster, &format!("/run/first.{kind}")), 50));
    let ratio = returning.div_duration_f64(ordinary);
    println!(
        "first ADD that gets its IP back: p50 {returning:.1?}, {ratio:.2} × the {ordinary:.1?} of an ordinary one"
    );
    cluster.on(1, "rm /run/times.*").expect(0);
    cluster.kube("delete pods --all");
}

async fn compare(cluster: &Cluster, options: &Options) {
    let plugins = [
        ("host-local", json!({"subnet": "10.91.0.0/16"})),
        (
            "whereabouts",
            json!({"range": "10.92.0.0/16", "kubernetes": {"kubeconfig": "/run/cluster/admin.kubeconfig"}}),
        ),
        ("holdfast-ipam", json!({})),
    ];
    let mut totals = [const { Vec::new() }; 3];
    for _ in 0..options.runs {
        for ((plugin, ipam), totals) in plugins.iter().zip(&mut totals) {
            totals.push(start_pods(cluster, plugin, ipam.clone(), options.pods, "Parallel").await);
        }
    }
    let medians = totals.map(|mut totals| percentile(&mut totals, 50));
    for ((plugin, _), median) in plugins.iter().zip(medians) {
        println!(
            "median of {plugin}: {median:.1?}, {:.2} × host-local",
            median.div_duration_f64(medians[0])
        );
    }
    println!("one Pod after the other:");
    for (plugin, ipam) in plugins {
        start_pods(
            cluster,
            plugin,
            ipam,
            options.pods.div_ceil(3),
            "OrderedReady",
        )
        .await;
    }
}

/// Returns how long it took until all were running.
async fn start_pods(
    cluster: &Cluster,
    plugin: &str,
    mut ipam: Value,
    pods: usize,
    policy: &str,
) -> Duration {
    ipam["type"] = "whereabouts".into();
    let bridge = json!({"type": "bridge", "bridge": "pods", "ipam": ipam});
    let announce = (plugin == "holdfast-ipam").then(|| json!({"type": "holdfast-announce"}));
    let plugins: Value = [bridge].into_iter().chain(announce).collect();
    let network = json!({"cniVersion": "1.0.0", "name": plugin, "plugins": plugins});
    cluster
        .on(
            1,
            &format!(
                "echo {plugin} > /run/timed; echo '{network}' > /run/networks/spare/pods.conflist"
            ),
        )
        .expect(0);
    let mut template = cluster.in_networks("spare", pod("web", "lan", "node1"));
    if plugin != "holdfast-ipam" {
        template["metadata"]["annotations"] = json!({});
    }
    cluster.on(1, "rm -f /run/times.*").expect(0);
    let mut set = set_of(pods, &template);
    set["spec"]["podManagementPolicy"] = policy.into();
    let began = Instant::now();
    cluster.apply(&[set]);
    cluster.kube(&format!(
        "wait --for=jsonpath={{.status.readyReplicas}}={pods} --timeout=600s statefulset/web"
    ));
    let took = began.elapsed();
    let mut addresses = Vec::new();
    for ordinal in 0..pods {
        addresses.push(
            cluster.running(&format!("web-{ordinal}")).await[0]
                .parse::<Ipv4Addr>()
                .expect("IPv4")
                .to_bits(),
        );
    }
    let in_order = (addresses[0]..)
        .zip(&addresses)
        .filter(|(expected, address)| expected == *address)
        .count();
    let adds = timed(cluster, "ADD");
    println!(
        "{plugin:13} all Running after {took:.1?}; ADD {adds}; {in_order} of {pods} at base + ordinal"
    );
    cluster.kube("delete statefulset/web --cascade=foreground");
    // The kubelet removes sandboxes once a minute, with another DEL. That must not fall into the
    // next plugin's time.
    let left = r#"ctr --namespace k8s.io containers list --quiet 'labels."io.kubernetes.pod.namespace"==default'"#;
    cluster
        .on(1, &format!("while [ -n \"$({left})\" ]; do sleep 1; done"))
        .expect(0);
    took
}

/// Each Node has one Pod, whose sandbox it recreates as fast as it can.
async fn simulate(replicas: &Replicas, nodes: usize) {
    const LASTS: Duration = Duration::from_secs(10);
    let cluster = &replicas.cluster;
    let client = replicas.client(0..3);
    let names: Vec<String> = (0..nodes)
        .map(|number| format!("simulated-{number:05}"))
        .collect();
    let mut objects = vec![pool(
        "simulated",
        "10.93.0.2",
        "10.93.255.254",
        "10.93.0.1/16",
    )];
    objects.extend(
        names
            .iter()
            .flat_map(|name| [node(name), pod(name, "simulated", name)]),
    );
    cluster.apply(&objects);
    let uids = cluster.kube("get pods --output=jsonpath={.items[*].metadata.uid}");
    let pods: Vec<(&String, &str)> = names.iter().zip(uids.split(' ')).collect();
    for pods in [&pods[..1], &pods] {
        let until = Instant::now() + LASTS;
        let times = join_all(
            pods.iter()
                .map(|(name, uid)| attach_until(until, &client, name, uid)),
        )
        .await
        .concat();
        let rate = times.len() as u64 / LASTS.as_secs();
        println!(
            "{} simulated Nodes: {rate} attachments/s, each with its end; Attach {}",
            pods.len(),
            spread(times)
        );
    }
}

async fn attach_until(until: Instant, client: &Client, name: &str, uid: &str) -> Vec<Duration> {
    let agent = || {
        Some(v1::AgentId {
            node: name.into(),
            machine: "machine".into(),
            boot: "boot".into(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        })
    };
    client
        .heartbeat(v1::HeartbeatRequest {
            agent: agent(),
            ..Default::default()
        })
        .await
        .expect("it is accepted");
    let mut times = Vec::new();
    while Instant::now() < until {
        let id = v1::SandboxId {
            container: rand::random::<u64>().to_string(),
            interface: "eth0".into(),
        };
        let sandbox = Some(v1::Sandbox {
            id: Some(id.clone()),
            network: "pods".into(),
            pod_namespace: "default".into(),
            pod_name: name.into(),
            pod_uid: uid.into(),
            netns: String::new(),
        });
        let request = v1::AttachRequest {
            agent: agent(),
            sandbox,
            ..Default::default()
        };
        let began = Instant::now();
        assert_eq!(
            client.attach(request).await.expect("it answers").waits_for,
            ""
        );
        times.push(began.elapsed());
        client
            .detach(v1::DetachRequest {
                agent: agent(),
                ids: vec![id],
                ..v1::DetachRequest::default()
            })
            .await
            .expect("it answers");
    }
    times
}
