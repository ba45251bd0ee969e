"""Lets pve-ha-lrm pause this node's HA guests instead of being reset, and end that pause.

    pausing.apply(need.pausables)                     # before the grant that answers this need
    if pausing.proves(lease, due_at):                 # without a lease, before each feeding
        watchdog.feed()
    reason = pausing.settle(is_final)                 # a reason to reset the node, or ""

``fencing.pause`` has the rules, and ``freezer`` carries them out. All calls come from the thread that feeds
the watchdog, and none awaits. So a daemon that stalls before a thaw stops feeding too.
"""

from __future__ import annotations

import contextlib
import logging
import time
from collections.abc import Callable, Mapping

import msgspec

from kvorum.core import lenient
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.ha.daemons import taken
from kvorum.ha.daemons.freezer import Freezer, Onset, Pausable, Paused
from kvorum.ha.fencing import pause
from kvorum.ha.fencing.lease import Lease
from kvorum.ha.fencing.pause import Fate
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.manager.status_file import FILE as MANAGER_STATUS
from kvorum.ha.model import ManagerStatus, label_of, type_of
from kvorum.ha.settings.changes import read_status
from kvorum.ha.status.reports import MAX_WAITING, Outage, PauseReport
from kvorum.store import Store
from kvorum.store.protocol.epochs import may_be_adopted

log = logging.getLogger(__name__)

LIST = "ha-pausables.json"
"""The file in /run from which the daemon's next run gets the latest ``Pausables``."""


class Pausables(msgspec.Struct, frozen=True):
    """All HA guests that are on this node or are moving here, as pvedaemon has read them."""

    guests: tuple[Pausable, ...] = ()
    version: int = 0
    """The highest store version among the manager's record and the guests' configurations."""
    obstacle: str = "pvedaemon has not listed its HA guests."
    """Why the node can't pause, as a sentence; otherwise empty."""


class Pausing:
    """The pause of this node's HA guests."""

    def __init__(
        self, store: Store, paths: Paths, freezer: Freezer, timing: Timing, clock: Callable[[], float]
    ) -> None:
        self._store = store
        self._file = paths.run / LIST
        self._freezer = freezer
        self._timing = timing
        self._clock = clock
        self._listed = lenient.from_json_file(self._file, Pausables) or Pausables()
        self._complaint = ""
        self._can_mute = False
        """Whether a trial of the mute has succeeded."""
        self._outage: Outage | None = None
        """The latest pause that has begun to end since the daemon's start."""

    def report(self) -> PauseReport:
        """Returns what pvedaemon and the other nodes learn about the pause."""
        paused = tuple(each.guest.sid for each in self._freezer.paused.values())
        return PauseReport(self.obstacle, paused[:MAX_WAITING], self._outage)

    @property
    def is_active(self) -> bool:
        """Whether the pause has not ended yet. A guest may be frozen, or killed but not gone."""
        return bool(self._freezer.paused) or self._freezer.is_whole

    @property
    def is_whole(self) -> bool:
        """Whether all HA guests of this node are paused."""
        return self._freezer.is_whole

    @property
    def holds_writes(self) -> bool:
        """Whether a paused guest has a shared volume. Its last writes may wait behind the mute."""
        return any(each.guest.ports for each in self._freezer.paused.values())

    @property
    def obstacle(self) -> str:
        """Why this node would be reset instead of pausing, as a sentence; otherwise empty."""
        if self._listed.obstacle:
            return self._listed.obstacle
        muted = next((guest for guest in self._listed.guests if guest.cards or guest.ports), None)
        if muted is None or self._can_mute:
            return ""
        cause = self._freezer.muting.obstacle()
        self._can_mute = not cause
        return cause and f"It can't hold back the packets of {label_of(muted.sid)}: {cause}."

    def apply(self, listed: Pausables) -> None:
        """Use pvedaemon's latest list."""
        if listed == self._listed:
            return
        self._listed = listed
        # If /run is full, the next run finds a damaged list or an outdated one, and uses neither.
        with contextlib.suppress(OSError):
            self._file.write_bytes(msgspec.json.encode(listed))

    def proves(self, lease: Lease, due_at: float) -> bool:
        """Returns whether the watchdog may be fed without a lease. From ``due_at`` on, this pauses first.

        A guest that is listed later needs no pause, because there is no grant while ``is_whole`` is true.
        """
        if not self._freezer.is_whole and self._clock() >= due_at:
            self._begin(lease)
        return self._freezer.proves()

    def _begin(self, lease: Lease) -> None:
        if obstacle := self.obstacle or self._doubt():
            self._complain(f"this node has no lease, and can't pause its HA guests. {obstacle}")
            return
        now = time.time()
        lost_s = self._clock() - lease.until + self._timing.lease if lease.until else 0.0
        onset = Onset(int(now - lost_s), int(now), self._store.version)
        try:
            self._freezer.pause(
                self._listed.guests, onset, lambda: pause.is_muted_in_time(lease, self._timing, self._clock())
            )
        except OSError as error:
            self._complain(f"this node has no lease, and can't pause its HA guests: {error}")
            return
        if self._freezer.is_whole:
            self._complaint = ""
            log.warning("this node has no lease, and has paused its HA guests")
        else:
            self._complain("this node has no lease, and has muted its shared storages too late")

    def _doubt(self) -> str:
        """A pvedaemon that hangs may have missed a guest that has arrived, or a disk that was added."""
        node = self._store.node
        paths = [type_of(guest.sid).config_path(node, guest.vmid) for guest in self._listed.guests]
        is_current = self._version_of([MANAGER_STATUS, *paths]) <= self._listed.version
        return "" if is_current else "pvedaemon's list of them is outdated."

    def _version_of(self, paths: list[str]) -> int:
        return max((file.version for file in map(self._store.read, paths) if file is not None), default=0)

    def _complain(self, text: str) -> None:
        if text != self._complaint:
            self._complaint = text
            log.error("%s", text)

    def settle(self, is_final: Callable[[int], bool]) -> str:
        """Resume or kill the guests whose fate is known. Returns why the node must be reset, or "".

        ``is_final`` says whether the node may act on what the store shows up to a version.
        """
        if not self.is_active:
            return ""
        try:
            status = read_status(self._store)
            if not is_final(self._version_of([MANAGER_STATUS, *self._decisive_files()])):
                return ""
            fates = {vmid: self._fate(each, status) for vmid, each in self._freezer.paused.items()}
            if doomed := [vmid for vmid, fate in fates.items() if fate is Fate.RESET]:
                label = label_of(self._freezer.paused[doomed[0]].guest.sid)
                return f"{label} may have run on another node, and its writes to a shared storage still wait."
            self._carry_out({vmid: fate for vmid, fate in fates.items() if fate is not Fate.WAIT})
        except (KvorumError, OSError) as error:
            self._complain(f"can't end the pause of this node's HA guests: {error}")
        return ""

    def _decisive_files(self) -> list[str]:
        configs, node = self._store.guests(), self._store.node
        marks = [taken.path(node, vmid) for vmid in self._freezer.paused]
        return marks + [configs[str(vmid)] for vmid in self._freezer.paused if str(vmid) in configs]

    def _fate(self, paused: Paused, status: ManagerStatus) -> Fate:
        store, guest = self._store, paused.guest
        own = type_of(guest.sid).config_path(store.node, guest.vmid)
        has_left = store.guests().get(str(guest.vmid), own) != own and not guest.is_arriving
        entry = status.resources.get(guest.sid)
        return pause.fate(
            entry.state if entry is not None else None,
            is_taken=paused.is_killed or has_left or self._has_mark(guest),
            is_shared=bool(guest.ports),
            is_rescued=store.membership.forced or may_be_adopted(paused.onset.version, store.version),
        )

    def _has_mark(self, guest: Pausable) -> bool:
        return self._store.read(taken.path(self._store.node, guest.vmid)) is not None

    def _carry_out(self, fates: Mapping[int, Fate]) -> None:
        freezer = self._freezer
        judged = {vmid: freezer.paused[vmid] for vmid in fates}
        remaining = {vmid for vmid in fates if freezer.has_remains(vmid)}
        # A killed guest may start here again when nothing of it is left to thaw.
        gone = {vmid for vmid, each in judged.items() if each.is_killed and not self._has_mark(each.guest)}
        ended = {vmid for vmid, fate in fates.items() if fate is Fate.RESUME} | (gone - remaining)
        freezer.resume(ended)  # first, because this works with a full /run too
        for vmid in sorted(fates, key=lambda vmid: vmid not in ended):
            if vmid not in ended:
                freezer.kill(vmid)
            if vmid in remaining and not judged[vmid].is_killed:
                self._note(judged[vmid], fates[vmid])

    def _note(self, paused: Paused, fate: Fate) -> None:
        log.info("%s %s", label_of(paused.guest.sid), "goes on" if fate is Fate.RESUME else "is killed")
        outage = self._outage
        if outage is None or outage.lost_at != paused.onset.lost_at:
            outage = Outage(paused.onset.lost_at, int(time.time()))
        if fate is Fate.RESUME:
            self._outage = msgspec.structs.replace(outage, resumed=(*outage.resumed, paused.guest.sid))
        else:
            self._outage = msgspec.structs.replace(outage, taken=(*outage.taken, paused.guest.sid))

    def give_up(self) -> bool:
        """Kill all paused guests, because the node shuts down. Returns whether it may disarm its watchdog."""
        freezer = self._freezer
        try:
            for vmid in list(freezer.paused):
                freezer.kill(vmid)
            return freezer.is_whole and not (
                self.holds_writes or any(map(freezer.has_remains, freezer.paused))
            )
        except OSError as error:
            self._complain(f"can't end this node's paused guests: {error}")
            return False
