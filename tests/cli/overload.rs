//! An agent's client must not add to the load of replicas that are already too busy.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_api::connection::{Connect, Connection};
use holdfast_api::{Access, Client, v1};
use holdfast_test_support::credentials;
use tokio::time::Instant;

fn client(access: &Access) -> Client {
    Client::with_access(["replica.invalid:7601"], access).expect("an endpoint")
}

/// How many seconds a client with a handshake timeout of 10 s waits for one connection.
async fn patience(connect: Connect) -> u64 {
    let directory = tempfile::tempdir().expect("a directory");
    let authority = rcgen::generate_simple_self_signed([]).expect("a certificate");
    std::fs::write(directory.path().join("ca.crt"), authority.cert.pem()).expect("writes");
    let credentials = Some(credentials(directory.path(), false));
    let handshake_timeout = Some(Duration::from_secs(10));
    let client = client(&Access {
        credentials,
        connect,
        handshake_timeout,
        ..Access::default()
    });
    let began = Instant::now();
    client
        .session(tonic::codegen::tokio_stream::empty())
        .await
        .expect_err("nothing answers");
    began.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn a_busy_replica_gets_more_time_than_a_dead_machine() {
    assert_eq!(
        patience(Connect::new(|_| Box::pin(std::future::pending()))).await,
        1
    );
    let busy = Connect::new(|_| {
        let (near, mut far) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move { tokio::io::copy(&mut far, &mut tokio::io::sink()).await });
        Box::pin(async { Ok(Box::new(near) as Box<dyn Connection>) })
    });
    assert_eq!(patience(busy).await, 11);
}

/// Without backoff, a call makes 30 attempts in 3 s.
#[tokio::test]
#[ignore = "slow: .ci/run runs it"]
async fn heartbeats_back_off_but_a_starting_pod_does_not() {
    let attempts = Arc::new(AtomicUsize::new(0));
    let counted = attempts.clone();
    let connect = Connect::new(move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    });
    let client = client(&Access {
        connect,
        ..Access::default()
    })
    .with_timeout(Duration::from_secs(3));
    client
        .heartbeat(v1::HeartbeatRequest::default())
        .await
        .expect_err("nothing listens");
    let of_heartbeat = attempts.swap(0, Ordering::Relaxed);
    assert!((2..=7).contains(&of_heartbeat), "{of_heartbeat} attempts");
    client
        .attach(v1::AttachRequest::default())
        .await
        .expect_err("nothing listens");
    assert!(
        attempts.load(Ordering::Relaxed) > 7,
        "{attempts:?} attempts"
    );
}

#[tokio::test]
async fn a_borrowed_connection_survives_token_rotation_and_closes_when_released() {
    let [own, lender] = ["by its own", "by the lender"].map(|name| {
        let connect = Connect::new(move |_| Box::pin(async move { Err(io::Error::other(name)) }));
        client(&Access {
            connect,
            ..Access::default()
        })
    });
    let loan = own.borrow_connection(&lender);
    let own = own.with_token(None).expect("it needs no TLS");
    let call = async || {
        own.status(v1::StatusRequest::default())
            .await
            .expect_err("nothing listens")
            .to_string()
    };
    assert!(call().await.contains("by the lender"));
    drop(loan);
    assert!(call().await.contains("by its own"));
}
