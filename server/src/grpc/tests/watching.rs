use holdfast_api::{ClientError, v1};

use super::mock_replica::TestServer;
use super::{grant, ip_pool};

async fn collect(watch: &mut holdfast_api::client::Watch, until: u64) -> Vec<u64> {
    let mut revisions = Vec::new();
    loop {
        let part = watch.next().await.expect("it goes on");
        revisions.extend(part.changes.iter().map(|change| change.revision));
        if part.revision >= until {
            return revisions;
        }
    }
}

#[tokio::test]
async fn a_watch_delivers_every_change_once_across_a_restart() {
    let served = TestServer::start().await;
    served
        .apply(&[ip_pool("p", "10.0.0.10", "10.0.0.99")])
        .await;
    let request = v1::WatchRequest {
        after_revision: Some(0),
        of: Vec::new(),
    };
    let mut watch = served.client().watch(request);
    let before = served.revision();
    let mut seen = collect(&mut watch, before).await;
    served.apply(&[grant("a", "p"), grant("b", "p")]).await;
    let address = served.address.to_string();
    let replica = served.stop().await;
    let served = TestServer::start_with(replica, &address).await;
    served.apply(&[grant("c", "p")]).await;
    seen.extend(collect(&mut watch, served.revision()).await);
    assert_eq!(seen, (1..=served.revision()).collect::<Vec<u64>>());
}

#[tokio::test]
async fn a_filtered_watch_skips_other_changes_and_still_advances() {
    let served = TestServer::start().await;
    served
        .apply(&[
            ip_pool("p", "10.0.0.10", "10.0.0.99"),
            grant("a", "p"),
            grant("b", "p"),
        ])
        .await;
    let owner = v1::Reference {
        kind: "Owner".into(),
        name: "b".into(),
        ..v1::Reference::default()
    };
    let request = v1::WatchRequest {
        after_revision: Some(0),
        of: vec![owner],
    };
    let mut watch = served.client().watch(request);
    let part = watch.next().await.expect("the first part");
    assert_eq!(part.changes.len(), 1);
    assert_eq!(part.revision, served.revision());
    served.apply(&[grant("c", "p")]).await;
    let part = watch.next().await.expect("it moves on");
    assert_eq!((part.changes.len(), part.revision), (0, served.revision()));
}

#[tokio::test]
async fn a_watch_without_a_revision_starts_at_the_latest() {
    let served = TestServer::start().await;
    served
        .apply(&[ip_pool("p", "10.0.0.10", "10.0.0.99")])
        .await;
    let mut watch = served.client().watch(v1::WatchRequest::default());
    let part = watch.next().await.expect("the first part");
    assert_eq!((part.changes.len(), part.revision), (0, served.revision()));
}

#[tokio::test]
async fn a_compacted_revision_is_reported_with_the_oldest_available() {
    let served = TestServer::start().await;
    let settings = holdfast_statemachine::command::PutSettings {
        history_rows: Some(1_000),
        ..Default::default()
    };
    served
        .apply(&[holdfast_statemachine::Action::PutSettings(settings)])
        .await;
    served
        .apply(&[ip_pool("p", "10.0.1.0", "10.0.8.255")])
        .await;
    for batch in 0..6 {
        let grants: Vec<_> = (0..250)
            .map(|n| grant(&format!("vm-{batch}-{n}"), "p"))
            .collect();
        served.apply(&grants).await;
    }
    let request = v1::WatchRequest {
        after_revision: Some(0),
        of: Vec::new(),
    };
    let refused = served.client().watch(request).next().await;
    let Err(ClientError::TooOld { asked: 0, oldest }) = refused else {
        panic!("{refused:?}")
    };
    let request = v1::WatchRequest {
        after_revision: Some(oldest),
        of: Vec::new(),
    };
    let part = served
        .client()
        .watch(request)
        .next()
        .await
        .expect("what is left");
    assert_eq!(part.changes[0].revision, oldest + 1);
}

#[tokio::test]
async fn a_future_revision_is_rejected() {
    let served = TestServer::start().await;
    let request = v1::WatchRequest {
        after_revision: Some(1),
        of: Vec::new(),
    };
    let refused = served.client().watch(request).next().await;
    let expected = ClientError::Invalid {
        field: "after_revision".into(),
        value: "1".into(),
        allowed: "at most 0, the current revision".into(),
    };
    assert_eq!(refused, Err(expected));
}
