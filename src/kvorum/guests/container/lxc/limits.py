"""Computes the cgroup settings that limit a container's memory and processors. Does no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from kvorum.guests.model.container_config import ContainerConfig

FILES = {
    "memory": "memory.max",
    "swap": "memory.swap.max",
    "cores": "cpuset.cpus",
    "cpulimit": "cpu.max",
    "cpuunits": "cpu.weight",
}
"""The cgroup's file for each setting (see the kernel's admin-guide/cgroup-v2)."""
_PERIOD_US = 100_000
_SHORTEST_QUOTA_US = 1000


class Seat(NamedTuple):
    """Where a logical processor is. ``core`` is the same for the threads of one core."""

    core: int
    socket: int = 0
    is_slow: bool = False


@dataclass(frozen=True, slots=True)
class Node:
    """What a node's kernel offers to containers."""

    enforces: frozenset[str]
    """The settings of ``FILES`` that the kernel can enforce."""
    processors: tuple[int, ...]
    has_apparmor: bool


def values(config: ContainerConfig, processors: Sequence[int]) -> Mapping[str, str]:
    """Returns what to write for each setting. Without ``processors``, the container may use all.

    ``cpuunits`` is missing. A weight counts among siblings, so the container's unit has it.
    """
    quota_us = max(round(config.cpu_limit * _PERIOD_US), _SHORTEST_QUOTA_US)
    return {
        "memory": str(config.memory_mib << 20),
        "swap": str(config.swap_mib << 20),
        "cores": ",".join(map(str, processors)),
        "cpulimit": f"{quota_us if config.cpu_limit else 'max'} {_PERIOD_US}",
    }


def choose_processors(
    count: int, node: Node, taken: Iterable[int], seats: Mapping[int, Seat]
) -> tuple[int, ...]:
    """Returns the ``count`` processors that other containers have ``taken`` least often, or () for all.

    Among equals, it prefers cores with idle threads, then fast cores, then one socket.
    """
    if "cores" not in node.enforces or not 0 < count < len(node.processors):
        return ()
    left = {processor: seats.get(processor, Seat(processor)) for processor in node.processors}
    users = Counter(processor for processor in taken if processor in left)
    busy = Counter(left[processor].core for processor in users.elements())
    chosen, sockets = [], set[int]()

    def cost(processor: int) -> tuple[int, ...]:
        seat = left[processor]
        return users[processor], busy[seat.core], seat.is_slow, seat.socket not in sockets

    for _ in range(count):
        chosen.append(best := min(left, key=cost))
        busy[left[best].core] += 1
        sockets.add(left.pop(best).socket)
    return tuple(sorted(chosen))


def parse_processors(text: str) -> tuple[int, ...]:
    """Parse a list such as ``0-2,5``."""
    ranges = [part.split("-") for part in text.strip().split(",") if part]
    return tuple(number for ends in ranges for number in range(int(ends[0]), int(ends[-1]) + 1))


def unenforced_warning(config: ContainerConfig, node: Node, keys: Collection[str] = FILES) -> str:
    """Returns a sentence that names the container's limits which the node can't enforce, or ""."""
    limits = [key for key in keys if key in ("memory", "swap") or key in config.settings]
    if not (lacking := [key for key in limits if key not in node.enforces]):
        return ""
    return f"this node's kernel can't enforce {', '.join(lacking)}: its cgroup v2 lacks the controller"
