"""Builds QEMU's arguments for a guest's memory and NUMA nodes.

With ``hotplug: memory``, the first 1024 MiB are static base memory, and the rest is in DIMMs. The first 32
DIMMs have 512 MiB each, the next 32 have 1 GiB each, and so on, doubling up to 8 GiB.

So the same amount of memory always results in the same DIMMs, no matter which changes led to it. This is
necessary because the target node of a migration knows only the amount.

The number of DIMM slots depends on the guest's address bits, which are part of its ``-cpu`` argument. So a
guest that keeps this argument also keeps its slots.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import accumulate

from kvorum.core.guest_errors import GuestConfigError
from kvorum.guests.model.processor import DEFAULT_ADDRESS_BITS
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.hardware import NumaNode
from kvorum.guests.vm.machine.cpu import address_bits

STATIC_MIB = 1024
_FIRST_MIB, _DIMMS_PER_SIZE, _SIZE_COUNT = 512, 32, 5
SLOTS = _DIMMS_PER_SIZE * _SIZE_COUNT
"""The number of DIMM slots of a guest with 40 or more address bits."""
_DIMM_MIB = tuple(_FIRST_MIB << (number // _DIMMS_PER_SIZE) for number in range(SLOTS))
_MAX_MIB = STATIC_MIB + sum(_DIMM_MIB)
_AREA_START_MIB, _ALIGNMENT_MIB, _PCI_WINDOW_MIB = 4096, 1024, 32768


@dataclass(frozen=True, slots=True)
class Dimm:
    """One DIMM."""

    number: int
    mib: int

    @property
    def name(self) -> str:
        """The DIMM's device id, such as ``dimm0``. Its memory back end has an id like ``mem-dimm0``."""
        return f"dimm{self.number}"


def dimms(config: VmConfig) -> tuple[Dimm, ...]:
    """Returns the DIMMs of a guest; none without ``hotplug: memory``.

    DIMMs come in a fixed sequence of sizes. Raises ``GuestConfigError`` if that sequence can't give the guest
    exactly its configured memory.
    """
    if "memory" not in config.hotplug:
        return ()
    modules: list[Dimm] = []
    remaining_mib = max(0, config.memory_mib - STATIC_MIB)
    while remaining_mib > 0 and len(modules) < SLOTS:
        modules.append(Dimm(len(modules), _DIMM_MIB[len(modules)]))
        remaining_mib -= modules[-1].mib
    if remaining_mib:
        nearest_mib = config.memory_mib - remaining_mib if remaining_mib < 0 else _MAX_MIB
        raise GuestConfigError(
            f"VM {config.vmid}: memory: {config.memory_mib} MiB is not possible with memory hotplug, "
            f"which adds modules of at least {_FIRST_MIB} MiB to {STATIC_MIB} MiB; set {nearest_mib} MiB"
        )
    return tuple(modules)


def slots(cpu: str) -> int:
    """Returns the number of DIMM slots that fit into the address space of the ``-cpu`` argument ``cpu``.

    QEMU's area for DIMMs begins at 4 GiB, and has 1 GiB more for each slot, for alignment. The window for
    64-bit PCI devices lies above. QEMU gives it 32 GiB, and OVMF an eighth of the address space.
    """
    space_mib = (1 << (address_bits(cpu) or DEFAULT_ADDRESS_BITS)) >> 20
    area_mib = space_mib - _AREA_START_MIB - max(_PCI_WINDOW_MIB, space_mib // 8)
    return sum(end <= area_mib for end in accumulate(mib + _ALIGNMENT_MIB for mib in _DIMM_MIB))


def check_slots(config: VmConfig, cpu: str) -> None:
    """Raise ``GuestConfigError`` if the guest's DIMMs don't fit with the ``-cpu`` argument ``cpu``."""
    count = slots(cpu)
    if "memory" in config.hotplug and max(len(dimms(config)), 1) > count:
        remedy = "set less memory, or remove" if count else "remove"
        raise GuestConfigError(
            f"VM {config.vmid}: memory: with memory hotplug, a CPU with {address_bits(cpu)} address bits has "
            f"room for {STATIC_MIB + sum(_DIMM_MIB[:count])} MiB at most; {remedy} 'memory' from 'hotplug'"
        )


def memory(config: VmConfig, cpu: str, *, shared: bool = False) -> list[str]:
    """Returns the arguments for the memory's size, the NUMA nodes and the DIMMs.

    ``cpu`` is the guest's ``-cpu`` argument. ``shared`` lets other processes map the base memory.
    """
    check_slots(config, cpu)
    modules, count = dimms(config), slots(cpu)
    base = config.memory_mib - sum(dimm.mib for dimm in modules)
    max_mib = STATIC_MIB + sum(_DIMM_MIB[:count])
    pluggable = f",slots={count},maxmem={max_mib}M" if "memory" in config.hotplug else ""
    arguments = ["-m", f"size={base}M{pluggable}"]
    nodes, backend = _nodes(config, base), "memory-backend-memfd,share=on" if shared else "memory-backend-ram"
    for key, node in nodes.items():
        arguments += ["-object", _backend(backend, f"ram-{key}", node), "-numa", _numa(key, node)]
    if shared and not nodes:
        arguments += ["-object", f"{backend},id=ram,size={base}M", "-machine", "memory-backend=ram"]
    for dimm in modules:
        arguments += ["-object", f"memory-backend-ram,id=mem-{dimm.name},size={dimm.mib}M"]
        arguments += ["-device", f"pc-dimm,id={dimm.name},memdev=mem-{dimm.name},node=0"]
    return arguments


def _nodes(config: VmConfig, base_mib: int) -> Mapping[str, NumaNode]:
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


def _backend(type: str, name: str, node: NumaNode) -> str:
    text = f"{type},id={name},size={node.memory_mib}M"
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
