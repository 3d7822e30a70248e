//! Switches with which tests remove a rule of workflows ([`mutant`]). Otherwise they decide nothing. Pure.

use crate::runtime::mutant::{self, Mutant};

/// Only the effects of a committed plan happen.
pub fn carries_out(is_committed: bool) -> bool {
    is_committed || mutant::is_on(Mutant::EffectsWithoutCommit)
}

/// A plan stays for as long as it can be committed, however late.
pub fn keeps_plan(can_be_committed: bool) -> bool {
    can_be_committed && !mutant::is_on(Mutant::OpenPlansDropped)
}

/// A ticket stays for as long as its plan.
pub fn keeps_ticket(has_plan: bool) -> bool {
    has_plan && !mutant::is_on(Mutant::LiveTicketsSwept)
}

/// Each daemon does the chores that are due.
pub fn does_chores() -> bool {
    !mutant::is_on(Mutant::NoChores)
}

/// Of the daemons that put the same occurrence, only the first one does.
pub fn may_advance_schedule(is_expected: bool) -> bool {
    is_expected || mutant::is_on(Mutant::OccurrenceUnchecked)
}

/// The clocks of a quorum decide whether an occurrence is due.
pub fn schedule_time(of_nodes: Option<u64>, of_daemon: u64) -> Option<u64> {
    if mutant::is_on(Mutant::ScheduleByOwnClock) { Some(of_daemon) } else { of_nodes }
}

/// A schedule with this option puts nothing while its last item is unfinished.
pub fn skips_overlapping(has_option: bool) -> bool {
    has_option && !mutant::is_on(Mutant::OverlapIgnored)
}

/// The item of a committed occurrence is unfinished before it is in its queue.
pub fn awaits_put(is_putting: bool) -> bool {
    is_putting && !mutant::is_on(Mutant::PendingPutIgnored)
}
