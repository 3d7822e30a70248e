//! [`Evidence`]: the state of the servers before a recovery. [`Evidence::verdict`] concludes which data to keep, how long
//! to wait, and what may be lost. Pure.
//!
//! A short wait and "nothing was lost" need a yes from q nodes. Unknown counts as no.
//! `docs/internals/design/recovery.md#evidence` has the reasons.

use std::fmt;

use super::{MemberList, RecoveryLoss};
use crate::node::SyncPolicy;
use crate::node::key_loss::KeyLoss;
use crate::runtime::mutant;
use crate::types::ids::NodeIndex;
use crate::types::quorum::ClusterSize;

/// The data of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holding {
    /// It does not answer.
    Silent,
    /// It is empty, was no member, or has the files of an earlier incarnation.
    Nothing,
    /// It has a member's files, but other nodes remember later writes.
    Short,
    /// It may have deleted keys by itself.
    Holes(KeyLoss),
    /// It has a member's data, as far as the other nodes remember.
    Kept(Freshness),
}

/// Whether a server has each saved write that the recovering daemon knows of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// It has.
    Current,
    /// It lacks some.
    Behind,
    /// It is a copy, a former replica or was adopted, or has loaded a snapshot. Its data may be of any age.
    Unknown,
}

/// The evidence about one of the N nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeEvidence {
    /// The node.
    pub node: NodeIndex,
    /// Its data.
    pub holding: Holding,
    /// Whether q other nodes have got everything that it had.
    pub is_drained: bool,
    /// The weaker of its policy now and before its restart; `None` if that is unknown.
    pub policy: Option<SyncPolicy>,
}

/// All that a recovery decides by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// N and q.
    pub size: ClusterSize,
    /// One entry for each of the N nodes.
    pub nodes: Vec<NodeEvidence>,
    /// Whether the daemon has used a later member list than any server has.
    pub lacks_known_list: bool,
    /// What an interrupted attempt has concluded. It has changed the servers, so they may look better than they are.
    pub earlier: Option<RecoveryOutcome>,
}

/// For how long no locks are granted after a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    /// For the longest lease that the member list records.
    Recorded,
    /// For the longest lease that the settings allow, because the list may be too old.
    Longest,
}

/// The loss and the wait of a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryOutcome {
    /// What may be lost; [`RecoveryLoss::None`] for nothing.
    pub loss: RecoveryLoss,
    /// The wait.
    pub wait: Wait,
    /// Why nodes were not trusted, if they may have lost keys.
    pub cause: Option<KeyLoss>,
}

/// The sources and the outcome of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryVerdict {
    /// The nodes whose records are merged.
    pub sources: Vec<NodeIndex>,
    /// The nodes that are emptied and get the records of the sources, so that there are q members.
    pub refilled: Vec<NodeIndex>,
    /// Whether the sources have each acknowledged write that had reached the disks.
    pub are_enough: bool,
    /// What that costs.
    pub outcome: RecoveryOutcome,
}

impl Evidence {
    /// Concludes what to do. At least q nodes must answer.
    pub fn verdict(&self) -> RecoveryVerdict {
        let quorum = self.size.quorum();
        let those = |test: &dyn Fn(&NodeEvidence) -> bool| -> Vec<NodeIndex> {
            self.nodes.iter().filter(|node| test(node)).map(|node| node.node).collect()
        };
        let answering = those(&|node| node.holding != Holding::Silent);
        let trusted = those(&|node| matches!(node.holding, Holding::Kept(_)));
        // Any q nodes include one that has a value. A drained node is never the only one, so it needs no data.
        let drained = those(&|node| node.is_drained && !trusted.contains(&node.node));
        mutant!(DrainedNodeMerged, let drained = Vec::new());
        let are_enough = !trusted.is_empty() && trusted.len() + drained.len() >= quorum;

        let syncing = |least| those(&|node| node.has_synced(least)).len();
        let have_all = are_enough && syncing(SyncPolicy::Always) + drained.len() >= quorum;
        // A drain does not wait for the disks, so only the sources vouch for the list on them.
        let have_list = have_all || syncing(SyncPolicy::EverySecond) >= quorum;
        let lacks_known_list = self.lacks_known_list;
        mutant!(ShortFilesTrusted, let lacks_known_list = false);
        let wait = if have_list && !lacks_known_list { Wait::Recorded } else { Wait::Longest };
        let loss = match (answering.len() == self.size.nodes(), are_enough, have_all && !lacks_known_list) {
            (false, ..) => RecoveryLoss::NotAsked,
            (true, false, _) => RecoveryLoss::Anything,
            (true, true, false) => RecoveryLoss::LatestWrites,
            (true, true, true) => RecoveryLoss::None,
        };
        let cause = self.nodes.iter().filter_map(NodeEvidence::key_loss).min().filter(|_| !are_enough);
        let now = RecoveryOutcome { loss, wait, cause };
        let earlier = self.earlier.unwrap_or(now);
        let outcome = RecoveryOutcome {
            loss: loss.max(earlier.loss),
            wait: wait.max(earlier.wait),
            cause: earlier.cause.or(cause),
        };

        let sources = if are_enough { trusted } else { answering.clone() };
        // As few as possible: q nodes without a record would outvote a source whose record is damaged.
        let mut refilled: Vec<_> = answering.into_iter().filter(|node| !sources.contains(node)).collect();
        refilled.sort_by_key(|node| !drained.contains(node));
        refilled.truncate(quorum.saturating_sub(sources.len()));
        RecoveryVerdict { sources, refilled, are_enough, outcome }
    }
}

impl RecoveryOutcome {
    /// The outcome of the recovery that has made this list, or one before it.
    pub fn of(list: &MemberList) -> Self {
        Self {
            loss: if list.has_lost_nothing() { RecoveryLoss::None } else { list.loss },
            wait: if list.wait_ms.is_some() { Wait::Recorded } else { Wait::Longest },
            cause: list.key_loss(),
        }
    }
}

/// What may be lost, for operators.
impl fmt::Display for RecoveryOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(cause) = self.cause {
            write!(f, "servers {cause}. So ")?;
        }
        f.write_str(match self.loss {
            RecoveryLoss::None => {
                return f.write_str(
                    "nothing was lost, because enough nodes still had their data and sync each write. That assumes \
                     that they did so until their restart, evicted no keys just before it, and have no files from a backup",
                );
            }
            RecoveryLoss::LatestWrites => {
                "enough nodes still had their data. Acknowledged writes may be lost if they were not yet on disk (see \
                 appendfsync) or on a replica that took over, or are newer than repaired or restored files"
            }
            RecoveryLoss::Anything => {
                "too few nodes are known to have all data: writes may be lost, and removed data may be back"
            }
            RecoveryLoss::Everything => "all nodes were empty, and all data is lost",
            RecoveryLoss::NotAsked => {
                "not all nodes answered: writes that only the missing nodes had are lost, and removed data may be back"
            }
        })?;
        f.write_str(
            ". The latest fencing tokens and versions may be forgotten, too: new ones are higher only if the daemons' \
             clocks are right",
        )
    }
}

/// Describes the server's data for operators.
impl fmt::Display for NodeEvidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.holding {
            Holding::Silent if self.is_drained => {
                return f.write_str("does not answer; other nodes got all its data");
            }
            Holding::Silent => return f.write_str("does not answer"),
            Holding::Nothing if self.is_drained => {
                return f.write_str("was no member; other nodes got all its data");
            }
            Holding::Nothing => return f.write_str("is empty, or has no data of a member"),
            Holding::Holes(cause) => return write!(f, "{cause}"),
            Holding::Short | Holding::Kept(Freshness::Behind) => "has its data, but lacks the latest writes",
            Holding::Kept(Freshness::Current) => "has its data",
            Holding::Kept(Freshness::Unknown) => "has data of unknown age",
        })?;
        f.write_str(match self.policy {
            Some(SyncPolicy::Always) => "; syncs each write",
            Some(SyncPolicy::EverySecond) => "; may sync a write a second late",
            Some(SyncPolicy::Never) => "; does not sync reliably",
            None => "; it is unknown when it syncs",
        })
    }
}

impl NodeEvidence {
    /// Whether it is known to have what a server with this policy keeps in a power cut.
    fn has_synced(&self, least: SyncPolicy) -> bool {
        mutant!(
            ShortFilesTrusted,
            return matches!(self.holding, Holding::Kept(_)) && self.policy >= Some(least)
        );
        self.holding == Holding::Kept(Freshness::Current) && self.policy >= Some(least)
    }

    fn key_loss(&self) -> Option<KeyLoss> {
        if let Holding::Holes(cause) = self.holding { Some(cause) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One word for each node. It begins with its data: `+` current, `<` behind, `?` of unknown age, `s` short, `v`
    /// evicted, `0` nothing, `-` silent. Then its policy: `a` always, `e` every second, `n` never, or nothing for
    /// unknown. `d` marks a drained node.
    fn evidence(words: &str) -> Evidence {
        let node = |(node, word): (u8, &str)| NodeEvidence {
            node: NodeIndex(node),
            holding: match &word[..1] {
                "+" => Holding::Kept(Freshness::Current),
                "<" => Holding::Kept(Freshness::Behind),
                "?" => Holding::Kept(Freshness::Unknown),
                "s" => Holding::Short,
                "v" => Holding::Holes(KeyLoss::Evicted),
                "0" => Holding::Nothing,
                _ => Holding::Silent,
            },
            is_drained: word.contains('d'),
            policy: [('a', SyncPolicy::Always), ('e', SyncPolicy::EverySecond), ('n', SyncPolicy::Never)]
                .into_iter()
                .find_map(|(letter, policy)| word.contains(letter).then_some(policy)),
        };
        let nodes: Vec<_> = (0..).zip(words.split(' ')).map(node).collect();
        Evidence {
            size: ClusterSize::new(nodes.len()).unwrap(),
            nodes,
            lacks_known_list: false,
            earlier: None,
        }
    }

    #[test]
    fn evidence_decides_sources_wait_and_loss() {
        use RecoveryLoss::{Anything, LatestWrites, None as Nothing, NotAsked};
        use Wait::{Longest, Recorded};
        for (words, sources, refilled, wait, loss) in [
            ("+a", "0", "", Recorded, Nothing),
            ("+a +a +a", "012", "", Recorded, Nothing),
            ("+a +a 0a", "01", "", Recorded, Nothing),
            ("+a +a +n", "012", "", Recorded, Nothing),
            ("+a +e +n", "012", "", Recorded, LatestWrites),
            ("+e +e +e", "012", "", Recorded, LatestWrites),
            ("+a +n +n", "012", "", Longest, LatestWrites),
            // Unknown never passes for yes.
            ("+a + +", "012", "", Longest, LatestWrites),
            ("?a ?a ?a", "012", "", Longest, LatestWrites),
            // Files that are known to be short vouch for nothing.
            ("<a <a +a", "012", "", Longest, LatestWrites),
            ("<e <e <e", "012", "", Longest, LatestWrites),
            ("<a +a +a", "012", "", Recorded, Nothing),
            ("sa sa +a", "012", "", Longest, Anything),
            ("va va +a", "012", "", Longest, Anything),
            ("0a 0a 0a", "012", "", Longest, Anything),
            ("+a +a -", "01", "", Recorded, NotAsked),
            ("+a 0a -", "01", "", Longest, NotAsked),
            // A drained node counts, and its old data stays out.
            ("0a +a 0ad", "1", "2", Recorded, Nothing),
            ("0e +e 0ed", "1", "2", Longest, LatestWrites),
            ("0a +a -d", "1", "0", Recorded, NotAsked),
            ("+a +a 0ad", "01", "", Recorded, Nothing),
            ("0a 0a 0ad", "012", "", Longest, Anything),
            ("0a 0a +a 0ad 0ad", "2", "34", Recorded, Nothing),
            ("0a 0a +a +a 0ad", "23", "4", Recorded, Nothing),
            ("0a 0a 0a +a 0ad", "01234", "", Longest, Anything),
        ] {
            let RecoveryVerdict { sources: merged, refilled: emptied, outcome, .. } =
                evidence(words).verdict();
            let digits = |nodes: Vec<NodeIndex>| nodes.iter().map(NodeIndex::to_string).collect::<String>();
            let found = (digits(merged), digits(emptied), outcome.wait, outcome.loss);
            assert_eq!(found, (sources.to_owned(), refilled.to_owned(), wait, loss), "{words}");
        }
    }

    #[test]
    fn message_names_loss_and_cause() {
        for (words, part) in [
            ("+a +a +a", "nothing was lost"),
            ("<a <a +a", "Acknowledged writes may be lost"),
            ("va va +a", "servers evicted keys"),
            ("+a +a -", "only the missing nodes had"),
        ] {
            let message = evidence(words).verdict().outcome.to_string();
            assert!(message.contains(part), "{words}: {message}");
        }
    }

    #[test]
    fn missing_list_is_a_loss() {
        let outcome = Evidence { lacks_known_list: true, ..evidence("+a +a +a") }.verdict().outcome;
        assert_eq!((outcome.wait, outcome.loss), (Wait::Longest, RecoveryLoss::LatestWrites));
    }

    #[test]
    fn second_attempt_is_no_better_than_the_first() {
        let first = evidence("va va +a").verdict().outcome;
        assert_eq!(first.cause, Some(KeyLoss::Evicted));
        assert_eq!(Evidence { earlier: Some(first), ..evidence("+a +a +a") }.verdict().outcome, first);
        assert_eq!(evidence("va +a +a").verdict().outcome.cause, None, "that eviction has cost nothing");
    }
}
