"""Builds QEMU command lines from guest configurations, with made-up paths and descriptors."""

from __future__ import annotations

from dataclasses import replace

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.arguments import Link
from kvorum.guests.qemu.disks import Drive
from kvorum.guests.vm.machine.commandline import NodeFacts, Wiring, command_line, socket_names

FACTS = NodeFacts("qemu-system-x86_64", "10.0.2", "tcg", {"pc": "pc-i440fx-10.0", "q35": "pc-q35-10.0"})


def build(text: str, **options: object) -> list[str]:
    """Returns the QEMU command line for the configuration ``text``."""
    config = VmConfig.parse(100, text)
    sockets = {name: 10 + index for index, name in enumerate(socket_names(config))}
    drives = {
        key: Drive(f"/vz/{disk.volume.name}", disk.volume.name.rpartition(".")[2])
        for key, disk in config.disks.items()
        if disk.volume
    }
    links = {
        key: Link((30 + i,)) if nic.bridge else Link() for i, (key, nic) in enumerate(config.nics.items())
    }
    facts = replace(FACTS, accelerator="kvm") if config.flag("kvm") else FACTS
    return command_line(config, facts, Wiring(sockets, drives, links, tpm_fd=50), **options)
