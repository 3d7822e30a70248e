//! [`Budget`]: limits calls and bytes in flight, so that no client can take everything from the
//! others.
//!
//! The resources that a call uses count in three budgets: of its connection, of its client and of
//! the daemon. Besides its own limit, a connection may use at most as much as its client has free,
//! and a client at most as much as the daemon has free. So a client that takes all it can get has
//! half of the daemon's resources, two such clients have a third each, and something is always left
//! for modest clients. (Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory
//! packet switches", 1998.)
//!
//! A client is an identity of the access rules. Callers without a credential count as one client
//! per address.
//!
//! Other limits belong to the whole daemon, and a single program may need most of one: connections, waiters, and so
//! on. If the rules have several identities, each gets a [share](CallBudgets::take_share) of these.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use event_listener::{Event, EventListener};
use parking_lot::Mutex;

use crate::types::limits::{OPEN_CALLS_MAX, OPEN_CALLS_PER_CONNECTION_MAX, OPERATIONS_QUEUED_MAX};

/// A resource that calls use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// Calls in flight, including streams.
    Calls,
    /// Calls of health and reflection in flight. They need no credential.
    OpenCalls,
    /// Bytes of incomplete requests.
    ArrivingBytes,
    /// Memory for unread answers, in bytes.
    LeavingBytes,
    /// Connections that may stay.
    Connections,
    /// Operations for the nodes.
    Operations,
    /// Calls that may wait for a lock.
    Waiters,
    /// Bytes of requests with values or payloads.
    WrittenBytes,
    /// Memory for the keys that watches remember, in bytes.
    WatchedBytes,
}

/// The limits of the daemon of which an identity gets a share.
#[derive(Clone, Copy, Debug, Default)]
pub struct SharedLimits {
    /// Connections that may stay.
    pub connections: usize,
    /// Calls that wait for locks.
    pub waiters: usize,
    /// Bytes of values that are being written.
    pub written_bytes: usize,
    /// Memory of watches, in bytes.
    pub watched_bytes: usize,
}

/// An identity may have this many times as much as stays free. So it leaves an eighth.
const SHARE_FACTOR: usize = 7;

/// Without competitors, an identity may always write this much: a full batch, and small requests beside it.
const UNCONTESTED_BYTES: usize = 5 << 20;

/// The number of kinds of resources.
const RESOURCES: usize = 9;

/// The owner of a budget, from the narrowest to the widest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BudgetScope {
    /// One connection.
    Connection,
    /// All connections of one client.
    Client,
    /// All clients.
    Daemon,
}

/// The limits and the current use of one connection, one client or the daemon.
#[derive(Debug)]
pub struct Budget {
    max: [usize; RESOURCES],
    used: [AtomicUsize; RESOURCES],
    /// The address of the budget of the only client that has written since nothing was being written; 0 for several.
    only_writer: AtomicUsize,
    /// Notified when memory for answers is given back.
    freed: Event,
}

/// A budget does not allow a call to use more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exceeded {
    /// The budget that refused.
    pub scope: BudgetScope,
    /// The resource that was asked for.
    pub resource: Resource,
    /// The amount that was asked for.
    pub amount: usize,
    /// The total that the budget currently allows.
    pub max: usize,
}

impl Budget {
    fn new(max: [usize; RESOURCES]) -> Arc<Self> {
        Arc::new(Self { max, used: Default::default(), only_writer: Default::default(), freed: Event::new() })
    }

    /// The amount in use.
    pub fn used(&self, resource: Resource) -> usize {
        self.used[resource as usize].load(Ordering::Relaxed)
    }

    /// Whether the limit is reached.
    pub fn is_full(&self, resource: Resource) -> bool {
        self.used(resource) >= self.max[resource as usize]
    }

    /// Completes when some memory for answers is given back.
    pub fn freed(&self) -> EventListener {
        self.freed.listen()
    }
}

/// Identifies a client for its budget.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ClientName {
    /// Its name in the access rules.
    Identity(String),
    /// Its address, if it has no credential.
    Address(IpAddr),
    /// A client on this machine that uses the Unix socket.
    Local,
}

impl ClientName {
    /// The name of callers without a credential. In IPv6, one client can use all 2^64 addresses of
    /// its network.
    pub fn of_address(address: Option<IpAddr>) -> Self {
        match address.map(|address| address.to_canonical()) {
            Some(IpAddr::V6(address)) => {
                Self::Address(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into())
            }
            Some(address) => Self::Address(address),
            None => Self::Local,
        }
    }
}

/// The budgets of the daemon and of its clients. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Budgets {
    daemon: Arc<Budget>,
    clients: Arc<Mutex<HashMap<ClientName, Weak<Budget>>>>,
}

impl Budgets {
    /// The budgets of a daemon that accepts `calls_max` calls at a time, and `bytes_max` in each direction.
    pub fn new(calls_max: usize, bytes_max: usize, shared: SharedLimits) -> Self {
        let SharedLimits { connections, waiters, written_bytes, watched_bytes } = shared;
        // The rest of a node's queue is for extensions and background work.
        let operations = OPERATIONS_QUEUED_MAX / 2;
        let max = [
            calls_max,
            OPEN_CALLS_MAX,
            bytes_max,
            bytes_max,
            connections,
            operations,
            waiters,
            written_bytes,
            watched_bytes,
        ];
        Self { daemon: Budget::new(max), clients: Arc::default() }
    }

    /// The budget of a new connection that may have `calls_max` calls in flight.
    pub fn of_connection(&self, calls_max: usize) -> Arc<Budget> {
        let mut max = self.daemon.max.map(|max| max / 4);
        (max[Resource::Calls as usize], max[Resource::OpenCalls as usize]) =
            (calls_max, OPEN_CALLS_PER_CONNECTION_MAX);
        Budget::new(max)
    }

    /// The budget of a client. It exists while one of the client's calls or connections uses it.
    pub fn of_client(&self, name: ClientName) -> Arc<Budget> {
        let mut clients = self.clients.lock();
        if let Some(budget) = clients.get(&name).and_then(Weak::upgrade) {
            return budget;
        }
        // Budgets of clients that have gone are removed only before the map would grow.
        if clients.len() == clients.capacity() {
            clients.retain(|_, budget| budget.strong_count() > 0);
        }
        let budget = Budget::new(self.daemon.max.map(|max| max.div_ceil(2)));
        clients.insert(name, Arc::downgrade(&budget));
        budget
    }

    /// The budgets for a call of this client on this connection.
    pub fn of_call(&self, connection: Arc<Budget>, client: Arc<Budget>) -> CallBudgets {
        CallBudgets(Arc::new([connection, client, self.daemon.clone()]))
    }
}

/// The budgets for one call: those of its connection, its client and the daemon. Cheap to clone.
#[derive(Clone, Debug)]
pub struct CallBudgets(Arc<[Arc<Budget>; 3]>);

impl CallBudgets {
    /// Budgets with the same limit for each resource: of the connection, the client and the daemon.
    #[cfg(test)]
    pub(super) fn testing([connection, client, daemon]: [usize; 3]) -> Self {
        Self(Arc::new([connection, client, daemon].map(|max| Budget::new([max; RESOURCES]))))
    }

    /// Takes an amount of a resource until the result is dropped.
    ///
    /// # Errors
    /// [`Exceeded`], and nothing is taken.
    pub fn take(&self, resource: Resource, amount: usize) -> Result<Taken, Exceeded> {
        self.take_checked(resource, amount, BudgetScope::Connection)
    }

    /// The same for a stream that has waited until its connection was not full. Its next message
    /// may exceed the connection's limit, but not the others.
    ///
    /// # Errors
    /// [`Exceeded`], and nothing is taken.
    pub fn take_after_wait(&self, resource: Resource, amount: usize) -> Result<Taken, Exceeded> {
        self.take_checked(resource, amount, BudgetScope::Client)
    }

    /// Takes an amount of one of the [`SharedLimits`]. With `has_neighbours`, the client must leave some for them,
    /// unless it has nothing yet. The engine has limits of its own for all but the memory of watches.
    ///
    /// # Errors
    /// [`Exceeded`], and nothing is taken.
    pub fn take_share(
        &self,
        resource: Resource,
        amount: usize,
        has_neighbours: bool,
    ) -> Result<Taken, Exceeded> {
        let (taken, [_, own, all]) = self.add(resource, amount);
        let max = self.0[BudgetScope::Daemon as usize].max[resource as usize];
        let free = max.saturating_sub(all + amount);
        let is_uncontested = resource == Resource::WrittenBytes
            && self.note_writer(all == 0)
            && own + amount <= UNCONTESTED_BYTES;
        if has_neighbours && own > 0 && !is_uncontested && own + amount > free.saturating_mul(SHARE_FACTOR) {
            return Err(Exceeded { scope: BudgetScope::Client, resource, amount, max: own });
        }
        if resource == Resource::WatchedBytes && all + amount > max {
            return Err(Exceeded { scope: BudgetScope::Daemon, resource, amount, max });
        }
        Ok(taken)
    }

    /// Returns whether no other client competes for writing. One that was refused still does, or it could starve.
    fn note_writer(&self, is_first: bool) -> bool {
        let [_, client, daemon] = &*self.0;
        let own = Arc::as_ptr(client).addr();
        let is_alone = is_first || daemon.only_writer.load(Ordering::Relaxed) == own;
        if is_first || !is_alone {
            daemon.only_writer.store(if is_alone { own } else { 0 }, Ordering::Relaxed);
        }
        is_alone
    }

    /// Takes an amount even if the budgets do not allow it.
    pub fn take_anyway(&self, resource: Resource, amount: usize) -> Taken {
        self.add(resource, amount).0
    }

    /// The budget of the connection.
    pub fn connection(&self) -> &Budget {
        &self.0[0]
    }

    /// Returns the amounts that were in use before. Adding before checking keeps two calls from
    /// both taking the last part.
    fn add(&self, resource: Resource, amount: usize) -> (Taken, [usize; 3]) {
        let add = |budget: &Arc<Budget>| budget.used[resource as usize].fetch_add(amount, Ordering::Relaxed);
        let before = self.0.each_ref().map(add);
        (Taken { resource, amount, from: self.clone() }, before)
    }

    /// Checks the budgets from the scope `first` upwards.
    fn take_checked(&self, resource: Resource, amount: usize, first: BudgetScope) -> Result<Taken, Exceeded> {
        let (taken, before) = self.add(resource, amount);
        let max = self.0.each_ref().map(|budget| budget.max[resource as usize]);
        for scope in [BudgetScope::Connection, BudgetScope::Client, BudgetScope::Daemon] {
            let at = scope as usize;
            let free_above = if at < 2 { max[at + 1].saturating_sub(before[at + 1]) } else { usize::MAX };
            let max = max[at].min(free_above);
            if at >= first as usize && before[at].saturating_add(amount) > max {
                return Err(Exceeded { scope, resource, amount, max });
            }
        }
        Ok(taken)
    }
}

/// An amount that a call has taken. Dropping it gives the amount back.
#[derive(Debug)]
pub struct Taken {
    resource: Resource,
    amount: usize,
    from: CallBudgets,
}

impl Taken {
    /// Takes an additional amount.
    ///
    /// # Errors
    /// [`Exceeded`], and no more is taken.
    pub fn grow(&mut self, amount: usize) -> Result<(), Exceeded> {
        let mut more = self.from.take(self.resource, amount)?;
        self.amount += std::mem::take(&mut more.amount);
        Ok(())
    }

    /// Makes a [share](CallBudgets::take_share) larger or smaller.
    ///
    /// # Errors
    /// [`Exceeded`], and the amount stays.
    pub fn resize(&mut self, amount: usize, has_neighbours: bool) -> Result<(), Exceeded> {
        if amount > self.amount {
            self.from.take_share(self.resource, amount - self.amount, has_neighbours)?.amount = 0;
        } else {
            drop(Taken { resource: self.resource, amount: self.amount - amount, from: self.from.clone() });
        }
        self.amount = amount;
        Ok(())
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        for budget in self.from.0.iter() {
            budget.used[self.resource as usize].fetch_sub(self.amount, Ordering::Relaxed);
        }
        // Only streams wait for a budget, and only for that of their connection.
        if self.resource == Resource::LeavingBytes {
            self.from.connection().freed.notify(usize::MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALLS_MAX: usize = 1_200;

    fn identity(name: &str) -> ClientName {
        ClientName::Identity(name.to_owned())
    }

    /// Takes calls one by one until no more are allowed.
    fn take_all(budgets: &CallBudgets) -> Vec<Taken> {
        std::iter::from_fn(|| budgets.take(Resource::Calls, 1).ok()).collect()
    }

    #[test]
    fn greedy_clients_leave_something_for_others() {
        let budgets = Budgets::new(CALLS_MAX, usize::MAX, Default::default());
        let of = |name: &str| {
            budgets.of_call(budgets.of_connection(usize::MAX), budgets.of_client(identity(name)))
        };
        let greedy = [of("a"), of("a"), of("b"), of("c")].map(|client| take_all(&client));
        // A client may have 600 calls. The first connection of `a` gets half of them and its second
        // half of the rest. For `c` the limit is the 450 that are left in the daemon, and its
        // connection gets half of them.
        assert_eq!(greedy.each_ref().map(Vec::len), [300, 150, 300, 225]);
        for _ in 0..100 {
            let modest = of("d");
            drop([modest.take(Resource::Calls, 50).unwrap(), modest.take(Resource::Calls, 1).unwrap()]);
        }
        drop(greedy);
        assert_eq!(budgets.daemon.used(Resource::Calls), 0);
    }

    #[test]
    fn refusal_takes_nothing_and_names_the_budget() {
        let budgets = Budgets::new(CALLS_MAX, usize::MAX, Default::default());
        let call = budgets.of_call(budgets.of_connection(2), budgets.of_client(ClientName::Local));
        let mut taken = call.take(Resource::Calls, 1).unwrap();
        taken.grow(1).unwrap();
        let exceeded =
            Exceeded { scope: BudgetScope::Connection, resource: Resource::Calls, amount: 1, max: 2 };
        assert_eq!(call.take(Resource::Calls, 1).unwrap_err(), exceeded);
        assert_eq!(taken.grow(1).unwrap_err(), exceeded);
        assert!(call.connection().is_full(Resource::Calls));
        drop((call.take_anyway(Resource::Calls, 1), taken));
        assert_eq!(call.connection().used(Resource::Calls), 0);
        let all = call.take_after_wait(Resource::Calls, CALLS_MAX).unwrap_err();
        assert_eq!((all.scope, all.max), (BudgetScope::Client, CALLS_MAX / 2));
    }

    #[test]
    fn budgets_of_gone_clients_are_removed() {
        let budgets = Budgets::new(CALLS_MAX, usize::MAX, Default::default());
        let first = budgets.of_client(identity("a"));
        for number in 0..10_000 {
            budgets.of_client(identity(&number.to_string()));
        }
        assert!(Arc::ptr_eq(&first, &budgets.of_client(identity("a"))));
        assert!(budgets.clients.lock().len() < 100);
    }

    #[test]
    fn identity_leaves_an_eighth_of_a_shared_limit() {
        let budgets =
            Budgets::new(CALLS_MAX, 0, SharedLimits { watched_bytes: 800, ..SharedLimits::default() });
        let grow = |name, has_neighbours| {
            let call = budgets.of_call(budgets.of_connection(1), budgets.of_client(identity(name)));
            let mut taken = call.take_anyway(Resource::WatchedBytes, 0);
            while taken.resize(taken.amount + 1, has_neighbours).is_ok() {}
            taken
        };
        assert_eq!(grow("alone", false).amount, 800);
        let [mut a, b] = ["a", "b"].map(|name| grow(name, true));
        assert_eq!([a.amount, b.amount], [700, 87]);
        a.resize(13, true).unwrap();
        assert_eq!(budgets.daemon.used(Resource::WatchedBytes), 100);
    }

    #[test]
    fn ipv6_network_counts_as_one_client() {
        let of = |address: &str| ClientName::of_address(Some(address.parse().unwrap()));
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff:1:2:3"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_ne!(of("10.0.0.1"), of("10.0.0.2"));
        assert_eq!(of("10.0.0.1"), of("::ffff:10.0.0.1"));
        assert_eq!(ClientName::of_address(None), ClientName::Local);
    }

    #[test]
    fn share_refuses_a_full_batch_only_beside_a_competitor() {
        let budgets =
            Budgets::new(CALLS_MAX, 0, SharedLimits { written_bytes: 4 << 20, ..SharedLimits::default() });
        let [a, b] = ["a", "b"].map(|name| {
            budgets.of_call(budgets.of_connection(1), budgets.of_client(ClientName::Identity(name.into())))
        });
        let write = |client: &CallBudgets, bytes| client.take_share(Resource::WrittenBytes, bytes, true);
        for _ in 0..2 {
            let _small = write(&a, 14).unwrap();
            drop((write(&a, 3_800_000).unwrap(), write(&a, 14).unwrap()));
            drop(write(&b, 14).unwrap());
            assert!(write(&a, 3_800_000).is_err());
        }
    }
}
