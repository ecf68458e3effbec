//! Informers, their cache, and work queues.
//!
//! Reconciliation is level-triggered: a watch event only queues a key, and the worker reads the
//! latest state of both sides. Lost, duplicate and late events are therefore harmless.
//!
//! | file | purpose |
//! |---|---|
//! | `cache` | the latest observed version of every object |
//! | `address_index` | the Pods by the addresses that they show |
//! | `queue` | a deduplicating, delaying work queue |
//! | `lane_queues` | one such queue for each lane |
//! | `work_queues` | the queues for reconciling, status writes and Reservations |
//! | `seen_set` | the objects that a step has handled |
//! | `objects` | cached and live reads |
//! | `relist_backoff` | backoff between relists |
//! | `watch_event` | informer events for the Egress gateway |
//! | `informer` | lists and watches one kind |
//! | `networks` | queues the objects that depend on a Multus network |
//! | `optional` | watches the kinds that a cluster may not have |

mod address_index;
mod cache;
mod informer;
mod lane_queues;
mod networks;
mod objects;
mod optional;
mod queue;
mod relist_backoff;
mod seen_set;
mod watch_event;
mod work_queues;

pub use cache::{Cache, SyncState};
pub use informer::Informer;
pub use lane_queues::LaneQueues;
pub use objects::Objects;
pub use queue::Queue;
pub use seen_set::SeenSet;
pub use watch_event::WatchEvent;
pub use work_queues::WorkQueues;
