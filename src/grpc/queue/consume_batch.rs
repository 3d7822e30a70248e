//! Parses `acks` and `nacks`: several commands in one message of a `Consume`.

use super::lease::NACK_IN_LIST;
use crate::client::reason::Reason;
use crate::grpc::fields::{Fields, ValidationLimits};
use crate::grpc::violation::Invalid;
use crate::proto::v1;
use crate::queue::ConsumeCommand;
use crate::types::limits::CONSUME_COMMANDS_MAX;

/// A command, or the lease that an invalid one names and its violations.
pub(super) type Entry = Result<ConsumeCommand, (v1::ItemLease, Invalid)>;

/// The name of a list that has entries; `None` if the message is no batch.
pub(super) fn list_in(request: &v1::ConsumeRequest) -> Option<&'static str> {
    let acks = (!request.acks.is_empty()).then_some("acks");
    acks.or((!request.nacks.is_empty()).then_some("nacks"))
}

/// Checks the rules for the message as a whole. `is_allowed` says whether the stream has batches.
pub(super) fn check(fields: &mut Fields<'_>, request: &v1::ConsumeRequest, is_allowed: bool) -> Option<()> {
    let Some(list) = list_in(request) else { return Some(()) };
    let count = request.acks.len() + request.nacks.len();
    let rule = if request.command.is_some() {
        "must not be in one message with `open`, `ack` or `nack`"
    } else if !is_allowed {
        "is not allowed here: open the stream with `open.batches` first"
    } else if count > CONSUME_COMMANDS_MAX {
        let unit = match (request.acks.len(), request.nacks.len()) {
            (1.., 1..) => "entries together with `nacks`",
            (0, _) | (_, 0) => "entries",
        };
        return fields.too_large(list, unit, count, CONSUME_COMMANDS_MAX, ["batch_items", "batch_items_max"]);
    } else {
        return Some(());
    };
    fields.refuse(list, Reason::InvalidCommand, rule.to_owned(), vec![])
}

/// Parses each entry when it is asked for. So a client that reads no refusals makes none pile up.
pub(super) fn entries(request: v1::ConsumeRequest, limits: &ValidationLimits) -> impl Iterator<Item = Entry> {
    let acks = request.acks.into_iter().enumerate().map(|(at, lease)| {
        let mut fields = Fields::new(limits);
        let parsed = fields.at("acks", at, |fields| fields.leased(&lease, ["id", "lease_id"]));
        fields.finish(parsed).map(ConsumeCommand::Ack).map_err(|invalid| (lease, invalid))
    });
    let nacks = request.nacks.into_iter().enumerate().map(|(at, nack)| {
        let lease = v1::ItemLease { id: nack.id.clone(), lease_id: nack.lease_id.clone() };
        let mut fields = Fields::new(limits);
        let parsed = fields.at("nacks", at, |fields| fields.nack(nack, &NACK_IN_LIST));
        fields.finish(parsed).map(ConsumeCommand::Nack).map_err(|invalid| (lease, invalid))
    });
    acks.chain(nacks)
}
