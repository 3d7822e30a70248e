//! [`IdentityMeters`]: calls, refusals and connections by identity, so that an operator can find the source of a load.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};

use super::counters::{Counter, Gauge};
use crate::runtime::Moment;

/// The most identities with counters of their own. Each has six series in Prometheus.
const IDENTITIES_MAX: usize = 200;
/// Stands for all further ones. No identity can have this name.
const OTHERS: &str = "(others)";
/// The time between two warnings about one identity.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The counters of the identities that have called this daemon.
#[derive(Debug, Default)]
pub struct IdentityMeters(RwLock<BTreeMap<String, Arc<IdentityMeter>>>);

/// The counters of one identity.
#[derive(Debug, Default)]
pub struct IdentityMeter {
    /// Calls and streams that have begun.
    pub calls: Counter,
    /// Those that have not ended.
    pub in_flight: Gauge,
    /// Connections on which it made the first call.
    pub connections: Gauge,
    /// Calls that lacked a permission.
    pub denied: Counter,
    /// Calls that met a limit.
    pub limited: Counter,
    next_warning: Mutex<Moment>,
}

impl IdentityMeters {
    /// The counters of an identity of the access rules.
    pub fn of(&self, identity: &str) -> Arc<IdentityMeter> {
        let meters = self.0.read();
        let name =
            if meters.len() < IDENTITIES_MAX || meters.contains_key(identity) { identity } else { OTHERS };
        if let Some(meter) = meters.get(name) {
            return meter.clone();
        }
        drop(meters);
        self.0.write().entry(name.to_owned()).or_default().clone()
    }

    /// Forgets the identities that the rules no longer have.
    pub fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.0.write().retain(|name, _| exists(name));
    }

    /// All identities, by name.
    pub fn all(&self) -> Vec<(String, Arc<IdentityMeter>)> {
        self.0.read().clone().into_iter().collect()
    }
}

impl IdentityMeter {
    /// Whether the log may get another warning about this identity.
    pub fn may_warn(&self, now: Moment) -> bool {
        let mut next = self.next_warning.lock();
        let is_due = *next <= now;
        if is_due {
            *next = now + WARNING_INTERVAL;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_bounded() {
        let meters = IdentityMeters::default();
        (0..1_000).for_each(|number| meters.of(&number.to_string()).calls.inc());
        assert_eq!((meters.all().len(), meters.of(OTHERS).calls.get()), (IDENTITIES_MAX + 1, 800));
        meters.retain(|name| name == "7");
        meters.of("new");
        assert_eq!(Vec::from_iter(meters.all().into_iter().map(|(name, _)| name)), ["7", "new"]);
    }
}
