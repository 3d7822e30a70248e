//! `majorityd kv`: reads, writes and watches keys.
//!
//! [`Daemons::write`] gives every write a numbered request id. If a daemon does not answer, it sends the
//! same write to the next daemon, and it is applied at most once.

mod watch;

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::{Args, Subcommand};
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK};
use majorityd_command::failure::Failed;
use majorityd_command::output::{
    Output, print_bytes, print_line, print_message, printable, quoted_if_needed, table,
};
use tonic::{Response, Status};

use super::input::read_all;
use super::pages::{PAGE_SIZE, all_pages};
use crate::client::{CALL_TIMEOUT, Daemons, KeyStub, from_proto, to_proto};
use crate::proto::v1;
use crate::proto::v1::set_request::{Content, Precondition};
use crate::proto::v1::watch_request::Target;

/// Set for commands under a lock that several clients may hold at a time.
pub const SHARED_LOCK: &str = "MAJORITYD_LOCK_SHARED";

/// The command line of `majorityd kv`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd kv set greeting hello
  majorityd kv get greeting

Exit codes:
  0   success
  1   the key has no value, or the write was refused
  64  invalid command line or argument
  69  no daemon answers, no quorum of nodes, or the outcome is unknown
  75  temporary failure, retry later")]
pub struct KvArgs {
    /// The subcommand.
    #[command(subcommand)]
    command: KvCommand,

    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,

    /// Output format
    #[arg(long, short, value_enum, default_value_t, global = true)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum KvCommand {
    /// Print the value of a key
    ///
    /// A pipe or a file gets the exact bytes and a newline. On a terminal, control characters are replaced.
    #[command(
        alias = "cat",
        after_help = "\
Examples:
  majorityd kv get greeting
  majorityd kv get logo.png --raw > logo.png"
    )]
    Get {
        /// The key
        key: String,
        /// Write the exact bytes, without a newline at the end
        #[arg(long, conflicts_with = "output")]
        raw: bool,
    },
    /// Set the value of a key
    #[command(
        visible_alias = "put",
        after_help = "\
Examples:
  majorityd kv set greeting hello --ttl 1h
  majorityd kv set logo.png - < logo.png
  majorityd kv set leader a --absent              only if the key has no value"
    )]
    Set(Set),
    /// Delete a key
    #[command(visible_aliases = ["delete", "rm"], after_help = "\
Example:
  majorityd kv del greeting")]
    Del {
        /// The key
        key: String,
        /// Delete only if the value still has this version
        #[arg(long)]
        version: Option<u64>,
        /// The lock that protects the write.
        #[command(flatten)]
        fence: FenceFlags,
    },
    /// Add to a number and print the result
    #[command(
        alias = "incrby",
        after_help = "\
Examples:
  majorityd kv incr visits
  majorityd kv incr stock -3"
    )]
    Incr {
        /// The key
        key: String,
        /// The number to add
        #[arg(default_value_t = 1, allow_hyphen_values = true)]
        delta: i64,
        /// The number to start from if the key has no value
        #[arg(long, default_value_t = 0, allow_hyphen_values = true)]
        initial: i64,
        /// Time until the key expires, counted from now [default: the key's previous TTL]
        #[arg(long, value_parser = humantime::parse_duration, value_name = "DURATION")]
        ttl: Option<Duration>,
        /// The lock that protects the write.
        #[command(flatten)]
        fence: FenceFlags,
    },
    /// Set a new TTL on a key
    #[command(
        visible_alias = "expire",
        after_help = "\
Example:
  majorityd kv touch greeting --ttl 1h"
    )]
    Touch {
        /// The key
        key: String,
        /// Time until the key expires, counted from now [default: it never expires]
        #[arg(long, value_parser = humantime::parse_duration, value_name = "DURATION")]
        ttl: Option<Duration>,
        /// The lock that protects the write.
        #[command(flatten)]
        fence: FenceFlags,
    },
    /// List keys
    #[command(visible_aliases = ["list", "keys"], after_help = "\
Examples:
  majorityd kv ls
  majorityd kv ls config/ --values")]
    Ls {
        /// Only keys that start with this prefix
        #[arg(default_value = "", value_name = "PREFIX")]
        prefix: String,
        /// Show the values too
        #[arg(long)]
        values: bool,
    },
    /// Print the current value, then every change, until Ctrl-C
    #[command(after_help = "\
Examples:
  majorityd kv watch leader
  majorityd kv watch --prefix config/ -o json")]
    Watch {
        /// The key
        #[arg(required_unless_present = "prefix")]
        key: Option<String>,
        /// Watch all keys that start with this prefix
        #[arg(long, conflicts_with = "key")]
        prefix: Option<String>,
        /// Skip current values up to this version
        #[arg(long, default_value_t = 0)]
        start_version: u64,
    },
}

#[derive(Debug, Args)]
struct Set {
    /// The key
    key: String,
    /// The value, or - to read it from stdin
    value: String,
    /// Time until the key expires [default: it never expires]
    #[arg(long, value_parser = humantime::parse_duration, value_name = "DURATION")]
    ttl: Option<Duration>,
    /// Set only if the key has no value
    #[arg(long, group = "precondition")]
    absent: bool,
    /// Set only if the key has a value
    #[arg(long, group = "precondition")]
    present: bool,
    /// Compare-and-swap: set only if the key still has this version (0: it has no value)
    #[arg(long, group = "precondition")]
    version: Option<u64>,
    /// The lock that protects the write.
    #[command(flatten)]
    fence: FenceFlags,
}

#[derive(Debug, Args)]
struct FenceFlags {
    /// Reject the write if a later holder of this lock has already written the key
    ///
    /// Inside `majorityd lock NAME -- COMMAND` the lock and its fencing token are taken from the
    /// environment, unless several clients may hold the lock at a time (`--limit`, `--shared`).
    #[arg(long, env = "MAJORITYD_LOCK_NAME", value_name = "NAME")]
    fence_lock: Option<String>,
    /// Fencing token with which you hold that lock
    ///
    /// The default is MAJORITYD_FENCING_TOKEN, if MAJORITYD_LOCK_NAME names the same lock. (Inside
    /// `majorityd queue work` that variable holds the fencing token of a queue item, not of a
    /// lock.)
    #[arg(long, requires = "fence_lock", value_name = "TOKEN")]
    fence_token: Option<u64>,
    /// Do not fence the write, even inside `majorityd lock`
    #[arg(long, conflicts_with = "fence_token")]
    no_fence: bool,
}

impl FenceFlags {
    /// The fence, or `None` if no lock is named.
    ///
    /// # Errors
    /// [`Failed::Usage`] if a lock is named and its fencing token is unknown.
    fn fence(self) -> Result<Option<v1::Fence>, Failed> {
        let Some(lock) = self.fence_lock.filter(|_| !self.no_fence) else { return Ok(None) };
        // The variable holds the token of the lock that the environment names, not of any other
        // lock.
        let named = std::env::var("MAJORITYD_LOCK_NAME").is_ok_and(|name| name == lock);
        // Holders of a semaphore, or of a shared lock, have different tokens and may all write.
        if named && self.fence_token.is_none() && std::env::var_os(SHARED_LOCK).is_some() {
            return Ok(None);
        }
        let from_environment =
            || named.then(|| std::env::var("MAJORITYD_FENCING_TOKEN").ok()?.parse().ok()).flatten();
        match self.fence_token.or_else(from_environment) {
            Some(token) => Ok(Some(v1::Fence { lock, token })),
            None => Err(Failed::Usage(format!(
                "no fencing token for the lock {:?}: set --fence-token or MAJORITYD_FENCING_TOKEN",
                printable(&lock)
            ))),
        }
    }
}

/// The result of a command whose calls all succeeded.
enum End {
    Done,
    /// This key has no value.
    Absent(String),
}

impl KvArgs {
    /// Runs the subcommand. Returns the exit code.
    pub async fn run(self) -> u8 {
        let mut daemons = match self.client.connect() {
            Ok(client) => client.daemons(),
            Err(code) => return code,
        };
        let done = run(self.command, &mut daemons, self.output).await;
        match done {
            Ok(End::Done) => EXIT_OK,
            Ok(End::Absent(key)) => {
                eprintln!("majorityd: the key {:?} has no value", printable(&key));
                EXIT_FAILURE
            }
            Err(failed) => failed.print(&daemons),
        }
    }
}

async fn run(command: KvCommand, daemons: &mut Daemons, output: Output) -> Result<End, Failed> {
    match command {
        KvCommand::Get { key, raw } => get(daemons, key, raw, output).await,
        KvCommand::Set(set) => self::set(daemons, set, output).await,
        KvCommand::Del { key, version, fence } => delete(daemons, key, version, fence.fence()?, output).await,
        KvCommand::Incr { key, delta, initial, ttl, fence } => {
            let message = v1::IncrementRequest {
                key,
                delta: Some(delta),
                initial,
                ttl: ttl.map(to_proto),
                request_id: None,
                fence: fence.fence()?,
            };
            increment(daemons, message, output).await
        }
        KvCommand::Touch { key, ttl, fence } => touch(daemons, key, ttl, fence.fence()?, output).await,
        KvCommand::Ls { prefix, values } => list(daemons, prefix, values, output).await,
        KvCommand::Watch { key, prefix, start_version } => {
            let target = key.map(Target::Key).or(prefix.map(Target::Prefix));
            watch::run(daemons, target, start_version, output).await?;
            Ok(End::Done)
        }
    }
}

/// Calls one daemon after the other until one is available.
async fn ask<M: Clone, A, F>(
    daemons: &mut Daemons,
    message: M,
    call: impl Fn(KeyStub, tonic::Request<M>) -> F,
) -> Result<A, Status>
where
    F: Future<Output = Result<Response<A>, Status>>,
{
    daemons.ask_or_repeat(Daemons::keys, message, CALL_TIMEOUT, call).await
}

async fn get(daemons: &mut Daemons, key: String, raw: bool, output: Output) -> Result<End, Failed> {
    let message = v1::GetRequest { key: key.clone() };
    let call = |mut client: KeyStub, message| async move { client.get(message).await };
    let answer = ask(daemons, message, call).await?;
    let Some(found) = &answer.key_value else { return Ok(End::Absent(key)) };
    match output {
        _ if raw => print_bytes(&found.value),
        Output::Json => print_message(&answer),
        Output::Text if io::stdout().is_terminal() => print_for_terminal(&found.value),
        Output::Text => print_bytes(&[&found.value[..], b"\n"].concat()),
    }
    Ok(End::Done)
}

fn print_for_terminal(value: &[u8]) {
    let text =
        std::str::from_utf8(value).map_or_else(|_| format!("<{} bytes, not text>", value.len()), printable);
    print_line(&text);
    if text.as_bytes() != value {
        eprintln!(
            "majorityd: this is not the exact value, which has tabs, control characters or binary data; \
             use --raw to get it"
        );
    }
}

async fn set(daemons: &mut Daemons, set: Set, output: Output) -> Result<End, Failed> {
    let Set { key, value, ttl, absent, present, version, fence } = set;
    let content = match value.as_str() {
        "-" => match read_all(io::stdin().lock()) {
            Ok(bytes) => Content::Value(bytes.into()),
            Err(error) => {
                return Err(Failed::Usage(format!("can't read stdin: {error}")));
            }
        },
        _ => Content::Text(value),
    };
    let precondition = match version {
        Some(version) => Some(Precondition::Version(version)),
        None if absent => Some(Precondition::Absent(true)),
        None if present => Some(Precondition::Present(true)),
        None => None,
    };
    let message = v1::SetRequest {
        key,
        content: Some(content),
        ttl: ttl.map(to_proto),
        precondition,
        return_previous: false,
        request_id: None,
        fence: fence.fence()?,
    };
    let written = daemons.write(message).await?;
    output.print(written, |written| format!("version {}", written.key_value.unwrap_or_default().version));
    Ok(End::Done)
}

async fn delete(
    daemons: &mut Daemons,
    key: String,
    version: Option<u64>,
    fence: Option<v1::Fence>,
    output: Output,
) -> Result<End, Failed> {
    let message =
        v1::DeleteRequest { key: key.clone(), version, return_previous: false, request_id: None, fence };
    let done = daemons.write(message).await?;
    match output {
        Output::Json => {
            print_message(&done);
            Ok(End::Done)
        }
        Output::Text if done.deleted => {
            print_line(&format!("deleted (version {})", done.version));
            Ok(End::Done)
        }
        Output::Text => Ok(End::Absent(key)),
    }
}

async fn increment(
    daemons: &mut Daemons,
    message: v1::IncrementRequest,
    output: Output,
) -> Result<End, Failed> {
    let sum = daemons.write(message).await?;
    output.print(sum, |sum| sum.number.to_string());
    Ok(End::Done)
}

async fn touch(
    daemons: &mut Daemons,
    key: String,
    ttl: Option<Duration>,
    fence: Option<v1::Fence>,
    output: Output,
) -> Result<End, Failed> {
    let message = v1::TouchRequest { key: key.clone(), ttl: ttl.map(to_proto), request_id: None, fence };
    let done = daemons.write(message).await?;
    match output {
        Output::Json => {
            print_message(&done);
            Ok(End::Done)
        }
        Output::Text if done.found => {
            print_line(&format!("version {}", done.version));
            Ok(End::Done)
        }
        Output::Text => Ok(End::Absent(key)),
    }
}

async fn list(daemons: &mut Daemons, prefix: String, values: bool, output: Output) -> Result<End, Failed> {
    let call = |mut client: KeyStub, message| async move { client.list_keys(message).await };
    let keys = all_pages(async |page_token| {
        let message = v1::ListKeysRequest {
            prefix: prefix.clone(),
            page_size: PAGE_SIZE,
            page_token,
            with_values: values,
        };
        ask(daemons, message, call).await.map(|page| (page.keys, page.next_page_token))
    });
    let list = v1::ListKeysResponse { keys: keys.await?, ..Default::default() };
    output.print(list, |list| render(&list.keys, values));
    Ok(End::Done)
}

fn render(keys: &[v1::KeyValue], values: bool) -> String {
    let row = |key: &v1::KeyValue| {
        let remaining = key.remaining.map(|left| format!("{:.1}s", from_proto(Some(left)).as_secs_f64()));
        let mut row = vec![key.key.clone(), key.version.to_string(), remaining.unwrap_or_else(|| "-".into())];
        row.extend(values.then(|| quoted_if_needed(&key.value)));
        row
    };
    let rows: Vec<_> = keys.iter().map(row).collect();
    let titles = ["KEY", "VERSION", "REMAINING", "VALUE"];
    table(&titles[..if values { 4 } else { 3 }], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_shown_as_text() {
        let key = |value: &'static [u8]| v1::KeyValue {
            key: "k".into(),
            value: value.into(),
            version: 7,
            remaining: Some(to_proto(Duration::from_millis(1_500))),
            text: None,
        };
        let lines = render(&[key(b"a\nb")], true);
        assert_eq!(lines, "KEY  VERSION  REMAINING  VALUE\nk    7        1.5s       \"a\\nb\"");
    }
}
