//! What each shipped RBAC role permits, according to the API server's authorizer.

use holdfast_e2e::control_plane::control_plane;
use holdfast_test_support::{ROOT, eventually};
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use kube::api::PostParams;
use kube::{Api, Client};
use serde_json::{Value, json};

/// Each is bound to the user of its name, in the Namespace `holdfast`.
const ROLES: [&str; 4] = ["viewer", "operator", "admin", "reservations-reader"];
const ACCOUNTS: [&str; 3] = ["holdfast", "holdfast-certs", "holdfast-agent"];

/// A request as `VERB GROUP RESOURCE NAMESPACE NAME`, with `-` for none, and all who may make it.
const REACH: &[(&str, &str)] = &[
    (
        "create - pods/portforward holdfast holdfast-0",
        "viewer operator admin",
    ),
    (
        "get - pods/portforward holdfast holdfast-4",
        "viewer operator admin",
    ),
    (
        "create - pods/portforward holdfast holdfast-agent-x7k2p",
        "",
    ),
    ("get - pods/portforward holdfast holdfast-agent-x7k2p", ""),
    (
        "create - pods/portforward holdfast holdfast-certs-x7k2p",
        "",
    ),
    ("create - pods/portforward default holdfast-0", ""),
    ("create - pods/exec holdfast holdfast-0", ""),
    ("create - pods/attach holdfast holdfast-0", ""),
    ("get - pods/proxy holdfast holdfast-0", ""),
    ("get - pods/log holdfast holdfast-0", ""),
    ("patch - pods/ephemeralcontainers holdfast holdfast-0", ""),
    ("get - nodes/proxy - node1", ""),
    ("create - pods holdfast -", ""),
    ("list - pods holdfast -", "holdfast"),
    ("delete - pods holdfast holdfast-2", "holdfast"),
    ("delete - pods holdfast holdfast-agent-x7k2p", ""),
    ("delete - pods default holdfast-2", ""),
    (
        "delete - persistentvolumeclaims holdfast data-holdfast-2",
        "holdfast",
    ),
    ("delete - persistentvolumeclaims holdfast another", ""),
    ("create - persistentvolumeclaims holdfast -", ""),
    ("patch - persistentvolumes - any", "holdfast"),
    ("create - persistentvolumes - -", ""),
    ("delete - persistentvolumes - any", ""),
    ("create batch jobs holdfast -", ""),
    (
        "get apps statefulsets holdfast holdfast",
        "viewer operator admin holdfast",
    ),
    ("patch apps statefulsets holdfast holdfast", ""),
    ("patch apps statefulsets/status default db", "holdfast"),
    ("patch - pods/status default db-0", "holdfast"),
    ("patch - pods default db-0", ""),
    ("watch - services default -", "holdfast"),
    ("patch apps daemonsets holdfast holdfast-agent", ""),
    ("create - serviceaccounts/token holdfast holdfast", ""),
    (
        "get - secrets holdfast holdfast-viewer",
        "viewer holdfast-certs",
    ),
    (
        "get - secrets holdfast holdfast-operator",
        "operator holdfast-certs",
    ),
    (
        "get - secrets holdfast holdfast-admin",
        "admin holdfast-certs",
    ),
    ("get - secrets holdfast holdfast-ca", "holdfast-certs"),
    ("get - secrets holdfast holdfast-replicas", "holdfast-certs"),
    (
        "get - secrets holdfast holdfast-cluster-token",
        "holdfast-certs",
    ),
    ("get - secrets holdfast another", ""),
    ("get - secrets default holdfast-ca", ""),
    ("list - secrets holdfast -", ""),
    ("create - secrets holdfast -", ""),
    (
        "get - configmaps holdfast holdfast-ca.crt",
        "viewer operator admin",
    ),
    (
        "patch - configmaps holdfast holdfast-ca.crt",
        "holdfast-certs",
    ),
    ("patch - configmaps holdfast holdfast-roles", ""),
    ("patch - configmaps holdfast holdfast-networks", ""),
    (
        "list holdfast.dev reservations holdfast -",
        "reservations-reader holdfast",
    ),
    ("delete holdfast.dev reservations holdfast db", "holdfast"),
    ("patch crd.antrea.io ippools - lan", ""),
    (
        "create rbac.authorization.k8s.io rolebindings holdfast -",
        "",
    ),
];

/// Those of the subjects who may make a request.
async fn allowed(client: &Client, request: &str) -> String {
    let words: Vec<&str> = request
        .split(' ')
        .map(|word| if word == "-" { "" } else { word })
        .collect();
    let (resource, subresource) = words[2].split_once('/').unwrap_or((words[2], ""));
    let attributes = json!({
        "verb": words[0], "group": words[1], "resource": resource, "subresource": subresource,
        "namespace": words[3], "name": words[4],
    });
    let accounts = ACCOUNTS.map(|name| (name, format!("system:serviceaccount:holdfast:{name}")));
    let mut allowed = Vec::new();
    for (name, user) in ROLES
        .map(|name| (name, name.to_owned()))
        .into_iter()
        .chain(accounts)
    {
        let review =
            json!({"metadata": {}, "spec": {"user": user, "resourceAttributes": attributes}});
        let review: SubjectAccessReview = serde_json::from_value(review).expect("a review");
        let answer = Api::all(client.clone())
            .create(&PostParams::default(), &review)
            .await
            .expect("it may ask");
        allowed.extend(answer.status.expect("an answer").allowed.then_some(name));
    }
    allowed.join(" ")
}

#[tokio::test]
async fn each_role_reaches_what_it_needs_and_no_agent_or_other_key() {
    let control_plane = control_plane();
    control_plane.apply_base();
    for name in ROLES {
        let kind = if name == "reservations-reader" {
            "clusterrole"
        } else {
            "role"
        };
        let role = format!("--{kind}=holdfast-{name}");
        let user = format!("--user={name}");
        control_plane
            .kubectl(&["create", "rolebinding", name, "-n=holdfast", &role, &user])
            .expect(0);
    }
    let client = control_plane.client().await;
    let last_binding = async || allowed(&client, "list holdfast.dev reservations holdfast -").await;
    eventually("the bindings are in effect", async || {
        last_binding().await.contains("reader").then_some(())
    })
    .await;
    for (request, expected) in REACH {
        assert_eq!(allowed(&client, request).await, *expected, "{request}");
    }
    control_plane
        .kubectl(&[&["delete", "rolebinding", "-n=holdfast"][..], &ROLES].concat())
        .expect(0);

    // `deploy/gateway` has all objects of the other bases. A new Role needs rows above;
    // `bgp_policies` tests its own.
    let manifest = control_plane
        .kubectl(&["kustomize", &format!("{ROOT}/deploy/gateway")])
        .expect(0)
        .out;
    let objects: Vec<Value> = serde_saphyr::from_multiple(&manifest).expect("is YAML");
    let of_kind = |kind: &'static str| objects.iter().filter(move |object| object["kind"] == kind);
    let roles = of_kind("ClusterRole")
        .chain(of_kind("Role"))
        .filter_map(|role| role["metadata"]["name"].as_str());
    let roles: Vec<&str> = roles.filter(|name| *name != "holdfast-bgp").collect();
    let cluster_roles = ["holdfast", "holdfast-self-repair"];
    let of_namespace = [
        "admin",
        "agent",
        "certs",
        "operator",
        "own-volume",
        "self-repair",
        "viewer",
    ]
    .map(|it| format!("holdfast-{it}"));
    assert_eq!(roles[..2], cluster_roles);
    assert_eq!(roles[2..], of_namespace);
    let of_agents = of_kind("Role")
        .find(|role| role["metadata"]["name"] == "holdfast-agent")
        .expect("is there");
    let own_daemon_set = json!({"apiGroups": ["apps"], "resources": ["daemonsets"], "resourceNames": ["holdfast-agent"], "verbs": ["get"]});
    assert_eq!(of_agents["rules"], json!([own_daemon_set]));

    let own_volume = of_kind("Role")
        .find(|role| role["metadata"]["name"] == "holdfast-own-volume")
        .expect("is there");
    let claims: Vec<String> = (0..5)
        .map(|ordinal| format!("data-holdfast-{ordinal}"))
        .collect();
    let rule = json!({"apiGroups": [""], "resources": ["persistentvolumeclaims"], "resourceNames": claims, "verbs": ["get"]});
    assert_eq!(own_volume["rules"], json!([rule]));

    // The CA's key is read only on the Nodes of the replicas.
    let pod = |kind| {
        let object = of_kind(kind).next().expect("is there");
        &object.pointer("/spec/jobTemplate").unwrap_or(object)["spec"]["template"]
    };
    let beside = json!([{
        "topologyKey": "kubernetes.io/hostname",
        "labelSelector": {"matchLabels": pod("StatefulSet")["metadata"]["labels"]},
    }]);
    for kind in ["Job", "CronJob"] {
        let affinity = &pod(kind)["spec"]["affinity"]["podAffinity"];
        assert_eq!(
            affinity["requiredDuringSchedulingIgnoredDuringExecution"], beside,
            "{kind}"
        );
    }
    assert_eq!(
        pod("DaemonSet")["spec"]["securityContext"]["seLinuxOptions"]["type"],
        "spc_t"
    );
}
