//! [`Level`]: limits the stored data to what all daemons of a cluster can read.
//!
//! During an upgrade, daemons of two versions serve the same Redis servers. So a value that the older
//! one can't read, or would store without a new field, is allowed only from a level on. The member list
//! has the cluster's level, and `majorityd cluster upgrade` raises it when all daemons support the next
//! one. A daemon that does not support the level serves nothing.
//!
//! [`Kind::level`](crate::consensus::register::Kind::level) says which level a change needs, and the registers
//! refuse it below that. To store something new, see `docs/contributing.md#add-a-level`.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::ids;

/// A level. Higher ones allow everything that lower ones do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Level(pub u32);

impl Level {
    /// What version `6917baf` reads. Clusters that were founded by it have this level.
    pub const FIRST: Self = Self(0);
    /// Names and owners may have joiners and other invisible characters. Version `6917baf` can't read
    /// locks with such owners.
    pub const INVISIBLE_CHARACTERS: Self = Self(1);
    /// The member list may name the servers, and their number may change. Version 0.2.0 would count
    /// by its configuration.
    pub const RESIZING: Self = Self(2);
    /// Groups, limits and expiry of queues, effects, results and schedules. Version 0.3.0 would drop their
    /// fields.
    pub const WORKFLOWS: Self = Self(3);
    /// Drafts of items, turns in advance, shares of limits, and schedules that skip overlapping runs. Version
    /// 0.4.0 would drop their fields, and pass on a turn whose item is still on its way.
    pub const DRAFTS: Self = Self(4);
    /// Promises stay out of the append-only file, and version 0.6 may write fast ballots. Version 0.5.0 would
    /// take a lost promise for lost data, and such a value on q nodes for a committed one.
    pub const CREATIONS: Self = Self(5);
    /// Shuts out versions up to 0.9. They can grant a held lock after a power cut or an eviction, and version 0.6
    /// also after a clock step.
    pub const EVIDENCE: Self = Self(6);
    /// Stores nothing new, but shuts out versions up to 0.10. They can end a lease early after a clock step around
    /// a new daemon's grant, and they forget request ids and item ids after a step forward.
    pub const MEASURED: Self = Self(7);
    /// Stores nothing new, but shuts out versions up to 0.14. Their recoveries trust files that lack writes, or wait too
    /// briefly, and a lock can get two holders.
    pub const RECOVERIES: Self = Self(8);
    /// Histories by daemon, and the marks and pins of numbered request ids. Version 1.0 would cut the histories,
    /// and drop marks and pins.
    pub const AT_MOST_ONCE: Self = Self(9);
    /// The highest level that this version supports. New clusters have it.
    pub const LATEST: Self = Self::AT_MOST_ONCE;
    /// The first version that supports [`Level::LATEST`].
    pub const LATEST_SINCE: &'static str = "1.1.0";

    /// What this level allows, for error messages.
    pub fn purpose(self) -> &'static str {
        match self {
            Self::AT_MOST_ONCE => "safe repeats of writes to busy keys",
            Self::RECOVERIES => "the safety fixes of versions 0.12 to 0.15",
            Self::MEASURED => "the safety fixes of version 0.11",
            Self::EVIDENCE => "the safety fixes of version 0.10",
            Self::CREATIONS => "fewer syncs for new locks and keys",
            Self::DRAFTS => "schedules that skip an occurrence while the last one is unfinished",
            Self::WORKFLOWS => "groups, limits and expiry of queues, effects, results and schedules",
            Self::RESIZING => "adding and removing servers",
            _ => "joiners and other invisible characters in names and owners",
        }
    }

    /// The level that a name or an owner needs.
    pub fn of_name(name: &str) -> Self {
        if name.is_ascii() || !name.chars().any(ids::is_invisible) {
            Self::FIRST
        } else {
            Self::INVISIBLE_CHARACTERS
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
