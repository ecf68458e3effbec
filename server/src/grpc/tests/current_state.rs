//! Responses reflect the current state, and are paginated.

use holdfast_api::v1;
use holdfast_statemachine::command::{DeletePool, PutNode, PutSettings, Reserve, ReserveSpec};
use holdfast_statemachine::{Action, PoolId, PoolKind};

use super::mock_replica::TestServer;
use super::{egress, explain, external_pool, grant, ip_pool, node, reserve};

async fn reservation(served: &TestServer, name: &str) -> v1::Reservation {
    let request = v1::ListReservationsRequest {
        read: None,
        namespace: "default".to_owned(),
        name: name.to_owned(),
    };
    served
        .client()
        .list_reservations(request)
        .await
        .expect("it answers")
        .items
        .remove(0)
}

fn reasons(wait: Option<v1::Wait>) -> String {
    wait.map_or_default(|wait| wait.text)
}

#[tokio::test]
async fn waiting_reasons_reflect_the_current_state() {
    let served = TestServer::start().await;
    let Action::Reserve(both) = reserve("web", 5, "p") else {
        panic!("it reserves")
    };
    let spec = ReserveSpec {
        pools: vec!["p".into(), "q".into()],
        ..both.spec
    };
    served
        .apply(&[Action::Reserve(Reserve { spec, ..both }), egress("e", "x")])
        .await;
    assert_eq!(
        reasons(reservation(&served, "web").await.waiting),
        "there is no IPPool p and no IPPool q"
    );
    served
        .apply(&[ip_pool("p", "10.0.0.10", "10.0.0.11")])
        .await;
    let now = "there is no IPPool q";
    assert_eq!(reasons(reservation(&served, "web").await.waiting), now);
    let listed = served
        .client()
        .list_reservations(v1::ListReservationsRequest::default())
        .await
        .expect("a list");
    assert_eq!(reasons(listed.items[0].waiting.clone()), now);
    let explained = explain(&served, "default/web").await;
    assert!(explained[0].text.ends_with(now), "{explained:?}");

    let shown = async || {
        let listed = served
            .client()
            .list_egresses(v1::ListEgressesRequest::default())
            .await
            .expect("a list");
        let address = listed.items[0].addresses[0].clone();
        assert!(
            address.waiting.is_none() || address.why == reasons(address.waiting.clone()),
            "{address:?}"
        );
        reasons(address.waiting)
    };
    assert_eq!(shown().await, "there is no ExternalIPPool x");
    served.apply(&[external_pool("x", "192.0.2.0/29")]).await;
    assert_eq!(shown().await, "");
}

/// The pool's first blocker is gone, and another one remains.
#[tokio::test]
async fn a_waiting_pool_shows_its_current_blocker() {
    let served = TestServer::start().await;
    let named = |name: &str| PoolId {
        kind: PoolKind::IpPool,
        name: name.into(),
    };
    served
        .apply(&[
            ip_pool("p", "10.0.0.10", "10.0.0.11"),
            ip_pool("q", "10.0.0.30", "10.0.0.39"),
            grant("vm", "p"),
        ])
        .await;
    served
        .apply(&[ip_pool("p", "10.0.0.30", "10.0.0.31")])
        .await;
    let shown = async || {
        let request = v1::ListPoolsRequest {
            name: "p".to_owned(),
            ..Default::default()
        };
        let pool = served
            .client()
            .list_pools(request)
            .await
            .expect("it answers")
            .items
            .remove(0);
        let explained = explain(&served, "p").await.remove(0);
        assert!(
            explained.text.contains(&reasons(pool.waiting.clone())),
            "{explained:?}"
        );
        assert_eq!(explained.pools, std::slice::from_ref(&pool));
        reasons(pool.waiting)
    };
    assert!(shown().await.contains("IPPool q"), "{}", shown().await);
    let gone = DeletePool {
        pool: named("q"),
        uid: "uid-q".into(),
    };
    served.apply(&[Action::DeletePool(gone)]).await;
    let now = shown().await;
    assert!(
        now.contains("10.0.0.10") && !now.contains("IPPool q"),
        "{now}"
    );
}

#[tokio::test]
async fn work_that_spans_entries_is_shown_as_progressing() {
    let served = TestServer::start().await;
    served
        .apply(&[ip_pool("p", "10.0.0.10", "10.0.0.99")])
        .await;
    served
        .apply(&[Action::PutSettings(PutSettings {
            entry_changes: Some(6),
            ..PutSettings::default()
        })])
        .await;
    served.apply(&[reserve("web", 8, "p")]).await;
    // Nothing but an empty entry is due until it is done.
    let mut left = Vec::new();
    for _ in 0..10 {
        let shown = reservation(&served, "web").await;
        if shown.phase != "Progressing" {
            assert_eq!((shown.phase.as_str(), shown.remaining), ("Granted", 0));
            break;
        }
        left.push(shown.remaining);
        served.replica.apply_empty_entry();
    }
    assert_eq!(left, [8]);
    served.apply(&[reserve("web", 0, "p")]).await;
    let shown = reservation(&served, "web").await;
    assert_eq!(shown.phase, "Progressing");
    assert!((1..8).contains(&shown.remaining), "{}", shown.remaining);
}

#[tokio::test]
async fn an_egress_ip_left_on_an_unready_node_shows_the_reason() {
    let served = TestServer::start().await;
    served
        .apply(&[
            node("a", true),
            external_pool("x", "192.0.2.0/29"),
            egress("e", "x"),
        ])
        .await;
    let shown = async || {
        let listed = served
            .client()
            .list_egresses(v1::ListEgressesRequest::default())
            .await
            .expect("a list");
        let address = listed.items[0].addresses[0].clone();
        let explained = explain(&served, "e").await;
        assert_eq!(
            explained[0]
                .text
                .contains("not moved: its Node is not ready, but neither are most other Nodes"),
            address.stays
        );
        assert_eq!(address.why.is_empty(), !address.stays);
        (address.node, address.stays)
    };
    assert_eq!(shown().await, (Some("a".to_owned()), false));
    // This is the only Node.
    served.apply(&[node("a", false)]).await;
    assert_eq!(shown().await, (Some("a".to_owned()), true));
}

#[tokio::test]
async fn a_list_is_paginated() {
    let served = TestServer::start().await;
    let client = served.client();
    let parts = client
        .export(v1::ExportRequest::default())
        .await
        .expect("an empty ledger answers, too");
    assert_eq!((parts.len(), parts[0].items.len()), (1, 0));
    let named = |number: u32| {
        let Action::PutNode { put, .. } = node("n", true) else {
            panic!("it puts")
        };
        Action::from(PutNode {
            name: format!("n-{number:04}").into(),
            ..put
        })
    };
    served.apply(&(0..600).map(named).collect::<Vec<_>>()).await;
    let mut sizes = Vec::new();
    let mut page_token = String::new();
    loop {
        let read = Some(v1::Read {
            page_size: 10_000,
            page_token,
            stale: false,
        });
        let part = client
            .list_nodes(v1::ListNodesRequest {
                read,
                name: String::new(),
            })
            .await
            .expect("a part");
        sizes.push(part.items.len());
        page_token = part.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    assert_eq!(sizes, [512, 88]);
}
