"""Simulates the pause of one node's HA guests, and checks that a paused guest does no harm.

Guests with replicas have local disks, and all others a shared storage. Every second guest is a container.
A guest on a shared storage always has a write in flight.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import TYPE_CHECKING

from kvorum.ha.fencing import pause
from kvorum.ha.fencing.liveness import Liveness
from kvorum.ha.fencing.pause import Fate
from kvorum.ha.manager.crm import Transaction
from kvorum.ha.model import vmid_of

if TYPE_CHECKING:
    from kvorum.devtools.ha_simulator.host import Host

ARP_SECONDS = 3.0
"""How long after the mute a write may still reach the storage."""


@dataclass(slots=True)
class Paused:
    """A paused guest's file."""

    is_arriving: bool
    is_killed: bool = False


class Pause:
    """What a node's kernel and its /run have of the pause. It outlasts the daemons, but no reset."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._world = host.world
        self.paused: dict[str, Paused] = {}
        self.is_whole = False
        self.frozen = set[str]()
        self.muted_at: dict[str, float] = {}
        self.writing = set[str]()
        """The guests whose writes wait in the kernel. A write outlives its process."""
        self.outdated = set[str]()
        """The guests that have run elsewhere since their memory or their writes came about."""
        self._is_unmarking = False

    @property
    def is_active(self) -> bool:
        """Whether the pause has not ended yet."""
        return self.is_whole or bool(self.paused)

    def holds(self, sid: str) -> bool:
        """Returns whether the node's agent leaves a guest alone."""
        return sid in self.paused or self.is_marked(sid)

    def is_marked(self, sid: str) -> bool:
        """Returns whether this node's store shows a takeover's mark for a guest."""
        return (self._host.name, sid) in self._host.files().marks

    def refuses_start(self, sid: str) -> bool:
        """Returns whether a start ends when its cgroup exists, before the guest executes."""
        return sid in self.paused

    # pve-ha-lrm

    def begin(self, liveness: Liveness) -> None:
        """Freeze and mute the node's HA guests."""
        host, world = self._host, self._world
        for sid in [sid for sid, source in world.moving.items() if source == host.name]:
            del world.moving[sid]
            host.running.add(sid)
        present = host.guests_with_process()
        for sid, entry in host.files().status.resources.items():
            if sid in present or host.name in (entry.node, entry.target):
                self.paused.setdefault(sid, Paused(entry.target == host.name and sid not in present))
        if not world.shape.replicas:
            self.writing |= host.running & self.paused.keys()
        self.freeze()
        self.mute()
        is_in_time = pause.is_muted_in_time(liveness.lease, world.timing, host.clock())
        self.is_whole = is_in_time or world.shape.replicas
        world.log_event("paused", node=host.name)
        if host.has_short_times:  # a few late heartbeats end such a lease, without any other fault
            world.changed_at = world.now

    def freeze(self) -> None:
        """Freeze the cgroups that exist."""
        self.frozen |= self._host.running & self.paused.keys()

    def mute(self) -> None:
        """Drop the paused guests' packets."""
        self.muted_at = dict.fromkeys(self.paused, self._world.now) | self.muted_at

    def proves(self) -> bool:
        """Returns whether the watchdog may be fed without a lease."""
        return self.is_whole

    def settle(self, liveness: Liveness, *, is_unprotected: bool) -> None:
        """Resume or kill the guests whose fate is known, or reset the node."""
        host = self._host
        if not self.is_active or not self.may_decide(liveness, is_unprotected=is_unprotected):
            return
        fates = {sid: self._fate(sid) for sid in sorted(self.paused)}
        if Fate.RESET in fates.values():
            self._world.log_event("reset", node=host.name, reason="its writes still wait")
            self._world.reboot(host)
            return
        self.is_whole = False
        for sid, fate in fates.items():
            if fate is Fate.RESUME or (self.paused[sid].is_killed and not self.is_marked(sid)):
                self.resume(sid)
            elif fate is Fate.KILL:
                self._kill(sid)

    def may_decide(self, liveness: Liveness, *, is_unprotected: bool) -> bool:
        """Returns whether the node may act on what its store shows."""
        host = self._host
        return liveness.may_end_pause(host.clock(), host.files().version, is_unprotected=is_unprotected)

    def _fate(self, sid: str) -> Fate:
        files, paused = self._host.files(), self.paused[sid]
        has_left = files.owners[sid].node != self._host.name and not paused.is_arriving
        entry = files.status.resources.get(sid)
        return pause.fate(
            entry.state if entry is not None else None,
            is_taken=paused.is_killed or has_left or self.is_marked(sid),
            is_shared=not self._world.shape.replicas,
            is_rescued=self._world.is_rescued,
        )

    def resume(self, sid: str) -> None:
        """Unmute and thaw a guest."""
        if sid in self.writing & self.outdated:
            self._world.fail(f"a late write of {sid} on {self._host.name} reaches its storage")
        self.thaw(sid)
        self.paused.pop(sid, None)
        self.muted_at.pop(sid, None)
        self.writing.discard(sid)
        self.outdated.discard(sid)

    def thaw(self, sid: str) -> None:
        """Let a guest's processes go on."""
        if sid in self.frozen & self._host.running:
            if sid in self.outdated:
                self._world.fail(f"{sid} goes on with outdated memory on {self._host.name}")
            self._world.log_event("resumed", service=sid, node=self._host.name)
        self.frozen.discard(sid)

    def _kill(self, sid: str) -> None:
        if sid in self._host.running:
            self._world.log_event("killed", service=sid, node=self._host.name)
        self.paused[sid].is_killed = True
        self._host.running.discard(sid)

    def give_up(self) -> bool:
        """Kill the paused guests for the node's shutdown. Returns whether the node may disarm."""
        for sid in self.paused:
            self._kill(sid)
        return self.is_whole and self._world.shape.replicas

    # pvedaemon

    def resume_by_user(self, sid: str) -> None:
        """Try ``qm resume``, which the gate refuses for a paused guest."""
        if sid not in self.paused:
            self.thaw(sid)

    def tidy_marks(self) -> None:
        """Delete the marks that have done their work."""
        host = self._host
        own = {key: version for key, version in host.files().marks.items() if key[0] == host.name}
        done = {key: version for key, version in own.items() if self.is_done(key[1], host.starting)}
        if done and not self._is_unmarking:
            self._is_unmarking = True
            self._world.send(host, Transaction(unmark=done), self._unmarked)

    def is_done(self, sid: str, starting: Collection[str]) -> bool:
        """Returns whether nothing remains of a guest that has been taken over."""
        return sid not in self.paused or (self.paused[sid].is_killed and sid not in starting)

    def _unmarked(self, committed: bool) -> None:
        self._is_unmarking = False

    # The promises

    def check_start_elsewhere(self, sid: str, node: str) -> None:
        """Raise ``Violation`` if the guest could still do harm on this node when it starts on ``node``."""
        host, world = self._host, self._world
        if sid in host.running and sid not in self.frozen:
            world.fail(f"{sid} starts on {node} and runs on {host.name}")
        if sid in host.running and vmid_of(sid) % 2 and sid not in self.muted_at:
            world.fail(f"{sid} starts on {node} and still answers on {host.name}")
        if sid in self.writing and world.now < self.muted_at.get(sid, world.now) + ARP_SECONDS:
            world.fail(f"{sid} starts on {node}, and a late write from {host.name} may follow")
        if sid in host.running or sid in self.writing:
            self.outdated.add(sid)
