"""Defines the layout of the round-robin databases: columns, column types and timeframes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

STEP_S = 60
HEARTBEAT_S = 120
"""The RRD heartbeat: a value becomes unknown after this many seconds without a sample."""


@dataclass(frozen=True, slots=True)
class Timeframe:
    """A period that the history covers, such as an hour or a week.

    The history keeps ``rows`` values for the period. Each value covers ``steps`` minutes.
    """

    steps: int
    rows: int

    @property
    def resolution_s(self) -> int:
        """The seconds that one value covers."""
        return self.steps * STEP_S


TIMEFRAMES = {
    "hour": Timeframe(1, 70),
    "day": Timeframe(30, 70),
    "week": Timeframe(180, 70),
    "month": Timeframe(720, 70),
    "year": Timeframe(10080, 70),
    "decade": Timeframe(10080, 570),
}
CONSOLIDATIONS = ("AVERAGE", "MAX")


@dataclass(frozen=True, slots=True)
class Schema:
    """The layout of one kind of database (node, guest or storage).

    ``name`` is the folder that holds the databases of this kind. The columns in ``gauges`` are stored as
    measured. The columns in ``counters`` are stored as rates per second.
    """

    name: str
    gauges: tuple[str, ...]
    counters: tuple[str, ...] = ()
    years: int = 1

    @property
    def columns(self) -> tuple[str, ...]:
        """All columns in the order of the file."""
        return (*self.gauges, *self.counters)

    @property
    def frames(self) -> list[Timeframe]:
        """The timeframes that have archives, in the order of the file."""
        return [
            frame for name, frame in TIMEFRAMES.items() if name != ("decade" if self.years < 10 else "year")
        ]

    def arguments(self) -> Sequence[str]:
        """Returns the arguments for rrdcreate(1)."""
        sources = [f"DS:{name}:GAUGE:{HEARTBEAT_S}:0:U" for name in self.gauges]
        sources += [f"DS:{name}:DERIVE:{HEARTBEAT_S}:0:U" for name in self.counters]
        archives = [
            f"RRA:{function}:0.5:{frame.steps}:{frame.rows}"
            for function in CONSOLIDATIONS
            for frame in self.frames
        ]
        return [*sources, *archives]


_PRESSURE = (
    "pressurecpusome",
    "pressureiosome",
    "pressureiofull",
    "pressurememorysome",
    "pressurememoryfull",
)
NODE = Schema(
    "pve-node-9.0",
    (
        *("loadavg", "maxcpu", "cpu", "iowait", "memtotal", "memused", "memavailable"),
        *("swaptotal", "swapused", "roottotal", "rootused", *_PRESSURE),
    ),
    ("netin", "netout"),
    years=10,
)
GUEST = Schema(
    "pve-vm-9.0",
    ("maxcpu", "cpu", "maxmem", "mem", "maxdisk", "disk"),
    ("netin", "netout", "diskread", "diskwrite"),
)
STORAGE = Schema("pve-storage-9.0", ("total", "used"))
