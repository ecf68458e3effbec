//! Follows a CNI ADD, a reconcile and a placement in the debug log. An agent's pass needs a kernel,
//! so the Egress tier follows that.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use holdfast_fake_api::Store;
use holdfast_test_support::{LocalCluster, Process, command, examples, free_addresses, run};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

/// A replica that logs JSON, and an API server with the Node `n1` and its Pod `shop/web`.
struct Fixture {
    cluster: LocalCluster,
    api: Arc<Store>,
    directory: TempDir,
    _runtime: Runtime,
}

impl Fixture {
    fn start(options: &[&str]) -> Fixture {
        let api = Arc::new(Store::default());
        let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let pod = json!({"namespace": "shop", "name": "web", "uid": "pod-1"});
        api.put("namespaces", json!({"metadata": {"name": "shop"}}));
        api.put(
            "nodes",
            json!({"metadata": {"name": "n1"}, "status": ready}),
        );
        api.put("pods", json!({"metadata": pod, "spec": {"nodeName": "n1"}}));

        let runtime = Runtime::new().expect("a runtime");
        let directory = tempfile::tempdir().expect("a directory");
        let address = free_addresses(1).remove(0);
        let kubeconfig = runtime
            .block_on(api.serve(&address, directory.path()))
            .expect("the address is free");

        let environment = [("KUBECONFIG", kubeconfig.to_str().expect("text"))];
        let options = [&["--kubernetes=standalone"][..], options].concat();
        let cluster = LocalCluster::start_with(1, &options, &environment);
        let mut fixture = Fixture {
            cluster,
            api,
            directory,
            _runtime: runtime,
        };

        // An object that exists earlier is imported instead of reconciled.
        find_line(fixture.replica(), |line| {
            line["message"] == "working" && line["lane"] == "addresses"
        });
        fixture
    }

    fn replica(&mut self) -> &mut Process {
        self.cluster.replicas[0].as_mut().expect("it runs")
    }

    fn put_pool(&self) {
        let spec = json!({
            "ipRanges": [{"start": "10.0.0.10", "end": "10.0.0.19"}],
            "subnetInfo": {"gateway": "10.0.0.1", "prefixLength": 24},
        });
        self.api.put(
            "ippools",
            json!({"metadata": {"name": "lan"}, "spec": spec}),
        );
    }

    fn start_agent(&self, options: &[&str]) -> Process {
        let mut agent = command();
        agent.args(["agent", "--node-name=n1", "--log-format=json"]);
        agent.arg("--endpoints").arg(&self.cluster.endpoints[0]);
        for name in ["agent-dir", "run-dir"] {
            agent.arg(format!("--{name}"));
            agent.arg(self.directory.path().join(name));
        }

        let mut agent = Process::start(agent.args(options));
        find_line(&mut agent, |line| line["message"] == "ready");
        agent
    }

    /// Sends the plugin's request for a sandbox of the Pod, and returns the response.
    fn send_add(&self, attachment: &str, pools: &[&str]) -> String {
        let add = json!({
            "id": attachment,
            "pod": {"namespace": "shop", "name": "web", "uid": "pod-1"},
            "network": "lan",
            "netns": "",
            "pools": pools,
            "requested": [],
        });
        let path = self.directory.path().join("agent-dir/add.sock");
        let mut socket = UnixStream::connect(path).expect("the agent listens");
        writeln!(socket, "{add}").expect("the agent reads");

        let mut response = String::new();
        socket.read_to_string(&mut response).expect("it responds");
        response
    }
}

/// Returns the first such line of the whole log, and waits for it if necessary.
#[track_caller]
fn find_line(process: &mut Process, is_wanted: impl Fn(&Value) -> bool) -> Value {
    let parse = |line: &str| serde_json::from_str::<Value>(line).expect("a line of JSON");
    for line in process.seen() {
        let line = parse(line);
        if is_wanted(&line) {
            return line;
        }
    }
    parse(&process.line(|line| is_wanted(&parse(line))))
}

#[track_caller]
fn find_in_span(process: &mut Process, span: &Value, message: &str) -> Value {
    find_line(process, |line| {
        line["span"] == *span && line["message"] == message
    })
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn an_add_is_followed_through_the_agent_and_the_leader() {
    let mut fixture = Fixture::start(&["--log-level=debug"]);
    fixture.put_pool();
    let pool = json!({"name": "reconcile", "object": "IPPool lan"});
    find_in_span(fixture.replica(), &pool, "applied");
    let mut agent = fixture.start_agent(&["--log-level=debug"]);

    assert!(fixture.send_add("refused:eth0", &[]).contains("no pools"));
    assert!(fixture.send_add("c1:eth0", &["lan"]).contains("10.0.0.10"));

    let mut span = json!({"name": "cni_add", "pod": "shop/web", "attachment": "c1:eth0"});
    for message in [
        "received a CNI ADD",
        "asking the controller",
        "wrote the controller's response to the journal",
        "attached",
    ] {
        find_in_span(&mut agent, &span, message);
    }

    span["node"] = json!("n1");
    let resolved = find_in_span(fixture.replica(), &span, "resolved the Pod's request");
    assert_eq!(resolved["pools"], r#"["lan"]"#);
    find_in_span(fixture.replica(), &span, "proposing");
    let returned = find_in_span(fixture.replica(), &span, "returning the IPs");
    assert!(returned["addresses"].to_string().contains("10.0.0.10"));

    span["attachment"] = json!("refused:eth0");
    let refused = find_in_span(fixture.replica(), &span, "returning no IPs");
    assert!(refused["why"].to_string().contains("no pools"));
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn at_the_default_level_an_add_has_its_own_fields_and_no_span() {
    let mut fixture = Fixture::start(&["--log-level=debug"]);
    fixture.put_pool();
    let pool = json!({"name": "reconcile", "object": "IPPool lan"});
    find_in_span(fixture.replica(), &pool, "applied");
    let mut agent = fixture.start_agent(&[]);

    assert!(fixture.send_add("c1:eth0", &["lan"]).contains("10.0.0.10"));

    let attached = find_line(&mut agent, |line| line["message"] == "attached");
    assert_eq!(attached["pod"], "shop/web");
    assert_eq!(attached["attachment"], "c1:eth0");
    assert_eq!(attached["by"], "group");
    for line in agent.seen() {
        assert!(
            !line.contains("DEBUG") && !line.contains("\"span"),
            "{line}"
        );
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_reconcile_says_what_it_proposes_or_that_it_does_nothing() {
    let mut fixture = Fixture::start(&["--log-level=debug"]);
    let span = json!({"name": "reconcile", "object": "IPPool lan"});

    fixture.put_pool();
    find_in_span(fixture.replica(), &span, "reconciling");
    let proposed = find_in_span(fixture.replica(), &span, "proposing");
    assert!(proposed["action"].to_string().contains("10.0.0.19"));
    find_in_span(fixture.replica(), &span, "applied");

    fixture.put_pool();
    find_in_span(
        fixture.replica(),
        &span,
        "nothing to do: the ledger is up to date",
    );
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_placement_says_why_no_node_is_eligible() {
    let mut fixture = Fixture::start(&["--log-level=debug", "--egress-gateway=on"]);
    // From here on, a Node needs an agent to get an egress IP.
    find_line(fixture.replica(), |line| {
        line["event"] == "Liveness(Session)"
    });

    let ranges = json!([{"start": "192.0.2.1", "end": "192.0.2.9"}]);
    let pool = json!({"metadata": {"name": "e"}, "spec": {"ipRanges": ranges, "nodeSelector": {}}});
    let spec = json!({"appliedTo": {}, "externalIPPool": "e"});
    let egress = json!({"metadata": {"name": "web"}, "spec": spec});
    fixture.api.put("externalippools", pool);
    fixture.api.put("egresses", egress);

    let span = json!({"name": "placement", "egress": "web", "address": "192.0.2.1"});
    let nodes = find_in_span(
        fixture.replica(),
        &span,
        "counted the Nodes after the entry",
    );
    assert_eq!(nodes["eligible"], 0);
    assert_eq!(nodes["no_agent"], 1);
    let unhosted = find_in_span(fixture.replica(), &span, "no agent can host the IP");
    assert_eq!(unhosted["state"], "Unplaced");
}

#[test]
fn the_text_format_shows_our_spans_and_no_debug_line_of_a_library() {
    let mut dev = command();
    dev.arg("dev").arg(examples());
    let log = run(dev.args(["--once", "--log-level=debug"])).expect(0).err;

    let is_placement = |line: &str| {
        line.contains(" placement{egress=web address=") && line.contains("event=Placed")
    };
    assert!(log.lines().any(is_placement), "{log}");
    for line in log.lines().filter(|line| line.contains(" DEBUG ")) {
        assert!(line.contains(" holdfast_"), "{line}");
    }
}
