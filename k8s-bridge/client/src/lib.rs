//! Requests to the Kubernetes API server: timeouts, retries and lists.
//!
//! | file | purpose |
//! |---|---|
//! | `absence` | decides whether a response proves that an object does not exist |
//! | `response` | request timeouts and one-line error messages |
//! | `backoff` | backoff between retries |
//! | `listing` | paginated lists |
//! | `optional_resource` | the retry loop of a watch whose CRD may be missing |
//! | `live` | the cached form of one object |
//! | `watched` | the watched kinds and their deserialization |

mod absence;
mod backoff;
mod listing;
mod live;
mod optional_resource;
mod response;
mod watched;

pub use absence::{Absent, or_absent};
pub use backoff::{Backoff, PAUSE_MAX, pause};
pub use listing::list_all;
pub use live::{Live, is_newer};
pub use optional_resource::{AbsenceCheck, Availability, OptionalResource, is_served};
pub use response::{FailedRequest, REQUEST_TIMEOUT, RequestError, cause, with_timeout};
pub use watched::{
    CiliumPolicies, Egresses, ExternalIpPools, IpPools, IpamClaims, Namespaces, Networks, Nodes,
    Pods, StatefulSets, Watchable, Watched, is_mirror_pod,
};
