"""Finds out what QEMU supports on this node: its version, machine types, SPICE and KVM."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from pathlib import Path

from kvorum.core.guest_errors import StartFailed
from kvorum.guests.qemu.inquiry import ask
from kvorum.guests.vm.machine.accelerator import KvmTest
from kvorum.guests.vm.machine.commandline import NodeFacts

BINARY = "qemu-system-x86_64"


async def find_facts(kvm_test: KvmTest, binary: str = BINARY) -> NodeFacts:
    """Returns the features of this node's QEMU, and whether KVM works. The daemon calls this when it starts.

    Raises ``StartFailed`` if QEMU is not installed or does not answer.
    """
    accel, features = await asyncio.gather(kvm_test.find(), query_features(binary))
    version, machines, types, has_spice = features
    return NodeFacts(
        binary, version, accel.name, machines, accel.reason, types, has_spice, accel.remedy, accel.processor
    )


def installed_files(binary: str) -> list[tuple[int, int]]:
    """Returns a value that changes whenever QEMU's program or one of its modules is replaced."""
    files = []
    if program := shutil.which(binary):
        for path in (Path(program), Path(program).parent.parent / "lib/x86_64-linux-gnu/qemu"):
            with contextlib.suppress(OSError):
                stat = path.stat()
                files.append((stat.st_ino, stat.st_ctime_ns))
    return files


async def query_features(binary: str) -> tuple[str, dict[str, str], frozenset[str], bool]:
    """Query the features of a QEMU without a guest.

    Returns four values: QEMU's version, the machine types that ``pc`` and ``q35`` stand for, all supported
    machine types, and whether SPICE is available.
    """
    answers = await ask(binary, {"query-machines": {}, "device-list-properties": {"typename": "qxl-vga"}})
    machines = answers.results.get("query-machines", ())
    aliases = {m["alias"]: m["name"] for m in machines if m.get("alias") in ("pc", "q35")}
    if not answers.version or "pc" not in aliases:
        raise StartFailed(f"'{binary}' does not report its capabilities: {answers.errors}")
    has_spice = "device-list-properties" in answers.results  # a separate module, which may not be installed
    return answers.version, aliases, frozenset(m["name"] for m in machines), has_spice
