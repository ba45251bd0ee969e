"""Gives the VMs of tests and benchmarks the disks that most users have: with an iothread, and with trims."""

from __future__ import annotations

import re
from collections.abc import Mapping

from kvorum.guests.vm.machine.commandline import NodeFacts

CONTROLLER = "virtio-scsi-single"
DISK_OPTIONS = "discard=on,iothread=1"


def disk_options(facts: NodeFacts) -> str:
    """Debian 12's QEMU, which no node has, gets no iothread. It crashes when it exports such a disk."""
    return DISK_OPTIONS if int(facts.version.partition(".")[0]) >= 9 else "discard=on"


def typical(settings: Mapping[str, object], options: str = DISK_OPTIONS) -> dict[str, object]:
    """Returns a VM's settings with the typical controller and options, unless they name their own."""
    result = {"scsihw": CONTROLLER, **settings}
    buses = "virtio|scsi" if result["scsihw"] == CONTROLLER else "virtio"
    for key, value in settings.items():
        if re.fullmatch(rf"({buses})\d+", key) and not re.search("cdrom|cloudinit", disk := str(value)):
            missing = [each for each in options.split(",") if f",{each.split('=')[0]}=" not in disk]
            result[key] = ",".join([disk, *missing])
    return result
