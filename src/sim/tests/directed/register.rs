//! Agreement on one register (`docs/internals/protocol.md#registers`).

use majorityd_engine::consensus::register::proposer::ChangeOutcome;
use majorityd_engine::lock::change::{LockAnswer, LockChange};
use majorityd_engine::runtime::mutant::{Mutant, switch_on};

use super::cluster::{EXACT, Link, TestCluster};
use super::nodes::{
    Append, TestNodes, each_is_enough, extend, fails_only_without, guarantee, one_holder, release,
};

#[test]
fn late_accept_is_refused_after_a_higher_promise() {
    fails_only_without(Mutant::AcceptIgnoresPromise, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        let y = cluster.take(&b, &cluster.acquire("y"));
        x.to(&[0, 1]);
        one_holder(&x, &y)
    });
}

#[test]
fn accept_without_prepare_raises_the_promise() {
    fails_only_without(Mutant::AcceptRaisesNoPromise, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 2]);
        let mut y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]);
        y.to(&[0, 1]);
        // Node 2 accepts without a prepare. Its own promise is still for the lower ballot.
        y.to(&[1, 2]);
        x.to(&[2]);
        x.lose(&[0, 1]);
        a.set_next_token(300);
        one_holder(&x.run(&[0, 2]), &y)
    });
}

#[test]
fn split_vote_does_not_wait_for_a_node_that_hangs() {
    for is_warm in [false, true] {
        fails_only_without(Mutant::SplitVoteWaits, || {
            let cluster = TestCluster::on(TestNodes::founded(3));
            let [a, b] = [1, 2].map(|id| cluster.daemon(id, EXACT));
            let append = cluster.appender(&a);
            let _warming = is_warm.then(|| append(1));
            cluster.advance(10);
            // A's next operation reaches node 1 after B's prepare, which reaches no other node.
            [1, 2].into_iter().for_each(|node| a.link(node, Link::HoldRequest));
            let change = append(2);
            cluster.advance(10);
            [0, 2].into_iter().for_each(|node| b.link(node, Link::HoldRequest));
            let _rival = cluster.append(&b, 3);
            a.link(1, Link::Open);
            a.deliver_held(1);
            cluster.advance(200);
            guarantee(change.done().is_some(), "a change waits for a node that it does not need")
        });
    }
}

#[test]
fn warm_change_needs_an_unchanged_value() {
    fails_only_without(Mutant::NextNotPromised, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 120));
        let first = cluster.acquire("x");
        let mut x = cluster.take(&a, &first);
        // The release leaves a promise for token 150, and daemon 2 uses token 120.
        a.set_next_token(150);
        let mut free = cluster.warm_round(&a, release(first.lease_id), x.warm()).run(&[0, 1]);
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[0, 1]);
        let z = cluster.warm_round(&a, LockChange::Acquire(cluster.acquire("z")), free.warm()).run(&[0, 1]);
        one_holder(&y, &z)
    });
}

/// x holds the lock. Daemon 2 sends a soft prepare for the same owner and gets the record. Then x
/// releases, and z gets the lock with a lower token than that of the soft prepare.
fn what_was_shown_is_no_promise() -> super::nodes::ScenarioResult {
    let cluster = TestNodes::founded(3);
    let a = cluster.daemon(1, 100);
    let b = cluster.daemon(2, 200);
    let c = cluster.daemon(3, 110);
    let first = cluster.acquire("x");
    let mut x = cluster.take(&a, &first);
    let mut again = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("x"))]);
    again.to(&[0, 1]);
    cluster.warm_round(&a, release(first.lease_id), x.warm()).run(&[0, 1]);
    let z = cluster.round(&c, &[LockChange::Acquire(cluster.acquire("z"))]).run(&[0, 1]);
    again.to(&[0, 1]);
    one_holder(&again, &z)
}

#[test]
fn soft_prepare_of_guarded_record_is_no_promise() {
    fails_only_without(Mutant::SoftPreparePromises, what_was_shown_is_no_promise);
}

#[test]
fn shown_record_is_prepared_before_a_change() {
    fails_only_without(Mutant::ProposesOnShown, what_was_shown_is_no_promise);
}

#[test]
fn one_token_grants_one_lock() {
    // Two mechanisms prevent this. Each is enough for locks whose records are not removed.
    let mutants = [Mutant::PrepareByBallot, Mutant::NextNotPromised];
    each_is_enough(&mutants, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 100));
        let x = cluster.take(&a, &cluster.acquire("x"));
        cluster.advance_secs(11);
        let mut y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]);
        y.to(&[0, 1]);
        y.to(&[0, 1]);
        guarantee(y.tokens() != x.tokens(), "the lock was granted twice with the same fencing token")
    });
}

#[test]
fn quorums_overlap() {
    fails_only_without(Mutant::SmallQuorum, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]).run(&[0]);
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[1]);
        one_holder(&x, &y)
    });
}

#[test]
fn proposer_uses_the_highest_accepted_value() {
    fails_only_without(Mutant::NotTheHighest, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let b = cluster.daemon(2, 200);
        let c = cluster.daemon(3, 300);
        let first = cluster.acquire("x");
        cluster.take(&a, &first);
        cluster.round(&a, &[release(first.lease_id)]).run(&cluster.all());
        let y = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("y"))]).run(&[1, 2]);
        // Node 0 still has the record of the free lock.
        let z = cluster.round(&c, &[LockChange::Acquire(cluster.acquire("z"))]).run(&[0, 1]);
        one_holder(&y, &z)
    });
}

#[test]
fn partial_write_is_finished_before_an_answer() {
    fails_only_without(Mutant::AnswersUnfinished, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        x.to(&[0]);
        let earlier = cluster.holder(&b, &[0, 1]);
        let later = cluster.holder(&b, &[1, 2]);
        guarantee(earlier == later, "two reads returned different holders without a change between them")
    });
}

#[test]
fn retry_does_not_apply_a_change_twice() {
    fails_only_without(Mutant::RetryAppliesAgain, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let mut change = cluster.numbers(&a, &[Append(7)]);
        change.to(&[0, 1]);
        change.send_to(&[0, 1]);
        change.lose(&[0, 1, 2]);
        let change = change.run(&[0, 1]);
        guarantee(change.answer() == Some(&vec![7]), "a change was applied twice")
    });
}

#[test]
fn answer_after_an_accept_needs_another_accept() {
    fails_only_without(Mutant::AnswersWithoutAccept, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let b = cluster.daemon(2, 200);
        let c = cluster.daemon(3, 300);
        cluster.take(&a, &cluster.acquire("x"));
        cluster.advance_secs(11);
        // By the clock of node 2 the lease has not expired. z asks the other two nodes first.
        cluster.jump(2, -5);
        let mut z = cluster.round(&b, &[LockChange::Acquire(cluster.acquire("z"))]);
        z.to(&[0, 1]);
        z.to(&[0]);
        z.lose(&[1, 2]);
        let z = z.run(&[1, 2]);
        assert!(matches!(z.answer(), Some(LockAnswer::Contended(_))), "{:?}", z.outcomes());
        let holder = cluster.holder(&c, &[0, 1]).expect("the lock is held");
        guarantee(holder.as_str() == "x", "z was reported that x has the lock, but then z is the holder")
    });
}

#[test]
fn unchanged_value_is_not_answered_from_the_cache() {
    fails_only_without(Mutant::WarmAnswers, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let first = cluster.acquire("x");
        let mut x = cluster.take(&a, &first);
        cluster.round(&b, &[release(first.lease_id)]).run(&cluster.all());
        a.set_next_token(300);
        let y = cluster.warm_round(&a, LockChange::Acquire(cluster.acquire("y")), x.warm()).run(&[0, 1]);
        guarantee(y.holds(), "y was reported that x has the lock, although x had released it")
    });
}

#[test]
fn warm_promise_is_used_once() {
    // Otherwise two values with one ballot would count as damage.
    let _out = switch_on(Mutant::ValuesUncompared);
    fails_only_without(Mutant::WarmTwice, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let first = cluster.acquire("x");
        let mut x = cluster.take(&a, &first);
        let mut longer = cluster.warm_round(&a, extend(first.lease_id), x.warm());
        longer.to(&[0]);
        longer.give_up();
        let over = cluster.warm_round(&a, release(first.lease_id), longer.warm()).run(&[1, 2]);
        assert_eq!(over.answer(), Some(&LockAnswer::Ended));
        guarantee(
            cluster.holder(&b, &[0, 1]).is_none(),
            "x released the lock, but a read returns x as the holder",
        )
    });
}

#[test]
fn change_can_not_be_cancelled_after_its_accept() {
    fails_only_without(Mutant::ChangesetThaws, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        x.send_to(&[0, 1]);
        // The caller's deadline has passed. A change that can be cancelled has certainly not
        // happened.
        let reported_not_applied = x.claim().withdraw();
        let holds = cluster.holder(&b, &[0, 1]).is_some();
        guarantee(!(reported_not_applied && holds), "x was reported that nothing happened, but has the lock")
    });
}

#[test]
fn lost_accept_has_an_unknown_outcome() {
    fails_only_without(Mutant::LostIsRefused, || {
        let cluster = TestNodes::founded(3);
        let (a, b) = (cluster.daemon(1, 100), cluster.daemon(2, 200));
        let mut x = cluster.round(&a, &[LockChange::Acquire(cluster.acquire("x"))]);
        x.to(&[0, 1]);
        x.send_to(&[0, 1]);
        x.lose(&[0, 1, 2]);
        x.give_up();
        let reported_not_applied = matches!(x.outcomes(), [ChangeOutcome::NotApplied]);
        let holds = cluster.holder(&b, &[0, 1]).is_some();
        guarantee(!(reported_not_applied && holds), "x was reported that nothing happened, but has the lock")
    });
}

#[test]
fn grants_of_a_round_have_different_tokens() {
    fails_only_without(Mutant::SecondTokenInRound, || {
        let cluster = TestNodes::founded(3);
        let a = cluster.daemon(1, 100);
        let (x, y) = (cluster.acquire("x"), cluster.acquire("y"));
        let free = release(x.lease_id);
        let round = cluster.round(&a, &[LockChange::Acquire(x), free, LockChange::Acquire(y)]).run(&[0, 1]);
        let tokens = round.tokens();
        assert_eq!(tokens.len(), 2, "the lock was released in between");
        guarantee(tokens[0] < tokens[1], "the lock was granted twice with the same fencing token")
    });
}
