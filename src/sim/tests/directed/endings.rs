//! Answers about items that end in another way than by a plain ack.

use std::time::Duration;

use majorityd_engine::kv::{Precondition, Write};
use majorityd_engine::node::embedded::Shortage;
use majorityd_engine::node::operation::{Answer, CensusRequest, Operation, RegisterKey};
use majorityd_engine::queue::{Ending, ItemState, ItemView, QueueError, QueueOptionsPatch, Settled};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::{ItemId, Key};
use majorityd_engine::types::index_set::IndexSet;
use majorityd_engine::workflow::{AckEffect, EffectOutcome, WorkflowError};

use super::cluster::{ACCEPT, Call, Daemon, Link, PREPARE, TestCluster};
use super::effects::{acking, at_every_message, count, count_up, drain, lease};
use super::groups::{counts, take, two};
use super::nodes::{fails_only_without, guarantee};
use super::queues::{configure, new_item, put, queue, remember, reserve};

fn waiting(cluster: &TestCluster, daemon: &Daemon, id: &str) -> Call<Result<ItemView, QueueError>> {
    let id = ItemId::parse(id).expect("a good id");
    let wait = Duration::from_secs(60);
    cluster.begin(daemon, |queues, deadline| async move {
        queues.wait_for_item(&queue(), &id, wait, deadline).await
    })
}

fn set_count(cluster: &TestCluster, daemon: &Daemon, text: &'static str) {
    let keys = daemon.keys.clone();
    let key = Key::parse("count").expect("a good name");
    let write = Write::Set { data: text.into(), ttl: None, precondition: Precondition::None };
    cluster
        .ask(daemon, |_, deadline| async move { keys.write(&key, write.into(), deadline).await })
        .expect("q nodes answer");
}

#[test]
fn item_is_dead_when_its_last_lease_has_expired() {
    fails_only_without(Mutant::LastLeaseStaysReady, || {
        ["count", "redrive", "wait"].into_iter().try_for_each(|asked| {
            let (cluster, a, b) = two();
            cluster.contact_in_turn([&a, &b]);
            configure(&cluster, &a, QueueOptionsPatch { max_attempts: Some(1), ..Default::default() });
            put(&cluster, &a, "job");
            reserve(&cluster, &a, 1).expect("it is ready");
            cluster.advance(2_000);
            let is_dead = match asked {
                "count" => counts(&cluster, &b).dead == 1,
                "redrive" => matches!(cluster.ask(&b, |queues, deadline| async move { queues.redrive(&queue(), &[], deadline).await }), Ok(1)),
                _ => matches!(waiting(&cluster, &b, "job").ended(), Some(Ok(view)) if view.state == ItemState::Dead),
            };
            guarantee(is_dead, asked)
        })
    });
}

#[test]
fn wait_ends_when_its_item_expires_or_is_forgotten() {
    let (cluster, a, b) = two();
    let mut item = new_item(Some("brief"), "");
    item.content.expires_after = Some(Duration::from_secs(1));
    cluster
        .ask(&a, |queues, deadline| async move { queues.put(&queue(), vec![item], deadline).await })
        .expect("q nodes answer");
    let expiry = waiting(&cluster, &b, "brief");
    cluster.advance(2_000);
    assert_eq!(expiry.ended().expect("it has ended").expect("it is remembered").ending, Ending::Expired);

    remember(&cluster, &a, 0);
    put(&cluster, &a, "job");
    let forgotten = waiting(&cluster, &b, "job");
    cluster.advance(100);
    b.pause_after_calls(0);
    drain(&cluster, &a);
    cluster.nodes.forget_everywhere("q:jobs\u{1f}job");
    b.resume();
    cluster.advance(1_000);
    assert!(matches!(forgotten.ended(), Some(Err(QueueError::NoSuchItem { .. }))));
}

/// More items than one page, too.
#[test]
fn purge_leaves_later_items() {
    fails_only_without(Mutant::LaterItemsEdited, || {
        [3, 2_100].into_iter().try_for_each(|count| {
            let (cluster, a, b) = two();
            for some in vec![new_item(None, ""); count].chunks(1_000).map(<[_]>::to_vec) {
                cluster
                    .ask(&b, |queues, deadline| async move { queues.put(&queue(), some, deadline).await })
                    .expect("q nodes answer");
            }
            (0..3).for_each(|node| a.link_for(node, PREPARE, Link::HoldRequest));
            let purge = cluster.begin(&a, |queues, deadline| async move {
                queues.purge(&queue(), &[ItemState::Ready], deadline).await
            });
            cluster.advance(10);
            put(&cluster, &b, "later");
            (0..3).for_each(|node| a.link(node, Link::Open));
            a.resume();
            cluster.advance(1_000);
            let purged = purge.ended().expect("it has ended").expect("q nodes answer");
            guarantee(purged == count as u64 && drain(&cluster, &b) == ["later"], "a later item was purged")
        })
    });
}

/// Another client sets the key to a text during the ack, and a chore may finish the effects.
#[test]
fn answer_and_item_tell_of_an_increment_that_is_left_out() {
    let result = at_every_message(|calls| {
        let (cluster, a, b) = two();
        put(&cluster, &a, "job");
        let lease = lease(&take(&cluster, &a));
        let workflows = a.workflows.clone();
        a.pause_after_calls(3 * calls);
        let effects = vec![AckEffect::Put(queue(), new_item(Some("job"), "")), count_up()];
        let ack = cluster.begin(&a, |_, deadline| async move {
            workflows.ack_then(&queue(), lease, effects, None, deadline).await
        });
        let was_stopped = a.is_paused();
        let was_counted = count(&cluster, &b) == "1";
        set_count(&cluster, &b, "text");
        b.workflows.start_chores();
        cluster.advance(6_000);
        a.resume();
        cluster.advance(2_000);
        let is_true = match ack.ended().expect("it has ended") {
            Ok(acked) if acked.settled == Settled::Done => {
                let left_out =
                    waiting(&cluster, &b, "job").ended().expect("it is done").expect("it is there").left_out;
                let outcome = if was_counted { EffectOutcome::Applied } else { EffectOutcome::LeftOut };
                [outcome, EffectOutcome::Pending].contains(&acked.effects[1])
                    && left_out.contains(1) != was_counted
            }
            Ok(_) => false,
            Err(_) => true,
        };
        (was_stopped, guarantee(is_true, "the answer or the item is wrong about the increment"))
    });
    assert_eq!(result, Ok(()));
}

#[test]
fn answer_and_item_tell_of_a_put_under_the_id_of_a_removed_item() {
    let (cluster, a, _) = two();
    put(&cluster, &a, "purged");
    cluster
        .ask(
            &a,
            |queues, deadline| async move { queues.purge(&queue(), &[ItemState::Ready], deadline).await },
        )
        .expect("q nodes answer");
    put(&cluster, &a, "job");
    let lease = lease(&take(&cluster, &a));
    let workflows = a.workflows.clone();
    let effects = ["job", "purged"].map(|id| AckEffect::Put(queue(), new_item(Some(id), ""))).into();
    let acked = cluster.ask(&a, |_, deadline| async move {
        workflows.ack_then(&queue(), lease, effects, None, deadline).await
    });
    assert_eq!(acked.expect("q nodes answer").effects, [EffectOutcome::Duplicate, EffectOutcome::LeftOut]);
    let item = waiting(&cluster, &a, "job").ended().expect("it is done").expect("it is there");
    assert!(item.left_out.positions().eq([1]));
}

#[test]
fn answer_tells_of_effects_that_are_still_to_come() {
    let result = at_every_message(|calls| {
        let (cluster, a, b) = two();
        put(&cluster, &a, "job");
        let lease = lease(&take(&cluster, &a));
        let workflows = a.workflows.clone();
        a.pause_after_calls(3 * calls);
        let ack = cluster.begin(&a, |_, deadline| async move {
            workflows
                .ack_then(&queue(), lease, vec![count_up()], None, deadline - Duration::from_secs(99))
                .await
        });
        cluster.advance(1_500);
        let is_true = ack.ended().expect("its deadline has passed").map_or(true, |acked| {
            acked.is_pending == (acked.effects == [EffectOutcome::Pending])
                && (acked.is_pending || count(&cluster, &b) == "1")
        });
        (a.is_paused(), guarantee(is_true, "the answer promises an effect that has not happened"))
    });
    assert_eq!(result, Ok(()));
}

#[test]
fn full_nodes_take_effects_that_replace_their_item() {
    let (cluster, a, _) = two();
    set_count(&cluster, &a, "0");
    put(&cluster, &a, "job");
    let item = take(&cluster, &a);
    cluster.nodes.servers.iter().for_each(|server| server.set_shortage(Shortage::Memory));
    cluster.start_reports(&a);
    cluster.advance(3_000);
    let next = || AckEffect::Put(queue(), new_item(Some("next"), ""));
    let new_key = AckEffect::Increment(Key::parse("new").expect("a good name"), 1, None);
    let ack = |effects| acking(&cluster, &a, &item, effects).ended().expect("all nodes answer");
    for too_much in [vec![next(), AckEffect::Put(queue(), new_item(None, ""))], vec![next(), new_key]] {
        assert!(ack(too_much).is_err_and(|error| error.to_string().contains("out of memory")));
    }
    assert!(matches!(ack(vec![count_up(), next()]), Ok(Settled::Done)));
    assert_eq!((count(&cluster, &a), drain(&cluster, &a)), ("1".to_owned(), vec!["next".to_owned()]));
}

/// Another daemon outbids each accept for the key.
#[test]
fn contention_is_not_a_missing_quorum() {
    let (cluster, a, _) = two();
    put(&cluster, &a, "job");
    let item = take(&cluster, &a);
    (0..3).for_each(|node| a.link_for(node, ACCEPT, Link::HoldRequest));
    let ack = acking(&cluster, &a, &item, vec![count_up()]);
    let error = (0..3_000).find_map(|_| {
        let outbid = Operation::Prepare {
            key: RegisterKey::new('k', "count"),
            ballot: a.cluster.next_ballot(),
            soft: false,
        };
        (0..3).for_each(|node| _ = cluster.nodes.run(node, &outbid));
        (0..3).for_each(|node| a.deliver_held(node));
        cluster.advance(10);
        ack.ended()
    });
    assert!(matches!(error, Some(Err(WorkflowError::Contended { .. }))), "{error:?}");
}

#[test]
fn plan_ends_with_the_lease_although_no_consumer_asks() {
    let result = at_every_message(|calls| {
        let (cluster, a, b) = two();
        put(&cluster, &a, "job");
        let item = reserve(&cluster, &a, 5).expect("it is ready");
        a.pause_after_calls(3 * calls);
        acking(&cluster, &a, &item, vec![count_up()]);
        a.kill();
        b.workflows.start_chores();
        cluster.advance(15_000);
        let request = CensusRequest {
            queue: "\u{1}".into(),
            set: IndexSet::Delayed,
            limit: 0,
            after: None,
            from_back: false,
            kept_for: Duration::ZERO,
        };
        let Some(Answer::Census(chores)) = cluster.nodes.run(0, &Operation::Census(request)) else {
            panic!("no census")
        };
        (a.is_paused(), guarantee(chores.ready + chores.delayed == 0, "a plan stays"))
    });
    assert_eq!(result, Ok(()));
}
