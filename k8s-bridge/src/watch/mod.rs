//! From the API server to the cache, and to the queues of those who have work with what changed.
//!
//! An event of a watch is only a hint: it puts a key into a queue. Whoever takes the key reads the newest state of both
//! sides, so lost, doubled and late events are harmless.
//!
//! | file | does |
//! |---|---|
//! | `live` | holds what is kept of one object |
//! | `watched` | declares the kinds that are watched, and reads their objects from the wire |
//! | `cache` | holds the newest version seen of every object |
//! | `queue` | holds keys until they are due, each once |
//! | `lane_queues` | has such a queue for each lane |
//! | `work_queues` | names the queues: keys to reconcile, keys to mirror, and Reservations to write |
//! | `objects` | offers the cache and the API server itself side by side |
//! | `expiries` | spaces out lists that follow each other because watches expire |
//! | `watch_event` | tells the Egress gateway what an informer has seen |
//! | `pods` | looks up the Pod of a CNI ADD |
//! | `informer` | follows one kind |

mod cache;
mod expiries;
mod informer;
mod lane_queues;
mod live;
mod objects;
pub mod pods;
mod queue;
mod watch_event;
mod watched;
mod work_queues;

pub use cache::Cache;
pub use informer::Informer;
pub use lane_queues::LaneQueues;
pub use live::{Live, is_newer};
pub use objects::Objects;
pub use watch_event::WatchEvent;
pub use watched::{Egresses, ExternalIpPools, IpPools, Namespaces, Nodes, Pods, StatefulSets, Watchable, Watched};
pub use work_queues::WorkQueues;
