//! The state: nodes, messages under way, and what daemons know.
//!
//! Messages are never removed from the network: "sent" is a mark on the round that sent the
//! message, which may arrive at any later time, or never. Everything is a small number, so that two
//! ways to the same situation give the same state.
//!
//! Numbers stand for names. A data ballot is 1, 2, …, and 0 is "absent". A list ballot is similar,
//! and list 0 is the founding's. The version id (vid) of a value is the ballot of the attempt that
//! made it. Incarnation id 0 is none, 1 is that of the founding, and the attempt at list ballot `n`
//! proposes incarnation id `n + 1`.

/// Number of nodes, and quorum.
pub const N: usize = 3;
pub const Q: u32 = 2;
/// Largest numbers of data ballots and list ballots. They determine the size of a state.
pub const DATA: usize = 4;
pub const LISTS: usize = 4;

/// One bit for each node or list.
pub type Set = u8;

pub fn has(set: Set, index: usize) -> bool {
    set >> index & 1 == 1
}

pub fn with(set: Set, index: usize) -> Set {
    set | 1 << index
}

/// A node's record of a register. The value itself is not stored, because each ballot has at most
/// one, see [`Round::vid`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Record {
    pub promise: u8,
    pub ballot: u8,
    pub copied: bool,
}

impl Record {
    /// Every stored record has a promise, even one without a value.
    pub fn exists(&self) -> bool {
        self.promise > 0
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Node {
    pub incarnation: u8,
    /// `end_join` was accepted under this incarnation id, so merges are refused.
    pub ended: bool,
    pub record: Record,
    pub floor: u8,
    /// The node's copy of the member list, with promise and ballot of that register.
    pub list: Record,
    /// Data that was saved to disk at some time, for a restart with old data: record, floor and
    /// list.
    pub saved: Option<(Record, u8, Record)>,
    /// Only for a mutant: the accepted ballot that the latest join has removed.
    pub wiped: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Phase {
    /// Not started. Only retries and changes without effect start at a time that matters; the
    /// others start in [`Phase::Prepare`].
    #[default]
    Idle,
    Prepare,
    Accept,
    /// Answered to the client without an accept, or given up for a retry.
    Over,
}

/// An attempt on the data register under one ballot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Round {
    pub phase: Phase,
    /// The list that the daemon uses now. Answers under others are ignored.
    pub list: u8,
    /// The lists under which a prepare and an accept were sent.
    pub prepares: Set,
    pub accepts: Set,
    /// Promises that count, as (ballot, copied, floor).
    pub promised: [Option<(u8, bool, u8)>; N],
    /// Nodes whose accept counts under `list`.
    pub accepted: Set,
    /// The value that this one is based on, and the vid of the accepted value: a new one, or an
    /// older one if the attempt only finishes it.
    pub base: u8,
    pub vid: u8,
    /// q accepts counted, so a client may have got an answer.
    pub committed: bool,
    /// The ballots that were known to be committed when a change without effect started.
    pub began: Set,
}

/// State of one node in a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Entry {
    /// With this incarnation id.
    Member(u8),
    Joining(u8),
    #[default]
    Unset,
}

pub type List = [Entry; N];

/// An attempt on the member list under one list ballot. Slot 0 is the founding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ListRound {
    pub proposed: bool,
    /// Promises as (accepted ballot, incarnation id).
    pub promised: [Option<(u8, u8)>; N],
    pub base: u8,
    pub vid: u8,
    /// The list, in the slot of the attempt that made it.
    pub list: List,
    /// Nodes that accepted and count under the previous list. With q of them the list is committed.
    pub taken: Set,
    /// Nodes that accepted and count under this list. With q of them other daemons can read it as
    /// committed.
    pub readable: Set,
}

/// The join with the incarnation id that list ballot `n` proposed, in slot `n`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Join {
    /// `begin_join` was delivered. It is sent once.
    pub begun: bool,
    /// Data read from each source: a merge under way.
    pub merges: [Option<(Record, u8, Record)>; N],
    /// Sources whose merge was accepted.
    pub merged: Set,
    pub ended: bool,
}

/// A quorum read, which takes one round trip.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Reader {
    pub phase: Phase,
    pub list: u8,
    pub began: Set,
    pub answers: [Option<(u8, bool)>; N],
}

/// An attempt to remove the record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Forget {
    pub phase: Phase,
    pub list: u8,
    pub answers: [Option<(u8, bool)>; N],
    pub ballot: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct State {
    pub nodes: [Node; N],
    /// By ballot. Slot 0 stands for "absent".
    pub rounds: [Round; DATA + 1],
    pub lists: [ListRound; LISTS + 1],
    pub joins: [Join; LISTS + 1],
    pub reader: Reader,
    pub forget: Forget,
    pub restarts: u8,
    /// A read returned something older than what was acknowledged before it started.
    pub stale: bool,
}

impl State {
    /// The list with this vid.
    pub fn list(&self, vid: u8) -> &List {
        &self.lists[usize::from(vid)].list
    }

    /// The vid of the list that a node has.
    pub fn own_list(&self, node: usize) -> u8 {
        self.lists[usize::from(self.nodes[node].list.ballot)].vid
    }

    /// The newest committed list.
    pub fn agreed_list(&self) -> u8 {
        let agreed = self.lists.iter().rev().find(|round| round.taken.count_ones() >= Q);
        agreed.expect("the founding's list is agreed on").vid
    }

    /// The vid of the value under a ballot.
    pub fn vid(&self, ballot: u8) -> u8 {
        self.rounds[usize::from(ballot)].vid
    }

    /// Whether the value `vid` is `older` or based on it. Every value is based on the absent one.
    pub fn comes_from(&self, mut vid: u8, older: u8) -> bool {
        while vid != older && vid != 0 {
            vid = self.rounds[usize::from(vid)].base;
        }
        vid == older
    }

    /// The vid of the oldest value in a value's chain, which was based on an absent record.
    pub fn root(&self, mut vid: u8) -> u8 {
        while self.rounds[usize::from(vid)].base != 0 {
            vid = self.rounds[usize::from(vid)].base;
        }
        vid
    }

    /// Ballots that a client may know to be committed.
    pub fn committed(&self) -> Set {
        (1..=DATA).filter(|b| self.rounds[*b].committed).fold(0, with)
    }

    /// Returns the same state for this one and its mirror image, in which nodes 0 and 1 are
    /// swapped. The rules treat these nodes alike.
    pub fn canonical(self) -> State {
        let mirrored = self.mirrored();
        if mirrored < self { mirrored } else { self }
    }

    fn mirrored(mut self) -> State {
        let swap = |set: &mut Set| *set = *set & !3 | (*set & 1) << 1 | *set >> 1 & 1;
        self.nodes.swap(0, 1);
        for round in &mut self.rounds {
            round.promised.swap(0, 1);
            swap(&mut round.accepted);
        }
        for round in &mut self.lists {
            round.promised.swap(0, 1);
            round.list.swap(0, 1);
            swap(&mut round.taken);
            swap(&mut round.readable);
        }
        for join in &mut self.joins {
            join.merges.swap(0, 1);
            swap(&mut join.merged);
        }
        self.reader.answers.swap(0, 1);
        self.forget.answers.swap(0, 1);
        self
    }
}
