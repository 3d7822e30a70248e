//! Tells operators how long the wait after a recovery is, and why. Pure.

use std::time::Duration;

use super::lease_limits::OwnTtls;
use super::{MemberList, RecoveryLoss};
use crate::node::SyncPolicy;
use crate::types::duration::duration_as_text;
use crate::types::quorum::ClusterSize;

/// How long a joint restart of servers with these policies would stop locks, and how to shorten that. `None` is a
/// hidden policy. Returns nothing if the servers that are left out would decide.
pub fn forecast(
    size: ClusterSize,
    policies: &[Option<SyncPolicy>],
    list: Option<&MemberList>,
    own: OwnTtls,
) -> Option<(String, &'static str)> {
    let syncing = policies.iter().filter(|policy| **policy >= Some(SyncPolicy::EverySecond)).count();
    let stop = |listed_ms: Option<u64>, own: Duration| {
        let wait = duration_as_text(own.max(Duration::from_millis(listed_ms.unwrap_or(0))));
        format!("a joint restart of the servers would stop new locks and deliveries for {wait}")
    };
    if syncing >= size.quorum() {
        let stop = stop(list.map(|list| list.leases.granted_ms), own.default);
        let advice = "to shorten that, lower locks.ttl_default and ask for no longer leases; or stop all holders after \
                      the restart, and run majorityd cluster recover --end-wait";
        return Some((format!("{stop}, the longest lease in use"), advice));
    }
    let cause = if policies.contains(&None) { "hide CONFIG" } else { "don't sync an append-only file" };
    let advice = "to shorten that, give the servers appendonly yes with appendfsync always or everysec, and allow \
                  CONFIG GET; or lower locks.ttl_max, and run majorityd cluster lower-ttl-max";
    let stop = stop(list.map(|list| list.ttl_max_ms), own.max);
    (policies.len() - syncing > size.nodes() - size.quorum())
        .then(|| (format!("{stop}, because they {cause}"), advice))
}

/// Says in a sentence why the running wait has its length.
pub fn reason(list: &MemberList) -> String {
    let size = list.size();
    let wait = duration_as_text(list.wait());
    let syncing = size.indexes().filter(|node| list.noted_policy(*node) > SyncPolicy::Never).count();
    let cause = match list.loss {
        _ if list.wait_ms.is_some() => return format!("The wait is {wait}, the longest lease in use."),
        RecoveryLoss::Everything => "all servers were empty",
        _ if syncing < size.quorum() => "the servers don't sync an append-only file, or hide CONFIG",
        RecoveryLoss::Anything | RecoveryLoss::NotAsked => "too few servers have come back with their data",
        RecoveryLoss::None | RecoveryLoss::LatestWrites => {
            "the servers' data may be old (from a snapshot, a replica or a short file), or they hide CONFIG"
        }
    };
    format!("The wait is {wait}, the highest locks.ttl_max, because {cause}.")
}

#[cfg(test)]
mod tests {
    use super::super::list::testing::list;
    use super::SyncPolicy::{Always, EverySecond, Never};
    use super::*;

    #[test]
    fn forecast_follows_the_majority() {
        let own = OwnTtls { default: Duration::from_secs(30), max: Duration::from_secs(300) };
        let text =
            |policies: &[_]| forecast(list().size(), policies, Some(&list()), own).unwrap_or_default().0;
        assert!(text(&[Some(Always), Some(EverySecond), Some(Never)]).contains("for 30s"));
        assert!(text(&[Some(Always), Some(Never), Some(Never)]).contains("for 5m, because they don't sync"));
        assert!(text(&[None, None]).contains("for 5m, because they hide CONFIG"));
        assert_eq!(text(&[Some(Always), Some(Never)]), "");
    }

    #[test]
    fn long_wait_has_a_cause() {
        let weak_disks = list().size().indexes().map(|node| (node, Never)).collect();
        let list = MemberList { loss: RecoveryLoss::LatestWrites, weak_disks, ..list() };
        assert!(reason(&list).contains("locks.ttl_max, because the servers don't sync"));
        assert!(!reason(&MemberList { wait_ms: Some(500), ..list }).contains("ttl_max"));
    }
}
