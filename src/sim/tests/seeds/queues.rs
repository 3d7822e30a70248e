//! Checks that the runs cover all outcomes of queue items. Otherwise they would prove little.

use std::collections::BTreeSet;

use super::plain_run;
use crate::history::Outcome;
use crate::history::item::{ItemReply, ItemRequest};

/// The outcome of a call in a few words.
fn word(asked: &ItemRequest, outcome: &Outcome<ItemReply>) -> String {
    let asked = match asked {
        ItemRequest::Put(request) if request.id.is_some() => "put with an id",
        ItemRequest::Put(_) => "put",
        ItemRequest::Lease => "reserve",
        ItemRequest::Extend(..) => "extend",
        ItemRequest::Ack(_) => "ack",
        ItemRequest::Nack(..) => "nack",
        ItemRequest::Read => "read",
    };
    let outcome = match outcome {
        Outcome::UnderWay => "under way".to_owned(),
        Outcome::NotApplied(_) => "not applied".to_owned(),
        Outcome::Unknown(_) => "unknown".to_owned(),
        Outcome::Answered(ItemReply::Put(put)) if put.duplicate => "known".to_owned(),
        Outcome::Answered(ItemReply::Put(_)) => "put".to_owned(),
        Outcome::Answered(ItemReply::Leased(delivery)) if delivery.attempt > 1 => "again".to_owned(),
        Outcome::Answered(ItemReply::Leased(_)) => "leased".to_owned(),
        Outcome::Answered(ItemReply::Until(_)) => "until".to_owned(),
        Outcome::Answered(ItemReply::Settled(settled)) => format!("{settled:?}"),
        Outcome::Answered(ItemReply::Seen(state)) => format!("{state:?}"),
    };
    format!("{asked}: {outcome}")
}

#[test]
fn runs_cover_all_outcomes_of_items() {
    let mut missing = BTreeSet::from([
        "put with an id: put",
        "put with an id: known",
        "put with an id: unknown",
        "put with an id: not applied",
        "put: put",
        "put: unknown",
        "reserve: leased",
        "reserve: again",
        "extend: until",
        "ack: Done",
        "ack: AlreadyDone(Acked)",
        "ack: LeaseLost",
        "ack: unknown",
        "nack: Done",
    ]);
    for seed in 1..=super::number("SIM_SEEDS", 200) {
        let notes = &plain_run(seed).queues;
        for call in notes.items.keys().flat_map(|(_, calls)| &calls.0) {
            missing.remove(word(&call.asked, &call.outcome).as_str());
        }
        if missing.is_empty() {
            return;
        }
    }
    panic!("no run had these outcomes: {missing:?}");
}
