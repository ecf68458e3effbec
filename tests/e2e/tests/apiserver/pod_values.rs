//! The chart's values for resources, Pod labels and annotations, pull policies and the agents'
//! rollout, with three versions of Helm.

use std::path::Path;
use std::process::Command;

use holdfast_e2e::control_plane::{ControlPlane, new_control_plane};
use holdfast_e2e::tools::{HELMS, tool};
use holdfast_test_support::{ROOT, Ran, run};
use serde_json::{Value, json};

/// `helm package deploy/chart` at release 0.1.0, which has none of these values but `resources`.
const RELEASED: &str = "tests/e2e/tests/apiserver/chart-9f02e8c.tgz";
const AGENTS: &str = "--set=agent.enabled=true";
/// Prints the Pod templates of the replicas and the agents.
const TEMPLATES: &str = "kubectl -n holdfast get statefulset/holdfast daemonset/holdfast-agent \
    --output=jsonpath='{.items[*].spec.template}'";

/// Every limit of the replicas and the Jobs is below their default request.
const CUSTOMISED: &str = r#"
image: {pullPolicy: Never}
resources: {limits: {cpu: 50m, memory: 128Mi}}
jobs: {resources: {limits: {cpu: 5m, memory: 16Mi}}}
podLabels: {team: network, version: "1.10", removed: null}
podAnnotations: {Example.com/scrape: "true"}
storage: {local: {enabled: true, nodes: [a, b, c]}}
agent:
  enabled: true
  networks: {lan.conflist: text}
  image: {pullPolicy: Always}
  resources: {requests: {cpu: 0.1}, limits: {cpu: 100m, memory: null}}
  podLabels: {team: nodes}
  podAnnotations: {owner: nodes}
  updateStrategy: {rollingUpdate: {maxUnavailable: 2}}
"#;

/// Arguments of `--set`, each with a part of its error.
const REFUSED: &[(&str, &str)] = &[
    (
        "image.pullPolicy=always",
        r#"image.pullPolicy is "always": expected Always, IfNotPresent or Never"#,
    ),
    (
        "agent.image.pullPolicy=false",
        "agent.image.pullPolicy is false: expected Always",
    ),
    (
        "image.repository=holdfast:next",
        r#"image.repository is "holdfast:next": expected a name without a tag"#,
    ),
    ("image.tag=7", "image.tag is 7: expected a string"),
    ("image.tag=0.5.0", "but this chart needs a build"),
    (
        r"podLabels.app\.kubernetes\.io/name=holdfast",
        "selectors depend on that label",
    ),
    (
        r"agent.podLabels.app\.kubernetes\.io/name=x",
        r#"agent.podLabels.app.kubernetes.io/name is "x", but selectors"#,
    ),
    (
        r"podLabels.statefulset\.kubernetes\.io/pod-name=x",
        "selectors depend on that label",
    ),
    ("podLabels.job-name=x", "Kubernetes sets that label"),
    (
        "agent.podLabels.controller-revision-hash=x",
        "Kubernetes sets that label",
    ),
    (
        "podLabels.version=1",
        "podLabels.version is 1: expected a string",
    ),
    (
        "podLabels.team=a b",
        r#"podLabels.team is "a b": expected up to 63 letters"#,
    ),
    (
        "podLabels.Example/team=a",
        r#"podLabels has the key "Example/team": expected NAME"#,
    ),
    (
        "podAnnotations.example.com/a=b",
        "write each dot of a key as",
    ),
    (
        "agent.podAnnotations.scrape=true",
        "agent.podAnnotations.scrape is true: expected a string",
    ),
    (
        "agent.podAnnotations.checksum/networks=x",
        "the chart sets that annotation",
    ),
    (
        "resources.limits.memory=1GB",
        r#"resources.limits.memory is "1GB": expected a quantity"#,
    ),
    (
        "jobs.resources.requests.cpu=-1",
        "jobs.resources.requests.cpu is -1: expected a quantity",
    ),
    (
        "agent.resources.limits.mem=1Gi",
        r#"agent.resources.limits.mem is "1Gi", but there is no such resource"#,
    ),
    (
        "agent.resources.requests.memory=1Gi,agent.resources.limits.memory=1G",
        "agent.resources.limits.memory is 1G: expected at least the request, which is 1Gi",
    ),
    ("agent.resources.limit.cpu=1", "limit"),
    (
        "agent.updateStrategy.type=Recreate",
        r#"type is "Recreate": expected RollingUpdate or OnDelete"#,
    ),
    (
        "agent.updateStrategy.rollingUpdate.maxSurge=1",
        "maxSurge is 1: expected 0",
    ),
    (
        "agent.updateStrategy.rollingUpdate.maxSurge=10%",
        r#"maxSurge is "10%": expected 0"#,
    ),
    (
        "agent.updateStrategy.rollingUpdate.maxUnavailable=0",
        "maxUnavailable is 0: expected",
    ),
    (
        "agent.updateStrategy.rollingUpdate.maxUnavailable=0%",
        r#"maxUnavailable is "0%": expected"#,
    ),
    (
        "agent.updateStrategy.rollingUpdate.maxUnavailable=101%",
        r#"maxUnavailable is "101%": expected"#,
    ),
    (
        "agent.updateStrategy.rollingUpdate.maxUnavailable=2147483648",
        "maxUnavailable is 2147483648: expected",
    ),
    ("agent.pod.containers[0].name=agent", "use agent.resources"),
    (
        "pod.initContainers[0].name=init-volume",
        "expected a complete container with an image",
    ),
    (
        "agent.pod.containers[0].name=proxy,agent.pod.containers[0].image=proxy",
        r#"expected the container "agent" too"#,
    ),
    (
        "pod.volumes[0].name=ca",
        r#"mounts the volume "certificates", which the StatefulSet would lack. Add volumes with extraVolumes"#,
    ),
    (
        "agent.pod.volumes[0].name=ca",
        "which the DaemonSet would lack. agent.pod.volumes replaces",
    ),
    ("extraVolumes[0].name=data", r#"two volumes named "data""#),
    ("extraVolumes[0].name=roles", r#"two volumes named "roles""#),
    (
        "extraVolumeMounts[0].name=ca,extraVolumeMounts[0].mountPath=/ca",
        r#"mounts the volume "ca", which the StatefulSet would lack"#,
    ),
    (
        "extraVolumes[0].name=ca,extraVolumeMounts[0].name=ca,extraVolumeMounts[0].mountPath=/var/lib/holdfast/",
        r#"would hide the volume "data""#,
    ),
];

fn template(helm: &str, args: &[&str]) -> Ran {
    run(Command::new(tool(helm))
        .current_dir(ROOT)
        .args(["template", "holdfast", "deploy/chart"])
        .args(["--namespace=holdfast", "--kube-version=1.31.0"])
        .args(args))
}

#[track_caller]
fn shell(control_plane: &ControlPlane, helm: &str, script: &str) -> Ran {
    let function = format!(
        "helm() {{ '{}' --namespace holdfast \"$@\"; }}",
        tool(helm).display()
    );
    control_plane.shell(Path::new(ROOT), &format!("{function}\n{script}"))
}

/// Renders the chart against the cluster, and checks that the API server accepts the result.
#[track_caller]
fn render_and_validate(control_plane: &ControlPlane, helm: &str, values: &str) -> Vec<Value> {
    let script = format!(
        "manifest=$(helm template holdfast deploy/chart --kube-version=1.31.0 --dry-run=server -f - <<< '{values}')
         kubectl apply --server-side --dry-run=server --validate=strict -f - <<< \"$manifest\" >&2
         echo \"$manifest\""
    );
    parse(&shell(control_plane, helm, &script).expect(0).out)
}

fn parse(manifest: &str) -> Vec<Value> {
    serde_saphyr::from_multiple(manifest).expect("is YAML")
}

fn pod_template(object: &Value) -> Option<&Value> {
    object
        .pointer("/spec/template")
        .or_else(|| object.pointer("/spec/jobTemplate/spec/template"))
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    ["containers", "initContainers"]
        .into_iter()
        .filter_map(move |list| pod["spec"][list].as_array())
        .flatten()
}

/// Checks a Pod template that was rendered with [`CUSTOMISED`].
fn assert_customised(pod: &Value) {
    let labels = &pod["metadata"]["labels"];
    let annotations = &pod["metadata"]["annotations"];
    let name = labels["app.kubernetes.io/name"].as_str().expect("a name");

    if name == "holdfast-agent" {
        assert_eq!(
            *labels,
            json!({"app.kubernetes.io/name": name, "team": "nodes"})
        );
        assert_eq!(annotations["owner"], "nodes");
        assert!(annotations["checksum/networks"].is_string(), "{pod}");
    } else {
        assert_eq!(
            *labels,
            json!({"app.kubernetes.io/name": name, "team": "network", "version": "1.10"})
        );
        assert_eq!(*annotations, json!({"Example.com/scrape": "true"}));
    }

    let (pull_policy, resources) = match name {
        "holdfast-agent" => (
            "Always",
            json!({"requests": {"cpu": 0.1}, "limits": {"cpu": "100m"}}),
        ),
        "holdfast" => (
            "Never",
            json!({"limits": {"cpu": "50m", "memory": "128Mi"}}),
        ),
        _ => ("Never", json!({"limits": {"cpu": "5m", "memory": "16Mi"}})),
    };
    for container in containers(pod) {
        assert_eq!(container["imagePullPolicy"], pull_policy, "{name}");
        assert_eq!(container["resources"], resources, "{name}");
    }
}

#[test]
fn every_pod_and_container_takes_its_values() {
    let control_plane = new_control_plane();
    // The chart renders its hook only for an outdated CRD.
    let patch = r#"[{"op":"remove","path":"/spec/versions/0/additionalPrinterColumns/0"}]"#;
    control_plane
        .kubectl(&[
            "patch",
            "crd/egresses.crd.antrea.io",
            "--type=json",
            "-p",
            patch,
        ])
        .expect(0);
    control_plane
        .kubectl(&["create", "namespace", "holdfast"])
        .expect(0);

    for helm in HELMS {
        let objects = render_and_validate(&control_plane, helm, CUSTOMISED);
        let pods: Vec<&Value> = objects.iter().filter_map(pod_template).collect();

        let mut names: Vec<&str> = pods
            .iter()
            .copied()
            .flat_map(containers)
            .filter_map(|container| container["name"].as_str())
            .collect();
        names.sort_unstable();
        assert_eq!(
            names,
            ["agent", "certs", "certs", "crds", "holdfast", "init-volume"],
            "{helm}"
        );

        for pod in pods {
            assert_customised(pod);
        }
    }
}

#[test]
fn the_api_server_accepts_each_update_strategy() {
    let control_plane = new_control_plane();
    control_plane
        .kubectl(&["create", "namespace", "holdfast"])
        .expect(0);
    let rolling =
        |count: Value| json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": count}});

    for (strategy, expected) in [
        ("{rollingUpdate: {maxUnavailable: 2}}", rolling(json!(2))),
        (
            "{rollingUpdate: {maxUnavailable: 100%, maxSurge: 0}}",
            rolling(json!("100%")),
        ),
        (
            "{type: RollingUpdate, rollingUpdate: null}",
            json!({"type": "RollingUpdate"}),
        ),
        (
            "{type: OnDelete, rollingUpdate: {maxUnavailable: 2}}",
            json!({"type": "OnDelete"}),
        ),
    ] {
        let values = format!("agent: {{enabled: true, updateStrategy: {strategy}}}");
        for helm in HELMS {
            let objects = render_and_validate(&control_plane, helm, &values);
            let agents = objects.iter().find(|object| object["kind"] == "DaemonSet");
            let rendered = &agents.expect("a DaemonSet")["spec"]["updateStrategy"];
            assert_eq!(*rendered, expected, "{helm} {strategy}");
        }
    }
}

#[test]
fn the_documented_ca_and_archive_are_mounted_beside_the_replicas_own_volumes() {
    let control_plane = new_control_plane();
    control_plane
        .kubectl(&["create", "namespace", "holdfast"])
        .expect(0);
    let page = include_str!("../../../../docs/operations/backup-and-restore.md");
    let examples: Vec<&str> = page
        .split("```")
        .filter_map(|block| block.strip_prefix("yaml\n"))
        .filter(|values| values.contains("extraVolumes"))
        .collect();
    assert_eq!(examples.len(), 2);
    let names = |list: &Value| -> Vec<Value> {
        let items = list.as_array().expect("a list");
        items.iter().map(|item| item["name"].clone()).collect()
    };

    for (values, name) in examples.into_iter().zip(["s3-ca", "archive"]) {
        for helm in HELMS {
            let objects = render_and_validate(&control_plane, helm, values);
            let set = objects
                .iter()
                .find(|object| object["kind"] == "StatefulSet");
            let pod = &set.expect("a StatefulSet")["spec"]["template"]["spec"];

            assert_eq!(names(&pod["volumes"]), ["certificates", "roles", name]);
            assert_eq!(
                names(&pod["containers"][0]["volumeMounts"]),
                ["data", "certificates", "roles", name]
            );
        }
    }
}

#[test]
fn pod_volumes_that_include_the_charts_own_are_accepted() {
    let volumes = r#"--set-json=pod.volumes=[
        {"name": "certificates", "secret": {"secretName": "mine"}},
        {"name": "roles", "configMap": {"name": "holdfast-roles"}}]"#;
    for helm in HELMS {
        let manifest = template(helm, &[volumes]).expect(0).out;
        assert!(manifest.contains("secretName: mine"), "{helm}");
    }
}

#[test]
fn a_bad_value_is_refused_with_its_name_and_what_is_allowed() {
    for helm in HELMS {
        for &(values, reason) in REFUSED {
            let error = template(helm, &[AGENTS, "--set", values]).expect(1).err;
            assert!(error.contains(reason), "{helm} {values}: {error}");
        }
    }
}

#[test]
fn null_and_empty_values_change_nothing() {
    for helm in HELMS {
        let default = template(helm, &[AGENTS]).expect(0).out;
        for values in [
            "podLabels=null,podAnnotations=null,resources=null,jobs=null,image.pullPolicy=null",
            "agent.podLabels=null,agent.podAnnotations=null,agent.resources=null,agent.image=null,agent.updateStrategy=null",
            "podLabels.team=null,agent.podAnnotations.owner=null,agent.updateStrategy.rollingUpdate.maxUnavailable=null",
            "extraVolumes=null,extraVolumeMounts=null",
            "image.repository=,image.tag=,image.pullPolicy=",
        ] {
            let manifest = template(helm, &[AGENTS, "--set", values]).expect(0).out;
            assert_eq!(manifest, default, "{helm} {values}");
        }
    }
}

#[test]
fn the_image_may_be_a_map_whose_pull_policy_the_agents_inherit() {
    let values = "--set=image.repository=registry.example:5000/holdfast,image.tag=next,image.pullPolicy=Always";
    for helm in HELMS {
        let objects = parse(&template(helm, &[AGENTS, values]).expect(0).out);
        let pods: Vec<&Value> = objects.iter().filter_map(pod_template).collect();
        assert_eq!(pods.len(), 4);

        for container in pods.into_iter().flat_map(containers) {
            assert_eq!(container["image"], "registry.example:5000/holdfast:next");
            assert_eq!(container["imagePullPolicy"], "Always");
        }
    }
}

#[test]
fn an_upgrade_with_reused_values_keeps_the_pods_and_their_image() {
    const UPGRADE: &str = "helm upgrade holdfast deploy/chart --reuse-values";
    const VALUES: &str = "--set agent.enabled=true,image=holdfast:next";

    for helm in HELMS {
        let control_plane = new_control_plane();
        let succeed = |script: &str| shell(&control_plane, helm, script).expect(0).out;
        succeed(&format!(
            "helm install holdfast {RELEASED} --create-namespace {VALUES}; {UPGRADE}"
        ));

        // The pull policy turns `image` into a map, which replaces the user's string.
        let script = format!("{UPGRADE} --set image.pullPolicy=Never");
        let error = shell(&control_plane, helm, &script).expect(1).err;
        assert!(error.contains("the replicas run holdfast:next"), "{error}");

        let before = succeed(TEMPLATES);
        succeed(&format!(
            "{UPGRADE} --set image.repository=holdfast,image.tag=next"
        ));
        succeed(&format!(
            "{UPGRADE} --set agent.updateStrategy.rollingUpdate.maxUnavailable=10%"
        ));
        let notes = succeed(&format!(
            "{UPGRADE} --set agent.updateStrategy.type=OnDelete"
        ));
        assert!(notes.contains("only when you delete its Pod"), "{notes}");
        assert!(notes.contains("--wait=legacy"), "{notes}");
        assert_eq!(succeed(TEMPLATES), before, "{helm}");

        let notes = succeed(&format!(
            "{UPGRADE} --set agent.resources.limits.memory=128Mi,resources.limit.cpu=1 --dry-run=server"
        ));
        assert!(
            notes.contains("Set agent.resources.requests.cpu"),
            "{notes}"
        );
        assert!(notes.contains("resources.limit has no effect"), "{notes}");
    }
}
