//! Who may call what.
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

pub(super) use audit::Audit;
pub(super) use caller::Connected;
pub(super) use guard::guard;
