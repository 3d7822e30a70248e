//! [`History`]: judges the answers of clients while they arrive. It shares no code with the product.
//!
//! It keeps every order in which one sequential lock or key could have run the calls so far. An answer
//! removes the orders that would have given another. If none is left, the calls are not linearizable.

use std::collections::{BTreeMap, BTreeSet};

use super::calls::{Call, Outcome, TTL, Time, Told};

/// A client, and the position of a call among its calls.
pub type CallId = (u8, u8);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpenCall {
    pub id: CallId,
    pub call: Call,
    pub began: Time,
    /// The number that the client has last seen in the key.
    pub seen: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct History {
    /// Calls without an answer. One with an unknown outcome stays, because it may still take effect.
    open: BTreeSet<OpenCall>,
    orders: BTreeSet<Order>,
}

/// The result of running some calls one after the other.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Order {
    /// The holder, or the number in the key.
    value: Option<i64>,
    /// From when the lease or the key may be taken away.
    expires: Option<Time>,
    is_lock: bool,
    /// A free lock may be kept for a waiter.
    has_waiter: bool,
    /// The open calls that have run, each with the length of `tokens` after it.
    outcomes: BTreeMap<CallId, (Outcome, usize)>,
    /// The token or version of each write, once a client has seen it.
    tokens: Vec<Option<u64>>,
}

impl History {
    pub fn new() -> Self {
        Self { open: BTreeSet::new(), orders: [Order::default()].into() }
    }

    pub fn begin(&mut self, call: OpenCall) {
        self.open.insert(call);
    }

    /// Fails with the broken promise.
    pub fn end(&mut self, id: CallId, told: Told, now: Time) -> Result<(), &'static str> {
        if told == Told::Unknown {
            return Ok(());
        }
        self.run_open_calls(now);
        let owner = self.open.iter().find(|open| open.id == id).map(|open| open.call.owner(id.0).into());
        self.open.retain(|open| open.id != id);
        let Told::Answer { outcome, token, until } = told else {
            return self.keep("a call that was not applied has had an effect", |order| !order.has_run(id));
        };
        self.keep("no order of the calls gives this answer", |order| {
            order.outcomes.get(&id).is_some_and(|(own, _)| *own == outcome)
        })?;
        if now < until {
            self.keep("a client relies on a lease that has ended", |order| {
                order.expires = order.expires.max(Some(until));
                order.value == owner
            })?;
        }
        self.keep("a token or version has changed, or is not above the earlier ones", |order| {
            let (_, writes) = order.outcomes.remove(&id).expect("it has run");
            token.is_none_or(|token| *order.tokens[writes - 1].get_or_insert(token) == token)
                && order.tokens.iter().flatten().is_sorted_by(|earlier, later| earlier < later)
        })
    }

    fn keep(&mut self, broken: &'static str, fits: impl Fn(&mut Order) -> bool) -> Result<(), &'static str> {
        let orders = std::mem::take(&mut self.orders).into_iter();
        self.orders = orders.filter_map(|mut order| fits(&mut order).then_some(order)).collect();
        if self.orders.is_empty() { Err(broken) } else { Ok(()) }
    }

    /// Adds the orders in which further open calls have run, or the lease or key has expired.
    fn run_open_calls(&mut self, now: Time) {
        let mut new = Vec::from_iter(self.orders.iter().cloned());
        while let Some(order) = new.pop() {
            let waiting = self.open.iter().filter(|open| !order.has_run(open.id));
            let expired =
                order.has_expired(now).then(|| Order { value: None, expires: None, ..order.clone() });
            for next in waiting.flat_map(|open| order.run(open, now)).chain(expired) {
                if self.orders.insert(next.clone()) {
                    new.push(next);
                }
            }
        }
    }
}

impl Order {
    fn has_run(&self, id: CallId) -> bool {
        self.outcomes.contains_key(&id)
    }

    fn has_expired(&self, now: Time) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// The sequential lock and key. Returns everything that they may do.
    fn run(&self, open: &OpenCall, now: Time) -> Vec<Self> {
        let answer = |outcome, mut order: Self| {
            order.outcomes.insert(open.id, (outcome, order.tokens.len()));
            order
        };
        let write = |value, expires| {
            let tokens = [&self.tokens[..], &[None]].concat();
            Self { value, expires, tokens, ..self.clone() }
        };
        let owner = Some(open.call.owner(open.id.0).into());
        let end = Some(open.began + TTL);
        let has_waiter = self.has_waiter || open.call == Call::Wait;
        let refused = answer(Outcome::Refused, Self { has_waiter, ..self.clone() });
        let read = |value| answer(Outcome::Value(value), self.clone());
        let done = |order| answer(Outcome::Done, order);
        let granted = || done(Self { is_lock: true, ..write(owner, end) });
        match open.call {
            // The holder can still extend an expired lease, unless a change has removed it.
            Call::Read if self.is_lock && self.has_expired(now) => vec![read(self.value), read(None)],
            Call::Read => vec![read(self.value)],
            Call::Acquire | Call::AcquireAgain | Call::Wait if self.value.is_some() => vec![refused],
            Call::Acquire | Call::AcquireAgain | Call::Wait if self.has_waiter => {
                vec![refused, granted()]
            }
            Call::Acquire | Call::AcquireAgain | Call::Wait => vec![granted()],
            Call::Extend | Call::ExtendBriefly | Call::Release if self.value != owner => vec![refused],
            Call::Extend => vec![done(Self { expires: self.expires.max(end), ..self.clone() })],
            Call::ExtendBriefly => vec![done(self.clone())],
            Call::Swap(_) if self.value != open.seen => vec![refused],
            Call::Set(number) | Call::Swap(number) => vec![done(write(Some(number), None))],
            Call::SetWithTtl(number) => vec![done(write(Some(number), end))],
            Call::Increment => {
                let sum = Some(self.value.unwrap_or(0) + 1);
                vec![answer(Outcome::Value(sum), write(sum, self.expires))]
            }
            Call::Delete if self.value.is_none() => vec![refused],
            Call::Release | Call::Delete => vec![done(Self { value: None, expires: None, ..self.clone() })],
        }
    }
}
