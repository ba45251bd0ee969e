"""Finds out what QEMU supports on this node: its version, machine types, SPICE and KVM."""

from __future__ import annotations

import asyncio
import json

from kvorum.guests.errors import StartFailed
from kvorum.guests.qemu.accelerator import KvmTest
from kvorum.guests.qemu.commandline import NodeFacts

BINARY = "qemu-system-x86_64"
_DEADLINE_S = 20.0


async def find_facts(kvm_test: KvmTest, binary: str = BINARY) -> NodeFacts:
    """Returns the features of this node's QEMU, and whether KVM works. The daemon calls this when it starts.

    Raises ``StartFailed`` if QEMU is not installed or does not answer.
    """
    accel, features = await asyncio.gather(kvm_test.find(), _query_features(binary))
    version, machines, types, has_spice = features
    return NodeFacts(binary, version, accel.name, machines, accel.reason, types, has_spice, accel.remedy)


async def _query_features(binary: str) -> tuple[str, dict[str, str], frozenset[str], bool]:
    """Start a QEMU without a guest, and query its features by QMP over standard input and output.

    Returns four values: QEMU's version, the machine types that ``pc`` and ``q35`` stand for, all supported
    machine types, and whether SPICE is available.
    """
    commands: dict[str, dict[str, str]] = {
        "qmp_capabilities": {},
        "query-machines": {},
        "device-list-properties": {"typename": "qxl-vga"},
        "quit": {},
    }
    script = "".join(
        json.dumps({"execute": name, "id": name, "arguments": arguments}) + "\n"
        for name, arguments in commands.items()
    )
    try:
        process = await asyncio.create_subprocess_exec(
            *(binary, "-machine", "none", "-nodefaults", "-no-user-config", "-display", "none", "-S"),
            *("-qmp", "stdio"),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
    except OSError as error:
        raise StartFailed(f"'{binary}' can't be run: {error.strerror}; install qemu-system-x86") from error
    try:
        async with asyncio.timeout(_DEADLINE_S):
            output, errors = await process.communicate(script.encode())
    except TimeoutError:
        raise StartFailed(f"'{binary}' did not answer within {_DEADLINE_S:g} s") from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    version, machines, has_spice = "", {}, False
    types: frozenset[str] = frozenset()
    for line in output.splitlines():
        message = json.loads(line)
        if "QMP" in message:
            numbers = message["QMP"]["version"]["qemu"]
            version = f"{numbers['major']}.{numbers['minor']}.{numbers['micro']}"
        elif message.get("id") == "query-machines":
            machines = {m["alias"]: m["name"] for m in message["return"] if "alias" in m}
            types = frozenset(m["name"] for m in message["return"])
        elif message.get("id") == "device-list-properties":
            has_spice = "return" in message  # SPICE is a separate module, which may not be installed
    if not version or "pc" not in machines:
        raise StartFailed(
            f"'{binary}' does not report its capabilities: {errors.decode(errors='replace').strip()}"
        )
    aliases = {alias: machines[alias] for alias in ("pc", "q35") if alias in machines}
    return version, aliases, types, has_spice
