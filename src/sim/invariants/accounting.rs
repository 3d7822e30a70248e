//! No queue item is lost or done twice. Each put creates at most one item, an acknowledged item is
//! done once, and what answers say about a lease is true.
//!
//! At the end of a run all queues are drained. An item that was neither acked nor purged by then is
//! lost.

use std::collections::BTreeSet;

use majorityd_engine::queue::{ItemState, Settled};
use majorityd_engine::types::token::Token;

use crate::history::item::{ItemReply, ItemRequest};
use crate::history::timeline::{Applied, ItemTimeline, LeaseUse, PutCall, Span};

/// Checks the calls of one item.
///
/// # Errors
/// The rule that is broken.
pub fn judge(timeline: &ItemTimeline<'_>) -> Result<(), String> {
    judge_puts(timeline)?;
    if is_outstanding(timeline) {
        return Err("the item was put, but neither acked nor purged".to_owned());
    }
    judge_acks(timeline)?;
    timeline.uses.iter().try_for_each(|one| judge_use(timeline, one))?;
    judge_reads(timeline)
}

/// Whether the item still has to be delivered and acked, judging by the answers.
pub fn is_outstanding(timeline: &ItemTimeline<'_>) -> bool {
    let purged = timeline.purges().map(|purge| purge.end).max();
    let later = || timeline.puts.iter().filter(|put| purged.is_none_or(|purged| put.span.start > purged));
    let put = later().filter(|put| put.applied == Applied::Yes).count();
    // A daemon also remembers purged items. So after a purge, a put that finds its item id known
    // does not prove that the item is still in the queue.
    let known = purged.is_none() && timeline.puts.iter().any(|put| put.reply.is_some());
    let acknowledged = put.max(usize::from(known));
    let acks = timeline.acks(Applied::Yes).chain(timeline.acks(Applied::Unknown));
    acknowledged > acks.map(|ack| ack.token).collect::<BTreeSet<_>>().len()
}

fn judge_puts(timeline: &ItemTimeline<'_>) -> Result<(), String> {
    let duplicates = timeline.puts.iter().filter(|put| put.reply.is_some_and(|reply| reply.duplicate));
    for put in duplicates {
        // Each put creates one item at most. The id is known only until the last of them is forgotten.
        let created = timeline.may_have_put().filter(|other| other.span.start <= put.span.end).count();
        let forgotten = timeline.forgotten_before(put.span.start);
        if created <= forgotten {
            return Err(format!(
                "put #{} found the item id known, but other calls had put at most {created} items with it, and \
                 {forgotten} were done and forgotten",
                put.request.number
            ));
        }
    }
    let mut fresh: Vec<&PutCall<'_>> =
        timeline.puts.iter().filter(|put| put.applied == Applied::Yes).collect();
    fresh.sort_by_key(|put| put.span.end);
    for pair in fresh.windows(2) {
        let [one, next] = pair else { continue };
        let between =
            |removal: &Span| removal.end >= one.span.start && timeline.may_be_anew(*removal, next.span.end);
        if !timeline.removals().any(|removal| between(&removal)) {
            return Err(format!(
                "the item was put twice, by #{} at {:?} and by #{} at {:?}, within the retention time of its id",
                one.request.number, one.span.end, next.request.number, next.span.end
            ));
        }
    }
    Ok(())
}

fn judge_acks(timeline: &ItemTimeline<'_>) -> Result<(), String> {
    let mut tokens: Vec<Token> = timeline.acks(Applied::Yes).map(|ack| ack.token).collect();
    tokens.sort_unstable();
    if let Some(pair) = tokens.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(format!("two acks of lease {} were both answered with \"done\"", pair[0]));
    }
    // Each put of the item ends with one ack. A lease after the last ack needs another put.
    let last = tokens.last().copied().unwrap_or(Token::ZERO);
    let goes_on = timeline.leases.iter().any(|lease| lease.delivery.token > last);
    let lives = tokens.len() + usize::from(goes_on);
    let puts = timeline.may_have_put().count();
    if lives > puts {
        return Err(format!(
            "the item was put at most {puts} times, but delivered as {lives} different items"
        ));
    }
    Ok(())
}

fn judge_use(timeline: &ItemTimeline<'_>, one: &LeaseUse<'_>) -> Result<(), String> {
    let Some(reply) = one.reply else { return Ok(()) };
    let LeaseUse { span, token, asked, .. } = one;
    if one.applied == Applied::Yes
        && let Some(newer) =
            timeline.leases.iter().find(|lease| lease.delivery.token > *token && lease.span.end <= span.start)
    {
        return Err(format!(
            "{asked} was answered {reply}, although the item had been leased again under {}",
            newer.delivery.token
        ));
    }
    if let ItemReply::Settled(settled) = reply
        && !is_explained(timeline, one, *settled)
    {
        return Err(format!("{asked} was answered {reply}, although the lease was valid"));
    }
    Ok(())
}

/// Whether the lease can have ended, or the item can have been removed, as the answer says.
fn is_explained(timeline: &ItemTimeline<'_>, one: &LeaseUse<'_>, settled: Settled) -> bool {
    match settled {
        Settled::Done | Settled::Buried => return true,
        Settled::LeaseLost | Settled::AlreadyDone(_) | Settled::NoSuchItem => {}
    }
    let lease = timeline.leases.iter().find(|lease| lease.delivery.token == one.token);
    let Some(lease) = lease else { return true };
    let mut until = lease.delivery.until;
    let earlier = |other: &&LeaseUse<'_>| {
        other.token == one.token && !std::ptr::eq(*other, one) && other.span.start <= one.span.end
    };
    for other in timeline.uses.iter().filter(earlier) {
        match (other.asked, other.reply) {
            (ItemRequest::Extend(..), Some(ItemReply::Until(longer))) if other.span.end <= one.span.start => {
                until = until.max(*longer);
            }
            (ItemRequest::Ack(_) | ItemRequest::Nack(..), _) if other.applied != Applied::No => return true,
            _ => {}
        }
    }
    until <= one.span.end
        || timeline.purges().any(|purge| purge.start <= one.span.end && purge.end >= lease.span.start)
}

fn judge_reads(timeline: &ItemTimeline<'_>) -> Result<(), String> {
    for read in &timeline.reads {
        let gone = read.state.is_none_or(|state| state == ItemState::Done);
        if gone {
            let was_put =
                timeline.puts.iter().any(|put| put.reply.is_some() && put.span.end <= read.span.start);
            let removed = timeline.removals().any(|removal| removal.start <= read.span.end);
            if was_put && !removed {
                return Err(format!(
                    "the item was put, neither acked nor purged, but a read returned {:?}",
                    read.state
                ));
            }
            continue;
        }
        if !timeline.may_have_put().any(|put| put.span.start <= read.span.end) {
            return Err(format!("no client had put the item, but a read returned {:?}", read.state));
        }
        let done = timeline
            .acks(Applied::Yes)
            .find(|ack| ack.span.end <= read.span.start && !timeline.may_be_anew(ack.span, read.span.end));
        if let Some(ack) = done {
            return Err(format!(
                "the item was acked under {}, but a read returned {:?}",
                ack.token, read.state
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::timeline::tests::Script;

    fn check(script: &Script) -> Result<(), String> {
        script.judge(|timeline, _| judge(timeline))
    }

    /// Put by request 1, and leased under token 5 until second 9.
    fn leased() -> Script {
        Script::default().put((0, 1), 1, false).lease((2, 3), (5, 1), 9, 1)
    }

    /// The same item, acked.
    fn acked() -> Script {
        leased().ack((4, 5), 5, Settled::Done)
    }

    #[test]
    fn item_neither_acked_nor_purged_is_lost() {
        for (script, fine) in [
            (Script::default().put((0, 1), 1, false), false),
            (Script::default().put((0, 1), 1, false).operate((0, 2), true), true),
            (Script::default().operate((0, 1), true).put((2, 3), 1, false), false),
            (Script::default().put((0, 1), 1, false).operate((0, 2), false), false),
            (Script::default().put((0, 1), 1, false).operate((2, 3), true).put((4, 5), 1, true), true),
            (Script::default().put_unknown((0, 1), 1), true),
            (Script::default().not_put((0, 1), 1), true),
            (Script::default().put_unknown((0, 1), 1).put((2, 3), 1, true), false),
            (leased(), false),
            (acked(), true),
            (leased().ack_unknown((4, 5), 5), true),
            (leased().not_acked((4, 5), 5), false),
            (leased().ack((10, 11), 5, Settled::LeaseLost), false),
        ] {
            assert_eq!(check(&script).is_ok(), fine, "{:?}", check(&script));
        }
    }

    #[test]
    fn item_id_is_reused_only_after_retention() {
        for (script, fine) in [
            (acked().put((6, 7), 1, true), true),
            (acked().put((6, 7), 2, false).ack_unknown((8, 9), 6), false),
            (acked().put((20, 21), 2, false).ack_unknown((22, 23), 6), true),
            (acked().put((20, 21), 2, false), false),
            (Script::default().not_put((0, 1), 1).put((2, 3), 1, true).ack_unknown((4, 5), 5), false),
            (Script::default().put_unknown((0, 1), 1).put((2, 3), 1, true).ack_unknown((4, 5), 5), true),
        ] {
            assert_eq!(check(&script).is_ok(), fine, "{:?}", check(&script));
        }
    }

    #[test]
    fn forgotten_id_is_no_duplicate() {
        let put_again = || acked().put((6, 7), 2, false).lease((8, 9), (6, 1), 20, 2);
        for (script, fine) in [
            (acked().put((6, 7), 2, true), false),
            (acked().put((4, 7), 2, true), true),
            (leased().ack_unknown((4, 5), 5).put((6, 7), 2, true), true),
            (acked().put_unknown((6, 7), 2).put((8, 9), 3, true), true),
            (put_again().put((10, 11), 3, true).ack((12, 13), 6, Settled::Done), true),
            (put_again().ack((10, 11), 6, Settled::Done).put((12, 13), 3, true), false),
        ] {
            let judged = script.judge_with_retention(0, |timeline, _| judge(timeline));
            assert_eq!(judged.is_ok(), fine, "{judged:?}");
        }
    }

    #[test]
    fn item_is_done_once_per_put() {
        for (script, fine) in [
            (acked().ack((5, 6), 5, Settled::AlreadyDone(Default::default())), true),
            (acked().ack((5, 6), 5, Settled::Done), false),
            (acked().lease((6, 7), (6, 1), 9, 1).ack((8, 9), 6, Settled::Done), false),
            (
                acked().put_unknown((6, 7), 2).lease((20, 21), (6, 1), 30, 2).ack((22, 23), 6, Settled::Done),
                true,
            ),
        ] {
            assert_eq!(check(&script).is_ok(), fine, "{:?}", check(&script));
        }
    }

    #[test]
    fn only_valid_leases_are_accepted() {
        for (script, fine) in [
            (leased().ack((4, 5), 5, Settled::LeaseLost).ack_unknown((7, 8), 5), false),
            (leased().ack((4, 9), 5, Settled::LeaseLost).ack_unknown((10, 11), 5), true),
            (
                leased().extend((4, 5), 5, 20).ack((9, 10), 5, Settled::LeaseLost).ack_unknown((11, 12), 5),
                false,
            ),
            (
                leased()
                    .nack((4, 5), 5, 0, Settled::Done)
                    .ack((5, 6), 5, Settled::LeaseLost)
                    .ack_unknown((6, 7), 6),
                true,
            ),
            (
                leased()
                    .not_acked((4, 5), 5)
                    .ack((5, 6), 5, Settled::AlreadyDone(Default::default()))
                    .ack_unknown((7, 8), 5),
                false,
            ),
            (leased().operate((3, 4), true).ack((5, 6), 5, Settled::AlreadyDone(Default::default())), true),
            // Another client has leased the item by then.
            (leased().lease((10, 11), (6, 2), 20, 1).ack((12, 13), 5, Settled::Done), false),
            (
                leased().lease((10, 11), (6, 2), 20, 1).extend((12, 13), 5, 30).ack(
                    (14, 15),
                    6,
                    Settled::Done,
                ),
                false,
            ),
            (
                leased().lease((10, 13), (6, 2), 20, 1).ack((12, 13), 5, Settled::LeaseLost).ack(
                    (14, 15),
                    6,
                    Settled::Done,
                ),
                true,
            ),
        ] {
            assert_eq!(check(&script).is_ok(), fine, "{:?}", check(&script));
        }
    }

    #[test]
    fn reads_return_the_state_of_the_item() {
        for (script, fine) in [
            (leased().read((3, 4), Some(ItemState::Leased)).ack((4, 5), 5, Settled::Done), true),
            (leased().read((3, 4), None).ack((4, 5), 5, Settled::Done), true),
            (leased().read((2, 3), None).ack((4, 5), 5, Settled::Done), false),
            (acked().read((6, 7), Some(ItemState::Done)), true),
            (acked().read((6, 7), None), true),
            (acked().read((6, 7), Some(ItemState::Ready)), false),
            (Script::default().not_put((0, 1), 1).read((2, 3), Some(ItemState::Ready)), false),
        ] {
            assert_eq!(check(&script).is_ok(), fine, "{:?}", check(&script));
        }
    }
}
