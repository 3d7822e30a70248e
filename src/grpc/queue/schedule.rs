//! `ScheduleService`.

use tonic::Status;

use super::content::size_of;
use crate::client::reason::{Reason, Retry};
use crate::grpc::call::{Call, failed, failed_with};
use crate::grpc::fields::{Fields, ListRequest, ValidationLimits, duration, page_token_from, timestamp};
use crate::grpc::violation::Invalid;
use crate::proto::v1;
use crate::proto::v1::new_item::Content;
use crate::queue::NewItem;
use crate::types::ids::ScheduleName;
use crate::types::limits;
use crate::workflow::{InvalidTiming, Schedule, ScheduleSpec, Timing};

/// How many of the next occurrences an answer has.
const UPCOMING: usize = 5;
const NOT_DURABLE: &str = "it puts no items while too many servers are not known to sync each write; `majorityd status` \
                           says what to do";

/// Creates or changes a schedule.
pub async fn put(call: Call<'_>, request: v1::PutScheduleRequest) -> Result<v1::PutScheduleResponse, Status> {
    let (name, spec) = call.parse(request, |request, limits| {
        let mut fields = Fields::new(limits);
        let parsed = fields.schedule(request);
        fields.finish(parsed)
    })?;
    let schedule = call.api.workflows.schedules.put(&name, spec, call.deadline()).await.map_err(failed)?;
    Ok(v1::PutScheduleResponse { schedule: Some(answer(&call, &name, schedule)) })
}

/// All schedules.
pub async fn list(
    call: Call<'_>,
    request: v1::ListSchedulesRequest,
) -> Result<v1::ListSchedulesResponse, Status> {
    let ListRequest { prefix, page_size, after } = call.parse(request, |request, limits| {
        let mut fields = Fields::new(limits);
        let parsed = fields.list(&request.prefix, request.page_size, &request.page_token);
        fields.finish(parsed)
    })?;
    let page_size = page_size.min(limits::SCHEDULES_PAGE_SIZE_MAX);
    let (page, next) = call
        .api
        .workflows
        .schedules
        .list(&prefix, page_size, &after, call.deadline())
        .await
        .map_err(failed)?;
    Ok(v1::ListSchedulesResponse {
        schedules: page.into_iter().map(|(name, schedule)| answer(&call, &name, schedule)).collect(),
        next_page_token: next.as_deref().map(page_token_from).unwrap_or_default(),
    })
}

/// A schedule with its next times.
pub async fn get(call: Call<'_>, request: v1::GetScheduleRequest) -> Result<v1::GetScheduleResponse, Status> {
    let name = call.parse(request.name, parse_name)?;
    let schedule = call.api.workflows.schedules.get(&name, call.deadline()).await.map_err(failed)?;
    Ok(v1::GetScheduleResponse { schedule: Some(answer(&call, &name, schedule)) })
}

/// Stops the occurrences.
pub async fn pause(
    call: Call<'_>,
    request: v1::PauseScheduleRequest,
) -> Result<v1::PauseScheduleResponse, Status> {
    let name = call.parse(request.name, parse_name)?;
    let schedule = call.api.workflows.schedules.pause(&name, call.deadline()).await.map_err(failed)?;
    Ok(v1::PauseScheduleResponse { schedule: Some(answer(&call, &name, schedule)) })
}

/// Continues the occurrences.
pub async fn resume(
    call: Call<'_>,
    request: v1::ResumeScheduleRequest,
) -> Result<v1::ResumeScheduleResponse, Status> {
    let name = call.parse(request.name, parse_name)?;
    let resume =
        call.api.workflows.schedules.resume(&name, |queue| call.caller.permit_put(queue), call.deadline());
    let schedule = resume.await.map_err(failed)??;
    Ok(v1::ResumeScheduleResponse { schedule: Some(answer(&call, &name, schedule)) })
}

/// Puts the item of a schedule now.
pub async fn run(call: Call<'_>, request: v1::RunScheduleRequest) -> Result<v1::RunScheduleResponse, Status> {
    let name = call.parse(request.name, parse_name)?;
    let run = call.api.workflows.schedules.run(&name, |queue| call.caller.permit_put(queue), call.deadline());
    let id = run.await.map_err(failed_with(Retry::Unsafe))??;
    Ok(v1::RunScheduleResponse { id: id.to_string() })
}

/// Removes a schedule.
pub async fn delete(
    call: Call<'_>,
    request: v1::DeleteScheduleRequest,
) -> Result<v1::DeleteScheduleResponse, Status> {
    let name = call.parse(request.name, parse_name)?;
    call.api.workflows.schedules.delete(&name, call.deadline()).await.map_err(failed)?;
    Ok(v1::DeleteScheduleResponse {})
}

fn parse_name(name: String, limits: &ValidationLimits) -> Result<ScheduleName, Invalid> {
    let mut fields = Fields::new(limits);
    let name = fields.name_of("name", &name, ScheduleName::parse);
    fields.finish(name)
}

impl Fields<'_> {
    pub(in crate::grpc) fn schedule(
        &mut self,
        request: v1::PutScheduleRequest,
    ) -> Option<(ScheduleName, ScheduleSpec)> {
        let name = self.name_of("name", &request.name, ScheduleName::parse);
        let queue = self.queue("queue", &request.queue);
        let timing = self.timing(&request);
        let item = self.scheduled_item(request.item.unwrap_or_default());
        let skips_missed = request.skip_missed;
        let skips_overlapping = request.skip_overlapping;
        Some((
            name?,
            ScheduleSpec { queue: queue?, item: item?, timing: timing?, skips_missed, skips_overlapping },
        ))
    }

    fn scheduled_item(&mut self, mut item: v1::NewItem) -> Option<NewItem> {
        if item.id.is_some() {
            return self.refuse(
                "item.id",
                Reason::InvalidItemId,
                "must not be set: each occurrence has an id of its own".to_owned(),
                vec![],
            );
        }
        self.bytes_within(
            "item",
            size_of(&item),
            limits::EFFECTS_BYTES_MAX,
            ["item_bytes", "item_bytes_max"],
        )?;
        item.content.get_or_insert(Content::Text(String::new()));
        self.inside("item.", |fields| fields.new_item(item))
    }

    fn timing(&mut self, request: &v1::PutScheduleRequest) -> Option<Timing> {
        let every = self.duration_within(
            ("every", Reason::InvalidSchedule),
            request.every.as_ref(),
            limits::SCHEDULE_INTERVALS,
            ["every", "every_min", "every_max"],
        )?;
        let (field, rule) = match (request.cron.as_str(), request.zone.as_str(), every) {
            ("", _, None) => ("cron", "is missing: set `cron` or `every`".to_owned()),
            ("", "", Some(every)) if every.subsec_nanos() == 0 => return Some(Timing::Every(every)),
            ("", "", Some(_)) => ("every", "must be whole seconds".to_owned()),
            (_, _, Some(_)) => ("every", "must not be set together with `cron` or `zone`".to_owned()),
            (cron, zone, None) => match Timing::cron(cron, if zone.is_empty() { "UTC" } else { zone }) {
                Ok(timing) => return Some(timing),
                Err(error @ InvalidTiming::Zone(_)) => ("zone", error.to_string()),
                Err(error) => ("cron", error.to_string()),
            },
        };
        self.refuse(field, Reason::InvalidSchedule, rule, vec![])
    }
}

/// The schedule, with the reason if it must wait.
fn answer(call: &Call<'_>, name: &ScheduleName, schedule: Schedule) -> v1::Schedule {
    let mut schedule = view(name, schedule);
    if !schedule.paused && !call.api.observer.takes_additions() {
        schedule.warnings.push(NOT_DURABLE.to_owned());
    }
    schedule
}

pub(in crate::grpc) fn view(name: &ScheduleName, schedule: Schedule) -> v1::Schedule {
    let upcoming: Vec<u64> = schedule.upcoming().take(UPCOMING).collect();
    let ScheduleSpec { queue, item: NewItem { content, delay, .. }, timing, skips_missed, skips_overlapping } =
        schedule.spec;
    let (cron, zone, every) = match timing.clone() {
        Timing::Every(interval) => (String::new(), String::new(), Some(duration(interval))),
        Timing::Cron { expression, zone } => (expression, zone, None),
    };
    let item = v1::NewItem {
        id: None,
        content: Some(Content::Payload(content.payload)),
        priority: content.priority,
        delay: (!delay.is_zero()).then(|| duration(delay)),
        attributes: content.attributes.into_iter().collect(),
        expires_after: content.expires_after.map(duration),
        group: content.group.map(|group| group.to_string()),
    };
    v1::Schedule {
        name: name.to_string(),
        queue: queue.to_string(),
        item: Some(item),
        cron,
        zone,
        every,
        skip_missed: skips_missed,
        paused: schedule.next_unix_ms.is_none(),
        next_local_times: upcoming.iter().map(|time| timing.local_time(*time)).collect(),
        next_times: upcoming.into_iter().map(timestamp).collect(),
        last_time: schedule.last_unix_ms.map(timestamp),
        runs: schedule.runs,
        skip_overlapping: skips_overlapping,
        overlaps: schedule.overlaps,
        manual_item_id: schedule.manual_id.map(|id| id.to_string()).unwrap_or_default(),
        warnings: timing.warnings(),
    }
}
