"""Sets up the node's own services: its status and usage, its network, disks and updates."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from importlib.util import find_spec

from kvorum.api.declaration import Authority, Caller, NoAudit, Peers, Router
from kvorum.api.tasks.scheduler import Scheduler
from kvorum.api.wiring import Base
from kvorum.core import reconciler
from kvorum.core.host_files import HostFiles
from kvorum.core.paths import Paths
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.host_network import kernel
from kvorum.host_network import probe as network_probe
from kvorum.host_network.apply import NetworkChange
from kvorum.host_network.host import NetworkHost
from kvorum.node import edited_files, network_problems, realm_sync, record, stale_files
from kvorum.node.disks import changes as disk_changes
from kvorum.node.disks import health as disk_health
from kvorum.node.disks.tools import Tools
from kvorum.node.facts import Sampler
from kvorum.node.history import Databases, Recorder
from kvorum.node.history.handover import Handover
from kvorum.node.resource_rows import ResourceRows
from kvorum.node.services import ServiceControl
from kvorum.node.setup.packages import Packages
from kvorum.node.setup.survey import Survey
from kvorum.node.updates import installer as update_installer
from kvorum.node.updates import problems as update_problems
from kvorum.node.updates.apt import Apt
from kvorum.node.updates.service import Updates
from kvorum.notifications.notifier import Notifier
from kvorum.storage import Storages
from kvorum.store import Store, viewers
from kvorum.store.file_checks import FileChecks
from kvorum.store.node_versions import update_version_files


def set_up(base: Base, is_filtered: Callable[[], bool]) -> None:
    """Create the package's services. ``is_filtered`` returns whether the firewall filters this node."""
    store, paths, manager = base.store, base.paths, base.get(GuestManager)
    files = base.get(FileChecks)
    base.checks.add(
        "files", partial(edited_files.find_problems, files), on=[store.watch, store.watch_membership]
    )
    base.add(ResourceRows, ResourceRows(store))
    sampler = base.add(Sampler, Sampler(lambda: manager.starter.facts.accelerator))
    recorder = base.add(Recorder, Recorder(store, sampler, _history(paths)))
    control = base.add(ServiceControl, ServiceControl())
    job_caller = Caller(
        store, base.services, base.get(Authority), base.tasks, NoAudit()
    )  # only users are audited
    realm_jobs = realm_sync.scheduler(store, base.get(Router), job_caller)
    tidy = partial(stale_files.remove_now, paths, manager)
    base.run(
        "node", running(store, files, sampler, recorder, base.peers, control, realm_jobs, base.warn, tidy)
    )
    _disks(base)
    _network(base)
    _updates(base)
    _setup(base, is_filtered)


def _history(paths: Paths) -> Databases:
    if find_spec("rrdtool") is not None:
        return Databases(paths.run / "rrd", paths.state / "rrd")
    from kvorum.node.history.last_hour import LastHour

    return LastHour(paths.run / "rrd", paths.state / "rrd")


def _disks(base: Base) -> None:
    tools, state = base.add(Tools, Tools()), base.paths.state
    changes = base.add(disk_changes.Changes, disk_changes.Changes(tools, state / "disk-changes"))
    base.recovery.add(changes.finisher)
    health = base.add(disk_health.Health, disk_health.Health(tools, state / "disk-sectors.json"))
    if base.host.installed:
        finders = {
            "disks": health.disk_problems,
            "zfs-pools": health.pool_problems,
            "disk-faults": health.kernel_problems,
        }
        for name, find in finders.items():
            base.checks.add(name, partial(find, base.store.node), every_s=disk_health.CHECK_EVERY_S)


def _network(base: Base) -> None:
    store = base.store
    files, network = base.add(HostFiles, base.host.files), base.add(NetworkHost, NetworkHost())
    probe = partial(network_probe.probe_reachability, store)
    change = NetworkChange(files, network, probe, base.paths.run / "network-change.json")
    base.recovery.add(base.add(NetworkChange, change).finisher)
    base.checks.add(
        network_problems.CHECK,
        partial(network_problems.find, base.get(GuestManager).registry, files, network, change)
        if base.host.has_root
        else partial(network_problems.without_root, store.node),
        on=[kernel.changes, store.on_files(f"nodes/{store.node}/")],
        every_s=30,  # also with an entry, because a node may lack a bridge for good
    )


def _updates(base: Base) -> None:
    updates = Updates(
        base.store,
        Apt(base.host.root),
        base.paths.state / "updates",
        base.get(GuestManager),
        base.get(Notifier).notify,
        partial(base.checks.run_soon, update_problems.CHECK),
        installed=base.host.installed,
    )
    base.checks.add(
        update_problems.CHECK,
        lambda: update_problems.find(updates, base.store.node),
        every_s=update_problems.CHECK_EVERY_S,
    )
    base.tasks.add_resumer(update_installer.TASK, updates.installer.resume)
    base.run("updates", base.add(Updates, updates).running(base.tasks))


def _setup(base: Base, is_filtered: Callable[[], bool]) -> None:
    host, changes, network = base.host, base.get(disk_changes.Changes), base.get(NetworkHost)
    survey = Survey(base.store, base.get(Storages), changes, host.files, network, host.installed, is_filtered)
    base.add(Survey, survey)
    base.add(Packages, Packages(Apt(host.root), changes.tools, base.paths.run / "setup-apt.log"))


@asynccontextmanager
async def running(
    store: Store,
    files: FileChecks,
    sampler: Sampler,
    recorder: Recorder,
    peers: Peers,
    control: ServiceControl,
    realm_jobs: Scheduler,
    warn: Callable[[str], None],
    remove_stale_files: Callable[[], Awaitable[None]],
) -> AsyncIterator[None]:
    """Run the package's background tasks while the context is open. ``warn`` writes to the cluster's log.

    When the context ends, the recorded usage statistics (RRD) are saved to disk.
    """

    async def publish() -> float | None:
        await store.publish(record.KEY, record.encode(sampler.sample()), record.TTL_S)  # also a sign of life
        return record.LIVELY_S if viewers.exist(store) else None

    readers = [store.watch_membership, store.on_published(viewers.KEY)]
    try:
        async with reconciler.running(
            # The load of the processors can't be measured over a shorter pause.
            Reconciler("record of this node", publish, on=readers, every_s=TICK_S, pause_s=1.0),
            Reconciler(
                "nodes' versions", lambda: update_version_files(store), on=[store.on_published(record.KEY)]
            ),
            recorder.reconciler,
            Handover(store, recorder, peers).reconciler,
            Reconciler("errors in the cluster's files", lambda: edited_files.watch(store, files, warn)),
            realm_jobs.reconciler,
            Reconciler("stale files", remove_stale_files, every_s=stale_files.INTERVAL_S),
        ):
            yield
    finally:
        await recorder.close()
        await control.close()
