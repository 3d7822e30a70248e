//! [`World`]: an executor with virtual time. The same seed gives the same run.
//!
//! Each task belongs to an actor: a daemon, or the environment. The seed picks which of the ready
//! tasks runs next, so different seeds try different interleavings. When no task is ready, time
//! jumps to the next timer. Pausing an actor stops polling its tasks while time goes on; killing it
//! drops them. With [`World::set_stalls`] the seed also pauses daemons at random before a poll,
//! which can happen at every `await`.
//!
//! The submodules have what lives in it: servers, the network and daemons.

pub mod clock;
pub mod connector;
pub mod daemon;
pub mod disk;
pub mod host;
pub mod network;
pub mod options;

use majorityd_engine::runtime::{Clock, Entropy, Moment, Runtime, Spawn};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::task::{ArcWake, waker};

use crate::random::Random;
use clock::ActorClock;

/// Wall-clock time when the world starts, in milliseconds of Unix time (in 2026).
pub const START_UNIX_MS: u64 = 1_790_000_000_000;

/// Owner of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Actor(pub u32);

/// Owner of the tasks that belong to no daemon: network, faults, clients. The seed never stalls
/// them.
pub const ENVIRONMENT: Actor = Actor(0);

/// The simulated world. Cheap to clone.
#[derive(Clone)]
pub struct World {
    state: Arc<Mutex<State>>,
}

struct State {
    now: Moment,
    random: Random,
    timers: BTreeMap<(Moment, u64), Waker>,
    timers_made: u64,
    /// Indexed by task number. Numbers are never reused; a task that ended leaves `None`.
    tasks: Vec<Option<Task>>,
    /// Tasks to poll. The order has no meaning: the seed picks.
    ready: Vec<usize>,
    paused: BTreeMap<Actor, Moment>,
    /// Ready tasks of paused actors.
    parked: BTreeMap<Actor, Vec<usize>>,
    stalls: Stalls,
    /// How far the wall clocks of all daemons are off, beyond their own errors.
    shift_ms: i64,
}

/// How often, and for how long, the seed pauses a daemon before a poll.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stalls {
    /// Pauses per 100,000 polls.
    pub per_100_000: u64,
    /// Longest pause, in milliseconds. Short pauses are as likely as long ones.
    pub longest_ms: u64,
}

struct Task {
    actor: Actor,
    /// `None` while the future is being polled.
    future: Option<BoxFuture<'static, ()>>,
    waker: Waker,
    /// The task is in `ready` or `parked`.
    queued: bool,
}

struct Wake {
    state: Arc<Mutex<State>>,
    task: usize,
}

impl ArcWake for Wake {
    fn wake_by_ref(this: &Arc<Self>) {
        lock(&this.state).enqueue(this.task);
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock()
}

impl State {
    fn enqueue(&mut self, id: usize) {
        if let Some(Some(task)) = self.tasks.get_mut(id)
            && !std::mem::replace(&mut task.queued, true)
        {
            self.ready.push(id);
        }
    }

    /// Picks a ready task whose actor is not paused.
    fn next_ready(&mut self) -> Option<(usize, BoxFuture<'static, ()>, Waker)> {
        while !self.ready.is_empty() {
            let pick = self.random.index(self.ready.len());
            let id = self.ready.swap_remove(pick);
            let Some(actor) = self.tasks[id].as_ref().map(|task| task.actor) else { continue };
            if actor != ENVIRONMENT && self.stalls.per_100_000 > 0 {
                self.maybe_stall(actor);
            }
            if self.paused.contains_key(&actor) {
                self.parked.entry(actor).or_default().push(id);
                continue;
            }
            let task = self.tasks[id].as_mut()?;
            task.queued = false;
            // A task woken during its own poll is queued again and polled after this poll.
            let Some(future) = task.future.take() else { continue };
            return Some((id, future, task.waker.clone()));
        }
        None
    }

    fn maybe_stall(&mut self, actor: Actor) {
        if self.random.below(100_000) < self.stalls.per_100_000 && !self.paused.contains_key(&actor) {
            let bits = u64::from(self.stalls.longest_ms.max(1).ilog2());
            let length = Duration::from_millis(self.random.magnitude(bits));
            self.paused.insert(actor, self.now + length);
        }
    }

    /// Moves time to the next timer or end of a pause, at most to `until`, and returns the wakers
    /// of the timers that fired.
    fn advance(&mut self, until: Moment) -> Option<Vec<Waker>> {
        let timer = self.timers.keys().next().map(|(at, _)| *at);
        // Tasks of a paused actor become ready when its pause ends.
        let pause = self.paused.values().min().copied();
        let next = [timer, pause].into_iter().flatten().min().filter(|next| *next <= until)?;
        self.now = self.now.max(next);
        let now = self.now;
        let over: Vec<Actor> =
            self.paused.iter().filter(|(_, end)| **end <= now).map(|(actor, _)| *actor).collect();
        for actor in over {
            self.paused.remove(&actor);
            self.ready.extend(self.parked.remove(&actor).unwrap_or_default());
        }
        let later = self.timers.split_off(&(now + Duration::from_nanos(1), 0));
        Some(std::mem::replace(&mut self.timers, later).into_values().collect())
    }
}

impl World {
    /// Creates a world whose random decisions all follow from `seed`.
    pub fn new(seed: u64) -> Self {
        let state = State {
            now: Moment::from_start(Duration::from_secs(1)),
            random: Random::new(seed),
            timers: BTreeMap::new(),
            timers_made: 0,
            tasks: Vec::new(),
            ready: Vec::new(),
            paused: BTreeMap::new(),
            parked: BTreeMap::new(),
            stalls: Stalls::default(),
            shift_ms: 0,
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Current virtual time.
    pub fn now(&self) -> Moment {
        lock(&self.state).now
    }

    /// Wall-clock time in microseconds of Unix time.
    pub fn unix_us(&self) -> u64 {
        START_UNIX_MS * 1_000 + micros(self.now())
    }

    /// Sets the wall clocks of all daemons off by this much, beyond their own errors.
    pub fn shift_daemons(&self, off_ms: i64) {
        lock(&self.state).shift_ms = off_ms;
    }

    /// Draws from the world's random generator.
    pub fn draw<T>(&self, draw: impl FnOnce(&mut Random) -> T) -> T {
        draw(&mut lock(&self.state).random)
    }

    /// Creates a separate generator, whose draws don't depend on how often others draw.
    pub fn fork(&self) -> Random {
        Random::new(self.draw(Random::bits))
    }

    /// Starts a task that belongs to `actor`.
    pub fn spawn(&self, actor: Actor, future: BoxFuture<'static, ()>) {
        let mut state = lock(&self.state);
        let id = state.tasks.len();
        let waker = waker(Arc::new(Wake { state: self.state.clone(), task: id }));
        state.tasks.push(Some(Task { actor, future: Some(future), waker, queued: false }));
        state.enqueue(id);
    }

    /// Completes at `moment`.
    pub fn sleep_until(&self, moment: Moment) -> Sleep {
        Sleep { world: self.clone(), moment, timer: None }
    }

    /// Completes after `length`.
    pub fn sleep(&self, length: Duration) -> Sleep {
        self.sleep_until(self.now() + length)
    }

    /// Stops polling the actor's tasks until `until`.
    pub fn pause(&self, actor: Actor, until: Moment) {
        let mut state = lock(&self.state);
        let paused = state.paused.entry(actor).or_insert(until);
        *paused = (*paused).max(until);
    }

    /// Sets how often the seed pauses daemons from now on.
    pub fn set_stalls(&self, stalls: Stalls) {
        lock(&self.state).stalls = stalls;
    }

    /// Drops all tasks of the actor.
    pub fn kill(&self, actor: Actor) {
        let dead: Vec<Task> = {
            let mut state = lock(&self.state);
            let of_actor = |task: &mut Option<Task>| {
                if task.as_ref().is_some_and(|task| task.actor == actor) { task.take() } else { None }
            };
            state.tasks.iter_mut().filter_map(of_actor).collect()
        };
        // Dropped outside the lock, because dropping a future may wake other tasks.
        drop(dead);
    }

    /// Number of tasks that the actor has.
    pub fn tasks(&self, actor: Actor) -> usize {
        lock(&self.state).tasks.iter().flatten().filter(|task| task.actor == actor).count()
    }

    /// Drops all tasks. Tasks and world hold each other, so without this no run is ever freed.
    pub fn end(&self) {
        let dead = std::mem::take(&mut lock(&self.state).tasks);
        drop(dead);
    }

    /// Creates the runtime that an actor's code gets.
    pub fn runtime(&self, actor: Actor, clock: ActorClock) -> Runtime {
        Runtime {
            clock: Arc::new(SimClock { world: self.clone(), clock }),
            entropy: Arc::new(SimEntropy(Mutex::new(self.fork()))),
            spawner: Arc::new(SimSpawn { world: self.clone(), actor }),
        }
    }

    /// Runs until `done` returns `true`, nothing is left to do, or `until` is reached. Returns
    /// whether `done` was reached.
    pub fn run(&self, until: Moment, done: impl Fn() -> bool) -> bool {
        loop {
            let next = lock(&self.state).next_ready();
            let Some((id, mut future, waker)) = next else {
                if done() {
                    return true;
                }
                let fired = lock(&self.state).advance(until);
                let Some(fired) = fired else {
                    lock(&self.state).now = until;
                    return done();
                };
                fired.into_iter().for_each(Waker::wake);
                continue;
            };
            let actor = || lock(&self.state).tasks[id].as_ref().map(|task| task.actor.0);
            let span = tracing::info_span!("daemon", number = actor(), at = ?self.now());
            let polled = span.in_scope(|| future.as_mut().poll(&mut Context::from_waker(&waker)));
            let mut state = lock(&self.state);
            match (polled, &mut state.tasks[id]) {
                (Poll::Pending, Some(task)) => task.future = Some(future),
                (Poll::Ready(()), task) => {
                    let ended = task.take();
                    drop(state);
                    drop((ended, future));
                }
                // The task was killed while it was polled.
                (Poll::Pending, None) => {
                    drop(state);
                    drop(future);
                }
            }
        }
    }

    /// Runs until `until`.
    pub fn run_until(&self, until: Moment) {
        self.run(until, || false);
    }
}

fn micros(moment: Moment) -> u64 {
    u64::try_from(moment.since(Moment::ZERO).as_micros()).expect("a run is short")
}

/// Future that completes at a moment of virtual time.
pub struct Sleep {
    world: World,
    moment: Moment,
    timer: Option<u64>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: std::pin::Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let world = self.world.clone();
        let mut state = lock(&world.state);
        if state.now >= self.moment {
            return Poll::Ready(());
        }
        let number = *self.timer.get_or_insert_with(|| {
            state.timers_made += 1;
            state.timers_made
        });
        let moment = self.moment;
        state.timers.insert((moment, number), context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(number) = self.timer {
            let timer = lock(&self.world.state).timers.remove(&(self.moment, number));
            drop(timer);
        }
    }
}

struct SimClock {
    world: World,
    clock: ActorClock,
}

impl Clock for SimClock {
    fn now(&self) -> Moment {
        self.clock.local(self.world.now())
    }

    fn slow_now(&self) -> Moment {
        self.clock.slow(self.world.now())
    }

    fn wall_unix_ms(&self) -> u64 {
        let off_ms = self.clock.skew_ms + lock(&self.world.state).shift_ms;
        (START_UNIX_MS + micros(self.clock.slewed(self.world.now())) / 1_000).saturating_add_signed(off_ms)
    }

    fn sleep_until(&self, moment: Moment) -> BoxFuture<'static, ()> {
        Box::pin(self.world.sleep_until(self.clock.global(moment)))
    }
}

struct SimEntropy(Mutex<Random>);

impl Entropy for SimEntropy {
    fn next_u64(&self) -> u64 {
        self.0.lock().bits()
    }
}

struct SimSpawn {
    world: World,
    actor: Actor,
}

impl Spawn for SimSpawn {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.world.spawn(self.actor, task);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_delay_tasks_while_time_goes_on() {
        let world = World::new(1);
        let seen = Arc::new(Mutex::new(Vec::new()));
        for (actor, seconds) in [(1, 3), (2, 1), (3, 2)] {
            let inner = world.clone();
            let seen = seen.clone();
            let task = async move {
                inner.sleep(Duration::from_secs(seconds)).await;
                seen.lock().push((actor, inner.now().since(Moment::ZERO).as_secs()));
            };
            world.spawn(Actor(actor), Box::pin(task));
        }
        // Actor 2 is paused before its first poll, so its one second of sleep starts when the pause
        // ends.
        world.pause(Actor(2), world.now() + Duration::from_secs(5));
        world.run_until(world.now() + Duration::from_secs(100));
        assert_eq!(*seen.lock(), [(3, 3), (1, 4), (2, 7)]);
    }

    #[test]
    fn killed_actors_stop_running() {
        let world = World::new(1);
        let seen = Arc::new(Mutex::new(0));
        let inner = world.clone();
        let counter = seen.clone();
        let task = async move {
            loop {
                inner.sleep(Duration::from_secs(1)).await;
                *counter.lock() += 1;
            }
        };
        world.spawn(Actor(1), Box::pin(task));
        assert_eq!(world.tasks(Actor(1)), 1);
        world.run_until(world.now() + Duration::from_millis(2_500));
        world.kill(Actor(1));
        world.run_until(world.now() + Duration::from_secs(10));
        assert_eq!(*seen.lock(), 2);
        assert_eq!(world.tasks(Actor(1)), 0);
    }

    #[test]
    fn fast_clock_runs_ahead_of_the_world() {
        let world = World::new(1);
        let clock = ActorClock { fast_ppm: 1_000, ..ActorClock::default() };
        let runtime = world.runtime(Actor(1), clock);
        world.run_until(world.now() + Duration::from_secs(1_000));
        let ahead = runtime.clock.now().since(world.now());
        assert_eq!(ahead.as_millis(), 1_001);
        for seconds in [1, 1_000, 4_999] {
            let moment = Moment::from_start(Duration::from_secs(seconds));
            assert!(
                clock.local(clock.global(moment)) >= moment,
                "a timer must not fire early by its own clock"
            );
        }
    }

    #[test]
    fn stalls_delay_only_daemons() {
        let world = World::new(1);
        world.set_stalls(Stalls { per_100_000: 50_000, longest_ms: 10_000 });
        let finished = Arc::new(Mutex::new(BTreeMap::new()));
        for actor in [ENVIRONMENT, Actor(1)] {
            let inner = world.clone();
            let finished = finished.clone();
            let task = async move {
                for _ in 0..20 {
                    inner.sleep(Duration::from_millis(1)).await;
                }
                finished.lock().insert(actor, inner.now());
            };
            world.spawn(actor, Box::pin(task));
        }
        world.run_until(world.now() + Duration::from_secs(1_000));
        let finished = finished.lock();
        assert_eq!(finished[&ENVIRONMENT].since(Moment::from_start(Duration::from_secs(1))).as_millis(), 20);
        assert!(finished[&Actor(1)].since(finished[&ENVIRONMENT]) > Duration::from_secs(1));
    }
}
