//! Authentication (mTLS and ServiceAccount tokens), authorization by role, and the audit log.
//!
//! | file | does |
//! |---|---|
//! | `role` | defines the role that each RPC requires |
//! | `bindings` | binds users and groups to roles |
//! | `caller` | describes the authenticated caller |
//! | `guard` | rejects unauthorized RPCs, and passes the caller to the handlers |
//! | `audit` | writes the audit log |

mod audit;
mod bindings;
mod caller;
mod guard;
mod role;

pub use bindings::Bindings;
pub use caller::Caller;
pub use guard::Guard;
pub use role::Role;

pub(crate) use audit::Audit;
pub(crate) use caller::Connected;
pub(crate) use guard::allow_request;
pub(crate) use guard::authorize_request;
