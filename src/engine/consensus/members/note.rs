//! [`ClusterNote`]: a daemon's record of its cluster, which outlasts a restart. Pure.
//!
//! A note is a hint that may be missing or old. It only ever makes a daemon more careful: it refuses to found a
//! cluster, or to recover or serve one on servers that its own has left. Or it waits longer, and reports a loss.

use serde::{Deserialize, Serialize};

use super::{MemberList, View};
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
    /// The longest lease that could run by the daemon's last list, in milliseconds. Versions before 0.14 leave it out.
    #[serde(default)]
    pub running_ms: u64,
}

impl ClusterNote {
    /// The note for a view.
    pub fn of(view: &View, configured: Vec<String>, before: Option<&Self>) -> Self {
        let (id, servers) = (view.list.id, servers_of(&view.list, configured.clone()));
        let since = before
            .filter(|before| before.id == id && before.servers == servers && before.configured == configured)
            .map_or(view.vid, |before| before.since);
        let running_ms = view.list.leases.running_ms.min(view.list.ttl_max_ms);
        Self { id, servers, since, configured, running_ms }
    }

    /// Whether all noted servers are among these.
    pub fn has_only(&self, these: &[String]) -> bool {
        self.servers_besides(these).next().is_none()
    }

    /// Whether servers with this list have certainly lost the noted one. Either another cluster is at the same
    /// addresses, or the list has never allowed the noted leases.
    pub fn is_lost_in(&self, list: &MemberList, configured: &[String]) -> bool {
        match list.id == self.id {
            true => self.running_ms > list.ttl_max_ms,
            false => self.configured == configured || self.has_only(configured),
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
    match list.servers.are_configured() {
        true => configured,
        false => list.servers.iter().map(|(_, location)| location.to_owned()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::list::testing::{ballot, cluster, list};
    use super::*;

    fn servers(letters: &str) -> Vec<String> {
        letters.chars().map(String::from).collect()
    }

    #[test]
    fn cluster_has_left_only_older_lists_with_other_servers() {
        for (id, noted, token, has_left) in
            [(1, "cde", 4, true), (1, "abcd", 4, false), (1, "cde", 6, false), (2, "cde", 4, false)]
        {
            let note = ClusterNote {
                id: cluster(id),
                servers: servers(noted),
                since: ballot(5),
                configured: Vec::new(),
                running_ms: 0,
            };
            assert_eq!(note.has_left(ballot(token), &list(), servers("abc")), has_left, "{note:?} {token}");
        }
    }

    #[test]
    fn list_is_lost_only_on_the_noted_servers() {
        for (id, noted, configured, running_ms, is_lost) in [
            (1, "abc", "abc", 1_000, false),
            (1, "abc", "abc", 1_001, true),
            (2, "cba", "cba", 0, true),
            (2, "abd", "abc", 0, true),
            (2, "xyz", "xyz", 1_001, false),
        ] {
            let (servers_noted, configured) = (servers(noted), servers(configured));
            let note = ClusterNote {
                id: cluster(id),
                servers: servers_noted,
                since: ballot(5),
                configured,
                running_ms,
            };
            assert_eq!(note.is_lost_in(&list(), &servers("abc")), is_lost, "{note:?}");
        }
    }
}
