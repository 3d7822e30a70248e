//! [`UnsyncedClient`]: the only client that gets answers while the servers don't sync, right before a power cut.
//!
//! The servers then lose its writes. Two promises remain: its lease has no second holder, and the status admits a
//! possible loss.

use std::rc::Rc;
use std::time::Duration;

use majorityd_client::proto::v1;
use majorityd_client::{Daemons, from_proto, request, to_proto};

use crate::verify::call::{Outcome, SeenCall, Time, length};
use crate::verify::caller::{Caller, Question, TIMEOUT, inner, new_id};
use crate::verify::judge::Guarantee;
use crate::verify::run::Run;

/// How often a call is tried after the recovery.
const ATTEMPTS: u32 = 100;
const PAUSE: Duration = Duration::from_millis(100);
/// All events that a daemon keeps.
const EVENTS_MAX: u32 = 256;

pub struct UnsyncedClient<'a> {
    caller: Caller<'a>,
    /// Of its lock and its key.
    name: String,
    /// The end of its lease, and the grant.
    lease: Option<(Time, Rc<SeenCall>)>,
    /// The acknowledged write of its key.
    write: Option<Rc<SeenCall>>,
}

impl<'a> UnsyncedClient<'a> {
    pub fn new(run: &'a Run, daemons: Daemons) -> Self {
        let mut caller = Caller::new(run, daemons);
        (caller.has_gaps, caller.gets_unsynced_answers) = (false, true);
        Self { caller, name: run.name(&format!("unsynced/{}", new_id())), lease: None, write: None }
    }

    /// Writes a key, and asks for a lease. Returns what was acknowledged, for people. A daemon may refuse both.
    ///
    /// The lease must be longer than all others of the run. A recovery that trusts the files then waits too briefly.
    pub async fn write(&mut self, ttl: Duration) -> String {
        let content = Some(v1::set_request::Content::Text(String::new()));
        let set = v1::SetRequest { key: self.name.clone(), content, ..Default::default() };
        if let (Outcome::Done(_), call) = self.caller.call(set).await {
            self.write = Some(call);
        }
        let acquire = v1::AcquireRequest { ttl: Some(to_proto(ttl)), ..self.acquire("verify holder") };
        if let (Outcome::Done(Some(lease)), call) = self.caller.call(acquire).await {
            self.lease = Some((call.sent + from_proto(lease.remaining), call));
        }
        let key = if self.write.is_some() { "a key" } else { "no key" };
        match self.lease {
            Some(_) => format!("{key} and a lease of {}", length(ttl)),
            None => format!("{key} and no lease"),
        }
    }

    /// Call this as soon as the cluster grants leases again.
    ///
    /// # Errors
    /// A message for the user.
    pub async fn check(mut self) -> Result<(), String> {
        self.check_lease().await?;
        self.check_key().await
    }

    async fn check_lease(&mut self) -> Result<(), String> {
        let Some((until, grant)) = self.lease.take() else { return Ok(()) };
        let (second, call) = self.ask(self.acquire("verify successor")).await?;
        let judge = &self.caller.run.judge;
        if second.is_some() && call.answered < until {
            let early = length(until - call.answered);
            let text = format!("lock {:?} got a second holder {early} before its lease ended", self.name);
            judge.fail(Guarantee::Holders, text, [&grant, &call]);
        } else {
            judge.pass(Guarantee::Holders);
        }
        Ok(())
    }

    async fn check_key(&mut self) -> Result<(), String> {
        let Some(write) = self.write.take() else { return Ok(()) };
        let (found, read) = self.ask(v1::GetRequest { key: self.name.clone() }).await?;
        let judge = &self.caller.run.judge;
        if found.is_some() || self.is_loss_reported().await? {
            judge.pass(Guarantee::Keys);
        } else {
            let text = format!("key {:?} was lost, and the status reports no possible loss", self.name);
            judge.fail(Guarantee::Keys, text, [&write, &read]);
        }
        Ok(())
    }

    /// The daemons have started after the power cut, so they have no earlier events.
    async fn is_loss_reported(&self) -> Result<bool, String> {
        for _ in 0..ATTEMPTS {
            let message = request(v1::GetStatusRequest { events_max: Some(EVENTS_MAX) }, TIMEOUT);
            if let Ok(answer) = inner(self.caller.daemons.cluster().get_status(message)).await {
                let events = answer.status.unwrap_or_default().events;
                return Ok(events.iter().any(|event| event.kind() == v1::ClusterEventKind::PossibleLoss));
            }
            self.caller.run.sleep(PAUSE).await;
        }
        Err("can't read the status after the power cut".to_owned())
    }

    fn acquire(&self, owner: &str) -> v1::AcquireRequest {
        v1::AcquireRequest { name: self.name.clone(), owner: Some(owner.to_owned()), ..Default::default() }
    }

    /// Repeats the call until it is answered.
    async fn ask<Q: Question + Clone>(&mut self, question: Q) -> Result<(Q::Answer, Rc<SeenCall>), String> {
        for _ in 0..ATTEMPTS {
            if let (Outcome::Done(answer), call) = self.caller.call(question.clone()).await {
                return Ok((answer, call));
            }
            self.caller.run.sleep(PAUSE).await;
        }
        Err(format!("{} gets no answer after the power cut", question.text()))
    }
}
