//! No lock has more valid leases than its limit allows, or one that is not shared beside others
//! that are. No queue item has two. A lease lasts as long as any answer has said, unless it is released.

use std::collections::{BTreeMap, BTreeSet};

use majorityd_engine::runtime::Moment;
use majorityd_engine::types::token::Token;

use super::{ClientEvent, ClientLease, Invariant, Leasable};

/// Checks the rule.
#[derive(Default)]
pub struct Exclusion {
    held: BTreeMap<Leasable, Vec<ClientLease>>,
    /// Leases that an operator ended by force. Their holders may still rely on them, which the
    /// documentation of `ForceRelease` says.
    forced: BTreeSet<(Leasable, Token)>,
}

impl Invariant for Exclusion {
    fn outlasts_losses(&self, event: &ClientEvent) -> bool {
        !matches!(event, ClientEvent::CannotExtend { .. })
    }

    fn observe(&mut self, now: Moment, event: &ClientEvent) -> Result<(), String> {
        match event {
            ClientEvent::Holds(grant) => self.holds(now, grant),
            ClientEvent::StopsRelying { client, name, token, reserved_until } => {
                let mut held = self.held.get_mut(name).into_iter().flatten();
                if let Some(held) = held.find(|held| held.client == *client && held.token == *token) {
                    held.until = *reserved_until;
                }
                Ok(())
            }
            ClientEvent::CannotExtend { name, token } => {
                let mut held = self.held.get(name).into_iter().flatten();
                match held.find(|held| held.token == *token && held.until > now) {
                    Some(held) if !self.forced.contains(&(name.clone(), *token)) => {
                        Err(format!("a valid lease of {name} was lost: {held:?}"))
                    }
                    _ => Ok(()),
                }
            }
            ClientEvent::ForceReleases { name, token } => {
                self.forced.insert((name.clone(), *token));
                Ok(())
            }
            ClientEvent::StartsWaiting { .. }
            | ClientEvent::StopsWaiting { .. }
            | ClientEvent::LeaseEnded { .. }
            | ClientEvent::FaultsOver { .. }
            | ClientEvent::SeesVersion { .. } => Ok(()),
        }
    }
}

impl Exclusion {
    fn holds(&mut self, now: Moment, grant: &ClientLease) -> Result<(), String> {
        // The lease had expired before the client got the answer, so the client does not rely on
        // it.
        if grant.until <= now {
            return Ok(());
        }
        let held = self.held.entry(grant.name.clone()).or_default();
        held.retain(|held| held.until > now);
        let is_forced = |token| self.forced.contains(&(grant.name.clone(), token));
        // A client may have several leases, also of one lock. An extension keeps the token.
        let is_other = |held: &&ClientLease| held.token != grant.token;
        let others: Vec<_> = held.iter().filter(is_other).filter(|held| !is_forced(held.token)).collect();
        let is_full = !grant.is_shared && others.len() >= grant.limit as usize;
        let fits = |other: &ClientLease| (other.limit, other.is_shared) == (grant.limit, grant.is_shared);
        let other = others.iter().find(|other| is_full || !fits(other));
        if let Some(other) = other.filter(|_| !is_forced(grant.token)) {
            return Err(format!("too many holders of {}: {grant:?} beside {other:?}", grant.name));
        }
        let before = held.extract_if(.., |held| held.client == grant.client && held.token == grant.token);
        let until = before.map(|before| before.until).fold(grant.until, Moment::max);
        held.push(ClientLease { until, ..grant.clone() });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{at, grant, grant_of, grant_with, item, lets_go, name};
    use super::*;

    #[test]
    fn overlapping_leases_are_found() {
        let mut property = Exclusion::default();
        property.observe(at(0), &grant(1, 5, 10)).unwrap();
        property.observe(at(3), &grant(1, 5, 13)).unwrap();
        assert!(property.observe(at(12), &grant(2, 6, 20)).is_err(), "overlap");
        property.observe(at(12), &lets_go(1, 5)).unwrap();
        property.observe(at(12), &grant(2, 6, 20)).unwrap();
        property.observe(at(13), &grant(3, 7, 13)).expect("the answer came after the lease had expired");
        property.observe(at(20), &grant(3, 8, 30)).expect("the lease before has expired");
    }

    #[test]
    fn promised_time_counts() {
        let mut property = Exclusion::default();
        property.observe(at(0), &grant(1, 5, 60)).unwrap();
        property.observe(at(1), &grant(1, 5, 4)).unwrap();
        assert!(property.observe(at(10), &grant(2, 6, 20)).is_err(), "overlap");
        let lost = ClientEvent::CannotExtend { name: (&name()).into(), token: Token::new(5).unwrap() };
        assert!(property.observe(at(10), &lost).is_err(), "still valid");
        property.observe(at(60), &lost).unwrap();
    }

    #[test]
    fn limit_and_shared_mode_are_checked() {
        let observe = |grants: &[(u32, u32, bool)]| {
            let mut property = Exclusion::default();
            let grants = grants.iter().zip(1..);
            let mut all = grants
                .map(|(&(client, limit, is_shared), token)| grant_with(client, token, limit, is_shared));
            all.try_for_each(|grant| property.observe(at(0), &grant)).is_ok()
        };
        assert!(observe(&[(1, 2, false), (2, 2, false)]));
        assert!(!observe(&[(1, 2, false), (2, 2, false), (3, 2, false)]), "three of two");
        assert!(!observe(&[(1, 2, false), (2, 3, false)]), "another limit");
        assert!(observe(&[(1, 1, true), (2, 1, true), (3, 1, true)]));
        assert!(!observe(&[(1, 1, true), (2, 1, false)]), "a writer beside a reader");
        assert!(!observe(&[(1, 1, false), (2, 1, true)]), "a reader beside a writer");
    }

    #[test]
    fn reserved_slot_counts() {
        let mut property = Exclusion::default();
        property.observe(at(0), &grant(1, 5, 10)).unwrap();
        let ClientEvent::StopsRelying { client, name, token, .. } = lets_go(1, 5) else { unreachable!() };
        let released = ClientEvent::StopsRelying { client, name, token, reserved_until: at(5) };
        property.observe(at(1), &released).unwrap();
        assert!(property.observe(at(4), &grant(2, 6, 20)).is_err(), "too early");
        property.observe(at(5), &grant(2, 6, 20)).unwrap();
    }

    #[test]
    fn force_release_allows_an_overlap() {
        let mut property = Exclusion::default();
        property.observe(at(0), &grant(1, 5, 10)).unwrap();
        property
            .observe(
                at(1),
                &ClientEvent::ForceReleases { name: (&name()).into(), token: Token::new(5).unwrap() },
            )
            .unwrap();
        property.observe(at(2), &grant(2, 6, 20)).unwrap();
        assert!(
            property.observe(at(3), &grant(3, 7, 20)).is_err(),
            "the force release ended only the first lease"
        );
    }

    #[test]
    fn second_lease_of_an_item_is_found() {
        let mut property = Exclusion::default();
        property.observe(at(0), &grant_of(item(), 1, 5, 10)).unwrap();
        property.observe(at(3), &grant_of(item(), 1, 5, 13)).expect("an extension");
        assert!(property.observe(at(12), &grant_of(item(), 1, 6, 20)).is_err(), "overlap");
        property.observe(at(13), &grant_of(item(), 1, 6, 20)).expect("the lease before has expired");
    }
}
