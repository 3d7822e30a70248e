//! `majorityd schedule`: puts, shows, pauses, runs and deletes schedules.

use std::io;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::EXIT_OK;
use majorityd_command::failure::Failed;
use majorityd_command::output::{Output, one_line, printable, quoted_if_needed, table};

use super::put::ItemFlags;
use super::show::{attributes, block, setting, time};
use crate::cli::input::read_all;
use crate::cli::misread::print_warning;
use crate::cli::pages::all_pages;
use crate::client::{CALL_TIMEOUT, Daemons, ScheduleStub, request, to_proto};
use crate::proto::v1;
use crate::proto::v1::new_item::Content;

/// The command line of `majorityd schedule`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd schedule put nightly --queue reports --cron '0 3 * * *' --zone Europe/Berlin
  majorityd queue work reports -- ./report.sh

Exit codes:
  0   success
  1   refused, or no such schedule
  64  invalid command line or argument
  69  no daemon answers, no quorum of nodes, or the outcome is unknown
  75  a temporary failure: retry later")]
pub struct ScheduleArgs {
    /// The subcommand.
    #[command(subcommand)]
    command: ScheduleCommand,
    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, global = true)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum ScheduleCommand {
    /// Create or change a schedule
    ///
    /// A schedule that exists stays paused if it is. It keeps its next occurrence if its times are the
    /// same.
    #[command(after_help = "\
Example:
  majorityd schedule put poll --queue feeds --every 15m --skip-missed")]
    Put(Box<Put>),
    /// Show a schedule and its next five times
    #[command(
        visible_alias = "show",
        after_help = "\
Example:
  majorityd schedule get nightly"
    )]
    Get(OneSchedule),
    /// List schedules
    #[command(
        visible_alias = "list",
        after_help = "\
Example:
  majorityd schedule ls billing/"
    )]
    Ls(List),
    /// Put no items until the schedule is resumed
    #[command(after_help = "\
Example:
  majorityd schedule pause nightly")]
    Pause(OneSchedule),
    /// Continue with the first occurrence from now on
    #[command(after_help = "\
Example:
  majorityd schedule resume nightly")]
    Resume(OneSchedule),
    /// Put the schedule's item now and print its id
    #[command(after_help = "\
Example:
  majorityd schedule run nightly")]
    Run(OneSchedule),
    /// Delete a schedule; its items stay
    #[command(
        visible_alias = "rm",
        after_help = "\
Example:
  majorityd schedule delete nightly"
    )]
    Delete(OneSchedule),
}

#[derive(Debug, Args)]
struct OneSchedule {
    /// The schedule
    name: String,
}

#[derive(Debug, Args)]
struct List {
    /// Only schedules that start with this prefix
    #[arg(default_value = "")]
    prefix: String,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("times").args(["cron", "every"]).required(true)))]
struct Put {
    /// The schedule
    name: String,
    /// The payload of its items, or - to read it from stdin [default: empty]
    payload: Option<String>,
    /// The queue for its items
    #[arg(long)]
    queue: String,
    /// Minute, hour, day, month and weekday as in a crontab, or a word such as @daily
    #[arg(long, value_name = "EXPRESSION")]
    cron: Option<String>,
    /// The time zone of --cron, such as Europe/Berlin [default: UTC]
    #[arg(long, conflicts_with = "every")]
    zone: Option<String>,
    /// Run at the multiples of this interval: 15m means :00, :15, :30 and :45
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    every: Option<Duration>,
    /// Put nothing for missed occurrences [default: one item for all of them]
    #[arg(long)]
    skip_missed: bool,
    /// Put nothing for an occurrence while the last item is neither done nor dead
    #[arg(long)]
    skip_overlapping: bool,
    /// The other properties of its items.
    #[command(flatten)]
    item: ItemFlags,
}

impl ScheduleArgs {
    /// Runs the subcommand. Returns the exit code.
    pub async fn run(self) -> u8 {
        let mut daemons = match self.client.connect() {
            Ok(client) => client.daemons(),
            Err(code) => return code,
        };
        self.command
            .run(&mut daemons, self.output)
            .await
            .map_or_else(|failed| failed.print(&daemons), |()| EXIT_OK)
    }
}

impl ScheduleCommand {
    async fn run(self, daemons: &mut Daemons, output: Output) -> Result<(), Failed> {
        match self {
            Self::Put(put) => put.run(daemons, output).await?,
            Self::Ls(list) => list.run(daemons, output).await?,
            Self::Run(schedule) => schedule.run_now(daemons, output).await?,
            Self::Get(OneSchedule { name }) => {
                let call =
                    |mut client: ScheduleStub, message| async move { client.get_schedule(message).await };
                let answer = daemons
                    .ask(Daemons::schedules, v1::GetScheduleRequest { name }, CALL_TIMEOUT, call)
                    .await?;
                print_warnings(&answer.schedule);
                output.print(answer, |answer| schedule_text(answer.schedule));
            }
            Self::Pause(OneSchedule { name }) => {
                let call =
                    |mut client: ScheduleStub, message| async move { client.pause_schedule(message).await };
                let answer = daemons
                    .ask(Daemons::schedules, v1::PauseScheduleRequest { name }, CALL_TIMEOUT, call)
                    .await?;
                output.print(answer, |answer| schedule_text(answer.schedule));
            }
            Self::Resume(OneSchedule { name }) => {
                let call =
                    |mut client: ScheduleStub, message| async move { client.resume_schedule(message).await };
                let answer = daemons
                    .ask(Daemons::schedules, v1::ResumeScheduleRequest { name }, CALL_TIMEOUT, call)
                    .await?;
                output.print(answer, |answer| schedule_text(answer.schedule));
            }
            Self::Delete(OneSchedule { name }) => {
                let text = format!("deleted the schedule {:?}", printable(&name));
                let call =
                    |mut client: ScheduleStub, message| async move { client.delete_schedule(message).await };
                let answer = daemons
                    .ask(Daemons::schedules, v1::DeleteScheduleRequest { name }, CALL_TIMEOUT, call)
                    .await?;
                output.print(answer, |_| text);
            }
        }
        Ok(())
    }
}

impl Put {
    async fn run(self, daemons: &mut Daemons, output: Output) -> Result<(), Failed> {
        let content = match self.payload.unwrap_or_default() {
            dash if dash == "-" => {
                let read = read_all(io::stdin().lock());
                Content::Payload(
                    read.map_err(|error| Failed::Usage(format!("can't read stdin: {error}")))?.into(),
                )
            }
            text => Content::Text(text),
        };
        let message = v1::PutScheduleRequest {
            name: self.name,
            queue: self.queue,
            item: Some(self.item.item(content)),
            cron: self.cron.unwrap_or_default(),
            zone: self.zone.unwrap_or_default(),
            every: self.every.map(to_proto),
            skip_missed: self.skip_missed,
            skip_overlapping: self.skip_overlapping,
        };
        let call = |mut client: ScheduleStub, message| async move { client.put_schedule(message).await };
        let answer = daemons.ask(Daemons::schedules, message, CALL_TIMEOUT, call).await?;
        print_warnings(&answer.schedule);
        output.print(answer, |answer| schedule_text(answer.schedule));
        Ok(())
    }
}

impl OneSchedule {
    async fn run_now(self, daemons: &mut Daemons, output: Output) -> Result<(), Failed> {
        // A second attempt could put a second item. So a read finds a daemon that answers.
        let call = |mut client: ScheduleStub, message| async move { client.get_schedule(message).await };
        let _ = daemons
            .ask(Daemons::schedules, v1::GetScheduleRequest { name: self.name.clone() }, CALL_TIMEOUT, call)
            .await;
        let answer = daemons
            .schedules()
            .run_schedule(request(v1::RunScheduleRequest { name: self.name }, CALL_TIMEOUT))
            .await?
            .into_inner();
        output.print(answer, |answer| one_line(&answer.id));
        Ok(())
    }
}

impl List {
    async fn run(self, daemons: &mut Daemons, output: Output) -> Result<(), Failed> {
        let call = |mut client: ScheduleStub, message| async move { client.list_schedules(message).await };
        let schedules = all_pages(async |page_token| {
            let message = v1::ListSchedulesRequest { prefix: self.prefix.clone(), page_size: 0, page_token };
            let page = daemons.ask(Daemons::schedules, message, CALL_TIMEOUT, call).await?;
            Ok((page.schedules, page.next_page_token))
        });
        let all = v1::ListSchedulesResponse { schedules: schedules.await?, ..Default::default() };
        let row = |schedule: &v1::Schedule| {
            let next =
                schedule.next_local_times.first().map_or(without_next(schedule), String::as_str).to_owned();
            vec![
                schedule.name.clone(),
                schedule.queue.clone(),
                times(schedule),
                next,
                schedule.runs.to_string(),
            ]
        };
        print_warnings(&all.schedules);
        let rows: Vec<_> = all.schedules.iter().map(row).collect();
        output.print(all, |_| table(&["NAME", "QUEUE", "TIMES", "NEXT", "RUNS"], &rows));
        Ok(())
    }
}

fn print_warnings<'a>(schedules: impl IntoIterator<Item = &'a v1::Schedule>) {
    for v1::Schedule { name, warnings, .. } in schedules {
        warnings.iter().for_each(|warning| print_warning(&format!("schedule {name:?}: {warning}")));
    }
}

/// Stands for the next time of a schedule that has none.
fn without_next(schedule: &v1::Schedule) -> &'static str {
    if schedule.paused { "paused" } else { "never" }
}

fn times(schedule: &v1::Schedule) -> String {
    match schedule.every {
        Some(_) => format!("every {}", setting(schedule.every)),
        None => format!("{} ({})", schedule.cron, schedule.zone),
    }
}

fn schedule_text(schedule: Option<v1::Schedule>) -> String {
    let schedule = schedule.unwrap_or_default();
    let mut rows = vec![
        ("schedule", schedule.name.clone()),
        ("queue", schedule.queue.clone()),
        ("times", times(&schedule)),
        ("if missed", if schedule.skip_missed { "skip" } else { "put once" }.to_owned()),
        ("runs", schedule.runs.to_string()),
        ("last", time(schedule.last_time.as_ref())),
    ];
    rows.extend(schedule.skip_overlapping.then(|| ("overlaps", format!("{} skipped", schedule.overlaps))));
    rows.extend(schedule.next_local_times.is_empty().then(|| ("next", without_next(&schedule).to_owned())));
    rows.extend(schedule.next_local_times.into_iter().map(|time| ("next", time)));
    let item = schedule.item.unwrap_or_default();
    rows.extend(item.group.map(|group| ("group", group)));
    rows.extend((item.priority != 0).then(|| ("priority", item.priority.to_string())));
    rows.extend(item.delay.map(|delay| ("delay", setting(Some(delay)))));
    rows.extend(item.expires_after.map(|after| ("expires after", setting(Some(after)))));
    rows.extend(attributes(&item.attributes));
    if let Some(Content::Payload(payload)) = item.content {
        rows.push(("payload", quoted_if_needed(&payload)));
    }
    block(&rows)
}
