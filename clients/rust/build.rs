//! Generates Rust code from `proto/`, without a system `protoc`: protox parses the files, and tonic
//! generates clients, and servers for the daemon. Also writes the descriptors of all messages.

use std::error::Error;
use std::path::PathBuf;

use prost::Message;

/// A link to the `proto/` of the repository, which packages of this crate contain as a copy.
const ROOT: &str = "proto";
const FILES: [&str; 8] = [
    "majority/v1/backup.proto",
    "majority/v1/cluster.proto",
    "majority/v1/common.proto",
    "majority/v1/kv.proto",
    "majority/v1/lock.proto",
    "majority/v1/queue.proto",
    "majority/v1/schedule.proto",
    "majority/v1/session.proto",
];
/// Messages with a lease id or a password, which must not be logged. `src/proto.rs` implements `Debug` for them.
const SECRET: [&str; 12] = [
    ".majority.v1.Lease",
    ".majority.v1.JointLease",
    ".majority.v1.ExtendAllRequest",
    ".majority.v1.ReleaseAllRequest",
    ".majority.v1.ExtendRequest",
    ".majority.v1.ReleaseRequest",
    ".majority.v1.ReservedItem",
    ".majority.v1.ResizeClusterRequest",
    ".majority.v1.ItemLease",
    ".majority.v1.ItemNack",
    ".majority.v1.SessionAnswer.Failure",
    ".majority.v1.SessionCall.Withdraw",
];

fn main() -> Result<(), Box<dyn Error>> {
    for file in FILES {
        println!("cargo::rerun-if-changed={ROOT}/{file}");
    }
    let descriptors = protox::compile(FILES, [ROOT])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("majority.v1.bin"), descriptors.encode_to_vec())?;
    let mut names = tonic_prost_build::Config::new();
    // The command line prints messages as JSON, for which it needs their names.
    names.enable_type_names();
    tonic_prost_build::configure()
        .build_server(std::env::var_os("CARGO_FEATURE_SERVER").is_some())
        // Ordered maps, so that responses and error messages are deterministic.
        .btree_map(".")
        // `Bytes` avoids copies of large values.
        .bytes(".majority.v1")
        .extern_path(".google.rpc", "::tonic_types::pb")
        .skip_debug(SECRET)
        .compile_fds_with_config(descriptors, names)?;
    Ok(())
}
