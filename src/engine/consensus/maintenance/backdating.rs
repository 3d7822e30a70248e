//! Tells nodes that got a stamp late how old it is, so that its timer does not start again.
//!
//! A node only learns an age that q nodes confirm. `docs/internals/design/clocks.md#timers-keep-their-age`
//! has the reasons.

use std::time::Duration;

use crate::consensus::cluster::Cluster;
use crate::consensus::register::{Ages, StampKind};
use crate::node::operation::{Operation, Record, RegisterKey, StampAges};
use crate::runtime::mutant;
use crate::types::ids::NodeIndex;
use crate::types::quorum::ClusterSize;

/// Ages differ by this much because accepts reach the nodes at different times. Such a difference is
/// not worth a write.
pub(super) const USUAL_LAG: Duration = Duration::from_millis(250);

/// The ages that a node confirms with its record. The node that learns an age takes it for time that has passed,
/// so stamps that follow measured time get their measured age.
pub(super) fn ages_in(key: &RegisterKey, record: Option<&Record>) -> StampAges {
    let Some(record) = record else { return Vec::new() };
    let state = record.place.as_ref().map(|place| place.set);
    let letter = key.parts().map(|(letter, _)| letter);
    let confirmed = record.ages.iter().enumerate().map(|(at, (stamp, age))| {
        let is_measured = StampKind::of(letter, state, at, stamp.ordinal).is_measured();
        mutant!(BackdatesByWallClock, let is_measured = false);
        (*stamp, if is_measured { record.measure.at_least(*age) } else { *age })
    });
    confirmed.collect()
}

/// The ages that q of these answers confirm.
pub(super) fn proven(size: ClusterSize, answers: Vec<StampAges>) -> StampAges {
    mutant!(CopiesRestartTimers, return Vec::new());
    Ages::of(size, answers, 0).proven()
}

/// Whether a node that has answered with `own` lacks a stamp, or has it for too short a time.
pub(super) fn is_late(own: &StampAges, proven: &StampAges) -> bool {
    let has = |stamp, age| own.iter().any(|(held, own)| *held == stamp && *own + USUAL_LAG >= age);
    proven.iter().any(|(stamp, age)| !has(*stamp, *age))
}

/// Backdates the stamps of a register on the nodes that are late by these records. The nodes must have
/// the stamps by now. Returns whether all of them have answered.
pub(super) async fn backdate(
    cluster: &Cluster,
    size: ClusterSize,
    key: &RegisterKey,
    records: &[(NodeIndex, Option<Record>)],
) -> bool {
    let ages_of = |record: &Option<Record>| ages_in(key, record.as_ref());
    let proven = proven(size, records.iter().map(|(_, record)| ages_of(record)).collect());
    let late = records.iter().filter(|(_, record)| is_late(&ages_of(record), &proven));
    let late: Vec<_> = late.map(|(node, _)| *node).collect();
    let count = late.len();
    count == 0
        || cluster.ask_each(late, &Operation::Backdate { rows: vec![(key.clone(), proven)] }).await.len()
            == count
}
