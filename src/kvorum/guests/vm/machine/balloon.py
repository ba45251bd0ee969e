"""Decides how much memory the guests with a balloon may use. Does no I/O. All sizes are in MiB.

A guest has between ``balloon`` and ``memory``. While the node uses less than its target, the guests grow.
Above the target, they shrink. ``shares`` says how the memory above the guests' minimums is divided.

The sizes are those that the guests were asked for, not those that they have reached. So a guest without a
balloon driver can't keep the others from shrinking.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.machine.devices import devices_of

DEFAULT_SHARES = 1000
_MIN_STEP_MIB, _STEPS = 128, 8


@dataclass(frozen=True, slots=True)
class Limits:
    """The sizes that a guest may have, and its weight among the others."""

    least: int
    most: int
    shares: int

    @classmethod
    def of(cls, config: VmConfig) -> Limits:
        """Reads the limits. They are equal if the guest's size is fixed."""
        most, shares = config.memory_mib, config.number("shares", DEFAULT_SHARES)
        least = min(config.number("balloon", most), most) or most
        if least < most and any(device.needs().pins_memory for device in devices_of(config)):
            least = most
        return cls(least, most if shares else least, shares)

    @property
    def is_automatic(self) -> bool:
        """Whether the guest's size follows the node's free memory."""
        return self.least < self.most

    def clamped(self, size: int) -> int:
        """Returns the nearest size that is allowed."""
        return max(self.least, min(self.most, size))

    @property
    def step(self) -> int:
        """The largest change in one round. A guest needs time to give memory back."""
        return max(_MIN_STEP_MIB, (self.most - self.least) // _STEPS)


def next_sizes(limits: Mapping[int, Limits], sizes: Mapping[int, int], spare: int) -> dict[int, int]:
    """Returns each guest's size for the next round. All ``limits`` must be automatic.

    ``spare`` is how much more memory the node may use. The sizes change by that much in total, as far as the
    limits and steps allow, and each approaches its guest's share. If ``spare`` is negative, no guest grows.
    """
    now = {vmid: one.clamped(sizes[vmid]) for vmid, one in limits.items()}
    reach = {
        vmid: (one.clamped(now[vmid] - one.step), one.clamped(now[vmid] + (0 if spare < 0 else one.step)))
        for vmid, one in limits.items()
    }

    def at(level: float) -> dict[int, int]:
        """Returns the sizes if each share is worth ``level`` MiB."""
        return {
            vmid: max(low, min(high, limits[vmid].least + int(level * limits[vmid].shares)))
            for vmid, (low, high) in reach.items()
        }

    total = sum(now.values()) + spare
    below, above = 0.0, 1.0 + max(((one.most - one.least) / one.shares for one in limits.values()), default=0)
    for _ in range(48):
        level = (below + above) / 2
        below, above = (level, above) if sum(at(level).values()) <= total else (below, level)
    return at(below)
