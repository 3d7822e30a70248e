//! [`ResizeRequest`]: turns an operator's request into the resize in the member list. Pure.
//!
//! A resize leaves the N nodes as they are. They change when a join or a drain ends, and those begin only
//! under a committed resize. `docs/internals/protocol.md#reconfiguration` has the reasons.

use super::{Member, MemberList, MemberState, Resize};
use crate::node::SyncPolicy;
use crate::runtime::mutant;
use crate::types::ids::{Incarnation, NodeIndex, ProposerId};
use crate::types::limits::NODES_MAX;

/// A request to add a server, to remove one, or to replace one by another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResizeRequest {
    /// The location of the new server.
    pub add: Option<String>,
    /// When the new server syncs.
    pub policy: SyncPolicy,
    /// The location of the old server.
    pub remove: Option<String>,
    /// The daemon's configured servers. The first resize writes them into the list.
    pub configured: Vec<String>,
    /// See [`Resize::daemon`].
    pub daemon: ProposerId,
    /// See [`Resize::mark`].
    pub mark: u64,
    /// `false` if the servers were not checked, because the request only canceled or repeated a resize.
    pub may_begin: bool,
}

/// Why the member list does not allow a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResizeRefusal {
    /// The server to remove is not in the list.
    #[error("{0} is not a node of the cluster")]
    NoSuchNode(String),
    /// The server that should replace another one is in the list.
    #[error("{0} is a node of the cluster already, so it can't replace one")]
    KnownNode(String),
    /// This server is being added.
    #[error("{0} is still being added; wait for that, or cancel it by removing this server")]
    StillAdding(String),
    /// This server is being removed.
    #[error("{0} is still being removed; wait for that, or cancel it by adding this server")]
    StillRemoving(String),
    /// The cluster has its largest size.
    #[error("a cluster can't have more than {NODES_MAX} nodes")]
    TooMany,
    /// The cluster has one node.
    #[error("the last node can't be removed")]
    LastNode,
    /// The resize that the request would cancel or repeat has ended.
    #[error("the servers have changed meanwhile")]
    Overtaken,
}

impl ResizeRequest {
    /// The list with the resize. It is the old one if the request is fulfilled or under way. The opposite of
    /// the resize that is under way cancels it.
    ///
    /// # Errors
    /// A [`ResizeRefusal`].
    pub fn apply(&self, old: &MemberList) -> Result<MemberList, ResizeRefusal> {
        let mut list = old.clone();
        if list.servers.are_configured() {
            list.servers.locations = self.configured.iter().cloned().map(Some).collect();
        }
        let known = self.index_of(&self.add, old);
        let removing = self.index_of(&self.remove, old);
        let under_way = (list.servers.adding(), list.servers.removing());
        match (&self.add, &self.remove) {
            (Some(_), None) if known.is_some() && known == under_way.1 => list.cancel_resize(),
            (None, Some(_)) if removing.is_some() && removing == under_way.0 => list.cancel_resize(),
            (Some(_), _) if known.is_some() && (removing.is_none() || removing == under_way.1) => {
                return Ok(old.clone());
            }
            (Some(add), _) if known.is_some() => return Err(ResizeRefusal::KnownNode(add.clone())),
            (_, Some(remove)) if removing.is_none() => return Err(ResizeRefusal::NoSuchNode(remove.clone())),
            (None, _) if removing == under_way.1 => return Ok(old.clone()),
            _ if self.may_begin => self.begin(&mut list, removing)?,
            _ => return Err(ResizeRefusal::Overtaken),
        }
        Ok(list)
    }

    /// The index that a server has in a list.
    pub fn index_of(&self, location: &Option<String>, list: &MemberList) -> Option<NodeIndex> {
        let wanted = location.as_ref()?;
        let index = if list.servers.are_configured() {
            self.configured.iter().position(|other| other == wanted)
        } else {
            list.servers.locations.iter().position(|other| other == location)
        };
        index.map(|index| NodeIndex(index as u8))
    }

    fn begin(&self, list: &mut MemberList, removing: Option<NodeIndex>) -> Result<(), ResizeRefusal> {
        let servers = &list.servers;
        let is_resizing = servers.resize.is_some();
        mutant!(ResizesOverlap, let is_resizing = false);
        if is_resizing {
            let location = |node: Option<NodeIndex>| Some(servers.location(node?)?.to_owned());
            return Err(match location(servers.adding()) {
                Some(adding) => ResizeRefusal::StillAdding(adding),
                None => ResizeRefusal::StillRemoving(location(servers.removing()).unwrap_or_default()),
            });
        }
        match list.size().nodes() + usize::from(self.add.is_some()) - usize::from(removing.is_some()) {
            0 => return Err(ResizeRefusal::LastNode),
            1..=NODES_MAX => {}
            _ => return Err(ResizeRefusal::TooMany),
        }
        let adding = self.add.as_ref().map(|location| self.insert(list, location));
        list.servers.resize = Some(Resize { adding, removing, daemon: self.daemon, mark: self.mark });
        Ok(())
    }

    /// Gives a server the lowest free index. It is `out`, so it joins as soon as a daemon reaches it.
    fn insert(&self, list: &mut MemberList, location: &str) -> NodeIndex {
        let index = list.servers.locations.iter().position(Option::is_none).unwrap_or_else(|| {
            list.servers.locations.push(None);
            list.entries.push(Member::NONE);
            list.entries.len() - 1
        });
        list.servers.locations[index] = Some(location.to_owned());
        list.entries[index] = Member { state: MemberState::Out, incarnation: Incarnation(self.mark) };
        let node = NodeIndex(index as u8);
        mutant!(NewServerPassesForSyncing, return node);
        list.note_policy(node, self.policy);
        node
    }
}

#[cfg(test)]
mod tests {
    use super::super::list::testing::list;
    use super::*;

    fn apply(old: &MemberList, add: &str, remove: &str) -> Result<MemberList, ResizeRefusal> {
        let [add, remove] = [add, remove].map(|text| (!text.is_empty()).then(|| text.to_owned()));
        let configured = ('a'..).take(old.entries.len()).map(String::from).collect();
        let policy = SyncPolicy::Always;
        ResizeRequest { add, policy, remove, configured, daemon: ProposerId(1), mark: 7, may_begin: true }
            .apply(old)
    }

    #[test]
    fn requests_keep_the_size_and_can_be_repeated_or_canceled() {
        for ((add, remove), cancel) in
            [(("x", ""), ("", "x")), (("", "a"), ("a", "")), (("x", "a"), ("", "x"))]
        {
            let next = apply(&list(), add, remove).unwrap();
            assert!(next.servers.resize.is_some() && next.size() == list().size());
            assert_eq!(apply(&next, add, remove).as_ref(), Ok(&next));
            let canceled = apply(&next, cancel.0, cancel.1).unwrap();
            assert_eq!((canceled.servers.resize, canceled.nodes().count()), (None, 3));
        }
        assert_eq!(apply(&list(), "a", ""), Ok(list()));
    }

    #[test]
    fn impossible_requests_are_refused() {
        let of_size = |nodes| MemberList { entries: vec![list().entries[0]; nodes], ..list() };
        let adding = apply(&list(), "x", "").unwrap();
        let removing = apply(&list(), "", "a").unwrap();
        assert_eq!(apply(&adding, "", "b"), Err(ResizeRefusal::StillAdding("x".into())));
        assert_eq!(apply(&removing, "x", ""), Err(ResizeRefusal::StillRemoving("a".into())));
        assert_eq!(apply(&list(), "x", "y"), Err(ResizeRefusal::NoSuchNode("y".into())));
        assert_eq!(apply(&list(), "a", "b"), Err(ResizeRefusal::KnownNode("a".into())));
        assert_eq!(apply(&of_size(1), "", "a"), Err(ResizeRefusal::LastNode));
        assert_eq!(apply(&of_size(7), "x", ""), Err(ResizeRefusal::TooMany));
        assert_eq!(apply(&of_size(7), "x", "a").unwrap().servers.adding(), Some(NodeIndex(7)));
    }
}
