//! `majorityd export`.

use std::fs::{self, File};
use std::io::{self, BufWriter, IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, ValueEnum};
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK};
use majorityd_command::failure::{Failed, reason_name};
use majorityd_command::output::{Output, print_json, print_line};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tonic::{Request, Status};

use super::format::BackupWriter;
use super::progress::RecordCounter;
use crate::client::reason::Reason;
use crate::client::{CALL_TIMEOUT, Connection, Daemons, HEARTBEAT_INTERVAL, is_broken, to_proto};
use crate::proto::v1;
use crate::proto::v1::backup_service_client::BackupServiceClient;
use crate::runtime::system;

/// How often an export to a file begins if its stream is cut. Output to a pipe can't be taken back.
const FILE_ATTEMPTS: u32 = 3;

/// The command line of `majorityd export`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd export backup.jsonl
  majorityd export --service keys --prefix billing/ | gzip > billing.jsonl.gz

Exit codes:
  0   the backup is complete
  1   the file can't be written, access was denied, or jobs may be missing; such
      a backup is kept as FILE.partial
  64  invalid command line
  69  no daemon answers, or it has no quorum")]
pub struct ExportArgs {
    /// The file to write; - for stdout. It is replaced only by a complete backup
    #[arg(default_value = "-")]
    file: PathBuf,

    /// Export only locks, queues and keys whose names start with this
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    prefix: String,

    /// Export only these services, separated by commas [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    service: Vec<Service>,

    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,

    /// Format of the summary
    #[arg(long, short, value_enum, default_value_t)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Service {
    Locks,
    Queues,
    #[value(alias = "kv")]
    Keys,
}

#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error(transparent)]
    Call(#[from] Status),
    #[error(transparent)]
    Write(#[from] io::Error),
    /// All records are written, but jobs may be missing.
    #[error(transparent)]
    Incomplete(Status),
    #[error("a signal has stopped the export")]
    Stopped(SignalKind),
}

impl ExportArgs {
    /// Runs the command. Returns the exit code.
    pub async fn run(self) -> u8 {
        let mut daemons = match self.client.connect() {
            Ok(client) => client.daemons(),
            Err(code) => return code,
        };
        let code = match self.export(&mut daemons).await {
            Ok(()) => return EXIT_OK,
            Err(ExportError::Call(status)) => Failed::Call(status).print(&daemons),
            Err(ExportError::Incomplete(status)) => {
                Failed::Call(status).print(&daemons);
                EXIT_FAILURE
            }
            Err(ExportError::Stopped(signal)) => 128 + signal.as_raw_value() as u8,
            Err(ExportError::Write(error)) => {
                eprintln!("majorityd: can't write to {:?}: {error}", self.file);
                EXIT_FAILURE
            }
        };
        eprintln!("majorityd: the export has failed, so there is no new backup");
        code
    }

    async fn export(&self, daemons: &mut Daemons) -> Result<(), ExportError> {
        if self.is_stdout() {
            return self.write(daemons, io::stdout(), false).await.map(drop);
        }
        let records = match fs::metadata(&self.file) {
            // A pipe or a device must not be replaced.
            Ok(found) if !found.is_file() => self.write(daemons, File::create(&self.file)?, false).await?,
            // A signal would leave the unfinished file behind.
            _ => {
                let (mut terminate, mut interrupt) =
                    (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
                tokio::select! {
                    records = self.replace_file(daemons) => records?,
                    _ = terminate.recv() => return Err(ExportError::Stopped(SignalKind::terminate())),
                    _ = interrupt.recv() => return Err(ExportError::Stopped(SignalKind::interrupt())),
                }
            }
        };
        match self.output {
            Output::Json => print_json(&json!({ "records": records })),
            Output::Text => print_line(&format!("Exported {records} records to {}.", self.file.display())),
        }
        Ok(())
    }

    /// It has many names, such as `/dev/fd/1`.
    fn is_stdout(&self) -> bool {
        let [named, stdout] = [rustix::fs::stat(&self.file), rustix::fs::fstat(io::stdout())]
            .map(|file| file.ok().map(|file| (file.st_dev, file.st_ino)));
        self.file == Path::new("-") || named.is_some() && named == stdout
    }

    /// Writes a file beside the wanted one, and renames it when it is complete and on disk.
    async fn replace_file(&self, daemons: &mut Daemons) -> Result<u64, ExportError> {
        let path = fs::canonicalize(&self.file).or_else(|_| std::path::absolute(&self.file))?;
        let folder = path.parent().unwrap_or(&path);
        let mut attempt = 1;
        let (written, records) = loop {
            let written =
                tempfile::Builder::new().prefix("majorityd-").suffix(".partial").tempfile_in(folder)?;
            match self.write(daemons, written.as_file(), true).await {
                Err(ExportError::Call(status)) if is_broken(&status) && attempt < FILE_ATTEMPTS => {
                    daemons.advance(&status);
                    attempt += 1;
                }
                records @ (Ok(_) | Err(ExportError::Incomplete(_))) => break (written, records),
                Err(error) => return Err(error),
            }
        };
        let name = if records.is_ok() { path.clone() } else { path.with_added_extension("partial") };
        written.as_file().sync_all()?;
        written.persist(&name).map_err(io::Error::from)?;
        File::open(folder)?.sync_all()?;
        if records.is_err() {
            eprintln!("majorityd: the incomplete export is in {name:?}");
        }
        records
    }

    /// Returns the number of records. An incomplete backup gets its end only if it `can_be_renamed`, so that it
    /// never passes for a complete one.
    async fn write(
        &self,
        daemons: &mut Daemons,
        out: impl Write,
        can_be_renamed: bool,
    ) -> Result<u64, ExportError> {
        let prefix = |service| {
            (self.service.is_empty() || self.service.contains(&service)).then(|| self.prefix.clone())
        };
        let message = v1::ExportRequest {
            lock_prefix: prefix(Service::Locks),
            queue_prefix: prefix(Service::Queues),
            key_prefix: prefix(Service::Keys),
            heartbeat_interval: Some(to_proto(HEARTBEAT_INTERVAL)),
        };
        // Without the request's deadline, which would apply to the whole export.
        let call = |mut client: BackupServiceClient<Connection>, request: Request<_>| async move {
            client.export(request.into_inner()).await
        };
        let mut stream = daemons.ask(Daemons::backup, message, CALL_TIMEOUT, call).await?;
        let mut counter = RecordCounter::new();
        let is_shown = self.is_stdout() && io::stdout().is_terminal();
        let now = UNIX_EPOCH + Duration::from_millis(system::runtime().clock.wall_unix_ms());
        let time = humantime::format_rfc3339_seconds(now).to_string();
        let mut backup = BackupWriter::begin(BufWriter::new(out), time)?;
        // Only the last message proves the end: a stream may also be cut off without an error.
        let mut is_last = false;
        while !is_last {
            let response = match stream.message().await {
                Err(status) if reason_name(&status).as_deref() == Some(Reason::ExportIncomplete.as_str()) => {
                    if can_be_renamed {
                        backup.end()?;
                    }
                    return Err(ExportError::Incomplete(status));
                }
                response => {
                    response?.ok_or_else(|| Status::unavailable("the daemon ended the export early"))?
                }
            };
            if response.heartbeat.is_some() {
                continue;
            }
            is_last = response.last;
            let record = response.record.filter(|record| record.record.is_some());
            let record = record.ok_or_else(|| Status::failed_precondition("the daemon has data that this command does not know: use the daemon's version of majorityd"))?;
            backup.add(&record)?;
            if !is_shown {
                counter.show(backup.records);
            }
        }
        Ok(backup.end()?)
    }
}
