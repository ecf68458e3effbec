//! Tests the ledger's store alone, on a disk that fails.

use std::sync::mpsc;
use std::time::Duration;

use holdfast_statemachine::store::{Options, Store};

use crate::disk::Full;
use crate::machine::{self, Machine};

/// sled writes a batch's pages and its manifest on two threads, and the disk fills in between.
#[test]
fn a_flush_fails_if_only_the_manifest_of_a_batch_does_not_fit() {
    let dir = tempfile::tempdir().unwrap();
    let machine = Machine::new(1, 1, Some(dir.path()));
    let store = Store::open(dir.path(), Options::default()).unwrap().store;
    store.flush().unwrap();

    machine.disk().set_full(Full::BatchManifests);
    let (sender, outcome) = mpsc::channel();
    let writer = std::thread::spawn(move || {
        sender.send(store.advance(b"position").and_then(|()| store.flush()))
    });

    let flushed = outcome
        .recv_timeout(Duration::from_secs(30))
        .expect("the flush ends");
    let error = flushed.unwrap_err().to_string();
    assert!(error.contains("No space left on device"), "{error}");

    writer.join().unwrap().unwrap();
    machine::forget(dir.path());
}
