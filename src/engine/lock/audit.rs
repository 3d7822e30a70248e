//! Finds the grants and ends of leases for the audit log, by comparing a lock before and after a change. Pure.

use super::value::{Holder, LockValue};
use crate::consensus::register::LeaseEvent;

/// The leases that a change has ended and granted. `cause` says why a lease has ended.
pub(super) fn events(
    cause: impl Fn(&Holder) -> &'static str,
    old: &LockValue,
    new: &LockValue,
) -> Vec<LeaseEvent> {
    let event = |what, holder: &Holder| LeaseEvent { what, owner: holder.owner.clone(), token: holder.token };
    let ended = only_in(old, new).map(|holder| event(cause(holder), holder));
    ended.chain(only_in(new, old).map(|holder| event("granted", holder))).collect()
}

/// The holders that have a lease in one value, but none in the other. Holders are sorted by token.
fn only_in<'a>(one: &'a LockValue, other: &'a LockValue) -> impl Iterator<Item = &'a Holder> {
    one.holders.iter().filter(|holder| {
        let same = other.holders.binary_search_by_key(&holder.token, |it| it.token);
        holder.lease_id.is_some() && !same.is_ok_and(|at| other.holders[at].lease_id.is_some())
    })
}
