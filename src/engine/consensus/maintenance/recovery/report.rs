//! Tells operators about a recovery. Each daemon shows and logs it, but only news is counted, because counters raise
//! alerts. See `docs/internals/design/recovery.md#earlier-losses`.

use std::time::Duration;

use crate::consensus::ages::Ages;
use crate::consensus::cluster::Cluster;
use crate::consensus::members::evidence::RecoveryOutcome;
use crate::consensus::members::history::Counted;
use crate::consensus::members::list_state::ListAnswer;
use crate::consensus::members::{EventKind, MemberList, RecoveryLoss, View};
use crate::types::kind::StampKind;

/// A loss is news until daemons have reported it for this long. Their alert lasts as long.
pub(super) const LOSS_REPORTED_FOR: Duration = Duration::from_secs(6 * 3_600);
/// Files that no daemon has used for longer may be from a backup, which lacks more than a second.
pub(super) const RESTART_MAX: Duration = Duration::from_secs(15 * 60);

/// Whether daemons have run for hours since the latest recovery. Unknown counts as no.
pub fn is_old(view: &View, answers: &[ListAnswer]) -> bool {
    let Some(stamp) = view.list.recovery.filter(|_| view.grants) else { return false };
    let members = answers.iter().filter(|answer| view.counts(answer.node, answer.incarnation));
    let ages = Ages::in_records(view.list.size(), members.filter_map(|answer| answer.record.as_ref()), 0);
    // Nodes that have joined since have held the stamp for less long. But then daemons have seen the wait end, and one
    // of them has made this list.
    let is_outlived =
        view.list.wait().is_zero() && view.vid.token.since(stamp.ballot.token) >= LOSS_REPORTED_FOR;
    is_outlived || ages.has_expired(StampKind::Lease, stamp, LOSS_REPORTED_FOR)
}

/// The facts about a recovery that are not in its list.
#[derive(Clone, Copy, Debug)]
pub struct Knowledge {
    /// See [`is_old`].
    pub is_old: bool,
    /// It has used the list just before, and so has reported earlier recoveries.
    pub knows_earlier: bool,
    /// The servers lack a list that it has used.
    pub is_loss_proven: bool,
}

/// Records and logs what the latest recovery may have lost, with the time of that recovery.
pub fn report_loss(cluster: &Cluster, list: &MemberList, known: Knowledge) {
    let now_ms = cluster.runtime.clock.wall_unix_ms();
    let unix_ms = list.recovery.map_or(now_ms, |stamp| stamp.ballot.token.unix_ms().min(now_ms));
    let time = humantime::format_rfc3339_seconds(std::time::UNIX_EPOCH + Duration::from_millis(unix_ms));
    let is_mild = list.has_lost_last_second() && !known.is_loss_proven;
    let counted = |how| if known.is_old && !known.is_loss_proven { Counted::No } else { how };
    let record = |kind, text, how| cluster.history.record_as(counted(how), unix_ms, kind, None, text);
    let outcome = RecoveryOutcome::of(list);
    let text = match outcome.loss {
        RecoveryLoss::Everything => format!("the cluster was founded again: {outcome}"),
        _ if is_mild => "the cluster was recovered: enough nodes still had their data, and sync it every second. \
                         Acknowledged writes of the last second may be lost, unless the servers were stopped cleanly. \
                         After such a loss, fencing tokens rise only if the clocks are right. \
                         All this assumes that the servers have no files from a backup"
            .to_owned(),
        _ => format!("the cluster was recovered: {outcome}"),
    };
    tracing::error!(loss = %outcome.loss, recovered_at = %time, "{text}");
    record(EventKind::Recovered, text.clone(), Counted::Yes);
    if outcome.loss != RecoveryLoss::None {
        record(EventKind::PossibleLoss, text, if is_mild { Counted::AsLastSecond } else { Counted::Yes });
    } else if list.may_have_lost() && !known.knows_earlier {
        let text = "an earlier recovery or founding of this cluster may have lost acknowledged writes: the logs of the \
                    daemons that ran then say when, and why";
        tracing::error!("{text}");
        record(EventKind::PossibleLoss, text.to_owned(), Counted::Yes);
    }
}
