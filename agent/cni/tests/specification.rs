//! Conformance of `holdfast-ipam` to the CNI specification, with a mock agent.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixListener;
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use holdfast_cni::{Add, AttachmentId, Directory, Pod, Record};
use serde_json::{Value, json};

const POD: &str = "IgnoreUnknown=1;K8S_POD_NAMESPACE=shop;K8S_POD_NAME=db-0;K8S_POD_UID=u";
const VALID: &str = "cni.dev/valid-attachments";

struct Node(
    Directory,
    #[expect(dead_code, reason = "it is removed when dropped")] tempfile::TempDir,
);

fn ips() -> Value {
    json!([{"address": "10.0.0.7/24", "gateway": "10.0.0.1"}, {"address": "fd00::7/64", "gateway": "fd00::1"}])
}

impl Node {
    fn new() -> Node {
        let folder = tempfile::tempdir().expect("a temporary directory");
        Node(Directory(folder.path().to_owned()), folder)
    }

    /// Runs the plugin and returns its output. Missing fields of the configuration get defaults.
    fn call(&self, command: &str, mut config: Value, variables: &[(&str, &str)]) -> Value {
        if config["ipam"]["agentDir"].is_null() {
            config["ipam"]["agentDir"] = json!(self.0.0);
        }
        config["name"] = "pods".into();
        config
            .as_object_mut()
            .expect("an object")
            .entry("cniVersion")
            .or_insert("1.1.0".into());
        let mut plugin = Command::new(env!("CARGO_BIN_EXE_holdfast-ipam"));
        plugin.envs([
            ("CNI_COMMAND", command),
            ("CNI_CONTAINERID", "c"),
            ("CNI_IFNAME", "eth0"),
            ("CNI_ARGS", POD),
        ]);
        plugin
            .env("CNI_NETNS", "/run/netns/c")
            .envs(variables.iter().copied());
        let mut plugin = plugin
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("it starts");
        plugin
            .stdin
            .take()
            .expect("is piped")
            .write_all(config.to_string().as_bytes())
            .expect("it reads");
        let output = plugin.wait_with_output().expect("it ends");
        let printed: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        assert_eq!(
            output.status.success(),
            printed["code"].is_null(),
            "{printed}"
        );
        printed
    }

    /// Returns the request that the agent receives, and the plugin's result.
    fn add(self, config: Value, arguments: &str, answer: Value) -> (Value, Value) {
        let listener = UnixListener::bind(self.0.socket()).expect("listens");
        let agent = std::thread::spawn(move || {
            let (mut plugin, _) = listener.accept().expect("it calls");
            let line = BufReader::new(&plugin)
                .lines()
                .next()
                .expect("a line")
                .expect("text");
            write!(plugin, "{answer}").expect("it reads");
            serde_json::from_str(&line).expect("JSON")
        });
        let result = self.call("ADD", config, &[("CNI_ARGS", arguments)]);
        assert!(result["code"].is_null(), "{result}");
        (agent.join().expect("it was asked"), result)
    }

    fn record(&self, container: &str, network: &str, began: SystemTime, netns: &str) {
        let id = AttachmentId::new(container, "eth0").expect("is allowed");
        let file = self.0.journal().join(id.to_string());
        let pod = Pod {
            namespace: "shop".into(),
            name: "db-0".into(),
            uid: "u".into(),
        };
        let add = Add {
            id,
            pod,
            network: network.into(),
            netns: netns.into(),
            pools: vec![],
            requested: vec![],
        };
        let addresses = serde_json::from_value(ips()).expect("addresses");
        let record = Record {
            add,
            addresses,
            boot: "1".into(),
            began,
            recorded: true,
            unseen_netns: None,
            is_migration_target: false,
        };
        std::fs::create_dir_all(self.0.journal()).expect("a folder");
        std::fs::write(file, json!(record).to_string()).expect("writes");
    }

    fn path(&self, name: &str) -> String {
        self.0.0.join(name).display().to_string()
    }

    fn ended(&self) -> Vec<String> {
        self.0
            .ended()
            .expect("reads")
            .iter()
            .map(ToString::to_string)
            .collect()
    }
}

#[test]
fn each_version_has_its_form_of_the_result() {
    let versions = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
    assert_eq!(
        Node::new().call("VERSION", json!({}), &[]),
        json!({"cniVersion": "1.1.0", "supportedVersions": versions})
    );
    for version in versions {
        let routes = json!([{"dst": "0.0.0.0/0"}, {"dst": "::/0", "gw": "fd00::2", "priority": 5}]);
        let dns = json!({"nameservers": ["10.0.0.53"]});
        let config =
            json!({"cniVersion": version, "bridge": "any", "ipam": {"routes": routes, "dns": dns}});
        let (_, result) = Node::new().add(config, POD, json!({"Ok": ips()}));
        let mut ips = ips();
        if version.starts_with('0') {
            ips[0]["version"] = "4".into();
            ips[1]["version"] = "6".into();
        }
        assert_eq!(
            result,
            json!({"cniVersion": version, "ips": ips, "routes": routes, "dns": dns})
        );
    }
}

#[test]
fn the_options_of_host_local_work() {
    let node = Node::new();
    let file = node.0.0.join("resolv.conf");
    std::fs::write(
        &file,
        "# nameserver 1.1.1.1\nnameserver 10.0.0.53\nsearch a b\n",
    )
    .expect("writes");
    let ipam = json!({"pools": ["p"], "resolvConf": file, "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]});
    let config = json!({"ipam": ipam, "runtimeConfig": {"ips": ["10.0.0.7/24"]}, "args": {"cni": {"ips": ["fd00::7"]}}});
    let (asked, result) = node.add(
        config,
        &format!("{POD};IP=10.0.0.8"),
        json!({"Ok": [ips()[0]]}),
    );
    assert_eq!(
        (&asked["pools"], &asked["requested"]),
        (&json!(["p"]), &json!(["10.0.0.7", "10.0.0.8", "fd00::7"]))
    );
    assert_eq!(
        result["dns"],
        json!({"nameservers": ["10.0.0.53"], "search": ["a", "b"]})
    );
    assert_eq!(result["routes"], json!([{"dst": "0.0.0.0/0"}]));
}

#[test]
fn the_uid_is_optional() {
    // cri-dockerd passes none, and Multus passes that on as an empty one.
    for uid in ["", ";K8S_POD_UID="] {
        let arguments = format!("K8S_POD_NAMESPACE=shop;K8S_POD_NAME=db-0{uid}");
        let (asked, _) = Node::new().add(json!({}), &arguments, json!({"Ok": ips()}));
        assert_eq!(
            asked["pod"],
            json!({"namespace": "shop", "name": "db-0", "uid": ""})
        );
    }
}

#[test]
fn errors_have_the_code_of_the_specification_and_name_what_is_wrong() {
    let no_name = ("CNI_ARGS", "K8S_POD_NAMESPACE=shop");
    for (command, config, variable, code, text) in [
        (
            "ADD",
            json!({"cniVersion": "0.2.0"}),
            None,
            1,
            "\"0.2.0\" is not allowed; expected 0.3.0, ",
        ),
        (
            "CHECK",
            json!({"cniVersion": "0.3.1"}),
            None,
            1,
            "0.4.0, 1.0.0, 1.1.0 for CHECK",
        ),
        (
            "GC",
            json!({"cniVersion": "1.0.0"}),
            None,
            1,
            "1.1.0 for GC",
        ),
        (
            "ADD",
            json!({"ipam": {"subnet": "10.0.0.0/8"}}),
            None,
            2,
            "ipam.subnet: \"10.0.0.0/8\"",
        ),
        ("ADD", json!({}), Some(no_name), 4, "K8S_POD_NAME"),
        ("ADD", json!({}), Some(("CNI_NETNS", "")), 4, "CNI_NETNS"),
        (
            "DEL",
            json!({}),
            Some(("CNI_CONTAINERID", "../c")),
            4,
            "CNI_CONTAINERID: \"../c\"",
        ),
        ("MOVE", json!({}), None, 4, "CNI_COMMAND: MOVE"),
        (
            "ADD",
            json!({"ipam": {"routes": [{"dst": "all"}]}}),
            None,
            7,
            "ipam.routes",
        ),
        (
            "ADD",
            json!({"ipam": {"pools": ["a"], "ippools": ["a"]}}),
            None,
            7,
            "only one of pools and ippools",
        ),
        (
            "ADD",
            json!({"runtimeConfig": {"ips": ["x"]}}),
            None,
            7,
            "runtimeConfig.ips: \"x\"",
        ),
        ("CHECK", json!({}), None, 7, "prevResult"),
        (
            "ADD",
            json!({}),
            None,
            11,
            "cannot reach the Holdfast agent",
        ),
        ("STATUS", json!({}), None, 50, "has not accepted this Node"),
    ] {
        let error = Node::new().call(command, config, variable.as_slice());
        assert!(
            error["code"] == code && error["msg"].as_str().is_some_and(|it| it.contains(text)),
            "{text}: {error}"
        );
    }
}

#[test]
fn check_del_and_status_need_no_agent() {
    let node = Node::new();
    let wrong = json!({"ipam": {"misspelt": 1}});
    let check =
        |ips: Value| node.call("CHECK", json!({"prevResult": {"ips": ips}}), &[])["code"].as_u64();
    node.record("c", "pods", SystemTime::now(), "");
    assert_eq!((check(ips()), check(json!([ips()[0]]))), (None, Some(100)));
    std::fs::write(node.0.accepted(), "").expect("writes");
    for command in ["STATUS", "DEL", "DEL"] {
        assert_eq!(
            node.call(
                command,
                wrong.clone(),
                &[("CNI_NETNS", ""), ("CNI_ARGS", "")]
            ),
            Value::Null
        );
    }
    assert_eq!(
        (node.ended(), check(ips())),
        (vec!["c:eth0".to_owned()], Some(3))
    );
}

#[test]
fn del_succeeds_with_any_configuration() {
    let versions = [
        json!("0.1.0"),
        json!("9.0.0"),
        json!(""),
        json!(1),
        json!(null),
    ]
    .map(|it| json!({"cniVersion": it}));
    for config in versions
        .into_iter()
        .chain([json!({"prevResult": 1, "ipam": {"pools": 1, "range": "x"}})])
    {
        let node = Node::new();
        assert_eq!(node.call("DEL", config, &[]), Value::Null);
        assert_eq!(node.ended(), ["c:eth0"]);
    }
    let node = Node::new();
    std::fs::write(node.0.spool(), "not a folder").expect("writes");
    assert_eq!(
        node.call("DEL", json!({"ipam": {"agentDir": node.0.spool()}}), &[]),
        Value::Null
    );
    // In an agent's directory, the runtime has to repeat a DEL that was not stored.
    node.record("c", "pods", SystemTime::now(), "");
    assert_eq!(node.call("DEL", json!({}), &[])["code"], 5);
}

#[test]
fn gc_ends_only_older_unlisted_attachments_of_its_network() {
    let node = Node::new();
    let before = SystemTime::UNIX_EPOCH;
    let gone = node.path("gone");
    node.record("listed", "pods", before, &gone);
    node.record("stale", "pods", before, &gone);
    node.record("other", "storage", before, &gone);
    node.record(
        "newer",
        "pods",
        SystemTime::now() + Duration::from_hours(1),
        &gone,
    );
    node.call(
        "GC",
        json!({VALID: [{"containerID": "listed", "ifname": "eth0"}]}),
        &[],
    );
    assert_eq!(node.ended(), ["stale:eth0"]);
}

#[test]
fn gc_never_ends_an_attachment_whose_namespace_may_exist() {
    for config in [
        json!({VALID: null}),
        json!({VALID: []}),
        json!({"ipam": {"misspelt": 1}}),
    ] {
        let node = Node::new();
        let before = SystemTime::UNIX_EPOCH;
        std::os::unix::fs::symlink("/proc/self/ns/net", node.path("there")).expect("a link");
        node.record("running", "pods", before, &node.path("there"));
        node.record("unknown", "pods", before, "");
        node.record("unmounted", "pods", before, &node.path("no/folder"));
        node.record("docker", "pods", before, "/proc/0/ns/net");
        for name in ["there", "gone"] {
            node.record(name, "pods", before, "");
            let id = AttachmentId::new(name, "eth0").expect("is allowed");
            let record = node.0.record(&id).expect("reads").expect("it was written");
            let record = Record {
                unseen_netns: Some(node.path(name)),
                ..record
            };
            std::fs::write(
                node.0.journal().join(id.to_string()),
                json!(record).to_string(),
            )
            .expect("writes");
        }
        assert_eq!(node.call("GC", config, &[]), Value::Null);
        assert_eq!(node.ended(), ["gone:eth0"]);
    }
}

#[test]
fn the_subnets_own_address_is_a_gateway_only_where_it_can_be_one() {
    let routes = json!({"routes": [{"dst": "10.41.0.0/24"}]});
    for (plugin, address, has_gateway) in [
        ("macvlan", "10.0.0.7/24", false),
        ("macvlan", "10.0.0.1/31", true),
        ("ptp", "10.0.0.7/24", true),
    ] {
        let answer = json!({"Ok": [{"address": address, "gateway": "10.0.0.0"}]});
        let (_, result) = Node::new().add(json!({"type": plugin, "ipam": routes}), POD, answer);
        assert_eq!(
            (result["ips"][0]["gateway"].is_string(), &result["routes"]),
            (has_gateway, &routes["routes"]),
            "{result}"
        );
    }
}
