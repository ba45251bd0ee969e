"""Sets up the services that run this node's VMs and containers, and the operations on them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

from kvorum.api.declaration import Caller, Router, TaskLog
from kvorum.api.wiring import Base, Part, Phase
from kvorum.core.guest_types import GuestType
from kvorum.core.reconciler import TICK_S, running
from kvorum.core.recovery import Stage, Urgency
from kvorum.core.stopwatches import Stopwatches
from kvorum.guests.container.console_log import ConsoleLogs
from kvorum.guests.container.mounted import MountedContainers
from kvorum.guests.container.templates.catalogue import Catalogue
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.container.volumes import problems as volume_problems
from kvorum.guests.container.volumes.views import Views
from kvorum.guests.lifecycle import disk_failures, left_off, start_problems
from kvorum.guests.lifecycle.container_runner import ContainerRunner
from kvorum.guests.lifecycle.disk_failures import DiskFailures
from kvorum.guests.lifecycle.failed_applications import FailedApplications
from kvorum.guests.lifecycle.host_boot import BootConditions, FirstContact, HostGuests
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.stray_qemus import StrayQemus
from kvorum.guests.lifecycle.vm import device_problems, emulation, paused
from kvorum.guests.lifecycle.vm.console import SerialPorts
from kvorum.guests.lifecycle.vm.console.spice import SpiceSessions
from kvorum.guests.lifecycle.vm.runner import VmRunner
from kvorum.guests.model.claims import ConfigurationClaims
from kvorum.guests.model.gate import Participants, Turn
from kvorum.guests.model.registry import Registry
from kvorum.guests.model.running import Runner as GuestRunner
from kvorum.guests.model.status import crashes
from kvorum.guests.model.vm_config import VmConfig, cpu_models
from kvorum.guests.operations import background
from kvorum.guests.operations.clone.clone import Clones
from kvorum.guests.operations.clone.template import Templates
from kvorum.guests.operations.container.launch import Applications
from kvorum.guests.operations.disk_move.reconcile import DiskReconciler
from kvorum.guests.operations.leftovers import Keepers, Leftovers
from kvorum.guests.operations.migration.copies import Copies
from kvorum.guests.operations.migration.migrations import Migrations
from kvorum.guests.operations.migration.recovery import stopped_finisher
from kvorum.guests.operations.migration.session import IncomingClaims
from kvorum.guests.operations.migration.source import Services as MigrationServices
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
from kvorum.guests.operations.vm.images.downloads import Downloads
from kvorum.guests.operations.vm.images.launch import Launcher
from kvorum.guests.operations.vm.importing.imports import Imports
from kvorum.guests.operations.vm.importing.partial import PartialCopies, PartialCopyClaims
from kvorum.guests.operations.vm.late_removals import LateRemovals
from kvorum.guests.operations.volumes.tpm_states import TpmStates
from kvorum.guests.operations.volumes.unfinished import DepartureClaims, ReassignmentClaims, Unfinished
from kvorum.guests.qemu.host_resources import HostResources
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.guests.qemu.tracking import tracker
from kvorum.guests.vm.machine.accelerator import Accelerator
from kvorum.guests.vm.machine.commandline import NodeFacts
from kvorum.guests.vm.machine.starter import QemuStarter
from kvorum.guests.vm.passthrough.host_devices import HostDevices
from kvorum.host_network.links.filter import CardFilters
from kvorum.storage import Storages
from kvorum.storage.claims import Claimants, Holder
from kvorum.storage.half_made import IncompleteVolumes
from kvorum.storage.renames import Renames
from kvorum.store.cluster_files import ClusterFiles
from kvorum.store.edits import Edit


@dataclass(frozen=True, slots=True, kw_only=True)
class Outside:
    """What guests need from the host, and from the packages above this one."""

    resources: HostResources
    facts: NodeFacts
    find_accelerator: Callable[[bool], Awaitable[Accelerator]]
    is_replicated: Callable[[int], bool]
    is_synchronous: Callable[[int], bool]
    is_test_vm: Callable[[int], bool]
    around_shutdown: Callable[[TaskLog], Part]
    """Surrounds the shutdown of all guests with their host."""


def set_up(base: Base, outside: Outside) -> None:
    """Create the ``GuestManager``, and what every start, change and recovery of a guest needs."""
    state = base.paths.state
    claimants = base.get(Claimants)
    claimants.add(Holder.CONFIGURATION, ConfigurationClaims(base.store))
    claimants.add(
        Holder.OPERATION,
        IncomingClaims(state / "incoming"),
        ReassignmentClaims(state / "unfinished"),
        DepartureClaims(state / "unfinished"),
        PartialCopyClaims(state / "imports"),
    )
    manager = _manager(base, outside)
    _operations(base, manager)
    _recovery(base, manager)
    _disk_failures(base, manager, outside)
    host = _host_guests(base, manager, outside)
    _add_checks(base, manager)
    base.add(SerialPorts, SerialPorts(manager))
    base.add(SpiceSessions, SpiceSessions())

    ages = Stopwatches(state / "undo-snapshots.json")
    expiry = base.add(Expiry, Expiry(manager, manager.storages, base.get(Snapshots), ages))
    after_silence = background.cleaning_up_after_silence(manager, base.get(FoundRunning), base.recovery)
    base.run("guests", background.running(manager, host))
    base.run("silent guests", after_silence)
    base.run("lost guests", _left_off(base, manager, host, outside).running())
    base.run("failed applications", running(FailedApplications(manager, host, base.tasks).reconciler))
    base.run("expired snapshots", running(expiry.reconciler))


def set_up_migrations(base: Base) -> None:
    """Create ``Migrations``. It needs replication's ``Copies``, to send only what a replica lacks."""
    manager = base.get(GuestManager)
    used = MigrationServices(manager, manager.storages, base.peers, base.get(Unfinished), base.get(Copies))
    base.add(Migrations, Migrations(used, base.get(Restarts)))


def set_up_creation(base: Base, free_id: Callable[[Collection[int]], int]) -> None:
    """Create the services that make guests from templates, images and other guests."""
    store, manager, unfinished = base.store, base.get(GuestManager), base.get(Unfinished)
    storages = manager.storages
    base.add(Catalogue, Catalogue(store, storages, base.get(IncompleteVolumes)))
    base.add(Clones, Clones(manager, storages, unfinished, base.get(PointsInTime)))
    base.add(Imports, Imports(manager, storages, unfinished, base.get(PartialCopies)))
    downloads = Downloads(store, base.paths.state / "vm-images")
    base.add(Launcher, Launcher(manager, storages, unfinished, downloads, free_id))
    base.add(Applications, Applications(base.get(Router), base.get(Caller), free_id))


def _manager(base: Base, outside: Outside) -> GuestManager:
    """Create the manager, and a runner for each type of guest."""
    store, paths, storages = base.store, base.paths, base.get(Storages)
    files = RunFiles(paths.guests_run)
    host_devices = HostDevices(
        store,
        storages,
        base.host.root,
        paths,
        is_running=lambda vmid: files.read(vmid) is not None,
        configs=lambda: manager.registry.next_configs("hostpci"),
    )
    starter = QemuStarter(
        outside.resources,
        storages,
        files,
        outside.facts,
        outside.find_accelerator,
        check_not_elsewhere=StrayQemus(store).check_none,
        cpu_models=lambda: cpu_models.parse(Edit(store).text(cpu_models.FILE)),
        host_devices=base.add(HostDevices, host_devices),
        is_synchronous=outside.is_synchronous,
        card_filter=base.add(CardFilters, CardFilters()),
        tracker=tracker.Tracker(storages, paths.state / tracker.FOLDER),
    )
    on_crash = partial(base.checks.run_soon, crashes.CHECK)
    participants = base.get(Participants)
    manager: GuestManager = GuestManager(
        store,
        starter,
        base.get(ClusterFiles),
        crashes.Crashes(Registry(store), paths.state / "crashes.json", on_crash),
        report_crash=base.report,
        participants=lambda: participants,
        runners=lambda: runners,
    )
    volumes = ContainerVolumes(
        storages,
        starter.resources,
        paths.container_volumes,
        qemu_binary=lambda: starter.facts.binary,
        tracker=starter.tracker,
    )
    base.add(ContainerVolumes, volumes)
    base.run("container volumes", volumes.running(), Phase.FOUNDATION)

    # A VM's start may need operations, which in turn need the manager.
    async def convert_disks(config: VmConfig, log: Callable[[str], None]) -> VmConfig:
        config = await base.get(EfiDisks).convert_outdated(config, log)
        return await base.get(TpmStates).convert_outdated(config, log)

    vms = VmRunner(manager, lambda *arguments: base.get(Hibernator).wake(*arguments), convert_disks)
    logs = ConsoleLogs(store, paths.container_logs)
    containers = ContainerRunner(manager, volumes, base.host.systemd, base.report, logs)
    runners: Mapping[GuestType, GuestRunner[Any, Any]] = {
        GuestType.VM: base.add(VmRunner, vms),
        GuestType.CONTAINER: base.add(ContainerRunner, containers),
    }
    return base.add(GuestManager, manager)


def _operations(base: Base, manager: GuestManager) -> None:
    """Create the services that change a guest's volumes."""
    storages, state = manager.storages, base.paths.state
    copies = partial(base.get, Copies)  # replication adds this service later
    restore = DiskReconciler(manager, storages).restore
    unfinished = base.add(Unfinished, Unfinished(manager, storages, state / "unfinished", restore, copies))
    base.add(PointsInTime, PointsInTime(manager, storages, state / "scratch"))
    base.add(Hibernator, Hibernator(manager, storages, unfinished))
    base.add(EfiDisks, EfiDisks(manager, storages, unfinished))
    base.add(TpmStates, TpmStates(manager.registry, storages, unfinished))
    base.add(Snapshots, Snapshots(manager, storages, unfinished))
    base.add(Templates, Templates(manager, storages, unfinished, state / "templates"))
    base.add(PartialCopies, PartialCopies(storages, state / "imports"))
    base.add(Views, Views(base.paths.run / "views", state / "scratch" / "views"))
    base.add(Restarts, Restarts(manager, base.peers, base.paths.run / "restarts"))
    base.add(LateRemovals, LateRemovals(manager, Changes(manager, storages, unfinished)))
    base.add(Incoming, Incoming(manager, storages, base.get(Renames), state, copies))
    base.add(Leftovers, Leftovers(manager, storages, base.recovery, base.add(Keepers, Keepers())))


def _recovery(base: Base, manager: GuestManager) -> None:
    """Attach to the running guests, and finish the operations that a crash has interrupted."""
    points, hibernator, incoming = base.get(PointsInTime), base.get(Hibernator), base.get(Incoming)
    volumes = base.get(ContainerVolumes)
    unlock_stopped = stopped_finisher(manager)
    found = base.add(FoundRunning, FoundRunning(manager, hibernator, points, unlock_stopped))
    base.run(
        "attach", background.attached(manager, incoming, base.get(LateRemovals), found), Phase.FOUNDATION
    )

    participants = base.get(Participants)
    participants.add(Turn.NODE, paused.InactiveDisks(manager))
    participants.add(
        Turn.DISKS, points, Arrivals(incoming), MountedContainers(volumes), TrackedOperations(manager), found
    )

    base.recovery.add(found.finisher, volumes.finisher, *points.finishers, stage=Stage.RELEASE)
    base.recovery.add(
        base.get(Unfinished).finisher,
        base.get(Snapshots).finisher,
        hibernator.finisher,
        base.get(Templates).finisher,
        base.get(PartialCopies).finisher,
        unlock_stopped,
        found.migrations_finisher,
        incoming.finisher,
        base.get(Views).finisher,
    )
    base.recovery.add(base.get(Restarts).finisher, stage=Stage.RESTARTS)


def _disk_failures(base: Base, manager: GuestManager, outside: Outside) -> None:
    """Watch the guests' disks. Replication has the check, because it knows the way out of a failure."""
    failures = DiskFailures(
        manager,
        base.get(ContainerVolumes),
        base.paths.run / "failed-disks.json",
        is_replicated=outside.is_replicated,
        on_change=partial(base.checks.run_soon, disk_failures.CHECK),
    )
    base.get(Participants).add(Turn.FAILED_DISKS, base.add(DiskFailures, failures))
    base.run("failed disks", failures.running(), Phase.FOUNDATION)


def _host_guests(base: Base, manager: GuestManager, outside: Outside) -> HostGuests:
    """Create the service that starts and stops the guests with their host."""
    contact = FirstContact(base.store, base.paths.run / "looked-for-nodes")
    base.get(Participants).add(Turn.JOBS, contact)
    settle = partial(base.recovery.catch_up, Urgency.BEFORE_GUESTS)
    may_start = base.add(BootConditions, BootConditions()).allow
    marker = base.paths.run / "guests-at-boot"
    around = partial(_around_guests, outside.around_shutdown, base.get(ContainerVolumes))
    host = HostGuests(manager, base.tasks, marker, settle, around, may_start, contact)
    return base.add(HostGuests, host)


@asynccontextmanager
async def _around_guests(
    around: Callable[[TaskLog], Part], volumes: ContainerVolumes, log: TaskLog
) -> AsyncIterator[None]:
    """Surrounds the shutdown of all guests with their host."""
    async with around(log):
        try:
            yield
        finally:
            await volumes.unmount_all(log.line)


def _left_off(base: Base, manager: GuestManager, host: HostGuests, outside: Outside) -> left_off.LeftOff:
    on_change = partial(base.checks.run_soon, left_off.CHECK)
    lost = left_off.LeftOff(
        manager, host, base.paths.state, base.paths.run, is_temporary=outside.is_test_vm, on_change=on_change
    )
    base.checks.add(left_off.CHECK, lost.problems)
    return lost


def _add_checks(base: Base, manager: GuestManager) -> None:
    checks, volumes = base.checks, base.get(ContainerVolumes)
    checks.add(crashes.CHECK, manager.crashes.problems)
    checks.add(
        paused.CHECK,
        partial(paused.problems, manager),
        on=[manager.publisher.states.watch],
        every_s=TICK_S,
        while_=lambda: any(guest.io_error for guest in manager.all_qemus()),
    )
    checks.add(
        volume_problems.CHECK,
        volume_problems.VolumeProblems(volumes, manager.gate.pause_of).find,
        on=[manager.gate.changed.watch, manager.publisher.states.watch],
        every_s=TICK_S,
        while_=volumes.attachments,
    )
    checks.add("kvm", lambda: emulation.check_kvm(manager), every_s=emulation.CHECK_EVERY_S)
    checks.add("devices", partial(device_problems.find, manager), every_s=device_problems.CHECK_EVERY_S)
    checks.add(
        start_problems.CHECK, partial(start_problems.find, manager), every_s=start_problems.CHECK_EVERY_S
    )
