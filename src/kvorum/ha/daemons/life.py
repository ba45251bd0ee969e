"""Saves the state that the LRM needs after a restart.

The state consists of the lease, the ballots, a counter of node boots and a counter of daemon starts. A ballot
is the distribution of votes in one version of corosync.conf.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Sequence
from pathlib import Path
from typing import TypeVar

import msgspec

from kvorum.core import durable
from kvorum.ha.ballots import Ballot
from kvorum.ha.heartbeat import Incarnation

BOOTS = "ha-boots.json"
"""The file with the latest boot number. It is in the node's state directory, so it survives a reboot."""
BALLOTS = "ha-ballots.json"
"""The file with the nodes' votes, by which this node counts majorities (see ``ha.ballots``).

It is in the node's state directory, so it survives a reboot.
"""
RUN = "ha-lrm.json"
"""The file with the daemon's latest ``Run`` record. It is in /run, so it is lost at a reboot."""

T = TypeVar("T")


class Boots(msgspec.Struct, frozen=True):
    """The latest boot number that HA has assigned to this node. The number grows with each boot."""

    number: int


class Run(msgspec.Struct, frozen=True):
    """The state of one run of the daemon. The next run inherits this state, unless the node reboots first."""

    boot: int
    start: int = 0
    lease_until: float = 0.0
    """The end of the lease, in seconds of CLOCK_MONOTONIC."""
    needed: bool = False
    """Whether the node needed a lease and a watchdog for HA guests when this state was saved."""
    watchdog: float = 0.0
    """The longest watchdog timeout that the lease allows, in seconds (``Lease.watchdog``)."""

    @property
    def life(self) -> Incarnation:
        """The boot and start numbers, which identify this run in heartbeats."""
        return Incarnation(self.boot, self.start)


def begin(state: Path, run: Path) -> Run:
    """Save and return the record for a new run of the daemon. Blocks on disk I/O.

    If only the daemon has restarted, the new run inherits the previous run's lease and boot number.

    After a reboot, the run gets a new boot number, which is at least the time of the boot in Unix seconds.
    This keeps the boot numbers growing even if the disk is read-only or was replaced.
    """
    before = _read(run / RUN, Run)
    if before is None:
        boots = _read(state / BOOTS, Boots) or Boots(0)
        booted = int(time.time() - time.clock_gettime(time.CLOCK_BOOTTIME))
        before = Run(max(boots.number + 1, booted))
        with contextlib.suppress(OSError):
            durable.write(state / BOOTS, msgspec.json.encode(Boots(before.boot)))
    begun = Run(before.boot, before.start + 1, before.lease_until, before.needed, before.watchdog)
    save_run(run, begun)
    return begun


def save_run(run: Path, what: Run) -> None:
    """Save ``what`` for the daemon's next start, in the tmpfs directory ``run``. Raises ``OSError``."""
    draft = run / f"{RUN}.new"
    draft.write_bytes(msgspec.json.encode(what))
    draft.replace(run / RUN)


def ballots(state: Path, present: Ballot) -> list[Ballot]:
    """Returns the saved ballots that are older than ``present``, which is the current ballot."""
    kept = _read(state / BALLOTS, list[Ballot]) or []
    return [ballot for ballot in kept if ballot.version < present.version]


def save_ballots(state: Path, kept: Sequence[Ballot]) -> None:
    """Save the ballots that some node may still use. Errors, such as a full disk, are ignored."""
    with contextlib.suppress(OSError):
        durable.write(state / BALLOTS, msgspec.json.encode(kept))


def _read(path: Path, kind: type[T]) -> T | None:
    try:
        return msgspec.json.decode(path.read_bytes(), type=kind)
    except (OSError, msgspec.MsgspecError):
        return None
