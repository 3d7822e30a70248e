//! Fencing tokens strictly increase for each lock and each item, in the order in which leases are
//! granted.

use std::collections::{BTreeMap, BTreeSet};

use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::LeaseId;
use majorityd_engine::types::token::Token;

use super::{ClientEvent, ClientLease, Invariant, Leasable};

/// Checks the rule.
#[derive(Default)]
pub struct TokensGrow {
    seen: BTreeMap<Leasable, BTreeMap<Token, Seen>>,
    forced: BTreeSet<(Leasable, Token)>,
}

/// The first answer with a token.
struct Seen {
    at: Moment,
    client: u32,
    lease: LeaseId,
}

impl Invariant for TokensGrow {
    fn outlasts_losses(&self, event: &ClientEvent) -> bool {
        !matches!(event, ClientEvent::Holds(_))
    }

    fn forget(&mut self) {
        self.seen.clear();
    }

    fn observe(&mut self, now: Moment, event: &ClientEvent) -> Result<(), String> {
        match event {
            // An answer that arrives after its lease has expired may arrive after later grants.
            ClientEvent::Holds(grant) if grant.until > now => self.holds(now, grant),
            ClientEvent::ForceReleases { name, token } => {
                self.forced.insert((name.clone(), *token));
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl TokensGrow {
    fn holds(&mut self, now: Moment, grant: &ClientLease) -> Result<(), String> {
        let seen = self.seen.entry(grant.name.clone()).or_default();
        let mut not_lower = seen.range(grant.token..);
        let conflict = not_lower.find(|(token, seen)| {
            if **token == grant.token { !is_again(seen, grant) } else { seen.at < grant.above_all_since }
        });
        if let Some((token, before)) = conflict
            && !self.forced.contains(&(grant.name.clone(), grant.token))
        {
            return Err(format!(
                "the fencing token of {} did not grow: client {} has {} after client {} had {token}",
                grant.name, grant.client, grant.token, before.client
            ));
        }
        seen.entry(grant.token).or_insert(Seen { at: now, client: grant.client, lease: grant.lease });
        Ok(())
    }
}

/// Whether this is the same lease as before. If the owner of a lock asks again, its lease continues
/// under another lease id.
fn is_again(before: &Seen, grant: &ClientLease) -> bool {
    let same_lease = match grant.name {
        Leasable::Lock(_) => true,
        Leasable::Item(..) => before.lease == grant.lease,
    };
    before.client == grant.client && same_lease
}

#[cfg(test)]
mod tests {
    use super::super::tests::{at, grant, grant_of, grant_with, item};
    use super::*;

    #[test]
    fn repeated_or_lower_token_is_found() {
        let mut property = TokensGrow::default();
        property.observe(at(0), &grant(1, 5, 10)).unwrap();
        property.observe(at(5), &grant(1, 5, 15)).expect("an extension keeps its token");
        property.observe(at(20), &grant(2, 6, 30)).unwrap();
        assert!(property.observe(at(40), &grant(3, 6, 50)).is_err(), "the same token");
        assert!(property.observe(at(40), &grant(1, 5, 50)).is_err(), "an older one");
        property.observe(at(40), &grant(1, 5, 40)).expect("the answer came after the lease had expired");
    }

    #[test]
    fn answers_to_several_holders_can_arrive_in_any_order() {
        let since = |grant: ClientEvent, since| {
            let ClientEvent::Holds(lease) = grant else { unreachable!() };
            ClientEvent::Holds(ClientLease { above_all_since: at(since), ..lease })
        };
        let mut property = TokensGrow::default();
        property.observe(at(5), &grant_with(1, 7, 3, false)).unwrap();
        property.observe(at(6), &since(grant_with(2, 6, 3, false), 4)).expect("both were asked for at once");
        assert!(property.observe(at(6), &since(grant_with(3, 5, 3, false), 6)).is_err(), "asked for later");
        assert!(property.observe(at(6), &since(grant_with(3, 7, 3, false), 0)).is_err(), "the same token");
    }

    #[test]
    fn new_lease_of_an_item_needs_a_new_token() {
        let mut property = TokensGrow::default();
        property.observe(at(0), &grant_of(item(), 1, 5, 10)).unwrap();
        property.observe(at(5), &grant_of(item(), 1, 5, 15)).expect("an extension keeps its token");
        let ClientEvent::Holds(grant) = grant_of(item(), 1, 5, 30) else { unreachable!() };
        let anew = ClientEvent::Holds(ClientLease { lease: LeaseId::from_bytes([9; 16]), ..grant });
        assert!(property.observe(at(20), &anew).is_err(), "another lease of the same client");
        property.observe(at(20), &grant_of(item(), 1, 6, 30)).unwrap();
    }
}
