"""Builds pvedaemon: creates each service, and passes it the services that it works with::

    async with this_machine(store.node, paths, [PamRealm()]) as machine:
        daemon = build(store, paths, machine, peers)
        async with daemon.running():
            ...  # serve ``daemon.caller``

``build`` starts nothing, and the tests build their nodes with it too. This module has what every node needs.
The rest is in ``components.py``.

A constructor gets all its collaborators as arguments. If two services need each other, the first one gets a
``lambda`` that calls the second one.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

from kvorum.api.access import AccessAuthority, Authentication, Keys, PveRealm, Realms
from kvorum.api.access.audit import AuditLog
from kvorum.api.access.configured_realms import find_realm
from kvorum.api.access.second_factor import SecondFactor
from kvorum.api.access.throttle import Throttle
from kvorum.api.declaration import ROOT, Authority, Caller, Context, NoAudit, Peers, Router, Services, TaskLog
from kvorum.api.tasks import TaskRunner
from kvorum.api.tasks import service as tasks_service
from kvorum.api.tasks.archive import Archive
from kvorum.api.tasks.consoles import Consoles
from kvorum.backup.restore_test.isolation import is_test_vm
from kvorum.cluster import service as cluster_service
from kvorum.cluster.borrowed_votes import BorrowedVotes
from kvorum.cluster.config.local_corosync import running_version
from kvorum.cluster.config.sync import CorosyncConfiguration
from kvorum.cluster.fencing import Fencing
from kvorum.cluster.join.create_join import Cluster, cluster_on
from kvorum.cluster.qdevice.follower import DeviceFollower
from kvorum.cluster.qdevice.local import LocalDevice
from kvorum.cluster.rename.local import LocalName
from kvorum.cluster.rename.steps import Renaming
from kvorum.cluster.votes import set_aside_files
from kvorum.cluster.watch.watcher import Watcher
from kvorum.core import loading
from kvorum.core.guest_types import GuestType
from kvorum.core.host_files import HostFiles
from kvorum.core.paths import Paths
from kvorum.core.problems import Checks
from kvorum.core.reconciler import TICK_S, Signal, running
from kvorum.core.recovery import Finisher, Recovery, Urgency
from kvorum.core.stopwatches import Stopwatches
from kvorum.guests.container.console_log import ConsoleLogs
from kvorum.guests.container.mounted import MountedContainers
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.container.volumes import problems as volume_problems
from kvorum.guests.lifecycle import disk_failures, left_off, start_problems
from kvorum.guests.lifecycle.container_runner import ContainerRunner
from kvorum.guests.lifecycle.disk_failures import DiskFailures
from kvorum.guests.lifecycle.failed_applications import FailedApplications
from kvorum.guests.lifecycle.host_boot import FirstContact, HostGuests
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.stray_qemus import StrayQemus
from kvorum.guests.lifecycle.vm import device_problems, emulation, paused
from kvorum.guests.lifecycle.vm.runner import VmRunner
from kvorum.guests.model.claims import ConfigurationClaims
from kvorum.guests.model.gate import Participant
from kvorum.guests.model.registry import Registry
from kvorum.guests.model.running import Runner as GuestRunner
from kvorum.guests.model.status import crashes
from kvorum.guests.model.vm_config import VmConfig, cpu_models
from kvorum.guests.operations import service as guests_service
from kvorum.guests.operations.clone.template import Templates
from kvorum.guests.operations.disk_move.reconcile import DiskReconciler
from kvorum.guests.operations.leftovers import Leftovers
from kvorum.guests.operations.migration.copies import Copies
from kvorum.guests.operations.migration.recovery import stopped_finisher
from kvorum.guests.operations.migration.session import IncomingClaims
from kvorum.guests.operations.migration.target import Arrivals, Incoming
from kvorum.guests.operations.point_in_time import PointsInTime
from kvorum.guests.operations.point_in_time.operations import TrackedOperations
from kvorum.guests.operations.restarts import Restarts
from kvorum.guests.operations.snapshots.snapshots import Snapshots
from kvorum.guests.operations.snapshots.undo import Expiry
from kvorum.guests.operations.vm.change import Changes
from kvorum.guests.operations.vm.efi_disks import EfiDisks
from kvorum.guests.operations.vm.found_running import FoundRunning
from kvorum.guests.operations.vm.hibernate.hibernation import Hibernator
from kvorum.guests.operations.vm.importing.partial import PartialCopies, PartialCopyClaims
from kvorum.guests.operations.vm.late_removals import LateRemovals
from kvorum.guests.operations.volumes.tpm_states import TpmStates
from kvorum.guests.operations.volumes.unfinished import DepartureClaims, ReassignmentClaims, Unfinished
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.guests.qemu.tracking import tracker
from kvorum.guests.vm.machine.starter import QemuStarter
from kvorum.guests.vm.passthrough.host_devices import HostDevices
from kvorum.ha import service as ha_service
from kvorum.ha.closing import Closing
from kvorum.ha.daemons.followers import Followers
from kvorum.ha.daemons.node_shutdown import NodeShutdown
from kvorum.ha.requests.managed import ManagedGuests
from kvorum.ha.status.failures import FailureHistory
from kvorum.host_network import kernel
from kvorum.host_network import probe as network_probe
from kvorum.host_network.apply import NetworkChange
from kvorum.host_network.host import NetworkHost
from kvorum.monitoring.alerts import service as notifications_service
from kvorum.monitoring.problems import notices as problem_notices
from kvorum.monitoring.problems import service as problems_service
from kvorum.monitoring.problems.runner import Runner as CheckRunner
from kvorum.monitoring.verdict import unpruned
from kvorum.monitoring.verdict.backup_lister import BackupLister
from kvorum.node import edited_files, network_problems, realm_sync, stale_files
from kvorum.node import service as node_service
from kvorum.node.disks import health as disk_health
from kvorum.node.disks.tools import Tools
from kvorum.node.facts import Sampler
from kvorum.node.history import Databases, Recorder
from kvorum.node.resource_rows import ResourceRows
from kvorum.node.services import ServiceControl
from kvorum.node.updates import installer as update_installer
from kvorum.node.updates import problems as update_problems
from kvorum.node.updates.apt import Apt
from kvorum.node.updates.service import Updates
from kvorum.notifications.conditions import Conditions
from kvorum.notifications.delivery import Deliveries
from kvorum.notifications.notifier import Notifier
from kvorum.notifications.problems import undelivered
from kvorum.notifications.root_mail.spool import RootMail
from kvorum.notifications.senders import Senders
from kvorum.notifications.states import TargetStates
from kvorum.replication.records.config import jobs_of, sync_job
from kvorum.replication.records.primary import FailoverClaims, PrimaryClaims
from kvorum.server import components as late
from kvorum.server.activation import Base, Components, Part, together
from kvorum.server.cluster_files import CLUSTER_FILES, add_file_checks
from kvorum.server.components import COMPONENTS
from kvorum.server.machine import Machine
from kvorum.server.peers import NodePeers
from kvorum.storage import Storages
from kvorum.storage import service as storage_service
from kvorum.storage.claims import Claimant
from kvorum.storage.half_made import IncompleteVolumes
from kvorum.storage.renames import RenameClaims, Renames
from kvorum.store import ClusterLog, Severity, Store
from kvorum.store.cluster_files import ClusterFiles
from kvorum.store.edits import Edit
from kvorum.store.file_checks import FileChecks
from kvorum.workflows.pve_import import hold as moving_hold
from kvorum.workflows.upgrade import joined_volumes
from kvorum.workflows.upgrade.service import Upgrade

if TYPE_CHECKING:
    from kvorum.core.dependents import Subject


@dataclass(frozen=True, slots=True)
class Daemon:
    """One pvedaemon, without its socket. It can run only once."""

    services: Services
    """The objects that API methods look up by type."""
    router: Router
    caller: Caller
    parts: Mapping[str, Part]
    """The background work, by package. The parts start in this order, and stop in the reverse order."""

    def running(self) -> Part:
        """Run the daemon while the context is open.

        When the context exits, tasks are cancelled and get time to clean up. VMs continue to run.
        """
        return together(*self.parts.values())


@dataclass(frozen=True, slots=True)
class _Package:
    finishers: Sequence[Finisher]
    part: Part


def build(
    store: Store, paths: Paths, machine: Machine, other_nodes: Callable[[Authentication], Peers]
) -> Daemon:
    """Create the services of one pvedaemon.

    ``other_nodes`` returns the connection to the other nodes. Its argument signs this node's calls.
    Raises ``KvorumError`` if this node's files can't be migrated.
    """
    stale_files.remove_transfers(paths)
    upgrade = Upgrade.begin(store, paths.state)  # first, because the services know only today's forms
    store = upgrade.store
    base, tasks_part = _base(store, paths, machine, other_nodes)
    base.services.add(Upgrade, upgrade)
    base.claimants.extend(upgrade.claimants)
    services, storages, get = base.services, base.storages, base.services.get
    components = services.add(Components, Components(base, COMPONENTS))
    guests = _guarded_guests(base)
    manager, history = get(GuestManager), services.add(FailureHistory, FailureHistory(store))
    notifications = _notifications(base, machine)
    device = services.add(LocalDevice, LocalDevice(paths))
    cluster = _cluster(base, get(Authentication), device)
    job_caller = Caller(store, services, get(Authority), base.tasks, NoAudit())  # only users are audited
    node = _node(base, machine, manager, get(Router), job_caller)
    restarts = services.add(Restarts, Restarts(manager, base.peers, paths.run / "restarts"))
    recovery = services.add(Recovery, Recovery(store, guests.finishers))
    services.add(Leftovers, Leftovers(manager, storages, recovery, base.keepers))
    host = _host(base, manager, recovery)
    ages = Stopwatches(paths.state / "undo-snapshots.json")
    expiry = services.add(Expiry, Expiry(manager, storages, get(Snapshots), ages))
    lister = BackupLister(store, storages, partial(services.checks.run_soon, "backups"))
    services.checks.add(unpruned.CHECK, lister.problems, on=[lister.listed.watch, store.on_files("jobs.cfg")])
    services.checks.add(joined_volumes.CHECK, partial(joined_volumes.problems, store))

    parts = {
        "upgrade": upgrade.running(),
        "tasks": tasks_part,
        "storage": storage_service.running(storages, store),
        "container volumes": services.get(ContainerVolumes).running(),
        "attach": guests.part,
        "failed disks": get(DiskFailures).running(),
        "firewall": components.running("firewall", "networks"),
        # A task can undo its work in a QEMU only while the daemon is attached to it.
        "end of tasks": tasks_service.ended_on_exit(base.tasks),
        "recovery": recovery.running(),
        "guests": guests_service.running(manager, host),
        "silent guests": guests_service.cleaning_up_after_silence(manager, get(FoundRunning), recovery),
        "lost guests": _left_off(base, manager, host).running(),
        "failed applications": running(FailedApplications(manager, host, base.tasks).reconciler),
        "second runs": running(set_aside_files.second_runs(manager, base.tasks, base.paths.database)),
        "expired snapshots": running(expiry.reconciler),
        "notifications": notifications,
        "replication": components.running("replication"),
        "backup": components.running("backups", "snapshot_jobs", "restores", "twins", "single_files"),
        "cluster": cluster.part,
        "ha": together(ha_service.watching(get(NodeShutdown), history), components.running("ha")),
        "node": node.part,
        "updates": _updates(base, machine, manager, services.get(Notifier)),
        "lists of backups": lister.running(),
        "components": components.running(
            "storage_checks",
            "ceph_health",
            "links",
            "rolling",
            "verdicts",
            "protection_gaps",
            "guest_checks",
            "heartbeat",
            "metrics",
            "acme",
        ),
        "openings": components.running("openings"),
        "sleep": components.running("sleep"),
        "settings": components.running("settings_reminders"),
        "self-test": components.running("selftest"),
        "problems": _problems(base, machine, services.checks, manager, device),
    }
    components.resume()
    recovery.add(restarts.finisher, *cluster.finishers, *node.finishers)
    return Daemon(services, get(Router), get(Caller), parts)


def _base(
    store: Store, paths: Paths, machine: Machine, other_nodes: Callable[[Authentication], Peers]
) -> tuple[Base, Part]:
    services, router = Services(), Router.generated()
    authority, authentication = _access(store, machine, services)
    tasks, cluster_log, tasks_part = _tasks(store, paths, services)
    caller = Caller(store, services, authority, tasks, AuditLog(paths.audit_log))
    peers = services.add(Peers, NodePeers(store, router, caller, other_nodes(authentication)))
    services.add(Router, router)
    services.add(Caller, caller)
    hold = services.add(moving_hold.Hold, moving_hold.Hold(store))
    services.checks.add(moving_hold.CHECK, hold.problems)
    claimants = [*_claimants(store, paths.state), set_aside_files.SetAsideClaims(store, paths.database), hold]
    storages = services.add(Storages, Storages(store, paths, claimants))
    services.add(ClusterFiles, CLUSTER_FILES)
    services.forecasts.append(_warn_of_dependents)
    services.checks.add(
        "files",
        partial(edited_files.find_problems, add_file_checks(services, store)),
        on=[store.watch, store.watch_membership],
    )
    services.checks.add(
        "set-aside",
        partial(set_aside_files.find_problems, store, paths.database),
        on=[store.watch_membership],
    )
    return Base(store, paths, machine, services, tasks, cluster_log, peers, storages, claimants), tasks_part


def _guarded_guests(base: Base) -> _Package:
    """Create the guests' services, and the features that have a say in their operations."""
    services, store, storages, paths = base.services, base.store, base.storages, base.paths
    services.add(Renames, Renames(storages, paths.state / "renames"))
    followers = services.add(Followers, Followers())
    ha = services.add(
        ManagedGuests, ManagedGuests(store, followers, lambda vmid: vmid in manager.running_here())
    )
    services.add(Fencing, ha)
    closing = services.add(Closing, Closing(store))

    def participants() -> list[Participant]:
        services.get(Components).is_needed(
            "ha"
        )  # now, because an operation may come before the store's event
        return [services.get(moving_hold.Hold), closing, ha, *base.participants]

    guests = _guests(base, base.machine, participants)
    manager: GuestManager = services.get(GuestManager)
    failures = _disk_failures(base, manager)
    base.participants.extend([failures, late.FirstBorrower(services)])
    return guests


def _host(base: Base, manager: GuestManager, recovery: Recovery) -> HostGuests:
    services, store, tasks, paths = base.services, base.store, base.tasks, base.paths
    settle = partial(recovery.catch_up, Urgency.BEFORE_GUESTS)
    shutdown = services.add(
        NodeShutdown, NodeShutdown(store, services.get(Closing), tasks, partial(late.replicate, services))
    )
    may_start = partial(late.starts_at_boot, base)
    around = partial(_around_guests, shutdown, services.get(ContainerVolumes))
    base.participants.append(contact := FirstContact(store, paths.run / "looked-for-nodes"))
    host = HostGuests(manager, tasks, paths.run / "guests-at-boot", settle, around, may_start, contact)
    return services.add(HostGuests, host)


def _left_off(base: Base, manager: GuestManager, host: HostGuests) -> left_off.LeftOff:
    checks, paths = base.services.checks, base.paths
    on_change = partial(checks.run_soon, left_off.CHECK)
    lost = left_off.LeftOff(
        manager, host, paths.state, paths.run, is_temporary=is_test_vm, on_change=on_change
    )
    checks.add(left_off.CHECK, lost.problems)
    return lost


def _access(store: Store, machine: Machine, services: Services) -> tuple[Authority, Authentication]:
    authority = services.add(AccessAuthority, AccessAuthority(store))
    services.add(Authority, authority)
    services.add(Realms, Realms([*machine.realms, PveRealm(store)], partial(find_realm, store)))
    services.add(SecondFactor, SecondFactor(store))
    services.add(Throttle, Throttle())
    return authority, services.add(Authentication, Authentication(Keys(store), authority))


def _tasks(store: Store, paths: Paths, services: Services) -> tuple[TaskRunner, ClusterLog, Part]:
    changed = Signal()
    archive = services.add(Archive, Archive(paths.log / "tasks"))
    cluster_log = ClusterLog(store, "pvedaemon", save_path=paths.state / "clusterlog.json")
    services.add(ClusterLog, cluster_log)

    def write_log(user: str, text: str, ok: bool) -> None:
        cluster_log.note(user, text, Severity.INFO if ok else Severity.ERROR)

    tasks = services.add(TaskRunner, TaskRunner(lambda: store.node, archive, changed.notify, write_log))
    services.add(Consoles, Consoles())
    return tasks, cluster_log, tasks_service.running(store, tasks, changed, cluster_log)


async def _convert_disks(services: Services, config: VmConfig, log: Callable[[str], None]) -> VmConfig:
    config = await services.get(EfiDisks).convert_outdated(config, log)
    return await services.get(TpmStates).convert_outdated(config, log)


def _claimants(store: Store, state: Path) -> list[Claimant]:
    """Returns the features that need disks. Replication adds those that read its records on this node."""
    return [
        ConfigurationClaims(store),
        FailoverClaims(store),
        PrimaryClaims(store),
        IncomingClaims(state / "incoming"),
        ReassignmentClaims(state / "unfinished"),
        DepartureClaims(state / "unfinished"),
        RenameClaims(state / "renames"),
        PartialCopyClaims(state / "imports"),
    ]


def _guests(base: Base, machine: Machine, participants: Callable[[], Sequence[Participant]]) -> _Package:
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
        card_filter=late.LateFilter(base.services),
        tracker=tracker.Tracker(storages, state / tracker.FOLDER),
    )
    manager: GuestManager = GuestManager(
        base.store,
        starter,
        CLUSTER_FILES,
        _crashes(base),
        report_crash=base.report,
        participants=lambda: [inactive, *participants(), points, arrivals, mounted, tracked, found],
        runners=lambda: runners,
    )
    add(GuestManager, manager)
    inactive = paused.InactiveDisks(manager)
    base.services.checks.add(
        paused.CHECK,
        partial(paused.problems, manager),
        on=[manager.publisher.states.watch],
        every_s=TICK_S,
        while_=lambda: any(guest.io_error for guest in manager.all_qemus()),
    )
    container_volumes = _container_volumes(base, starter)
    base.services.checks.add(
        volume_problems.CHECK,
        volume_problems.VolumeProblems(container_volumes, manager.gate.pause_of).find,
        on=[manager.gate.changed.watch, manager.publisher.states.watch],
        every_s=TICK_S,
        while_=container_volumes.attachments,
    )
    mounted, tracked = MountedContainers(container_volumes), TrackedOperations(manager)
    restore = DiskReconciler(manager, storages).restore
    unfinished = add(
        Unfinished,
        Unfinished(manager, storages, state / "unfinished", restore, lambda: base.services.get(Copies)),
    )
    incomplete = add(IncompleteVolumes, IncompleteVolumes(storages, state / "half-made"))
    points: PointsInTime = add(PointsInTime, PointsInTime(manager, storages, state / "scratch"))
    hibernator: Hibernator = add(Hibernator, Hibernator(manager, storages, unfinished))
    vms = add(VmRunner, VmRunner(manager, hibernator.wake, partial(_convert_disks, base.services)))
    logs = ConsoleLogs(base.store, base.paths.container_logs)
    containers = ContainerRunner(manager, container_volumes, machine.systemd, base.report, logs)
    add(ContainerRunner, containers)
    runners: Mapping[GuestType, GuestRunner[Any, Any]] = {GuestType.VM: vms, GuestType.CONTAINER: containers}
    add(EfiDisks, EfiDisks(manager, storages, unfinished))
    add(TpmStates, TpmStates(manager.registry, storages, unfinished))
    copies = add(PartialCopies, PartialCopies(storages, state / "imports"))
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
    found: FoundRunning = add(FoundRunning, FoundRunning(manager, hibernator, points, unlock_stopped))
    finishers = [
        found.finisher,  # first, because QEMU must let go of the volumes that the others remove
        container_volumes.finisher,  # for the same reason
        *points.finishers,
        renames.finisher,  # before the finishers whose records may have a volume's old name
        incomplete.finisher,
        unfinished.finisher,
        add(Snapshots, Snapshots(manager, storages, unfinished)).finisher,
        hibernator.finisher,
        add(Templates, Templates(manager, storages, unfinished, state / "templates")).finisher,
        copies.finisher,
        unlock_stopped,
        found.migrations_finisher,
        incoming.finisher,
    ]
    late_removals = add(LateRemovals, LateRemovals(manager, Changes(manager, storages, unfinished)))
    part = guests_service.attached(manager, incoming, late_removals, found)
    return _Package(finishers, part)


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


def _crashes(base: Base) -> crashes.Crashes:
    checks, file = base.services.checks, base.paths.state / "crashes.json"
    records = crashes.Crashes(Registry(base.store), file, partial(checks.run_soon, crashes.CHECK))
    checks.add(crashes.CHECK, records.problems)
    return records


def _disk_failures(base: Base, manager: GuestManager) -> DiskFailures:
    services = base.services
    failures = DiskFailures(
        manager,
        services.get(ContainerVolumes),
        base.paths.run / "failed-disks.json",
        is_replicated=lambda vmid: bool(jobs_of(base.store, vmid)),
        on_change=partial(services.checks.run_soon, disk_failures.CHECK),
    )
    services.checks.add(
        disk_failures.CHECK, partial(late.disk_problems, services), every_s=TICK_S, while_=failures.all
    )
    return services.add(DiskFailures, failures)


def _container_volumes(base: Base, starter: QemuStarter) -> ContainerVolumes:
    volumes = ContainerVolumes(
        base.storages,
        starter.resources,
        base.paths.container_volumes,
        qemu_binary=lambda: starter.facts.binary,
        tracker=starter.tracker,
    )
    return base.services.add(ContainerVolumes, volumes)


def _notifications(base: Base, machine: Machine) -> Part:
    add, store = base.services.add, base.store
    states = TargetStates(base.paths.state / "notification-targets.json", store)
    deliveries = Deliveries(
        base.paths.state / "notifications",
        lambda waiting: notifier.send(waiting),
        states,
        lambda text, severity: base.cluster_log.note(ROOT, text, severity),
    )
    senders = add(Senders, Senders(store, machine.full_name, machine.sendmail))
    notifier: Notifier = add(Notifier, Notifier(store, senders, deliveries))
    conditions = add(Conditions, Conditions(store, notifier.notify))
    base.services.checks.add(
        "notifications", lambda: undelivered(store, deliveries.waiting, states), on=[deliveries.changed.watch]
    )
    spool = base.paths.state / "root-mail/spool"
    root_mail = RootMail(
        spool, lambda: store.node, notifier.notify, base.warn, machine.sendmail, installed=machine.installed
    )
    add(RootMail, root_mail)
    manager = base.services.get(GuestManager)
    return notifications_service.running(manager, notifier, deliveries, conditions, root_mail)


def _cluster(base: Base, authentication: Authentication, device: LocalDevice) -> _Package:
    add, store, paths, peers = base.services.add, base.store, base.paths, base.peers
    cluster = add(Cluster, cluster_on(store, paths, CLUSTER_FILES, authentication.keep_root_logout))
    follower = CorosyncConfiguration.of(cluster, peers, lambda reason: base.warn(f"corosync.conf: {reason}"))
    part = cluster_service.running(
        cluster,
        add(CorosyncConfiguration, follower),
        add(DeviceFollower, DeviceFollower(store, device, running_version)),
        Watcher(store, base.warn),
        add(BorrowedVotes, BorrowedVotes(store.node, paths, device)),
    )
    renaming = add(Renaming, Renaming(cluster, LocalName(paths, cluster.host), peers))
    return _Package([cluster_service.finisher(renaming)], part)


def _history(paths: Paths) -> Databases:
    if find_spec("rrdtool") is not None:
        return Databases(paths.run / "rrd", paths.state / "rrd")
    from kvorum.node.history.last_hour import LastHour

    return LastHour(paths.run / "rrd", paths.state / "rrd")


def _node(
    base: Base, machine: Machine, manager: GuestManager, router: Router, job_caller: Caller
) -> _Package:
    add, store, paths = base.services.add, base.store, base.paths
    sampler = add(Sampler, Sampler(lambda: manager.starter.facts.accelerator))
    recorder = add(Recorder, Recorder(store, sampler, _history(paths)))
    files, network = add(HostFiles, machine.files), add(NetworkHost, NetworkHost())
    probe = partial(network_probe.probe_reachability, store)
    change = add(NetworkChange, NetworkChange(files, network, probe, paths.run / "network-change.json"))
    add(ResourceRows, ResourceRows(store))
    base.services.checks.add(
        network_problems.CHECK,
        partial(network_problems.find, manager.registry, files, network, change)
        if machine.has_root
        else partial(network_problems.without_root, store.node),
        on=[kernel.changes, store.on_files(f"nodes/{store.node}/")],
        every_s=30,  # also with an entry, because a node may lack a bridge for good
    )
    control, realm_jobs = (
        add(ServiceControl, ServiceControl()),
        realm_sync.scheduler(store, router, job_caller),
    )
    checks = base.services.get(FileChecks)
    tidy = partial(stale_files.remove_now, paths, manager)
    part = node_service.running(
        store, checks, sampler, recorder, base.peers, control, realm_jobs, base.warn, tidy
    )
    _disk_health(base)
    return _Package([change.finisher], part)


def _updates(base: Base, machine: Machine, manager: GuestManager, notifier: Notifier) -> Part:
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


def _disk_health(base: Base) -> None:
    services, state, tools = base.services, base.paths.state, base.services.add(Tools, Tools())
    health = services.add(disk_health.Health, disk_health.Health(tools, state / "disk-sectors.json"))
    if base.machine.installed:
        finders = health.disk_problems, health.pool_problems, health.kernel_problems
        for name, find in zip(("disks", "zfs-pools", "disk-faults"), finders, strict=True):
            services.checks.add(name, partial(find, base.store.node), every_s=disk_health.CHECK_EVERY_S)


def _problems(
    base: Base, machine: Machine, checks: Checks, manager: GuestManager, device: LocalDevice
) -> Part:
    problems_service.add_checks(checks, base.storages, manager, device, installed=machine.installed)
    problem_notices.register(base.services.get(Conditions), base.store)
    runner = base.services.add(CheckRunner, CheckRunner(checks, base.store))
    return problems_service.running(base.store, checks, runner, installed=machine.installed)


async def _warn_of_dependents(ctx: Context, subject: Subject) -> list[str]:
    await loading.load("kvorum.server.dependents")  # only the first removal needs this code
    from kvorum.server import dependents

    return await dependents.warnings(ctx, subject)
