"""Saves the state that pve-ha-lrm needs after a restart.

The state includes the end of the node's lease, which is the time until which the node may run HA guests. It
also includes the number of node boots, the number of daemon starts, and the *ballots*. A ballot lists each
node's votes in one version of corosync.conf.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec

from kvorum.core import durable, lenient
from kvorum.ha.fencing.ballots import Ballot
from kvorum.ha.fencing.heartbeat import Incarnation

BOOTS = "ha-boots.json"
"""The file with the latest boot number. It is in the node's state directory, so it survives a reboot."""
BALLOTS = "ha-ballots.json"
"""The file that records how many votes each node has (see ``ha.fencing.ballots``).

The file is in the node's state directory, so it survives a reboot.
"""
RUN = "ha-lrm.json"
"""The file with the daemon's latest ``Run`` record. It is in /run, so it is lost at a reboot."""


class Boots(msgspec.Struct, frozen=True):
    """The latest boot number that HA has assigned to this node. The number grows with each boot."""

    number: int


class Run(msgspec.Struct, frozen=True):
    """The state of one run of the daemon. The next run inherits this state, unless the node reboots first."""

    boot: int
    start: int = 0
    lease_until: float = 0.0
    """The end of the lease, in seconds of CLOCK_MONOTONIC."""
    needs_lease: bool = msgspec.field(default=False, name="needed")
    """Whether the node needed a lease and a watchdog for HA guests when this state was saved."""
    watchdog: float = 0.0
    """The longest watchdog timeout that the lease allows, in seconds (``Lease.watchdog``)."""

    @property
    def incarnation(self) -> Incarnation:
        """The id that heartbeats carry for this run of the daemon."""
        return Incarnation(self.boot, self.start)


def begin(state_dir: Path, run_dir: Path) -> Run:
    """Save and return the record for a new run of the daemon. Blocks on disk I/O.

    The record includes a boot number, which must grow with each boot of the node. If the daemon has restarted
    without a reboot, the new run keeps the previous run's boot number and lease.

    After a reboot, the run gets a new boot number, which is at least the time of the boot in Unix seconds.
    This keeps the boot numbers growing even if the disk is read-only or was replaced.
    """
    previous = previous_run(run_dir)
    if previous is None:
        boots = lenient.from_json_file(state_dir / BOOTS, Boots) or Boots(0)
        booted = int(time.time() - time.clock_gettime(time.CLOCK_BOOTTIME))
        previous = Run(max(boots.number + 1, booted))
        with contextlib.suppress(OSError):
            durable.write(state_dir / BOOTS, msgspec.json.encode(Boots(previous.boot)))
    current = Run(
        previous.boot, previous.start + 1, previous.lease_until, previous.needs_lease, previous.watchdog
    )
    save_run(run_dir, current)
    return current


def previous_run(run_dir: Path) -> Run | None:
    """Returns the record that was saved last, or ``None`` if the daemon has not run since the boot."""
    return lenient.from_json_file(run_dir / RUN, Run)


def save_run(run_dir: Path, record: Run) -> None:
    """Save ``record`` for the daemon's next start. ``run_dir`` is on a tmpfs. Raises ``OSError``."""
    temporary = run_dir / f"{RUN}.new"
    temporary.write_bytes(msgspec.json.encode(record))
    temporary.replace(run_dir / RUN)


def ballots(state_dir: Path, current: Ballot) -> list[Ballot]:
    """Returns the saved ballots that are older than ``current``.

    A ballot says how many votes each node has in one version of corosync.conf.
    """
    saved = lenient.from_json_file(state_dir / BALLOTS, list[Ballot]) or []
    return [ballot for ballot in saved if ballot.version < current.version]


def save_ballots(state_dir: Path, active: Sequence[Ballot]) -> None:
    """Save the ballots that some node may still use. Errors, such as a full disk, are ignored.

    A ballot says how many votes each node has in one version of corosync.conf.
    """
    with contextlib.suppress(OSError):
        durable.write(state_dir / BALLOTS, msgspec.json.encode(active))
