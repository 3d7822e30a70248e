//! [`Outage`]: what happens to the servers in a run, and how a recovery must end after that. It uses none of the
//! engine's rules of evidence.

use std::time::Duration;

use majorityd_engine::consensus::maintenance::recovery::RecoveryMode;
use majorityd_engine::consensus::members::{MemberList, MemberState, RecoveryLoss};

use crate::random::Random;
use crate::world::disk::{Disk, DiskSettings};
use crate::world::options::{LockWorkload, RunOptions};

#[derive(Clone, Copy, Debug)]
pub(super) struct Outage {
    nodes: usize,
    /// Servers that sync every second have had that second, so they keep everything, too.
    pub disk: DiskSettings,
    /// The node that is out and drained before the power fails. It has its old files afterwards.
    pub out: Option<usize>,
    /// The node that comes back empty.
    pub emptied: Option<usize>,
    /// The node that does not come back.
    pub silent: Option<usize>,
    /// How long a message takes, if not up to 2 ms.
    pub one_way: Option<Duration>,
    /// How often the daemon that recovers dies or pauses.
    pub interruptions: usize,
    /// Whether messages are also lost or late, and daemons stall.
    pub is_noisy: bool,
    /// Whether the servers come back up to a minute apart.
    pub is_staggered: bool,
    /// Whether they rewrite their files when they are back.
    pub has_rewrites: bool,
    /// Whether the daemons may recover by themselves although that may lose data.
    allows_loss: bool,
}

impl Outage {
    pub fn draw(random: &mut Random) -> Self {
        let nodes = [3, 3, 5][random.index(3)];
        let order = random.pick(nodes, 3);
        let is_lost = random.chance(40);
        // Of three nodes, only one member may fail.
        let may_be_silent = nodes > 3 || !is_lost;
        let silent = (may_be_silent && random.chance(25)).then_some(order[2]);
        Self {
            nodes,
            disk: if random.chance(75) { DiskSettings::ALWAYS } else { DiskSettings::EVERY_SECOND },
            out: random.chance(60).then_some(order[0]),
            emptied: is_lost.then_some(order[1]),
            silent,
            one_way: random.chance(40).then(|| Duration::from_millis(1 + random.below(50))),
            interruptions: [0, 2, 3, 5, 8][random.index(5)],
            // A recovery that need not wait for all nodes would leave out one whose answer is lost.
            is_noisy: silent.is_none() && random.chance(30),
            // For the same reason, it would leave out one that is slow.
            is_staggered: silent.is_none() && random.chance(40),
            has_rewrites: random.chance(30),
            allows_loss: silent.is_some() || random.chance(25),
        }
    }

    pub fn options(&self, random: &mut Random) -> RunOptions {
        RunOptions {
            nodes: self.nodes,
            daemons: [8, 8, 12, 16, 24, 32][random.index(6)],
            recovery: match (self.silent, self.allows_loss) {
                (Some(_), _) => RecoveryMode::Available,
                (None, true) => RecoveryMode::Automatic,
                (None, false) => RecoveryMode::Lossless,
            },
            disk: Disk::new(self.disk),
            bootstrap: true,
            is_crowded: false,
            clients: 2,
            locks: LockWorkload::default(),
            ..RunOptions::draw_without_steps(random)
        }
    }

    /// Whether the servers can prove that they have lost nothing.
    pub fn is_provably_lossless(&self) -> bool {
        self.disk == DiskSettings::ALWAYS && self.silent.is_none()
    }

    /// Whether no recovery may begin until an operator agrees.
    pub fn needs_operator(&self) -> bool {
        !self.allows_loss && !self.is_provably_lossless()
    }

    /// Checks the list that confirms the recovery.
    pub fn judge(&self, list: &MemberList) -> Result<(), String> {
        let quorum = self.nodes / 2 + 1;
        let is_complete = |node: &usize| ![self.out, self.emptied, self.silent].contains(&Some(*node));
        let complete: Vec<_> = (0..self.nodes).filter(is_complete).collect();
        let members: Vec<_> =
            (0..self.nodes).filter(|node| list.entries[*node].state == MemberState::Member).collect();
        if members.len() != complete.len().max(quorum) || !complete.iter().all(|node| members.contains(node))
        {
            return Err(format!("the nodes {complete:?} have all data, but the members are {members:?}"));
        }
        let is_right = match self.silent {
            Some(_) => list.loss == RecoveryLoss::NotAsked,
            None if self.is_provably_lossless() => list.has_lost_nothing() && !list.may_have_lost(),
            None if complete.len() >= quorum => list.has_lost_last_second(),
            None => list.loss == RecoveryLoss::LatestWrites && !list.has_lost_nothing(),
        };
        if !is_right {
            return Err(format!("the recovery reports the wrong loss: {list:?}"));
        }
        let has_synced_list = self.disk == DiskSettings::ALWAYS || complete.len() >= quorum;
        if list.wait_ms.is_some() != has_synced_list {
            return Err(format!("the recovery has the wrong wait: {list:?}"));
        }
        Ok(())
    }
}
