//! What holds for the member list after any change (`docs/internals/protocol.md#invariants`). Foundings, recoveries and
//! adoptions replace the list instead. Pure.

use super::list::{Member, MemberList, MemberState};

/// Returns what the step would do wrong.
///
/// # Errors
/// The first rule that it breaks.
pub fn check(old: &MemberList, new: &MemberList) -> Result<(), &'static str> {
    let entry = |list: &MemberList, index| list.entries.get(index).copied().unwrap_or(Member::NONE);
    let pairs =
        (0..old.entries.len().max(new.entries.len())).map(|index| (entry(old, index), entry(new, index)));
    let changed: Vec<_> = pairs.filter(|(before, after)| before != after).collect();
    let skips_join = |(before, after): &(Member, Member)| {
        after.state == MemberState::Member && after.incarnation != before.incarnation
    };
    let is_resized_by_more = old.size().nodes().abs_diff(new.size().nodes()) > 1;
    let breaks = |rule: fn(&MemberList) -> bool| rule(old) && !rule(new);
    let keeps_stamp = new.recovery == old.recovery || new.recovery.is_none() && old.founding_wait().is_some();
    let rules = [
        (new.id != old.id, "change the cluster's id"),
        (new.level.number < old.level.number, "lower the level"),
        (changed.len() > 1 || is_resized_by_more, "change more than one node"),
        (changed.iter().any(skips_join), "let an incarnation vote that has not joined"),
        (
            breaks(|list| list.leases.granted_ms <= list.leases.running_ms)
                || breaks(|list| list.leases.running_ms <= list.ttl_max_ms),
            "allow leases that are longer than the wait of a recovery",
        ),
        (
            new.leases.running_ms < old.leases.granted_ms.min(old.leases.running_ms),
            "forget leases that could be granted until now",
        ),
        (!keeps_stamp || new.loss != old.loss, "replace the record of a recovery"),
    ];
    rules.into_iter().find(|(is_broken, _)| *is_broken).map_or(Ok(()), |(_, violation)| Err(violation))
}

#[cfg(test)]
mod tests {
    use super::super::list::testing::{ballot, cluster, list};
    use super::super::list::{ClusterLevel, RecoveryLoss};
    use super::*;
    use crate::node::operation::Stamp;
    use crate::types::ids::Incarnation;

    #[test]
    fn steps_of_the_list_are_checked() {
        let recovery = Some(Stamp { ballot: ballot(5), ordinal: 0 });
        let old =
            MemberList { level: ClusterLevel::latest(), recovery, loss: RecoveryLoss::Anything, ..list() };
        let is_allowed = |step: fn(&mut MemberList)| {
            let mut new = old.clone();
            step(&mut new);
            check(&old, &new).is_ok()
        };
        assert!(is_allowed(
            |it| it.entries[0] = Member { state: MemberState::Joining, incarnation: Incarnation(9) }
        ));
        assert!(is_allowed(|it| it.leases.granted_ms = 500));
        assert!(is_allowed(|it| it.wait_ms = Some(0)));
        assert!(!is_allowed(|it| it.id = cluster(2)));
        assert!(!is_allowed(|it| it.level = ClusterLevel::default()));
        assert!(!is_allowed(|it| it.entries[..2].fill(Member::NONE)));
        assert!(!is_allowed(|it| it.entries[0].incarnation = Incarnation(9)));
        assert!(!is_allowed(|it| it.leases.granted_ms = 2_000));
        assert!(!is_allowed(|it| it.ttl_max_ms = 500));
        assert!(!is_allowed(|it| (it.leases.granted_ms, it.leases.running_ms) = (500, 500)));
        assert!(!is_allowed(|it| it.recovery = None));
        assert!(!is_allowed(|it| it.loss = RecoveryLoss::None));
    }
}
