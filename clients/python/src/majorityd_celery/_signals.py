"""Receivers for Celery's signals. A producer loads none of the worker's modules."""

from __future__ import annotations

import uuid
from typing import Any

from celery import signals

from majorityd_celery._messages import ITEM_ID


def connect() -> None:
    signals.before_task_publish.connect(_name_item)
    signals.worker_init.connect(_prepare_worker)


def _name_item(properties: dict[str, Any], **_: object) -> None:
    """Celery 5.7 repeats the publish of a callback by itself, with new properties for kombu each time."""
    properties[ITEM_ID] = uuid.uuid4().hex


def _prepare_worker(sender: Any, **_: object) -> None:
    with sender.app.connection_for_read() as connection:
        if connection.transport.driver_type == "majorityd":
            from majorityd_celery import _worker

            _worker.prepare(sender.app)
