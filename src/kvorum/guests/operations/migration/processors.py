"""Keeps a guest's virtual CPU the same across a live migration. Does no I/O.

The source sends the guest's ``-cpu`` argument, and what the guest needs of a processor. The target refuses
the guest if its processor offers less (``placement``), and hides what its processor offers beyond that.
"""

from __future__ import annotations

from kvorum.guests.model.processor import DEFAULT_ADDRESS_BITS, Processor
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.machine import cpu


def needs(config: VmConfig, argument: str, features: frozenset[str], own: Processor) -> Processor:
    """Returns what a guest that runs under KVM on the processor ``own`` needs of another processor.

    ``argument`` is the guest's ``-cpu`` argument, and ``features`` are the features that it asks for. Some
    features, such as ``topoext``, are in no processor's list. The target's QEMU checks those.
    """
    bits = cpu.address_bits(argument)
    if bits is None and (cpu.follows_host(argument) or "host-phys-bits=on" in argument):
        bits = own.address_bits
    elif bits is None:
        bits = DEFAULT_ADDRESS_BITS if "memory" in config.hotplug else 0
    return Processor(features & own.features, min(bits, own.address_bits))


def argument_on_target(argument: str, needed: Processor | None, own: Processor) -> str:
    """Returns the ``-cpu`` argument that gives an arriving guest the CPU that it has on the source.

    Raises ``GuestError`` if the source does not know its ``argument``.
    """
    cpu.check_known(argument)
    if needed is None or not cpu.follows_host(argument):
        return argument
    return cpu.without_features(argument, own.features - needed.features)
