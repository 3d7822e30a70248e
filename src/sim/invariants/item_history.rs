//! The recorded calls for queue items. [`judge`] checks them at the end of a run.

use majorityd_engine::queue::QueueOptions;

use super::{accounting, deliveries};
use crate::history::JudgedCalls;
use crate::history::item::QueueNotes;
use crate::history::timeline::ItemTimeline;

/// Checks the recorded calls of all items.
///
/// # Errors
/// The calls of the first item that breaks a rule, and the rule.
pub fn judge(notes: &QueueNotes, options: &QueueOptions) -> Result<JudgedCalls, String> {
    let mut total = JudgedCalls::default();
    for (item, calls) in notes.items.keys() {
        calls.0.iter().for_each(|call| total.count(&call.outcome));
        let timeline = ItemTimeline::new(item, calls, notes, options.done_retention);
        let judged = accounting::judge(&timeline).and_then(|()| deliveries::judge(&timeline, options));
        judged.map_err(|message| format!("the item {item}: {message}\n{calls}"))?;
    }
    Ok(total)
}

/// Items that were put and still have to be acked, judging by the answers.
pub fn outstanding(notes: &QueueNotes, options: &QueueOptions) -> Vec<String> {
    let all = notes.items.keys().filter(|(item, calls)| {
        accounting::is_outstanding(&ItemTimeline::new(item, calls, notes, options.done_retention))
    });
    all.map(|(item, _)| item.to_owned()).collect()
}
