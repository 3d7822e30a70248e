//! Acks with effects and results.

use std::time::Duration;

use majorityd_engine::kv::{Precondition, Write};
use majorityd_engine::queue::{ItemState, Leased, QueueError, QueueOptionsPatch, Reserved, Settled};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::types::ids::Key;
use majorityd_engine::workflow::{AckEffect, WorkflowError};

use super::cluster::{Call, Daemon, EXACT, TestCluster};
use super::nodes::{ScenarioResult, fails_without_any, guarantee};
use super::queues::{ack, cluster, configure, new_item, put, queue, remember, reserve};

pub fn lease(item: &Reserved) -> Leased {
    Leased { id: item.id.clone(), lease_id: item.lease_id }
}

fn key() -> Key {
    Key::parse("count").expect("a good name")
}

pub fn count_up() -> AckEffect {
    AckEffect::Increment(key(), 1, None)
}

fn next() -> AckEffect {
    AckEffect::Put(queue(), new_item(None, "next"))
}

pub fn count(cluster: &TestCluster, daemon: &Daemon) -> String {
    let keys = daemon.keys.clone();
    let entry = cluster
        .ask(daemon, |_, deadline| async move { keys.get(&key(), deadline).await })
        .expect("q nodes answer");
    entry.map_or("0".to_owned(), |entry| String::from_utf8_lossy(&entry.data).into_owned())
}

pub fn acking(
    cluster: &TestCluster,
    daemon: &Daemon,
    item: &Reserved,
    effects: Vec<AckEffect>,
) -> Call<Result<Settled, WorkflowError>> {
    let lease = lease(item);
    let workflows = daemon.workflows.clone();
    cluster.begin(daemon, |_, deadline| async move {
        workflows
            .ack_then(&queue(), lease, effects, Some("42".into()), deadline)
            .await
            .map(|acked| acked.settled)
    })
}

/// Acks all items that come. Returns their ids.
pub fn drain(cluster: &TestCluster, daemon: &Daemon) -> Vec<String> {
    let items = std::iter::from_fn(|| reserve(cluster, daemon, 30));
    items
        .inspect(|item| assert_eq!(ack(cluster, daemon, item), Settled::Done))
        .map(|item| item.id.to_string())
        .collect()
}

/// Runs a scenario in which a daemon stops after one message to a node, after two, and so on, until the scenario
/// returns that it has sent them all.
pub fn at_every_message(scenario: impl Fn(u32) -> (bool, ScenarioResult)) -> ScenarioResult {
    for calls in 1.. {
        let (was_stopped, result) = scenario(calls);
        result.inspect_err(|_| println!("after {calls} messages"))?;
        if !was_stopped {
            assert!(calls > 6, "the daemon did almost nothing");
            break;
        }
    }
    Ok(())
}

/// The consumer repeats its ack at another daemon. Done items are forgotten at once.
#[test]
fn effects_happen_once_wherever_the_daemon_dies() {
    fails_without_any(
        &[Mutant::NoChores, Mutant::EffectsWithoutTicket, Mutant::EffectsWithoutCommit],
        || {
            at_every_message(|calls| {
                let cluster = cluster();
                let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
                remember(&cluster, &a, 0);
                put(&cluster, &a, "first");
                let item = reserve(&cluster, &a, 60).expect("it is ready");
                a.pause_after_calls(calls);
                acking(&cluster, &a, &item, vec![count_up(), next()]);
                a.kill();
                let mut puts = drain(&cluster, &b);
                b.workflows.start_chores();
                // A repeat finishes the effects, too, so every other one comes after the chores.
                cluster.advance(8_000 * u64::from(calls % 2));
                puts.extend(drain(&cluster, &b));
                let is_whole = calls % 2 == 0 || count(&cluster, &b) == puts.len().to_string();
                acking(&cluster, &b, &item, vec![count_up(), next()]);
                cluster.advance(8_000);
                puts.extend(drain(&cluster, &b));
                (
                    a.is_paused(),
                    guarantee(
                        is_whole && puts.len() == 1 && count(&cluster, &b) == "1",
                        "an effect was lost or doubled",
                    ),
                )
            })
        },
    );
}

/// The messages of the first daemon arrive after chores and anti-entropy have looked at its plan.
#[test]
fn late_ack_has_all_effects_or_none() {
    fails_without_any(&[Mutant::OpenPlansDropped, Mutant::LiveTicketsSwept], || {
        late_ack(false).and_then(|()| late_ack(true))
    });
}

fn late_ack(is_key_new: bool) -> ScenarioResult {
    at_every_message(|calls| {
        let cluster = cluster();
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        if !is_key_new {
            let keys = b.keys.clone();
            let zero = Write::Set { data: "0".into(), ttl: None, precondition: Precondition::None };
            let written =
                cluster.ask(&b, |_, deadline| async move { keys.write(&key(), zero.into(), deadline).await });
            written.expect("q nodes answer");
        }
        put(&cluster, &a, "first");
        let item = reserve(&cluster, &a, 60).expect("it is ready");
        a.pause_after_calls(3 * calls);
        acking(&cluster, &a, &item, vec![count_up()]);
        let was_stopped = a.is_paused();
        b.workflows.start_chores();
        cluster.start_anti_entropy(&b);
        cluster.advance(55_000);
        a.resume();
        cluster.advance(8_000);
        let expected = if reserve(&cluster, &b, 30).is_some() { "0" } else { "1" };
        (was_stopped, guarantee(count(&cluster, &b) == expected, "the effects do not match the ack"))
    })
}

#[test]
fn impossible_effect_refuses_the_ack() {
    let cluster = cluster();
    let a = cluster.daemon(1, EXACT);
    configure(&cluster, &a, QueueOptionsPatch { max_items: Some(2), ..Default::default() });
    put(&cluster, &a, "first");
    let item = reserve(&cluster, &a, 60).expect("it is ready");
    let ack = |item, effects| acking(&cluster, &a, item, effects).ended().expect("all nodes answer");
    assert!(matches!(ack(&item, vec![next(); 3]), Err(WorkflowError::Queue(QueueError::QueueFull { .. }))));
    let effects = vec![next(), next(), AckEffect::Set(key(), "text".into(), None)];
    assert!(matches!(ack(&item, effects.clone()), Ok(Settled::Done)));
    assert!(matches!(ack(&item, effects), Ok(Settled::AlreadyDone(_))), "although the queue is full now");

    let item = reserve(&cluster, &a, 60).expect("the ack has put it");
    assert!(matches!(ack(&item, vec![next(), count_up()]), Err(WorkflowError::Effect(_))));
    assert!(matches!(ack(&item, vec![AckEffect::Delete(key())]), Ok(Settled::Done)));
    assert_eq!((drain(&cluster, &a).len(), count(&cluster, &a)), (1, "0".to_owned()));
}

#[test]
fn client_waits_for_the_result() {
    let cluster = cluster();
    let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
    let id = put(&cluster, &a, "question").id;
    let [short, long] = [1, 9].map(|seconds| {
        let id = id.clone();
        cluster.begin(&b, |queues, deadline| async move {
            queues.wait_for_item(&queue(), &id, Duration::from_secs(seconds), deadline).await
        })
    });
    let item = reserve(&cluster, &a, 60).expect("it is ready");
    cluster.advance(2_000);
    acking(&cluster, &a, &item, vec![]);
    cluster.advance(500);
    let seen = [short, long]
        .map(|call| call.ended().expect("it has ended").map(|view| (view.state, view.result)).ok());
    assert_eq!(seen, [Some((ItemState::Leased, None)), Some((ItemState::Done, Some("42".into())))]);
}
