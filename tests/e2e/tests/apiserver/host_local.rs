//! The real host-local beside `holdfast-ipam` on the imported network, for generated
//! configurations.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Command, Stdio};

use holdfast_e2e::tools::tool;
use holdfast_k8s_import::{Plan, Request};
use holdfast_k8s_objects::{Kind, Object};
use holdfast_test_support::{LocalCluster, binary, manifests, seed};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

/// A subnet of eight addresses, which begin with `head`.
fn generate_range(random: &mut StdRng, head: &str) -> Value {
    let mut range =
        json!({"subnet": format!("{head}0/{}", if head.contains(':') { 125 } else { 29 })});
    for (key, last) in [("rangeStart", 1..4), ("rangeEnd", 4..7), ("gateway", 1..7)] {
        if random.random() {
            // Go reads a key in any case.
            let key = if random.random_ratio(1, 4) {
                key.to_lowercase()
            } else {
                key.to_owned()
            };
            range[key] = format!("{head}{}", random.random_range(last)).into();
        }
    }
    range
}

fn generate_ipam(random: &mut StdRng, resolv_conf: &Path) -> Value {
    let (first, second, six) = ["10.0.1.", "10.0.2.", "fd00::"]
        .map(|head| generate_range(random, head))
        .into();
    let mut routes = vec![
        json!({"dst": "0.0.0.0/0"}),
        json!({"dst": "10.9.0.0/16", "gw": "10.0.1.6"}),
    ];
    let (mut ipam, has_six) = match random.random_range(0..4) {
        0 => (first, false),
        1 => (json!({"ranges": [[first, second]]}), false),
        2 => (json!({"ranges": [[six], [first]]}), true),
        _ => (json!({"subnet": first["subnet"], "ranges": [[six]]}), true),
    };
    routes.extend(has_six.then(|| json!({"dst": "::/0"})));
    routes.retain(|_| random.random());
    ipam["type"] = "host-local".into();
    ipam["routes"] = routes.into();
    if random.random() {
        ipam["resolvConf"] = json!(resolv_conf);
    }
    ipam
}

/// What a plugin prints for an ADD. `None` if it fails.
fn add(plugin: &Path, config: &Value, container: usize) -> Option<Value> {
    let mut command = Command::new(plugin);
    command.envs([
        ("CNI_COMMAND", "ADD"),
        ("CNI_IFNAME", "net1"),
        ("CNI_NETNS", "/none"),
        ("CNI_PATH", "/none"),
    ]);
    command.env(
        "CNI_ARGS",
        "IgnoreUnknown=1;K8S_POD_NAMESPACE=default;K8S_POD_NAME=pod",
    );
    command
        .env("CNI_CONTAINERID", format!("c{container}"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut process = command.spawn().expect("it starts");
    process
        .stdin
        .take()
        .expect("is piped")
        .write_all(config.to_string().as_bytes())
        .expect("it reads");
    let output = process.wait_with_output().expect("it ends");
    output
        .status
        .success()
        .then(|| serde_json::from_slice(&output.stdout).expect("JSON"))
}

/// An address with all that comes with it. An empty field is like a missing one.
fn describe(result: &Value) -> Vec<String> {
    let rest = ["routes", "dns"].map(|it| {
        Some(&result[it]).filter(|it| **it != json!([]) && **it != json!({}) && !it.is_null())
    });
    result["ips"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|ip| json!([ip, rest]).to_string())
        .collect()
}

/// All addresses of host-local. It stops when one of its range sets is exhausted, so each is also
/// run alone.
fn exhaust_host_local(config: &Value, directory: &Path) -> BTreeSet<String> {
    let mut alone = vec![config.clone()];
    for set in config["ipam"]["ranges"].as_array().into_iter().flatten() {
        let mut with_set = config.clone();
        with_set["ipam"]["ranges"] = json!([set]);
        with_set["ipam"]
            .as_object_mut()
            .expect("an object")
            .remove("subnet");
        alone.push(with_set);
    }
    if config["ipam"]["subnet"].is_string() {
        alone.push(config.clone());
        alone.last_mut().expect("it was pushed")["ipam"]["ranges"] = json!([]);
    }
    let exhaust = |(number, mut config): (usize, Value)| {
        config["ipam"]["dataDir"] = json!(directory.join(number.to_string()));
        (0..)
            .map_while(move |container| add(&tool("debian-plugins/host-local"), &config, container))
    };
    alone
        .into_iter()
        .enumerate()
        .flat_map(exhaust)
        .flat_map(|result| describe(&result))
        .collect()
}

/// All addresses of the imported pools, as the plugin returns them when the agent answers with one
/// of each family.
fn exhaust_import(plan: &Plan, directory: &Path) -> BTreeSet<String> {
    let cluster = LocalCluster::start(1, &[]);
    let files =
        manifests(&json!({"apiVersion": "v1", "kind": "List", "items": plan.pools}).to_string());
    cluster
        .holdfast(&["apply", "-f", files.path().to_str().expect("text")])
        .expect(0);
    let mut addresses = Vec::new();
    for pool in &plan.pools {
        let name = pool["metadata"]["name"].as_str().expect("text");
        let subnet = &pool["spec"]["subnetInfo"];
        for owner in 0.. {
            let ran = cluster.holdfast(&[
                "grant",
                &format!("{name}-{owner}x"),
                "--pool",
                name,
                "-o",
                "json",
            ]);
            let Some(address) = ran.json()["results"][0]["granted"][0]["first"]
                .as_str()
                .map(str::to_owned)
            else {
                break;
            };
            addresses.push(
                json!({"address": format!("{address}/{}", subnet["prefixLength"]), "gateway": subnet["gateway"]}),
            );
        }
    }
    let mut config: Value =
        serde_json::from_str(plan.patches[0]["spec"]["config"].as_str().expect("text"))
            .expect("JSON");
    config["ipam"]["agentDir"] = json!(directory);
    let agent = UnixListener::bind(directory.join("add.sock")).expect("it listens");
    let result = std::thread::scope(|scope| {
        scope.spawn(|| {
            let (mut plugin, _) = agent.accept().expect("it calls");
            BufReader::new(&plugin).lines().next();
            write!(plugin, "{}", json!({"Ok": addresses})).expect("it reads");
        });
        add(&binary().with_file_name("holdfast-ipam"), &config, 0)
    });
    describe(&result.expect("the plugin accepts the network"))
        .into_iter()
        .collect()
}

#[test]
fn an_imported_network_gives_what_host_local_gave() {
    let mut random = StdRng::seed_from_u64(seed());
    for _ in 0..20 {
        let directory = tempfile::tempdir().expect("a directory");
        let resolv_conf = directory.path().join("resolv.conf");
        std::fs::write(
            &resolv_conf,
            "nameserver 10.9.0.53\nsearch a.example b.example\noptions ndots:2\n",
        )
        .expect("writes");
        let config = json!({"cniVersion": "1.0.0", "name": "n", "type": "macvlan", "ipam": generate_ipam(&mut random, &resolv_conf)});
        let network = json!({"metadata": {"namespace": "default", "name": "n"}, "spec": {"config": config.to_string()}});
        let request = Request {
            network: Some(("default".into(), "n".into())),
            pool: "n".into(),
            ..Request::default()
        };
        let plan = Plan::of(
            &request,
            &[Object::from_value(Kind::Network, &network).expect("a network")],
        )
        .expect("a plan");
        assert_eq!(plan.conflicts, [""; 0], "{config}");
        let before = exhaust_host_local(&config, directory.path());
        assert!(!before.is_empty(), "{config}");
        assert_eq!(exhaust_import(&plan, directory.path()), before, "{config}");
    }
}
