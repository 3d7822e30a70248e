//! Clients that die as soon as they have a lease. The next one asks for the same lock or item, at any daemon, until it
//! gets it. So some lease always runs to its end, which must come neither early nor
//! [late](crate::invariants::lateness).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use majorityd_engine::lock::{AcquireRequest, Acquisition, Terms};
use majorityd_engine::queue::{ItemContent, NewItem, QueueOptionsPatch, ReserveRequest};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{ItemId, LeaseId, LockName, QueueName};
use majorityd_engine::types::token::Token;

use super::locks::LockClients;
use super::queues::insist;
use crate::invariants::lateness::DeadLease;
use crate::invariants::{ClientEvent, ClientLease, Leasable};
use crate::random::Random;
use crate::world::daemon::SimDaemon;

/// Time limit of a call.
const PATIENCE: Duration = Duration::from_secs(1);
/// Longest pause between two calls, in milliseconds.
const PAUSE_MS: u64 = 700;
/// One call begins this long before the end of a lease, to find leases that are only a little short.
const JUST_BEFORE: Duration = Duration::from_millis(15);
/// A daemon that dies in a claim leaves marks, which hide the item for a second of a clock that may be slow.
const HIDDEN_FOR: Duration = Duration::from_millis(1_100);

/// The holders of one lock or item, one after the other.
pub struct DeadHolders {
    all: Arc<LockClients>,
    number: u32,
    random: Random,
    name: Leasable,
    ttl: Duration,
    /// The latest lease that is known.
    last: Option<(Token, DeadLease)>,
    /// Until when its holder would have relied on it.
    until: Moment,
    /// Until when the marks of a daemon that died in a call may hide the item.
    hidden_until: Moment,
}

/// The answer to a request for the lease.
enum Answer {
    /// With its end by the daemon's clock.
    Granted(LeaseId, Token, Moment),
    /// With the holder's token, if the answer has it.
    Taken(Option<Token>),
}

/// Two locks and an item.
pub fn names() -> [Leasable; 3] {
    let lock = |name| Leasable::Lock(LockName::parse(name).expect("a good name"));
    [lock("dead/1"), lock("dead/2"), Leasable::Item(queue(), item())]
}

fn queue() -> QueueName {
    QueueName::parse("dead").expect("a good name")
}

fn item() -> ItemId {
    ItemId::parse("item").expect("a good id")
}

/// Puts the item, before any fault is injected.
pub async fn put_item(all: Arc<LockClients>) {
    insist(&all, |daemon, deadline| async move {
        let patch = QueueOptionsPatch { max_attempts: Some(0), ..Default::default() };
        daemon.workflows.configure_queue(&queue(), patch, deadline).await
    })
    .await;
    insist(&all, |daemon, deadline| async move {
        let item = NewItem { id: Some(item()), content: ItemContent::default(), delay: Duration::ZERO };
        daemon.queues.put(&queue(), vec![item], deadline).await?.remove(0)
    })
    .await;
}

impl DeadHolders {
    /// Creates the clients, with a number that no other has.
    pub fn new(all: &Arc<LockClients>, number: u32, name: Leasable) -> Self {
        let mut random = all.world.fork();
        let ttl = Duration::from_millis(1_000 + random.below(7_000));
        let all = all.clone();
        let until = Moment::ZERO;
        let hidden_until = Moment::ZERO;
        Self { all, number, random, name, ttl, last: None, until, hidden_until }
    }

    /// Runs until a lease is granted after the faults.
    pub async fn live(mut self) {
        let LockClients { world, daemons, judge, faults_over, .. } = &*self.all.clone();
        while !judge.is_violated() {
            let were_over = faults_over.load(Ordering::Relaxed);
            if let Some(daemon) = daemons.pick(&mut self.random)
                && self.round(&daemon).await
                && were_over
            {
                break;
            }
            let next = world.now() + Duration::from_millis(self.random.below(PAUSE_MS));
            let last_call = Some(self.until - JUST_BEFORE).filter(|at| *at > world.now());
            world.sleep_until(next.min(last_call.unwrap_or(Moment::FAR))).await;
        }
        judge.progress(|progress| progress.end(self.number));
    }

    /// Asks once. Returns whether it got the lease.
    async fn round(&mut self, daemon: &SimDaemon) -> bool {
        let asked = self.all.world.now();
        match self.ask(daemon).await {
            Some(Answer::Granted(lease, token, until)) => {
                self.holds(daemon, lease, token, daemon.clock.global(until));
                return true;
            }
            Some(Answer::Taken(token)) => self.is_taken(daemon, token, asked).await,
            None if !daemon.is_alive() && matches!(self.name, Leasable::Item(..)) => {
                let client = self.number;
                let number = daemon.actor.0;
                self.all
                    .judge
                    .log(format_args!("client {client}  loses daemon {number} in a call since {asked:?}"));
                self.hidden_until = self.all.world.now() + HIDDEN_FOR;
            }
            None => {}
        }
        false
    }

    async fn ask(&self, daemon: &SimDaemon) -> Option<Answer> {
        let deadline = daemon.now() + PATIENCE;
        let wait = Duration::ZERO;
        match self.name.clone() {
            Leasable::Lock(name) => {
                let locks = daemon.locks.clone();
                let terms = Terms::exclusive(self.ttl);
                let request =
                    AcquireRequest { name, owner: None, terms, wait, rank: None, attributes: vec![] };
                match daemon.call(async move { locks.acquire(request, deadline).await }).await?.ok()? {
                    Acquisition::Acquired(lease) => {
                        Some(Answer::Granted(lease.lease_id, lease.token, lease.valid_until))
                    }
                    Acquisition::Contended(contention) => Some(Answer::Taken(Some(contention.holder?.token))),
                }
            }
            Leasable::Item(queue, _) => {
                let queues = daemon.queues.clone();
                let request =
                    ReserveRequest { queue, max_items: 1, lease_ttl: Some(self.ttl), wait, consumer: None };
                let item =
                    daemon.call(async move { queues.reserve(request, deadline).await }).await?.ok()?.pop();
                let granted = item.map(|item| Answer::Granted(item.lease_id, item.token, item.valid_until));
                Some(granted.unwrap_or(Answer::Taken(None)))
            }
        }
    }

    fn holds(&mut self, daemon: &SimDaemon, lease: LeaseId, token: Token, until: Moment) {
        let client = self.number;
        let name = self.name.clone();
        self.all.judge.log(format_args!(
            "client {client}  gets {name} at daemon {} with token {token} until {until:?}, and dies",
            daemon.actor.0
        ));
        self.all.judge.observe(&ClientEvent::Holds(ClientLease {
            client,
            name,
            lease,
            token,
            until,
            limit: 1,
            is_shared: false,
            above_all_since: Moment::FAR,
        }));
        self.until = until;
        self.learns_of(token);
    }

    /// Notes a lease, unless it is known. A call without an answer may have got it.
    fn learns_of(&mut self, token: Token) {
        if self.last.as_ref().is_none_or(|(known, _)| *known != token) {
            let now = self.all.world.now();
            self.last = Some((token, DeadLease { granted: now, ttl: self.ttl, met: Vec::new() }));
            let activity = format!("waits for the end of lease {token} of {}", self.name);
            self.all.judge.progress(|progress| progress.set_activity(self.number, now, activity));
        }
    }

    async fn is_taken(&mut self, daemon: &SimDaemon, token: Option<Token>, asked: Moment) {
        // An empty answer to a reservation names no lease. The item is read only if that matters.
        let token = match token {
            None if self.judge(daemon, asked).is_err() => match self.read_token(daemon).await {
                None => return,
                read => read,
            },
            token => token,
        };
        token.into_iter().for_each(|token| self.learns_of(token));
        if asked >= self.hidden_until {
            self.all.judge.expect(self.judge(daemon, asked));
        }
        // A real daemon would have waited for this call before it began to linger.
        let Some((_, lease)) = self.last.as_mut().filter(|_| !daemon.is_stopping()) else { return };
        lease.met.push((daemon.actor.0, asked));
        if asked > lease.granted + lease.ttl {
            let client = self.number;
            let name = &self.name;
            let rest = daemon.cluster.overdue_for();
            self.all.judge.log(format_args!(
                "client {client}  finds {name} overdue at daemon {}, which would linger for {rest:?}",
                daemon.actor.0
            ));
        }
    }

    fn judge(&self, daemon: &SimDaemon, asked: Moment) -> Result<(), String> {
        let Some((token, lease)) = &self.last else { return Ok(()) };
        self.all.judge.lateness(|rule| rule.judge(lease, daemon.actor.0, asked)).map_err(|reason| {
            let DeadLease { granted, ttl, .. } = lease;
            format!("lease {token} of {}, for {ttl:?} from {granted:?}, has not ended: {reason}", self.name)
        })
    }

    async fn read_token(&self, daemon: &SimDaemon) -> Option<Token> {
        let queues = daemon.queues.clone();
        let deadline = daemon.now() + PATIENCE;
        let view = daemon.call(async move { queues.get_item(&queue(), &item(), deadline).await }).await;
        Some(view?.ok()?.token)
    }
}
