"""Simulates local disks and their replicas, and tracks which nodes hold each guest's data.

Each guest's configuration names one volume. A replica is a copy of that volume at one moment. A failover
gives the guest a new volume, so all replicas of the old volume become outdated.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from kvorum.ha.manager.crm import Owner, Transaction
from kvorum.ha.manager.round import Decisions, Takeover
from kvorum.ha.model import FailedDisk, Resource
from kvorum.replication.records import contents
from kvorum.replication.records.contents import Announced, Needs

if TYPE_CHECKING:
    from kvorum.devtools.ha_simulator.host import Host
    from kvorum.devtools.ha_simulator.walk import World

RUN_SECONDS = 5.0
"""Seconds between two runs of a replication job."""
UNUSABLE_EVERY = 4
"""About one failover in this many meets a replica that can't be used."""
MAX_AGE_SECONDS = 4
"""The first guest's ``max_replica_age``. A replica exceeds it if it has missed one run."""


class Disks:
    """The disks of all guests and their replicas. Each disk is stored on one node."""

    def __init__(self, world: World, owners: Iterable[tuple[str, Owner]]) -> None:
        self._world = world
        self.volumes = {sid: f"{sid}-0" for sid, _ in owners}
        """The volume in each guest's configuration."""
        self.volume_nodes = {f"{sid}-0": owner.node for sid, owner in owners}
        """Maps each volume to the node that stores it."""
        self.waiting: dict[str, str] = {}
        """The guests that have failed over, but don't use their replicas yet.

        The key is the guest's resource id. The value is the lost node that holds the guest's original disks.
        """
        self._copies: dict[tuple[str, str], Announced] = {}
        self._damaged = set[str]()
        """The volumes from which no guest can start."""
        self._limited = min(self.volumes, default="")
        self._written_at = 0.0
        """When the guest with the limit last wrote to its disk. It writes just before each run."""
        names = list(world.hosts)
        replicas = min(1 + (len(names) > 3), len(names) - 1)
        self._targets = {
            sid: set(world.rng.sample([name for name in names if name != owner.node], replicas))
            for sid, owner in owners
        }

    def replicate(self) -> None:
        """Replicate the disks of all running guests, and schedule the next run. Copies fail at random."""
        self._world.at(RUN_SECONDS, self.replicate)
        for host in self._world.hosts.values():
            for sid in sorted(host.running):
                if sid == self._limited:
                    self._written_at = self._world.now
                for name in sorted(self._targets[sid]):
                    target = self._world.hosts[name]
                    works = host.power and target.power and not (host.frozen or target.frozen)
                    if works and self._world.reaches(host, target) and self._world.rng.random() < 0.9:
                        self._copies[name, sid] = Announced(
                            job=sid, vmid=0, guest=sid, at=self._world.now, disks={"scsi0": self.volumes[sid]}
                        )

    def damage(self, sid: str) -> str:
        """Damage a guest's volume, and return the volume."""
        self._damaged.add(self.volumes[sid])
        self._world.changed_at = self._world.now
        return self.volumes[sid]

    def repair(self, volume: str) -> None:
        """Make a damaged volume usable again."""
        self._damaged.discard(volume)
        self._world.changed_at = self._world.now

    def is_damaged(self, sid: str) -> bool:
        """Returns whether the volume in a guest's configuration is damaged."""
        return self.volumes[sid] in self._damaged

    def failed_on(self, host: Host) -> frozenset[str]:
        """Returns the guests that still run on a node, although their disk has failed."""
        return frozenset(filter(self.is_damaged, host.running))

    def copies(self, sid: str) -> dict[str, float]:
        """Maps each working node that has a usable replica of the guest to the time of that replica.

        If the guest has failed over but does not use its replica yet, the node with the guest's original
        disks is included too. That node's time is infinity.
        """
        needs, times = Needs(sid, {"scsi0": self.volumes[sid]}), {}
        for name, host in self._world.hosts.items():
            copy = self._copies.get((name, sid))
            if copy is not None and host.power and not host.frozen and contents.complete(needs, 0, [copy]):
                times[name] = copy.at
        if sid in self.waiting:
            times[self.waiting[sid]] = math.inf
        else:
            times.pop(self.volume_nodes[self.volumes[sid]], None)
        return times

    def described(self, resource: Resource) -> Resource:
        """Returns a resource with the facts about its replicas."""
        copies = self.copies(resource.sid)
        if resource.sid in self.failed_on(self._world.hosts[resource.node]):
            status = self._world.store.files.status.resources.get(resource.sid)
            resource = resource.with_failed_disk(FailedDisk("write failed"), status)
        if resource.sid != self._limited:
            return replace(resource, copies=copies)
        lags = {node: self._written_at - at for node, at in copies.items() if at < self._written_at}
        lags.pop(resource.node, None)
        return replace(resource, copies=copies, max_replica_age=MAX_AGE_SECONDS, lags=lags)

    def _is_too_old(self, sid: str, at: float) -> bool:
        return sid == self._limited and self._written_at - at >= MAX_AGE_SECONDS

    def coverage(self) -> frozenset[tuple[str, str, bool]]:
        """Returns the resource id and the node of each complete replica, and whether it is too old."""
        copies = ((sid, node, at) for sid in self.volumes for node, at in self.copies(sid).items())
        return frozenset((sid, node, self._is_too_old(sid, at)) for sid, node, at in copies)

    def has_data_on(self, sid: str, members: Collection[str]) -> bool:
        """Returns whether any node in ``members`` has the guest's disks or a replica that HA may use.

        HA does not notice the repair of a disk. It tries each replica only once for a damaged disk.
        """
        times = {**self.copies(sid), self.volume_nodes[self.volumes[sid]]: math.inf}
        status = self._world.store.files.status.resources.get(sid)
        if status is not None and (status.damaged or self.is_damaged(sid)):
            times = {n: at for n, at in times.items() if at < math.inf and n not in status.tried_replicas}
        return any(node in members and not self._is_too_old(sid, at) for node, at in times.items())

    def check_choices(self, decisions: Decisions, members: frozenset[str], in_maintenance: set[str]) -> None:
        """Raise ``Violation`` if HA restarts a guest from a replica although another node has newer data.

        Only the nodes in the quorate partition that can run the guest count. A node in maintenance counts
        if the guest and its disks are on that node, or if no other node counts. A replica must also not be
        too old. After a damage, neither the guest's disks count, nor the replicas that HA has tried.
        """
        for takeover in decisions.takeovers:
            disk_node = self.volume_nodes[self.volumes[takeover.sid]]
            times = {**self.copies(takeover.sid), disk_node: math.inf}
            if takeover.is_damaged:
                self._check_damaged(takeover)
                tried = decisions.status.resources[takeover.sid].tried_replicas[:-1]
                times = {node: at for node, at in times.items() if node not in (disk_node, *tried)}
            allowed = members - (
                in_maintenance - {disk_node} if disk_node == takeover.source else in_maintenance
            )
            allowed -= self._world.obstacles.nodes(takeover.sid, takeover.source)
            newest = max((at for node, at in times.items() if node in allowed), default=0.0)
            if takeover.target in in_maintenance and (not newest or self._is_too_old(takeover.sid, newest)):
                self._world.counts["last_resort"] += 1
                newest = times[takeover.target]
            if takeover.point is not None and self._is_too_old(takeover.sid, takeover.point):
                self._world.fail(f"{takeover.sid} goes on from {takeover.point}, which is too old")
            if takeover.point is not None and takeover.point != newest:
                self._world.fail(
                    f"{takeover.sid} goes on from {takeover.point} on {takeover.target}, not from {newest}"
                )

    def _check_damaged(self, takeover: Takeover) -> None:
        """Raise ``Violation`` if a guest is taken from a node that is up and still runs it."""
        self._world.counts["damaged"] += 1
        if takeover.sid in self._world.hosts[takeover.source].guests_with_process():
            self._world.fail(f"{takeover.sid} is taken from {takeover.source}, where it still runs")

    def committed(self, change: Transaction) -> None:
        """Update the disks' state after the store has committed a takeover or a migration."""
        for sid, target in change.move.items():
            volume = self.volumes[sid]
            if self.volume_nodes[volume] == target:
                self.waiting.pop(sid, None)
            elif change.status is None:  # a migration moves the disks too
                self._reverse_job(sid, self.volume_nodes[volume], target)
                self.volume_nodes[volume] = target
            elif self._has_copy(sid, target):
                self.waiting.setdefault(sid, self.volume_nodes[volume])
            else:
                self._world.fail(f"{sid} is given to {target}, which has neither its disks nor a replica")

    def refuse(self, host: Host, sid: str) -> str:
        """Withdraw a node's replica of a waiting guest. Returns the node that has the guest's disks."""
        self._copies.pop((host.name, sid), None)
        self._world.counts["refused"] += 1
        self._world.changed_at = self._world.now
        return self.waiting[sid]

    def switch_to_replica(self, host: Host, sid: str) -> None:
        """Switch a guest to the disks of its replica on its new node."""
        if sid in self.waiting:
            self._reverse_job(sid, self.waiting.pop(sid), host.name)
            number = int(self.volumes[sid].rpartition("-")[2]) + 1
            self.volumes[sid] = f"{sid}-{number}"
            self.volume_nodes[self.volumes[sid]] = host.name
            self._copies.pop((host.name, sid), None)

    def check_start(self, host: Host, sid: str) -> None:
        """Raise ``Violation`` if a guest starts without its data."""
        if sid in self.waiting or self.volume_nodes[self.volumes[sid]] != host.name:
            self._world.fail(f"{sid} starts on {host.name}, and its disks are elsewhere")

    def _has_copy(self, sid: str, node: str) -> bool:
        copy = self._copies.get((node, sid))
        return copy is not None and copy.disks == {"scsi0": self.volumes[sid]}

    def _reverse_job(self, sid: str, source: str, target: str) -> None:
        """Reverse the direction of a guest's replication job, if the guest moves to the job's target."""
        if target in self._targets[sid]:
            self._targets[sid] = (self._targets[sid] - {target}) | {source}
