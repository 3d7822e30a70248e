"""The options and warnings of schedules."""

from __future__ import annotations

import pytest
from servers import until

import majorityd


def test_occurrences_wait_for_the_last_item(client: majorityd.Client) -> None:
    schedules, queue = client.schedules, client.queue("alone")
    assert schedules.put("alone", queue="alone", every=1, skip_overlapping=True).skip_overlapping
    until(lambda: schedules.get("alone").overlaps >= 1)
    assert (schedules.get("alone").runs, queue.counts().ready) == (1, 1)
    queue.purge("ready")
    until(lambda: schedules.get("alone").runs == 2)
    schedules.delete("alone")


def test_misread_times_are_logged(client: majorityd.Client, caplog: pytest.LogCaptureFixture) -> None:
    assert not client.schedules.put("misread", queue="misread", cron="@yearly").warnings
    (warning,) = client.schedules.put("misread", queue="misread", cron="*/90 0 1 1 *").warnings
    assert "does not mean every 90 minutes" in warning
    assert [message for message in caplog.messages if "misread" in message] == [f"schedule 'misread': {warning}"]
    client.schedules.delete("misread")
