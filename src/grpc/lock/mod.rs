//! `LockService`, over [`Locks`](crate::lock::Locks). This file has the fields that several requests share.

pub mod acquire;
pub mod hold;
pub mod lease;
pub mod token;
pub mod view;

use std::collections::HashSet;
use std::time::Duration;

use super::fields::{Fields, ValidationLimits, within};
use super::violation::Invalid;
use crate::client::reason::{Reason, Retry};
use crate::lock::Terms;
use crate::types::ids::{Attributes, LockName, Owner};
use crate::types::limits;
use crate::types::token::Token;

/// The terms of a request. Three messages have the same fields.
macro_rules! terms {
    ($fields:ident, $request:ident) => {
        $fields.terms(&$crate::grpc::lock::TermFields {
            ttl: $request.ttl.as_ref(),
            limit: $request.limit,
            shared: $request.shared,
            min_hold: $request.min_hold.as_ref(),
            lost_delay: $request.lost_delay.as_ref(),
        })
    };
}
use terms;

/// The fields of a request that say how a client wants to hold a lock.
struct TermFields<'a> {
    ttl: Option<&'a prost_types::Duration>,
    limit: Option<u32>,
    shared: bool,
    min_hold: Option<&'a prost_types::Duration>,
    lost_delay: Option<&'a prost_types::Duration>,
}

impl Fields<'_> {
    fn rank(&mut self, value: u64) -> Option<Option<Token>> {
        match value {
            0 => Some(None),
            value => self.token("rank", Reason::InvalidRank, ["rank", "rank_max"], value).map(Some),
        }
    }

    /// `None` if the field is invalid, `Some(None)` if it is absent.
    fn owner(&mut self, text: Option<&str>) -> Option<Option<Owner>> {
        let Some(text) = text else { return Some(None) };
        match within(text, self.limits.owner_bytes_max).and_then(Owner::parse) {
            Ok(owner) => Some(Some(owner)),
            Err(error) => self.refuse_name("owner", Reason::InvalidOwner, &error),
        }
    }

    fn terms(&mut self, fields: &TermFields<'_>) -> Option<Terms> {
        let ttl = self.lease_ttl("ttl", fields.ttl);
        let limit = self.holders(fields.limit, fields.shared);
        let min_hold = self.hold_back("min_hold", fields.min_hold);
        let lost_delay = self.hold_back("lost_delay", fields.lost_delay);
        Some(Terms {
            ttl: ttl?.unwrap_or(self.limits.ttl_default),
            limit: limit?,
            is_shared: fields.shared,
            min_hold: min_hold?,
            lost_delay: lost_delay?,
        })
    }

    fn holders(&mut self, limit: Option<u32>, shared: bool) -> Option<u32> {
        let max = limits::HOLDERS_MAX;
        match limit {
            None => Some(1),
            Some(_) if shared => {
                let text = "can't be combined with `shared`: a shared lock has no limit".to_owned();
                self.refuse("limit", Reason::InvalidLimit, text, vec![])
            }
            Some(limit) if (1..=max).contains(&limit) => Some(limit),
            Some(limit) => self.refuse(
                "limit",
                Reason::InvalidLimit,
                format!("is {limit}, but must be from 1 to {max}"),
                vec![("limit", limit.to_string()), ("limit_max", max.to_string())],
            ),
        }
    }

    /// How long a slot of the lock stays reserved after its holder has gone.
    fn hold_back(&mut self, field: &'static str, value: Option<&prost_types::Duration>) -> Option<Duration> {
        let range = (Duration::ZERO, limits::HOLD_BACK_MAX);
        let names = ["delay", "delay_min", "delay_max"];
        self.duration_within((field, Reason::InvalidDelay), value, range, names)
            .map(Option::unwrap_or_default)
    }

    /// If a lock can have many holders, each may take up only little space.
    fn holder(
        &mut self,
        owner: Option<Option<Owner>>,
        terms: Option<Terms>,
        attributes: Option<Attributes>,
    ) -> Option<(Option<Owner>, Terms, Attributes)> {
        let owner = owner?;
        let terms = terms?;
        let attributes = attributes?;
        let pairs = attributes.iter().map(|(key, value)| key.len() + value.len());
        let bytes = owner.as_ref().map_or(0, |owner| owner.as_str().len()) + pairs.sum::<usize>();
        let max = limits::CO_HOLDER_BYTES_MAX;
        if (terms.limit > 1 || terms.is_shared) && bytes > max {
            let what = "bytes together with the owner, in a lock that can have several holders";
            let names = ["attributes_bytes", "attributes_bytes_max"];
            return self.too_large("attributes", what, bytes, max, names);
        }
        Some((owner, terms, attributes))
    }

    /// The names of several locks.
    fn names(&mut self, texts: &[String]) -> Option<Vec<LockName>> {
        let count = texts.len();
        let max = limits::LOCKS_TOGETHER_MAX;
        if !(1..=max).contains(&count) {
            return self.refuse(
                "names",
                Reason::InvalidCount,
                format!("has {count} names, but must have from 1 to {max}"),
                vec![("names", count.to_string()), ("names_max", max.to_string())],
            );
        }
        let mut seen = HashSet::new();
        self.each("names", texts.iter().collect(), |fields, text| {
            let name = fields.name_of("", text, LockName::parse)?;
            if seen.insert(text) {
                return Some(name);
            }
            let text = format!("is {name}, which the list has twice");
            fields.refuse("", Reason::DuplicateLock, text, vec![("name", name.as_str().to_owned())])
        })
    }
}

/// The name of a lock, as the only field to check.
pub fn lock_name(name: String, limits: &ValidationLimits) -> Result<LockName, Invalid> {
    let mut fields = Fields::new(limits);
    let name = fields.name(&name);
    fields.finish(name)
}

/// The owner identifies an acquire, so a retry with the same owner gets the same lease.
fn retry_of(owner: Option<&Owner>) -> Retry {
    match owner {
        Some(_) => Retry::Safe,
        None => Retry::Unsafe,
    }
}
