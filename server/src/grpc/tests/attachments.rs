//! Listing and explaining attachments.

use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_statemachine::attachment::{Attach, AttachmentId, Detach, PutAgent};
use holdfast_statemachine::command::{Labels, OwnerRef, ReleaseGrant};
use holdfast_statemachine::row::PodRef;
use holdfast_statemachine::{Action, Command, Source};

use super::mock_replica::TestServer;
use super::{explain, ip_pool, node};
use crate::grpc::{Replica, lost_pod_addresses};

fn id(node: &str, container: &str) -> AttachmentId {
    AttachmentId {
        node: node.into(),
        container: container.into(),
        interface: "eth0".into(),
    }
}

fn attach(node: &str, container: &str, pod: &str) -> Action {
    Action::Attach(Attach {
        id: id(node, container),
        boot: "boot".into(),
        pod: PodRef {
            namespace: "shop".into(),
            name: pod.into(),
            uid: pod.into(),
            container_id: None,
            interface: None,
        },
        network: "lan".into(),
        sandbox: "".into(),
        pools: vec!["p".into()],
        addresses: Vec::new(),
        namespace_labels: Labels::new(),
    })
}

/// Proposes inside the process, because `Propose` does not take the commands of agents.
async fn apply(served: &TestServer, actions: Vec<Action>) {
    let command = |action| Command {
        source: Source::Kubernetes,
        only_in_term: None,
        action,
    };
    let deadline = Instant::now() + Duration::from_secs(10);
    let proposed = served
        .replica
        .propose(actions.into_iter().map(command).collect(), deadline)
        .await;
    for outcome in proposed.expect("it is applied").outcomes {
        outcome.expect("it is accepted");
    }
}

/// The Pod `web` has 10.0.0.10 in two sandboxes on Node `a`, and the Pod `db` has 10.0.0.11 on Node
/// `b`.
async fn with_three_attachments() -> TestServer {
    let served = TestServer::start().await;
    let agent = |node: &str| {
        Action::PutAgent(PutAgent {
            node: node.into(),
            machine: "m".into(),
            boot: "boot".into(),
        })
    };
    served
        .apply(&[
            ip_pool("p", "10.0.0.10", "10.0.0.19"),
            node("a", true),
            node("b", true),
        ])
        .await;
    apply(&served, vec![agent("a"), agent("b")]).await;
    apply(
        &served,
        vec![
            attach("a", "c1", "web"),
            attach("a", "c2", "web"),
            attach("b", "c3", "db"),
        ],
    )
    .await;
    served
}

#[tokio::test]
async fn attachments_are_listed_page_by_page() {
    let served = with_three_attachments().await;
    let all = [
        "c1 shop/web 10.0.0.10",
        "c2 shop/web 10.0.0.10",
        "c3 shop/db 10.0.0.11",
    ];
    for (node, expected) in [
        ("", &all[..]),
        ("a", &all[..2]),
        ("b", &all[2..]),
        ("c", &all[..0]),
    ] {
        let mut found: Vec<String> = Vec::new();
        let mut read = v1::Read {
            page_size: 1,
            ..v1::Read::default()
        };
        loop {
            let request = v1::ListAttachmentsRequest {
                read: Some(read.clone()),
                node: node.to_owned(),
            };
            let page = served
                .client()
                .list_attachments(request)
                .await
                .expect("a page");
            found.extend(
                page.attachments
                    .iter()
                    .map(|it| format!("{} {} {}", it.container, it.pod, it.addresses[0])),
            );
            if page.next_page_token.is_empty() {
                break;
            }
            read.page_token = page.next_page_token;
        }
        assert_eq!(found, expected, "{node}");
    }
    let told = explain(&served, "a").await.remove(0).text;
    assert!(
        told.ends_with("it has an agent and 2 attachments"),
        "{told}"
    );
}

#[tokio::test]
async fn an_address_whose_attachments_outlive_their_pod_is_explained_counted_and_remembered() {
    let served = with_three_attachments().await;
    let store = served.replica.store();
    let told = explain(&served, "10.0.0.10").await.remove(0).text;
    assert!(
        told.contains("Pod shop/web on Node a (eth0 of container c2)") && !told.contains("gone"),
        "{told}"
    );
    assert_eq!(lost_pod_addresses(&store), 0);

    let owner = OwnerRef::Pod("shop".into(), "web".into());
    apply(
        &served,
        vec![Action::ReleaseGrant(ReleaseGrant {
            owner,
            uid: "web".into(),
            revision: None,
        })],
    )
    .await;
    let told = explain(&served, "10.0.0.10").await.remove(0).text;
    assert!(
        ["is set aside", "; it is attached", "fenced"]
            .iter()
            .all(|text| told.contains(text)),
        "{told}"
    );
    assert_eq!(lost_pod_addresses(&store), 1);

    let detach = |container: &str| {
        Action::Detach(Detach {
            id: id("a", container),
            boot: "boot".into(),
        })
    };
    apply(&served, vec![detach("c1"), detach("c2")]).await;
    assert_eq!(lost_pod_addresses(&store), 0);
    let of = v1::Reference {
        kind: "Address".into(),
        name: "10.0.0.10".into(),
        ..v1::Reference::default()
    };
    let history = served
        .client()
        .history(v1::HistoryRequest {
            of: Some(of),
            ..Default::default()
        })
        .await
        .expect("it answers");
    let found: Vec<_> = history
        .items
        .iter()
        .map(|it| (it.what.as_str(), it.container.as_deref()))
        .collect();
    assert_eq!(
        found,
        [
            ("Attached", Some("c2")),
            ("Attached", Some("c1")),
            ("Held", None)
        ]
    );
    assert!(
        history.items.iter().all(|it| it.to.is_some()),
        "{history:?}"
    );
}
