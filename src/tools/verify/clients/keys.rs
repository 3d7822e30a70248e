//! Clients that read and write one key, and one that counts.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use futures::future;
use majorityd_client::proto::v1;
use majorityd_client::reason::Reason;
use tonic_types::StatusExt as _;

use crate::verify::call::{Outcome, SeenCall};
use crate::verify::caller::{Caller, is_refused, new_id};
use crate::verify::checks::key::KeyCheck;
use crate::verify::judge::Guarantee;
use crate::verify::space::Space;

/// A key knows a request for ten minutes. After half of that, a repeat proves nothing.
const REPEATS_FOR: Duration = Duration::from_secs(300);

struct Client<'a> {
    caller: Caller<'a>,
    key: &'a str,
    space: &'a Space,
    check: &'a RefCell<KeyCheck>,
    /// The version that this client has seen last. Others may have replaced it.
    version: Option<u64>,
}

pub async fn share(key: String, space: &Space, callers: Vec<Caller<'_>>) {
    let check = RefCell::new(KeyCheck::new(format!("key {key:?}")));
    future::join_all(callers.into_iter().map(async |caller| {
        let mut client = Client { caller, key: &key, space, check: &check, version: None };
        while !client.caller.run.is_ending() {
            client.caller.pace().await;
            // A write without a condition hides whether the one before it was lost, so it is rare.
            let is_written = match (client.caller.random.u8(..32), client.version) {
                (0..2, Some(version)) => client.write(Some(version), true).await,
                (2..20, Some(version)) => client.write(Some(version), false).await,
                (..8, None) | (20, _) => client.write(None, false).await,
                _ => {
                    client.read().await;
                    false
                }
            };
            if is_written {
                client.caller.run.take_turn();
                client.read().await;
            }
        }
    }))
    .await;
}

impl Client<'_> {
    async fn read(&mut self) {
        let judge = &self.caller.run.judge;
        let floor = self.check.borrow().floor();
        match self.caller.call(v1::GetRequest { key: self.key.to_owned() }).await {
            (Outcome::Done(Some(found)), call) => {
                self.check.borrow_mut().read(judge, &floor, &found.value, found.version, &call);
                self.version = Some(found.version);
            }
            (Outcome::Done(None), call) => {
                self.check.borrow_mut().found_nothing(judge, &floor, &call);
                self.version = None;
            }
            (Outcome::Refused(_) | Outcome::Unknown, _) => {}
        }
    }

    /// Returns whether it has succeeded.
    async fn write(&mut self, replaces: Option<u64>, is_delete: bool) -> bool {
        let judge = &self.caller.run.judge;
        let floor = self.check.borrow().floor();
        let number = self.check.borrow_mut().begin_write(replaces, is_delete);
        // With an id, the daemon repeats a write by itself. Both ways are checked.
        let key = self.key.to_owned();
        let request_id = self.caller.random.bool().then(new_id);
        let (outcome, call) = if is_delete {
            let request = v1::DeleteRequest { key, version: replaces, request_id, ..Default::default() };
            let (outcome, call) = self.caller.call(request).await;
            (outcome.map(|is_deleted| replaces.filter(|_| is_deleted)), call)
        } else {
            let precondition = replaces.map(v1::set_request::Precondition::Version);
            let request =
                v1::SetRequest { precondition, request_id, ..self.space.set(key, number.to_string()) };
            let (outcome, call) = self.caller.call(request).await;
            (outcome.map(Some), call)
        };
        let mut check = self.check.borrow_mut();
        let found = match &outcome {
            Outcome::Unknown => return false,
            Outcome::Done(Some(version)) => {
                self.version = (!is_delete).then_some(*version);
                check.written(judge, number, *version, &call);
                return true;
            }
            Outcome::Done(None) => None,
            Outcome::Refused(status) if is_refused(&outcome, Reason::PreconditionFailed) => status
                .get_details_error_info()
                .and_then(|info| info.metadata.get("current_version")?.parse().ok()),
            Outcome::Refused(_) => {
                check.refused(judge, number, &call);
                return false;
            }
        };
        check.refused(judge, number, &call);
        match found {
            Some(version) => check.found_version(judge, &floor, replaces.unwrap_or_default(), version, &call),
            None => check.found_nothing(judge, &floor, &call),
        }
        self.version = found;
        false
    }
}

/// Repeats each increment until it is answered, and sometimes once more. It must count once.
pub async fn count(key: String, space: &Space, mut callers: Vec<Caller<'_>>) {
    let [caller] = &mut callers[..] else { unreachable!("one client counts") };
    let run = caller.run;
    let new_request = || v1::IncrementRequest {
        key: key.clone(),
        ttl: space.key_ttl,
        request_id: Some(new_id()),
        ..Default::default()
    };
    let mut request = new_request();
    let mut since = run.now();
    // The number that the next answer must have, and the call that says so.
    let mut expected: Option<(i64, Rc<SeenCall>)> = None;
    while !run.is_ending() {
        let (Outcome::Done(number), call) = caller.paced(request.clone()).await else { continue };
        match expected.filter(|_| call.answered < since + REPEATS_FOR) {
            Some((expected, before)) if expected != number => {
                let text = format!("key {key:?} has counted to {number} instead of {expected}");
                run.judge.fail(Guarantee::Keys, text, [&before, &call]);
            }
            Some(_) | None => run.judge.pass(Guarantee::Keys),
        }
        let is_repeated = caller.random.u8(..4) == 0;
        if !is_repeated {
            (request, since) = (new_request(), run.now());
        }
        expected = Some((number.saturating_add((!is_repeated).into()), call));
    }
}
