//! [`LeasesCheck`]: checks the holders and the fencing tokens of one lock or item.

use std::rc::Rc;

use crate::verify::call::{SeenCall, Time};
use crate::verify::judge::{Guarantee, Judge};

pub struct LeasesCheck {
    /// For people, such as `lock "a"`.
    name: String,
    limit: usize,
    /// The leases that their clients rely on.
    holders: Vec<Holder>,
    /// The grant with the highest token.
    highest: Option<(u64, Rc<SeenCall>)>,
}

struct Holder {
    token: u64,
    until: Time,
    /// The call that has granted or extended it last.
    call: Rc<SeenCall>,
}

/// The highest token that a client had got when another one asked.
pub struct TokenFloor(Option<(u64, Rc<SeenCall>)>);

impl LeasesCheck {
    pub fn new(name: String, limit: usize) -> Self {
        Self { name, limit, holders: Vec::new(), highest: None }
    }

    /// Call this before a request is sent.
    pub fn floor(&self) -> TokenFloor {
        TokenFloor(self.highest.clone())
    }

    /// The floor of a request that was sent at this time, as far as it is still known.
    pub fn floor_at(&self, sent: Time) -> TokenFloor {
        TokenFloor(self.highest.clone().filter(|(_, call)| call.answered < sent))
    }

    /// A new holder has got a lease that is valid until then.
    pub fn granted(
        &mut self,
        judge: &Judge,
        floor: &TokenFloor,
        token: u64,
        until: Time,
        call: &Rc<SeenCall>,
    ) {
        let same = self.highest.iter().filter(|(highest, _)| *highest == token);
        match floor.0.iter().filter(|(floor, _)| *floor >= token).chain(same).next() {
            Some((before, earlier)) => {
                let text = format!("{} got the token {token} after {before}", self.name);
                judge.fail(Guarantee::Tokens, text, [earlier, call]);
            }
            None if self.highest.is_some() => judge.pass(Guarantee::Tokens),
            None => {}
        }
        if self.highest.as_ref().is_none_or(|(highest, _)| *highest < token) {
            self.highest = Some((token, call.clone()));
        }
        self.relies(judge, token, until, call);
    }

    /// The client of a lease relies on it from the answer to this call until then.
    fn relies(&mut self, judge: &Judge, token: u64, until: Time, call: &Rc<SeenCall>) {
        self.holders.retain(|holder| holder.until > call.answered);
        if until <= call.answered {
            return;
        }
        self.holders.push(Holder { token, until, call: call.clone() });
        if self.holders.len() <= self.limit {
            return judge.pass(Guarantee::Holders);
        }
        let text = format!(
            "{} had {} valid leases at once, and allows {}",
            self.name,
            self.holders.len(),
            self.limit
        );
        judge.fail(Guarantee::Holders, text, self.holders.iter().map(|holder| &holder.call));
    }

    pub fn extended(&mut self, judge: &Judge, token: u64, until: Time, call: &Rc<SeenCall>) {
        self.given_up(token);
        self.relies(judge, token, until, call);
    }

    /// Call this before the client releases, acks or nacks.
    pub fn given_up(&mut self, token: u64) {
        if let Some(at) = self.holders.iter().position(|holder| holder.token == token) {
            self.holders.remove(at);
        }
    }

    /// The grant with the highest token.
    pub fn latest(&self) -> Option<&(u64, Rc<SeenCall>)> {
        self.highest.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Grants as (sent, answered, token, valid until), in the order of their answers.
    fn violated(limit: usize, grants: &[(u64, u64, u64, u64)]) -> Vec<Guarantee> {
        let judge = Judge::new(|_, _| {});
        let mut leases = LeasesCheck::new("lock".into(), limit);
        for &(sent, answered, token, until) in grants {
            let [sent, answered, until] = [sent, answered, until].map(Time::from_secs);
            let call = Rc::new(SeenCall { sent, answered, ..Default::default() });
            leases.granted(&judge, &leases.floor_at(sent), token, until, &call);
        }
        judge.violated().into_iter().map(|(guarantee, _)| guarantee).collect()
    }

    #[test]
    fn only_valid_leases_count_as_holders() {
        assert_eq!(violated(1, &[(0, 1, 1, 5), (2, 4, 2, 9)]), [Guarantee::Holders]);
        assert_eq!(violated(1, &[(0, 1, 1, 5), (2, 5, 2, 9)]), []);
        assert_eq!(violated(2, &[(0, 1, 1, 5), (2, 3, 2, 9)]), []);
        assert_eq!(violated(2, &[(0, 1, 1, 5), (2, 3, 2, 9), (3, 4, 3, 9)]), [Guarantee::Holders]);
    }

    #[test]
    fn only_a_late_answer_may_have_a_lower_token() {
        assert_eq!(violated(1, &[(6, 7, 2, 11), (0, 8, 1, 5)]), []);
        assert_eq!(violated(1, &[(0, 1, 2, 5), (6, 7, 1, 11)]), [Guarantee::Tokens]);
        assert_eq!(violated(2, &[(0, 1, 2, 5), (0, 2, 2, 5)]), [Guarantee::Tokens]);
    }
}
