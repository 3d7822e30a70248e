//! `Hold`.

use std::time::Duration;

use futures::StreamExt;
use tonic::Status;

use super::lease::lease;
use super::view::contention;
use super::{retry_of, terms};
use crate::client::reason::Reason;
use crate::grpc::budget::Resource;
use crate::grpc::call::{StreamCall, failed_with};
use crate::grpc::fields::{Fields, ValidationLimits, duration};
use crate::grpc::handler::Events;
use crate::grpc::status;
use crate::grpc::violation::Invalid;
use crate::lock::{AcquireRequest, DisconnectPolicy, HoldEvent, HoldRequest, LostReason};
use crate::proto::v1;
use crate::runtime::Moment;
use crate::types::token::Token;

/// Acquires a lock and extends its lease for as long as the client reads the stream.
pub fn hold(call: &StreamCall, request: v1::HoldRequest) -> Result<Events<v1::HoldResponse>, Status> {
    let mut asked = call.api.parse(request, parse_hold)?;
    if !call.origin.is_grpc && !asked.client_extends {
        return Err(status::hold_without_pings());
    }
    let rank = asked.acquire.rank.unwrap_or_else(|| call.api.locks.next_rank());
    let deadline = call.origin.time.deadline_of_start(call.api.deadline_default, asked.acquire.wait);
    asked.acquire.wait = asked.acquire.wait.min(deadline.since(call.api.clock.now()));
    let failed = failed_with(retry_of(asked.acquire.owner.as_ref()));
    let client = call.origin.connection.heartbeat.clone();
    let clock = call.api.clock.clone();
    let waits = !asked.acquire.wait.is_zero();
    let mut waiter = waits.then(|| call.call().take_share(Resource::Waiters, 1)).transpose()?;
    let events = call.api.locks.hold(asked, client, deadline);
    Ok(events
        .inspect(move |event| drop(waiter.take_if(|_| !matches!(event, Ok(HoldEvent::Waiting { .. })))))
        .map(move |event| event.map(|event| hold_event(&event, rank, clock.now())).map_err(&failed))
        .boxed())
}

fn parse_hold(request: v1::HoldRequest, limits: &ValidationLimits) -> Result<HoldRequest, Invalid> {
    let mut fields = Fields::new(limits);
    let name = fields.name(&request.name);
    let owner = fields.owner(request.owner.as_deref());
    let terms = terms!(fields, request);
    let wait = fields.wait(request.wait_timeout.as_ref());
    let rank = fields.rank(request.rank);
    let client_extends = request.client_extends;
    let hold_limit = fields.hold_limit(request.hold_limit.as_ref(), client_extends);
    let attributes = fields.attributes(request.attributes);
    let disconnect = fields.disconnect(request.disconnect_policy);
    let holder = fields.holder(owner, terms, attributes);
    let parsed = || {
        let (owner, terms, attributes) = holder?;
        let acquire = AcquireRequest { name: name?, owner, terms, wait: wait?, rank: rank?, attributes };
        Some(HoldRequest { acquire, hold_limit: hold_limit?, client_extends, disconnect: disconnect? })
    };
    fields.finish(parsed())
}

impl Fields<'_> {
    fn hold_limit(
        &mut self,
        value: Option<&prost_types::Duration>,
        client_extends: bool,
    ) -> Option<Option<Duration>> {
        let rule = match self.duration("hold_limit", Reason::InvalidHoldLimit, value)? {
            Some(Duration::ZERO) => "must be above zero; omit it for no limit",
            Some(_) if client_extends => "limits only the daemon's extensions; omit it with `client_extends`",
            limit => return Some(limit),
        };
        self.refuse("hold_limit", Reason::InvalidHoldLimit, rule.to_owned(), vec![])
    }

    fn disconnect(&mut self, value: i32) -> Option<DisconnectPolicy> {
        match v1::DisconnectPolicy::try_from(value) {
            Ok(v1::DisconnectPolicy::Unspecified | v1::DisconnectPolicy::Keep) => {
                Some(DisconnectPolicy::Keep)
            }
            Ok(v1::DisconnectPolicy::Release) => Some(DisconnectPolicy::Release),
            Err(_) => self.refuse(
                "disconnect_policy",
                Reason::InvalidDisconnectPolicy,
                format!("is {value}, which is not a disconnect policy"),
                vec![("disconnect_policy", value.to_string())],
            ),
        }
    }
}

/// An event of a `Hold`.
fn hold_event(event: &HoldEvent, rank: Token, now: Moment) -> v1::HoldResponse {
    use v1::hold_response::{Ended, Event, Jeopardy, Lost, Waiting};
    let event = match event {
        HoldEvent::Waiting { position, lacks_memory } => {
            Event::Waiting(Waiting { position: *position, out_of_memory: *lacks_memory, rank: rank.get() })
        }
        HoldEvent::TimedOut(contended) => Event::TimedOut(contention(contended, rank)),
        HoldEvent::Acquired(acquired) => Event::Acquired(lease(acquired, now)),
        HoldEvent::Extended(extended) => Event::Extended(lease(extended, now)),
        HoldEvent::Jeopardy { remaining } => {
            Event::Jeopardy(Jeopardy { remaining: Some(duration(*remaining)) })
        }
        HoldEvent::Lost(reason) => Event::Lost(Lost { reason: lost_reason(*reason).into() }),
        HoldEvent::Ended { remaining } => Event::Ended(Ended { remaining: Some(duration(*remaining)) }),
    };
    v1::HoldResponse { event: Some(event), heartbeat: None }
}

fn lost_reason(reason: LostReason) -> v1::LostReason {
    match reason {
        LostReason::Expired => v1::LostReason::Expired,
        LostReason::Replaced => v1::LostReason::Replaced,
        LostReason::Forced => v1::LostReason::Forced,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::fields::testing::{refused, wire};

    #[test]
    fn all_violations_are_reported_at_once() {
        let request = v1::HoldRequest {
            name: String::new(),
            owner: Some(String::new()),
            ttl: wire(0, 0),
            wait_timeout: wire(-1, 0),
            hold_limit: wire(0, 0),
            attributes: [(String::new(), String::new())].into(),
            disconnect_policy: 9,
            limit: Some(0),
            shared: false,
            min_hold: wire(-1, 0),
            lost_delay: wire(i64::MAX, 0),
            rank: u64::MAX,
            ..Default::default()
        };
        let expected = [
            ("name", Reason::InvalidName),
            ("owner", Reason::InvalidOwner),
            ("ttl", Reason::InvalidTtl),
            ("limit", Reason::InvalidLimit),
            ("min_hold", Reason::InvalidDelay),
            ("lost_delay", Reason::InvalidDelay),
            ("wait_timeout", Reason::InvalidWaitTimeout),
            ("rank", Reason::InvalidRank),
            ("hold_limit", Reason::InvalidHoldLimit),
            ("attributes", Reason::InvalidAttributes),
            ("disconnect_policy", Reason::InvalidDisconnectPolicy),
        ];
        assert_eq!(refused(parse_hold(request, &ValidationLimits::default())), expected);
    }
}
