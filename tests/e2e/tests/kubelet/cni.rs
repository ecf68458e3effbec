//! CNI calls in any order, and kills in the middle of them.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_e2e::case;
use holdfast_e2e::cluster::runtime::{
    GROUP, METRICS, PODS, Runtime, answer, kill, ready_agent, start_agent, start_replica,
};
use holdfast_e2e::cluster::workloads::node;
use holdfast_e2e::lan::Case;
use holdfast_test_support::{Process, binary, command, eventually, http_get, run, seed};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

pub const CASES: &[Case<Runtime>] = &[
    case!(async a_late_del_takes_nothing_from_the_new_sandbox),
    case!(async the_network_and_annotations_choose_the_address),
    case!(async an_add_that_is_overtaken_by_its_del_leaves_nothing),
    case!(async an_interface_is_added_again_after_its_del),
    case!(async a_runtime_with_an_old_version_and_no_uid_is_served),
    case!(async a_sandbox_outlives_the_journal_and_ends_with_its_namespace),
    case!(async the_attachments_of_a_deleted_node_last_until_its_agent_is_silent),
    case!(async a_reimaged_node_rejoins_only_with_its_firmware_uuid),
    case!(async an_agent_stays_ready_through_an_outage_and_a_new_one_waits),
    case!(async a_network_that_cannot_be_written_is_a_problem_of_the_node),
    case!(async kills_at_random_points),
    case!(mode_antrea_refuses_the_plugin),
];

#[track_caller]
fn assert_refused(answer: Result<String, String>, why: &str) {
    let error = answer.expect_err(why);
    assert!(error.contains(why), "{error}");
}

async fn a_late_del_takes_nothing_from_the_new_sandbox(runtime: &Runtime) {
    assert_eq!(
        answer(runtime.call("ADD", 0, "old", "IP=10.88.100.5;")).as_deref(),
        Ok("10.88.100.5")
    );
    assert_eq!(runtime.add(0, "new").as_deref(), Ok("10.88.100.5"));
    runtime.del(0, "old");
    runtime.settles_at(&[("new", "10.88.100.5")]).await;
    assert_refused(
        answer(runtime.call("ADD", 1, "taken", "IP=10.88.100.5;")),
        "is allocated to Pod default/pod-0",
    );
    assert_refused(
        answer(runtime.call("ADD", 0, "stale", "K8S_POD_UID=other;")),
        "does not have the UID other",
    );
    runtime.del(0, "new");
    runtime.settles_at(&[]).await;
}

async fn the_attachments_of_a_deleted_node_last_until_its_agent_is_silent(runtime: &mut Runtime) {
    let address = runtime.add(0, "stays").expect("the pool has room");
    runtime.cluster.kube("delete node driven");
    let lists_node = || {
        run(command().args(["node", "list", "--endpoints", GROUP]))
            .expect(0)
            .out
            .contains("driven")
    };
    eventually("the ledger has deleted the Node", async || {
        (!lists_node()).then_some(())
    })
    .await;
    // An agent counts as silent after 10 s.
    tokio::time::sleep(Duration::from_secs(12)).await;
    runtime.settles_at(&[("stays", &address)]).await;
    runtime.kill_agent();
    runtime.settles_at(&[]).await;
    runtime.cluster.apply(&[node("driven")]);
    runtime.del(0, "stays");
    runtime.agent = ready_agent(&binary(), runtime.files.path());
    runtime.settles_at(&[]).await;
}

async fn the_network_and_annotations_choose_the_address(runtime: &mut Runtime) {
    runtime
        .replace(4, Some(json!({"ipam.antrea.io/pod-ips": "10.88.100.7"})))
        .await;
    assert_refused(
        runtime.add(4, "without"),
        "network pods has no pools configured",
    );
    runtime.pools = Some(["lan"]);
    assert_eq!(runtime.add(4, "named").as_deref(), Ok("10.88.100.7"));
    runtime.del(4, "named");
    runtime
        .replace(4, Some(json!({"ipam.antrea.io/pod-ips": "10.99.0.7"})))
        .await;
    runtime
        .add(4, "second")
        .expect("the annotation is of another network");
    runtime.del(4, "second");

    runtime.pools = None;
    runtime
        .cluster
        .kube("annotate namespace default ipam.antrea.io/ippools=lan");
    runtime.replace(4, Some(json!({}))).await;
    eventually("the pools of its Namespace count", async || {
        let container = format!("inherits-{}", rand::random::<u32>());
        let added = runtime.add(4, &container);
        runtime.del(4, &container);
        added.ok()
    })
    .await;
    runtime.settles_at(&[]).await;
}

async fn an_add_that_is_overtaken_by_its_del_leaves_nothing(runtime: &Runtime) {
    let counts = |what: &str| http_get(METRICS, "/metrics").contains(what).then_some(());
    runtime.replica.stop();
    let call = runtime.call("ADD", 1, "overtaken", "");
    eventually("the agent has the call", async || {
        counts("adds_in_progress 1")
    })
    .await;
    kill(&call);
    answer(call).expect_err("it was killed");
    eventually("the agent has stopped waiting", async || {
        counts("abandoned\"} 1")
    })
    .await;
    runtime.del(1, "overtaken");
    runtime.replica.go_on();
    runtime.settles_at(&[]).await;
}

async fn an_interface_is_added_again_after_its_del(runtime: &mut Runtime) {
    let address = runtime.add(1, "plugged").expect("there is room");
    for is_reported in [false, true, false] {
        runtime.del(1, "plugged");
        if is_reported {
            runtime.settles_at(&[]).await;
        }
        assert_eq!(runtime.add(1, "plugged").as_ref(), Ok(&address));
        runtime.settles_at(&[("plugged", &address)]).await;
    }
    // The next agent has to learn the attachment's name from the ledger.
    runtime.kill_agent();
    runtime.del(1, "plugged");
    runtime.agent = ready_agent(&binary(), runtime.files.path());
    runtime.settles_at(&[]).await;
}

async fn a_runtime_with_an_old_version_and_no_uid_is_served(runtime: &mut Runtime) {
    runtime.version = "0.3.0";
    runtime.passes_uid = false;
    runtime.add(5, "before").expect("there is room");
    runtime.del(5, "before");
    runtime.replace(5, None).await;
    let address = runtime
        .add(5, "docker")
        .expect("the next Pod of the name is found");
    runtime.version = "1.1.0";
    runtime.passes_uid = true;
    assert_eq!(
        runtime.add(5, "named").as_ref(),
        Ok(&address),
        "both sandboxes are of one Pod"
    );
    runtime
        .settles_at(&[("docker", &address), ("named", &address)])
        .await;
    runtime.del(5, "docker");
    runtime.del(5, "named");
    runtime.settles_at(&[]).await;
}

async fn a_sandbox_outlives_the_journal_and_ends_with_its_namespace(runtime: &mut Runtime) {
    let address = runtime.add(2, "lives").expect("there is room");
    runtime.add(3, "vanishes").expect("there is room");
    runtime.kill_agent();
    std::fs::remove_dir_all(runtime.files.path().join("disk")).expect("removes");
    run(Command::new("umount").arg(runtime.files.path().join("vanishes"))).expect(0);
    runtime.agent = ready_agent(&binary(), runtime.files.path());
    runtime.settles_at(&[("lives", &address)]).await;
    a_node_has_one_agent(runtime);

    runtime.del(2, "lives");
    runtime.settles_at(&[]).await;
}

fn a_node_has_one_agent(runtime: &Runtime) {
    let own = runtime.files.path();
    std::fs::create_dir_all(own.join("clone/disk")).expect("a directory");
    std::fs::copy(own.join("disk/machine"), own.join("clone/disk/machine")).expect("copies");
    for (machine, why) in [
        ("", "another agent runs on this Node"),
        (
            "other",
            "another machine has Pods under the Node name driven",
        ),
        ("clone", "another agent for Node driven sent a heartbeat"),
    ] {
        println!(
            "{}",
            start_agent(&binary(), &own.join(machine), GROUP, &[]).line(|line| line.contains(why))
        );
    }
}

/// Starts an agent on an empty disk, after a reboot, on a machine with this firmware UUID.
fn start_reimaged_agent(runtime: &Runtime, uuid: &str) -> Process {
    let files = runtime.files.path();
    for directory in ["disk", "run"] {
        std::fs::remove_dir_all(files.join(directory)).expect("removes");
    }

    let firmware = r#"mount -t tmpfs tmpfs /sys/class; mkdir -p /sys/class/dmi/id; echo "$0" > /sys/class/dmi/id/product_uuid; exec "$@""#;
    let mut agent = Command::new("unshare");
    agent
        .args([
            "--mount",
            "--propagation=slave",
            "sh",
            "-ec",
            firmware,
            uuid,
        ])
        .arg(binary());
    agent.args([
        "agent",
        "--node-name=driven",
        "--endpoints",
        GROUP,
        "--metrics-listen",
        METRICS,
    ]);
    Process::start(
        agent
            .arg("--agent-dir")
            .arg(files.join("disk"))
            .arg("--run-dir")
            .arg(files.join("run")),
    )
}

/// Failure mode: "A Node is reimaged".
async fn a_reimaged_node_rejoins_only_with_its_firmware_uuid(runtime: &mut Runtime) {
    const OURS: &str = "4C4C4544-0051-3010-8057-B4C04F4D3732";
    let list_nodes = || {
        run(command().args(["node", "list", "--endpoints", GROUP]))
            .expect(0)
            .out
    };
    runtime.kill_agent();
    runtime.agent = start_reimaged_agent(runtime, OURS);
    runtime.agent.line(|line| line.ends_with(": ready"));
    let address = runtime.add(4, "before").expect("there is room");
    runtime.settles_at(&[("before", &address)]).await;
    runtime.kill_agent();
    run(Command::new("umount").arg(runtime.files.path().join("before"))).expect(0);

    runtime.agent = start_reimaged_agent(runtime, "4c4c4544-0051-3010-8057-b4c04f4d3733");
    let why = format!("and was {}", OURS.to_lowercase());
    eventually("the list says why it is rejected", async || {
        list_nodes().contains(&why).then_some(())
    })
    .await;
    runtime.settles_at(&[("before", &address)]).await;

    runtime.kill_agent();
    runtime.agent = start_reimaged_agent(runtime, OURS);
    runtime.agent.line(|line| line.ends_with(": ready"));
    runtime.settles_at(&[]).await;
    assert!(!list_nodes().contains("rejected"));
    assert_eq!(runtime.add(4, "after"), Ok(address));

    runtime.del(4, "after");
    runtime.settles_at(&[]).await;
    runtime.kill_agent();
    runtime.agent = ready_agent(&binary(), runtime.files.path());
}

async fn an_agent_stays_ready_through_an_outage_and_a_new_one_waits(runtime: &mut Runtime) {
    runtime.replica.kill();
    let has_noticed = async || {
        http_get(METRICS, "/metrics")
            .contains("holdfast_agent_session 0")
            .then_some(())
    };
    eventually("the agent has no session", has_noticed).await;
    runtime
        .agent
        .line(|line| line.contains("controller is unreachable"));
    assert!(http_get(METRICS, "/readyz").starts_with("HTTP/1.1 200"));

    runtime
        .restart_agent(&binary(), &["--metrics-listen", METRICS])
        .await;
    runtime
        .agent
        .line(|line| line.contains("controller is unreachable"));
    assert!(http_get(METRICS, "/readyz").starts_with("HTTP/1.1 503"));

    runtime.restart_replica(&binary(), &["--kubernetes"]);
    runtime.agent.line(|line| line.ends_with(": ready"));
}

async fn a_network_that_cannot_be_written_is_a_problem_of_the_node(runtime: &mut Runtime) {
    let files = runtime.files.path().to_owned();
    std::fs::write(files.join("file"), "").expect("writes");
    let bin_dir = format!("--cni-bin-dir={}/bin", files.display());
    let conf_dir = format!("--cni-conf-dir={}/file/net.d", files.display());

    runtime
        .restart_agent(
            &binary(),
            &[
                "--install",
                "--ignore-checks=directories",
                &bin_dir,
                &conf_dir,
            ],
        )
        .await;

    let is_listed = async || {
        run(command().args(["node", "list", "--endpoints", GROUP]))
            .out
            .contains("file/net.d")
            .then_some(())
    };
    eventually("the list shows the failure", is_listed).await;
    runtime.kill_agent();
    runtime.agent = ready_agent(&binary(), &files);
}

/// Each Pod is deleted by force after its ADD, so only its attachment keeps its address from
/// others. The pool has one address for each Pod, so one that leaks is missed.
async fn kills_at_random_points(runtime: &mut Runtime) {
    let mut random = StdRng::seed_from_u64(seed());
    let began = Instant::now();
    runtime.add(0, "timed").expect("there is room");
    runtime.del(0, "timed");
    let mut usual = began.elapsed() / 2;
    let mut running = BTreeMap::<usize, (String, String)>::new();
    let mut broken = 0;
    let mut most = 0;
    for round in 0..200 {
        most = most.max(running.len());
        let pod = random.random_range(0..PODS);
        let (verb, container) = running
            .remove(&pod)
            .map_or(("ADD", format!("c{round}")), |(it, _)| ("DEL", it));
        let call = runtime.call(verb, pod, &container, "");
        // This chooses the moment of the fault.
        std::thread::sleep(usual.mul_f64(random.random()));
        let (of_plugin, of_agent) = [(true, false), (false, true), (true, true)][round % 3];
        if of_plugin {
            kill(&call);
        }
        if of_agent {
            runtime.kill_agent();
        }
        let answered = answer(call);
        // The machine's load changes how long a call takes. This keeps about half of the kills
        // within their call.
        usual = usual
            .mul_f64(if answered.is_ok() { 0.9 } else { 1.1 })
            .min(Duration::from_secs(1));
        match answered {
            Ok(address) if verb == "ADD" => {
                assert!(
                    running.values().all(|(_, other)| *other != address),
                    "{address} twice: {running:?}"
                );
                running.insert(pod, (container, address));
            }
            Ok(_) => {}
            Err(_) => {
                broken += 1;
                runtime.del(pod, &container);
            }
        }
        if verb == "ADD" {
            runtime.replace(pod, None).await;
        }
        if of_agent {
            runtime.agent = ready_agent(&binary(), runtime.files.path());
        }
        runtime
            .settles_at(
                &running
                    .values()
                    .map(|(container, it)| (&**container, &**it))
                    .collect::<Vec<_>>(),
            )
            .await;
    }
    println!("200 kills, of which {broken} broke their call");
    assert!(
        broken > 0 && most > 1,
        "the kills showed nothing: at most {most} sandboxes ran at once"
    );
    for (pod, (container, _)) in running {
        runtime.del(pod, &container);
    }
    runtime.settles_at(&[]).await;
    for pod in 0..PODS {
        runtime
            .add(pod, &format!("last{pod}"))
            .expect("no address has leaked");
    }
    run(command().args(["check", "--endpoints", GROUP])).expect(0);
}

fn mode_antrea_refuses_the_plugin(runtime: &mut Runtime) {
    // A leader would end, because this cluster has no Antrea. Every replica refuses alike.
    let _replica = start_replica(
        &binary(),
        &runtime.cluster,
        "antrea",
        "127.0.0.1:7602",
        ",b=127.0.0.1:7603,c=127.0.0.1:7604",
    );
    answer(runtime.call("STATUS", 0, "none", "")).expect("the Node was accepted");
    runtime.kill_agent();
    std::fs::remove_dir_all(runtime.files.path().join("disk")).expect("removes");
    runtime.agent = start_agent(&binary(), runtime.files.path(), "127.0.0.1:7602", &[]);
    runtime.agent.line(|line| line.contains("antrea mode"));
    for verb in ["STATUS", "ADD"] {
        assert_refused(
            answer(runtime.call(verb, 0, "refused", "")),
            "antrea mode, where Antrea allocates",
        );
    }
}
