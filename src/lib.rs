//! The server's public modules, at the paths under which they were released.

pub use holdfast_server::{grpc as server, traces, wire};
