//! Who a token of Kubernetes names.
//!
//! | file | does |
//! |---|---|
//! | `user` | is who a token names |
//! | `review` | asks the API server about a token |
//! | `jwt` | reads what the token of a Node claims |
//! | `key_set` | checks signatures with the API server's public keys |
//! | `node_tokens` | keeps these keys, and checks the tokens of Nodes without the API server |

mod jwt;
mod key_set;
mod node_tokens;
mod review;
mod user;

pub use node_tokens::{NodeTokens, Verdict};
pub use review::Tokens;
pub use user::{AUDIENCE, TokenUser};
