//! The gRPC API over real connections on loopback. The daemons run in this process, on embedded
//! servers that they share.
//!
//! ```text
//! let (_cluster, _served, [mut one, mut two]) = pair().await;       // two daemons, a client of each
//! let held = lease(&mut one, asking("orders", "ann")).await;        // ann gets the lock
//! assert_eq!(get(&mut two, "orders").await.holders.pop().unwrap().owner, "ann");
//! ```

mod access;
mod acquire;
mod client;
mod client_security;
mod client_work;
mod cluster;
mod console;
mod crowd;
mod damage;
mod edge;
mod full;
mod hold;
mod hostile;
mod json;
mod kv;
mod kv_many;
mod kv_refusals;
mod kv_watch;
mod lock_reads;
mod many_holders;
mod metrics;
mod neighbours;
mod operators;
mod proxies;
mod queue;
mod queue_batches;
mod queue_consume;
mod queue_operators;
mod queue_refusals;
mod refusals;
mod session;
mod shares;
mod stage;
mod tls;
mod tls_lapse;
mod unread;
