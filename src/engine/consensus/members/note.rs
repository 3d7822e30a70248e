//! [`ClusterNote`]: a daemon's record of its cluster, which outlasts a restart. Pure.
//!
//! A note is a hint that may be missing or old. It only ever makes a daemon more careful: it refuses to found a
//! cluster, or to recover or serve one on servers that its own has left. Or it waits longer, and reports a loss.

use serde::{Deserialize, Serialize};

use super::{MemberList, View};
use crate::node::operation::Stamp;
use crate::types::ids::ClusterId;
use crate::types::token::Ballot;

/// The cluster that a daemon has served last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterNote {
    /// Its id.
    pub id: ClusterId,
    /// The locations of its servers.
    pub servers: Vec<String>,
    /// The first member list with these servers that the daemon has used.
    pub since: Ballot,
    /// The locations in the daemon's configuration at that time.
    pub configured: Vec<String>,
    /// May be absent from the file.
    #[serde(default)]
    pub last: LastList,
}

/// The member list that a daemon has used last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastList {
    /// The ballot that made it.
    pub vid: Ballot,
    /// The stamp of its founding or recovery.
    pub recovery: Option<Stamp>,
    /// The longest lease that could run, in milliseconds.
    pub running_ms: u64,
}

impl Default for LastList {
    fn default() -> Self {
        Self { vid: Ballot::ZERO, recovery: None, running_ms: 0 }
    }
}

/// Whether servers have lost the last list of a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListLoss {
    /// Nothing shows that they have.
    No,
    /// They have recovered since, and the history of their list is too short to tell.
    Possible,
    /// They have.
    Certain,
}

impl ClusterNote {
    /// The note for a view.
    pub fn of(view: &View, configured: Vec<String>, before: Option<&Self>) -> Self {
        let id = view.list.id;
        let servers = servers_of(&view.list, configured.clone());
        let since = before
            .filter(|before| before.id == id && before.servers == servers && before.configured == configured)
            .map_or(view.vid, |before| before.since);
        let running_ms = view.list.leases.running_ms.min(view.list.ttl_max_ms);
        let last = LastList { vid: view.vid, recovery: view.list.recovery, running_ms };
        Self { id, servers, since, configured, last }
    }

    /// Whether all noted servers are among these.
    pub fn has_only(&self, these: &[String]) -> bool {
        self.servers_besides(these).next().is_none()
    }

    /// Whether the configured servers are those that the note is about.
    pub fn is_about(&self, configured: &[String]) -> bool {
        self.configured == configured || self.has_only(configured)
    }

    /// Compares the last list with a committed one, which follows from the lists in `history`.
    pub fn loss_in(&self, list: &MemberList, history: &[Ballot]) -> ListLoss {
        let LastList { vid, recovery, running_ms } = self.last;
        if list.id != self.id || running_ms > list.ttl_max_ms {
            ListLoss::Certain
        } else if list.recovery.is_none() || list.recovery == recovery || history.contains(&vid) {
            ListLoss::No
        } else if history.iter().any(|earlier| *earlier < vid) {
            ListLoss::Certain
        } else {
            ListLoss::Possible
        }
    }

    /// The noted servers that are not among these.
    pub fn servers_besides<'a>(&'a self, these: &'a [String]) -> impl Iterator<Item = &'a String> {
        self.servers.iter().filter(|server| !these.contains(server))
    }

    /// Whether a list is from before the cluster has moved: most of the noted servers are others.
    pub fn has_left(&self, ballot: Ballot, list: &MemberList, configured: Vec<String>) -> bool {
        let others = self.servers_besides(&servers_of(list, configured)).count();
        list.id == self.id && ballot < self.since && 2 * others > self.servers.len()
    }
}

fn servers_of(list: &MemberList, configured: Vec<String>) -> Vec<String> {
    if list.servers.are_configured() {
        configured
    } else {
        list.servers.iter().map(|(_, location)| location.to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::list::testing::{ballot, cluster, list};
    use super::*;

    fn servers(letters: &str) -> Vec<String> {
        letters.chars().map(String::from).collect()
    }

    fn note(noted: &str) -> ClusterNote {
        ClusterNote {
            id: cluster(1),
            servers: servers(noted),
            since: ballot(5),
            configured: Vec::new(),
            last: LastList::default(),
        }
    }

    #[test]
    fn cluster_has_left_only_older_lists_with_other_servers() {
        for (id, noted, token, has_left) in
            [(1, "cde", 4, true), (1, "abcd", 4, false), (1, "cde", 6, false), (2, "cde", 4, false)]
        {
            let note = ClusterNote { id: cluster(id), ..note(noted) };
            assert_eq!(note.has_left(ballot(token), &list(), servers("abc")), has_left, "{note:?} {token}");
        }
    }

    #[test]
    fn history_and_limits_show_a_lost_list() {
        use ListLoss::{Certain, No, Possible};
        let stamp = |token| Some(Stamp { ballot: ballot(token), ordinal: 0 });
        for (id, running_ms, recovery, history, loss) in [
            (1, 1_000, None, [7, 8], No),
            (1, 1_000, stamp(2), [7, 8], No),
            (1, 1_000, stamp(8), [5, 8], No),
            (1, 1_000, stamp(8), [7, 8], Possible),
            (1, 1_000, stamp(8), [4, 8], Certain),
            (1, 1_001, stamp(8), [7, 8], Certain),
            (2, 1_000, None, [7, 8], Certain),
        ] {
            let last = LastList { vid: ballot(5), recovery: stamp(2), running_ms };
            let note = ClusterNote { id: cluster(id), last, ..note("abc") };
            assert_eq!(
                note.loss_in(&MemberList { recovery, ..list() }, &history.map(ballot)),
                loss,
                "{note:?} {history:?}"
            );
        }
    }

    #[test]
    fn note_is_about_its_servers_or_its_configuration() {
        let resized = ClusterNote { configured: servers("abc"), ..note("abd") };
        assert_eq!(["abc", "dba", "xyz"].map(|these| resized.is_about(&servers(these))), [true, true, false]);
    }
}
