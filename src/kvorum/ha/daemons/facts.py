"""Reads facts for HA from the store: the resources, and each guest's CPU count and memory size."""

from __future__ import annotations

import contextlib
import functools
import time
from collections.abc import Callable, Collection, Iterable
from dataclasses import replace

from kvorum.core import property_string
from kvorum.core.errors import KvorumError
from kvorum.core.memo import Memo, MemoEach
from kvorum.guests.model.config.values import Startup
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import lock_of, owners
from kvorum.guests.model.status.statistics import read_records
from kvorum.guests.placement.affinity import obey_group
from kvorum.guests.placement.board import Scheduler
from kvorum.guests.placement.model import NOTHING, Usage
from kvorum.ha import closing
from kvorum.ha.agent import Policy
from kvorum.ha.daemons import records, waivers
from kvorum.ha.daemons.fit import FitFacts
from kvorum.ha.daemons.replicas import ReplicaFacts
from kvorum.ha.fencing.departure import shutdown_record_path
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.manager.status_file import FILE as MANAGER_STATUS
from kvorum.ha.model import ManagerStatus, Mode, Request, Resource, sid_in, type_of, vmid_of
from kvorum.ha.settings import config, replica_age
from kvorum.ha.settings.changes import read_file
from kvorum.ha.settings.config import GROUPS, RESOURCES
from kvorum.ha.status.reports import LrmReport, failed_disks
from kvorum.replication.records import first_sync
from kvorum.replication.records.age_limit import limit_for
from kvorum.store import File, Store, absences
from kvorum.store.options import cluster_option


class GuestFacts:
    """Reads the HA resources, and the configuration of each resource's guest. Caches what it parses."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._sizes: MemoEach[int, File, Usage] = MemoEach(_size)
        self._startups: MemoEach[int, File, Startup] = MemoEach(_startup)
        self._configured = Memo(self._read_configured)
        self.replicas = ReplicaFacts(store)
        self.fits = FitFacts(store, self.replicas)

    def resources(
        self,
        *,
        measured: bool = False,
        placed: bool = True,
        silent_s: Callable[[str], float] = lambda node: 0.0,
        record: ManagerStatus | None = None,
    ) -> dict[str, Resource]:
        """Returns the resources of ha/resources.cfg by id. ``measured`` adds their CPU and memory usage.

        Without ``placed``, ``copies`` and ``fit`` are left out. They cost most, and only choose nodes.
        ``silent_s`` returns the seconds since a node's last heartbeat. ``record`` tells since when a guest
        is off with a damaged disk.
        """
        resources = dict(self._configured.of((self._store.read(RESOURCES), self._store.read(GROUPS))))
        cluster = self.fits.cluster() if placed else None
        default_age = replica_age.cluster_limit(self._store)
        lost_at = functools.cache(lambda node: self.lost_at(node, silent_s(node)))
        statuses, failed = (record.resources, failed_disks(self._store)) if record else ({}, {})
        sleepers = frozenset(absences.sleepers(self._store))
        for sid, (node, file) in self.configs(resources).items():
            size = self._sizes.of(vmid_of(sid), file)
            copies = self.replicas.copies(vmid_of(sid), file) if placed else None
            fit = self.fits.fit(vmid_of(sid), file, cluster) if cluster is not None else resources[sid].fit
            own_age, stays_off = resources[sid].max_replica_age, resources[sid].request is not Request.STARTED
            is_intact = bool(copies) and self.has_left_in_order(node)
            is_sync = first_sync.is_done(self._store, vmid_of(sid))
            limit = limit_for(default_age if own_age is None else own_age, is_sync=is_sync)
            status, disk = statuses.get(sid), failed.get((node, sid))
            resources[sid] = resources[sid].with_failed_disk(disk, status)
            until = (status.damaged_at if status else 0) or (disk.paused_at if disk else 0) or lost_at(node)
            minds_age = stays_off or is_intact or limit is not None or resources[sid].has_failed_disk
            minds_age |= not sleepers.isdisjoint(copies or ())
            minds_age = bool(copies) and (minds_age or self.replicas.may_be_outdated(vmid_of(sid), until))
            lags, default_limits = self.replicas.lags(vmid_of(sid), file, until) if minds_age else ({}, {})
            resources[sid] = replace(
                resources[sid],
                node=node,
                lock=lock_of(file.text),
                size=size,
                copies=copies,
                max_replica_age=limit,
                is_sync_limit=is_sync and own_age is None and default_age is None,
                lags=lags,
                default_limits=default_limits,
                is_intact=is_intact,
                sleepers=sleepers,
                fit=fit,
                revision=file.version,
            )
        paths = self._store.guests() if measured else {}
        for guests in read_records(self._store).values() if measured else ():
            for guest in guests:
                if guest.status == "running" and (sid := sid_in(paths, guest.vmid)) in resources:
                    usage = Usage(guest.cpu * guest.cpus, float(guest.mem))
                    resources[sid] = replace(resources[sid], usage=usage)
        return resources

    def _read_configured(self, files: object) -> dict[str, Resource]:
        configured = config.resources(read_file(self._store, RESOURCES)).entries
        groups = config.groups(read_file(self._store, GROUPS)).entries
        vmids = set(map(vmid_of, configured))
        for cache in (self._sizes, self._startups, self.replicas, self.fits):
            cache.keep_only(vmids)
        return {sid: obey_group(resource, groups) for sid, resource in configured.items()}

    def lost_at(self, node: str, silent_s: float) -> float:
        """Returns the time up to which a node has run guests: the present, unless the node is lost.

        A restart of the other nodes' LRMs resets ``silent_s``, but the node's fencing record stays.
        """
        record, last_heartbeat = self._store.read(records.path(node)), time.time() - silent_s
        return last_heartbeat if record is None else min(last_heartbeat, record.mtime + Timing().fenced)

    def has_left_in_order(self, node: str) -> bool:
        """Returns whether a node has a shutdown record, or a waiver.

        A node that is the last to shut down has no quorum to write the record, but has written a waiver.
        """
        paths = shutdown_record_path(node), waivers.path(node)
        return node in self._store.membership.nodes and any(map(self._store.read, paths))

    def can_arm(self, node: str, report: LrmReport) -> bool:
        """Returns the value for ``Node.has_watchdog``. A node that shuts down or has a waiver doesn't arm."""
        is_closing = report.mode is Mode.SHUTDOWN or closing.cluster_closers(self._store)
        return not (report.watchdog.problem or is_closing or self._store.read(waivers.path(node)))

    def scheduler(self) -> Scheduler:
        """Returns the scheduler's options in datacenter.cfg."""
        with contextlib.suppress(ValueError):
            return Scheduler.read(property_string.parse(cluster_option(self._store, "crs")))
        return Scheduler()

    def version(self, resources: Iterable[str]) -> int:
        """Returns the highest store version among the files that HA reads to act on these resources.

        The files are ha/resources.cfg, ha/manager_status and the guests' configurations.
        """
        files = [self._store.read(path) for path in (RESOURCES, MANAGER_STATUS)]
        files += [file for _, file in self.configs(resources).values()]
        return max((file.version for file in files if file is not None), default=0)

    def shutdown_policy(self) -> Policy:
        """Returns ``shutdown_policy`` from datacenter.cfg. Without a valid value, returns ``CONDITIONAL``."""
        with contextlib.suppress(ValueError, KvorumError):
            options = property_string.parse(cluster_option(self._store, "ha"), "")
            return Policy(options.get("shutdown_policy", ""))
        return Policy.CONDITIONAL

    def configs(self, resources: Iterable[str]) -> dict[str, tuple[str, File]]:
        """Map each resource id to the guest's node and configuration file.

        Missing guests are left out, and so is a guest whose type is not the one in the resource id.
        """
        nodes, configs = owners(self._store.guests()), {}
        for sid in resources:
            if (node := nodes.get(vmid_of(sid))) is not None:
                file = self._store.read(type_of(sid).config_path(node, vmid_of(sid)))
                if file is not None:
                    configs[sid] = node, file
        return configs

    def cannot_start_here(self, sid: str) -> bool:
        """Returns whether this node is known to lack something that the guest needs, such as a bridge."""
        return any(
            self.fits.start_obstacle(vmid_of(sid), file, self._store.node)
            for _, file in self.configs([sid]).values()
        )

    def startups(self, resources: Collection[str]) -> dict[str, Startup]:
        """Returns the ``startup`` setting of each resource's guest. Missing guests are left out."""
        configs = self.configs(resources) if resources else {}
        return {sid: self._startups.of(vmid_of(sid), file) for sid, (_, file) in configs.items()}

    def total(self, resources: Iterable[str]) -> Usage:
        """Returns the sum of the guests' configured CPUs and memory."""
        sizes = [self._sizes.of(vmid_of(sid), file) for sid, (_, file) in self.configs(resources).items()]
        return Usage(sum(size.cpus for size in sizes), sum(size.memory for size in sizes))


def _size(vmid: int, file: File) -> Usage:
    with contextlib.suppress(KvorumError):
        guest = parse_config(vmid, file.text, file.path)
        return Usage(float(guest.cpus), float(guest.memory_mib << 20))
    return NOTHING


def _startup(vmid: int, file: File) -> Startup:
    with contextlib.suppress(KvorumError):
        return parse_config(vmid, file.text, file.path).startup
    return Startup(None, None, None)
