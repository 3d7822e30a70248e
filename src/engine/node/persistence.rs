//! [`Persistence`]: when a server's writes reach its disk, by its `INFO` and its settings. Pure.
//!
//! `docs/internals/design/durability.md#settings-of-the-servers` lists every setting that matters.

use serde::{Deserialize, Serialize};

use crate::runtime::mutant;

/// The problem of a server that used to sync, for operators.
pub const STOPPED_SYNCING: &str = "it has stopped syncing its append-only file (`majorityd check` says \
                                   why), so a restart may load an old file that looks complete. \
                                   Undo that change. To keep it, make it in the configuration file too, and restart \
                                   the daemons to end this warning";

/// When a server syncs a write. The weakest comes first. The names are part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SyncPolicy {
    /// It has no append-only file, or may leave the file unsynced for long.
    Never,
    /// Within about a second after its answer.
    EverySecond,
    /// Before its answer.
    Always,
}

/// The state of a server's append-only file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileState {
    /// Nothing, or it has none.
    Idle,
    /// An `fsync` is under way in the background.
    Syncing,
    /// A rewrite is running or scheduled, or the last write has failed. `INFO` does not tell the first rewrite
    /// from later ones, and until the first one ends, the disk has nothing.
    Unsettled,
}

/// How well a server's latest writes are protected against a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Persistence {
    /// `None` if the server hides it.
    pub policy: Option<SyncPolicy>,
    /// The state of the file at this moment.
    pub file: FileState,
}

impl Persistence {
    /// The settings that [`Persistence::of`] asks for.
    pub const SETTINGS: [&str; 3] = ["appendfsync", "no-appendfsync-on-rewrite", "io-threads"];
    /// A server that shows nothing.
    pub const UNKNOWN: Self = Self { policy: None, file: FileState::Idle };

    /// An idle server with this policy.
    pub const fn idle(policy: SyncPolicy) -> Self {
        Self { policy: Some(policy), ..Self::UNKNOWN }
    }

    /// `value_of` returns a field of `INFO` or one of [`Persistence::SETTINGS`]; `None` if the server hides it.
    pub fn of(value_of: impl Fn(&str) -> Option<String>) -> Self {
        let is = |name, value| value_of(name).map(|found| found == value);
        if is("aof_enabled", "0") == Some(true) {
            return Self::idle(SyncPolicy::Never);
        }
        let settled = [
            is("aof_last_write_status", "ok"),
            is("aof_rewrite_in_progress", "0"),
            is("aof_rewrite_scheduled", "0"),
        ];
        let is_idle = is("aof_pending_bio_fsync", "0");
        let file = match (settled.contains(&Some(false)), is_idle) {
            (true, _) => FileState::Unsettled,
            (false, Some(false)) => FileState::Syncing,
            (false, Some(true) | None) => FileState::Idle,
        };
        let shows_file = value_of("aof_enabled").is_some() && !settled.contains(&None) && is_idle.is_some();
        // Any child process stops the syncs then, also that of a snapshot.
        let skips_syncs = is("no-appendfsync-on-rewrite", "yes");
        mutant!(SkippedSyncsIgnored, let skips_syncs = Some(false));
        let policy = match (value_of("appendfsync").as_deref(), skips_syncs) {
            (Some("no"), _) | (_, Some(true)) => Some(SyncPolicy::Never),
            _ if !shows_file => None,
            (Some("always"), Some(false)) if !may_answer_before_sync(&value_of) => Some(SyncPolicy::Always),
            (Some("always" | "everysec"), Some(false)) => Some(SyncPolicy::EverySecond),
            _ => None,
        };
        Self { policy, file }
    }

    /// The policy to rely on from now on, after `known` until now. A hidden one counts as the weakest. A stronger one
    /// counts only when the file follows it.
    pub fn policy_after(self, known: SyncPolicy) -> SyncPolicy {
        let policy = self.policy.unwrap_or(SyncPolicy::Never);
        mutant!(HiddenPolicyUnnoted, let policy = self.policy.unwrap_or(known));
        if self.file == FileState::Unsettled { policy.min(known) } else { policy }
    }

    /// The policy, if the file follows it at this moment.
    pub fn settled_policy(self) -> Option<SyncPolicy> {
        self.policy.filter(|policy| *policy == SyncPolicy::Never || self.file != FileState::Unsettled)
    }
}

/// Whether the server may answer a write before it syncs it, in spite of `appendfsync always`. Redis 8.6 and 8.8 do
/// that with I/O threads, and so does Valkey 9.1. Only versions that are known not to do it are trusted.
pub fn may_answer_before_sync(value_of: impl Fn(&str) -> Option<String>) -> bool {
    mutant!(ThreadsIgnored, return false);
    // Valkey also reports a `redis_version`, which is always 7.2.
    let syncs_first = match value_of("valkey_version") {
        Some(version) => major_and_minor(&version).is_some_and(|release| release < (9, 1)),
        None => value_of("redis_version").is_some_and(|it| it.starts_with("7.")),
    };
    !syncs_first && value_of("io-threads").as_deref() != Some("1")
}

fn major_and_minor(version: &str) -> Option<(u32, u32)> {
    let mut parts = version.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values of a server that syncs each write, with these changes. `name=` hides one.
    fn with(changes: &str) -> Persistence {
        let usual = "redis_version=8.8.0 aof_enabled=1 aof_last_write_status=ok aof_rewrite_in_progress=0 \
                     aof_rewrite_scheduled=0 aof_pending_bio_fsync=0 appendfsync=always no-appendfsync-on-rewrite=no \
                     io-threads=1";
        Persistence::of(|name| {
            let mut pairs =
                changes.split(' ').chain(usual.split(' ')).filter_map(|pair| pair.split_once('='));
            let (_, value) = pairs.find(|(found, _)| *found == name)?;
            (!value.is_empty()).then(|| value.to_owned())
        })
    }

    #[test]
    fn settings_and_info_give_the_persistence() {
        use FileState::{Idle, Syncing, Unsettled};
        use SyncPolicy::{Always, EverySecond, Never};
        for (changes, policy, file) in [
            ("", Some(Always), Idle),
            ("appendfsync=everysec", Some(EverySecond), Idle),
            ("appendfsync=everysec aof_pending_bio_fsync=1", Some(EverySecond), Syncing),
            ("appendfsync=everysec aof_rewrite_in_progress=1", Some(EverySecond), Unsettled),
            ("aof_rewrite_scheduled=1", Some(Always), Unsettled),
            ("aof_last_write_status=err", Some(Always), Unsettled),
            ("appendfsync=no", Some(Never), Idle),
            ("aof_enabled=0 appendfsync=", Some(Never), Idle),
            ("no-appendfsync-on-rewrite=yes", Some(Never), Idle),
            ("no-appendfsync-on-rewrite=yes appendfsync=everysec", Some(Never), Idle),
            ("io-threads=4", Some(EverySecond), Idle),
            ("io-threads=", Some(EverySecond), Idle),
            ("io-threads=4 redis_version=7.0.15", Some(Always), Idle),
            ("io-threads=4 redis_version=7.2.4 valkey_version=8.1.4", Some(Always), Idle),
            ("io-threads=4 redis_version=7.2.4 valkey_version=9.0.3", Some(Always), Idle),
            ("io-threads=4 redis_version=7.2.4 valkey_version=9.1.0", Some(EverySecond), Idle),
            ("io-threads=4 redis_version=7.2.4 valkey_version=10.0.0", Some(EverySecond), Idle),
            ("io-threads=4 redis_version=7.2.4 valkey_version=9", Some(EverySecond), Idle),
            ("io-threads=4 redis_version=7.2.4 valkey_version=unstable", Some(EverySecond), Idle),
            ("io-threads= redis_version=7.2.4 valkey_version=9.1.0", Some(EverySecond), Idle),
            ("io-threads=1 redis_version=7.2.4 valkey_version=9.1.0", Some(Always), Idle),
            // A hidden setting never passes for the safe value.
            ("appendfsync=", None, Idle),
            ("appendfsync= aof_rewrite_in_progress=1", None, Unsettled),
            ("appendfsync=sometimes", None, Idle),
            ("no-appendfsync-on-rewrite=", None, Idle),
            ("aof_enabled=", None, Idle),
            ("aof_rewrite_in_progress=", None, Idle),
            ("aof_pending_bio_fsync=", None, Idle),
        ] {
            assert_eq!(with(changes), Persistence { policy, file }, "{changes}");
        }
    }
}
