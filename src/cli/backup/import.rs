//! `majorityd import`.

use std::collections::HashSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK, EXIT_TRY_LATER, EXIT_UNAVAILABLE, EXIT_USAGE};
use majorityd_command::failure::{describe, exit_code, explain, reason, reason_name};
use majorityd_command::output::{Output, json_of, print_json, print_line};
use prost::Message as _;
use tonic::{Code, Status};

use super::format::{BackupReader, FileError};
use super::line::{self, quoted};
use super::progress::RecordCounter;
use super::source;
use crate::client::reason::Reason;
use crate::client::{Connection, Daemons, is_broken};
use crate::proto::v1;
use crate::proto::v1::backup_record::Record;
use crate::proto::v1::backup_service_client::BackupServiceClient;
use crate::runtime::system;
use crate::types::limits;

/// A batch ends at this size. A daemon takes the largest record and a mebibyte more.
const BATCH_BYTES: usize = 512 << 10;
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a batch is sent again after a failure that may pass, and the pause before that.
const RETRIES: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The command line of `majorityd import`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd import backup.jsonl
  gunzip < billing.jsonl.gz | majorityd import - --overwrite
  grep -v '\"queue\":\"spam\"' backup.jsonl | majorityd import - --edited

Exit codes:
  0   the whole backup is imported
  1   the file is damaged or incomplete, or lines are left out; the messages say what is imported
  64  invalid command line
  69  no daemon answers, or it has no quorum
  75  the cluster is full or overloaded")]
pub struct ImportArgs {
    /// A file from `majorityd export`; - for stdin
    file: PathBuf,

    /// Also replace keys, queue settings and schedules that exist
    #[arg(long)]
    overwrite: bool,

    /// Import a file that was changed or cut off: ignore its checksum and its number of records
    #[arg(long)]
    edited: bool,

    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,

    /// Format of the summary
    #[arg(long, short, value_enum, default_value_t)]
    output: Output,
}

/// A record and the number of its line.
type Line = (u64, v1::BackupRecord);
/// The exit code and the message.
type Failure = (u8, String);

struct Import {
    /// The name of the input, for messages.
    file: String,
    daemons: Daemons,
    overwrite: bool,
    total: v1::ImportResponse,
    /// The numbers of the lines that are not imported.
    left_out: Vec<u64>,
    /// The reasons whose advice was printed.
    advised: HashSet<Option<String>>,
    counter: RecordCounter,
}

impl ImportArgs {
    /// Runs the command. Returns the exit code.
    pub async fn run(self) -> u8 {
        let file = match source::open(&self.file) {
            Ok(file) => file,
            Err(error) => {
                eprintln!("majorityd: can't read {:?}: {error}", self.file);
                return EXIT_FAILURE;
            }
        };
        let mut import = match self.client.connect() {
            Ok(client) => Import::new(&self.file, client.daemons(), self.overwrite),
            Err(code) => return code,
        };
        let input = if self.edited { Ok(Box::new(file) as Box<dyn Read>) } else { source::verified(file) };
        let result = match input.and_then(|input| BackupReader::new(input, self.edited)) {
            Ok(reader) => import.all(reader).await,
            Err(error) => Err(unverified(&error)),
        };
        import.counter.clear();
        import.print_summary(self.output);
        if !import.left_out.is_empty() {
            eprintln!(
                "majorityd: the lines that are named above are not imported\n  Remove the cause, and run the command \
                 again; that is safe. If you change the file, add --edited."
            );
        }
        match result {
            Ok(()) if import.left_out.is_empty() => EXIT_OK,
            Ok(()) => EXIT_FAILURE,
            Err((code, message)) => {
                eprintln!("majorityd: {}: {message}", import.file);
                code
            }
        }
    }
}

/// For an error that was found before the import began.
fn unverified(error: &FileError) -> Failure {
    let advice = match error {
        FileError::Read(..) => "",
        FileError::Changed(..) => {
            " If you have edited the file, add --edited. Otherwise it is damaged: use another copy."
        }
        FileError::Incomplete(_) | FileError::Invalid(..) => {
            " Use another copy, or add --edited to import the lines up to there without a check."
        }
    };
    (EXIT_FAILURE, format!("{error}\n  Nothing is imported.{advice}"))
}

/// Whether a record in the request may be the cause, so that the others can be imported without it.
fn is_refusal(status: &Status) -> bool {
    let is_lasting = matches!(exit_code(status), EXIT_USAGE | EXIT_FAILURE) && !is_broken(status);
    match reason(status) {
        Some(Reason::UnreadableRecord) => true,
        Some(Reason::NotDurable) => false,
        Some(_) | None => is_lasting,
    }
}

/// Names a record for people.
fn subject_of(record: &v1::BackupRecord) -> String {
    match &record.record {
        Some(Record::HighestToken(_)) => "the highest token".to_owned(),
        Some(Record::Lock(lock)) => format!("the token of the lock {}", quoted(&lock.name)),
        Some(Record::Key(key)) => format!("the key {}", quoted(&key.name)),
        Some(Record::Queue(queue)) => format!("the settings of the queue {}", quoted(&queue.name)),
        Some(Record::Item(item)) => {
            format!("the item {} of the queue {}", quoted(&item.id), quoted(&item.queue))
        }
        Some(Record::Schedule(schedule)) => format!("the schedule {}", quoted(&schedule.name)),
        None => "this line".to_owned(),
    }
}

impl Import {
    fn new(file: &Path, daemons: Daemons, overwrite: bool) -> Self {
        let file = if file == source::STDIN { "stdin".to_owned() } else { format!("{file:?}") };
        let (total, left_out, advised) = Default::default();
        Self { file, daemons, overwrite, total, left_out, advised, counter: RecordCounter::new() }
    }

    fn print_summary(&self, output: Output) {
        let v1::ImportResponse { stored, existing, expired, done } = self.total;
        if output == Output::Json {
            let mut summary = json_of(&self.total);
            summary["leftOutLines"] = self.left_out.clone().into();
            return print_json(&summary);
        }
        let left_out = match self.left_out.len() {
            0 => String::new(),
            count => format!(", {count} left out"),
        };
        print_line(&format!(
            "Records: {stored} stored, {existing} existed already, {expired} expired{left_out}."
        ));
        if done > 0 {
            print_line(&format!(
                "Items that are done since the backup, and are not delivered again: {done}."
            ));
        }
    }

    async fn all(&mut self, mut reader: BackupReader<'_>) -> Result<(), Failure> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        loop {
            let text = match reader.next() {
                Ok(Some(text)) => text,
                end => {
                    self.batch(&batch).await?;
                    return end.map(drop).map_err(|error| self.unreadable(&error));
                }
            };
            let problem = match line::record(&text) {
                Ok(record) => {
                    bytes += record.encoded_len();
                    batch.push((reader.line(), record));
                    None
                }
                Err(problem) => Some(problem),
            };
            // The lines before a damaged one go first, so that the messages are in the order of the file.
            if problem.is_some() || bytes >= BATCH_BYTES || batch.len() == limits::BATCH_ITEMS_MAX {
                self.batch(&std::mem::take(&mut batch)).await?;
                bytes = 0;
                self.counter.show(self.total.stored + self.total.existing + self.total.expired);
            }
            if let Some(problem) = problem {
                self.leave_out(reader.line(), &problem, "this line");
            }
        }
    }

    /// Imports lines. If the daemon refuses them, halves them until it has found all lines to blame.
    async fn batch(&mut self, lines: &[Line]) -> Result<(), Failure> {
        let mut parts = vec![lines];
        while let Some(part) = parts.pop() {
            let Some((first, record)) = part.first() else { continue };
            let Err(status) = self.send(part).await else { continue };
            if !is_refusal(&status) {
                return Err(self.stopped(*first, &status));
            }
            // If the daemon also refuses no records at all, the cause is in no line: a wrong token, for example.
            if part.len() == lines.len() {
                self.send(&[]).await.map_err(|status| self.stopped(*first, &status))?;
            }
            if part.len() > 1 {
                let (front, back) = part.split_at(part.len() / 2);
                parts.extend([back, front]);
                continue;
            }
            let text = if self.advised.insert(reason_name(&status)) { explain } else { describe };
            let problem = text(&status, self.daemons.address()).replace("records[0].", "");
            self.leave_out(*first, &problem, &subject_of(record));
        }
        Ok(())
    }

    fn leave_out(&mut self, line: u64, problem: &str, subject: &str) {
        self.counter.clear();
        eprintln!("majorityd: {}: line {line}: {problem}\n  Left out: {subject}.", self.file);
        self.left_out.push(line);
    }

    /// For an error of the daemon that ends the import.
    fn stopped(&self, line: u64, status: &Status) -> Failure {
        let code = if is_refusal(status) { EXIT_FAILURE } else { exit_code(status) };
        let explained = explain(status, self.daemons.address());
        let progress = self.progress();
        let message = format!("some records from line {line} on are not imported: {explained}\n  {progress}");
        (code, format!("{message} It is safe to run the command again."))
    }

    /// For an error in the file that ends the import.
    fn unreadable(&self, error: &FileError) -> Failure {
        if self.total == v1::ImportResponse::default() {
            return (EXIT_FAILURE, format!("{error}\n  Nothing is imported."));
        }
        let advice = match error {
            FileError::Changed(..) => {
                "If you have edited the file, add --edited. Otherwise use another copy."
            }
            FileError::Read(..) | FileError::Invalid(..) | FileError::Incomplete(_) => {
                "It is safe to run the command again."
            }
        };
        (EXIT_FAILURE, format!("{error}\n  {} {advice}", self.progress()))
    }

    fn progress(&self) -> &'static str {
        let v1::ImportResponse { stored, existing, expired, .. } = self.total;
        match (stored + existing + expired, self.left_out.len()) {
            (0, _) => "No earlier line is imported.",
            (_, 0) => "All earlier lines are imported.",
            (_, _) => "The other earlier lines are imported.",
        }
    }

    async fn send(&mut self, lines: &[Line]) -> Result<(), Status> {
        let records = lines.iter().map(|(_, record)| record.clone()).collect();
        let message = v1::ImportRequest { records, overwrite: self.overwrite };
        let call = |mut client: BackupServiceClient<Connection>, request| async move {
            client.import(request).await
        };
        let may_pass = |status: &Status| {
            (is_broken(status) || matches!(exit_code(status), EXIT_UNAVAILABLE | EXIT_TRY_LATER))
                && status.code() != Code::Unimplemented
                && !is_refusal(status)
        };
        let clock = system::runtime().clock;
        let mut retries = 0;
        let answer = loop {
            match self.daemons.ask(Daemons::backup, message.clone(), BATCH_TIMEOUT, call).await {
                Err(status) if retries < RETRIES && may_pass(&status) => retries += 1,
                answer => break answer?,
            }
            clock.sleep_until(clock.now() + RETRY_PAUSE).await;
        };
        self.total.stored += answer.stored;
        self.total.existing += answer.existing;
        self.total.expired += answer.expired;
        self.total.done += answer.done;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_a_cut_call_are_not_left_out() {
        assert!(!is_refusal(&Status::cancelled("h2 protocol error")));
        assert!(is_refusal(&Status::invalid_argument("")));
    }
}
