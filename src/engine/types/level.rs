//! [`Level`]: keeps away the daemons that would misread the stored data.
//!
//! The member list has the cluster's level. A daemon serves only [`Level::LATEST`]: it raises a lower level
//! (`docs/internals/design/membership.md#the-level`), and serves nothing under a higher one. To store something
//! new, see `docs/contributing.md#add-a-level`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A level. The default is that of a member list which names none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Level(pub u32);

impl Level {
    /// The level that this version serves.
    pub const LATEST: Self = Self(9);
    /// The first version that supports [`Level::LATEST`].
    pub const LATEST_SINCE: &'static str = "1.1.0";
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
