//! Clients of keys. They call any daemon, repeat requests there or at another daemon, and record
//! the answers. [`key_history`](crate::history::key_history) checks the recorded calls at the end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{self, Either};
use majorityd_engine::consensus::register::RegisterError;
use majorityd_engine::kv::change::WriteRefusal;
use majorityd_engine::kv::{Entry, Fence, Keys, KvError, Mutation, Precondition, Write, WriteResult};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{Key, LockName, NumberedId, RequestId};
use majorityd_engine::types::token::Token;

use crate::history::key::{KeyReply, KeyRequest};
use crate::history::key_history::answer_of;
use crate::history::{CallId, Outcome};
use crate::invariants::ClientEvent;
use crate::judge::Judge;
use crate::random::Random;
use crate::world::World;
use crate::world::daemon::{SimDaemon, SimDaemons};

/// Prefix of the names of a run's keys.
pub const PREFIX: &str = "k";
/// Number of locks whose fencing tokens protect keys.
const LOCKS: u64 = 2;
/// Most times that one request is sent.
const SENDS_MAX: u32 = 4;

/// Mix of calls that clients make.
#[derive(Clone, Debug)]
pub struct KeyWorkload {
    /// Number of keys.
    pub keys: u64,
    /// Writes with a request id, in percent.
    pub requests: u64,
    /// Writes under a fencing token, in percent.
    pub fenced: u64,
    /// Reads that list all keys, in percent.
    pub listed: u64,
    /// Whether values have TTLs. Those follow the wall clock.
    pub has_ttls: bool,
}

/// Longest pause between two calls of one client, in milliseconds.
const PAUSE_MS: u64 = 800;
/// Calls that the client cancels halfway, in percent.
const IMPATIENT: u64 = 5;

/// A client of keys.
pub struct KeyClient {
    world: World,
    judge: Arc<Judge>,
    client: u32,
    random: Random,
    settings: KeyWorkload,
    requests: u64,
    /// Last known version of each key. It gives preconditions a chance to be met.
    seen: BTreeMap<String, Option<Token>>,
}

/// Name of a key of the run.
pub fn name(number: u64) -> Key {
    Key::parse(&format!("{PREFIX}{number}")).expect("a good name")
}

/// Calls daemons until the faults are over, and then until one write and one read have been
/// answered.
pub async fn run_key_client(mut client: KeyClient, daemons: Arc<SimDaemons>, faults_over: impl Fn() -> bool) {
    let mut wrote = false;
    let mut read = false;
    while !(wrote && read || client.judge.is_violated()) {
        let were_over = faults_over();
        match client.round(&daemons).await {
            Some(KeyReply::Seen(_)) => read |= were_over,
            Some(KeyReply::Written(_) | KeyReply::Refused(_)) => wrote |= were_over,
            None => {}
        }
        client.rest().await;
    }
}

impl KeyClient {
    /// Creates a client with a number that no other has.
    pub fn new(world: &World, client: u32, settings: KeyWorkload, judge: Arc<Judge>) -> Self {
        let random = world.fork();
        Self { world: world.clone(), judge, client, random, settings, requests: 0, seen: BTreeMap::new() }
    }

    /// Pauses between two calls, often only briefly, so that calls of several clients overlap.
    async fn rest(&mut self) {
        let longest = if self.random.chance(40) { 3 } else { PAUSE_MS };
        let pause = Duration::from_micros(self.random.below(longest * 1_000));
        self.world.sleep(pause).await;
    }

    /// Makes one call, or sends one request several times. Returns the last answer, if there was
    /// one.
    async fn round(&mut self, daemons: &Arc<SimDaemons>) -> Option<KeyReply> {
        let key = name(self.random.below(self.settings.keys));
        let mut asked = self.ask(&key);
        if asked == KeyRequest::Get && self.random.chance(self.settings.listed) {
            return self.list(daemons).await;
        }
        if asked != KeyRequest::Get && daemons.pick_hanging(&mut self.random).is_some() {
            let mut other = self.another();
            let all = daemons.clone();
            let key = key.clone();
            let late = asked.clone();
            asked = repeat_of(&asked);
            daemons.leave_behind(&mut self.random, async move { other.send(&all, &key, &late).await });
        }
        let KeyRequest::Write(Mutation { request: Some(_), .. }) = &asked else {
            return self.send(daemons, &key, &asked).await;
        };
        if self.random.chance(30) {
            // The second call usually starts while the first is still running.
            let mut other = self.another();
            let pause = self.world.sleep(Duration::from_micros(self.random.below(8_000)));
            let later = async {
                pause.await;
                other.send(daemons, &key, &repeat_of(&asked)).await
            };
            let (one, other) = future::join(self.send(daemons, &key, &asked), later).await;
            return one.or(other);
        }
        let mut reply = None;
        for _ in 0..SENDS_MAX {
            reply = self.send(daemons, &key, &asked).await.or(reply);
            asked = repeat_of(&asked);
            if self.random.chance(if reply.is_some() { 60 } else { 15 }) {
                break;
            }
            self.rest().await;
        }
        reply
    }

    /// A copy of the client that makes a second call at the same time.
    fn another(&mut self) -> Self {
        let random = Random::new(self.random.bits());
        let world = self.world.clone();
        let judge = self.judge.clone();
        let settings = self.settings.clone();
        let seen = BTreeMap::new();
        Self { world, judge, client: self.client, random, settings, requests: 0, seen }
    }

    /// Makes one call to some daemon.
    async fn send(&mut self, daemons: &SimDaemons, key: &Key, asked: &KeyRequest) -> Option<KeyReply> {
        let daemon = daemons.pick(&mut self.random)?;
        let deadline = daemon.now() + Duration::from_millis(50 + self.random.below(4_000));
        let patience = self.patience();
        let call = self.begin(key, asked.clone());
        let answer = make(daemon, key.clone(), asked.clone(), deadline);
        let outcome = match future::select(answer.boxed(), self.world.sleep(patience)).await {
            Either::Left((outcome, _)) => outcome,
            Either::Right(_) => Outcome::Unknown("dropped".into()),
        };
        let reply = answer_of(&outcome).cloned();
        if let Some(reply) = &reply {
            self.judge_reply(key, asked, reply);
            if let Some(version) = version_of(reply) {
                self.seen.insert(key.as_str().to_owned(), version);
            }
        }
        self.end(call, outcome);
        reply
    }

    /// Lists all keys, and records it as one read for each key on the list. A missing key proves
    /// nothing: an index reflects a removal at once, even if the nodes never agree on it.
    async fn list(&mut self, daemons: &SimDaemons) -> Option<KeyReply> {
        let daemon = daemons.pick(&mut self.random)?;
        let deadline = daemon.now() + Duration::from_millis(50 + self.random.below(4_000));
        let calls: Vec<_> = (0..self.settings.keys)
            .map(|number| (name(number), self.begin(&name(number), KeyRequest::Get)))
            .collect();
        let keys = daemon.keys.clone();
        let page = daemon.call(async move { keys.list(PREFIX, 100, "", deadline).await }).await;
        let page = page.and_then(Result::ok);
        let mut reply = None;
        for (key, call) in calls {
            let listed = page.iter().flat_map(|page| &page.keys).find(|listed| listed.key == key);
            let Some(listed) = listed else {
                self.end(call, Outcome::NotApplied("not listed".into()));
                continue;
            };
            let seen = KeyReply::Seen(Some(listed.entry.clone()));
            self.judge_reply(&key, &KeyRequest::Get, &seen);
            self.end(call, Outcome::Answered(seen.clone()));
            reply = Some(seen);
        }
        reply
    }

    fn patience(&mut self) -> Duration {
        if self.random.chance(IMPATIENT) {
            return Duration::from_millis(self.random.below(20));
        }
        // Longer than any deadline plus any pause, so every call is answered by then.
        Duration::from_secs(60)
    }

    fn begin(&self, key: &Key, asked: KeyRequest) -> CallId {
        self.judge.keys.lock().begin(key.as_str(), self.client, asked, self.world.now())
    }

    fn end(&self, call: CallId, outcome: Outcome<KeyReply>) {
        self.judge.keys.lock().end(call, outcome, self.world.now());
    }

    /// Reports the versions that an answer contains.
    fn judge_reply(&self, key: &Key, asked: &KeyRequest, reply: &KeyReply) {
        let say = |version, data, made| {
            self.judge.observe(&ClientEvent::SeesVersion { key: key.clone(), version, data, made });
        };
        let see = |entry: &Entry| say(entry.version, Some(entry.data.clone()), false);
        match (asked, reply) {
            (_, KeyReply::Seen(entry)) => entry.iter().for_each(see),
            (KeyRequest::Write(mutation), KeyReply::Written(written)) => {
                written.previous.iter().for_each(see);
                let (version, data) = match (&mutation.write, &written.result) {
                    (Write::Set { data, .. }, WriteResult::Set { version, .. }) => {
                        (*version, Some(data.clone()))
                    }
                    (_, WriteResult::Counted { number, version }) => {
                        (*version, Some(number.to_string().into()))
                    }
                    (_, WriteResult::Deleted { version: Some(version) }) => (*version, None),
                    _ => return,
                };
                if mutation.fence.is_some() {
                    self.judge.watches(|watches| watches.fenced(key, version));
                }
                say(version, data, !written.repeated);
            }
            (_, KeyReply::Refused(_)) | (KeyRequest::Get, KeyReply::Written(_)) => {}
        }
    }

    fn ask(&mut self, key: &Key) -> KeyRequest {
        let seen = self.seen.get(key.as_str()).copied().flatten();
        let random = &mut self.random;
        let has_ttls = self.settings.has_ttls;
        let version = seen.unwrap_or(Token::ZERO);
        let ttl = |random: &mut Random, percent| {
            (has_ttls && random.chance(percent)).then(|| Duration::from_millis(200 + random.below(2_800)))
        };
        let set = |random: &mut Random, percent, precondition| Write::Set {
            data: data(random),
            ttl: ttl(random, percent),
            precondition,
        };
        let write = match random.below(100) {
            0..25 => return KeyRequest::Get,
            25..43 => set(random, 60, Precondition::None),
            43..51 => set(random, 50, Precondition::Absent),
            51..57 => set(random, 50, Precondition::Present),
            57..68 => set(random, 30, Precondition::Version(version)),
            68..84 => Write::Increment {
                delta: 1 + random.below(3) as i64,
                initial: 10 * random.below(2) as i64,
                ttl: ttl(random, 25),
            },
            84..90 => Write::Touch { ttl: ttl(random, 60) },
            90..96 => Write::Delete { version: None },
            _ => Write::Delete { version: Some(version) },
        };
        let request = random.chance(self.settings.requests).then(|| {
            self.requests += 1;
            // The numbers of different clients drift apart, as with wrong clocks.
            let caller = self.client.into();
            let number = self.requests;
            if random.chance(70) { NumberedId { caller, number }.into() } else { RequestId(caller, number) }
        });
        let fence = random.chance(self.settings.fenced).then(|| {
            // Tokens grow with time. A client that is late has a lower one.
            let now = self.world.now().since(Moment::ZERO).as_secs();
            let lock = LockName::parse(&format!("f{}", random.below(LOCKS))).expect("a good name");
            Fence { lock, token: Token::new(1 + now / 2 + random.below(6)).expect("a small number") }
        });
        let previous = random.chance(30);
        KeyRequest::Write(Mutation { write, request, is_repeat: false, fence, previous })
    }
}

fn repeat_of(asked: &KeyRequest) -> KeyRequest {
    match asked {
        KeyRequest::Get => KeyRequest::Get,
        KeyRequest::Write(mutation) => KeyRequest::Write(Mutation { is_repeat: true, ..mutation.clone() }),
    }
}

/// Mostly numbers that rarely repeat, so that an old value can be recognised.
fn data(random: &mut Random) -> Bytes {
    match random.below(20) {
        0..2 => format!("text {}", random.below(100)).into(),
        2 => (i64::MAX - random.below(3) as i64).to_string().into(),
        _ => (100 * random.below(10_000)).to_string().into(),
    }
}

/// The version that the key has according to this answer; the outer `None` if the answer does not
/// tell.
fn version_of(reply: &KeyReply) -> Option<Option<Token>> {
    match reply {
        KeyReply::Seen(entry) => Some(entry.as_ref().map(|entry| entry.version)),
        KeyReply::Refused(WriteRefusal::Precondition(version)) => Some(*version),
        KeyReply::Refused(_) => None,
        KeyReply::Written(written) => Some(match written.result {
            WriteResult::Set { version, .. } | WriteResult::Counted { version, .. } => Some(version),
            WriteResult::Deleted { .. } => None,
            WriteResult::Touched { version, .. } => version,
        }),
    }
}

pub(super) async fn make(
    daemon: Arc<SimDaemon>,
    key: Key,
    asked: KeyRequest,
    deadline: Moment,
) -> Outcome<KeyReply> {
    let keys = daemon.keys.clone();
    let call = async move { ask(&keys, &key, asked, deadline).await };
    daemon.call(call).await.unwrap_or_else(|| Outcome::Unknown("the daemon died".into()))
}

async fn ask(keys: &Keys, key: &Key, asked: KeyRequest, deadline: Moment) -> Outcome<KeyReply> {
    match asked {
        KeyRequest::Get => match keys.get(key, deadline).await {
            Ok(entry) => Outcome::Answered(KeyReply::Seen(entry)),
            Err(error) => outcome_of(&error),
        },
        KeyRequest::Write(mutation) => match keys.write(key, mutation, deadline).await {
            Ok(written) => Outcome::Answered(KeyReply::Written(written)),
            Err(error) => outcome_of(&error),
        },
    }
}

/// Translates an error to an outcome. The checks take errors at their word: after one that says
/// "nothing happened", the call must never take effect.
fn outcome_of(error: &KvError) -> Outcome<KeyReply> {
    let refused = |refused| Outcome::Answered(KeyReply::Refused(refused));
    match error {
        KvError::PreconditionFailed { current, .. } => refused(WriteRefusal::Precondition(*current)),
        KvError::NotAnInteger { .. } => refused(WriteRefusal::NotAnInteger),
        KvError::Overflow { number, .. } => refused(WriteRefusal::Overflow(*number)),
        KvError::Fenced { highest, .. } => refused(WriteRefusal::Fenced(*highest)),
        KvError::Unconfirmed { floor, .. } => refused(WriteRefusal::Unconfirmed(*floor)),
        KvError::RequestIdReused { .. } => refused(WriteRefusal::RequestIdReused),
        KvError::Register(RegisterError::OutcomeUnknown) => Outcome::Unknown("outcome unknown".into()),
        KvError::Forgotten { .. } => Outcome::Unknown("forgotten".into()),
        KvError::TooManyKeys { .. }
        | KvError::TooMuchToWatch { .. }
        | KvError::TooMuchToWrite { .. }
        | KvError::ShuttingDown
        | KvError::Register(_) => Outcome::NotApplied(error.to_string().chars().take(40).collect()),
    }
}
