"""What all connections of a process to one cluster share."""

from __future__ import annotations

from majorityd_celery._bindings import Bindings
from majorityd_celery._daemons import Daemons
from majorityd_celery._keeper import Keeper
from majorityd_celery._native import PerProcess
from majorityd_celery._outbox import Outbox
from majorityd_celery._settings import Settings


class Cluster:
    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.daemons = Daemons(settings)
        self.keeper = Keeper(self.daemons)
        self.bindings = Bindings(settings)
        self.outbox = Outbox(self.daemons, self.bindings)

    @staticmethod
    def of(settings: Settings) -> Cluster:
        known = clusters.get()
        return known.get(settings) or known.setdefault(settings, Cluster(settings))


clusters: PerProcess[dict[Settings, Cluster]] = PerProcess(dict)
