"""Builds QEMU's arguments for a guest's network cards. Does no I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from kvorum.guests.model.config import Nic
from kvorum.guests.model.config.devices import NIC_MODELS
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.arguments import Link
from kvorum.guests.vm.machine import layout

_ISA = ((0x300, 9), (0x320, 10), (0x340, 11), (0x360, 3), (0x280, 4), (0x380, 5))
"""The I/O port and the interrupt of each ISA card. QEMU uses the same values by default."""


def arguments(config: VmConfig, links: Mapping[str, Link]) -> list[str]:
    """Returns QEMU's arguments for the network cards and their back ends."""
    line: list[str] = []
    boot = {name: index for index, name in enumerate(config.boot_devices)}
    for key, nic in config.nics.items():
        link = links.get(key, Link())
        if not link.fds:
            line += ["-netdev", f"user,id={key}"]
        else:
            vhost = f",vhost=on,{_descriptors('vhostfd', link.vhost_fds)}" if link.vhost_fds else ""
            line += ["-netdev", f"tap,id={key},{_descriptors('fd', link.fds)}{vhost}"]
        index = f",bootindex={100 + boot[key]}" if key in boot else ""
        line += ["-device", nic_device(config, key, nic, link) + index]
    return line


def nic_device(config: VmConfig, key: str, nic: Nic, link: Link) -> str:
    """Returns the ``-device`` value for a network card. The card and its back end have the id ``key``."""
    address = str(layout.place(config, key))
    if nic.model == "ne2k_isa":
        port, interrupt = _ISA[int(key[3:]) % len(_ISA)]
        address = f"iobase={port:#x},irq={interrupt}"
    options = ""
    if nic.model == "virtio":
        mtu = int(nic.options.get("mtu", link.is_vnet))
        if mtu := link.mtu if mtu == 1 else mtu:
            options += f",host_mtu={mtu}"
        if len(link.fds) > 1:
            # Each queue needs two interrupt vectors. Two more are for configuration changes and for the
            # control queue.
            options += f",mq=on,vectors={2 * len(link.fds) + 2}"
    return f"{NIC_MODELS[nic.model]},mac={nic.mac},netdev={key},{address},id={key}{options}"


def _descriptors(name: str, numbers: Sequence[int]) -> str:
    """Returns an option such as ``fd=3`` for one descriptor, or ``fds=3:4`` for several queues."""
    return f"{name}={numbers[0]}" if len(numbers) == 1 else f"{name}s={':'.join(map(str, numbers))}"
