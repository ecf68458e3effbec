//! `deploy/options` and `deploy/chart`: every option applies with every mode, and the chart makes
//! the same objects.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use holdfast_e2e::control_plane::control_plane;
use holdfast_e2e::tools::tool;
use holdfast_test_support::{holdfast, run};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::base::applied_versions;

const ROOT: &str = holdfast_test_support::ROOT;
const MODES: [&str; 3] = ["deploy", "deploy/antrea", "deploy/agent"];
const OPTIONS: [&str; 4] = ["cert-manager", "prometheus", "five-replicas", "development"];

/// The definitions that some options need.
const DEFINITIONS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/apiserver/option-definitions.yaml"
);

/// An operator's own kustomization, beside a checkout: a mode with an option, in a Namespace of its
/// own.
fn kustomization(mode: &str, option: &str, namespace: &str) -> TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    std::os::unix::fs::symlink(ROOT, directory.path().join("holdfast")).expect("a link");
    let has_own = ["deploy/agent", "deploy/gateway"].contains(&mode)
        && ["five-replicas", "development"].contains(&option);
    let prefix = if has_own { "agent-" } else { "" };
    let text = json!({
        "resources": [format!("holdfast/{mode}")],
        "components": [format!("holdfast/deploy/options/{prefix}{option}")],
        "namespace": namespace,
    });
    std::fs::write(
        directory.path().join("kustomization.yaml"),
        text.to_string(),
    )
    .expect("writes");
    directory
}

fn text(path: &Path) -> &str {
    path.to_str().expect("text")
}

#[test]
fn every_option_applies_with_every_mode_and_again_without_a_change() {
    // The Namespaces share the objects without one, such as the role.
    let control_plane = control_plane();
    control_plane
        .kubectl(&["apply", "--server-side", "-f", DEFINITIONS])
        .expect(0);
    control_plane
        .kubectl(&[
            "wait",
            "--for=condition=Established",
            "--timeout=60s",
            "-f",
            DEFINITIONS,
        ])
        .expect(0);
    for mode in MODES {
        for option in OPTIONS {
            let namespace = format!("{}-{option}", mode.replace('/', "-"));
            let own = kustomization(mode, option, &namespace);
            let apply = [
                "apply",
                "--server-side",
                "--validate=strict",
                "-k",
                text(own.path()),
            ];
            control_plane.kubectl(&apply).expect(0);
            let before = applied_versions(&control_plane, text(own.path()));
            // The API server would warn of Pods that the Namespace does not admit.
            assert_eq!(control_plane.kubectl(&apply).expect(0).err, "");
            assert_eq!(
                applied_versions(&control_plane, text(own.path())),
                before,
                "{mode} {option}"
            );
            control_plane
                .kubectl(&["delete", "namespace", &namespace, "--wait=false"])
                .expect(0);
        }
    }
    let gateway = kustomization("deploy/gateway", "development", "gateway");
    control_plane
        .kubectl(&[
            "apply",
            "--server-side",
            "--validate=strict",
            "-k",
            text(gateway.path()),
        ])
        .expect(0);
    control_plane
        .kubectl(&["delete", "namespace", "gateway", "--wait=false"])
        .expect(0);
    control_plane
        .kubectl(&["delete", "-f", DEFINITIONS])
        .expect(0);
    control_plane
        .kubectl(&["apply", "--server-side", "-k", &format!("{ROOT}/deploy")])
        .expect(0);
}

/// The objects of a manifest by kind and name, without what differs by design.
fn objects(manifest: &str) -> BTreeMap<(String, String), Value> {
    let mut objects: Vec<Value> = serde_saphyr::from_multiple(manifest).expect("is YAML");
    // Helm makes the Namespace by itself.
    objects.retain(|it| it["kind"] != "Namespace");
    // Helm waits for its Job, so that stays, and gets a new name in each revision.
    for job in objects.iter_mut().filter(|it| it["kind"] == "Job") {
        job["metadata"]["name"] = Value::from("holdfast-certs");
        job["spec"]["ttlSecondsAfterFinished"] = Value::Null;
    }
    // Only the chart compares Pod templates.
    for set in objects.iter_mut().filter(|it| it["kind"] == "StatefulSet") {
        set["metadata"]["annotations"] = Value::Null;
    }
    // Older versions of kustomize do not know that these have no Namespace. The API server ignores
    // it.
    for policy in objects
        .iter_mut()
        .filter(|it| it["apiVersion"] == "admissionregistration.k8s.io/v1")
    {
        policy["metadata"]["namespace"] = Value::Null;
    }
    let name = |value: &Value| value.as_str().expect("text").to_owned();
    objects
        .into_iter()
        .map(|it| ((name(&it["kind"]), name(&it["metadata"]["name"])), it))
        .collect()
}

fn template(namespace: &str) -> Command {
    let mut helm = Command::new(tool("helm"));
    helm.args([
        "template",
        "holdfast",
        &format!("{ROOT}/deploy/chart"),
        "--namespace",
        namespace,
    ]);
    // Otherwise it is that of an old cluster.
    helm.args(["--kube-version", "1.36.0"]);
    helm
}

fn by_helm(namespace: &str, values: &[&str]) -> BTreeMap<(String, String), Value> {
    let manifest = run(template(namespace)
        .arg("--set=crds.install=false")
        .args(values))
    .expect(0)
    .out;
    // The bases have the short name, which users' `images` entries match.
    let mut made = objects(&manifest.replace("docker.io/library/holdfast:", "holdfast:"));

    // The chart has some objects of `deploy/agent` in every revision, and keeps them.
    let has_agents = made.keys().any(|(kind, _)| kind == "DaemonSet");
    made.retain(|(_, name), object| {
        let is_lasting = name == "holdfast-agent" || name.starts_with("replica-");
        if is_lasting && let Some(annotations) = object["metadata"]["annotations"].as_object_mut() {
            annotations.remove("helm.sh/resource-policy");
        }
        if is_lasting && [json!({}), Value::Null].contains(&object["metadata"]["annotations"]) {
            object["metadata"]
                .as_object_mut()
                .expect("a map")
                .remove("annotations");
        }
        has_agents || !is_lasting
    });
    made
}

#[test]
fn the_chart_has_the_crds_of_its_mode() {
    let control_plane = control_plane();
    for (mode, directory) in [
        ("standalone", "deploy/crds"),
        ("antrea", "deploy/crds/holdfast.dev"),
    ] {
        let mut made = by_helm(
            "holdfast",
            &["--set=crds.install=true", &format!("--set=mode={mode}")],
        );
        let crds = objects(
            &control_plane
                .kubectl(&["kustomize", &format!("{ROOT}/{directory}")])
                .expect(0)
                .out,
        );
        for (key, mut crd) in crds {
            crd["metadata"]["annotations"]["helm.sh/resource-policy"] = "keep".into();
            crd["metadata"]["annotations"]["argocd.argoproj.io/sync-options"] =
                "Prune=false".into();
            assert_eq!(made.remove(&key), Some(crd), "{mode}");
        }
        assert!(
            made.keys()
                .all(|(kind, _)| kind != "CustomResourceDefinition"),
            "{mode}"
        );
    }
}

#[test]
fn one_value_turns_off_self_repair_and_its_rights() {
    for (value, expected) in [("null", "true"), ("true", "true"), ("false", "false")] {
        let made = by_helm("holdfast", &[&format!("--set=selfRepair={value}")]);

        let replicas = made[&("StatefulSet".to_owned(), "holdfast".to_owned())].to_string();
        assert!(
            replicas.contains(&format!(
                r#"{{"name":"HOLDFAST_SELF_REPAIR","value":"{expected}"}}"#
            )),
            "{replicas}"
        );
        assert_eq!(
            made.keys()
                .any(|(_, name)| name.contains("self-repair"))
                .to_string(),
            expected
        );
    }
}

#[test]
fn the_chart_labels_what_prometheus_selects() {
    let made = by_helm(
        "holdfast",
        &["--set=prometheus=true,prometheusLabels.release=stack"],
    );
    let labelled = made
        .iter()
        .filter(|(_, it)| it["metadata"]["labels"]["release"] == "stack");
    assert_eq!(
        labelled.map(|((kind, _), _)| kind).collect::<Vec<_>>(),
        ["PrometheusRule", "ServiceMonitor"]
    );
}

#[test]
fn alerts_have_a_remedy_and_link_to_runbooks_only_if_the_url_is_set() {
    let alerts = |url: &str| {
        let made = by_helm(
            "holdfast",
            &["--set=prometheus=true", &format!("--set=runbookUrl={url}")],
        );
        let rule = &made[&("PrometheusRule".to_owned(), "holdfast".to_owned())];
        rule["spec"]["groups"][0]["rules"]
            .as_array()
            .expect("a list")
            .clone()
    };
    let url = "https://docs.example/runbooks.md";
    let plain = alerts("");
    let linked = alerts(url);
    assert!(!plain.is_empty());
    assert_eq!(plain.len(), linked.len());
    for (mut alert, linked) in plain.into_iter().zip(linked) {
        assert!(alert["annotations"]["description"].is_string(), "{alert}");
        assert!(alert["annotations"].get("runbook_url").is_none(), "{alert}");
        let anchor = alert["alert"].as_str().expect("a name").to_lowercase();
        alert["annotations"]["runbook_url"] = format!("{url}#{anchor}").into();
        assert_eq!(linked, alert);
    }
    for invalid in ["runbooks.md", "https://docs.example/runbooks.md#top"] {
        let refused =
            run(template("holdfast").arg(format!("--set=runbookUrl={invalid}"))).expect(1);
        assert!(refused.err.contains("runbookUrl"), "{}", refused.err);
    }
}

#[test]
fn the_chart_makes_the_same_objects() {
    let control_plane = control_plane();
    let by_kustomize = |directory: &Path| {
        objects(
            &control_plane
                .kubectl(&["kustomize", text(directory)])
                .expect(0)
                .out,
        )
    };
    let settings = [
        "--set=mode=standalone",
        "--set=mode=antrea",
        "--set=agent.enabled=true,hostNetwork=true",
    ];
    for (mode, value) in MODES.into_iter().zip(settings) {
        assert_eq!(
            by_helm("holdfast", &[value]),
            by_kustomize(&Path::new(ROOT).join(mode)),
            "{mode}"
        );
        for (option, values) in OPTIONS.into_iter().zip([
            &["--set=certManager=true"][..],
            &["--set=prometheus=true"],
            &["--set=replicas=5"],
            &["--set=replicas=1", "--set=storage=1Gi"],
        ]) {
            let own = kustomization(mode, option, "holdfast");
            assert_eq!(
                by_helm("holdfast", &[values, &[value]].concat()),
                by_kustomize(own.path()),
                "{mode} {option}"
            );
        }
    }
}

#[test]
fn the_chart_has_agents_with_their_own_values() {
    let _control_plane = control_plane();
    let values = [
        "--set=agent.enabled=true,agent.cniBinDir=/cni,agent.networks.lan\\.conflist=text",
        "--set=roles.node.users[0]=alice,pod.nodeSelector.disk=fast",
    ];
    let made = by_helm("other", &values);
    let object = |kind: &str, name: &str| made[&(kind.to_owned(), name.to_owned())].clone();
    assert_eq!(
        object("Service", "replica-2")["metadata"]["namespace"],
        "other"
    );
    assert_eq!(
        object("ConfigMap", "holdfast-networks")["data"],
        json!({"lan.conflist": "text"})
    );
    let roles = object("ConfigMap", "holdfast-roles").to_string();
    assert!(
        roles.contains("alice") && roles.contains("system:serviceaccount:other:holdfast-agent"),
        "{roles}"
    );
    let agents = object("DaemonSet", "holdfast-agent");
    let pod = &agents["spec"]["template"]["spec"];
    assert!(
        pod["nodeSelector"]["disk"].is_null(),
        "every Node needs an agent"
    );
    assert!(
        pod["volumes"]
            .as_array()
            .expect("a list")
            .iter()
            .any(|it| it["hostPath"]["path"] == "/cni"),
        "{pod}"
    );

    let changed = by_helm(
        "other",
        &[
            values[0],
            values[1],
            "--set=agent.networks.lan\\.conflist=changed",
        ],
    );
    let changed = &changed[&("DaemonSet".to_owned(), "holdfast-agent".to_owned())];
    assert_ne!(
        changed["spec"]["template"], agents["spec"]["template"],
        "new networks roll the agents"
    );

    let for_multus = by_helm(
        "other",
        &["--set=agent.enabled=true,agent.manageNetworks=true"],
    );
    assert!(for_multus.contains_key(&("ConfigMap".to_owned(), "holdfast-networks".to_owned())));
}

#[test]
fn the_chart_makes_the_same_gateway_and_refuses_it_beside_antrea() {
    const GATEWAY: &str = "--set=agent.enabled=true,agent.egressGateway=true,hostNetwork=true";
    let control_plane = control_plane();
    for (mode, option, values) in [
        ("deploy/agent", "egress-gateway", "--set=agent.ipam=true"),
        (
            "deploy/gateway",
            "five-replicas",
            "--set=agent.ipam=false,replicas=5",
        ),
    ] {
        let own = kustomization(mode, option, "holdfast");
        let by_kustomize = objects(
            &control_plane
                .kubectl(&["kustomize", text(own.path())])
                .expect(0)
                .out,
        );
        assert_eq!(
            by_helm("holdfast", &[GATEWAY, values]),
            by_kustomize,
            "{mode} {option}"
        );
    }

    let made = by_helm(
        "holdfast",
        &[
            GATEWAY,
            "--set=agent.ipam=false,agent.options.HOLDFAST_UNKNOWN_PODS=drop",
        ],
    );
    let agents = made[&("DaemonSet".to_owned(), "holdfast-agent".to_owned())].to_string();
    for absent in ["--install", "holdfast-networks", "HOLDFAST_NETWORKS"] {
        assert!(!agents.contains(absent), "{absent} is in {agents}");
    }
    let help = holdfast(&["agent", "--help"]).expect(0).out;
    for variable in ["HOLDFAST_AGENT_GATEWAY", "HOLDFAST_UNKNOWN_PODS"] {
        assert!(
            agents.contains(variable) && help.contains(variable),
            "{variable}"
        );
    }

    let refused = run(template("holdfast").args([GATEWAY, "--set=mode=antrea"]))
        .expect(1)
        .err;
    assert!(
        refused.contains("agent.egressGateway requires mode=standalone"),
        "{refused}"
    );
}

#[test]
fn one_switch_makes_the_gateway_and_a_value_its_policy() {
    let own = kustomization("deploy/gateway", "readiness-gate", "holdfast");
    let made = control_plane().kubectl(&["kustomize", text(own.path())]);
    let values =
        "--set=agent.egressGateway=true,agent.readinessGate.apiVersion=v1,hostNetwork=true";

    assert_eq!(by_helm("holdfast", &[values]), objects(&made.expect(0).out));
}

#[test]
fn the_replicas_use_the_host_network_if_the_agents_may_install_a_network() {
    for (values, expected) in [
        ("agent.networks.a\\.conflist=text", true),
        (
            "agent.networks.a\\.conflist=text,agent.manageNetworks=true",
            true,
        ),
        (
            "agent.networks.a\\.conflist=text,pod.hostNetwork=false",
            true,
        ),
        // The ConfigMap is the user's.
        ("agent.manageNetworks=false", true),
        ("agent.manageNetworks=true", false),
        ("agent.ipam=false", false),
    ] {
        let made = by_helm("holdfast", &[&format!("--set=agent.enabled=true,{values}")]);
        let replicas = &made[&("StatefulSet".to_owned(), "holdfast".to_owned())];
        assert_eq!(
            replicas["spec"]["template"]["spec"]["hostNetwork"] == true,
            expected,
            "{values}"
        );
    }
}

#[test]
fn viewers_may_port_forward_to_replicas_in_the_host_network_only_with_a_value() {
    for (values, expected) in [
        ("hostNetwork=false", true),
        ("agent.egressGateway=true", true),
        ("hostNetwork=true", false),
        ("hostNetwork=true,viewerPortForward=null", false),
        ("pod.hostNetwork=true", false),
        ("agent.enabled=true", false),
        ("agent.enabled=true,viewerPortForward=true", true),
    ] {
        let made = by_helm("holdfast", &[&format!("--set={values}")]);
        let may_forward = |name: &str| {
            let role = &made[&("Role".to_owned(), name.to_owned())];
            role.to_string().contains("pods/portforward")
        };

        assert_eq!(may_forward("holdfast-viewer"), expected, "{values}");
        assert!(may_forward("holdfast-operator"), "{values}");
    }
}

#[test]
fn a_component_restores_the_viewers_port_forward_as_the_value_does() {
    let own = kustomization("deploy/agent", "viewer-port-forward", "holdfast");
    let made = run(Command::new(tool("kubectl"))
        .arg("kustomize")
        .arg(own.path()));
    let values = "--set=agent.enabled=true,viewerPortForward=true";

    assert_eq!(by_helm("holdfast", &[values]), objects(&made.expect(0).out));
}

#[test]
fn prometheus_may_scrape_without_its_operator_and_accepts_the_documented_relabelling() {
    let made = by_helm("holdfast", &[]);
    let policy = &made[&("NetworkPolicy".to_owned(), "holdfast".to_owned())];
    let scrapers = json!({"matchLabels": {"app.kubernetes.io/name": "prometheus"}});
    assert_eq!(
        policy["spec"]["ingress"][1],
        json!({"from": [{"namespaceSelector": {}, "podSelector": scrapers}], "ports": [{"port": 7680}]})
    );

    let page = include_str!("../../../../docs/operations/monitoring.md");
    let job = page
        .split("```")
        .find_map(|block| block.strip_prefix("yaml\nscrape_configs:"))
        .expect("the page has a job");
    // Debian builds promtool without the discovery of Kubernetes.
    let job = job.replace("kubernetes_sd_configs", "# kubernetes_sd_configs");
    let config = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&config, format!("scrape_configs:{job}")).expect("writes");
    run(Command::new(tool("promtool")).args(["check", "config", text(config.path())])).expect(0);
}

#[test]
fn only_agents_with_ipam_may_write_to_directories_of_other_users() {
    for (values, expected) in [
        ("agent.ipam=true", json!(["DAC_OVERRIDE"])),
        (
            "agent.egressGateway=true",
            json!(["DAC_OVERRIDE", "NET_ADMIN", "NET_RAW"]),
        ),
        (
            "agent.egressGateway=true,agent.ipam=false",
            json!(["NET_ADMIN", "NET_RAW"]),
        ),
        ("agent.ipam=false", Value::Null),
    ] {
        let made = by_helm("holdfast", &[&format!("--set=agent.enabled=true,{values}")]);
        let agents = &made[&("DaemonSet".to_owned(), "holdfast-agent".to_owned())];
        let container = &agents["spec"]["template"]["spec"]["containers"][0];
        assert_eq!(
            container["securityContext"]["capabilities"]["add"], expected,
            "{values}"
        );
    }
}

#[test]
fn the_chart_works_as_a_subchart() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let dependency = json!({"name": "holdfast", "version": "*", "condition": "holdfast.enabled"});
    let chart = json!({"apiVersion": "v2", "name": "platform", "version": "1.0.0", "dependencies": [dependency]});
    std::fs::write(parent.path().join("Chart.yaml"), chart.to_string()).expect("writes");
    std::fs::create_dir(parent.path().join("charts")).expect("a directory");
    run(Command::new("cp")
        .arg("-r")
        .arg(format!("{ROOT}/deploy/chart"))
        .arg(parent.path().join("charts")))
    .expect(0);

    for is_enabled in [true, false] {
        let values = format!("--set=holdfast.enabled={is_enabled},global.team=network");
        let args = [
            "template",
            text(parent.path()),
            "--kube-version=1.36.0",
            &values,
        ];
        let manifest = run(Command::new(tool("helm")).args(args)).expect(0).out;
        assert_eq!(manifest.contains("kind: StatefulSet"), is_enabled);
    }
}

#[test]
fn the_chart_has_the_full_image_name_and_kustomize_can_replace_the_short_one() {
    let images = |manifest: &str| -> Vec<String> {
        manifest
            .lines()
            .filter_map(|line| Some(line.split_once(" image: ")?.1.to_owned()))
            .collect()
    };
    let full_name = format!("docker.io/library/holdfast:{}", env!("CARGO_PKG_VERSION"));
    let by_helm = run(template("holdfast").arg("--set=agent.enabled=true"))
        .expect(0)
        .out;
    assert_eq!(images(&by_helm), [full_name.as_str(); 4]);

    let own = kustomization("deploy/agent", "prometheus", "holdfast");
    let overlay = json!({
        "resources": ["holdfast/deploy/agent"],
        "images": [{"name": "holdfast", "newName": "docker.io/library/holdfast"}],
    });
    std::fs::write(own.path().join("kustomization.yaml"), overlay.to_string()).expect("writes");
    let by_kustomize = run(Command::new(tool("kubectl"))
        .arg("kustomize")
        .arg(own.path()))
    .expect(0)
    .out;
    assert_eq!(images(&by_kustomize), [full_name.as_str(); 4]);
}

#[test]
fn argo_cd_prunes_no_volume_and_runs_the_certificate_job_as_a_hook() {
    let made = by_helm(
        "holdfast",
        &["--set=storage.local.enabled=true,storage.local.nodes={a,b,c}"],
    );
    let volume = &made[&(
        "PersistentVolume".to_owned(),
        "holdfast-data-holdfast-0".to_owned(),
    )];
    assert_eq!(
        volume["metadata"]["annotations"]["argocd.argoproj.io/sync-options"],
        "Prune=false"
    );

    let own = kustomization("deploy/agent", "argo-cd", "holdfast");
    let manifest = run(Command::new(tool("kubectl"))
        .arg("kustomize")
        .arg(own.path()))
    .expect(0)
    .out;
    assert!(!manifest.contains("ttlSecondsAfterFinished"), "{manifest}");
    let job = &objects(&manifest)[&("Job".to_owned(), "holdfast-certs".to_owned())];
    assert_eq!(
        job["metadata"]["annotations"]["argocd.argoproj.io/hook"],
        "Sync"
    );
}

#[test]
fn a_stuck_renewal_ends_before_the_next_one() {
    let made = by_helm("holdfast", &[]);
    let renewal = &made[&("CronJob".to_owned(), "holdfast-certs".to_owned())];
    let deadline = renewal["spec"]["jobTemplate"]["spec"]["activeDeadlineSeconds"].as_u64();
    assert!(
        deadline.is_some_and(|seconds| seconds < 24 * 3_600),
        "{renewal}"
    );
}

/// Whether the SCC `nonroot-v2` admits a Pod, by the fields of its published definition.
fn is_admitted_by_nonroot(pod: &Value) -> bool {
    let list = |field: &str| pod[field].as_array().into_iter().flatten();
    let restricted = json!({
        "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]},
    });
    let context = &pod["securityContext"];
    pod["hostNetwork"] != true
        && context["runAsUser"].as_u64() > Some(0)
        && context["seLinuxOptions"].is_null()
        && context["seccompProfile"]["type"] == "RuntimeDefault"
        && list("volumes").all(|it| {
            ["secret", "configMap", "projected"]
                .iter()
                .any(|kind| it.get(kind).is_some())
        })
        && list("containers")
            .chain(list("initContainers"))
            .all(|it| it["securityContext"] == restricted)
}

#[test]
fn on_openshift_each_workload_gets_the_narrowest_scc_that_admits_it() {
    let choices = [
        "--set=hostNetwork=true",
        "--set=agent.enabled=true,agent.egressGateway=true",
        "--set=storage.local.enabled=true,storage.local.nodes={a,b,c}",
        "--set=certManager=true",
    ];
    for subset in 0..1 << choices.len() {
        let mut values = vec!["--api-versions=security.openshift.io/v1"];
        values.extend(
            (0..choices.len())
                .filter(|bit| subset >> bit & 1 == 1)
                .map(|bit| choices[bit]),
        );
        let made = by_helm("other", &values);
        let paths = [
            "/spec/template/spec",
            "/spec/jobTemplate/spec/template/spec",
        ];
        let pods: Vec<&Value> = made
            .values()
            .flat_map(|it| paths.map(|path| it.pointer(path)))
            .flatten()
            .collect();
        assert!(!pods.is_empty());
        for pod in pods {
            let subjects = json!([{"kind": "ServiceAccount", "name": pod["serviceAccountName"], "namespace": "other"}]);
            let bindings = made
                .values()
                .filter(|it| it["kind"] == "RoleBinding" && it["subjects"] == subjects);
            let keys = bindings.map(|it| {
                (
                    "Role".to_owned(),
                    it["roleRef"]["name"].as_str().expect("text").into(),
                )
            });
            let rules: Vec<&Value> = keys.map(|key| &made[&key]["rules"][0]).collect();
            let expected = json!({
                "apiGroups": ["security.openshift.io"], "resources": ["securitycontextconstraints"], "verbs": ["use"],
                "resourceNames": [if is_admitted_by_nonroot(pod) { "nonroot-v2" } else { "privileged" }],
            });
            assert!(
                rules.contains(&&expected),
                "{values:?}: {rules:?} for {pod}"
            );
        }
    }
}

#[test]
fn the_chart_takes_the_proxy_variables_of_the_manual() {
    let made = by_helm(
        "holdfast",
        &["--set=options.HTTPS_PROXY=http://proxy.example,options.NO_PROXY=10.96.0.0/12"],
    );
    let replicas = made[&("StatefulSet".to_owned(), "holdfast".to_owned())].to_string();
    assert!(
        replicas.contains("http://proxy.example") && replicas.contains("NO_PROXY"),
        "{replicas}"
    );
}
