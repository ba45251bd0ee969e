"""Keeps a guest's virtual CPU the same across a live migration. Does no I/O.

The source sends the guest's ``-cpu`` argument, and what the guest needs of a processor. The target refuses
the guest if its processor offers less, and hides what its processor offers beyond that.
"""

from __future__ import annotations

import msgspec

from kvorum.guests.config import GuestConfig
from kvorum.guests.qemu import cpu
from kvorum.guests.qemu.processor import DEFAULT_ADDRESS_BITS, Processor


class Offer(msgspec.Struct, frozen=True):
    """A node's accelerator and processor."""

    accelerator: str
    reason: str
    """Why KVM does not work."""
    processor: Processor


def needs(config: GuestConfig, argument: str, features: frozenset[str], own: Processor) -> Processor:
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


def obstacles(needed: Processor | None, node: str, offer: Offer) -> list[str]:
    """Returns the reasons why a node can't take over a guest that runs under KVM.

    ``needed`` is ``None`` if the source has an older version, which does not send it.
    """
    if offer.accelerator != "kvm":
        return [f"the VM runs with KVM, which node '{node}' does not support: {offer.reason}"]
    if needed is None:
        return []
    lacks = []
    if missing := needed.features - offer.processor.features:
        lacks.append(f"lacks features that the VM uses ({', '.join(sorted(missing))})")
    if needed.address_bits > offer.processor.address_bits:
        lacks.append(
            f"has {offer.processor.address_bits} address bits, but the VM uses {needed.address_bits}"
        )
    if not lacks:
        return []
    remedy = f"the CPU type {cpu.best_level(offer.processor)}" if missing else "a CPU type"
    if needed.address_bits > offer.processor.address_bits:
        remedy += f" with phys-bits={offer.processor.address_bits}"
    return [
        f"the processor of node '{node}' {' and '.join(lacks)}; shut the VM down before you migrate it, or "
        f"restart it with {remedy}"
    ]


def old_target_obstacle(config: GuestConfig, argument: str, accelerator: str, node: str) -> str:
    """Returns why a node with Kvorum 0.2 or older can't take over a running guest, or "" if it can.

    Such a node builds its own ``-cpu`` argument, and does not compare processors.
    """
    follows_host = accelerator == "kvm" and cpu.follows_host(argument)
    if argument == cpu.old_cpu_argument(config, accelerator) and not follows_host:
        return ""
    return (
        f"node '{node}' has a version of Kvorum before 0.3, which can't give the VM the CPU that it runs "
        "with; upgrade that node, or shut the VM down before you migrate it"
    )


def argument_on_target(
    config: GuestConfig, argument: str, accelerator: str, needed: Processor | None, own: Processor
) -> str:
    """Returns the ``-cpu`` argument that gives an arriving guest the CPU that it has on the source.

    ``argument`` is empty if the source has an older version.
    """
    if not argument:
        return cpu.old_cpu_argument(config, accelerator)
    if needed is None or not cpu.follows_host(argument):
        return argument
    return cpu.without_features(argument, own.features - needed.features)
