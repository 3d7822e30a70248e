//! Recognizes data of format 4, and how far its migration has got. Pure.
//!
//! Its keys begin with `majorityd:` instead of `{majorityd}:`, so a daemon would take the server for empty.

use super::DaemonIdentity;
use super::handshake::{Fields, ServerRefusal};
use super::keyspace::FORMAT;
use crate::types::ids::NodeIndex;

/// The node record of format 4, or the [`mark`].
pub const NODE_KEY: &str = "majorityd:node";
/// The format in a node record whose server is being migrated. Daemons of any version refuse it.
pub const MIGRATING: u8 = 5;

/// Judges the value of [`NODE_KEY`]. `is_founded` says whether the server also has a member
/// list of the present format.
///
/// # Errors
/// The server has data that must be migrated first.
pub fn judge(record: &[u8], is_founded: bool) -> Result<(), ServerRefusal> {
    match format_of(record) {
        Some(format) if format >= FORMAT => Ok(()),
        Some(MIGRATING) => Err(ServerRefusal::HalfMigrated),
        // A cluster was founded beside that data, and has been in use since.
        Some(_) if is_founded => Ok(()),
        Some(format) => Err(ServerRefusal::EarlierFormat { format }),
        // Another program's value.
        None => Ok(()),
    }
}

/// The format in a node record: its first field.
pub fn format_of(mut record: &[u8]) -> Option<u8> {
    rmp::decode::read_array_len(&mut record).ok()?;
    rmp::decode::read_int(&mut record).ok()
}

/// Checks that a node record of format 4 is that of this place in the configuration.
///
/// # Errors
/// The first field that differs, and what to do.
pub fn check_place(record: &[u8], cluster: &str, nodes: usize, index: NodeIndex) -> Result<(), String> {
    let mut fields = Fields(record);
    let _ = fields.array();
    let _ = fields.number();
    let found = fields.text().map(String::from_utf8_lossy).unwrap_or_default();
    if found != cluster {
        return Err(format!(
            "it belongs to the cluster {found}, not {cluster}: correct cluster.name or this address"
        ));
    }
    let found = fields.number().unwrap_or(0);
    if found != nodes as u64 {
        return Err(format!(
            "its cluster has {found} servers, not {nodes}: list all of them in nodes.addresses"
        ));
    }
    match fields.number() {
        Some(found) if found == u64::from(index.0) => Ok(()),
        found => Err(format!(
            "it was node {}, not node {index}: list the addresses in nodes.addresses in their earlier order",
            found.unwrap_or(0)
        )),
    }
}

/// The node record of a server whose migration has begun. The format is its second byte.
pub fn closed(record: &[u8]) -> Vec<u8> {
    let mut record = record.to_vec();
    record[1] = MIGRATING;
    record
}

/// The node record that ends a migration. A daemon of format 4 that is started again refuses it, and so founds no
/// second cluster. It would replace a record without an incarnation id, so this has one.
pub fn mark(identity: &DaemonIdentity, index: NodeIndex) -> Vec<u8> {
    let nodes = identity.nodes as u64;
    let record =
        (FORMAT, identity.cluster.as_ref(), nodes, index.0, "", "migrated", "", "", 0, "0", false, 0, 0);
    rmp_serde::to_vec(&record).expect("a node record has nothing that MessagePack can't hold")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::ProposerId;

    fn record(format: u8) -> Vec<u8> {
        rmp_serde::to_vec(&(format, "majorityd", 3, 0, "run", "memory")).unwrap()
    }

    #[test]
    fn data_of_earlier_formats_is_refused() {
        assert_eq!(judge(&record(4), false), Err(ServerRefusal::EarlierFormat { format: 4 }));
        assert_eq!(judge(&record(MIGRATING), true), Err(ServerRefusal::HalfMigrated));
        assert_eq!(judge(&record(4), true), Ok(()), "a cluster was founded beside it long ago");
        assert_eq!(judge(b"text", false), Ok(()));
        let identity = DaemonIdentity {
            cluster: "c".into(),
            nodes: 3,
            daemon: ProposerId(1),
            known: Default::default(),
        };
        assert_eq!(judge(&mark(&identity, NodeIndex(1)), false), Ok(()));
    }
}
