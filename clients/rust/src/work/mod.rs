//! A worker for a queue: calls a handler for each item.
//!
//! ```text
//! options  what callers configure and observe
//! worker   the loop, and the methods of Client that start it
//! builder  a worker with a time limit      verdict  what its handlers return
//! job      one item in flight
//! stream   the Consume stream, which delivers items
//! calls    extends leases and settles items beside the stream
//! backstop extends leases while a handler blocks the loop
//! drain    whether more items can come
//! ```

mod backstop;
mod builder;
mod calls;
mod commands;
mod drain;
mod job;
mod options;
mod stream;
mod verdict;
mod worker;

pub use builder::{WorkContext, WorkerBuilder, consumer_name};
pub use options::{Refused, Settlement, WorkEvent, WorkOptions};
pub use verdict::Verdict;
