//! [`KeyWatchers`]: which keys the watches of this daemon want to hear about, and what their clients know.
//!
//! Watches of a prefix scan all its keys from time to time. One scan serves all watches of these keys:
//! each page is compared with what the other clients know ([`KeyWatchers::compare`]).

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::{Arc, Weak};

use event_listener::Event;

use super::WatchScope;
use crate::runtime::Moment;
use crate::types::limits;
use crate::types::token::Token;

/// The watches of this daemon.
#[derive(Default)]
pub(super) struct KeyWatchers {
    /// Watches of one key, by its name. Never iterated over, so the order does not matter.
    keys: Mutex<HashMap<String, Vec<Weak<ChangedKeys>>>>,
    prefixes: Mutex<Vec<(String, Weak<ChangedKeys>)>>,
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
    fn compare(&self, page: &ScannedPage<'_>, prefix: &str) {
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
        let new =
            page.found.keys().filter(|name| name.starts_with(prefix) && !known.keys.contains_key(**name));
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
        let weak = Arc::downgrade(changed);
        match scope {
            WatchScope::Key(key) => self.keys.lock().entry(key.as_str().to_owned()).or_default().push(weak),
            WatchScope::Prefix(prefix) => self.prefixes.lock().push((prefix.clone(), weak)),
        }
    }

    /// Removes a watch.
    pub fn remove(&self, scope: &WatchScope, changed: &Arc<ChangedKeys>) {
        let is_same = |weak: &Weak<ChangedKeys>| std::ptr::eq(weak.as_ptr(), Arc::as_ptr(changed));
        match scope {
            WatchScope::Key(key) => {
                let mut keys = self.keys.lock();
                let Some(watches) = keys.get_mut(key.as_str()) else { return };
                watches.retain(|weak| !is_same(weak));
                if watches.is_empty() {
                    keys.remove(key.as_str());
                }
            }
            WatchScope::Prefix(_) => self.prefixes.lock().retain(|(_, weak)| !is_same(weak)),
        }
    }

    /// The watches of prefixes whose keys all begin with this one.
    fn within(&self, prefix: &str) -> Vec<(String, Arc<ChangedKeys>)> {
        let prefixes = self.prefixes.lock();
        let within = prefixes.iter().filter(|(other, _)| other.starts_with(prefix));
        within.filter_map(|(other, weak)| Some((other.clone(), weak.upgrade()?))).collect()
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

    /// Notifies all watches that a key belongs to.
    pub fn notify(&self, name: &str) {
        let of_key: Vec<_> =
            self.keys.lock().get(name).into_iter().flatten().filter_map(Weak::upgrade).collect();
        let prefixes = self.prefixes.lock();
        let of_prefix = prefixes.iter().filter(|(prefix, _)| name.starts_with(prefix.as_str()));
        let of_prefix: Vec<_> = of_prefix.filter_map(|(_, weak)| weak.upgrade()).collect();
        drop(prefixes);
        of_key.into_iter().chain(of_prefix).for_each(|changed| changed.add(name));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::types::ids::Key;

    #[test]
    fn scan_notifies_watches_with_outdated_keys() {
        let (watchers, at) =
            (KeyWatchers::default(), |seconds| Moment::from_start(Duration::from_secs(seconds)));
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
        let (same, unsynced, other) = (watch("a/", Some(at(1))), watch("a/", None), watch("", Some(at(1))));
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
            (WatchScope::Prefix("b".to_owned()), false),
        ];
        let watches = scopes.map(|(scope, is_notified)| {
            let changed = Arc::new(ChangedKeys::default());
            watchers.add(&scope, &changed);
            (scope, changed, is_notified)
        });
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
