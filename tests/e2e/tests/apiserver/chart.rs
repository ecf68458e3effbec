//! What three versions of Helm do with `deploy/chart` to CRDs, volumes and the quorum.
//!
//! The kubelet tier has running Pods, and `--wait`.

use std::path::Path;

use holdfast_e2e::control_plane::{ControlPlane, new_control_plane};
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::manual::Page;
use holdfast_e2e::tools::{HELMS, last_release, tool};
use holdfast_test_support::{ROOT, Ran};

/// `helm package deploy/chart` at release 0.1.0.
const RELEASED: &str = "tests/e2e/tests/apiserver/chart-9f02e8c.tgz";
const INSTALL: &str = "helm install holdfast deploy/chart --create-namespace";
const UPGRADE: &str = "helm upgrade holdfast deploy/chart --reuse-values";
const POOLS: &str = "crd/ippools.crd.antrea.io";
const CRDS: &str =
    "kubectl get crds --output=jsonpath='{range .items[*]}{.metadata.resourceVersion} {end}'";
/// Prints the size and the StorageClass of the claim template.
const CLAIM: &str = "kubectl -n holdfast get statefulset/holdfast \
    --output=jsonpath={..volumeClaimTemplates[0]..storage}/{..storageClassName}";
/// Does the work of the Job controller and the kubelet for the hook, with its arguments and its
/// ServiceAccount.
const RUN_HOOK: &str = r#"
    job() { kubectl -n holdfast "$1" job/holdfast-crds "${@:2}"; }
    job wait --for=create --timeout=1m
    token=$(kubectl -n holdfast create token "$(job get -o jsonpath={..serviceAccountName})")
    cp "$KUBECONFIG" "$KUBECONFIG.hook"
    kubectl --kubeconfig "$KUBECONFIG.hook" config set-credentials admin --token "$token"
    KUBECONFIG=$KUBECONFIG.hook holdfast $(job get -o 'jsonpath={..args[*]}')
    now=$(date -u +%FT%TZ)
    job patch --subresource=status --type=merge -p "status: {startTime: '$now', completionTime: '$now', succeeded: 1,
        conditions: [{type: SuccessCriteriaMet, status: 'True'}, {type: Complete, status: 'True'}]}""#;

/// A cluster that no other test uses, and one version of Helm.
struct Operator<'a> {
    control_plane: &'a ControlPlane,
    helm: &'a str,
}

impl Operator<'_> {
    #[track_caller]
    fn shell(&self, script: &str) -> Ran {
        let helm = format!(
            "helm() {{ '{}' --namespace holdfast \"$@\"; }}",
            tool(self.helm).display()
        );
        self.control_plane
            .shell(Path::new(ROOT), &format!("{helm}\n{script}"))
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        self.shell(script).expect(0).out
    }

    #[track_caller]
    fn refuses(&self, script: &str, why: &str) {
        let error = self.shell(script).expect(1).err;
        assert!(error.contains(why), "{}: {error}", self.helm);
    }

    /// The Node of each replica's volume.
    fn nodes(&self) -> String {
        self.run("kubectl get pv --output=jsonpath='{.items[*].spec.nodeAffinity..values[0]}'")
    }

    /// No controller removes the finalizer of a volume here.
    fn delete_volume(&self, ordinal: usize) {
        let volume = format!("pv/holdfast-data-holdfast-{ordinal}");
        self.run(&format!(
            r#"kubectl patch {volume} -p '{{"metadata":{{"finalizers":null}}}}'; kubectl delete {volume}"#
        ));
    }

    /// What an upgrade with these values would print.
    #[track_caller]
    fn preview_notes(&self, values: &str) -> String {
        let printed = self.run(&format!("{UPGRADE} --dry-run=server --set '{values}'"));
        printed.rsplit_once("NOTES:").expect("notes").1.to_owned()
    }

    /// Does the work of the kubelet for these replicas.
    fn set_ready(&self, ordinals: &[usize], is_ready: bool) {
        let status = if is_ready { "True" } else { "False" };
        for ordinal in ordinals {
            self.run(&format!(
                "kubectl -n holdfast wait pod/holdfast-{ordinal} --for=create
                 kubectl -n holdfast patch pod/holdfast-{ordinal} --subresource=status --type=merge \
                     -p 'status: {{phase: Running, conditions: [{{type: Ready, status: \"{status}\"}}]}}'"
            ));
        }
    }

    /// Waits until the StatefulSet controller has recreated a replica with this image.
    fn wait_for_image(&self, ordinal: usize, image: &str) {
        let read = format!(
            "kubectl -n holdfast get pod/holdfast-{ordinal} -o jsonpath={{..image}} | grep {image}"
        );
        self.run(&format!(
            "for _ in $(seq 300); do {read} && exit; sleep 0.2; done; exit 1"
        ));
    }

    /// Does the work of the volume controller for a PV whose PVC was deleted.
    fn release(&self, suffix: &str) {
        let patch = format!("kubectl patch pv/holdfast-data-holdfast-{suffix} --type=merge");
        self.run(&format!(
            "{patch} -p 'spec: {{claimRef: {{uid: deleted}}}}'
             {patch} --subresource=status -p 'status: {{phase: Released}}'"
        ));
    }

    /// Leaves what deleting the Namespace leaves of a release. No controller removes the finalizer
    /// of a PVC here.
    fn delete_namespace(&self) {
        self.run(
            "kubectl -n holdfast delete statefulset/holdfast --cascade=foreground
             for claim in $(kubectl -n holdfast get pvc -o name); do
                 kubectl -n holdfast patch $claim --type=merge -p 'metadata: {finalizers: null}'
             done
             kubectl delete namespace holdfast",
        );
    }

    fn add_nodes(&self, names: &str) {
        self.run(&format!(
            "for name in {names}; do
                 kubectl create -f - <<< \"{{apiVersion: v1, kind: Node, metadata: {{name: $name}}}}\"
                 kubectl label node $name kubernetes.io/hostname=$name
                 kubectl taint node $name node.kubernetes.io/not-ready-
             done"
        ));
    }
}

#[test]
fn every_helm_keeps_crds_pools_and_volumes() {
    let control_plane = new_control_plane();
    // `a` is tainted and `b` cordoned. `c` and `d` are in one zone.
    for (name, zone, spec) in [
        (
            "a",
            1,
            "taints: [{key: node-role.kubernetes.io/control-plane, effect: NoSchedule}]",
        ),
        ("b", 1, "unschedulable: true"),
        ("c", 1, ""),
        ("d", 1, ""),
        ("e", 2, ""),
        ("f", 3, ""),
    ] {
        let labels =
            format!("{{kubernetes.io/hostname: {name}, topology.kubernetes.io/zone: z{zone}}}");
        let node = format!(
            "apiVersion: v1\nkind: Node\nmetadata: {{name: {name}, labels: {labels}}}\nspec: {{{spec}}}"
        );
        let script = format!(
            "kubectl create -f - <<< '{node}'; kubectl taint node {name} node.kubernetes.io/not-ready-"
        );
        control_plane.shell(Path::new(ROOT), &script).expect(0);
    }
    for helm in HELMS {
        let operator = Operator {
            control_plane: &control_plane,
            helm,
        };
        control_plane.apply_crds().expect(0);
        an_upgrade_from_the_first_release_upgrades_only_our_outdated_crds(&operator);
        operator.run(
            "kubectl delete -k deploy/crds; holdfast preflight --kubernetes --helm --local-storage",
        );
        volumes_stay_on_their_nodes(&operator);
        uninstalling_keeps_pools_and_volumes(&operator);
        a_replaced_crd_is_neither_overwritten_nor_deleted(&operator);
        operator.run("kubectl delete -k deploy/crds");
        (0..3).for_each(|ordinal| operator.delete_volume(ordinal));
    }
    the_template_applies_and_again_with_another_image(&Operator {
        control_plane: &control_plane,
        helm: HELMS[2],
    });
}

/// kind returns while its workers still have the taint `not-ready`.
#[test]
fn nodes_that_are_not_ready_get_volumes_as_a_last_resort() {
    let control_plane = new_control_plane();
    let operator = Operator {
        control_plane: &control_plane,
        helm: HELMS[2],
    };
    operator.add_nodes("a b c d e");
    operator.run(
        "kubectl taint node a b c d node.kubernetes.io/not-ready:NoSchedule
         kubectl taint node b node.kubernetes.io/not-ready:NoExecute
         kubectl taint node a node-role.kubernetes.io/control-plane:NoSchedule",
    );

    let install = format!("{INSTALL} --set storage.local.enabled=true");
    operator.refuses(
        &format!("{install},replicas=5"),
        "these are schedulable: [b c d e]",
    );
    operator.run(&install);
    assert_eq!(operator.nodes(), "e b c");
}

fn an_upgrade_from_the_first_release_upgrades_only_our_outdated_crds(operator: &Operator) {
    operator.run("kubectl wait --for=condition=Established crds --all");
    let before = operator.run(CRDS);
    operator.run(&format!(
        "helm install holdfast {RELEASED} --create-namespace --set storage=2Gi,agent.enabled=true"
    ));
    operator.refuses(UPGRADE, "image is holdfast:0.1.0, but this chart needs");
    operator.refuses(
        &format!("{UPGRADE} --set image=holdfast:{}", last_release::TAG),
        "but this chart needs",
    );
    let upgrade = format!("{UPGRADE} --set image=holdfast:next");
    operator.refuses(
        &upgrade,
        "the StatefulSet holdfast runs holdfast:0.1.0, but a rolling upgrade needs 0.7.0: upgrade \
         through 0.7.0, or stop all replicas and agents and start this release on the same data",
    );

    // The manual's commands, one at a time.
    let page = include_str!("../../../../docs/operations/upgrade.md");
    let block = page
        .split_once("## From an older release")
        .expect("a section")
        .1;
    let commands = block.lines().filter(|line| line.starts_with("kubectl "));
    let [stop_agents, stop_replicas, wait, start_agents] = commands.collect::<Vec<_>>()[..] else {
        panic!("the section has other commands");
    };
    // No controller counts the agents here.
    let count_agents = |count: u8| {
        operator.run(&format!(
            "kubectl -n holdfast patch daemonset/holdfast-agent --subresource=status --type=merge \
                 -p 'status: {{currentNumberScheduled: {count}}}'"
        ))
    };
    count_agents(3);
    operator.run(&format!(
        "{stop_replicas}\n{wait}
         kubectl -n holdfast wait statefulset/holdfast --for=jsonpath={{.status.replicas}}=0"
    ));
    operator.refuses(&upgrade, "the DaemonSet holdfast-agent runs holdfast:0.1.0");

    operator.run(stop_agents);
    count_agents(0);
    let force = if operator.helm == HELMS[1] {
        "--force-conflicts"
    } else {
        ""
    };
    operator.run(&format!("{upgrade} {force}\n{start_agents}"));
    let fields = "{..containers[0].image} {..volumeClaimTemplates[0]..storage} {.spec.replicas}";
    let set = format!("kubectl -n holdfast get statefulset/holdfast --output=jsonpath='{fields}'");
    assert_eq!(operator.run(&set), "holdfast:next 2Gi 3");
    assert_eq!(operator.run(CRDS), before);

    // Both CRDs lose a column, and that of IPPools becomes Antrea's.
    let crds = format!("crd/egresses.crd.antrea.io {POOLS}");
    let patch = r#"[{"op":"remove","path":"/spec/versions/0/additionalPrinterColumns/0"}]"#;
    operator.run(&format!(
        "kubectl patch {crds} --type=json -p '{patch}'; kubectl label {POOLS} holdfast.dev/crds-"
    ));
    let printed = operator.run(&format!("{UPGRADE} --timeout 2m & {RUN_HOOK}; wait $!"));
    assert!(
        printed.contains("egresses.crd.antrea.io: upgraded"),
        "{printed}"
    );
    assert!(
        printed.contains("ippools.crd.antrea.io: skipped: it is Antrea's"),
        "{printed}"
    );
    operator.refuses("kubectl get clusterrolebinding/holdfast-crds", "not found");
    // This would time out with another hook.
    let before = operator.run(CRDS);
    operator.run(&format!("{UPGRADE} --timeout 20s; helm uninstall holdfast"));
    assert_eq!(operator.run(CRDS), before);
}

fn volumes_stay_on_their_nodes(operator: &Operator) {
    let install = format!("{INSTALL} --set storage.local.enabled=true");
    operator.refuses(
        &format!("{install},replicas=5"),
        "these are schedulable: [c d e f]",
    );
    operator.refuses(
        &format!("{install},pod.nodeSelector.disk=none"),
        "set replicas=1",
    );
    // This is the type of the volumes of 0.2.0.
    let notes = operator.run(&format!("{install},storage.local.volumeType=local"));
    assert!(notes.contains("holdfast status --kubernetes"), "{notes}");
    assert_eq!(operator.nodes(), "c e f");
    operator.refuses(
        &format!("{UPGRADE} --set 'storage.local.nodes={{c,d,f}}'"),
        "storage.local.nodes[1] is d",
    );
    // A cordon moves no volume. One that is deleted comes back on a schedulable Node.
    operator.run("kubectl cordon c e");
    operator.delete_volume(1);
    operator.run(&format!(
        "{UPGRADE} --set storage.local.volumeType=hostPath; kubectl uncordon c e"
    ));
    let host_paths = operator
        .run("kubectl get pv --output=jsonpath='{.items[?(@.spec.hostPath)].metadata.name}'");
    assert_eq!(
        host_paths, "holdfast-data-holdfast-1",
        "the others keep their type"
    );
    assert_eq!(operator.nodes(), "c d f");
}

fn uninstalling_keeps_pools_and_volumes(operator: &Operator) {
    operator.run("kubectl wait --for=condition=Established crds --all");
    operator.run("kubectl apply -f deploy/agent/example/egress.yaml; helm uninstall holdfast");
    operator.run("kubectl get externalippool/lan egress/db");
    operator.run(&format!("{INSTALL} --set storage.local.enabled=true"));
    assert_eq!(operator.nodes(), "c d f");
    assert!(
        operator
            .run("helm get manifest holdfast")
            .contains("name: ippools.crd.antrea.io"),
        "upgrades change it"
    );
}

/// The CRD loses what Holdfast and Helm have put on it, as when Antrea's takes its place.
fn a_replaced_crd_is_neither_overwritten_nor_deleted(operator: &Operator) {
    let patch = r#"{"metadata":{"labels":null,"annotations":null}}"#;
    operator.run(&format!("kubectl patch {POOLS} --type=merge -p '{patch}'"));
    operator.refuses(UPGRADE, "would delete the CRD ippools.crd.antrea.io");
    operator.run(&format!(
        "kubectl annotate {POOLS} helm.sh/resource-policy=keep"
    ));
    let read = format!("kubectl get {POOLS} --output=json");
    let before = operator.run(&read);
    let notes = operator.run(UPGRADE);
    assert!(notes.contains("Antrea's CRDs are installed"), "{notes}");
    operator.run(&format!(
        "helm uninstall holdfast; {INSTALL} --set mode=antrea; helm uninstall holdfast"
    ));
    assert_eq!(operator.run(&read), before);
}

fn the_template_applies_and_again_with_another_image(operator: &Operator) {
    let values = "--set 'storage.local.enabled=true,storage.local.nodes={f,e,d}'";
    let apply = |image: &str| {
        let template = format!(
            "helm template holdfast deploy/chart --kube-version 1.31.0 {values} --set image={image}"
        );
        format!("{template} | kubectl apply --server-side --field-manager=holdfast -f -")
    };
    // kubectl's default field manager would silently take over what a client-side apply has
    // created.
    operator.run("sed 's/description: Source IP/description: Antrea IP/' deploy/crds/crd.antrea.io.yaml | kubectl apply -f -");
    operator.refuses(&apply("holdfast:1"), "conflict");
    assert!(
        operator
            .run("kubectl get crd/egresses.crd.antrea.io --output=jsonpath={.spec}")
            .contains("Antrea IP")
    );
    operator.run("kubectl delete -f deploy/crds/crd.antrea.io.yaml");
    for image in ["holdfast:1", "holdfast:2"] {
        operator.run(&apply(image));
    }
    assert_eq!(operator.nodes(), "f e d");
    operator.run(&format!("kubectl get {POOLS}"));
}

#[test]
fn a_reinstall_gives_released_volumes_successors() {
    let control_plane = new_control_plane();
    for helm in HELMS {
        let operator = Operator {
            control_plane: &control_plane,
            helm,
        };
        let install =
            format!("{INSTALL} --set 'storage.local.enabled=true,storage.local.nodes={{a,b,c}}'");
        operator.add_nodes("a b c d e f g");
        operator.run(&format!("{install} --set storage.size=2Gi"));

        // The phase of the last volume lags behind.
        operator.delete_namespace();
        operator.release("0");
        operator.release("1");
        operator.run("kubectl patch pv/holdfast-data-holdfast-2 --type=merge -p 'spec: {claimRef: {uid: deleted}}'");
        let old = "kubectl get pv holdfast-data-holdfast-{0,1,2} --output=jsonpath={..spec}";
        let before = operator.run(old);
        operator.run(&install);
        assert_eq!(operator.nodes(), "a a b b c c");
        assert_eq!(operator.run(old), before);
        assert_eq!(operator.run(CLAIM), "2Gi/", "a larger PVC would not bind");

        the_release_survives_the_move_of_every_replica(&operator);

        operator.delete_namespace();
        for suffix in ["0-2", "1-2", "2-2"] {
            operator.release(suffix);
        }
        operator.run(&format!("kubectl delete node e; {install}"));
        assert_eq!(operator.nodes(), "a a d d b b e g c c f f");

        operator.run(
            "helm uninstall holdfast; kubectl delete nodes --all
             kubectl patch $(kubectl get pv -o name) --type=merge -p 'metadata: {finalizers: null}'
             kubectl delete pv --all",
        );
    }
}

fn the_release_survives_the_move_of_every_replica(operator: &Operator) {
    for (ordinal, node) in ["d", "e", "f"].into_iter().enumerate() {
        operator.release(&format!("{ordinal}-1"));
        let term = format!(
            "{{matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [{node}]}}]}}"
        );
        operator.run(&format!(
            "kubectl create -f - <<< '{{apiVersion: v1, kind: PersistentVolume,
                 metadata: {{name: holdfast-data-holdfast-{ordinal}-2, labels: {{app.kubernetes.io/name: holdfast}}}},
                 spec: {{accessModes: [ReadWriteOnce], capacity: {{storage: 2Gi}}, hostPath: {{path: /var/lib/holdfast}},
                     claimRef: {{namespace: holdfast, name: data-holdfast-{ordinal}}},
                     nodeAffinity: {{required: {{nodeSelectorTerms: [{term}]}}}}}}}}'"
        ));
    }

    operator.run(&format!(
        "kubectl delete nodes a b c; {UPGRADE} --set image=holdfast:next; helm rollback holdfast"
    ));
    assert_eq!(operator.nodes(), "a a d b b e c c f");
    let manifest = operator.run("helm get manifest holdfast");
    assert_eq!(
        manifest.matches("name: holdfast-data-holdfast-").count(),
        6,
        "three are the controller's"
    );
}

#[test]
fn an_upgrade_does_not_restart_a_replica_that_the_quorum_needs() {
    let control_plane = new_control_plane();
    let operator = Operator {
        control_plane: &control_plane,
        helm: HELMS[1],
    };
    operator.run(INSTALL);
    operator.preview_notes("image=without:quorum");
    operator.set_ready(&[0, 1], true);
    operator.preview_notes("image=highest:unready");

    operator.set_ready(&[2], true);
    operator.set_ready(&[0], false);
    for helm in HELMS {
        let operator = Operator {
            control_plane: &control_plane,
            helm,
        };
        for change in [
            "image=holdfast:next",
            "options.HOLDFAST_NODE_GRACE=30s",
            "agent.enabled=true,agent.ipam=false",
        ] {
            let why = "restarts holdfast-2 while other replicas are not ready: holdfast-0";
            operator.refuses(&format!("{UPGRADE} --set {change}"), why);
        }
        operator.preview_notes("jobs.resources.requests.cpu=20m");
        let notes = operator.preview_notes("image=holdfast:next,allowQuorumLoss=true");
        assert!(
            notes.contains("WARNING: allowQuorumLoss is set"),
            "{helm}: {notes}"
        );
    }

    // The rollout stops at the second replica.
    operator.set_ready(&[0], true);
    operator.run(&format!("{UPGRADE} --set image=holdfast:broken"));
    operator.wait_for_image(2, "holdfast:broken");
    operator.set_ready(&[2], true);
    operator.wait_for_image(1, "holdfast:broken");
    let notes = operator.preview_notes("image=holdfast:fixed");
    assert!(notes.contains("delete pod holdfast-1"), "{notes}");
}

#[test]
fn replicas_can_be_lowered_only_after_their_members_are_removed() {
    let control_plane = new_control_plane();
    let operator = Operator {
        control_plane: &control_plane,
        helm: HELMS[0],
    };
    operator.run(&format!("{INSTALL} --set replicas=5"));
    operator.set_ready(&[0, 1, 2, 3, 4], true);
    operator.refuses(
        &format!("{UPGRADE} --set replicas=3"),
        "stops Raft members: holdfast-4, holdfast-3.",
    );

    // Five replicas can spare one during a rollout, but not two.
    operator.set_ready(&[0], false);
    operator.preview_notes("image=holdfast:next");
    operator.set_ready(&[1], false);
    operator.refuses(
        &format!("{UPGRADE} --set image=holdfast:next"),
        "not ready: holdfast-0, holdfast-1.",
    );
    operator.set_ready(&[0, 1], true);

    // A removed member exits.
    operator.set_ready(&[3, 4], false);
    operator.preview_notes("replicas=3");
    operator.set_ready(&[2], false);
    operator.refuses(
        &format!("{UPGRADE} --set replicas=1"),
        "stops Raft members: holdfast-1.",
    );
    operator.set_ready(&[1], false);
    operator.run(&format!("{UPGRADE} --set replicas=1"));
}

#[test]
fn an_upgrade_keeps_the_claim_template() {
    let control_plane = new_control_plane();
    for helm in HELMS {
        let operator = Operator {
            control_plane: &control_plane,
            helm,
        };
        operator.run(&format!("{INSTALL} --set storageClass=slow"));
        assert!(
            !operator
                .preview_notes("storage.size=4096Mi")
                .contains("WARNING")
        );

        let notes = operator.run(&format!(
            "{UPGRADE} --set storage.size=8Gi,storageClass=fast"
        ));
        assert!(notes.contains("keeps \"slow\""), "{notes}");
        assert!(
            notes.contains("kubectl -n holdfast patch pvc data-holdfast-2"),
            "{notes}"
        );
        assert_eq!(operator.run(CLAIM), "4Gi/slow");

        let to_local = format!("{UPGRADE} --set storageClass=,storage.local.enabled=true");
        operator.refuses(&to_local, "cannot change the kind of storage");
        operator.run("helm uninstall holdfast");
    }
}

#[test]
fn a_variable_of_the_other_program_gets_a_warning() {
    let control_plane = new_control_plane();
    let operator = Operator {
        control_plane: &control_plane,
        helm: HELMS[0],
    };
    let values = [
        "options.HOLDFAST_EGRESS_EXCEPT=10.0.0.0/8",
        "options.HOLDFAST_POLICY=spread",
        "agent.options.HOLDFAST_POLICY=spread",
    ]
    .join(",");
    let notes = operator.run(&format!("{INSTALL} --set agent.enabled=true,{values}"));
    let warned = notes
        .lines()
        .filter_map(|line| Some(line.split_once(" has no effect there")?.0));
    assert_eq!(
        warned.collect::<Vec<_>>(),
        [
            "WARNING: agent.options.HOLDFAST_POLICY",
            "WARNING: options.HOLDFAST_EGRESS_EXCEPT"
        ]
    );
}

#[test]
fn networks_without_ipam_get_a_warning_and_the_replicas_stay_in_the_host_network() {
    let control_plane = new_control_plane();
    let operator = Operator {
        control_plane: &control_plane,
        helm: HELMS[0],
    };
    let values = "agent.enabled=true,agent.ipam=false,agent.networks.a\\.conflist=text";
    let notes = operator.run(&format!("{INSTALL} --set '{values}'"));
    assert!(
        notes.contains("WARNING: no agent installs agent.networks"),
        "{notes}"
    );

    let notes = operator.run(&format!("{UPGRADE} --set agent.ipam=true"));
    assert!(
        notes.contains("the replicas move to the host network"),
        "{notes}"
    );

    operator.run(&format!("{UPGRADE} --set agent.ipam=false"));
    assert_eq!(
        operator
            .run("kubectl -n holdfast get statefulset/holdfast -o jsonpath={..spec.hostNetwork}"),
        "true"
    );
}

/// The text of a page from the first `start` to the next `end`.
fn extract_between<'a>(page: &'a str, start: &str, end: &str) -> &'a str {
    page.split_once(start)
        .and_then(|(_, rest)| rest.split(end).next())
        .expect(start)
}

#[test]
fn the_manifest_of_the_readme_applies() {
    let readme = include_str!("../../../../README.md");
    let manifest = extract_between(readme, "```yaml\n", "```");

    let script = format!("kubectl apply -f - <<'EOF'\n{manifest}EOF");
    new_control_plane()
        .shell(Path::new(ROOT), &script)
        .expect(0);
}

#[test]
fn the_manifest_of_the_bridged_example_applies_after_its_pools() {
    let page = include_str!("../../../../docs/cni-ipam.md");
    let pools = extract_between(page, "[pools](", ")");
    let manifest = extract_between(page, "```yaml\n", "```");

    let script =
        format!("kubectl apply -f docs/{pools}; kubectl apply -f - <<'EOF'\n{manifest}EOF");
    new_control_plane()
        .shell(Path::new(ROOT), &script)
        .expect(0);
}

/// Whether a Pod of this owner, with these annotations and this spec, is given the readiness gate.
fn is_gated(operator: &Operator, owner: &str, annotations: &str, spec: &str) -> bool {
    let pod = format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: a, annotations: {{{annotations}}}, \
         ownerReferences: [{{apiVersion: apps/v1, kind: {owner}, name: a, uid: a, controller: true}}]}}, \
         spec: {{containers: [{{name: a, image: a}}], {spec}}}}}"
    );
    let gates = operator.run(&format!(
        "kubectl create --dry-run=server -o jsonpath={{..conditionType}} -f - <<< '---\n{pod}'"
    ));
    let count = gates.matches("holdfast.dev/floating-ip").count();
    assert!(count <= 1, "{gates}");
    count == 1
}

#[test]
fn an_annotation_is_enough_for_the_readiness_gate() {
    const POOL: &str = "holdfast.dev/floating-ip-pools: misspelt";
    const IDENTITY: &str = "holdfast.dev/identity: a, holdfast.dev/when-deleted: 1h";
    const LABELS: &str = "holdfast.dev/identity-labels: a, holdfast.dev/when-deleted: 1h";
    const FIXED: &str = "ipam.antrea.io/pod-ips: 10.0.0.1";
    let control_plane = new_control_plane();

    for helm in HELMS {
        let operator = Operator {
            control_plane: &control_plane,
            helm,
        };
        let change = |command: &str, expected: bool| {
            operator.run(command);
            let is_found = || is_gated(&operator, "StatefulSet", POOL, "");
            until(command, is_found, |found| *found == expected);
            let kinds = operator.run("helm get manifest holdfast 2>&1 || true");
            assert!(!kinds.contains("holdfast-networks"));
            kinds.contains("kind: DaemonSet")
        };
        assert!(!change(
            &format!("{INSTALL} --set crds.install=false"),
            false
        ));
        assert!(change(
            &format!("{UPGRADE} --set agent.egressGateway=true"),
            true
        ));

        let opted_in = format!(r#"{IDENTITY}, holdfast.dev/readiness-gate: "true""#);
        for (owner, annotations, spec, expected) in [
            ("StatefulSet", FIXED, "", true),
            (
                "StatefulSet",
                "",
                "readinessGates: [{conditionType: other}]",
                true,
            ),
            (
                "StatefulSet",
                "",
                "readinessGates: [{conditionType: holdfast.dev/floating-ip}]",
                true,
            ),
            ("StatefulSet", "", "hostNetwork: true", false),
            (
                "StatefulSet",
                r#"holdfast.dev/readiness-gate: "false""#,
                "",
                false,
            ),
            ("StrimziPodSet", LABELS, "", true),
            ("DaemonSet", "", "", true),
            ("DaemonSet", "holdfast.dev/when-deleted: 1h", "", false),
            ("ReplicaSet", "", "", true),
            ("ReplicaSet", "holdfast.dev/identity: a", "", true),
            ("ReplicaSet", IDENTITY, "", false),
            ("ReplicaSet", LABELS, "", false),
            ("ReplicaSet", FIXED, "", false),
            ("ReplicaSet", &opted_in, "", true),
        ] {
            let found = is_gated(&operator, owner, &format!("{POOL}, {annotations}"), spec);
            assert_eq!(found, expected, "{helm}: {owner} {annotations} {spec}");
        }
        for annotations in ["", r#"holdfast.dev/floating-ip-pools: " ,""#] {
            assert!(!is_gated(&operator, "StatefulSet", annotations, ""));
        }

        assert!(change(
            &format!("{UPGRADE} --set agent.readinessGate.enabled=false"),
            false
        ));
        assert!(change("helm rollback holdfast 2", true));
        assert!(!change(
            &format!("{UPGRADE} --set agent.egressGateway=false"),
            false
        ));
        assert!(change("helm rollback holdfast 2", true));
        assert!(!change("helm rollback holdfast 1", false));
        assert!(change("helm rollback holdfast 2", true));
        assert!(!change("helm uninstall holdfast", false));
    }
}

#[test]
fn an_upgrade_of_another_chart_keeps_the_gate_that_the_manual_patches_in() {
    let page = Page::read("docs/floating-ips.md").section("Make readiness depend on it");
    let control_plane = new_control_plane();

    for helm in HELMS {
        let operator = Operator {
            control_plane: &control_plane,
            helm,
        };
        let printed = operator.run(&format!(
            r#"cd "$(mktemp -d)"; trap 'rm -r "$PWD"' EXIT; mkdir templates
            echo '{{apiVersion: v2, name: db, version: 1.0.0}}' > Chart.yaml
            printf '%s\n' 'apiVersion: apps/v1' 'kind: StatefulSet' 'metadata: {{name: db}}' \
                'spec: {{selector: {{matchLabels: {{a: b}}}}, template: {{metadata: {{labels: {{a: b}}}},' \
                '  spec: {{containers: [{{name: a, image: "{{{{ .Values.image }}}}"}}]}}}}}}' > templates/db.yaml
            helm -n default install db . --set image=one
            {}
            helm -n default upgrade db . --set image=two
            kubectl get statefulset db -o jsonpath='{{.spec..image}} {{.spec..conditionType}}'
            helm -n default uninstall db"#,
            page.steps[0].command
        ));
        assert!(
            printed.contains("two holdfast.dev/floating-ip"),
            "{helm}: {printed}"
        );
    }
}
