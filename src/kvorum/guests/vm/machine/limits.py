"""Explains QEMU's errors that come from limits of the node's processor or kernel. Does no I/O."""

from __future__ import annotations

import re

from kvorum.guests.model.processor import Processor
from kvorum.guests.model.vm_config import VmConfig, cpu_models
from kvorum.guests.vm.machine.cpu import best_level

_MISSING_FEATURE = re.compile(r"host doesn't support requested feature: \S*?(?:E[A-D]X|\))\.(\S+) \[bit")
_UNKNOWN_CPU = re.compile(
    r"unable to find CPU model '([^']+)'|Property '[^']+-x86_64-cpu\.([^']+)' not found"
)
_VHOST_SLOTS = re.compile(r"vhost backend.*memory slots")


def missing_features(config: VmConfig, output: str, processor: Processor, *, booting: bool) -> str:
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


def unknown_cpu(config: VmConfig, output: str) -> str:
    """Returns an error message if QEMU's output says that it knows no such CPU model or flag, or else ""."""
    match = _UNKNOWN_CPU.search(output)
    if match is None or re.search(r"(^|\s)--?cpu\s", config.text("args")):
        return ""
    what = f"CPU model '{match[1]}'" if match[1] else f"CPU flag '{match[2]}'"
    if config.cpu.type.startswith(cpu_models.PREFIX):
        place = f"the setting 'cpu', or the entry for {config.cpu.type} in /etc/pve/{cpu_models.FILE}"
    else:
        place = f"it with 'qm set {config.vmid} --cpu TYPE'"
    return f"QEMU has no {what}; change {place} ('qemu-system-x86_64 -cpu help' lists what QEMU has)"


def with_vhost_hint(message: str) -> str:
    """Returns QEMU's error message, with the remedy if a virtio network card limits the number of DIMMs."""
    if not _VHOST_SLOTS.search(message):
        return message
    return (
        f"{message}; the VM has more memory modules than the kernel's limit vhost.max_mem_regions allows "
        "with a virtio network card; /usr/lib/modprobe.d/kvorum-vhost.conf raises the limit when the node "
        "reboots"
    )
