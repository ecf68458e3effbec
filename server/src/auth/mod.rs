//! Authentication (mTLS and ServiceAccount tokens), authorization by role, and the audit log.
//!
//! | file | does |
//! |---|---|
//! | `role` | says which role each call needs |
//! | `bindings` | gives users and groups their roles |
//! | `caller` | is what is known of who makes a call |
//! | `guard` | refuses calls, and passes the caller on to the others |
//! | `audit` | logs who has asked for what |

mod audit;
mod bindings;
mod caller;
mod guard;
mod role;

pub use bindings::{Bindings, BindingsError};
pub use caller::Caller;
pub use guard::Guard;
pub use role::Role;

pub(crate) use audit::Audit;
pub(crate) use caller::Connected;
pub(crate) use guard::guard;
