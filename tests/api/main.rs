//! What clients see: the gRPC API, the commands, clients of other projects, and what released
//! versions offered. The daemons have embedded nodes, so these tests need no Redis.

mod cli;
mod foreign;
mod grpc;
#[path = "../released/mod.rs"]
mod released;
