//! The keys that say which member a server is, for code that reads and writes them without the
//! script. [`crate::node::keyspace`] describes them.

use std::time::Duration;

use bytes::Bytes;

use super::decode::Reader;
use super::record::{Malformed, stored_record};
use super::writer::Writer;
use crate::node::constants::NODE_MOVED;
use crate::node::keyspace::{FORMAT, MEMBERS_KEY, NODE_KEY, SEEN_KEY, SIGHTINGS_KEY};
use crate::node::operation::{Accept, PeerReport, Sighting};
use crate::types::ids::{ClusterId, Incarnation, NodeIndex};

/// The number of fields in a node record.
const NODE_FIELDS: usize = NODE_MOVED;

/// The fields of a stored node record that say whose it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredNode {
    /// The name of the cluster.
    pub cluster: String,
    /// The index of the node.
    pub index: NodeIndex,
    /// The run of the server for which `incarnation` is valid.
    pub run: String,
    /// The incarnation id.
    pub incarnation: Option<Incarnation>,
    /// The incarnation id whose data the server had at its last restart.
    pub aside: Option<Incarnation>,
    /// Whether a join or a recovery is still copying data to it.
    pub is_joining: bool,
}

impl StoredNode {
    /// Decodes a node record as a handshake with this run of the server would leave it.
    ///
    /// # Errors
    /// [`Malformed`], also for another format.
    pub fn decode(raw: &[u8], run: &str) -> Result<Self, Malformed> {
        let mut input = Reader(raw);
        input.array()?;
        if input.number()? != u64::from(FORMAT) {
            return Err(Malformed("another format"));
        }
        let cluster = String::from_utf8_lossy(input.bytes()?).into_owned();
        let _nodes = input.number()?;
        let index = input.number()?;
        let _id = input.bytes()?;
        let index = NodeIndex(index.try_into().map_err(|_| Malformed("index expected"))?);
        let is_same_run = input.bytes()? == run.as_bytes();
        let incarnation = input.incarnation()?;
        let aside = input.incarnation()?;
        let _begun = input.bytes()?;
        let is_serving = input.number()? == 0;
        let (incarnation, aside) = if is_same_run {
            (incarnation, aside)
        } else {
            (None, incarnation.filter(|_| is_serving).or(aside))
        };
        Ok(Self {
            cluster,
            index,
            run: run.to_owned(),
            incarnation,
            aside,
            is_joining: is_same_run && !is_serving,
        })
    }

    /// The keys and values that make a server this node of a cluster of `nodes` nodes.
    pub fn encode(
        &self,
        (id, nodes): (ClusterId, usize),
        list: &Accept,
        sightings: &[Sighting],
    ) -> Vec<(&'static str, Bytes)> {
        let bytes = |incarnation: Option<Incarnation>| {
            incarnation.map_or(Vec::new(), |id| id.0.to_be_bytes().to_vec())
        };
        let (mut node, mut sighted, mut seen) = <(Writer, Writer, Writer)>::default();
        node.array(NODE_FIELDS).number(FORMAT.into()).bytes(self.cluster.as_bytes());
        node.number(nodes as u64).number(self.index.0.into()).bytes(id.to_string().as_bytes());
        node.bytes(self.run.as_bytes()).bytes(&bytes(self.incarnation)).bytes(&bytes(self.aside));
        // No join is under way.
        node.bytes(b"").number(0).bytes(b"0").bytes(b"").number(0).number(0);
        sighted.sightings(sightings);
        seen.array(0);
        vec![
            (NODE_KEY, node.0.into()),
            (MEMBERS_KEY, stored_record(list, &vec![0; list.stamps.len()])),
            (SIGHTINGS_KEY, sighted.0.into()),
            (SEEN_KEY, seen.0.into()),
        ]
    }
}

/// Decodes what daemons have reported about each node, by the clock of the server that stores it.
///
/// # Errors
/// [`Malformed`].
pub fn decode_seen(raw: &[u8], now_us: u64) -> Result<Vec<PeerReport>, Malformed> {
    let mut input = Reader(raw);
    let peers = (0..input.array()?).map(|_| {
        input.array()?;
        let unreached = Duration::from_micros(now_us.saturating_sub(input.number()?));
        let incarnation = input.incarnation()?;
        let writes = input.number()?;
        Ok(PeerReport { unreached, incarnation, writes, saved_writes: writes, notes: 0 })
    });
    let mut peers = peers.collect::<Result<Vec<_>, Malformed>>()?;
    // The second array may be absent.
    let unsaved = if input.0.is_empty() { 0 } else { input.array()? };
    for peer in peers.iter_mut().take(unsaved) {
        peer.saved_writes = peer.writes.saturating_sub(input.number()?);
    }
    Ok(peers)
}

/// Decodes whether daemons may be standing by, from the stored roster.
///
/// # Errors
/// [`Malformed`].
pub fn decode_has_standby(raw: &[u8], now_us: u64) -> Result<bool, Malformed> {
    let mut input = Reader(raw);
    input.array()?;
    Ok(input.number()? > now_us)
}

/// Decodes stored sightings.
///
/// # Errors
/// [`Malformed`].
pub fn decode_sightings(raw: &[u8]) -> Result<Vec<Sighting>, Malformed> {
    Reader(raw).sightings()
}

/// Decodes a stored count of writes. A server without one has counted none.
pub fn decode_writes(raw: Option<&[u8]>) -> u64 {
    raw.and_then(|raw| std::str::from_utf8(raw).ok()?.parse().ok()).unwrap_or(0)
}
