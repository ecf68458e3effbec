//! A fake Kubernetes API server. [`Store`] has its objects, and answers requests.
//!
//! [`Store::serve`] serves it to whole replicas over HTTP. [`Api`] calls it in the test's process,
//! records the requests, and injects faults.

mod faults;
mod loopback;
mod patch;
mod store;

pub use faults::{Api, Made, has_event, sign};
pub use store::{Collection, PodGenerator, Store};
