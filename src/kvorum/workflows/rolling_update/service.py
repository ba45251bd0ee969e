"""Sets up this node's part in the update of the whole cluster."""

from __future__ import annotations

from functools import partial

from kvorum.api.declaration import ROOT
from kvorum.api.wiring import Base
from kvorum.core.reconciler import Reconciler, running
from kvorum.guests.lifecycle.host_boot import BootConditions
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.migration.migrations import Migrations
from kvorum.ha.closing import Closing
from kvorum.ha.outlook.prospects import Prospects
from kvorum.node.services import ServiceControl
from kvorum.node.sleep.own_absence import OwnAbsence
from kvorum.node.updates.service import Updates
from kvorum.notifications.conditions import Conditions
from kvorum.store.absences import Kind
from kvorum.workflows.rolling_update import notices, stored
from kvorum.workflows.rolling_update.driver import Driver
from kvorum.workflows.rolling_update.local import Host, LocalNode
from kvorum.workflows.rolling_update.packages import NodePackages
from kvorum.workflows.rolling_update.record import FILE
from kvorum.workflows.rolling_update.spreading import CLEAN_UP_EVERY_S, Spreader
from kvorum.workflows.rolling_update.survey import Survey
from kvorum.workflows.rolling_update.worker import Worker


def set_up(base: Base) -> None:
    """Create the driver, which any node may become, and the worker that carries out this node's orders."""
    store, tasks, manager, updates = base.store, base.tasks, base.get(GuestManager), base.get(Updates)
    announced = partial(base.get(OwnAbsence).announced, Kind.REBOOT, ROOT)
    host = Host(base.get(ServiceControl))
    local = LocalNode(
        manager, manager.storages, tasks, base.get(Closing), NodePackages(updates, tasks), host, announced
    )
    worker = Worker(base.add(LocalNode, local), manager, base.get(Migrations), tasks)
    base.get(BootConditions).append(partial(stored.starts_at_boot, store))

    base.checks.add("cluster-update", partial(notices.find_problems, store), on=[store.on_files(FILE)])
    notices.register(base.get(Conditions), store)

    survey = base.add(Survey, Survey(store, base.peers, base.get(Prospects), manager.storages))
    spreader = base.add(Spreader, Spreader(store, base.peers, updates))
    cleaner = Reconciler("old package files", spreader.clean_up, every_s=CLEAN_UP_EVERY_S)
    base.run("cluster update", running(Driver(store, survey).reconciler, worker.reconciler, cleaner))
