//! ServiceAccount token authentication (`TokenReview` and JWKS).
//!
//! | file | purpose |
//! |---|---|
//! | `user` | the authenticated user |
//! | `review` | authenticates a token with a `TokenReview` |
//! | `jwt` | parses the claims of an agent's token |
//! | `key_set` | verifies signatures with the API server's JWKS |
//! | `newest_pods` | finds the tokens of agents that have been replaced |
//! | `node_tokens` | caches the JWKS, and verifies agents' tokens offline |

mod jwt;
mod key_set;
mod newest_pods;
mod node_tokens;
mod review;
mod user;

pub use node_tokens::{NodeTokens, Verdict};
pub use review::Tokens;
pub use user::{AUDIENCE, TokenUser};
