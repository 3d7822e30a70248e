//! [`ClusterNote`]: a daemon's record of its cluster, which outlasts a restart. Pure.
//!
//! A note is a hint that may be missing or old. It only ever makes a daemon refuse: to found a
//! cluster, or to recover or serve one on servers that its own has left.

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
}

impl ClusterNote {
    /// The note for a view, unless the one `before` still holds.
    pub fn of(view: &View, configured: Vec<String>, before: Option<&Self>) -> Option<Self> {
        let (id, servers) = (view.list.id, servers_of(&view.list, configured.clone()));
        let holds = before.is_some_and(|before| {
            before.id == id && before.servers == servers && before.configured == configured
        });
        (!holds).then_some(Self { id, servers, since: view.vid, configured })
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

    #[test]
    fn cluster_has_left_only_older_lists_with_other_servers() {
        let servers = |letters: &str| letters.chars().map(String::from).collect::<Vec<_>>();
        for (id, noted, token, has_left) in
            [(1, "cde", 4, true), (1, "abcd", 4, false), (1, "cde", 6, false), (2, "cde", 4, false)]
        {
            let note = ClusterNote {
                id: cluster(id),
                servers: servers(noted),
                since: ballot(5),
                configured: Vec::new(),
            };
            assert_eq!(note.has_left(ballot(token), &list(), servers("abc")), has_left, "{note:?} {token}");
        }
    }
}
