//! Items are delivered as they were put, and not before their delay has passed. A done item is
//! never delivered again. The attempt counter grows from lease to lease.

use majorityd_engine::queue::{QueueOptions, Settled};

use crate::history::item::{ItemReply, ItemRequest};
use crate::history::timeline::{Applied, ItemTimeline, LeaseCall};

/// Checks the calls of one item. `options` are the settings of its queue.
///
/// # Errors
/// The rule that is broken.
pub fn judge(timeline: &ItemTimeline<'_>, options: &QueueOptions) -> Result<(), String> {
    timeline.leases.iter().try_for_each(|lease| judge_lease(timeline, lease, options))?;
    timeline.leases.windows(2).try_for_each(|pair| judge_pair(timeline, &pair[0], &pair[1]))?;
    judge_done(timeline)?;
    judge_backoffs(timeline, options)
}

fn judge_lease(
    timeline: &ItemTimeline<'_>,
    lease: &LeaseCall<'_>,
    options: &QueueOptions,
) -> Result<(), String> {
    let delivery = lease.delivery;
    let mut puts = timeline.may_have_put().filter(|put| put.request.number == delivery.request);
    let Some(put) = puts.next() else {
        return Err(format!(
            "the item carries the number of put #{}, which did not put it",
            delivery.request
        ));
    };
    let other_id = |id| id != &delivery.id;
    let reply = puts.chain([put]).filter_map(|put| put.reply).map(|reply| &reply.id);
    if let Some(id) = reply.chain(&put.request.id).find(|id| other_id(*id)) {
        return Err(format!("the item was put as {id}, but delivered as {}", delivery.id));
    }
    if put.request.priority != delivery.priority {
        return Err(format!(
            "put #{} asked for another priority than the delivered {}",
            delivery.request, delivery.priority
        ));
    }
    // Any repeat of the request may have put the item, and the first is the earliest.
    let ready = put.span.start + timeline.by_wall_clock(put.request.delay);
    if lease.span.end < ready {
        return Err(format!(
            "the item of put #{} was delivered at {:?}, before its delay ended at {ready:?}",
            delivery.request, lease.span.end
        ));
    }
    if options.max_attempts > 0 && delivery.attempt > options.max_attempts || delivery.attempt == 0 {
        return Err(format!(
            "the item was delivered as attempt {}, which is outside the limits",
            delivery.attempt
        ));
    }
    Ok(())
}

/// Checks two successive leases. Clients may have missed others between them.
fn judge_pair(timeline: &ItemTimeline<'_>, one: &LeaseCall<'_>, next: &LeaseCall<'_>) -> Result<(), String> {
    if timeline.may_differ(one, next) {
        return Ok(());
    }
    let first = one.delivery;
    let later = next.delivery;
    if (first.request, &first.id) != (later.request, &later.id) {
        return Err(format!(
            "the item was delivered as put by #{}, and then as put by #{}",
            first.request, later.request
        ));
    }
    let redriven = timeline.redrives().any(|span| span.start <= next.span.end && span.end >= one.span.start);
    if later.attempt <= first.attempt && !redriven {
        return Err(format!(
            "the attempt counter did not grow: lease {} was attempt {}, the later lease {} was attempt {}",
            first.token, first.attempt, later.token, later.attempt
        ));
    }
    Ok(())
}

fn judge_done(timeline: &ItemTimeline<'_>) -> Result<(), String> {
    for ack in timeline.acks(Applied::Yes) {
        let again = timeline.leases.iter().find(|lease| {
            lease.delivery.token > ack.token && !timeline.may_be_anew(ack.span, lease.span.end)
        });
        if let Some(lease) = again {
            return Err(format!(
                "the item was acked under {}, but leased again under {}",
                ack.token, lease.delivery.token
            ));
        }
    }
    let known = timeline
        .uses
        .iter()
        .filter(|one| matches!(one.reply, Some(ItemReply::Settled(Settled::AlreadyDone(_)))));
    for one in known {
        let again = timeline.leases.iter().find(|lease| {
            let anew = timeline.removals().any(|removal| timeline.may_be_anew(removal, lease.span.end));
            lease.span.start >= one.span.end && !anew
        });
        if let Some(lease) = again {
            return Err(format!(
                "{} was answered \"already done\", but the item was leased again under {}",
                one.asked, lease.delivery.token
            ));
        }
    }
    Ok(())
}

/// Checks that no item is delivered during its back-off after a nack.
fn judge_backoffs(timeline: &ItemTimeline<'_>, options: &QueueOptions) -> Result<(), String> {
    for nack in &timeline.uses {
        let ItemRequest::Nack(token, delay) = nack.asked else { continue };
        if nack.reply != Some(&ItemReply::Settled(Settled::Done)) {
            continue;
        }
        let ready = nack.span.start + timeline.by_wall_clock(delay.unwrap_or(options.backoff_min));
        let next = timeline.leases.iter().find(|lease| lease.delivery.token > *token);
        if let Some(next) = next.filter(|next| next.span.end < ready) {
            return Err(format!(
                "the item had a back-off until {ready:?}, but was leased under {} at {:?}",
                next.delivery.token, next.span.end
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::timeline::tests::Script;

    /// Put by request 1, leased under token 5, and acked.
    fn acked() -> Script {
        Script::default().put((0, 1), 1, false).lease((2, 3), (5, 2), 9, 1).ack((4, 5), 5, Settled::Done)
    }

    #[test]
    fn items_are_delivered_as_put_and_not_too_early() {
        for (script, fine) in [
            (Script::default().put((0, 1), 1, false).lease((2, 3), (5, 1), 9, 1), true),
            (Script::default().put((0, 1), 1, false).lease((2, 3), (5, 1), 9, 2), false),
            (Script::default().put((0, 1), 1, false).put((1, 2), 2, true).lease((2, 3), (5, 1), 9, 2), false),
            (Script::default().not_put((0, 1), 1).lease((2, 3), (5, 1), 9, 1), false),
            (Script::default().put_delayed((0, 1), 1, false, 2).lease((1, 3), (5, 1), 9, 1), true),
            (Script::default().put_delayed((0, 1), 1, false, 4).lease((2, 3), (5, 1), 9, 1), false),
            (Script::default().put((0, 1), 1, false).lease((2, 3), (5, 11), 9, 1), false),
        ] {
            assert_eq!(script.judge(judge).is_ok(), fine, "{:?}", script.judge(judge));
        }
    }

    #[test]
    fn attempts_grow_and_one_put_makes_one_item() {
        let once = Script::default().put((0, 1), 1, false).lease((2, 3), (5, 1), 9, 1);
        for (script, fine) in [
            (once.clone().lease((10, 11), (6, 2), 20, 1), true),
            (once.clone().lease((10, 11), (6, 3), 20, 1), true),
            (once.clone().lease((10, 11), (6, 1), 20, 1), false),
            (once.clone().operate((10, 11), false).lease((10, 11), (6, 1), 20, 1), true),
            (once.clone().put((4, 5), 2, false).lease((10, 11), (6, 2), 20, 2), false),
            (once.put((4, 5), 2, false).ack_unknown((4, 5), 5).lease((20, 21), (6, 1), 30, 2), false),
            (acked().put((20, 21), 2, false).lease((22, 23), (6, 1), 30, 2), true),
        ] {
            assert_eq!(script.judge(judge).is_ok(), fine, "{:?}", script.judge(judge));
        }
    }

    #[test]
    fn done_items_stay_done_and_nacked_items_wait() {
        let given_back = Script::default().put((0, 1), 1, false).lease((2, 3), (5, 1), 9, 1);
        let given_back = given_back.nack((4, 5), 5, 3, Settled::Done);
        for (script, fine) in [
            (acked().lease((2, 6), (4, 1), 9, 1), true),
            (acked().lease((6, 7), (6, 3), 9, 1), false),
            (acked().put((6, 7), 2, false).lease((20, 21), (6, 1), 30, 2), false),
            (acked().put_unknown((16, 17), 2).lease((20, 21), (6, 1), 30, 2), true),
            (given_back.clone().lease((7, 8), (6, 2), 9, 1), true),
            (given_back.lease((5, 6), (6, 2), 9, 1), false),
        ] {
            assert_eq!(script.judge(judge).is_ok(), fine, "{:?}", script.judge(judge));
        }
    }
}
