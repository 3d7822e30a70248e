//! A lease that was released or lost never becomes valid again, and no lease changes its token.

use std::collections::{BTreeMap, BTreeSet};

use majorityd_engine::runtime::Moment;
use majorityd_engine::types::token::Token;

use super::{ClientEvent, Invariant, Leasable};

/// Checks the rule.
#[derive(Default)]
pub struct EndedLeasesStayEnded {
    over: BTreeSet<(Leasable, String)>,
    tokens: BTreeMap<(Leasable, String), Token>,
}

impl Invariant for EndedLeasesStayEnded {
    fn outlasts_losses(&self, _: &ClientEvent) -> bool {
        false
    }

    fn forget(&mut self) {
        *self = Self::default();
    }

    fn observe(&mut self, _now: Moment, event: &ClientEvent) -> Result<(), String> {
        match event {
            ClientEvent::LeaseEnded { name, lease } => {
                self.over.insert((name.clone(), lease.expose()));
                Ok(())
            }
            ClientEvent::Holds(grant) if self.over.contains(&(grant.name.clone(), grant.lease.expose())) => {
                Err(format!(
                    "a lease on {} is valid again: client {} was told that it had ended, and now that it is held with token {}",
                    grant.name, grant.client, grant.token
                ))
            }
            ClientEvent::Holds(grant) => {
                match self.tokens.insert((grant.name.clone(), grant.lease.expose()), grant.token) {
                    Some(before) if before != grant.token => Err(format!(
                        "a lease on {} had token {before}, and now has {}",
                        grant.name, grant.token
                    )),
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{at, grant, name};
    use super::*;

    #[test]
    fn extension_after_release_is_found() {
        let mut property = EndedLeasesStayEnded::default();
        property.observe(at(0), &grant(1, 5, 10)).unwrap();
        let lease = majorityd_engine::types::ids::LeaseId::from_bytes([5; 16]);
        property.observe(at(1), &ClientEvent::LeaseEnded { name: (&name()).into(), lease }).unwrap();
        property.observe(at(2), &grant(2, 6, 10)).unwrap();
        assert!(property.observe(at(3), &grant(1, 5, 13)).is_err());
    }
}
