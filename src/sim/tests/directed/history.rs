//! What the history of a value proves to a retry (`docs/internals/protocol.md#the-history`).

use std::sync::Arc;

use majorityd_engine::consensus::register::proposer::ChangeOutcome;
use majorityd_engine::node::operation::{Accept, Operation};
use majorityd_engine::runtime::mutant::{Mutant, switch_on};
use majorityd_engine::runtime::tiny_limits::TinyLimits;
use majorityd_engine::types::limits::RECENT_MAX;

use super::nodes::{
    Append, ManualDaemon, Numbers, Round, TestNodes, ballot, fails_only_without, fails_without_any, guarantee,
};

const ALL: [u8; 3] = [0, 1, 2];

/// A round that appends 7. Its accept reaches these nodes, and no reply comes back.
fn interrupted<'a>(cluster: &'a TestNodes, daemon: &'a ManualDaemon, nodes: &[u8]) -> Round<'a, Numbers> {
    let mut round = cluster.numbers(daemon, &[Append(7)]);
    round.to(&ALL);
    round.send_to(nodes);
    round.lose(&ALL);
    daemon.set_next_token(100_000);
    round
}

/// Each of these daemons appends a number in turn, with tokens from `token` on.
fn others_write(cluster: &TestNodes, token: u64, daemons: impl IntoIterator<Item = u64>) {
    for (turn, id) in (0..).zip(daemons) {
        let daemon = cluster.daemon(id, token + 10 * turn);
        assert!(cluster.numbers(&daemon, &[Append(1)]).run(&ALL).answer().is_some());
    }
}

/// How often the value has the 7 after the retry; `None` if the outcome is unknown.
fn retried(round: Round<'_, Numbers>) -> Option<usize> {
    match round.run(&ALL).outcomes() {
        [ChangeOutcome::Done { answer, .. }] => Some(answer.iter().filter(|number| **number == 7).count()),
        [ChangeOutcome::Unknown] => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn retry_is_recognised_within_the_recent_changes() {
    let after = |others: usize| {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let round = interrupted(&cluster, &a, &[0, 1]);
        others_write(&cluster, 1_000, (2..).take(others));
        retried(round)
    };
    assert_eq!((after(RECENT_MAX), after(RECENT_MAX + 1)), (Some(1), None));
}

#[test]
fn busy_daemons_leave_the_attempts_of_others_in_the_history() {
    fails_without_any(&[Mutant::HistoryKeepsOwn, Mutant::HistoryDropsOthers], || {
        let _limits = TinyLimits::new(6);
        let cluster = TestNodes::founded(3);
        others_write(&cluster, 10, [2, 3]);
        let a = cluster.daemon(1, 100);
        let round = interrupted(&cluster, &a, &[0, 1]);
        others_write(&cluster, 1_000, [2, 3].repeat(5));
        guarantee(retried(round) == Some(1), "the retry has not found its attempt")
    });
}

#[test]
fn oldest_vids_prove_that_an_attempt_is_missing() {
    fails_only_without(Mutant::HistoryDropsOldest, || {
        let _limits = TinyLimits::new(3);
        let cluster = TestNodes::founded(3);
        // A stored history may be filled by one daemon.
        let keeps_own = switch_on(Mutant::HistoryKeepsOwn);
        others_write(&cluster, 10, [2; 5]);
        drop(keeps_own);
        let a = cluster.daemon(1, 100);
        let round = interrupted(&cluster, &a, &[]);
        others_write(&cluster, 1_000, [2; 5]);
        guarantee(retried(round) == Some(1), "a lost attempt has ended as unknown")
    });
}

#[test]
fn history_must_reach_back_before_the_first_attempt() {
    fails_only_without(Mutant::RetryCountsFromLast, || {
        let _limits = TinyLimits::new(1);
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut round = interrupted(&cluster, &a, &[0]);
        // B builds on the first attempt, and reaches only node 0, too.
        let mut other = cluster.numbers(&b, &[Append(1)]);
        other.to(&[0, 1]);
        other.send_to(&[0]);
        // A sees neither, and its second attempt is lost.
        a.set_next_token(300);
        round.wake();
        round.to(&[1, 2]);
        round.lose(&ALL);
        others_write(&cluster, 1_000, [3]);
        a.set_next_token(100_000);
        guarantee(retried(round).is_none(), "a change was applied twice")
    });
}

#[test]
fn fast_ballot_in_the_history_proves_nothing() {
    fails_only_without(Mutant::RetryTrustsFastBallot, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let round = interrupted(&cluster, &a, &ALL);
        // As if the record had been removed, created again under a fast ballot, and changed.
        let Operation::Accept(sent) = round.message() else { panic!("an accept was sent") };
        let vid = ballot(200, 2);
        let recent = vec![ballot(0, 3)];
        let later = Accept { ballot: vid, vid, recent, next: vid.token.plus(1), ..(*sent).clone() };
        let later = Operation::Accept(Arc::new(later));
        ALL.into_iter().for_each(|node| drop(cluster.run(node, &later)));
        guarantee(retried(round).is_none(), "a change was applied twice")
    });
}
