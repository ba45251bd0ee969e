"""Builds QEMU's arguments for a guest's memory and NUMA nodes.

With ``hotplug: memory``, the first 1024 MiB are static base memory, and the rest is in DIMMs. The first 32
DIMMs have 512 MiB each, the next 32 have 1 GiB each, and so on, doubling up to 8 GiB.

So the same amount of memory always results in the same DIMMs, no matter which changes led to it. This is
necessary because the target node of a migration knows only the amount.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from kvorum.guests.config import GuestConfig
from kvorum.guests.config.hardware import NumaNode
from kvorum.guests.errors import GuestConfigError

STATIC_MIB = 1024
_FIRST_MIB, _DIMMS_PER_SIZE, _SIZE_COUNT = 512, 32, 5
SLOTS = _DIMMS_PER_SIZE * _SIZE_COUNT
"""The number of DIMM slots.

With this number, all DIMMs fit below 1 TiB, even if aligning their addresses leaves gaps between them. A CPU
with 40 address bits can't reach more than 1 TiB.
"""
_MAX_MIB = STATIC_MIB + sum(_DIMMS_PER_SIZE * (_FIRST_MIB << size) for size in range(_SIZE_COUNT))


@dataclass(frozen=True, slots=True)
class Dimm:
    """One DIMM."""

    number: int
    mib: int

    @property
    def name(self) -> str:
        """The DIMM's device id, such as ``dimm0``. Its memory back end has an id like ``mem-dimm0``."""
        return f"dimm{self.number}"


def dimms(config: GuestConfig) -> tuple[Dimm, ...]:
    """Returns the DIMMs of a guest; none without ``hotplug: memory``.

    DIMMs come in a fixed sequence of sizes. Raises ``GuestConfigError`` if that sequence can't give the guest
    exactly its configured memory.
    """
    if "memory" not in config.hotplug:
        return ()
    modules: list[Dimm] = []
    remaining_mib = max(0, config.memory_mib - STATIC_MIB)
    while remaining_mib > 0 and len(modules) < SLOTS:
        modules.append(Dimm(len(modules), _FIRST_MIB << (len(modules) // _DIMMS_PER_SIZE)))
        remaining_mib -= modules[-1].mib
    if remaining_mib:
        nearest_mib = config.memory_mib - remaining_mib if remaining_mib < 0 else _MAX_MIB
        raise GuestConfigError(
            f"VM {config.vmid}: memory: {config.memory_mib} MiB is not possible with memory hotplug, "
            f"which adds modules of at least {_FIRST_MIB} MiB to {STATIC_MIB} MiB; set {nearest_mib} MiB"
        )
    return tuple(modules)


def memory(config: GuestConfig) -> list[str]:
    """Returns the arguments for the memory's size, the NUMA nodes and the DIMMs."""
    modules = dimms(config)
    base = config.memory_mib - sum(dimm.mib for dimm in modules)
    pluggable = f",slots={SLOTS},maxmem={_MAX_MIB}M" if "memory" in config.hotplug else ""
    arguments = ["-m", f"size={base}M{pluggable}"]
    for key, node in _nodes(config, base).items():
        arguments += ["-object", _backend(f"ram-{key}", node), "-numa", _numa(key, node)]
    for dimm in modules:
        arguments += ["-object", f"memory-backend-ram,id=mem-{dimm.name},size={dimm.mib}M"]
        arguments += ["-device", f"pc-dimm,id={dimm.name},memdev=mem-{dimm.name},node=0"]
    return arguments


def _nodes(config: GuestConfig, base_mib: int) -> Mapping[str, NumaNode]:
    """Returns the guest's NUMA nodes; none if the setting ``numa`` is off.

    If the configuration does not define any nodes (``numaN``), returns one node for each CPU socket.
    """
    if not config.flag("numa"):
        return {}
    configured = config.numa_nodes
    if not configured:
        share, rest = divmod(base_mib, config.sockets)
        return {
            f"numa{number}": NumaNode(
                frozenset(range(number * config.cores, (number + 1) * config.cores)),
                share + (rest if number == 0 else 0),
                frozenset(),
                "preferred",
            )
            for number in range(config.sockets)
        }
    total = sum(node.memory_mib for node in configured.values())
    if total != base_mib:
        raise GuestConfigError(
            f"VM {config.vmid}: the NUMA nodes have {total} MiB in total, but the VM has {base_mib} MiB; "
            "make both equal"
        )
    cpus = [cpu for node in configured.values() for cpu in node.cpus]
    if sorted(cpus) != list(range(config.cores * config.sockets)):
        raise GuestConfigError(
            f"VM {config.vmid}: each of the CPUs 0 to {config.cores * config.sockets - 1} must belong to "
            "exactly one NUMA node, and there must be no other CPUs"
        )
    return configured


def _backend(name: str, node: NumaNode) -> str:
    text = f"memory-backend-ram,id={name},size={node.memory_mib}M"
    if node.host_nodes:
        hosts = "".join(f",host-nodes.{i}={host}" for i, host in enumerate(sorted(node.host_nodes)))
        text += f"{hosts},policy={node.policy}"
    return text


def _numa(key: str, node: NumaNode) -> str:
    cpus = "".join(f",cpus={first}-{last}" for first, last in _runs(sorted(node.cpus)))
    return f"node,nodeid={key.removeprefix('numa')}{cpus},memdev=ram-{key}"


def _runs(numbers: list[int]) -> Iterator[tuple[int, int]]:
    """Returns the first and the last number of each run of consecutive numbers."""
    for index, number in enumerate(numbers):
        if index == 0 or numbers[index - 1] != number - 1:
            first = number
        if index + 1 == len(numbers) or numbers[index + 1] != number + 1:
            yield first, number
