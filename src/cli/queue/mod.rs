//! `majorityd queue`: puts, processes and manages queue items.
//!
//! Every put carries an item id, a random one if none is given. If a daemon does not answer, the
//! command sends the same put to the next daemon, and the item is added only once. Lease ids are
//! secrets. Only `reserve` prints them, because the caller needs them to ack.
//!
//! * `put.rs`: `put`
//! * `lease.rs`: `reserve`, `ack`, `nack` and `extend`
//! * `work.rs`: `work`, which runs a command for each item, or posts it to a server (`job_server/`)
//! * `then.rs`: `then`, with which that command says what follows
//! * `items.rs`: `items`, `dead`, `item` and `reschedule`
//! * `redrive.rs` and `cancel.rs`, with their filters in `search.rs` and their results in `changes.rs`
//! * `manage.rs`: everything for whole queues, with the flags in `settings.rs`
//! * `schedule.rs`: `majorityd schedule`

mod cancel;
mod changes;
mod core;
mod item_command;
mod items;
mod job_server;
mod lease;
mod manage;
mod put;
mod redrive;
pub mod schedule;
mod search;
mod settings;
mod show;
mod stderr_tail;
mod then;
mod work;

use clap::{Args, Subcommand};
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK, EXIT_TRY_LATER};
use majorityd_command::failure::Failed;
use majorityd_command::output::{Output, printable};

use self::core::End;
use crate::client::{Client, Daemons};

/// The command line of `majorityd queue`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd queue put mail 'to: ann'
  majorityd queue work mail -- ./send-mail.sh

Exit codes:
  0   success; `work` was stopped or has finished
  1   refused, no such queue or item, the item was removed, or the lease was lost;
      `work --drain`: a job is dead
  64  invalid command line or argument
  69  no daemon answers, no quorum of nodes, or the outcome is unknown
  75  no item is ready, or a temporary failure: retry later; `work --drain`: jobs are left
  126 `work`: the command can't be run
  127 `work`: the command was not found
  128+n `work`: stopped at once by signal n, the third signal")]
pub struct QueueArgs {
    /// The subcommand.
    #[command(subcommand)]
    command: QueueCommand,

    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,

    /// Output format
    #[arg(long, short, value_enum, default_value_t, global = true)]
    output: Output,

    /// Same as --output json
    #[arg(long, conflicts_with = "output", global = true)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum QueueCommand {
    /// Put items into a queue and print their ids
    #[command(visible_aliases = ["push", "add"], after_help = "\
Examples:
  majorityd queue put mail 'to: ann' --priority 5
  majorityd queue put mail --file letter.txt --delay 1h
  majorityd queue put mail --lines < addresses.txt")]
    Put(put::Put),
    /// Lease ready items and print them
    ///
    /// Ack each item when it is done. Otherwise it is delivered again after its lease expires.
    #[command(visible_aliases = ["take", "pop"], after_help = "\
Example:
  majorityd queue reserve mail --max 10 --wait 30s -o json")]
    Reserve(lease::Reserve),
    /// Mark an item as done
    ///
    /// The flags say what follows. It happens exactly once if this ack succeeds, and otherwise not at
    /// all: first the changes of keys, then the puts. The exit code is 75 if some of it is still to come,
    /// and 1 if a part had to be left out.
    #[command(after_help = "\
Examples:
  majorityd queue ack mail ITEM_ID LEASE_ID
  majorityd queue ack charge ITEM_ID LEASE_ID --put ship=order-7 --increment charged --result ok")]
    Ack(lease::Ack),
    /// Return an item to the queue, to be delivered again
    #[command(after_help = "\
Example:
  majorityd queue nack mail ITEM_ID LEASE_ID --delay 5m --reason 'server busy'")]
    Nack(lease::Nack),
    /// Extend the lease of an item
    #[command(after_help = "\
Example:
  majorityd queue extend mail ITEM_ID LEASE_ID --ttl 10m")]
    Extend(lease::Extend),
    /// Run a command for each item, or post each item to an HTTP server
    ///
    /// COMMAND gets the payload on stdin and these environment variables: MAJORITYD_QUEUE,
    /// MAJORITYD_ITEM_ID, MAJORITYD_ATTEMPT, MAJORITYD_PRIORITY, MAJORITYD_FENCING_TOKEN,
    /// MAJORITYD_GROUP if the item has a group, and
    /// MAJORITYD_ATTRIBUTE_NAME for each attribute (in upper case, with _ for other characters than
    /// letters and digits). Exit code 0 marks the item as done. With any other exit code, the item
    /// is delivered again after the queue's back-off. It keeps the exit status, and the name of this
    /// worker: MAJORITYD_CONSUMER, or host and process id. COMMAND's stderr goes to that of the worker.
    ///
    /// With `majorityd queue then`, COMMAND can give a result and follow-ups: items to put, and keys
    /// to write. While another queue or the servers are too full for them, the worker keeps the item
    /// and repeats the ack.
    ///
    /// With --url, COMMAND is a server. The worker starts it once, and posts each payload to it. A 2xx
    /// answer marks the item as done. After any other answer it is delivered again: after Retry-After if
    /// that is set, and never with the header `majorityd-dead: true`. The header `majorityd-reason` says
    /// why, and with `majorityd-without-attempt: true` the item uses no attempt. A 504 without such
    /// a header is a time-out. To end a handler, the worker restarts the server. It exits with 1 if the
    /// address is taken, or the server does not get ready.
    ///
    /// An item is delivered at least once, so COMMAND may run twice for the same item. If the lease
    /// of an item is lost or can't be extended, the process group of its command gets SIGTERM, and
    /// SIGKILL before the lease expires. On Linux, so do all its descendants, in any group or session.
    /// If one can't be killed, the worker names it, finishes its other jobs, and exits with 76.
    ///
    /// On SIGINT, SIGTERM, SIGHUP or SIGQUIT, the worker takes no more items, waits for running
    /// commands and exits with 0, or with 75 under --drain. A command that fails meanwhile uses no attempt. A second signal kills the
    /// commands, and a third one ends the worker at once.
    /// Commands run in the terminal's background: they can write to the terminal but not
    /// read from it.
    ///
    /// If no daemon answers at the start, the worker exits with 69; run `majorityd status --wait 1m`
    /// first. Later, it keeps trying to connect, and commands continue while their leases are valid.
    #[command(after_help = "\
Examples:
  majorityd queue work mail --concurrency 4 -- ./send-mail.sh
  majorityd queue work mail --drain -- ./send-mail.sh            stop when the queue is empty
  majorityd queue work mail --url http://127.0.0.1:3000/job --content-type application/json -- node server.js
  majorityd queue work count -- sh -c 'wc -w | majorityd queue then put store -'")]
    Work(work::Work),
    /// In a command of `queue work`: give a result, or say what follows the item
    ///
    /// This only takes a note, in the file that MAJORITYD_THEN_FILE names. If the command ends with
    /// exit code 0, the worker acks the item, and each effect happens exactly once, in the order of the
    /// notes. Otherwise none happens. An item can have 16 effects, and 64 KiB together with its result.
    /// Each key may occur once.
    #[command(
        subcommand,
        after_help = "\
Examples:
  majorityd queue then put ship order-7
  majorityd queue then incr charged
  wc -w | majorityd queue then result -"
    )]
    Then(then::ThenCommand),
    /// Show the number of items in a queue, and its settings
    #[command(visible_aliases = ["stats", "show"], after_help = "\
Example:
  majorityd queue get mail")]
    Get(manage::OneQueue),
    /// List queues
    #[command(
        visible_alias = "list",
        after_help = "\
Example:
  majorityd queue ls billing/"
    )]
    Ls(manage::List),
    /// Show an item and its payload
    #[command(after_help = "\
Examples:
  majorityd queue item mail ITEM_ID
  majorityd queue item mail ITEM_ID --wait 30s --result          wait for its result")]
    Item(items::OneItem),
    /// List the items in one state
    #[command(after_help = "\
Examples:
  majorityd queue items mail
  majorityd queue items mail --state leased
  majorityd queue items mail --state dead --payloads")]
    Items(items::Items),
    /// Change settings of a queue
    ///
    /// Settings that are not given stay as they are. Creates the queue if it does not exist.
    #[command(after_help = "\
Example:
  majorityd queue configure mail --max-attempts 5 --lease-ttl 2m")]
    Configure(manage::Configure),
    /// Keep the items in the queue until it is resumed
    ///
    /// Consumers get no new items, as if the queue were empty. They can finish the ones that they
    /// have. All daemons follow within seconds.
    #[command(after_help = "\
Example:
  majorityd queue pause mail")]
    Pause(manage::OneQueue),
    /// Deliver items again after a pause
    #[command(after_help = "\
Example:
  majorityd queue resume mail")]
    Resume(manage::OneQueue),
    /// List the dead-letter queue: items that have used up their attempts
    #[command(after_help = "\
Examples:
  majorityd queue dead mail --payloads
  majorityd queue dead mail --by-reason")]
    Dead(items::Dead),
    /// Move items from the dead-letter queue back into the queue
    ///
    /// Exits with 1 if one of the given ids is not that of a dead item.
    #[command(after_help = "\
Examples:
  majorityd queue redrive mail ITEM_ID
  majorityd queue redrive mail --reason 'timed out' --limit 10
  majorityd queue redrive mail --all")]
    Redrive(redrive::Redrive),
    /// Deliver items at another time, or now
    ///
    /// Works for ready, delayed and dead items, but not while a consumer has the item.
    #[command(after_help = "\
Examples:
  majorityd queue reschedule mail ITEM_ID --delay 1h
  majorityd queue reschedule mail ITEM_ID                        deliver it now")]
    Reschedule(items::Reschedule),
    /// Remove items by their ids, or those that match a filter
    ///
    /// With a filter, the command lists items and then removes them. It also removes one that was
    /// redriven in between. A group is removed from its back, so `--limit` takes its last items.
    #[command(after_help = "\
Examples:
  majorityd queue cancel mail ITEM_ID
  majorityd queue cancel mail --group customer-7 --dry-run
  majorityd queue cancel mail --state dead --reason 'no such user'")]
    Cancel(cancel::Cancel),
    /// Delete items permanently
    #[command(after_help = "\
Example:
  majorityd queue purge mail --state dead --yes")]
    Purge(manage::Purge),
    /// Delete a queue and all its items permanently
    #[command(
        visible_alias = "rm",
        after_help = "\
Example:
  majorityd queue delete mail --yes"
    )]
    Delete(manage::Delete),
}

impl QueueArgs {
    /// Runs the subcommand. Returns the exit code.
    pub async fn run(self) -> u8 {
        let client = match self.client.connect() {
            Ok(client) => client,
            Err(code) => return code,
        };
        let mut daemons = client.daemons();
        let output = if self.json { Output::Json } else { self.output };
        match run(self.command, &client, &mut daemons, output).await {
            Ok(End::Done) => EXIT_OK,
            Ok(End::Code(code)) => code,
            Ok(End::Nothing(what)) => {
                eprintln!("majorityd: {}", printable(&what));
                EXIT_TRY_LATER
            }
            Ok(End::Refused(what)) => {
                eprintln!("majorityd: {}", printable(&what));
                EXIT_FAILURE
            }
            Err(failed) => failed.print(&daemons),
        }
    }
}

async fn run(
    command: QueueCommand,
    client: &Client,
    daemons: &mut Daemons,
    output: Output,
) -> Result<End, Failed> {
    match command {
        QueueCommand::Put(put) => put.run(daemons, output).await,
        QueueCommand::Reserve(reserve) => reserve.run(daemons, output).await,
        QueueCommand::Ack(ack) => ack.run(client, daemons, output).await,
        QueueCommand::Nack(nack) => nack.run(daemons, output).await,
        QueueCommand::Extend(extend) => extend.run(daemons, output).await,
        QueueCommand::Work(work) => work.run(client).await,
        QueueCommand::Then(then) => then.run(),
        QueueCommand::Get(queue) => queue.stats(daemons, output).await,
        QueueCommand::Ls(list) => list.run(daemons, output).await,
        QueueCommand::Item(item) => item.run(daemons, output).await,
        QueueCommand::Configure(configure) => configure.run(daemons, output).await,
        QueueCommand::Items(items) => items.run(daemons, output).await,
        QueueCommand::Dead(dead) => dead.run(daemons, output).await,
        QueueCommand::Pause(queue) => queue.pause(daemons, output).await,
        QueueCommand::Resume(queue) => queue.resume(daemons, output).await,
        QueueCommand::Redrive(redrive) => redrive.run(daemons, output).await,
        QueueCommand::Reschedule(reschedule) => reschedule.run(daemons, output).await,
        QueueCommand::Cancel(cancel) => cancel.run(daemons, output).await,
        QueueCommand::Purge(purge) => purge.run(daemons, output).await,
        QueueCommand::Delete(delete) => delete.run(daemons, output).await,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct Cli {
        #[command(flatten)]
        queue: QueueArgs,
    }

    fn parse(line: &str) -> Result<QueueArgs, clap::Error> {
        Cli::try_parse_from(format!("queue {line}").split(' ')).map(|cli| cli.queue)
    }

    #[test]
    fn contradictory_flags_are_refused() {
        for good in [
            "put q hello",
            "put q -",
            "put q --file f --id i --priority -5 --delay 1m --attribute k=v=w",
            "put q --lines",
            "reserve q --max 10 --ttl 10s --wait 1m --json",
            "ack q i l",
            "nack q i l --delay 0s --reason why",
            "extend q i l --ttl 1m",
            "stats q --output json",
            "list",
            "list pre",
            "item q i --raw",
            "configure q --max-attempts 3",
            "dead q",
            "items q --state leased --limit 5 --payloads",
            "pause q",
            "resume q",
            "reschedule q i j --delay 1h",
            "cancel q i --even-if-leased",
            "redrive q i j",
            "redrive q --all",
            "redrive q --all --limit 10 --dry-run",
            "cancel q --group g --limit 10 --dry-run",
            "dead q --by-reason --group g",
            "purge q --yes",
            "purge q --state dead,delayed --state ready --yes",
            "delete q --yes",
            "work q -- sh -c x --json",
            "work q --concurrency 1000 --ttl 10s --drain -- x",
            "work q --once -- x",
            "then put q - --id i --group g --delay 1m",
            "then set k -5 --ttl 1h",
            "then incr k -5",
            "then result -",
            "work q --max-items 3 -- x",
        ] {
            assert!(parse(good).is_ok(), "{good}: {}", parse(good).unwrap_err());
        }
        for bad in [
            "put q",
            "put q hello --file f",
            "put q hello --lines",
            "put q --lines --id i",
            "put q hello --attribute nonsense",
            "put q hello --delay 5",
            "reserve q --max x",
            "ack q i",
            "configure q",
            "items q --state done",
            "reschedule q",
            "cancel q",
            "redrive q",
            "redrive q i --all",
            "redrive q --limit 10",
            "cancel q --dry-run",
            "cancel q --group g --limit 0",
            "dead q --by-reason --limit 1",
            "purge q",
            "purge q --state done --yes",
            "delete q",
            "work q",
            "work q --url http://127.0.0.1:1/ -- x",
            "work q --concurrency 0 -- x",
            "work q --concurrency 1001 -- x",
            "work q --once --max-items 3 -- x",
            "work q --max-items 0 -- x",
            "stats q --json --output json",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
