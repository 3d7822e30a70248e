//! [`AuditLine`]: one line of the audit log, for a call or an action on the console.

use std::time::Duration;

use parking_lot::Mutex;

use crate::runtime::{AUDIT, Moment};

/// So many item ids are named in a line.
const IDS_MAX: usize = 10;
/// A text is cut after this many characters.
const TEXT_MAX: usize = 2_048;
const WINDOW: Duration = Duration::from_secs(60);

/// The fields of a line. None of them is a payload, a value, a token or a lease id.
#[derive(Debug, Default)]
pub struct AuditLine {
    /// The method of the API, also for an action on the console.
    pub method: &'static str,
    /// The button of the console.
    pub action: Option<String>,
    /// The caller's name in the access rules.
    pub identity: Option<String>,
    /// The caller's address.
    pub peer: String,
    /// The first lock, queue, key or schedule.
    pub name: Option<String>,
    /// If there are several: the last one, and their number.
    pub last: Option<(String, usize)>,
    /// The item of an action.
    pub item: Option<String>,
    /// The holder, items, settings or servers that the request is about.
    pub what: Option<String>,
    /// How many things have changed.
    pub changed: Option<u64>,
    /// How many lines of this kind a [`LineLimit`] has left out before this one.
    pub skipped: u64,
    /// `OK`, or the reason of the error.
    pub outcome: &'static str,
    /// The message of an action that has failed.
    pub error: Option<String>,
}

impl AuditLine {
    /// Writes the line. Texts are passed as strings, which the log quotes, so that each stays one value.
    pub fn write(&self) {
        macro_rules! line {
            ($level:ident) => {
                tracing::$level!(
                    target: AUDIT,
                    parent: None,
                    method = self.method,
                    action = self.action.as_deref(),
                    identity = self.identity.as_deref(),
                    peer = self.peer,
                    name = self.name.as_deref().map(cut),
                    last_name = self.last.as_ref().map(|(name, _)| cut(name)),
                    names = self.last.as_ref().map(|(_, count)| count),
                    item = self.item.as_deref().map(cut),
                    what = self.what.as_deref().map(cut),
                    changed = self.changed,
                    is_changed = self.changed.filter(|_| self.action.is_some()).map(|changed| changed > 0),
                    skipped = Some(self.skipped).filter(|skipped| *skipped > 0),
                    outcome = self.outcome,
                    error = self.error.as_deref(),
                    "call"
                )
            };
        }
        if self.error.is_some() { line!(warn) } else { line!(info) }
    }
}

fn cut(text: &str) -> &str {
    text.char_indices().nth(TEXT_MAX).map_or(text, |(end, _)| &text[..end])
}

/// Names items, or the first ones and their number.
pub fn items(ids: &[String]) -> String {
    let named: Vec<_> = ids.iter().take(IDS_MAX).map(|id| format!("{:?}", cut(id))).collect();
    let rest = if ids.len() > IDS_MAX { ", …" } else { "" };
    format!("{} item(s): {}{rest}", ids.len(), named.join(", "))
}

/// Names the holder of a lock.
pub fn holder(fencing_token: u64) -> String {
    format!("the holder with fencing token {fencing_token}")
}

/// Limits lines that ordinary programs or strangers can cause, so that they don't push others out of the log.
pub struct LineLimit {
    per_minute: u32,
    /// The end of the minute, the lines in it, and those that were left out since the last one.
    state: Mutex<(Moment, u32, u64)>,
}

impl LineLimit {
    /// Allows this many lines in a minute.
    pub const fn new(per_minute: u32) -> Self {
        Self { per_minute, state: Mutex::new((Moment::ZERO, 0, 0)) }
    }

    /// `None` if a line must be left out. Otherwise, how many were since the last one.
    pub fn admit(&self, now: Moment) -> Option<u64> {
        let (until, lines, skipped) = &mut *self.state.lock();
        if now >= *until {
            (*until, *lines) = (now + WINDOW, 0);
        }
        if *lines == self.per_minute {
            *skipped += 1;
            return None;
        }
        *lines += 1;
        Some(std::mem::take(skipped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_line_counts_those_that_were_left_out() {
        let limit = LineLimit::new(2);
        let lines = [0, 1, 2, 59, 60].map(|second| limit.admit(Moment::ZERO + Duration::from_secs(second)));
        assert_eq!(lines, [Some(0), Some(0), None, None, Some(2)]);
    }
}
