"""Schedules: items that the cluster puts at certain times."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncGenerator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timezone

from majorityd._arguments import Payload, duration, text
from majorityd._daemons import Daemons
from majorityd._items import NewItem
from majorityd._lease import log, seconds
from majorityd._proto import schedule_pb2
from majorityd._puts import to_template
from majorityd.errors import AccessDenied, NotFound


@dataclass(frozen=True)
class Schedule:
    """The state of a schedule."""

    name: str
    queue: str
    data: bytes
    cron: str | None
    zone: str | None
    every: float | None
    skip_missed: bool
    paused: bool
    #: The next five occurrences, in UTC; none while it is paused.
    next_times: Sequence[datetime]
    #: The last occurrence that put an item, and how many have.
    last_time: datetime | None
    runs: int
    #: Whether it skips occurrences while its last item is unfinished, and how many it has skipped.
    skip_overlapping: bool = False
    overlaps: int = 0
    #: How `cron` or `every` is read, if many expect something else, and why it waits if the servers don't sync.
    warnings: Sequence[str] = ()


class Schedules:
    """Each occurrence of a schedule puts exactly one item, however many daemons run, start or die."""

    def __init__(self, daemons: Daemons) -> None:
        self._daemons = daemons

    async def put(
        self,
        name: str,
        data: Payload = b"",
        *,
        queue: str,
        cron: str | None = None,
        zone: str | None = None,
        every: float | None = None,
        skip_missed: bool = False,
        skip_overlapping: bool = False,
        delay: float = 0,
        priority: int = 0,
        attributes: Mapping[str, str] | None = None,
        expires_after: float | None = None,
        group: str | None = None,
    ) -> Schedule:
        """Creates a schedule or changes it. A program may do this at each start.

        cron, zone: a line of a crontab such as "0 3 * * *", and its time zone, by default UTC.
        every: instead of `cron`, an interval in whole seconds.
        skip_missed: put nothing for missed occurrences, instead of one item for all of them.
        skip_overlapping: put nothing for an occurrence while the last item is neither done nor dead.

        Times that people often misread, such as "*/90 * * * *", cause a warning in the logger "majorityd".
        The other arguments describe the item, as for `Queue.put`, but `delay` can't be negative.
        """
        item = NewItem(
            data, delay=delay, priority=priority, attributes=attributes or {}, expires_after=expires_after, group=group
        )
        template = to_template(item)
        # Unlike the delay of a put, this one is negative only by mistake, so the daemon has to refuse it.
        if (given := duration("delay", delay)) is not None:
            template.delay.CopyFrom(given)
        request = schedule_pb2.PutScheduleRequest(
            name=text("name", name),
            queue=text("queue", queue),
            item=template,
            cron=text("cron", cron or ""),
            zone=text("zone", zone or ""),
            every=duration("every", every),
            skip_missed=skip_missed,
            skip_overlapping=skip_overlapping,
        )
        answer = await self._daemons.call("ScheduleService/PutSchedule", request, schedule_pb2.PutScheduleResponse)
        for warning in answer.schedule.warnings:
            log.warning("schedule %r: %s", name, warning)
        return _schedule(answer.schedule)

    async def get(self, name: str) -> Schedule:
        """Returns a schedule. Raises NotFound if there is none, like `pause`, `resume` and `run`."""
        request = schedule_pb2.GetScheduleRequest(name=text("name", name))
        answer = await self._daemons.call("ScheduleService/GetSchedule", request, schedule_pb2.GetScheduleResponse)
        return _schedule(answer.schedule)

    async def list(self, prefix: str = "") -> AsyncGenerator[Schedule, None]:
        """The schedules whose names start with the prefix, in the order of their names."""
        request = schedule_pb2.ListSchedulesRequest(prefix=text("prefix", prefix))
        while True:
            page = await self._daemons.call(
                "ScheduleService/ListSchedules", request, schedule_pb2.ListSchedulesResponse
            )
            for schedule in page.schedules:
                yield _schedule(schedule)
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    async def pause(self, name: str) -> None:
        """Stops the occurrences until `resume`."""
        request = schedule_pb2.PauseScheduleRequest(name=text("name", name))
        await self._daemons.call("ScheduleService/PauseSchedule", request, schedule_pb2.PauseScheduleResponse)

    async def resume(self, name: str) -> None:
        """Continues with the first occurrence from now on."""
        request = schedule_pb2.ResumeScheduleRequest(name=text("name", name))
        await self._daemons.call("ScheduleService/ResumeSchedule", request, schedule_pb2.ResumeScheduleResponse)

    async def delete(self, name: str) -> None:
        """Deletes a schedule if it exists. Its items stay."""
        request = schedule_pb2.DeleteScheduleRequest(name=text("name", name))
        with contextlib.suppress(NotFound):
            await self._daemons.call("ScheduleService/DeleteSchedule", request, schedule_pb2.DeleteScheduleResponse)

    async def run(self, name: str) -> str:
        """Puts the schedule's item now, and returns its id. After OutcomeUnknown, a repeat may put a second one."""
        # The call is made only once. So a read finds a daemon that answers.
        with contextlib.suppress(AccessDenied):
            await self.get(name)
        request, reply = schedule_pb2.RunScheduleRequest(name=text("name", name)), schedule_pb2.RunScheduleResponse
        return (
            await self._daemons.current.call("ScheduleService/RunSchedule", request, reply, self._daemons.timeout)
        ).id


def _schedule(schedule: schedule_pb2.Schedule) -> Schedule:
    return Schedule(
        name=schedule.name,
        queue=schedule.queue,
        data=schedule.item.payload,
        cron=schedule.cron or None,
        zone=schedule.zone or None,
        every=seconds(schedule.every) or None,
        skip_missed=schedule.skip_missed,
        paused=schedule.paused,
        next_times=[time.ToDatetime(timezone.utc) for time in schedule.next_times],
        last_time=schedule.last_time.ToDatetime(timezone.utc) if schedule.HasField("last_time") else None,
        runs=schedule.runs,
        skip_overlapping=schedule.skip_overlapping,
        overlaps=schedule.overlaps,
        warnings=list(schedule.warnings),
    )
