"""Declares the components of pvedaemon with their triggers (see ``activation.py``).

The triggers are plain text, because importing a feature's constants would load the feature. A component with
triggers in the store, or with background work, also needs a place among the parts in ``build.py``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from kvorum.api.declaration import ROOT, Authority, Caller, Context, Identity, Router, Services
from kvorum.cluster.config.followed import wait_until_applied
from kvorum.cluster.saga import Journal
from kvorum.cluster.service import device_finisher
from kvorum.core.guest_types import GuestType
from kvorum.core.problems import Problem
from kvorum.core.reconciler import TICK_S, Signal
from kvorum.core.recovery import DaemonLog, Recovery
from kvorum.guests.lifecycle.disk_failures import DiskFailures
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config.drives import is_foreign
from kvorum.guests.model.gate import Operation, Participant
from kvorum.guests.operations.migration.copies import Copies
from kvorum.guests.operations.point_in_time import PointsInTime
from kvorum.guests.operations.point_in_time.operations import possible_drives
from kvorum.guests.operations.restarts import Restarts
from kvorum.guests.operations.vm.importing.partial import PartialCopies
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.ha.closing import Closing
from kvorum.host_network.host import NetworkHost
from kvorum.host_network.links.filter import Filtering, Port
from kvorum.node.disks.tools import Tools
from kvorum.node.services import ServiceControl
from kvorum.node.updates.apt import Apt
from kvorum.node.updates.service import Updates
from kvorum.notifications.conditions import Conditions
from kvorum.notifications.notifier import Notifier
from kvorum.server.activation import Base, Component, Components, Part, together
from kvorum.storage.half_made import IncompleteVolumes
from kvorum.storage.kinds.registry import KINDS

if TYPE_CHECKING:
    from kvorum.network.firewall.loader import Loader
    from kvorum.network.sdn.loader import NetworkLoader

COMPONENTS: dict[str, Component] = {}
"""At the daemon's start, their finishers run in this order."""
_Build = Callable[[Base], Part | None]


def component(*provides: str, **triggers: Sequence[str]) -> Callable[[_Build], Component]:
    """Declares a ``Component`` that has the name of the decorated function."""
    return lambda build: COMPONENTS.setdefault(build.__name__, Component(build, provides, **triggers))


@component("network.firewall", files=["firewall", "nodes/{node}/host.fw"], records=["{state}/firewall"])
def firewall(base: Base) -> Part:
    from kvorum.network.firewall import load_problems
    from kvorum.network.firewall import loader as firewall_loader
    from kvorum.network.firewall import upkeep as firewall_upkeep
    from kvorum.network.firewall.kernel import Kernel

    get, checks, name = base.services.get, base.services.checks, firewall_loader.CHECK
    card_filter = get(GuestManager).starter.card_filter
    filtering = card_filter.changed
    loader = firewall_loader.Loader(
        base.store,
        base.paths,
        Kernel(base.paths) if base.machine.systemd else None,
        base.peers,
        lambda: [guest.config for guest in get(GuestManager).all_running()],
        filtering.notify,
    )
    while isinstance(card_filter, LateFilter) and card_filter.early:
        loader.expect(card_filter.early.popitem()[1])
    checks.add(name, lambda: load_problems.find(loader, base.store.node), on=[filtering.watch])
    checks.add(
        "firewall-dhcp",
        partial(load_problems.find_blocked_dhcp, loader, get(GuestManager).registry),
        on=[
            filtering.watch,
            base.store.on_files(*(each.config_folder(base.store.node) for each in GuestType)),
        ],
    )
    changed, was_off = (
        partial(checks.run_soon, firewall_upkeep.CHECK),
        "firewall" in get(Components).seen_unused,
    )
    upkeep = firewall_upkeep.Upkeep(base.store, base.warn, changed, saw_it_off=was_off)
    checks.add(firewall_upkeep.CHECK, upkeep.problems)
    return together(base.services.add(firewall_loader.Loader, loader).running(), upkeep.running())


@component(files=["openings"])
def openings(base: Base) -> Part:
    from kvorum.core.reconciler import running
    from kvorum.monitoring.problems.openings import follower

    return running(follower(base.store, base.services.checks))


@component("network.sdn", files=["sdn"], records=["{run}/sdn"])
def networks(base: Base) -> Part:
    from kvorum.network.sdn import problems, tunnel_check
    from kvorum.network.sdn.dnsmasq import Servers
    from kvorum.network.sdn.election import Election
    from kvorum.network.sdn.kernel import Kernel
    from kvorum.network.sdn.leases import Follower
    from kvorum.network.sdn.loader import NetworkLoader

    add, store, systemd = base.services.add, base.store, base.machine.systemd
    manager = base.services.get(GuestManager)
    election = add(Election, Election(store, base.peers, partial(base.cluster_log.note, ROOT), bool(systemd)))
    system = (Kernel(base.paths.run / "sdn"), Servers(systemd)) if systemd else None
    loader = add(
        NetworkLoader, NetworkLoader(store, system, election, manager.starter.card_filter.changed.notify)
    )
    follower = add(Follower, Follower(manager))
    guests = store.on_files("sdn/", *(each.config_folder(store.node) for each in GuestType))
    find = partial(problems.find, loader, follower, manager.registry)
    base.services.checks.add(problems.CHECK, find, on=[loader.changed.watch, follower.changed.watch, guests])
    if system:
        tunnels = tunnel_check.TunnelCheck(store, loader)
        base.services.checks.add(tunnel_check.CHECK, tunnels.problems, every_s=tunnel_check.EVERY_S)
    return together(loader.running(), follower.running())


@component("guests.container.volumes.views", records=["{run}/views", "{state}/scratch/views"])
def views(base: Base) -> None:
    from kvorum.guests.container.volumes.views import Views

    service = base.services.add(
        Views, Views(base.paths.run / "views", base.paths.state / "scratch" / "views")
    )
    base.services.get(Recovery).add(service.finisher)


@component("backup.pruning.pruner")
def backup_places(base: Base) -> None:
    from kvorum.backup.pruning.pruner import Pruner

    base.services.add(Pruner, Pruner(base.store, base.storages, base.peers))


@component(
    "backup.vzdump", files=["jobs.cfg"], records=["{state}/backups", "{state}/backup-runs"],
    needs=["views", "backup_places"],
)  # fmt: skip
def backups(base: Base) -> Part:
    from kvorum.backup import service as backup_service
    from kvorum.backup.pruning.pruner import Pruner
    from kvorum.backup.vzdump.defaults import DefaultsFile
    from kvorum.backup.vzdump.guest import GuestBackups
    from kvorum.backup.vzdump.hold import Holds
    from kvorum.backup.vzdump.job import BackupJobs
    from kvorum.backup.vzdump.reporter import BackupReporter
    from kvorum.guests.container.volumes.views import Views

    add, get, store, state = base.services.add, base.services.get, base.store, base.paths.state
    manager = get(GuestManager)
    holds = add(Holds, Holds(manager, base.storages, state / "backups"))
    reporter = BackupReporter(store, get(Notifier), add(DefaultsFile, DefaultsFile()))
    guests = add(GuestBackups, GuestBackups(manager, get(Pruner), get(PointsInTime), holds, get(Views)))
    jobs = add(BackupJobs, BackupJobs(manager, guests, reporter, state / "backup-runs"))
    get(Recovery).add(holds.finisher, jobs.finisher)
    return backup_service.running(store, state / "backup-jobs.json", base.services, reporter, base.warn)


@component("backup.snapshot_jobs", files=["jobs.cfg"], records=["{state}/snapshot-jobs"])
def snapshot_jobs(base: Base) -> Part:
    from kvorum.backup.snapshot_jobs.obstacles import Obstacles
    from kvorum.backup.snapshot_jobs.runner import CHECK, SnapshotJobs
    from kvorum.guests.operations.snapshots.snapshots import Snapshots
    from kvorum.replication.records.config import sync_job
    from kvorum.store.file_checks import FileChecks

    add, get, store = base.services.add, base.services.get, base.store
    obstacles = add(Obstacles, Obstacles(base.storages, lambda vmid: sync_job(store, vmid) is not None))
    folder = base.paths.state / "snapshot-jobs"
    jobs = SnapshotJobs(get(GuestManager), get(Snapshots), obstacles, base.tasks, get(FileChecks), folder)
    base.participants.append(add(SnapshotJobs, jobs))
    base.services.checks.add(CHECK, jobs.problems, on=[store.on_files("jobs.cfg"), jobs.changed.watch])
    return jobs.running()


@component(
    "backup.restore", "backup.restore_test",
    "guests.operations.restoring", "guests.operations.container.restore",
    records=["{state}/restore-tests", "{state}/live-restores"], needs=["views"],
)  # fmt: skip
def restores(base: Base) -> Part:
    from kvorum.backup.restore.containers import RemoteContainers, StoredBlocks
    from kvorum.backup.restore.remote import Exports, RemoteArchives
    from kvorum.backup.restore.requests import RestoreWork
    from kvorum.backup.restore.restore import Restores
    from kvorum.backup.restore.resuming import LiveRestores
    from kvorum.backup.restore_test.runner import RestoreTests
    from kvorum.guests.container.volumes.views import Views
    from kvorum.guests.operations.container.restore import BlockBackups, RemoteBackups
    from kvorum.guests.operations.destroy import Removal
    from kvorum.guests.operations.restoring import Restoring

    add, get, storages, state = base.services.add, base.services.get, base.storages, base.paths.state
    manager, unfinished = get(GuestManager), get(Unfinished)
    live = LiveRestores(manager, storages, unfinished, base.tasks, state / "live-restores", state / "scratch")
    base.participants.append(add(LiveRestores, live))
    local = add(Restores, Restores(manager, storages, unfinished, live))
    remote = RemoteArchives(base.peers, base.paths.exports_run)
    add(Restoring, RestoreWork(local, remote))
    add(RemoteBackups, RemoteContainers(remote, get(Views)))
    add(BlockBackups, StoredBlocks(storages, get(Views)))
    removal = Removal(manager, storages, unfinished)
    tests = add(RestoreTests, RestoreTests(manager, storages, local, removal, state / "restore-tests"))
    get(Recovery).add(tests.finisher, live.finisher)
    return add(Exports, Exports(base.store, storages, base.paths.exports_run)).running()


@component(
    "backup.places.debts",
    "backup.places.writer",
    records=["{state}/owed-copies", "{state}/backup-copies"],
    needs=["restores", "backup_places"],
)
def twins(base: Base) -> Part:
    from kvorum.backup.cluster_settings import ClusterSettings
    from kvorum.backup.places.copier import Copier
    from kvorum.backup.places.debts import CHECK, Reach, Twins
    from kvorum.backup.places.writer import Writer
    from kvorum.backup.pruning.pruner import Pruner
    from kvorum.backup.restore.remote import Exports
    from kvorum.guests.container.volumes.views import Views

    add, get, store, state = base.services.add, base.services.get, base.store, base.paths.state
    writer = Writer(get(GuestManager), get(Views), state / "backup-copies", base.paths.exports_run)
    get(Recovery).add(add(Writer, writer).finisher)
    copier = Copier(store, base.storages, base.peers, writer, get(Exports))
    places = Reach(copier, get(Pruner), lambda: get(ClusterSettings))
    owed = add(Twins, Twins(store, base.storages, base.tasks, places, state / "owed-copies"))
    base.services.checks.add(CHECK, owed.problems, on=[owed.changed.watch])
    return owed.running()


@component("workflows.file_restore", records=["{run}/files", "{state}/scratch/files"], needs=["views"])
def single_files(base: Base) -> Part:
    from kvorum.guests.container.volumes.views import Views
    from kvorum.workflows.file_restore.readers import Readers
    from kvorum.workflows.file_restore.sessions import Sessions

    run, state = base.paths.run, base.paths.state
    readers = Readers(run / "files", state / "scratch" / "files", state / "guestfs", base.services.get(Views))
    readers.remove_leftovers()
    base.participants.append(sessions := base.services.add(Sessions, Sessions(readers)))
    return sessions.running()


@component("ha.outlook", "ha.status.rescues", "replication.records.freshness_reader")
def forecast(base: Base) -> None:
    from kvorum.ha.outlook.prospects import Prospects
    from kvorum.ha.status.rescues import Rescues
    from kvorum.replication.records.freshness_reader import FreshnessReader

    base.services.add(FreshnessReader, FreshnessReader(base.store))
    base.services.add(Prospects, Prospects(base.store))
    base.services.add(Rescues, Rescues(base.store))


@component(
    "replication", "guests.operations.migration.copies", needs=["forecast"],
    records=[
        "{state}/states", "{state}/primaries", "{state}/overlays", "{state}/boot-tests",
        "{state}/unsaved-rollbacks", "{run}/replication",
    ],
)  # fmt: skip
def replication(base: Base) -> Part:
    from kvorum.server import failover

    return failover.replication(base)


@component(
    "ha.daemons", "server.ha_guests",
    files=["ha", "replication.cfg", "copies", "replicated", "verified"],
    published=["ha-lrm-socket", "ha-crm"],
    records=["{run}/ha-lrm.sock"],
    needs=["firewall", "replication", "migrations"],
)  # fmt: skip
def ha(base: Base) -> Part:
    from kvorum.server import failover

    return failover.ha(base)


@component("guests.operations.migration.migrations")
def migrations(base: Base) -> None:
    from kvorum.guests.operations.migration.migrations import Migrations
    from kvorum.guests.operations.migration.source import Services as MigrationServices

    get = base.services.get
    used = MigrationServices(get(GuestManager), base.storages, base.peers, get(Unfinished), get(Copies))
    base.services.add(Migrations, Migrations(used, get(Restarts)))


@component(storages=["cifs", "lvm", "lvmthin", "nfs", "pbs", "rbd"])
def storage_checks(base: Base) -> None:
    from kvorum.storage.problems import CHECKS, find_problems

    for name, every_s in CHECKS.items():
        find = partial(find_problems, name, base.storages, base.store.node)
        base.services.checks.add(name, find, on=[base.store.on_files("storage.cfg")], every_s=every_s)


@component(storages=["cephfs", "rbd"])
def ceph_health(base: Base) -> None:
    from kvorum.storage.ceph_health import EVERY_S, find_problems

    find = partial(find_problems, base.storages, base.store.node)
    base.services.checks.add("ceph-health", find, on=[base.store.on_files("storage.cfg")], every_s=EVERY_S)


@component(records=["{guests}/ceph"])
def ceph_files(base: Base) -> None:
    KINDS.get("rbd")  # only a loaded kind removes the files of a storage that is gone


@component("cluster.qdevice.changer", records=["{state}/qdevice-change.json"])
def qdevice(base: Base) -> None:
    from kvorum.cluster.qdevice.changer import Changer
    from kvorum.cluster.qdevice.corosync import CorosyncVote

    vote = CorosyncVote(partial(wait_until_applied, base.store))
    changer = Changer(base.store, base.peers, Journal(base.paths.state / "qdevice-change.json"), vote)
    base.services.get(Recovery).add(device_finisher(base.services.add(Changer, changer)))


@component("cluster.links", files=["link-change.json"])
def links(base: Base) -> None:
    from kvorum.cluster.links.changer import Relinker

    relinker = Relinker(base.store, base.peers, partial(wait_until_applied, base.store))
    base.services.get(Recovery).add(base.services.add(Relinker, relinker).finisher(DaemonLog().warn))


@component("node.sleep", files=["absences"])
def sleep(base: Base) -> Part:
    from kvorum.server import sleep

    return sleep.build(base)


@component(
    "workflows.rolling_update", files=["cluster-update.json"], records=["{state}/updates/package"],
    needs=["migrations", "sleep"],
)  # fmt: skip
def rolling(base: Base) -> Part:
    from kvorum.guests.operations.migration.migrations import Migrations
    from kvorum.ha.outlook.prospects import Prospects
    from kvorum.node.sleep.own_absence import OwnAbsence
    from kvorum.store.absences import Kind
    from kvorum.workflows.rolling_update import notices as rolling_notices
    from kvorum.workflows.rolling_update import service as rolling_service
    from kvorum.workflows.rolling_update.driver import Driver
    from kvorum.workflows.rolling_update.local import Host, LocalNode
    from kvorum.workflows.rolling_update.packages import NodePackages
    from kvorum.workflows.rolling_update.spreading import Spreader
    from kvorum.workflows.rolling_update.survey import Survey
    from kvorum.workflows.rolling_update.worker import Worker

    add, get, store, tasks = base.services.add, base.services.get, base.store, base.tasks
    manager, node_packages = get(GuestManager), NodePackages(get(Updates), tasks)
    host, announced = Host(get(ServiceControl)), partial(get(OwnAbsence).announced, Kind.REBOOT, ROOT)
    local = LocalNode(manager, base.storages, tasks, get(Closing), node_packages, host, announced)
    survey = add(Survey, Survey(store, base.peers, get(Prospects), base.storages))
    base.services.checks.add(
        "cluster-update",
        partial(rolling_notices.find_problems, store),
        on=[store.on_files("cluster-update.json")],
    )
    rolling_notices.register(get(Conditions), store)
    worker = Worker(add(LocalNode, local), manager, get(Migrations), tasks)
    spreader = add(Spreader, Spreader(store, base.peers, get(Updates)))
    return rolling_service.running(Driver(store, survey), worker, spreader)


@component("monitoring.verdict.verdict_reader", files=["jobs.cfg", "backup-state.json"])
def verdicts(base: Base) -> None:
    from kvorum.ha.outlook.prospects import Prospects
    from kvorum.monitoring.verdict import overdue_notices
    from kvorum.monitoring.verdict import problems as backup_problems
    from kvorum.monitoring.verdict.verdict_reader import Verdicts

    store, services = base.store, base.services
    reader = services.add(Verdicts, Verdicts(store, services.get(Prospects)))
    services.checks.add(
        backup_problems.CHECK,
        partial(backup_problems.find_problems, store, reader),
        on=[store.on_files("jobs.cfg", "vzdump.cron", "backup-state.json")],
        every_s=TICK_S,
        while_=lambda: store.read("jobs.cfg"),
    )
    overdue_notices.register(services.get(Conditions), store, reader)


# With HA or replication, a node's first guest may arrive by a failover, which must load no code.
@component(
    "monitoring.verdict.gaps",
    files=["nodes/{node}/qemu-server", "nodes/{node}/lxc", "ha", "replication.cfg"],
    needs=["verdicts"],
)
def protection_gaps(base: Base) -> Part:
    from kvorum.core.reconciler import running
    from kvorum.monitoring.verdict import gap_record, gaps
    from kvorum.monitoring.verdict.verdict_reader import Verdicts

    store, services = base.store, base.services
    watch = services.add(gaps.Gaps, gaps.Gaps(store, services.get(Verdicts)))
    files = gap_record.FILE, "waivers", "jobs.cfg", "replication.cfg", "ha/resources.cfg"
    changes = store.on_files(*files, *(each.config_folder(store.node) for each in GuestType))
    services.checks.add(gaps.CHECK, watch.problems, on=[changes], every_s=6 * TICK_S)
    return running(watch.reconciler)


@component("guests.checks", files=["nodes/{node}/qemu-server", "nodes/{node}/lxc", "ha", "replication.cfg"])
def guest_checks(base: Base) -> Part:
    from kvorum.backup.restore_test.isolation import is_test_vm
    from kvorum.core.reconciler import running
    from kvorum.guests.checks import file_systems, watch

    services, manager = base.services, base.services.get(GuestManager)
    file = base.paths.run / "failed-checks.json"
    guests = services.add(watch.GuestChecks, watch.GuestChecks(manager, is_test_vm, file))
    services.checks.add(watch.CHECK, guests.problems, on=[guests.failures.watch])
    usage = services.add(file_systems.FileSystems, file_systems.FileSystems(manager, is_test_vm))
    services.checks.add(file_systems.CHECK, usage.problems, on=[usage.changed.watch])
    return together(guests.running(), running(usage.reconciler))


@component(files=["priv/heartbeat"])
def heartbeat(base: Base) -> Part:
    from kvorum.core.reconciler import running
    from kvorum.monitoring.problems.findings import open_errors
    from kvorum.notifications.heartbeat import Heartbeat
    from kvorum.notifications.senders import Senders

    calls = Heartbeat(base.store, base.services.get(Senders), partial(open_errors, base.store))
    base.services.checks.add("heartbeat", calls.problems, on=[base.store.on_files("priv/heartbeat")])
    return running(calls.reconciler)


@component("monitoring.metrics", files=["status.cfg"])
def metrics(base: Base) -> Part:
    from kvorum.monitoring.metrics import exporter as metrics_exporter
    from kvorum.monitoring.metrics.collector import Collector
    from kvorum.monitoring.verdict.verdict_reader import Verdicts

    services, check = base.services, metrics_exporter.CHECK
    collector = services.add(Collector, Collector(base.store, services.get(Verdicts)))
    exporter = metrics_exporter.Exporter(base.store, collector, partial(services.checks.run_soon, check))
    services.checks.add(check, services.add(metrics_exporter.Exporter, exporter).problems)
    return exporter.running()


@component("node.acme", files=["nodes/{node}/pveproxy-ssl.pem"], records=["{run}/acme"])
def acme(base: Base) -> Part:
    from kvorum.node.acme import service as acme_service
    from kvorum.node.acme.certificates import Certificates

    services, paths, check = base.services, base.paths, acme_service.CHECK
    changed = partial(services.checks.run_soon, check)
    state, open_port = paths.state / "acme-order.json", LateFilter(services).challenged
    certificates = Certificates(base.store, state, paths.run / "acme", changed, open_port)
    certificates.recover()  # now, because the call that has activated ACME may be an order
    renewals = acme_service.Renewals(
        base.store, services.add(Certificates, certificates), base.tasks, changed
    )
    services.checks.add(check, renewals.problems, every_s=acme_service.CHECK_EVERY_S)
    return services.add(acme_service.Renewals, renewals).running()


@component("node.disks.changes", records=["{state}/disk-changes"])
def disks(base: Base) -> None:
    from kvorum.node.disks import changes as disk_changes

    changes = disk_changes.Changes(base.services.get(Tools), base.paths.state / "disk-changes")
    base.services.get(Recovery).add(base.services.add(disk_changes.Changes, changes).finisher)


@component("node.setup")
def setup(base: Base) -> None:
    from kvorum.network.firewall.stored import filters_node
    from kvorum.node.disks import changes as disk_changes
    from kvorum.node.setup import survey as setup_survey
    from kvorum.node.setup.packages import Packages

    add, get, machine = base.services.add, base.services.get, base.machine
    changes, network = get(disk_changes.Changes), get(NetworkHost)
    is_filtered = partial(filters_node, base.store)
    survey = setup_survey.Survey(
        base.store, base.storages, changes, machine.files, network, machine.installed, is_filtered
    )
    add(setup_survey.Survey, survey)
    add(Packages, Packages(Apt(machine.root), changes.tools, base.paths.run / "setup-apt.log"))


@component(
    "guests.operations.clone.clone",
    "guests.operations.vm.importing",
    "guests.operations.vm.images",
    "guests.container.templates",
)
def new_guests(base: Base) -> None:
    from kvorum.guests.container.templates.catalogue import Catalogue
    from kvorum.guests.operations.clone.clone import Clones
    from kvorum.guests.operations.vm.images.downloads import Downloads
    from kvorum.guests.operations.vm.images.launch import Launcher
    from kvorum.guests.operations.vm.importing.imports import Imports
    from kvorum.node import free_ids

    add, get, store, storages = base.services.add, base.services.get, base.store, base.storages
    manager, unfinished = get(GuestManager), get(Unfinished)
    add(Catalogue, Catalogue(store, storages, get(IncompleteVolumes)))
    add(Clones, Clones(manager, storages, unfinished, get(PointsInTime)))
    add(Imports, Imports(manager, storages, unfinished, get(PartialCopies)))
    downloads = Downloads(store, base.paths.state / "vm-images")
    add(Launcher, Launcher(manager, storages, unfinished, downloads, partial(free_ids.lowest, store)))


@component("guests.operations.container.launch")
def applications(base: Base) -> None:
    from kvorum.guests.operations.container.launch import Applications
    from kvorum.node import free_ids

    get, free_id = base.services.get, partial(free_ids.lowest, base.store)
    base.services.add(Applications, Applications(get(Router), get(Caller), free_id))


@component("guests.lifecycle.vm.console")
def consoles(base: Base) -> None:
    from kvorum.guests.lifecycle.vm.console import SerialPorts
    from kvorum.guests.lifecycle.vm.console.spice import SpiceSessions

    base.services.add(SerialPorts, SerialPorts(base.services.get(GuestManager)))
    base.services.add(SpiceSessions, SpiceSessions())


@component("workflows.protect")
def protect(base: Base) -> None:
    from kvorum.workflows.protect.compression import Compression
    from kvorum.workflows.protect.steps import Steps

    base.services.add(Compression, Compression(base.storages))
    base.services.add(Steps, Steps(base.services.get(Router), base.services.get(Caller)))


@component("workflows.selftest", files=["selftest"], needs=["protect"])
def selftest(base: Base) -> Part:
    from kvorum.workflows.selftest.agent import Agent
    from kvorum.workflows.selftest.sweeper import Sweeper

    ctx = Context(base.store, base.services, Identity(ROOT), base.services.get(Authority))
    agent = base.services.add(Agent, Agent(ctx, base.paths))
    return base.services.add(Sweeper, Sweeper(ctx, agent)).running()


@component(files=["jobs.cfg", "priv/settings-key"])
def settings_reminders(base: Base) -> None:
    from kvorum.workflows.config_backup import own_archives, record

    store = base.store
    changes = store.on_files("jobs.cfg", "storage.cfg", "priv/settings-key", "priv/restored", "paused-")
    find = partial(record.problems, store, base.storages)
    base.services.checks.add(record.CHECK, find, on=[changes, store.watch_membership])
    own = own_archives.OwnArchives(store, base.storages, base.paths.state)
    base.services.checks.add(own_archives.CHECK, own.problems, on=[changes], every_s=own_archives.LOOK_S)


@component("workflows.config_backup", "backup.cluster_settings")
def settings(base: Base) -> None:
    from kvorum.backup.cluster_settings import ClusterSettings
    from kvorum.workflows.config_backup.own_archives import OwnArchives
    from kvorum.workflows.config_backup.saving import Saver

    own = OwnArchives(base.store, base.storages, base.paths.state)
    saver = base.services.add(Saver, Saver(base.store, base.storages, base.peers, base.machine.root, own))
    base.services.add(ClusterSettings, saver)


@component("api.access.openid")
def openid(base: Base) -> None:
    from kvorum.api.access.openid.provider import Providers

    base.services.add(Providers, Providers())


# How the rest of the daemon reaches components that may not be active


class LateFilter:
    """Implements ``CardFilter`` with the networks, and the firewall, which its files activate."""

    def __init__(self, services: Services) -> None:
        self._services, self._components = services, services.get(Components)
        self.changed = Signal()
        self.early: dict[str, Port] = {}
        """The cards that were admitted before the firewall was active. Their guests may still be starting."""

    def filtering(self) -> Filtering:
        found = self._loader().filtering() if "firewall" in self._components.active else Filtering()
        if "networks" not in self._components.active:
            return found
        refusals = self._networks().unusable()
        return replace(
            found, unusable={name: str(each) for name, each in refusals.items()}, refusals=refusals
        )

    async def admit(self, port: Port) -> None:
        if port.nic.bridge and self._components.is_needed("networks"):
            from kvorum.network.sdn.leases import Follower

            await self._networks().admit(port.key, port.nic.bridge)
            await self._services.get(Follower).admit(port)
        if self._components.is_needed("firewall"):
            await self._loader().admit(port)
        else:
            self.early[port.name] = port

    async def hand_over(self, vmid: int, target: str, warn: Callable[[str], None]) -> None:
        if self._components.is_needed("firewall"):
            await self._loader().hand_over(vmid, target, warn)

    def challenged(self) -> Part:
        """See ``Loader.challenged``."""
        return self._loader().challenged()

    def _loader(self) -> Loader:
        from kvorum.network.firewall.loader import Loader

        return self._services.get(Loader)

    def _networks(self) -> NetworkLoader:
        from kvorum.network.sdn.loader import NetworkLoader

        return self._services.get(NetworkLoader)


class FirstBorrower(Participant):
    """Activates replication for a guest that may write to another guest's volume, which may get a job."""

    def __init__(self, services: Services) -> None:
        self._services = services

    async def prepare(self, operation: Operation) -> None:
        disks = possible_drives(self._services.get(GuestManager), operation) if operation.may_write else ()
        if any(is_foreign(operation.vmid, disk) for disk in disks):
            from kvorum.replication.jobs.borrowers import Borrowers

            await self._services.get(Borrowers).prepare(operation)


async def replicate(services: Services, job: str, log: Callable[[str], None]) -> None:
    """Run a replication job."""
    from kvorum.replication.jobs.runner import Runner

    await services.get(Runner).run(job, log)


async def disk_problems(services: Services) -> list[Problem]:
    """The check of failed disks."""
    if not (failures := services.get(DiskFailures)).all():
        return await failures.lost_writes()
    from kvorum.replication.copies.failed_primary import FailedPrimaries

    return await services.get(FailedPrimaries).problems()


def starts_at_boot(base: Base, vmid: int) -> bool:
    """Returns false for a guest that was off before the cluster's update rebooted this node, or before
    the sleep from which the node has only briefly woken.
    """
    if base.services.get(Components).is_needed("sleep"):
        from kvorum.node.sleep.own_absence import OwnAbsence

        if base.services.get(OwnAbsence).is_brief_waking():
            return False
    if not base.services.get(Components).is_needed("rolling"):
        return True
    from kvorum.workflows.rolling_update import stored

    return stored.starts_at_boot(base.store, vmid)
