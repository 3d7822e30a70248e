//! [`Locks`]: everything that callers can do with locks. [`Locks::acquire`],
//! [`Locks::acquire_all`], [`Locks::hold`] and [`Locks::watch`] have files of their own.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{self, BoxFuture};

use super::change::LockKind;
use super::change::{LockAnswer, LockChange};
use super::core::{LockCore, LockSettings};
use super::value::LockValue;
use super::{Lease, LockError, LockPage, LockView, TokenCheck, WaitingClient, rules};
use crate::consensus::Cluster;
use crate::consensus::register::Registers;
use crate::consensus::register::{Observed, Sweep};
use crate::runtime::Moment;
use crate::types::ids::{LeaseId, LockName, NodeIndex, Owner};
use crate::types::kind::KIND_LOCK;
use crate::types::token::Token;

/// How often [`Locks::wait_until_idle`] checks whether the daemon has left all wait queues.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The locks of a cluster. Cheap to clone.
///
/// Each `deadline` is a moment of this daemon's clock. The answer comes before it.
#[derive(Clone)]
pub struct Locks {
    pub(super) core: Arc<LockCore>,
}

impl Locks {
    /// The locks of this cluster.
    pub fn new(cluster: Arc<Cluster>, settings: LockSettings) -> Self {
        Self { core: Arc::new(LockCore::new(cluster, settings)) }
    }

    /// Restarts the lease, with another length if `ttl` is given. The id of a `recovery` reclaims it.
    ///
    /// # Errors
    /// [`LockError::LeaseLost`] if the lease was released, or another client has held the lock
    /// since.
    pub async fn extend(
        &self,
        name: &LockName,
        lease_id: LeaseId,
        ttl: Option<Duration>,
        recovery: Option<&str>,
        deadline: Moment,
    ) -> Result<Lease, LockError> {
        match self.core.extend(name, lease_id, ttl, recovery, deadline).await? {
            Ok(lease) => Ok(lease),
            Err(_) => Err(LockError::LeaseLost { name: name.clone() }),
        }
    }

    /// Ends the lease. `false` if it no longer held the lock. Safe to repeat.
    ///
    /// # Errors
    /// [`LockError`] says whether the lease may have ended.
    pub async fn release(
        &self,
        name: &LockName,
        lease_id: LeaseId,
        deadline: Moment,
    ) -> Result<bool, LockError> {
        let grace = self.core.settings.offer_grace;
        let ended = self.core.end(name, LockChange::Release { lease_id, grace }, deadline).await?;
        Ok(ended.answer == LockAnswer::Ended)
    }

    /// The holders of a lock and the number of waiters.
    ///
    /// # Errors
    /// [`LockError::Register`] without a quorum.
    pub async fn get(&self, name: &LockName, deadline: Moment) -> Result<LockView, LockError> {
        let observed = self.core.registers.read(name.as_str(), deadline).await?;
        Ok(view(name.clone(), &observed))
    }

    /// The locks after `after` that are held or waited for, in byte order of their names.
    ///
    /// # Errors
    /// [`LockError::Register`] without a quorum.
    pub async fn list(
        &self,
        prefix: &str,
        page_size: usize,
        after: &str,
        deadline: Moment,
    ) -> Result<LockPage, LockError> {
        let names = self.core.registers.list(prefix, after, page_size, deadline).await?;
        let reads = names.names.iter().filter_map(|name| LockName::parse(name).ok()).map(|name| async move {
            let observed = self.core.registers.read(name.as_str(), deadline).await?;
            let view = view(name, &observed);
            // The index may still name a lock that was released, or whose leases have expired.
            Ok::<_, LockError>((!view.holders.is_empty() || !view.waiting.is_empty()).then_some(view))
        });
        let views = future::try_join_all(reads).await?;
        let next = names.next.and_then(|name| LockName::parse(&name).ok());
        Ok(LockPage { locks: views.into_iter().flatten().collect(), next })
    }

    /// Ends the lease that has this fencing token. Operators use this, because they don't know the
    /// lease id.
    ///
    /// # Errors
    /// [`LockError::TokenNotHeld`] if the lock is not held under this token.
    pub async fn force_release(
        &self,
        name: &LockName,
        token: Token,
        deadline: Moment,
    ) -> Result<(), LockError> {
        let grace = self.core.settings.offer_grace;
        match self.core.end(name, LockChange::Force { token, grace }, deadline).await?.answer {
            LockAnswer::NothingToEnd { highest_token } => {
                Err(LockError::TokenNotHeld { name: name.clone(), token, highest: highest_token })
            }
            _ => Ok(()),
        }
    }

    /// The clients of this daemon that wait for the lock, the next one first. Those of other daemons
    /// are known by number only ([`LockView::waiting`]).
    pub fn waiting_here(&self, name: &LockName) -> Vec<WaitingClient> {
        let now = Token::at_unix_ms(self.registers().cluster().token_time_ms());
        self.core.wait_queues.lock().get(name.as_str()).map_or_else(Vec::new, |queue| {
            let waiting = |(rank, owner): (Token, &Owner)| WaitingClient {
                owner: owner.clone(),
                waited: now.since(rank),
            };
            queue.owners().map(waiting).collect()
        })
    }

    /// Whether a fencing token is still the highest, and whether its lease still holds the lock.
    ///
    /// # Errors
    /// [`LockError::Register`] without a quorum.
    pub async fn check_token(
        &self,
        name: &LockName,
        token: Token,
        deadline: Moment,
    ) -> Result<TokenCheck, LockError> {
        let observed = self.core.registers.read(name.as_str(), deadline).await?;
        let LockValue { holders, highest_token, .. } = &observed.value;
        Ok(TokenCheck {
            highest: *highest_token == token,
            held: holders.iter().any(|holder| holder.token == token && holder.has_lease(&observed.ages)),
            highest_token: *highest_token,
        })
    }

    /// A node passed on a wake-up for this daemon: the lock may be on offer to it, or a lease that
    /// it extends may be lost.
    pub fn on_wake(&self, node: NodeIndex, name: &str) {
        self.core.on_wake(node, name);
        self.core.watchers.notify(name);
    }

    /// A node passed on that the holder of a lock changed.
    pub fn on_changed(&self, name: &str) {
        self.core.watchers.notify(name);
    }

    /// The number of valid leases that this daemon granted or extended last. An estimate: leases
    /// that ended at other daemons count until they expire.
    pub fn live_leases(&self) -> usize {
        self.core.leases.live()
    }

    /// The number of clients of this daemon that wait for locks.
    pub fn waiters(&self) -> usize {
        self.core.wait_queues.total()
    }

    /// Stops accepting calls. Waits end with [`LockError::ShuttingDown`], and `Hold` streams with
    /// [`HoldEvent::Ended`](super::HoldEvent::Ended).
    pub fn shut_down(&self) {
        self.core.shutdown.begin();
    }

    /// Completes when the daemon has left all wait queues after [`Locks::shut_down`], and has released the
    /// leases that no client got, or at `until`.
    pub async fn wait_until_idle(&self, until: Moment) {
        let clock = self.core.runtime().clock.clone();
        while (!self.core.wait_queues.is_empty() || self.core.shutdown.has_tasks()) && clock.now() < until {
            clock.sleep_until(clock.now() + IDLE_CHECK_INTERVAL).await;
        }
    }
}

impl Locks {
    /// The registers, for export and import: a backup has only the tokens of locks.
    pub(crate) fn registers(&self) -> &Registers<LockKind> {
        &self.core.registers
    }
}

impl Sweep for Locks {
    fn letters(&self) -> &'static [char] {
        &[KIND_LOCK]
    }

    fn has_holders(&self) -> bool {
        true
    }

    fn sweep<'a>(&'a self, _: char, name: &'a str) -> BoxFuture<'a, bool> {
        let core = &self.core;
        let change = LockChange::Tidy { grace: core.settings.offer_grace };
        let swept = core.registers.change(name, change, core.now() + core.settings.patience);
        swept.map(|swept| swept.is_ok_and(|committed| committed.answer == LockAnswer::Ended)).boxed()
    }
}

/// The state of a lock. Holders whose slots others can have are left out: they stay in the value until
/// a change removes them.
fn view(name: LockName, observed: &Observed<LockValue>) -> LockView {
    let Observed { value: LockValue { holders, limit, wait_queue, .. }, ages, nodes, .. } = observed;
    let holders = holders.iter().filter(|holder| !rules::has_expired(holder, ages));
    let holders: Vec<_> = holders.map(|holder| holder.view(ages)).collect();
    LockView {
        name,
        limit: if holders.is_empty() && wait_queue.is_empty() { 0 } else { *limit },
        holders,
        waiters: observed.value.waiters(),
        waiting: wait_queue.iter().map(|waiting| (waiting.daemon, waiting.count)).collect(),
        nodes: nodes.clone(),
    }
}
