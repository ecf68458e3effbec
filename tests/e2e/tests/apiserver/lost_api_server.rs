//! A leader hands over if it alone has lost the API server, and stays if all replicas have.

use std::path::Path;
use std::time::{Duration, Instant};

use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_e2e::harness::{Fixture, Kind, pool, range};
use serde_json::Value;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

const PROMISED: Duration = Duration::from_secs(30);

/// Writes a kubeconfig whose connections pass nothing, and stay open, while the result is `false`.
async fn start_proxy(fixture: &Fixture, kubeconfig: &Path) -> watch::Sender<bool> {
    let text = std::fs::read_to_string(fixture.kubeconfig()).expect("it is there");
    let mut config: Value = serde_json::from_str(&text).expect("it is JSON");
    let server = &mut config["clusters"][0]["cluster"]["server"];
    let to = server.as_str().expect("a URL").replace("https://", "");

    // The API server's certificate names the host.
    let (host, _) = to.rsplit_once(':').expect("a port");
    let listener = TcpListener::bind((host, 0)).await.expect("a free port");
    *server = format!("https://{}", listener.local_addr().expect("it is bound")).into();
    std::fs::write(kubeconfig, config.to_string()).expect("it is written");

    let (switch, is_open) = watch::channel(true);
    tokio::spawn(async move {
        while let Ok((here, _)) = listener.accept().await {
            let there = TcpStream::connect(&to).await.expect("it listens");
            tokio::spawn(forward(here, there, is_open.clone()));
        }
    });
    switch
}

async fn forward(mut here: TcpStream, mut there: TcpStream, mut is_open: watch::Receiver<bool>) {
    let mut copying = std::pin::pin!(copy_bidirectional(&mut here, &mut there));
    while is_open.wait_for(|is_open| *is_open).await.is_ok() {
        tokio::select! {
            _ = &mut copying => return,
            _ = is_open.changed() => {}
        }
    }
}

pub async fn expect_new_pool_is_served(fixture: &Fixture, number: u8) {
    let name = format!("pool-{number}");
    let address = |last: u8| format!("10.2.{number}.{last}");
    let object = pool(&name, &[range(&address(10), &address(19))], &address(1), 24);
    fixture.api.create(Kind::IpPool, &object).await;

    let has_status =
        |pool: Option<&Value>| pool.is_some_and(|pool| pool["status"]["usage"]["total"] == 10);
    fixture
        .api
        .until(Kind::IpPool, "", &name, "a status", has_status)
        .await;
}

/// Failure mode: "The leader is unfit".
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_leader_that_alone_is_cut_off_hands_over() {
    let fixture = Fixture::empty().await;
    let mut group = FaultCluster::new(3, &[fixture.mode()]);
    let mut switches = Vec::new();
    for replica in &mut group.replicas {
        let kubeconfig = replica.data.with_extension("kubeconfig");
        switches.push(start_proxy(&fixture, &kubeconfig).await);
        // This also restores the default timers.
        replica.environment = vec![("KUBECONFIG".to_owned(), kubeconfig.display().to_string())];
    }
    group.form().await;
    expect_new_pool_is_served(&fixture, 1).await;
    let leader = group.leader().await;

    for switch in &switches {
        switch.send_replace(false);
    }
    tokio::time::sleep(Duration::from_secs(20)).await;
    let warnings = group.status(leader).await.expect("it answers").warnings;
    assert!(warnings.concat().contains("API server"), "{warnings:?}");
    for switch in &switches {
        switch.send_replace(true);
    }
    expect_new_pool_is_served(&fixture, 2).await;
    assert!((0..3).all(|number| !group.log(number).contains("resigned")));

    let leader = group.leader().await;
    switches[leader].send_replace(false);
    let cut = Instant::now();
    expect_new_pool_is_served(&fixture, 3).await;
    println!("objects were served again after {:?}", cut.elapsed());
    assert!(cut.elapsed() < PROMISED);
    assert_ne!(group.leader().await, leader);
}
