"""majorityd as Celery's broker. See docs/guides/celery.md.

    broker_url = "majorityd://host-1;majorityd://host-2"
    broker_transport = "majorityd_celery:Transport"
    task_acks_late = task_reject_on_worker_lost = True

This package calls the daemons with JSON, and never imports `majorityd`. That would load gRPC, which does not survive
the forks of a worker, so its tasks could not use locks. What both need is in `_majorityd_shared`.

    _transport, _channel     what kombu calls
    _publisher               a message becomes an item, one of the _broadcasts, or goes to the _outbox
    _fetcher, _prefetch      reserve items, and decide how many
    _consumers               delivers them on Celery's loop
    _keeper                  extends their leases, and sends acks and nacks
    _worker, _requests       learn from Celery when a shutdown begins, and when a task begins and ends
    _daemons                 calls and failover
"""

from kombu.transport import TRANSPORT_ALIASES

from majorityd_celery import _signals
from majorityd_celery._errors import Refused, Unavailable
from majorityd_celery._transport import Transport

__all__ = ["Refused", "Transport", "Unavailable"]

# After a failure, kombu goes on to the next URL, and takes its scheme as the name of the transport.
TRANSPORT_ALIASES["majorityd"] = "majorityd_celery:Transport"
_signals.connect()
