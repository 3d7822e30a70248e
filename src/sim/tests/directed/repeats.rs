//! A write is applied at most once, and never by a late holder, also if its key has forgotten request ids or fences
//! (`docs/internals/design/keys.md#request-ids`).

use std::time::Duration;

use majorityd_engine::kv::{Fence, KvError, Mutation, Precondition, Write, WriteResult, Written};
use majorityd_engine::lock::{Acquisition, Lease};
use majorityd_engine::runtime::mutant::Mutant;
use majorityd_engine::runtime::tiny_limits::TinyLimits;
use majorityd_engine::types::ids::{Key, LockName, NumberedId, RequestId};
use majorityd_engine::types::limits::RECENT_MAX;

use super::cluster::{ACCEPT, Call, Daemon, EXACT, Link, TestCluster};
use super::effects::at_every_message;
use super::keys::{DELETE, add, requested, set};
use super::nodes::{ScenarioResult, TestNodes, fails_only_without, fails_without_any, guarantee};

type Answer = Result<Written, KvError>;

const TOUCH: Write = Write::Touch { ttl: None };
/// Longer than a round may take, in milliseconds.
const ROUND_MS: u64 = 3_500;

/// Two daemons, and a key with the value 0 that remembers two requests.
struct Scene {
    cluster: TestCluster,
    a: Daemon,
    b: Daemon,
    _limits: TinyLimits,
}

fn key() -> Key {
    Key::parse("k").expect("a good name")
}

fn with_id(id: u64, write: &Write) -> Mutation {
    Mutation { request: Some(RequestId(2, id)), ..write.clone().into() }
}

fn numbered(caller: u64, write: Write) -> Mutation {
    Mutation { request: Some(NumberedId { caller, number: 1 }.into()), ..write.into() }
}

impl Scene {
    fn new() -> Self {
        let cluster = TestCluster::on(TestNodes::founded(3));
        let (a, b) = (cluster.daemon(1, EXACT), cluster.daemon(2, EXACT));
        let scene = Self { cluster, a, b, _limits: TinyLimits::new(2) };
        scene.write(set("0").into()).expect("all nodes answer");
        scene
    }

    fn begin(&self, daemon: &Daemon, mutation: Mutation) -> Call<Answer> {
        let keys = daemon.keys.clone();
        let deadline = daemon.cluster.runtime.clock.now() + Duration::from_secs(20);
        self.cluster.call(async move { keys.write(&key(), mutation, deadline).await })
    }

    fn end<T>(&self, call: &Call<T>) -> T {
        let step = |_| {
            self.cluster.advance(10);
            call.ended()
        };
        (0..2_500).find_map(step).expect("the deadline has passed")
    }

    fn write(&self, mutation: Mutation) -> Answer {
        self.end(&self.begin(&self.b, mutation))
    }

    fn value(&self) -> String {
        let keys = self.b.keys.clone();
        let deadline = self.b.deadline();
        let entry = self.end(&self.cluster.call(async move { keys.get(&key(), deadline).await }));
        String::from_utf8_lossy(&entry.expect("a quorum answers").expect("it was set").data).into_owned()
    }

    /// Daemon A hears nothing of its accept, until its round has ended and it repeats the write.
    fn interrupted(&self, write: Write, accept: Link, meanwhile: impl FnOnce()) -> Answer {
        (0..3).for_each(|node| self.a.link_for(node, ACCEPT, accept));
        let call = self.begin(&self.a, numbered(9, write));
        (0..3).for_each(|node| self.a.link(node, Link::Cut));
        self.a.lose_held();
        meanwhile();
        self.cluster.advance(ROUND_MS);
        (0..3).for_each(|node| self.a.link(node, Link::Open));
        self.end(&call)
    }

    fn fill_list(&self, write: &Write) {
        (0..2)
            .for_each(|caller| drop(self.write(numbered(caller, write.clone())).expect("all nodes answer")));
    }
}

fn is_forgotten(answer: &Answer) -> bool {
    matches!(answer, Err(KvError::Forgotten { .. }))
}

#[test]
fn own_repeat_of_a_forgotten_write_is_unknown() {
    fails_without_any(&[Mutant::RepeatTrustsFullList, Mutant::RepeatCountsFromNow], || {
        let scene = Scene::new();
        let answer = scene.interrupted(add(100), Link::HoldReply, || scene.fill_list(&add(1)));
        guarantee(is_forgotten(&answer) && scene.value() == "102", "an increment was applied twice")
    });
}

#[test]
fn version_of_a_touch_proves_nothing() {
    fails_only_without(Mutant::RepeatTrustsTouch, || {
        let scene = Scene::new();
        let answer = scene.interrupted(TOUCH, Link::HoldReply, || scene.fill_list(&TOUCH));
        guarantee(is_forgotten(&answer), "a touch was applied twice")
    });
}

#[test]
fn own_repeat_on_a_quiet_key_with_a_full_list_succeeds() {
    for accept in [Link::HoldRequest, Link::HoldReply] {
        for (earlier, later) in [(TOUCH, add(0).into()), (add(0), with_id(9, &add(0)))] {
            let scene = Scene::new();
            scene.fill_list(&earlier);
            let answer = scene.interrupted(add(100), accept, || drop(scene.write(later)));
            assert_eq!(answer.unwrap().repeated, accept == Link::HoldReply);
            assert_eq!(scene.value(), "100");
        }
    }
}

/// A round with a delete and a set-if-absent reaches only node 0. The other nodes refuse the repeated set.
fn refused_repeat() -> ScenarioResult {
    let scene = Scene::new();
    let Scene { cluster, a, b, .. } = &scene;
    a.link_for(0, ACCEPT, Link::HoldReply);
    (1..3).for_each(|node| a.link_for(node, ACCEPT, Link::Cut));
    let create = Write::Set { data: "new".into(), ttl: None, precondition: Precondition::Absent };
    let keys = a.keys.clone();
    let key = key();
    let deadline = a.deadline() + Duration::from_secs(10);
    let call = cluster.call(async move {
        let writes = [DELETE.into(), requested(create)].map(|mutation| keys.write(&key, mutation, deadline));
        futures::future::join_all(writes).await.remove(1)
    });
    (0..3).for_each(|node| a.link(node, Link::Cut));
    a.lose_held();
    cluster.advance(ROUND_MS);
    (1..3).for_each(|node| a.link(node, Link::Open));
    assert!(matches!(scene.end(&call), Err(KvError::PreconditionFailed { .. })));
    b.link(2, Link::Cut);
    guarantee(scene.value() == "0", "a write was refused, and took effect later")
}

#[test]
fn refused_repeat_never_surfaces() {
    fails_only_without(Mutant::RepeatAnswersWithoutAccept, refused_repeat);
}

/// Daemon A has a warm promise from before the other writes, and one node is slow.
fn increments_after(scene: &Scene, increment: Mutation, other_writes: impl FnOnce()) -> ScenarioResult {
    scene.end(&scene.begin(&scene.a, add(1).into())).expect("all nodes answer");
    other_writes();
    scene.cluster.advance(1_000);
    scene.a.link(2, Link::HoldRequest);
    guarantee(scene.end(&scene.begin(&scene.a, increment)).is_ok(), "a write without contention has failed")
}

#[test]
fn old_warm_promise_does_not_stop_a_write_to_a_removed_key() {
    fails_only_without(Mutant::RepeatNeedsLowFloor, || {
        let scene = Scene::new();
        let _limits = TinyLimits::new(RECENT_MAX);
        increments_after(&scene, requested(add(1)), || {
            scene.write(DELETE.into()).unwrap();
            scene.cluster.nodes.forget_everywhere("k:k");
        })
    });
}

#[test]
fn old_warm_promise_does_not_stop_a_write_with_a_full_history() {
    for increment in [requested(add(1)), add(1).into()] {
        fails_only_without(Mutant::KeyWriteStartsOld, || {
            let scene = Scene::new();
            let _limits = TinyLimits::new(RECENT_MAX);
            let others: Vec<_> =
                (3..).take(RECENT_MAX + 2).map(|id| scene.cluster.daemon(id, EXACT)).collect();
            let others_write = |first_id| {
                for (id, daemon) in (first_id..).zip(&others) {
                    scene.end(&scene.begin(daemon, with_id(id, &add(1)))).unwrap();
                }
            };
            others_write(0);
            increments_after(&scene, increment.clone(), || others_write(100))
        });
    }
}

#[test]
fn repeat_of_a_plain_id_gets_its_answer_from_the_archive() {
    fails_only_without(Mutant::PlainIdsUnarchived, || {
        let scene = Scene::new();
        let first = scene.write(requested(add(100))).unwrap();
        (0..5).for_each(|id| _ = scene.write(with_id(id, &add(1))).unwrap());
        let repeat = scene.end(&scene.begin(&scene.a, requested(add(100)))).unwrap();
        guarantee(
            (repeat.result, scene.value()) == (first.result, "105".into()),
            "an increment was applied twice",
        )
    });
}

#[test]
fn archive_is_hidden_and_ends() {
    let scene = Scene::new();
    let Scene { cluster, b, .. } = &scene;
    let collector = cluster.full_daemon(3);
    (0..5).for_each(|id| _ = scene.write(with_id(id, &add(1))).unwrap());
    let keys = b.keys.clone();
    let page = cluster.ask(b, |_, deadline| async move { keys.list("", 1, "", deadline).await }).unwrap();
    assert_eq!(page.keys[0].key, key());
    let archived = || cluster.nodes_with_record(&collector, &format!("k:\u{1}r{:016x}{:016x}k", 2, 0));
    assert_eq!(archived(), [0, 1, 2]);
    cluster.advance(660_000);
    assert_eq!(archived(), [0; 0]);
}

impl Scene {
    /// Acquires a lock, and returns an increment with its fence.
    fn holder(&self, lock: &str, ttl: u64) -> Mutation {
        let acquiring = self.cluster.acquire_one(&self.b, lock, &format!("for {ttl} s"), ttl, 5);
        let Ok(Acquisition::Acquired(Lease { token, .. })) = self.end(&acquiring) else {
            panic!("{lock} is held")
        };
        Mutation {
            fence: Some(Fence { lock: LockName::parse(lock).expect("a good name"), token }),
            ..add(1).into()
        }
    }

    fn forget_fences(&self, locks: [&str; 2]) {
        locks.into_iter().for_each(|lock| _ = self.write(self.holder(lock, 60)).expect("its token is new"));
    }
}

#[test]
fn late_holder_is_refused_after_its_lock_was_forgotten() {
    fails_only_without(Mutant::ForgottenFencesPass, || {
        let scene = Scene::new();
        let alice = scene.holder("job", 1);
        let bob = scene.holder("job", 60);
        scene.write(bob.clone()).unwrap();
        scene.forget_fences(["x", "y"]);
        let late = scene.write(alice);
        scene.write(bob).expect("the lock confirms its holder");
        guarantee(matches!(late, Err(KvError::Unconfirmed { .. })), "a late holder has written")
    });
}

/// Alice's lock confirms her token, and then her daemon pauses.
#[test]
fn confirmation_ends_before_a_later_fence_is_forgotten() {
    fails_only_without(Mutant::ConfirmationsNeverExpire, || {
        at_every_message(|calls| {
            let scene = Scene::new();
            let alice = scene.holder("job", 1);
            scene.forget_fences(["u", "v"]);
            scene.forget_fences(["w", "x"]);
            scene.a.pause_after_calls(calls);
            let late = scene.begin(&scene.a, alice);
            let is_paused = scene.a.is_paused();
            let bob = scene.write(scene.holder("job", 60)).unwrap();
            scene.forget_fences(["y", "z"]);
            scene.a.resume();
            let sum = |written: Written| match written.result {
                WriteResult::Counted { number, .. } => number,
                other => panic!("{other:?}"),
            };
            let is_in_order = scene.end(&late).ok().is_none_or(|alice| sum(alice) < sum(bob));
            (is_paused, guarantee(is_in_order, "a late holder has written"))
        })
    });
}
