//! Injects faults into real processes and files.
//!
//! `HOLDFAST_FAULTS_LONG=1` makes the tests long enough to fill a night. `HOLDFAST_SEED=n` repeats the random
//! choices of a run that printed `n`. It does not repeat the machine's timing.

mod address_model;
pub(crate) mod archive;
pub(crate) mod ask;
mod bad_input;
mod bounds;
mod catch_up;
mod clocks;
mod damage;
pub(crate) mod disk;
mod failed_writes;
mod fate;
mod formation;
pub(crate) mod group;
mod hung_disk;
mod kill;
mod linearizability;
mod load;
mod lost_majority;
mod members;
mod network;
mod partition;
mod proxy;
mod reads;

pub(crate) use crate::fixtures::seed;

/// Each test that runs a group holds this lock, because elections need the machine to themselves.
pub(crate) async fn serial() -> tokio::sync::MutexGuard<'static, ()> {
    static ONE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    ONE.lock().await
}

/// Whether the tests are to fill a night.
pub(crate) fn long() -> bool {
    std::env::var_os("HOLDFAST_FAULTS_LONG").is_some_and(|value| !value.is_empty() && value != "0")
}
