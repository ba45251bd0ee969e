"""Explains QEMU's errors that come from limits of the node's processor or kernel. Does no I/O."""

from __future__ import annotations

import re

from kvorum.guests.config import GuestConfig
from kvorum.guests.qemu.cpu import best_level
from kvorum.guests.qemu.processor import Processor

_MISSING_FEATURE = re.compile(r"host doesn't support requested feature: \S*?(?:E[A-D]X|\))\.(\S+) \[bit")
_VHOST_SLOTS = re.compile(r"vhost backend.*memory slots")


def missing_features(config: GuestConfig, output: str, processor: Processor, *, booting: bool) -> str:
    """Returns an error message if QEMU's output says that the processor lacks features, or else "".

    ``booting`` is false for a guest that brings its memory along, and so can't change its CPU type.
    """
    names = sorted(set(_MISSING_FEATURE.findall(output)))
    if not names or "Host doesn't support requested features" not in output:
        return ""
    command = f"'qm set {config.vmid} --cpu {best_level(processor)}'"
    remedy = f"run {command}" if booting else f"use another node, or run {command} and boot the VM anew"
    return (
        f"the node's processor lacks these features of the CPU type {config.cpu.type}: {', '.join(names)}; "
        f"{remedy}"
    )


def with_vhost_hint(message: str) -> str:
    """Returns QEMU's error message, with the remedy if a virtio network card limits the number of DIMMs."""
    if not _VHOST_SLOTS.search(message):
        return message
    return (
        f"{message}; the VM has more memory modules than the kernel's limit vhost.max_mem_regions allows "
        "with a virtio network card; /usr/lib/modprobe.d/kvorum-vhost.conf raises the limit when the node "
        "reboots"
    )
