"""Builds pvedaemon: creates each service, and passes it the services that it works with::

    async with this_machine(store.node, paths, [PamRealm()]) as machine:
        daemon = build(store, paths, machine, peers)
        async with daemon.running():
            ...  # serve ``daemon.caller``

``build`` does no I/O and starts nothing. The tests build their nodes with the same function.

A constructor gets all its collaborators as arguments. If two services need each other, the first one gets a
``lambda`` that calls the second one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from kvorum.access import (
    AccessAuthority,
    AuditLog,
    Authentication,
    Keys,
    Providers,
    PveRealm,
    Realms,
    SecondFactor,
    Throttle,
    find_realm,
)
from kvorum.acme import service as acme_service
from kvorum.acme.certificates import Certificates
from kvorum.backup import service as backup_service
from kvorum.backup.restore.containers import RemoteTars, StoredBlocks
from kvorum.backup.restore.remote import Exports, RemoteArchives
from kvorum.backup.restore.requests import RestoreWork
from kvorum.backup.restore.restore import Restores
from kvorum.backup.restore_test.runner import RestoreTests
from kvorum.backup.vzdump.defaults import DefaultsFile
from kvorum.backup.vzdump.guest import GuestBackups
from kvorum.backup.vzdump.hold import Holds
from kvorum.backup.vzdump.job import BackupJobs
from kvorum.backup.vzdump.reporter import BackupReporter
from kvorum.cluster import service as cluster_service
from kvorum.cluster.config.followed import wait_until_applied
from kvorum.cluster.config.local_corosync import running_version
from kvorum.cluster.config.sync import CorosyncConfiguration
from kvorum.cluster.fencing import Fencing
from kvorum.cluster.join.create_join import Cluster, cluster_on
from kvorum.cluster.links.changer import Relinker
from kvorum.cluster.qdevice.changer import Changer
from kvorum.cluster.qdevice.corosync import CorosyncVote
from kvorum.cluster.qdevice.follower import DeviceFollower
from kvorum.cluster.qdevice.local import LocalDevice
from kvorum.cluster.rename.local import LocalName
from kvorum.cluster.rename.steps import Renaming
from kvorum.cluster.saga import Journal
from kvorum.cluster.votes import set_aside_files
from kvorum.cluster.votes.borrowed_votes import BorrowedVotes
from kvorum.cluster.watch.watcher import Watcher
from kvorum.container.mounted import MountedContainers
from kvorum.container.templates.catalogue import Catalogue
from kvorum.container.volumes import ContainerVolumes
from kvorum.container.volumes import problems as volume_problems
from kvorum.container.volumes.views import Views
from kvorum.core import durable
from kvorum.core.features import DISK_STATES
from kvorum.core.guest_types import GuestType
from kvorum.core.host_files import HostFiles
from kvorum.core.ids import VolumeId
from kvorum.core.paths import Paths
from kvorum.core.problems import Checks
from kvorum.core.recovery import Finisher, Recovery, Urgency
from kvorum.firewall import load_problems
from kvorum.firewall import loader as firewall_loader
from kvorum.firewall import upkeep as firewall_upkeep
from kvorum.firewall.kernel import Kernel
from kvorum.guests.claims import ConfigurationClaims
from kvorum.guests.gate import Participant
from kvorum.guests.registry import Registry
from kvorum.guests.running import Runner as GuestRunner
from kvorum.guests.status import crashes
from kvorum.guests.vm_config import VmConfig, cpu_models
from kvorum.ha import service as ha_service
from kvorum.ha.closing import Closing, waits_to_go_off
from kvorum.ha.daemons.agent import GuestAgent
from kvorum.ha.daemons.link import SOCKET as LRM_SOCKET
from kvorum.ha.daemons.measurements import Measurements
from kvorum.ha.daemons.node_shutdown import NodeShutdown
from kvorum.ha.outlook import replica_age
from kvorum.ha.outlook.gap_watch import GapWatch
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.outlook.protection import Gaps
from kvorum.ha.requests.followers import Followers
from kvorum.ha.requests.managed import ManagedGuests
from kvorum.ha.status import notices as ha_notices
from kvorum.ha.status import problems as ha_problems
from kvorum.ha.status.failures import FailureHistory
from kvorum.ha.status.rescues import Rescues
from kvorum.interface import Authority, Caller, NoAudit, Peers, Router, Services, TaskLog
from kvorum.lifecycle import disk_failures, start_problems
from kvorum.lifecycle.container_runner import ContainerRunner
from kvorum.lifecycle.disk_failures import DiskFailures
from kvorum.lifecycle.host_boot import HostGuests
from kvorum.lifecycle.manager import GuestManager
from kvorum.lifecycle.stray_qemus import StrayQemus
from kvorum.lifecycle.vm import device_problems, emulation, paused
from kvorum.lifecycle.vm.console import SerialPorts
from kvorum.lifecycle.vm.console.spice import SpiceSessions
from kvorum.lifecycle.vm.runner import VmRunner
from kvorum.metrics import exporter as metrics_exporter
from kvorum.metrics.collector import Collector
from kvorum.moving import hold as moving_hold
from kvorum.network import probe as network_probe
from kvorum.network.apply import NetworkChange
from kvorum.network.host import NetworkHost
from kvorum.node import edited_files, free_ids, network_problems, realm_sync, stale_files
from kvorum.node import service as node_service
from kvorum.node.disks import changes as disk_changes
from kvorum.node.disks import health as disk_health
from kvorum.node.disks.tools import Tools
from kvorum.node.facts import Sampler
from kvorum.node.history import Databases, Recorder
from kvorum.node.resource_rows import ResourceRows
from kvorum.node.services import ServiceControl
from kvorum.node.setup import survey as setup_survey
from kvorum.node.setup.packages import Packages
from kvorum.node.updates import installer as update_installer
from kvorum.node.updates import problems as update_problems
from kvorum.node.updates.apt import Apt
from kvorum.node.updates.service import Updates
from kvorum.notifications import service as notifications_service
from kvorum.notifications.conditions import Conditions
from kvorum.notifications.delivery import Deliveries
from kvorum.notifications.notifier import Notifier
from kvorum.notifications.problems import undelivered
from kvorum.notifications.root_mail.spool import RootMail
from kvorum.notifications.senders import Senders
from kvorum.notifications.states import TargetStates
from kvorum.operations import service as guests_service
from kvorum.operations.clone.clone import Clones
from kvorum.operations.clone.template import Templates
from kvorum.operations.container.restore import BlockBackups, RemoteBackups
from kvorum.operations.destroy import Removal
from kvorum.operations.disk_move.reconcile import DiskReconciler
from kvorum.operations.leftovers import Keeper, Leftovers
from kvorum.operations.migration.copies import Copies
from kvorum.operations.migration.migrations import Migrations
from kvorum.operations.migration.recovery import stopped_finisher
from kvorum.operations.migration.restarts import Restarts
from kvorum.operations.migration.session import IncomingClaims
from kvorum.operations.migration.source import Services as MigrationServices
from kvorum.operations.migration.target import Arrivals, Incoming
from kvorum.operations.point_in_time import PointsInTime
from kvorum.operations.point_in_time.operations import TrackedOperations
from kvorum.operations.restoring import Restoring
from kvorum.operations.snapshots.snapshots import Snapshots
from kvorum.operations.vm.change import Changes
from kvorum.operations.vm.efi_disks import EfiDisks
from kvorum.operations.vm.found_running import FoundRunning
from kvorum.operations.vm.hibernate.hibernation import Hibernator
from kvorum.operations.vm.images.downloads import Downloads
from kvorum.operations.vm.images.launch import Launcher
from kvorum.operations.vm.importing.imports import Imports
from kvorum.operations.vm.importing.partial import PartialCopies, PartialCopyClaims
from kvorum.operations.vm.late_removals import LateRemovals
from kvorum.operations.volumes.tpm_states import TpmStates
from kvorum.operations.volumes.unfinished import DepartureClaims, ReassignmentClaims, Unfinished
from kvorum.problems import notices as problem_notices
from kvorum.problems import service as problems_service
from kvorum.problems.runner import Runner as CheckRunner
from kvorum.protection import overdue_notices
from kvorum.protection import problems as backup_problems
from kvorum.protection.backup_lister import BackupLister
from kvorum.protection.setup.steps import Steps
from kvorum.protection.verdict_reader import Verdicts
from kvorum.qemu.runtime import RunFiles
from kvorum.qemu.tracking.tracker import Tracker
from kvorum.replication import service as replication_service
from kvorum.replication.copies import problems as copy_problems
from kvorum.replication.copies.deletion import Deletion
from kvorum.replication.copies.descent import Descent
from kvorum.replication.copies.failed_primary import FailedPrimaries
from kvorum.replication.copies.failover_runner import Failovers
from kvorum.replication.copies.guard import PrimaryGuard
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.copies.jobless import JoblessReplicas
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.copies.last_state import FailoverClaims, LastStateClaims, LastStates
from kvorum.replication.copies.primary import PrimaryClaims
from kvorum.replication.copies.promotion import Promoter
from kvorum.replication.copies.recovery import Recoveries
from kvorum.replication.copies.spent_points import SpentPoints
from kvorum.replication.copies.tenures import Tenures
from kvorum.replication.jobs import verified
from kvorum.replication.jobs.boot_tests import BootTests
from kvorum.replication.jobs.borrowers import Borrowers
from kvorum.replication.jobs.config import jobs_of, sync_job
from kvorum.replication.jobs.following import Follower
from kvorum.replication.jobs.freshness_reader import FreshnessReader
from kvorum.replication.jobs.marks import Marks
from kvorum.replication.jobs.problems import OutdatedReplicas, find_problems
from kvorum.replication.jobs.requirements import Requirements
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.jobs.verifier import Verifier
from kvorum.replication.sync.problems import GuestsAlone
from kvorum.replication.sync.source import Sessions
from kvorum.replication.sync.target import SessionHost
from kvorum.replication.transfer.migration import ReplicaCopies
from kvorum.replication.transfer.replicas import Replicas
from kvorum.replication.transfer.rollback import Rollback
from kvorum.replication.transfer.source import Sender
from kvorum.replication.transfer.storages import ReplicaClaims, StorageVolumes
from kvorum.replication.transfer.target import Receiver
from kvorum.rolling import notices as rolling_notices
from kvorum.rolling import service as rolling_service
from kvorum.rolling import stored as rolling_record
from kvorum.rolling.driver import Driver
from kvorum.rolling.local import Host, LocalNode
from kvorum.rolling.packages import NodePackages
from kvorum.rolling.spreading import Spreader
from kvorum.rolling.survey import Survey
from kvorum.rolling.worker import Worker
from kvorum.server.cluster_files import CLUSTER_FILES, add_file_checks
from kvorum.server.ha_guests import NodeGuests
from kvorum.server.machine import Machine
from kvorum.server.peers import NodePeers
from kvorum.storage import IncompleteVolumes, Storages
from kvorum.storage import service as storage_service
from kvorum.storage.claims import Claimant
from kvorum.storage.problems import ceph_pools, missing_keys, unsafe_mounts, volume_groups
from kvorum.storage.renames import RenameClaims, Renames
from kvorum.store import ClusterLog, Severity, Store
from kvorum.store.cluster_files import ClusterFiles
from kvorum.store.edits import Edit
from kvorum.store.file_checks import FileChecks
from kvorum.store.node_versions import node_versions
from kvorum.tasks import TaskRunner
from kvorum.tasks import service as tasks_service
from kvorum.tasks.archive import Archive
from kvorum.tasks.consoles import Consoles
from kvorum.vm.machine.starter import QemuStarter
from kvorum.vm.passthrough.host_devices import HostDevices

ROOT = "root@pam"
Part = AbstractAsyncContextManager[None]
"""A package's background work. It runs while the context is open."""


@dataclass(frozen=True, slots=True)
class Daemon:
    """One pvedaemon, without its socket. It can run only once."""

    services: Services
    """The objects that API methods look up by type."""
    router: Router
    caller: Caller
    parts: Mapping[str, Part]
    """The background work, by package. The parts start in this order, and stop in the reverse order."""

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Run the daemon while the context is open.

        When the context exits, tasks are cancelled and get time to clean up. VMs continue to run.
        """
        async with AsyncExitStack() as stack:
            for part in self.parts.values():
                await stack.enter_async_context(part)
            yield


@dataclass(frozen=True, slots=True)
class _Base:
    """The objects that nearly every package works with."""

    store: Store
    paths: Paths
    services: Services
    tasks: TaskRunner
    cluster_log: ClusterLog
    peers: Peers
    storages: Storages

    def warn(self, text: str) -> None:
        """Write a warning to the cluster's log."""
        self.cluster_log.note(ROOT, text, Severity.WARNING)

    def report(self, text: str) -> None:
        """Write an error to the cluster's log."""
        self.cluster_log.note(ROOT, text, Severity.ERROR)


@dataclass(frozen=True, slots=True)
class _Guests:
    manager: GuestManager
    unfinished: Unfinished
    points: PointsInTime
    finishers: Sequence[Finisher]
    part: Part


@dataclass(frozen=True, slots=True)
class _Notifications:
    notifier: Notifier
    conditions: Conditions
    part: Part


@dataclass(frozen=True, slots=True)
class _Replication:
    runner: Runner
    copies: Copies
    failovers: Failovers
    guard: PrimaryGuard
    keepers: Sequence[Keeper]
    finishers: Sequence[Finisher]
    part: Part


@dataclass(frozen=True, slots=True)
class _Package:
    finishers: Sequence[Finisher]
    part: Part


def build(
    store: Store, paths: Paths, machine: Machine, other_nodes: Callable[[Authentication], Peers]
) -> Daemon:
    """Create the services of one pvedaemon.

    ``other_nodes`` returns the connection to the other nodes. Its argument signs this node's calls.
    """
    services, router = Services(), Router.generated()
    authority, authentication = _access(store, machine, services)
    tasks, cluster_log, tasks_part = _tasks(store, paths, services)
    caller = Caller(store, services, authority, tasks, AuditLog(paths.audit_log))
    peers = services.add(Peers, NodePeers(store, router, caller, other_nodes(authentication)))
    services.add(Steps, Steps(router, caller))
    hold = moving_hold.Hold(store)
    services.checks.add(moving_hold.CHECK, hold.problems)
    storages = services.add(Storages, Storages(store, paths, [*_claimants(store, paths.state), hold]))
    services.add(ClusterFiles, CLUSTER_FILES)
    services.checks.add("files", partial(edited_files.find_problems, add_file_checks(services, store)))
    services.checks.add("set-aside", partial(set_aside_files.find_problems, store.node, paths.database))
    base = _Base(store, paths, services, tasks, cluster_log, peers, storages)

    services.add(Renames, Renames(storages, paths.state / "renames", partial(_record_rename, services)))
    followers = Followers()
    ha = ManagedGuests(store, followers, lambda vmid: vmid in node_guests.running())
    services.add(Fencing, ha)
    services.add(FailureHistory, FailureHistory(store))
    marks, requirements = Marks(store), Requirements(store, storages)
    closing = Closing(store)
    guests: _Guests = _guests(
        base,
        machine,
        lambda: [
            hold,
            closing,
            ha,
            services.get(GuestAgent),
            marks,
            requirements,
            replication.guard,
            services.get(DiskFailures),
            services.get(FailedPrimaries),
            services.get(Sessions),
            services.get(Borrowers),
            services.get(Descent),
        ],
    )
    failures = _disk_failures(base, guests.manager)
    notifications = _notifications(base, machine)
    replication: _Replication = _replication(base, guests, marks, ha, notifications)
    backup = _backup(base, guests, notifications)
    device = services.add(LocalDevice, LocalDevice(paths))

    manager = guests.manager
    cluster = _cluster(base, authentication, device)
    job_caller = Caller(store, services, authority, tasks, NoAudit())  # the audit log is for users' calls
    node = _node(base, machine, manager, router, job_caller)
    restarts = Restarts(manager, peers, paths.run / "restarts")
    finishers = [*guests.finishers, *backup.finishers, *replication.finishers, restarts.finisher]
    recovery = services.add(Recovery, Recovery(store, [*finishers, *cluster.finishers, *node.finishers]))
    services.add(Leftovers, Leftovers(manager, storages, recovery, replication.keepers))
    settle = partial(recovery.catch_up, Urgency.BEFORE_GUESTS)
    shutdown = services.add(NodeShutdown, NodeShutdown(store, closing, tasks, replication.runner))
    may_start = partial(rolling_record.starts_at_boot, store)
    around = partial(_around_guests, shutdown, services.get(ContainerVolumes))
    host = HostGuests(manager, tasks, paths.run / "guests-at-boot", settle, around, may_start)
    services.add(HostGuests, host)
    migrations = Migrations(
        MigrationServices(manager, storages, peers, guests.unfinished, replication.copies), restarts
    )
    services.add(Migrations, migrations)
    node_guests: NodeGuests = NodeGuests(manager, migrations, host, shutdown, replication.failovers, failures)
    services.add(NodeGuests, node_guests)

    services.checks.add("ceph-pools", lambda: ceph_pools(storages, store.node), every_s=120.0)
    services.checks.add("backup-keys", lambda: missing_keys(storages, store.node), every_s=900.0)
    services.checks.add("thin-pools", lambda: volume_groups(storages, store.node))
    services.checks.add("mounts", lambda: unsafe_mounts(storages, store.node))
    parts = {
        "tasks": tasks_part,
        "storage": storage_service.running(storages, store),
        "container volumes": services.get(ContainerVolumes).running(),
        "attach": guests.part,
        "failed disks": failures.running(),
        "firewall": services.get(firewall_loader.Loader).running(),
        # A task can undo its work in a QEMU only while the daemon is attached to it.
        "end of tasks": tasks_service.ended_on_exit(base.tasks),
        "recovery": recovery.running(),
        "guests": guests_service.running(manager, host),
        "notifications": notifications.part,
        "replication": replication.part,
        "backup": backup.part,
        "backup exports": services.add(Exports, Exports(store, paths.run / "exports")).running(),
        "cluster": cluster.part,
        "ha": _ha(base, node_guests, shutdown, followers, notifications),
        "node": node.part,
        "firewall's files": _firewall_upkeep(base),
        "updates": _updates(base, machine, manager, notifications.notifier),
        "rolling": _rolling(base, closing, notifications.conditions),
        "verdicts": _verdicts(base),
        "problems": _problems(base, machine, services.checks, manager, device),
        "metrics": _metrics(base),
        "acme": _acme(base),
    }
    return Daemon(services, router, caller, parts)


def _access(store: Store, machine: Machine, services: Services) -> tuple[Authority, Authentication]:
    authority = services.add(AccessAuthority, AccessAuthority(store))
    services.add(Authority, authority)
    services.add(Providers, Providers())
    services.add(Realms, Realms([*machine.realms, PveRealm(store)], partial(find_realm, store)))
    services.add(SecondFactor, SecondFactor(store))
    services.add(Throttle, Throttle())
    return authority, services.add(Authentication, Authentication(Keys(store), authority))


def _tasks(store: Store, paths: Paths, services: Services) -> tuple[TaskRunner, ClusterLog, Part]:
    changed = asyncio.Event()
    archive = services.add(Archive, Archive(paths.log / "tasks"))
    cluster_log = ClusterLog(store, "pvedaemon", save_path=paths.state / "clusterlog.json")
    services.add(ClusterLog, cluster_log)

    def write_log(user: str, text: str, ok: bool) -> None:
        cluster_log.note(user, text, Severity.INFO if ok else Severity.ERROR)

    tasks = services.add(TaskRunner, TaskRunner(lambda: store.node, archive, changed.set, write_log))
    services.add(Consoles, Consoles())
    return tasks, cluster_log, tasks_service.running(store, tasks, changed, cluster_log)


async def _convert_disks(services: Services, config: VmConfig, log: Callable[[str], None]) -> VmConfig:
    config = await services.get(EfiDisks).convert_outdated(config, log)
    return await services.get(TpmStates).convert_outdated(config, log)


def _claimants(store: Store, state: Path) -> list[Claimant]:
    """Returns the features that need disks. Each reads the records that its service writes."""
    return [
        ConfigurationClaims(store),
        ReplicaClaims(state / "replicas"),
        LastStateClaims(state / "last-states"),
        FailoverClaims(store),
        PrimaryClaims(store),
        IncomingClaims(state / "incoming"),
        ReassignmentClaims(state / "unfinished"),
        DepartureClaims(state / "unfinished"),
        RenameClaims(state / "renames"),
        PartialCopyClaims(state / "imports"),
    ]


async def _record_rename(services: Services, old: VolumeId, new: VolumeId) -> None:
    """Update the records that list a renamed volume."""
    await services.get(Receiver).replicas.record_rename(old, new)
    await durable.in_thread(services.get(LastStates).record_rename, str(old), str(new))


def _guests(base: _Base, machine: Machine, participants: Callable[[], Sequence[Participant]]) -> _Guests:
    add, storages, state = base.services.add, base.storages, base.paths.state
    files = RunFiles(base.paths.guests_run)
    host_devices = HostDevices(
        base.store,
        storages,
        machine.root,
        base.paths,
        is_running=lambda vmid: files.read(vmid) is not None,
        configs=lambda: manager.registry.next_configs("hostpci"),
    )
    starter = QemuStarter(
        machine.resources,
        storages,
        files,
        machine.facts,
        machine.find_accelerator,
        check_not_elsewhere=StrayQemus(base.store).check_none,
        cpu_models=lambda: cpu_models.parse(Edit(base.store).text(cpu_models.FILE)),
        host_devices=add(HostDevices, host_devices),
        is_synchronous=lambda vmid: sync_job(base.store, vmid) is not None,
        card_filter=_firewall(base, machine, lambda: manager),
        tracker=Tracker(storages, state / "changes", lambda: node_versions(base.store).all_have(DISK_STATES)),
    )
    manager: GuestManager = GuestManager(
        base.store,
        starter,
        CLUSTER_FILES,
        _crashes(base),
        report_crash=base.report,
        participants=lambda: [*participants(), points, arrivals, mounted, tracked],
        runners=lambda: runners,
    )
    add(GuestManager, manager)
    base.services.checks.add(paused.CHECK, partial(paused.problems, manager))
    container_volumes = _container_volumes(base, starter)
    mounted, tracked = MountedContainers(container_volumes), TrackedOperations(manager)
    restore = DiskReconciler(manager, storages).restore
    unfinished = add(
        Unfinished,
        Unfinished(manager, storages, state / "unfinished", restore, lambda: base.services.get(Copies)),
    )
    incomplete = add(IncompleteVolumes, IncompleteVolumes(storages, state / "half-made"))
    add(Catalogue, Catalogue(base.store, storages, incomplete))
    points: PointsInTime = add(PointsInTime, PointsInTime(manager, storages, state / "scratch"))
    hibernator: Hibernator = add(Hibernator, Hibernator(manager, storages, unfinished))
    vms = add(VmRunner, VmRunner(manager, hibernator.wake, partial(_convert_disks, base.services)))
    containers = add(
        ContainerRunner, ContainerRunner(manager, container_volumes, machine.systemd, base.report)
    )
    runners: Mapping[GuestType, GuestRunner[Any, Any]] = {GuestType.VM: vms, GuestType.CONTAINER: containers}
    add(EfiDisks, EfiDisks(manager, storages, unfinished))
    add(TpmStates, TpmStates(manager.registry, storages, unfinished))
    add(Clones, Clones(manager, storages, unfinished, points))
    copies = add(PartialCopies, PartialCopies(storages, state / "imports"))
    add(Imports, Imports(manager, storages, unfinished, copies))
    downloads = Downloads(base.store, state / "vm-images")
    add(Launcher, Launcher(manager, storages, unfinished, downloads, partial(free_ids.lowest, base.store)))
    add(SerialPorts, SerialPorts(manager))
    add(SpiceSessions, SpiceSessions())
    base.services.checks.add("kvm", lambda: emulation.check_kvm(manager), every_s=emulation.CHECK_EVERY_S)
    base.services.checks.add(
        "devices", partial(device_problems.find, manager), every_s=device_problems.CHECK_EVERY_S
    )
    base.services.checks.add(
        start_problems.CHECK, partial(start_problems.find, manager), every_s=start_problems.CHECK_EVERY_S
    )
    renames = base.services.get(Renames)
    incoming = add(Incoming, Incoming(manager, storages, renames, state, lambda: base.services.get(Copies)))
    arrivals: Arrivals = Arrivals(incoming)
    unlock_stopped = stopped_finisher(manager)
    found = add(FoundRunning, FoundRunning(manager, hibernator, points, unlock_stopped))
    finishers = [
        found.finisher,  # first, because QEMU must let go of the volumes that the others remove
        container_volumes.finisher,  # for the same reason
        *points.finishers,
        renames.finisher,  # before the finishers whose records may have a volume's old name
        incomplete.finisher,
        unfinished.finisher,
        add(Snapshots, Snapshots(manager, storages, unfinished)).finisher,
        hibernator.finisher,
        add(Templates, Templates(manager, storages, state / "templates")).finisher,
        copies.finisher,
        unlock_stopped,
        found.migrations_finisher,
        incoming.finisher,
    ]
    late_removals = add(LateRemovals, LateRemovals(manager, Changes(manager, storages, unfinished)))
    part = guests_service.attached(manager, incoming, late_removals, found)
    return _Guests(manager, unfinished, points, finishers, part)


@asynccontextmanager
async def _around_guests(
    shutdown: NodeShutdown, volumes: ContainerVolumes, log: TaskLog
) -> AsyncIterator[None]:
    """Surrounds the shutdown of all guests with their host."""
    async with shutdown.around_guests(log):
        try:
            yield
        finally:
            await volumes.unmount_all(log.line)


def _crashes(base: _Base) -> crashes.Crashes:
    checks, file = base.services.checks, base.paths.state / "crashes.json"
    records = crashes.Crashes(Registry(base.store), file, partial(checks.run_soon, crashes.CHECK))
    checks.add(crashes.CHECK, records.problems)
    return records


def _disk_failures(base: _Base, manager: GuestManager) -> DiskFailures:
    services = base.services
    failures = DiskFailures(
        manager,
        services.get(ContainerVolumes),
        base.paths.run / "failed-disks.json",
        is_replicated=lambda vmid: bool(jobs_of(base.store, vmid)),
        on_change=partial(services.checks.run_soon, disk_failures.CHECK),
    )
    return services.add(DiskFailures, failures)


def _container_volumes(base: _Base, starter: QemuStarter) -> ContainerVolumes:
    volumes = ContainerVolumes(
        base.storages,
        starter.resources,
        base.paths.container_volumes,
        qemu_binary=lambda: starter.facts.binary,
        is_replicated=lambda vmid: bool(jobs_of(base.store, vmid)),
        tracker=starter.tracker,
    )
    base.services.checks.add(volume_problems.CHECK, volume_problems.VolumeProblems(volumes).find)
    return base.services.add(ContainerVolumes, volumes)


def _notifications(base: _Base, machine: Machine) -> _Notifications:
    add, store = base.services.add, base.store
    states = TargetStates(base.paths.state / "notification-targets.json", store)
    deliveries = Deliveries(
        base.paths.state / "notifications",
        lambda waiting: notifier.send(waiting),
        states,
        lambda text, severity: base.cluster_log.note(ROOT, text, severity),
    )
    senders = Senders(store, machine.full_name, machine.sendmail)
    notifier: Notifier = add(Notifier, Notifier(store, senders, deliveries))
    conditions = add(Conditions, Conditions(store, notifier.notify))
    base.services.checks.add("notifications", lambda: undelivered(store, deliveries.waiting, states))
    spool = base.paths.state / "root-mail/spool"
    root_mail = RootMail(
        spool, lambda: store.node, notifier.notify, base.warn, machine.sendmail, installed=machine.installed
    )
    add(RootMail, root_mail)
    manager = base.services.get(GuestManager)
    part = notifications_service.running(manager, notifier, deliveries, conditions, root_mail)
    return _Notifications(notifier, conditions, part)


def _replication(
    base: _Base, guests: _Guests, marks: Marks, ha: ManagedGuests, notifications: _Notifications
) -> _Replication:
    add, store, storages, state = base.services.add, base.store, base.storages, base.paths.state
    manager, points, notify = guests.manager, guests.points, notifications.notifier.notify
    folder, failures = base.paths.run / "replication", base.services.get(DiskFailures)
    replicas = Replicas(StorageVolumes(storages, store), state / "replicas")
    receiver: Receiver = Receiver(
        store,
        storages,
        replicas,
        base.services.get(Renames),
        SessionHost(
            store, storages, replicas, manager.starter.resources, folder / "sessions", state / "overlays"
        ),
        folder,
        is_busy=lambda vmid: manager.gate.busy(vmid) is not None,
        before_run=lambda request: last_states.before_run(request),
        after_run=lambda request: last_states.after_run(request),
    )
    tenures = Tenures(manager, state / "primaries")
    add(Receiver, receiver)
    last_states: LastStates = add(
        LastStates,
        LastStates(
            manager, storages, receiver, tenures, state / "last-states", lambda vmid: inventory.doubt(vmid)
        ),
    )
    inventory: Inventory = add(
        Inventory, Inventory(manager, storages, base.peers, receiver, last_states, failures)
    )
    history = base.services.get(FailureHistory)
    promoter = add(Promoter, Promoter(manager, storages, guests.unfinished, receiver))
    keeper = add(CopyKeeper, CopyKeeper(manager, receiver, promoter, inventory, last_states))
    recoveries = Recoveries(
        manager, storages, guests.unfinished, receiver, promoter, inventory, last_states, ha.max_replica_age,
        on_switched=history.note_ha,
    )  # fmt: skip
    add(Recoveries, recoveries)
    failovers = add(Failovers, Failovers(manager, storages, promoter, receiver, last_states))
    sender = add(Sender, Sender(manager, storages, points, base.peers, folder))
    reader = add(FreshnessReader, FreshnessReader(store))
    sessions = add(
        Sessions, Sessions(manager, storages, points, sender, partial(waits_to_go_off, store), failures)
    )
    add(FailedPrimaries, FailedPrimaries(manager, failures, sender, base.peers, ha.end_error))
    add(Descent, Descent(manager))
    borrowers = add(Borrowers, Borrowers(manager, storages, points, marks, sessions))
    follower = add(Follower, Follower(manager, storages, sender, marks, reader, borrowers, sessions))
    on_change = partial(base.services.checks.run_soon, "replication")
    runner = add(Runner, Runner(store, follower, points, keeper, notify, on_change))
    copies = add(
        Copies,
        ReplicaCopies(
            manager,
            storages,
            points,
            sender,
            receiver,
            runner.run,
            keeper.settle,
            inventory.survey,
            sessions.standing,
        ),
    )
    tests = BootTests(manager, storages, guests.unfinished, replicas, state / "boot-tests", notify)
    add(BootTests, tests)
    rollback = add(Rollback, Rollback(manager, storages, sender, state / "unsaved-rollbacks"))
    spent = add(SpentPoints, SpentPoints(manager, storages, replicas))
    part = replication_service.running(
        store,
        runner,
        failovers,
        tests,
        sender,
        receiver,
        inventory,
        keeper,
        last_states,
        sessions,
        _verifier(base),
        spent,
    )
    _watch_replicas(base, notifications.conditions)
    add(Deletion, Deletion(manager, storages, receiver, inventory, last_states))
    keepers = [last_states, JoblessReplicas(store, replicas)]
    finishers = [keeper.finisher, failovers.finisher, rollback.finisher, tests.finisher]
    return _Replication(
        runner, copies, failovers, PrimaryGuard(manager, keeper, recoveries), keepers, finishers, part
    )


def _verifier(base: _Base) -> Verifier:
    get, checks = base.services.get, base.services.checks
    checks.add("verifications", partial(verified.find_problems, base.store))
    on_change = partial(checks.run_soon, "verifications")
    verifier = Verifier(get(GuestManager), get(Sender), get(Sessions), get(Runner), on_change)
    return base.services.add(Verifier, verifier)


def _watch_replicas(base: _Base, conditions: Conditions) -> None:
    store, get, checks = base.store, base.services.get, base.services.checks
    reader, is_due, announcement = get(FreshnessReader), get(Runner).is_due, get(Failovers).announcement
    outdated, alone = OutdatedReplicas(store, reader), GuestsAlone(store, reader)
    checks.add("replication", lambda: find_problems(store, reader, is_due, announcement.left_out))
    checks.add("kept-copies", partial(copy_problems.find_problems, store, base.storages, get(LastStates)))
    checks.add(disk_failures.CHECK, get(FailedPrimaries).problems)
    checks.add("sync-replication", alone.problems)
    conditions.add("replica-outdated", outdated.find, outdated.event)
    conditions.add("replica-not-in-sync", alone.find, alone.event)


def _backup(base: _Base, guests: _Guests, notifications: _Notifications) -> _Package:
    add, store, storages, state = base.services.add, base.store, base.storages, base.paths.state
    manager, unfinished = guests.manager, guests.unfinished
    restores = add(Restores, Restores(manager, storages, unfinished, state / "scratch"))
    remote = RemoteArchives(base.peers, base.paths.run / "exports")
    add(Restoring, RestoreWork(restores, remote))
    add(RemoteBackups, RemoteTars(remote))
    views = Views(base.paths.run / "views", state / "scratch" / "views")
    add(BlockBackups, StoredBlocks(storages, views))
    removal = Removal(manager, storages, unfinished)
    tests = add(RestoreTests, RestoreTests(manager, storages, restores, removal, state / "restore-tests"))
    holds = add(Holds, Holds(manager, storages, state / "backups"))
    reporter = BackupReporter(store, notifications.notifier, add(DefaultsFile, DefaultsFile()))
    backups = add(GuestBackups, GuestBackups(manager, storages, guests.points, holds, views))
    jobs = add(BackupJobs, BackupJobs(manager, backups, reporter, state / "backup-runs"))
    part = backup_service.running(store, state / "backup-jobs.json", base.services, reporter, base.warn)
    return _Package([views.finisher, holds.finisher, tests.finisher, jobs.finisher], part)


def _cluster(base: _Base, authentication: Authentication, device: LocalDevice) -> _Package:
    add, store, paths, peers = base.services.add, base.store, base.paths, base.peers
    cluster = add(Cluster, cluster_on(store, paths, CLUSTER_FILES, authentication.keep_root_logout))
    follower = CorosyncConfiguration.of(cluster, peers, lambda reason: base.warn(f"corosync.conf: {reason}"))
    applied = partial(wait_until_applied, store)
    changer = Changer(store, peers, Journal(paths.state / "qdevice-change.json"), CorosyncVote(applied))
    part = cluster_service.running(
        cluster,
        add(CorosyncConfiguration, follower),
        add(DeviceFollower, DeviceFollower(store, device, running_version)),
        Watcher(store, base.warn),
        add(BorrowedVotes, BorrowedVotes(store.node, paths, device)),
    )
    finishers = cluster_service.finishers(
        add(Renaming, Renaming(cluster, LocalName(paths, cluster.host), peers)),
        add(Changer, changer),
        add(Relinker, Relinker(store, peers, applied)),
    )
    return _Package(finishers, part)


def _ha(
    base: _Base,
    node_guests: NodeGuests,
    shutdown: NodeShutdown,
    followers: Followers,
    notifications: _Notifications,
) -> Part:
    services, store = base.services, base.store
    services.add(Measurements, Measurements(base.paths.state))
    prospects = services.add(Prospects, Prospects(store))
    gaps = GapWatch(store, prospects, base.warn)
    services.observers.append(gaps)
    services.checks.add("ha-guests", partial(ha_problems.guest_problems, store, Gaps(store, prospects)))
    services.checks.add("ha-replica-age", partial(replica_age.find_problems, store))
    services.checks.add("watchdog", partial(ha_problems.watchdog_problems, store))
    services.checks.add("fence-agents", partial(ha_problems.fence_problems, store), every_s=30)
    services.add(Rescues, Rescues(store))
    ha_notices.register(notifications.conditions, store)
    history = services.get(FailureHistory)

    def log_event(text: str, severity: Severity) -> None:
        base.cluster_log.note(ROOT, text, severity)
        history.note_ha(text)

    agent = GuestAgent(
        store,
        node_guests,
        base.tasks,
        base.paths.run / LRM_SOCKET,
        followers,
        cluster_log=log_event,
    )
    return ha_service.running(services.add(GuestAgent, agent), gaps, shutdown, history)


def _node(
    base: _Base, machine: Machine, manager: GuestManager, router: Router, job_caller: Caller
) -> _Package:
    add, store, paths = base.services.add, base.store, base.paths
    sampler = add(Sampler, Sampler(lambda: manager.starter.facts.accelerator))
    recorder = add(Recorder, Recorder(store, sampler, Databases(paths.run / "rrd", paths.state / "rrd")))
    files, network = add(HostFiles, machine.files), add(NetworkHost, NetworkHost())
    probe = partial(network_probe.probe_reachability, store)
    change = add(NetworkChange, NetworkChange(files, network, probe, paths.run / "network-change.json"))
    add(ResourceRows, ResourceRows(store))
    base.services.checks.add(
        network_problems.CHECK, lambda: network_problems.find(manager.registry, files, network, change)
    )
    control, realm_jobs = (
        add(ServiceControl, ServiceControl()),
        realm_sync.scheduler(store, router, job_caller),
    )
    checks = base.services.get(FileChecks)
    tidy = partial(stale_files.keep_removing, paths, manager)
    part = node_service.running(store, checks, sampler, recorder, control, realm_jobs, base.warn, tidy)
    disks, changes = _disks(base, machine), base.services.get(disk_changes.Changes)
    add(
        setup_survey.Survey,
        setup_survey.Survey(store, base.storages, changes, files, network, machine.installed),
    )
    add(Packages, Packages(Apt(machine.root), changes.tools, paths.run / "setup-apt.log"))
    return _Package([change.finisher, disks], part)


def _firewall(base: _Base, machine: Machine, manager: Callable[[], GuestManager]) -> firewall_loader.Loader:
    checks, name = base.services.checks, firewall_loader.CHECK
    loader = firewall_loader.Loader(
        base.store,
        base.paths,
        Kernel(base.paths) if machine.systemd else None,
        base.peers,
        lambda: [guest.config for guest in manager().all_running()],
        partial(checks.run_soon, name),
    )
    checks.add(name, lambda: load_problems.find(loader, base.store.node))
    return base.services.add(firewall_loader.Loader, loader)


def _firewall_upkeep(base: _Base) -> Part:
    checks, name = base.services.checks, firewall_upkeep.CHECK
    upkeep = firewall_upkeep.Upkeep(base.store, base.warn, partial(checks.run_soon, name))
    checks.add(name, upkeep.problems)
    return upkeep.running()


def _updates(base: _Base, machine: Machine, manager: GuestManager, notifier: Notifier) -> Part:
    checks, folder = base.services.checks, base.paths.state / "updates"
    changed = partial(checks.run_soon, update_problems.CHECK)
    updates = Updates(
        base.store, Apt(machine.root), folder, manager, notifier.notify, changed, installed=machine.installed
    )
    checks.add(
        update_problems.CHECK,
        lambda: update_problems.find(updates, base.store.node),
        every_s=update_problems.CHECK_EVERY_S,
    )
    base.tasks.add_resumer(update_installer.TASK, updates.installer.resume)
    return base.services.add(Updates, updates).running(base.tasks)


def _disks(base: _Base, machine: Machine) -> Finisher:
    services, state, tools = base.services, base.paths.state, Tools()
    health = services.add(disk_health.Health, disk_health.Health(tools, state / "disk-sectors.json"))
    if machine.installed:
        for name, find in (("disks", health.disk_problems), ("zfs-pools", health.pool_problems)):
            services.checks.add(name, partial(find, base.store.node), every_s=disk_health.CHECK_EVERY_S)
    return services.add(disk_changes.Changes, disk_changes.Changes(tools, state / "disk-changes")).finisher


def _rolling(base: _Base, closing: Closing, conditions: Conditions) -> Part:
    add, get, store, tasks = base.services.add, base.services.get, base.store, base.tasks
    manager, node_packages = get(GuestManager), NodePackages(get(Updates), tasks)
    local = LocalNode(manager, base.storages, tasks, closing, node_packages, Host(get(ServiceControl)))
    survey = add(Survey, Survey(store, base.peers, get(Prospects), base.storages))
    base.services.checks.add("cluster-update", partial(rolling_notices.find_problems, store))
    rolling_notices.register(conditions, store)
    worker = Worker(add(LocalNode, local), manager, get(Migrations), tasks)
    spreader = add(Spreader, Spreader(store, base.peers, get(Updates)))
    return rolling_service.running(Driver(store, survey), worker, spreader)


def _verdicts(base: _Base) -> Part:
    store, services, check = base.store, base.services, backup_problems.CHECK
    verdicts = services.add(Verdicts, Verdicts(store, services.get(Prospects)))
    services.checks.add(check, partial(backup_problems.find_problems, store, verdicts))
    overdue_notices.register(services.get(Conditions), store, verdicts)
    return BackupLister(store, base.storages, partial(services.checks.run_soon, check)).running()


def _metrics(base: _Base) -> Part:
    services, check = base.services, metrics_exporter.CHECK
    collector = services.add(Collector, Collector(base.store, services.get(Verdicts)))
    exporter = metrics_exporter.Exporter(base.store, collector, partial(services.checks.run_soon, check))
    services.checks.add(check, services.add(metrics_exporter.Exporter, exporter).problems)
    return exporter.running()


def _acme(base: _Base) -> Part:
    services, paths, check = base.services, base.paths, acme_service.CHECK
    changed = partial(services.checks.run_soon, check)
    state, open_port = paths.state / "acme-order.json", services.get(firewall_loader.Loader).challenged
    certificates = Certificates(base.store, state, paths.run / "acme", changed, open_port)
    renewals = acme_service.Renewals(
        base.store, services.add(Certificates, certificates), base.tasks, changed
    )
    services.checks.add(check, renewals.problems, every_s=acme_service.CHECK_EVERY_S)
    return services.add(acme_service.Renewals, renewals).running()


def _problems(
    base: _Base, machine: Machine, checks: Checks, manager: GuestManager, device: LocalDevice
) -> Part:
    problems_service.add_checks(checks, base.storages, manager, device, installed=machine.installed)
    problem_notices.register(base.services.get(Conditions), base.store)
    runner = base.services.add(CheckRunner, CheckRunner(checks, base.store))
    return problems_service.running(base.store, checks, runner, installed=machine.installed)
