//! [`PastLocations`]: every location that a cluster's servers have had. Pure.
//!
//! After a resize, a configuration may name servers that have left and are stopped or empty. It may
//! also be that of another cluster, with one wrong address. Only the past tells these apart.

use std::collections::BTreeSet;

use crate::node::operation::Sighting;
use crate::types::ids::{Incarnation, NodeIndex};

/// Past locations are stored as sightings of a node that no cluster has.
const NO_NODE: NodeIndex = NodeIndex(u8::MAX);
/// Stored like a location if the record has begun before the first resize.
const SINCE_THE_START: &str = "*";
/// With the sightings of all members, this stays within what a server keeps.
const LOCATIONS_MAX: usize = 96;

/// The past locations of a cluster's servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PastLocations(BTreeSet<String>);

impl PastLocations {
    /// The locations in these sightings.
    pub fn of<'a>(sightings: impl Iterator<Item = &'a Sighting>) -> Self {
        Self(sightings.map(|sighting| sighting.location.clone()).collect())
    }

    /// Adds the present locations. With `is_first`, the cluster has not been resized yet.
    pub fn add(&mut self, locations: impl Iterator<Item = String>, is_first: bool) {
        self.0.extend(locations.chain(is_first.then(|| SINCE_THE_START.to_owned())));
    }

    /// Whether the cluster has certainly never had a server here. That is unknown if a resize has left
    /// no sightings, or if there were too many.
    pub fn excludes(&self, location: &str) -> bool {
        self.0.contains(SINCE_THE_START) && self.0.len() < LOCATIONS_MAX && !self.0.contains(location)
    }

    /// The sightings that store the locations.
    pub fn sightings(self) -> impl Iterator<Item = Sighting> {
        let locations = self.0.into_iter().take(LOCATIONS_MAX);
        locations.map(|location| Sighting { node: NO_NODE, incarnation: Incarnation(0), location })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_record_excludes_a_location() {
        for (is_first, count, excludes) in [(true, 3, true), (false, 3, false), (true, 200, false)] {
            let mut past = PastLocations::default();
            past.add((0..count).map(|number| number.to_string()), is_first);
            let stored = PastLocations::of(past.sightings().collect::<Vec<_>>().iter());
            assert_eq!((stored.excludes("x"), stored.excludes("1")), (excludes, false), "{is_first} {count}");
        }
    }
}
