//! [`MemberChange`]: how the member list changes. Pure.

use std::time::Duration;

use crate::node::SyncPolicy;
use crate::node::operation::Stamp;
use crate::runtime::mutant;
use crate::types::duration::duration_as_text;
use crate::types::ids::{ClusterId, Incarnation, NodeIndex, ProposerId};

use super::list_state::ListAnswer;
use super::resize::ResizeRequest;
use super::{
    Absence, ClusterLevel, DrainOrder, LeaseLimits, Member, MemberList, MemberState, RecoveryLoss, Resize,
};

/// A change of the member list. It names the entry that it was meant for and applies to no other,
/// so a repeat is harmless.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Confirms a founding: q members have the listed incarnation.
    ConfirmFounding,
    /// Lets a node join. It answered without its listed incarnation, or its join has stalled, or it was
    /// out and is back.
    Rejoin {
        /// The node.
        node: NodeIndex,
        /// The entry that the change was meant for.
        was: Member,
        /// The id of its new incarnation.
        fresh: Incarnation,
    },
    /// Makes a joining node a member: the copy to it is complete.
    Promote {
        /// The node.
        node: NodeIndex,
        /// The incarnation that the copy was for.
        incarnation: Incarnation,
    },
    /// Puts a node out, because no daemon has reached it for long.
    PutOut {
        /// The node.
        node: NodeIndex,
        /// The entry that the change was meant for.
        was: Member,
        /// The drain that follows if the node was a member.
        drain: DrainOrder,
    },
    /// Makes a node a member again that is back before its drain has ended, and has its incarnation. It is like
    /// one that was only unreachable, because no garbage was removed.
    Readmit {
        /// The node.
        node: NodeIndex,
        /// The mark of its drain.
        mark: u64,
    },
    /// Notes that q members have everything that a node had which is out.
    Drained {
        /// The node.
        node: NodeIndex,
        /// The mark of its drain.
        mark: u64,
    },
    /// Ends the absence of a drained node whose copy is complete. This must be committed before its promotion: the
    /// node counts for that itself, so a member may miss it, and a recovery would take the node for drained.
    EndAbsence {
        /// The node.
        node: NodeIndex,
        /// The incarnation that the copy was for.
        incarnation: Incarnation,
    },
    /// Begins to add or remove a node, or cancels that.
    Resize(ResizeRequest),
    /// Gives a drain to another daemon.
    TakeOver {
        /// The drain that the change was meant for.
        was: DrainOrder,
        /// The daemon that runs the drain from now on.
        daemon: ProposerId,
    },
    /// Removes a node: the drain for this resize is complete.
    Remove(Resize),
    /// Confirms a recovery: q nodes have all the data that was kept.
    ConfirmRecovery {
        /// The entries of the list that the recovery made.
        entries: Vec<Member>,
    },
    /// Ends the wait of a new cluster: no client can have a lease from before.
    EndWait {
        /// The stamp of the founding that the change was meant for.
        waiting: Stamp,
    },
    /// Notes that the wait after a recovery is over, for daemons that can no longer measure it.
    NoteWaited {
        /// The stamp of the recovery.
        recovery: Stamp,
        /// How long the wait was when it ended.
        length: Duration,
    },
    /// Ends the wait after a recovery, because an operator has stopped all holders.
    CutWait {
        /// The stamp of the recovery.
        recovery: Stamp,
        /// A new mark for the limits.
        mark: u64,
    },
    /// Makes the wait after a recovery longer, because the files lacked a list that this daemon has used.
    ProlongWait {
        /// The stamp of the recovery.
        recovery: Stamp,
        /// The longest lease that may still run, in milliseconds.
        running_ms: u64,
    },
    /// Notes when nodes sync their writes.
    NotePolicies {
        /// The mark of the limits in the list that the change was meant for. Each note changes it, so that a late note
        /// does not undo a newer one.
        was: u64,
        /// The policies of the nodes.
        policies: Vec<(NodeIndex, SyncPolicy)>,
    },
    /// Gives the same list a new vid, so that rounds under way count their answers again.
    Renew,
    /// Shuts out the daemons that don't support this level.
    RaiseLevel(ClusterLevel),
    /// Records that the settings of a daemon allow longer leases.
    RaiseTtl {
        /// The longest TTL, in milliseconds.
        ttl_max_ms: u64,
    },
    /// Takes an operator's word that no daemon allows longer leases any more. The caller has seen that no wait is running.
    LowerTtl {
        /// The mark of the limits at that time. Each change that begins or prolongs a wait changes it.
        was: u64,
        /// The longest TTL, in milliseconds.
        ttl_max_ms: u64,
    },
    /// Changes how long leases may be.
    LimitLeases {
        /// The mark of the limits that the change was meant for.
        was: u64,
        /// The new limits.
        new: LeaseLimits,
    },
}

impl std::fmt::Display for MemberChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            MemberChange::ConfirmFounding => f.write_str("founding confirmed"),
            MemberChange::Rejoin { node, .. } => write!(f, "node {node} must rejoin"),
            MemberChange::Promote { node, .. } => write!(f, "node {node} is a member"),
            MemberChange::PutOut { node, .. } => write!(f, "node {node} is out"),
            MemberChange::Readmit { node, .. } => {
                write!(f, "node {node} is a member again, with its own data")
            }
            MemberChange::EndAbsence { node, .. } => write!(f, "node {node} has its copy"),
            MemberChange::Drained { node, .. } => write!(f, "the members have all data of node {node}"),
            MemberChange::Resize(_) => f.write_str("a resize was planned or canceled"),
            MemberChange::TakeOver { daemon, .. } => {
                write!(f, "daemon {daemon} goes on with a drain")
            }
            MemberChange::Remove(_) => f.write_str("a node was removed"),
            MemberChange::ConfirmRecovery { .. } => f.write_str("recovery confirmed"),
            MemberChange::EndWait { .. } => f.write_str("the cluster is new and grants locks"),
            MemberChange::NoteWaited { .. } => f.write_str("the wait after the last recovery is over"),
            MemberChange::CutWait { .. } => f.write_str("an operator has ended the wait after the recovery"),
            MemberChange::ProlongWait { running_ms, .. } => write!(
                f,
                "the wait after the recovery lasts {}, because the files lacked the latest member list",
                duration_as_text(Duration::from_millis(*running_ms))
            ),
            MemberChange::NotePolicies { .. } => f.write_str("the persistence of the nodes was noted"),
            MemberChange::Renew => f.write_str("the list was renewed"),
            MemberChange::RaiseLevel(level) => write!(f, "the cluster has level {}", level.number),
            MemberChange::RaiseTtl { ttl_max_ms } | MemberChange::LowerTtl { ttl_max_ms, .. } => {
                write!(f, "the longest TTL is {}", duration_as_text(Duration::from_millis(*ttl_max_ms)))
            }
            MemberChange::LimitLeases { new, .. } => {
                let [granted, running] =
                    [new.granted_ms, new.running_ms].map(|ms| duration_as_text(Duration::from_millis(ms)));
                write!(f, "leases of up to {granted} may be granted, and of up to {running} may still run")
            }
        }
    }
}

impl MemberChange {
    /// Returns the new list, or `None` if there is nothing to change.
    pub fn apply(&self, old: &MemberList) -> Option<MemberList> {
        let mut list = old.clone();
        match self {
            MemberChange::ConfirmFounding if list.is_recovering() => return None,
            MemberChange::ConfirmFounding => list.founding = false,
            MemberChange::Rejoin { node, was, fresh } => {
                let entry = list.entries.get_mut(usize::from(node.0))?;
                if entry == was {
                    *entry = Member { state: MemberState::Joining, incarnation: *fresh };
                    // Before the end of its drain, a node joins only if it has lost its data.
                    list.absences.retain(|absence| absence.node != *node || absence.drain.is_none());
                }
            }
            MemberChange::Promote { node, incarnation } => {
                let entry = list.entries.get_mut(usize::from(node.0))?;
                if *entry == (Member { state: MemberState::Joining, incarnation: *incarnation }) {
                    entry.state = MemberState::Member;
                    list.absences.retain(|absence| absence.node != *node);
                    if let Some(resize) = list.servers.resize.take_if(|resize| resize.adding == Some(*node)) {
                        list.servers.resize = resize.removing.map(|_| Resize { adding: None, ..resize });
                    }
                }
            }
            MemberChange::PutOut { .. } | MemberChange::Readmit { .. } | MemberChange::Drained { .. }
                if list.is_recovering() =>
            {
                return None;
            }
            MemberChange::PutOut { node, was, drain } => {
                let leaves_quorum = list.has_quorum_besides(*node);
                let entry = list.entries.get_mut(usize::from(node.0))?;
                if entry == was && leaves_quorum {
                    entry.state = MemberState::Out;
                    if was.state == MemberState::Member {
                        list.absences.push(Absence { node: *node, drain: Some(*drain) });
                    }
                }
            }
            MemberChange::Readmit { node, mark } => {
                list.drain_of(*node).filter(|drain| drain.mark == *mark)?;
                list.absences.retain(|absence| absence.node != *node);
                list.entries[usize::from(node.0)].state = MemberState::Member;
            }
            MemberChange::EndAbsence { node, incarnation } => {
                let joining = Member { state: MemberState::Joining, incarnation: *incarnation };
                if list.entry(*node) == Some(&joining) && !list.is_recovering() {
                    list.absences.retain(|absence| absence.node != *node);
                }
            }
            MemberChange::Drained { node, mark } => {
                let absence = list.absences.iter_mut().find(|absence| absence.node == *node)?;
                absence.drain.take_if(|drain| drain.mark == *mark)?;
            }
            MemberChange::Resize(_) if list.founding => return None,
            MemberChange::Resize(request) => list = request.apply(old).ok()?,
            MemberChange::TakeOver { was, daemon } => {
                let of_resize = list.servers.resize.iter_mut().map(|it| (&mut it.daemon, it.mark));
                let of_absences = list.absences.iter_mut().flat_map(|absence| &mut absence.drain);
                let mut drains = of_resize.chain(of_absences.map(|it| (&mut it.daemon, it.mark)));
                *drains.find(|(runner, mark)| (**runner, *mark) == (was.daemon, was.mark))?.0 = *daemon;
            }
            MemberChange::Remove(was) => {
                let node = list.servers.resize.take_if(|resize| resize.mark == was.mark)?.removing?;
                list.remove(node);
                if !list.has_quorum_besides(node) {
                    return None;
                }
            }
            MemberChange::ConfirmRecovery { entries } => {
                if list.is_recovering() && list.entries == *entries {
                    list.founding = false;
                    list.before = Vec::new();
                    // Each member has got all data that was kept.
                    let others = old.nodes().filter(|(_, it)| it.state != MemberState::Member);
                    list.absences = others.map(|(node, _)| Absence { node, drain: None }).collect();
                }
            }
            MemberChange::EndWait { waiting } => {
                if list.founding_wait() == Some(*waiting) {
                    list.recovery = None;
                    list.leases = list.leases.after_wait(*waiting).unwrap_or(list.leases);
                }
            }
            MemberChange::NoteWaited { recovery, length } => {
                if list.recovery == Some(*recovery) && list.wait() <= *length && !list.founding {
                    list.wait_ms = Some(0);
                }
            }
            MemberChange::CutWait { recovery, mark } => {
                if list.recovery == Some(*recovery) && !list.wait().is_zero() && !list.founding {
                    // The stamp stays, because a paused daemon learns from it that its promises may be lost. Under the
                    // new mark, the next recovery still waits for the long leases from before this one.
                    (list.wait_ms, list.leases.mark) = (Some(0), *mark);
                    mutant!(CutWaitDropsStamp, list.recovery = None);
                }
            }
            MemberChange::ProlongWait { recovery, running_ms } => {
                let wait = list.wait();
                let running = Duration::from_millis(*running_ms);
                if list.recovery == Some(*recovery) && !wait.is_zero() && wait < running && !list.founding {
                    list.ttl_max_ms = list.ttl_max_ms.max(*running_ms);
                    list.wait_ms = list.wait_ms.map(|_| *running_ms);
                    list.leases = list.leases.uncertain(running, list.leases.mark.wrapping_add(1));
                }
            }
            MemberChange::NotePolicies { was, policies } => {
                policies.iter().for_each(|(node, policy)| list.note_policy(*node, *policy));
                if old.leases.mark != *was || list == *old {
                    return None;
                }
                list.leases.mark = was.wrapping_add(1);
            }
            MemberChange::Renew => return (!list.founding).then_some(list),
            MemberChange::RaiseLevel(level) if level.number > list.level.number => list.level = level.clone(),
            MemberChange::RaiseLevel(_) => {}
            MemberChange::RaiseTtl { ttl_max_ms } if *ttl_max_ms > list.ttl_max_ms => {
                list.ttl_max_ms = *ttl_max_ms;
                if list.recovery.is_some() && list.wait_ms.is_none() {
                    // That daemon may have granted such leases before the recovery.
                    let mark = list.leases.mark.wrapping_add(1);
                    list.leases = list.leases.uncertain(Duration::from_millis(*ttl_max_ms), mark);
                }
            }
            MemberChange::RaiseTtl { .. } => {}
            MemberChange::LowerTtl { was, ttl_max_ms } => {
                let fits = (list.leases.running_ms..list.ttl_max_ms).contains(ttl_max_ms);
                if list.leases.mark == *was && fits && !list.founding {
                    // Without a recorded end, a daemon with the higher setting would begin the last wait again.
                    (list.ttl_max_ms, list.wait_ms) = (*ttl_max_ms, Some(0));
                }
            }
            MemberChange::LimitLeases { was, new } => {
                if list.leases.mark == *was {
                    list.leases = *new;
                    // A stored lease of an item may be longer than any daemon's limit.
                    list.ttl_max_ms = list.ttl_max_ms.max(new.running_ms);
                }
            }
        }
        (list != *old).then_some(list)
    }
}

/// Makes the first list of a new cluster. If a founding got stuck and is started over, `kept` has
/// its list and the promises on the new one: a node that got its incarnation from that founding keeps
/// it, and the others get a fresh one.
pub fn founding_list(
    id: ClusterId,
    fresh: Vec<Incarnation>,
    kept: Option<(&MemberList, &[ListAnswer])>,
    ttl_max_ms: u64,
    leases: LeaseLimits,
    recovery: Option<Stamp>,
) -> MemberList {
    let incarnation_of = |index: usize, fresh: Incarnation| {
        let (list, answers) = kept?;
        let answer = answers.iter().find(|answer| usize::from(answer.node.0) == index)?;
        list.counts(answer.node, answer.incarnation).then_some(answer.incarnation).flatten().or(Some(fresh))
    };
    let entries = fresh
        .into_iter()
        .enumerate()
        .map(|(index, fresh)| Member {
            state: MemberState::Member,
            incarnation: incarnation_of(index, fresh).unwrap_or(fresh),
        })
        .collect();
    let id = kept.map_or(id, |(list, _)| list.id);
    MemberList {
        id,
        entries,
        founding: true,
        ttl_max_ms,
        leases,
        recovery,
        // It is not known how long earlier leases were.
        wait_ms: None,
        loss: RecoveryLoss::None,
        before: Vec::new(),
        level: ClusterLevel::latest(),
        servers: Default::default(),
        absences: Vec::new(),
        weak_disks: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::list::testing::{cluster, list};
    use super::*;
    use crate::types::ids::ProposerId;
    use crate::types::token::{Ballot, Token};

    const DRAIN: DrainOrder = DrainOrder { daemon: ProposerId(1), mark: 7 };

    #[test]
    fn member_that_is_put_out_is_needed_until_its_drain_ends() {
        let node = NodeIndex(2);
        let was = list().entries[2];
        let put_out = MemberChange::PutOut { node, was, drain: DRAIN };
        let whole = list();
        let out = put_out.apply(&whole).unwrap();
        assert_eq!((out.drain_of(node), out.is_drained(node)), (Some(DRAIN), false));
        assert_eq!(MemberChange::Readmit { node, mark: 7 }.apply(&out), Some(whole));
        for late in [MemberChange::Readmit { node, mark: 6 }, MemberChange::Drained { node, mark: 6 }] {
            assert_eq!(late.apply(&out), None, "{late:?} belongs to an earlier absence");
        }
        let taken = MemberChange::TakeOver { was: DRAIN, daemon: ProposerId(2) }.apply(&out).unwrap();
        assert_eq!(taken.drain_of(node), Some(DrainOrder { daemon: ProposerId(2), ..DRAIN }));
        let drained = MemberChange::Drained { node, mark: 7 }.apply(&taken).unwrap();
        assert_eq!(MemberChange::Readmit { node, mark: 7 }.apply(&drained), None, "garbage may be gone");
        let rejoin = MemberChange::Rejoin { node, was: out.entries[2], fresh: Incarnation(9) };
        assert_eq!(rejoin.apply(&out).unwrap().absences, [], "it has lost data that the members may lack");
        let joining = rejoin.apply(&drained).unwrap();
        assert!(joining.is_drained(node));
        let end = |id| MemberChange::EndAbsence { node, incarnation: Incarnation(id) }.apply(&joining);
        assert_eq!((end(9).unwrap().absences, end(8)), (vec![], None));
    }

    #[test]
    fn ttl_max_is_lowered_only_for_the_limits_that_the_caller_saw() {
        let high = MemberList { ttl_max_ms: 9_000, ..list() };
        let lower = |was, ttl_max_ms| MemberChange::LowerTtl { was, ttl_max_ms }.apply(&high);
        assert_eq!(lower(0, 1_000), Some(MemberList { wait_ms: Some(0), ..list() }));
        assert_eq!([lower(1, 1_000), lower(0, 999), lower(0, 9_000)], [None, None, None]);
    }

    #[test]
    fn late_note_of_policies_is_dropped() {
        let note = |list: &MemberList, policy| MemberChange::NotePolicies {
            was: list.leases.mark,
            policies: vec![(NodeIndex(0), policy)],
        };
        let strong = list();
        let late = note(&strong, SyncPolicy::Never);
        let weak = late.apply(&strong).unwrap();
        assert_eq!(note(&weak, SyncPolicy::Never).apply(&weak), None, "nothing has changed");
        let strong_again = note(&weak, SyncPolicy::Always).apply(&weak).unwrap();
        assert_eq!(late.apply(&strong_again), None);
    }

    #[test]
    fn wait_after_a_recovery_changes_only_under_its_stamp() {
        let stamp = |token| Stamp { ballot: Ballot { token, proposer: ProposerId(1) }, ordinal: 0 };
        let recovery = stamp(Token::ZERO.plus(7));
        let other = stamp(Token::ZERO);
        let leases = LeaseLimits { mark: LeaseLimits::first_mark(recovery.ballot), ..list().leases };
        let waiting = MemberList { recovery: Some(recovery), wait_ms: Some(1_000), leases, ..list() };
        let prolong = |recovery, running_ms| MemberChange::ProlongWait { recovery, running_ms };
        let longer = prolong(recovery, 9_000).apply(&waiting).unwrap();
        assert_eq!((longer.wait_ms, longer.leases.running_ms), (Some(9_000), 9_000));
        assert_eq!(prolong(recovery, 5_000).apply(&longer), None);
        assert_eq!(prolong(other, 9_000).apply(&waiting), None);
        assert_eq!(MemberChange::CutWait { recovery: other, mark: 5 }.apply(&longer), None);
        let cut = MemberChange::CutWait { recovery, mark: 5 }.apply(&longer).unwrap();
        assert_eq!(
            (cut.recovery, cut.wait(), cut.leases.after_wait(recovery)),
            (Some(recovery), Duration::ZERO, None)
        );
        assert_eq!(prolong(recovery, 20_000).apply(&cut), None, "the operator has stopped all holders");
    }

    fn answer(node: u8, incarnation: u64) -> ListAnswer {
        let incarnation = (incarnation != 0).then_some(Incarnation(incarnation));
        ListAnswer { node: NodeIndex(node), incarnation, record: None }
    }

    #[test]
    fn changes_apply_only_to_the_entry_they_name() {
        let was = list().entries[1];
        let rejoin = MemberChange::Rejoin { node: NodeIndex(1), was, fresh: Incarnation(8) };
        let joining = rejoin.apply(&list()).unwrap();
        assert_eq!(joining.entries[1], Member { state: MemberState::Joining, incarnation: Incarnation(8) });
        assert_eq!(rejoin.apply(&joining), None, "a repeat does nothing");
        let promote = |id| MemberChange::Promote { node: NodeIndex(1), incarnation: Incarnation(id) };
        assert_eq!(promote(2).apply(&joining), None, "the copy was for another incarnation");
        let joined = promote(8).apply(&joining).unwrap();
        assert_eq!(joined.entries[1], Member { state: MemberState::Member, incarnation: Incarnation(8) });
        assert_eq!(promote(8).apply(&joined), None, "a repeat does nothing");
        let put_out = |index: u8, list: &MemberList| {
            let was = list.entries[usize::from(index)];
            MemberChange::PutOut { node: NodeIndex(index), was, drain: DRAIN }.apply(list)
        };
        let out = put_out(1, &joining).unwrap();
        assert_eq!(out.entries[1].state, MemberState::Out);
        assert_eq!(put_out(0, &out), None, "q members must be left");
        let back = MemberChange::Rejoin { node: NodeIndex(1), was: out.entries[1], fresh: Incarnation(9) };
        assert_eq!(back.apply(&out).unwrap().entries[1].state, MemberState::Joining);
        assert_eq!(MemberChange::RaiseTtl { ttl_max_ms: 10 }.apply(&list()), None, "it never shrinks");
        let limits = |was, mark, seconds| {
            let length = Duration::from_secs(seconds);
            MemberChange::LimitLeases { was, new: LeaseLimits::new(length, length, mark) }
        };
        let longer = limits(0, 5, 60).apply(&list()).unwrap();
        assert_eq!((longer.leases.granted_ms, longer.ttl_max_ms), (60_000, 60_000));
        assert_eq!(limits(0, 6, 1).apply(&longer), None, "another daemon has changed the limits since");
        assert_eq!(limits(5, 6, 1).apply(&longer).unwrap().ttl_max_ms, 60_000);
        assert_eq!(MemberChange::ConfirmFounding.apply(&list()), None);
        let low = MemberList { level: ClusterLevel::default(), ..list() };
        let raised = MemberChange::RaiseLevel(ClusterLevel::latest()).apply(&low).unwrap();
        assert_eq!(MemberChange::RaiseLevel(ClusterLevel::default()).apply(&raised), None, "it never falls");
    }

    #[test]
    fn recovery_is_confirmed_only_with_its_own_entries() {
        let recovering = MemberList { founding: true, before: list().entries, ..list() };
        assert_eq!(MemberChange::ConfirmFounding.apply(&recovering), None);
        let confirm = |entries: &[Member]| {
            MemberChange::ConfirmRecovery { entries: entries.to_vec() }.apply(&recovering)
        };
        let mut others = recovering.entries.clone();
        others[0].incarnation = Incarnation(77);
        assert_eq!(confirm(&others), None, "the recovery was started over since");
        assert_eq!(confirm(&recovering.entries), Some(list()));
    }

    #[test]
    fn only_the_wait_of_a_founding_can_be_ended() {
        let stamp = |token| Stamp { ballot: Ballot { token, proposer: ProposerId(1) }, ordinal: 0 };
        let waiting = stamp(Token::ZERO);
        let other = stamp(Token::ZERO.plus(1));
        let end = MemberChange::EndWait { waiting };
        let new = MemberList { recovery: Some(waiting), ..list() };
        assert_eq!(end.apply(&new), Some(list()));
        assert_eq!(end.apply(&list()), None, "a repeat does nothing");
        assert_eq!(MemberChange::EndWait { waiting: other }.apply(&new), None, "it was for another founding");
        assert_eq!(end.apply(&MemberList { founding: true, ..new.clone() }), None, "it may be started over");
        for loss in [RecoveryLoss::LatestWrites, RecoveryLoss::Everything] {
            assert_eq!(end.apply(&MemberList { loss, ..new.clone() }), None, "{loss:?}");
        }
    }

    #[test]
    fn end_of_the_wait_forgets_only_leases_from_before() {
        let waiting =
            Stamp { ballot: Ballot { token: Token::ZERO.plus(7), proposer: ProposerId(1) }, ordinal: 0 };
        let limits = |granted, running, mark| {
            LeaseLimits::new(Duration::from_secs(granted), Duration::from_secs(running), mark)
        };
        let running =
            |list: &MemberList| MemberChange::EndWait { waiting }.apply(list).unwrap().leases.running_ms;
        let first = LeaseLimits::first_mark(waiting.ballot);
        let new = MemberList { recovery: Some(waiting), leases: limits(30, 300, first), ..list() };
        assert_eq!(running(&new), 30_000);
        let raised = MemberChange::RaiseTtl { ttl_max_ms: 900_000 }.apply(&new).unwrap();
        assert_eq!(running(&raised), 30_000, "a daemon with a higher ttl_max has granted nothing yet");
        // The command is late: the wait has passed, and a long lease was granted.
        let longer = MemberChange::LimitLeases { was: first, new: limits(300, 300, 5) }.apply(&new).unwrap();
        assert_eq!(running(&longer), 300_000);
        let shorter = MemberChange::LimitLeases { was: 5, new: limits(30, 300, 6) }.apply(&longer).unwrap();
        assert_eq!(running(&shorter), 300_000, "the long lease may still run");
    }

    #[test]
    fn restarted_founding_keeps_given_incarnations() {
        let stuck = MemberList { founding: true, ..list() };
        let answers = [answer(0, 1), answer(1, 0), answer(2, 9)];
        let fresh = vec![Incarnation(11), Incarnation(12), Incarnation(13)];
        let again = founding_list(cluster(9), fresh, Some((&stuck, &answers)), 1000, stuck.leases, None);
        let incarnations: Vec<u64> = again.entries.iter().map(|entry| entry.incarnation.0).collect();
        assert_eq!(incarnations, [1, 12, 13]);
        assert_eq!(again.id, stuck.id);
    }
}
