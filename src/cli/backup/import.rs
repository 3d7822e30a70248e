//! `majorityd import`.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use prost::Message as _;
use tonic::{Code, Status};

use super::format::BackupReader;
use super::progress::RecordCounter;
use crate::cli::connect::ClientFlags;
use crate::cli::exit_code::{EXIT_FAILURE, EXIT_OK, EXIT_TRY_LATER, EXIT_UNAVAILABLE, EXIT_USAGE};
use crate::cli::failure::{exit_code, explain};
use crate::cli::output::{Output, print_line, print_message};
use crate::client::{Connection, Daemons};
use crate::proto::v1;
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

Exit codes:
  0   the whole backup is imported
  1   a line is damaged or refused, or the backup is incomplete; the lines before it are imported
  64  invalid command line
  69  no daemon answers, or it has no quorum
  75  the cluster is full or overloaded")]
pub struct ImportArgs {
    /// A file from `majorityd export`; - for stdin
    file: PathBuf,

    /// Also replace keys, queue settings and schedules that exist
    #[arg(long)]
    overwrite: bool,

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
    daemons: Daemons,
    overwrite: bool,
    total: v1::ImportResponse,
}

impl ImportArgs {
    /// Runs the command. Returns the exit code.
    pub async fn run(self) -> u8 {
        let input: Box<dyn BufRead> = match (self.file != Path::new("-")).then(|| File::open(&self.file)) {
            None => Box::new(io::stdin().lock()),
            Some(Ok(file)) => Box::new(BufReader::new(file)),
            Some(Err(error)) => {
                eprintln!("majorityd: can't read {:?}: {error}", self.file);
                return EXIT_FAILURE;
            }
        };
        let mut import = match self.client.connect() {
            Ok(client) => {
                Import { daemons: client.daemons(), overwrite: self.overwrite, total: Default::default() }
            }
            Err(code) => return code,
        };
        let result = import.all(BackupReader::new(input)).await;
        let v1::ImportResponse { stored, existing, expired, done } = import.total;
        match self.output {
            Output::Json => print_message(&import.total),
            Output::Text => {
                print_line(&format!(
                    "Records: {stored} stored, {existing} existed already, {expired} expired."
                ));
                if done > 0 {
                    print_line(&format!(
                        "Items that are done since the backup, and are not delivered again: {done}."
                    ));
                }
            }
        }
        let Err((code, message)) = result else { return EXIT_OK };
        eprintln!(
            "majorityd: {message}\n  All earlier lines are imported. It is safe to run the command again."
        );
        code
    }
}

impl Import {
    async fn all(&mut self, mut reader: BackupReader<impl BufRead>) -> Result<(), Failure> {
        let (mut batch, mut bytes, mut counter) = (Vec::new(), 0, RecordCounter::new());
        loop {
            let record = match reader.next() {
                Ok(Some(record)) => record,
                end => {
                    self.batch(&batch).await?;
                    return end.map(drop).map_err(|problem| (EXIT_FAILURE, problem));
                }
            };
            bytes += record.encoded_len();
            batch.push((reader.line, record));
            if bytes >= BATCH_BYTES || batch.len() == limits::BATCH_ITEMS_MAX {
                self.batch(&std::mem::take(&mut batch)).await?;
                bytes = 0;
                counter.show(self.total.stored + self.total.existing + self.total.expired);
            }
        }
    }

    /// Imports lines. If the daemon refuses them, halves them until it finds the line to blame.
    async fn batch(&mut self, lines: &[Line]) -> Result<(), Failure> {
        let (mut rest, mut count) = (lines, lines.len());
        while let Some((line, _)) = rest.first() {
            let (some, others) = rest.split_at(count.min(rest.len()));
            let Err(status) = self.send(some).await else {
                rest = others;
                continue;
            };
            let (code, explained) = (exit_code(&status), explain(&status, self.daemons.address()));
            match (code, some.len()) {
                (EXIT_USAGE | EXIT_FAILURE, 1) => {
                    return Err((
                        EXIT_FAILURE,
                        format!("line {line}: {}", explained.replace("records[0].", "")),
                    ));
                }
                (EXIT_USAGE | EXIT_FAILURE, _) => count = some.len() / 2,
                _ => {
                    return Err((
                        code,
                        format!("some records from line {line} on are not imported: {explained}"),
                    ));
                }
            }
        }
        Ok(())
    }

    async fn send(&mut self, lines: &[Line]) -> Result<(), Status> {
        let records = lines.iter().map(|(_, record)| record.clone()).collect();
        let message = v1::ImportRequest { records, overwrite: self.overwrite };
        let call = |mut client: BackupServiceClient<Connection>, request| async move {
            client.import(request).await
        };
        let may_pass = |status: &Status| {
            matches!(exit_code(status), EXIT_UNAVAILABLE | EXIT_TRY_LATER)
                && status.code() != Code::Unimplemented
        };
        let (clock, mut retries) = (system::runtime().clock, 0);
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
