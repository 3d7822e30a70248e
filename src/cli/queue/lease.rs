//! `majorityd queue reserve`, `ack`, `nack` and `extend`: leasing items by hand.

use std::time::Duration;

use clap::Args;
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_TRY_LATER};
use majorityd_command::failure::Failed;
use majorityd_command::output::{Output, json_of, print_json, print_line, print_message, printable};
use tonic::Status;

use super::core::{End, change_items, why_no_item};
use super::show::{effect_notes, outcome_text, removal_text, reserved_text};
use crate::cli::input::parse_pair;
use crate::client::{
    Attempts, CALL_TIMEOUT, Client, Daemons, Doubt, QueueStub, Then, from_proto, item_error, request,
    to_proto,
};
use crate::proto::v1;
use crate::proto::v1::queue_service_extend_response::result::Outcome as Extended;
use crate::proto::v1::settle_result::Result as Settled;

#[derive(Debug, Args)]
pub(super) struct Reserve {
    /// The queue
    queue: String,
    /// Maximum number of items
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    max: i32,
    /// Length of the leases, or visibility timeout [default: the queue's `lease ttl`]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    ttl: Option<Duration>,
    /// How long to wait for the first item
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = humantime::parse_duration)]
    wait: Duration,
}

/// The arguments that identify a lease.
#[derive(Debug, Args)]
pub(super) struct ItemLease {
    /// The queue
    queue: String,
    /// Id of the item
    id: String,
    /// Lease id (a secret) that `reserve` printed
    lease_id: String,
}

#[derive(Debug, Args)]
pub(super) struct Ack {
    /// The lease to end.
    #[command(flatten)]
    lease: ItemLease,
    /// Keep this result for the queue's `done retention`
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    result: Option<String>,
    /// Then put an item (repeatable)
    #[arg(long, value_name = "QUEUE=PAYLOAD", value_parser = parse_pair)]
    put: Vec<(String, String)>,
    /// Then set a key (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    set: Vec<(String, String)>,
    /// Then add a number to a key, by default 1 (repeatable)
    #[arg(long, value_name = "KEY[=NUMBER]", value_parser = parse_increment)]
    increment: Vec<(String, i64)>,
    /// Then remove a key (repeatable)
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
}

fn parse_increment(text: &str) -> Result<(String, i64), &'static str> {
    let (key, delta) = text.rsplit_once('=').unwrap_or((text, "1"));
    Ok((key.to_owned(), delta.parse().map_err(|_| "expected KEY or KEY=NUMBER")?))
}

#[derive(Debug, Args)]
pub(super) struct Nack {
    /// The lease to end.
    #[command(flatten)]
    lease: ItemLease,
    /// Time until the item can be delivered again [default: the queue's back-off]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    delay: Option<Duration>,
    /// Reason to show to operators
    #[arg(long, default_value = "")]
    reason: String,
    /// Do not count this delivery as an attempt: the item is not at fault
    #[arg(long)]
    without_attempt: bool,
    /// Make the item dead at once: it can never succeed
    #[arg(long)]
    dead: bool,
    /// Where and how the work failed; the item keeps the last 2,048 bytes
    #[arg(long, default_value = "", value_name = "TEXT", allow_hyphen_values = true)]
    details: String,
}

#[derive(Debug, Args)]
pub(super) struct Extend {
    /// The lease to extend.
    #[command(flatten)]
    lease: ItemLease,
    /// New length of the lease, counted from now [default: the same length as before]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    ttl: Option<Duration>,
}

impl Reserve {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let message = v1::ReserveRequest {
            queue: self.queue.clone(),
            max_items: Some(self.max),
            lease_ttl: self.ttl.map(to_proto),
            wait_timeout: None,
            consumer: crate::client::consumer_name(),
        };
        let call = |daemons: &Daemons, wait: Duration| {
            let message = v1::ReserveRequest { wait_timeout: Some(to_proto(wait)), ..message.clone() };
            let mut client = daemons.queues();
            // The daemon ends the wait. The additional time is for a daemon that does not answer.
            async move { client.reserve(request(message, wait.saturating_add(CALL_TIMEOUT))).await }
        };
        let answer = Attempts::of_call(self.wait).call(daemons, call).await?;
        let items = &answer.items;
        match output {
            Output::Json => print_message(&answer),
            Output::Text if items.is_empty() => {}
            Output::Text => print_line(&items.iter().map(reserved_text).collect::<Vec<_>>().join("\n\n")),
        }
        if items.is_empty() {
            return Ok(End::Nothing(why_no_item(daemons, &self.queue).await));
        }
        Ok(End::Done)
    }
}

impl ItemLease {
    fn lease(&self) -> v1::ItemLease {
        v1::ItemLease { id: self.id.clone(), lease_id: self.lease_id.clone() }
    }

    async fn ack(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let message = v1::AckRequest { queue: self.queue.clone(), leases: vec![self.lease()] };
        let call = |mut client: QueueStub, message| async move { client.ack(message).await };
        let (answer, doubt) = change_items(daemons, message, call).await?;
        self.settled(answer.results, doubt, output)
    }

    fn settled(&self, results: Vec<v1::SettleResult>, doubt: Doubt, output: Output) -> Result<End, Failed> {
        let result = results.into_iter().next().unwrap_or_default();
        match result.result {
            Some(Settled::Outcome(outcome)) => Ok(self.print(outcome, result.ending, output)),
            Some(Settled::Error(error)) => Err(doubt.error(item_error(&error)).into()),
            None => Err(no_result()),
        }
    }

    fn result(&self, outcome: i32, ending: Option<i32>) -> v1::SettleResult {
        v1::SettleResult { id: self.id.clone(), result: Some(Settled::Outcome(outcome)), ending }
    }

    fn print(&self, outcome: i32, ending: Option<i32>, output: Output) -> End {
        if output == Output::Json {
            print_message(&self.result(outcome, ending));
        }
        if let Some(removal) = removal_text(ending) {
            return End::Refused(format!("the item {removal}"));
        }
        let outcome = v1::LeaseOutcome::try_from(outcome).unwrap_or_default();
        match outcome {
            v1::LeaseOutcome::Ok => End::Done,
            v1::LeaseOutcome::Buried => {
                eprintln!("majorityd: {}", outcome_text(outcome));
                End::Done
            }
            v1::LeaseOutcome::LeaseLost
            | v1::LeaseOutcome::AlreadyDone
            | v1::LeaseOutcome::NoSuchItem
            | v1::LeaseOutcome::Unspecified => End::Refused(outcome_text(outcome).to_owned()),
        }
    }
}

impl Ack {
    pub(super) async fn run(
        self,
        client: &Client,
        daemons: &mut Daemons,
        output: Output,
    ) -> Result<End, Failed> {
        let then = self.result.into_iter().fold(Then::default(), Then::result);
        let then = self.set.into_iter().fold(then, |then, (key, value)| then.set(&key, value));
        let then = self.increment.into_iter().fold(then, |then, (key, delta)| then.increment(&key, delta));
        let then = self.delete.into_iter().fold(then, |then, key| then.delete(&key));
        let then = self.put.into_iter().fold(then, |then, (queue, payload)| then.put(&queue, payload));
        let message = then.request(&self.lease.queue, self.lease.lease());
        // A plain ack works with daemons and clusters of all versions.
        if message.effects.is_empty() && message.content.is_none() {
            return self.lease.ack(daemons, output).await;
        }
        let answer = client.ack_with_effects(daemons, message.clone(), |_| {}).await?;
        for note in effect_notes(&message, &answer) {
            eprintln!("majorityd: {}", printable(&note));
        }
        if output == Output::Json {
            let mut json = json_of(&self.lease.result(answer.outcome, answer.ending));
            json["effects"] = json_of(&answer)["effects"].take();
            print_json(&json);
        }
        let has = |outcome: v1::EffectOutcome| answer.effects.contains(&outcome.into());
        Ok(match self.lease.print(answer.outcome, answer.ending, Output::Text) {
            End::Done if has(v1::EffectOutcome::LeftOut) => End::Code(EXIT_FAILURE),
            End::Done if has(v1::EffectOutcome::Pending) => End::Code(EXIT_TRY_LATER),
            end => end,
        })
    }
}

impl Nack {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let item = v1::ItemNack {
            id: self.lease.id.clone(),
            lease_id: self.lease.lease_id.clone(),
            delay: self.delay.map(to_proto),
            reason: self.reason,
            without_attempt: self.without_attempt,
            dead: self.dead,
            details: self.details,
        };
        let message = v1::NackRequest { queue: self.lease.queue.clone(), items: vec![item] };
        let call = |mut client: QueueStub, message| async move { client.nack(message).await };
        let (answer, doubt) = change_items(daemons, message, call).await?;
        self.lease.settled(answer.results, doubt, output)
    }
}

impl Extend {
    pub(super) async fn run(self, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
        let message = v1::QueueServiceExtendRequest {
            queue: self.lease.queue.clone(),
            leases: vec![self.lease.lease()],
            ttl: self.ttl.map(to_proto),
        };
        let call = |mut client: QueueStub, message| async move { client.extend(message).await };
        let (answer, doubt) = change_items(daemons, message, call).await?;
        let result = answer.results.into_iter().next().unwrap_or_default();
        match &result.outcome {
            Some(Extended::Extended(extended)) => {
                match output {
                    Output::Json => print_message(&result),
                    Output::Text => {
                        let remaining = from_proto(extended.remaining).as_secs_f64();
                        print_line(&format!("{remaining:.1}s remaining"));
                    }
                }
                Ok(End::Done)
            }
            Some(Extended::Ended(outcome)) => {
                // A lease that ended can't have the outcome OK. Never report that as an extension.
                match self.lease.print(*outcome, None, output) {
                    End::Done => Err(no_result()),
                    end => Ok(end),
                }
            }
            Some(Extended::Error(error)) => Err(doubt.error(item_error(error)).into()),
            None => Err(no_result()),
        }
    }
}

fn no_result() -> Failed {
    Status::internal("the daemon's answer has no result for this item").into()
}
