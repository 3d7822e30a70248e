//! `majorityd once`: runs a command on one of many hosts, once in each period.
//!
//! The hosts take turns under a lock. The first one whose command succeeds writes into a key when it
//! was called. The others find that there and don't run the command. `LastRun` decides when the
//! next run is due.

use std::ffi::OsString;
use std::time::{Duration, SystemTime};

use clap::Args;
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::{EXIT_LOST, EXIT_OK};
use majorityd_command::failure::Failed;
use majorityd_command::message::say;

use super::leased_command::{End, status_code};
use super::lock::{Guard, HoldFlags, NotHeld, finish, run_command};
use crate::client::{CALL_TIMEOUT, Daemons, KeyStub, Lock, to_proto};
use crate::config::duration::misreading;
use crate::proto::v1;
use crate::runtime::system;

/// The names of the lock and the key start with this.
const PREFIX: &str = crate::types::limits::ONCE_PREFIX;
/// With a longer period, the key would have to live longer than daemons allow by default: see
/// [`KEY_TTL_PERIODS`].
const EVERY_MAX: Duration = Duration::from_secs(180 * 86_400);
/// The TTL of the key, in periods. After one period, the next run is due by every rule.
const KEY_TTL_PERIODS: u32 = 2;

/// The command line of `majorityd once`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples, for the crontab of every host:
  30 1 * * *  majorityd once nightly --every 24h -- ./report.sh
  0 3 1 * *   majorityd once invoices --every 30d -- ./send-invoices.sh

When a run is due, with --every 24h as an example:
  - Never within 6 hours of the last run (25 % of the period). Such a call counts as the same job,
    started a little later on another host.
  - Otherwise at the first call of each day in UTC. Periods are counted from 1970.
  - If cron calls only once a day, also 21.6 hours after the last run (90 %), or 14.4 hours after a
    late one (60 %). So the job also runs after a night of 23 hours.

Exit codes:
  0   COMMAND succeeded here or on another host, or another host still runs it
  the exit code of COMMAND, or 128+n if signal n ended it
  64  invalid command line or argument
  69  no daemon answers, or no quorum of nodes
  75  the servers are too full for the lock or the key
  76  the lock was lost while COMMAND ran; COMMAND was ended, or stderr names what still runs
  126 COMMAND can't be run
  127 COMMAND was not found")]
pub struct OnceArgs {
    /// Name of the job, the same on all hosts
    #[arg(value_name = "KEY")]
    key: String,

    /// How often the job runs: 24h for each night, 30d for each month
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    every: Duration,

    /// How to hold the lock.
    #[command(flatten)]
    hold: HoldFlags,

    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,

    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

fn parse_period(text: &str) -> Result<Duration, String> {
    let length = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if (Duration::from_secs(1)..=EVERY_MAX).contains(&length) {
        Ok(length)
    } else {
        let read = misreading(text).map(|read| format!(", and {read}"));
        Err(format!("must be from 1s to 180days{}", read.unwrap_or_default()))
    }
}

/// The last successful run, as the key tells it.
///
/// Cron calls in local time, and once per period, so the time between two calls varies. Other callers
/// ask every few minutes and rely on fixed periods. The value says which of them calls:
///
/// * `2027-03-28T00:30:00.000000Z single`: when `once` was called for the run. There was no other call
///   since, except those of other hosts.
/// * `2027-03-28T00:30:00.000Z single`: the same, and the run may have been late. A word for that would make the value
///   unreadable for a host with version 1.2, which would then run the command again.
/// * `2027-03-28T00:30:00.000Z`: there was one. The time may also be the start of the period.
#[derive(Debug, PartialEq, Eq)]
struct LastRun {
    /// Since 1970.
    called_at: Duration,
    is_single: bool,
    /// Cron's next call will come early, counted from this run.
    is_late: bool,
}

const SINGLE: &str = " single";

/// The decision about one call.
#[derive(Debug, PartialEq, Eq)]
enum Turn {
    Run,
    /// Nothing: the command has succeeded in this period.
    Done,
    /// The same, and the key has to say that calls come more often than runs.
    DoneOften,
}

impl LastRun {
    /// A run that was called at `now`, after the run `before`.
    fn new(before: Option<&Self>, now: Duration, every: Duration) -> Self {
        // After a shorter delay, the usual rule accepts the next call. After a longer one, no rule does.
        let late = every * 11 / 10..=every * 7 / 5;
        let is_late = before
            .is_some_and(|before| before.is_single && late.contains(&now.saturating_sub(before.called_at)));
        Self { called_at: now, is_single: true, is_late }
    }

    fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?;
        let (time, is_single) = text.strip_suffix(SINGLE).map_or((text, false), |time| (time, true));
        let called_at = humantime::parse_rfc3339(time).ok()?.duration_since(SystemTime::UNIX_EPOCH).ok()?;
        let is_late = time.len() == "2027-03-28T00:30:00.000Z".len();
        Some(Self { called_at, is_single, is_late })
    }

    fn text(&self) -> String {
        let format =
            if self.is_late { humantime::format_rfc3339_millis } else { humantime::format_rfc3339_micros };
        let time = format(SystemTime::UNIX_EPOCH + self.called_at);
        format!("{time}{}", if self.is_single { SINGLE } else { "" })
    }

    /// Decides about a call at `now`. A host whose clock is behind may see a run in the future.
    fn turn(&self, now: Duration, every: Duration) -> Turn {
        let passed = now.saturating_sub(self.called_at);
        let period = |time: Duration| time.as_millis() / every.as_millis();
        let is_other_host = passed < every / 4;
        // With less, a host in another time zone would count as the next call.
        let gap_min = if self.is_late { every * 3 / 5 } else { every * 9 / 10 };
        let is_next_of_cron = self.is_single && passed >= gap_min;
        if is_other_host {
            Turn::Done
        } else if is_next_of_cron || period(now) > period(self.called_at) {
            Turn::Run
        } else if self.is_single {
            Turn::DoneOften
        } else {
            Turn::Done
        }
    }
}

impl OnceArgs {
    /// Runs the command unless it has succeeded in this period. Returns the exit code.
    pub async fn run(self) -> u8 {
        finish(self.hold.quiet, self.run_once()).await
    }

    async fn run_once(&self) -> Result<u8, u8> {
        let client = self.client.connect()?;
        let mut daemons = client.daemons();
        let now = Duration::from_millis(system::runtime().clock.wall_unix_ms());
        if self.due_run(&mut daemons, now).await?.is_none() {
            return Ok(EXIT_OK);
        }
        let mut guard = Guard::new(client)?.waiting_silently();
        // Wait while another host runs the command: it may fail.
        let lock = match guard.acquire(&[self.name()], self.hold.options(self.every * 3 / 5)).await {
            Ok(lock) => lock,
            // Another host still runs the command, and the next call may be due.
            Err(NotHeld::Contended(_)) => return Ok(EXIT_OK),
            Err(NotHeld::Lost(code) | NotHeld::Code(code)) => return Err(code),
        };
        let code = match self.due_run(&mut daemons, now).await {
            Ok(None) => EXIT_OK,
            Ok(Some(run)) => self.run_under(&lock, &mut guard, &mut daemons, run).await,
            Err(code) => code,
        };
        lock.finish().await;
        Ok(code)
    }

    async fn run_under(&self, lock: &Lock, guard: &mut Guard, daemons: &mut Daemons, run: LastRun) -> u8 {
        match run_command(lock, &self.command, self.hold.detach, &mut guard.signals).await {
            Ok(End::Exited(status)) if status.success() => {
                let fence = v1::Fence { lock: self.name(), token: lock.fencing_token() };
                let message = v1::SetRequest { fence: Some(fence), ..self.write(&run) };
                let written = daemons.write(message).await;
                written.map_or_else(
                    |status| {
                        say("the command succeeded, but that could not be recorded: it may run again in this period");
                        Failed::Call(status).print(daemons)
                    },
                    |_| EXIT_OK,
                )
            }
            Ok(End::Exited(status)) => {
                say("the command failed; the next host tries it, or the next call in this period");
                status_code(status)
            }
            Ok(End::LeaseLost | End::Abandoned) => EXIT_LOST,
            Err(code) => code,
        }
    }

    fn name(&self) -> String {
        format!("{PREFIX}{}", self.key)
    }

    /// The run for a call at `now`. `None` if the command has succeeded in its period.
    async fn due_run(&self, daemons: &mut Daemons, now: Duration) -> Result<Option<LastRun>, u8> {
        let message = v1::GetRequest { key: self.name() };
        let call = |mut client: KeyStub, message| async move { client.get(message).await };
        let found = daemons.ask_or_repeat(Daemons::keys, message, CALL_TIMEOUT, call).await;
        let found = found.map_err(|status| Failed::Call(status).print(daemons))?.key_value;
        let Some((last, version)) = found.and_then(|key| Some((LastRun::parse(&key.value)?, key.version)))
        else {
            return Ok(Some(LastRun::new(None, now, self.every)));
        };
        let turn = last.turn(now, self.every);
        if turn == Turn::DoneOften {
            let precondition = Some(v1::set_request::Precondition::Version(version));
            let often = LastRun { is_single: false, ..last };
            // If this fails, the next call writes it.
            let _ = daemons.write(v1::SetRequest { precondition, ..self.write(&often) }).await;
        }
        Ok((turn == Turn::Run).then(|| LastRun::new(Some(&last), now, self.every)))
    }

    fn write(&self, run: &LastRun) -> v1::SetRequest {
        v1::SetRequest {
            key: self.name(),
            content: Some(v1::set_request::Content::Text(run.text())),
            ttl: Some(to_proto(self.every * KEY_TTL_PERIODS)),
            ..v1::SetRequest::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;

    /// The key, and the calls that ran the command.
    #[derive(Default)]
    struct Job {
        every: u64,
        last: Option<LastRun>,
        runs: Vec<u64>,
    }

    impl Job {
        /// The runs of these calls, which are given in seconds since 1970.
        fn runs(every: u64, calls: impl IntoIterator<Item = u64>) -> Vec<u64> {
            let mut job = Self { every, ..Self::default() };
            calls.into_iter().for_each(|call| job.call(call));
            job.runs
        }

        fn call(&mut self, second: u64) {
            let now = Duration::from_secs(second);
            let turn =
                self.last.as_ref().map_or(Turn::Run, |last| last.turn(now, Duration::from_secs(self.every)));
            match turn {
                Turn::Run => {
                    self.runs.push(second);
                    self.last = Some(LastRun::new(self.last.as_ref(), now, Duration::from_secs(self.every)));
                }
                Turn::Done => {}
                Turn::DoneOften => self.last.as_mut().unwrap().is_single = false,
            }
        }
    }

    /// Seconds since 1970.
    fn at(time: &str) -> u64 {
        let time = humantime::parse_rfc3339_weak(time).unwrap();
        time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs()
    }

    #[test]
    fn nightly_job_runs_every_night() {
        // Every minute of the day in Berlin, while summer time begins and ends.
        for (begin, change) in [("2027-03-25T00:00:00", -1), ("2027-10-28T00:00:00", 1)] {
            for minute in 0..24 * 60 {
                let night = |day: u64| at(begin) + day * DAY + minute * MINUTE;
                let calls: Vec<u64> = (0..9)
                    .map(|day| night(day).saturating_add_signed(if day > 3 { change * 3_600 } else { 0 }))
                    .collect();
                assert_eq!(Job::runs(DAY, calls.clone()), calls, "{begin} {minute}");
            }
        }
    }

    #[test]
    fn monthly_job_runs_every_month() {
        let months = (2026..2036).flat_map(|year| (1..=12).map(move |month| (year, month)));
        let calls: Vec<u64> =
            months.map(|(year, month)| at(&format!("{year}-{month:02}-01T03:00:00"))).collect();
        for days in [28, 30, 31] {
            assert_eq!(Job::runs(days * DAY, calls.clone()), calls, "{days}");
        }
    }

    #[test]
    fn one_of_many_hosts_runs_the_job() {
        for every in [5 * MINUTE, HOUR, DAY] {
            // Their clocks differ, and cron starts them within half a minute.
            let calls = (1..100).flat_map(|count| [0, 3, 1, 29, 30].map(|late| count * every - 15 + late));
            let runs = Job::runs(every, calls);
            assert_eq!(runs.len(), 99, "{every}");
        }
    }

    /// The calls of a host with this time zone for 20 days. From the tenth day on, its clock is moved by `shift`.
    fn nightly_calls(zone: u64, shift: i64) -> impl Iterator<Item = u64> {
        let first = at("2027-03-15T01:30:00") - zone;
        (0..20).map(move |day| (first + day * DAY).saturating_add_signed(if day < 10 { 0 } else { shift }))
    }

    #[test]
    fn hosts_in_any_two_time_zones_run_the_job_once_a_day() {
        // All zones are multiples of a quarter of an hour, and they span 26 hours.
        let zones = || (0..=26 * 4).map(|quarters| quarters * 15 * MINUTE);
        for (one, other) in zones().flat_map(|one| zones().map(move |other| (one, other))) {
            for shift in [0, -3_600, 3_600] {
                let mut calls: Vec<u64> = nightly_calls(one, shift).chain(nightly_calls(other, 0)).collect();
                calls.sort_unstable();
                let mut runs = Job::runs(DAY, calls);
                // On the first and last days, only one host may call.
                runs.retain(|run| (at("2027-03-17T00:00:00")..at("2027-04-02T00:00:00")).contains(run));
                let odd_gaps = runs.windows(2).filter(|pair| pair[1] - pair[0] != DAY).count();
                // Summer time can move a call into another day of UTC, and the job to the other host.
                let (odd_gaps_max, counts) = if shift == 0 { (0, 16..=16) } else { (2, 15..=17) };
                assert!(
                    odd_gaps <= odd_gaps_max && counts.contains(&runs.len()),
                    "{one} {other} {shift}: {runs:?}"
                );
            }
        }
    }

    #[test]
    fn repeated_hour_at_the_end_of_summer_time_has_no_second_run() {
        let night = at("2027-11-07T05:30:00");
        assert_eq!(Job::runs(DAY, [night, night + HOUR, night + 25 * HOUR]), [night, night + 25 * HOUR]);
    }

    #[test]
    fn run_after_a_late_one_is_not_left_out() {
        let night = at("2027-06-01T23:30:00");
        let calls = [night, night + DAY + 9 * HOUR, night + 2 * DAY, night + 3 * DAY];
        assert_eq!(Job::runs(DAY, calls), calls);
    }

    #[test]
    fn frequent_calls_run_the_job_once_in_each_period() {
        for (every, interval) in [(DAY, 5 * MINUTE), (DAY, 12 * HOUR), (HOUR, 30 * MINUTE), (HOUR, MINUTE)] {
            let begin = at("2027-03-25T00:00:00");
            let runs = Job::runs(every, (0..10 * every / interval).map(|count| begin + count * interval));
            let expected: Vec<u64> = (0..10).map(|period| begin + period * every).collect();
            assert_eq!(runs, expected, "{every} {interval}");
        }
    }

    #[test]
    fn stored_time_may_be_the_start_of_the_period() {
        let day = Duration::from_secs(DAY);
        let call = Duration::from_secs(at("2027-03-28T23:30:00"));
        // The rest of that period is done.
        let last = LastRun::parse(b"2027-03-28T00:00:00.000Z").unwrap();
        assert_eq!((last.turn(call, day), last.turn(call + day / 24, day)), (Turn::Done, Turn::Run));
    }

    #[test]
    fn last_run_is_read_as_written() {
        let call = Duration::from_secs(at("2027-03-28T23:30:00"));
        for (is_single, is_late) in [(true, false), (true, true), (false, false), (false, true)] {
            let run = LastRun { called_at: call, is_single, is_late };
            assert_eq!(LastRun::parse(run.text().as_bytes()), Some(run));
        }
    }

    #[test]
    fn period_has_limits() {
        assert!(
            parse_period("24h").is_ok() && parse_period("500ms").is_err() && parse_period("1year").is_err()
        );
    }
}
