"""Freezes, mutes, thaws and kills the guests that pve-ha-lrm pauses. ``fencing.pause`` says when.

    freezer.pause(guests, onset, is_in_time)
    if freezer.proves():            # before each feeding without a lease
        watchdog.feed()
    freezer.resume(vmids)           # or ``kill``

Each paused guest has a file in /run. It tells pvedaemon and the daemon's next run of the pause, and it closes
the race with a start: this module writes the file before it looks for the guest's cgroup, and a start looks
for the file after its cgroup exists. So the guest is either frozen, or refuses to start.

A restarted daemon uses this module before it loads the rest of its code, so it must import little.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Collection
from pathlib import Path

import msgspec
from msgspec.structs import replace

from kvorum.core import lenient
from kvorum.core.cgroup import Cgroup, freeze_all
from kvorum.core.paths import Paths
from kvorum.ha.daemons.muting import Muting

FREEZE_S = 0.5
"""How long all guests together get to freeze. A busy QEMU takes 2 to 20 ms."""
_WHOLE = "whole"


class Pausable(msgspec.Struct, frozen=True, omit_defaults=True):
    """What pvedaemon tells pve-ha-lrm about an HA guest that is on this node, or is moving here."""

    sid: str
    cgroup: str
    """The folder of the cgroup that has all the guest's processes while it runs."""
    cards: str = ""
    """How the names of a container's interfaces on the node begin."""
    ports: tuple[int, ...] = ()
    """The TCP ports of the shared storages with its volumes."""
    is_arriving: bool = False
    """Whether the guest does not run here yet, so that its configuration may be on another node."""

    @property
    def vmid(self) -> int:
        """The guest's id."""
        return int(self.sid.partition(":")[2])


class Onset(msgspec.Struct, frozen=True):
    """The beginning of a pause."""

    lost_at: int
    """When the node last had a majority, in Unix seconds."""
    paused_at: int
    version: int
    """The version of this node's store."""


class Paused(msgspec.Struct, frozen=True):
    """The content of a paused guest's file."""

    guest: Pausable
    onset: Onset
    is_killed: bool = False


def read_paused(paths: Paths, vmid: int) -> Paused | None:
    """Returns a guest's pause, or ``None`` if HA has not paused it."""
    return lenient.from_json_file(paths.ha_pause(vmid), Paused)


def read_all_paused(paths: Paths) -> list[Paused]:
    """Returns the pauses of this node's guests."""
    files = (lenient.from_json_file(file, Paused) for file in paths.ha_pauses.glob("*[0-9]"))
    return [each for each in files if each is not None]


def is_node_paused(paths: Paths) -> bool:
    """Returns whether all HA guests are paused. pve-ha-lrm then relies on it that no further one executes."""
    return (paths.ha_pauses / _WHOLE).exists()


class Freezer:
    """This node's paused guests. Use it only in the thread that feeds the watchdog.

    Except for ``proves``, the methods raise ``OSError``.
    """

    def __init__(self, paths: Paths, muting: Muting) -> None:
        self._paths = paths
        self.muting = muting
        self.paused = {each.guest.vmid: each for each in read_all_paused(paths)}
        self.is_whole = is_node_paused(paths)
        """Whether ``paused`` has all HA guests of this node, and the mute has come in time."""

    def pause(self, guests: Collection[Pausable], onset: Onset, is_in_time: Callable[[], bool]) -> None:
        """Pause all HA guests. ``is_in_time`` says whether a mute that begins now keeps all writes back."""
        self._set_whole(False)
        for guest in guests:
            if guest.vmid not in self.paused:
                self._save(Paused(guest, onset))
        self._mute()
        self._set_whole(is_in_time() or not any(each.guest.ports for each in self.paused.values()))

    def proves(self) -> bool:
        """Returns whether all HA guests of this node are frozen and muted."""
        if not self.is_whole:
            return False
        guests = [each.guest for each in self.paused.values()]
        if not self.muting.is_on and any(guest.cards or guest.ports for guest in guests):
            return False
        # Freeze them again each time, because ``systemctl thaw`` may have been used.
        return freeze_all([Cgroup(Path(guest.cgroup)) for guest in guests], FREEZE_S)

    def resume(self, vmids: Collection[int]) -> None:
        """Let guests go on, and let others start. The next proof then needs a new ``pause``."""
        if self.is_whole:
            self._set_whole(False)
        if not vmids:
            return
        self._mute(without=vmids)
        for vmid in vmids:
            # The file goes last, so that a crash of this daemon leaves no frozen guest without one.
            Cgroup(Path(self.paused[vmid].guest.cgroup)).thaw()
            self._paths.ha_pause(vmid).unlink(missing_ok=True)
            del self.paused[vmid]

    def kill(self, vmid: int) -> None:
        """End a guest without a thaw. It stays muted, and can't start, until ``resume`` is called."""
        paused = self.paused[vmid]
        Cgroup(Path(paused.guest.cgroup)).kill()
        if not paused.is_killed:
            self._save(replace(paused, is_killed=True))

    def has_remains(self, vmid: int) -> bool:
        """Returns whether a guest still has a process or a container's interface."""
        guest = self.paused[vmid].guest
        if guest.cards and any(name.startswith(guest.cards) for _, name in socket.if_nameindex()):
            return True
        return not Cgroup(Path(guest.cgroup)).wait_empty(0.0)

    def _mute(self, without: Collection[int] = ()) -> None:
        guests = [each.guest for vmid, each in self.paused.items() if vmid not in without]
        ports = {port for guest in guests for port in guest.ports}
        self.muting.set([guest.cards for guest in guests if guest.cards], sorted(ports))

    def _save(self, paused: Paused) -> None:
        file = self._paths.ha_pause(paused.guest.vmid)
        temporary = file.with_suffix(".new")
        temporary.write_bytes(msgspec.json.encode(paused))
        temporary.replace(file)
        self.paused[paused.guest.vmid] = paused

    def _set_whole(self, is_whole: bool) -> None:
        self.is_whole = False
        self._paths.ha_pauses.mkdir(exist_ok=True)
        if is_whole:
            (self._paths.ha_pauses / _WHOLE).touch()
        else:
            (self._paths.ha_pauses / _WHOLE).unlink(missing_ok=True)
        self.is_whole = is_whole
