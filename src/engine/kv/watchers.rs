//! [`KeyWatchers`]: which keys the watches of this daemon want to hear about, and what their clients know.
//!
//! Watches of a prefix scan all its keys from time to time. One scan serves all watches of these keys:
//! each page is compared with what the other clients know ([`KeyWatchers::compare`]).

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Weak};

use event_listener::Event;

use super::WatchScope;
use crate::consensus::register::Topic;
use crate::runtime::Moment;
use crate::types::limits;
use crate::types::token::Token;

type Watches = BTreeMap<Vec<u8>, Vec<Weak<ChangedKeys>>>;

/// The watches of this daemon.
#[derive(Default)]
pub(super) struct KeyWatchers {
    /// Watches of one key, by its name.
    keys: Mutex<Watches>,
    prefixes: Mutex<Watches>,
}

/// The last state of a key that was sent to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reported {
    pub version: Token,
    /// The number of writes and removals of the key at that version.
    pub writes: u64,
    pub has_value: bool,
}

/// A key that a client knows about.
#[derive(Clone, Copy)]
pub(super) struct WatchedKey {
    pub reported: Reported,
    /// When to read the key because its value can have expired.
    pub read_at: Option<Moment>,
}

/// The state that one watch has sent to its client.
#[derive(Default)]
pub(super) struct KnownKeys {
    pub keys: BTreeMap<String, WatchedKey>,
    /// Since when the client has all first values.
    pub synced: Option<Moment>,
    /// When the last scan began that has compared all keys.
    pub compared: Option<Moment>,
}

/// The names of a page of a scan, and the keys with a value among them.
pub(super) struct ScannedPage<'a> {
    /// The page has all names after this one.
    pub after: &'a str,
    /// The last name; `None` at the end of the list.
    pub last: Option<&'a str>,
    pub found: BTreeMap<&'a str, Token>,
}

/// The keys that have changed since their watch took them last.
#[derive(Default)]
pub(super) struct ChangedKeys {
    changes: Mutex<Changes>,
    pub known: Mutex<KnownKeys>,
    /// Notified with each change.
    pub event: Event,
}

#[derive(Default)]
pub(super) struct Changes {
    /// The names of the changed keys, up to a limit.
    pub names: BTreeSet<String>,
    /// More keys have changed than `names` may hold.
    pub has_overflowed: bool,
    /// The daemon was not subscribed until now, so all keys that were read may have changed.
    pub was_deaf: bool,
}

impl ChangedKeys {
    fn add(&self, name: &str) {
        let mut changes = self.changes.lock();
        if changes.names.len() < limits::WATCH_PENDING_MAX {
            changes.names.insert(name.to_owned());
        } else {
            changes.has_overflowed = true;
        }
        drop(changes);
        self.event.notify(usize::MAX);
    }

    /// Notifies the watch of the keys that its client knows in another state.
    fn compare(&self, page: &ScannedPage<'_>, prefix: &[u8]) {
        let known = self.known.lock();
        if known.synced.is_none() {
            return;
        }
        let from = Bound::Excluded(page.after);
        let to = page.last.map_or(Bound::Unbounded, Bound::Included);
        let is_outdated = |name: &str, known: &WatchedKey| match page.found.get(name) {
            Some(version) => *version != known.reported.version || !known.reported.has_value,
            None => known.reported.has_value,
        };
        let outdated =
            known.keys.range::<str, _>((from, to)).filter(|(name, known)| is_outdated(name, known));
        let new = page
            .found
            .keys()
            .filter(|name| name.as_bytes().starts_with(prefix) && !known.keys.contains_key(**name));
        let changed: Vec<String> =
            outdated.map(|(name, _)| name.clone()).chain(new.map(|name| (*name).to_owned())).collect();
        drop(known);
        changed.iter().for_each(|name| self.add(name));
    }

    /// Removes and returns the changes.
    pub fn take(&self) -> Changes {
        std::mem::take(&mut self.changes.lock())
    }
}

impl KeyWatchers {
    /// Adds a watch.
    pub fn add(&self, scope: &WatchScope, changed: &Arc<ChangedKeys>) {
        let (watches, name) = self.place_of(scope);
        watches.lock().entry(name.to_vec()).or_default().push(Arc::downgrade(changed));
    }

    /// Removes a watch.
    pub fn remove(&self, scope: &WatchScope, changed: &Arc<ChangedKeys>) {
        let (watches, name) = self.place_of(scope);
        let mut watches = watches.lock();
        let Some(of_name) = watches.get_mut(name) else { return };
        of_name.retain(|weak| !std::ptr::eq(weak.as_ptr(), Arc::as_ptr(changed)));
        if of_name.is_empty() {
            watches.remove(name);
        }
    }

    fn place_of<'a>(&self, scope: &'a WatchScope) -> (&Mutex<Watches>, &'a [u8]) {
        match scope {
            WatchScope::Key(key) => (&self.keys, key.as_str().as_bytes()),
            WatchScope::Prefix(prefix) => (&self.prefixes, prefix.as_bytes()),
        }
    }

    /// The watches of prefixes whose keys all begin with this one.
    fn within(&self, prefix: &str) -> Vec<(Vec<u8>, Arc<ChangedKeys>)> {
        let prefixes = self.prefixes.lock();
        let prefix = prefix.as_bytes();
        let from = prefixes.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        from.take_while(|(other, _)| other.starts_with(prefix))
            .flat_map(|(other, watches)| {
                watches.iter().filter_map(|weak| Some((other.clone(), weak.upgrade()?)))
            })
            .collect()
    }

    /// Compares a page of a scan of this prefix with what the clients know.
    pub fn compare(&self, prefix: &str, page: &ScannedPage<'_>) {
        self.within(prefix).iter().for_each(|(other, changed)| changed.compare(page, other));
    }

    /// A scan of this prefix has ended that began at this moment.
    pub fn end_scan(&self, prefix: &str, began: Moment) {
        for (_, changed) in self.within(prefix) {
            let mut known = changed.known.lock();
            if known.synced.is_some_and(|synced| synced <= began) {
                known.compared = known.compared.max(Some(began));
            }
        }
    }

    /// Lets the watches that hear the channel of this prefix read all keys again.
    pub fn note_subscription(&self, channel_prefix: &str) {
        let channels = Topic::Prefix(channel_prefix).channels();
        for (prefix, changed) in self.within(channel_prefix) {
            if Topic::Prefix(&String::from_utf8_lossy(&prefix)).channels() == channels {
                changed.changes.lock().was_deaf = true;
                changed.event.notify(usize::MAX);
            }
        }
    }

    /// Notifies all watches that a key belongs to.
    pub fn notify(&self, name: &str) {
        let mut found = self.keys.lock().get(name.as_bytes()).cloned().unwrap_or_default();
        found.extend(covering(&self.prefixes.lock(), name.as_bytes()));
        found.iter().filter_map(Weak::upgrade).for_each(|changed| changed.add(name));
    }
}

/// The watches of all prefixes of a name. Each step finds one, or skips all that share less with the name.
fn covering(prefixes: &Watches, name: &[u8]) -> Vec<Weak<ChangedKeys>> {
    let mut found = Vec::new();
    let mut end = Bound::Included(name);
    while let Some((prefix, watches)) = prefixes.range::<[u8], _>((Bound::Unbounded, end)).next_back() {
        let shared = &name[..prefix.iter().zip(name).take_while(|(one, other)| one == other).count()];
        end = if shared == prefix {
            found.extend_from_slice(watches);
            Bound::Excluded(shared)
        } else {
            Bound::Included(shared)
        };
    }
    found
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::types::ids::Key;

    #[test]
    fn scan_notifies_watches_with_outdated_keys() {
        let watchers = KeyWatchers::default();
        let at = |seconds| Moment::from_start(Duration::from_secs(seconds));
        let token = |number| Token::new(number).unwrap();
        let known = |version, has_value| WatchedKey {
            reported: Reported { version: token(version), writes: 1, has_value },
            read_at: None,
        };
        let watch = |prefix: &str, synced| {
            let changed = Arc::new(ChangedKeys::default());
            watchers.add(&WatchScope::Prefix(prefix.to_owned()), &changed);
            *changed.known.lock() = KnownKeys {
                keys: [("a/0", 1), ("a/1", 5), ("a/2", 5), ("a/gone", 5), ("a/later", 5)]
                    .map(|(name, version)| (name.to_owned(), known(version, true)))
                    .into(),
                synced,
                compared: None,
            };
            changed
        };
        let same = watch("a/", Some(at(1)));
        let unsynced = watch("a/", None);
        let other = watch("", Some(at(1)));
        let found = [("a/1", token(5)), ("a/2", token(6)), ("a/3", token(7))].into();
        watchers.compare("a/", &ScannedPage { after: "a/0", last: Some("a/h"), found });
        let names: Vec<String> = same.take().names.into_iter().collect();
        assert_eq!(names, ["a/2", "a/3", "a/gone"]);
        assert!(unsynced.take().names.is_empty() && other.take().names.is_empty());

        for (began, compared) in [(0, None), (2, Some(at(2))), (1, Some(at(2)))] {
            watchers.end_scan("a/", at(began));
            assert_eq!(same.known.lock().compared, compared);
        }
        assert_eq!((unsynced.known.lock().compared, other.known.lock().compared), (None, None));
    }

    #[test]
    fn changes_reach_watches_of_the_key_and_its_prefixes() {
        let watchers = KeyWatchers::default();
        let scopes = [
            (WatchScope::Key(Key::parse("a/b").unwrap()), true),
            (WatchScope::Key(Key::parse("a/c").unwrap()), false),
            (WatchScope::Prefix("a/".to_owned()), true),
        ];
        let prefixes = ["", "0", "a", "a.", "a/a", "a/a/b", "a/b", "a/b/", "a/ä", "b"]
            .map(|prefix| (WatchScope::Prefix(prefix.to_owned()), "a/b".starts_with(prefix)));
        let watches = scopes.into_iter().chain(prefixes).map(|(scope, is_notified)| {
            let changed = Arc::new(ChangedKeys::default());
            watchers.add(&scope, &changed);
            (scope, changed, is_notified)
        });
        let watches: Vec<_> = watches.collect();
        watchers.notify("a/b");
        for (scope, changed, is_notified) in &watches {
            assert_eq!(changed.take().names.contains("a/b"), *is_notified, "{scope:?}");
            watchers.remove(scope, changed);
        }
        watchers.notify("a/b");
        for (scope, changed, _) in &watches {
            assert!(changed.take().names.is_empty(), "{scope:?}");
        }
        assert!(watchers.keys.lock().is_empty() && watchers.prefixes.lock().is_empty());
    }
}
