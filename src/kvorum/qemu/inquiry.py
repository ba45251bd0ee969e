"""Asks a QEMU without a guest what it supports."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from kvorum.core.guest_errors import StartFailed

_DEADLINE_S = 20.0


@dataclass(frozen=True, slots=True)
class Answers:
    """What QEMU has answered."""

    version: str
    """QEMU's version, such as ``10.0.2``; empty if QEMU did not start."""
    results: Mapping[str, Any]
    """The result of each command that succeeded."""
    errors: str
    """QEMU's standard error."""


async def ask(binary: str, commands: Mapping[str, Mapping[str, object]], machine: str = "none") -> Answers:
    """Start QEMU, and run QMP commands over its standard input and output.

    ``commands`` maps each command to its arguments. Raises ``StartFailed`` if QEMU can't be run or hangs.
    """
    script = "".join(
        json.dumps({"execute": name, "id": name, "arguments": arguments}) + "\n"
        for name, arguments in {"qmp_capabilities": {}, **commands, "quit": {}}.items()
    )
    try:
        process = await asyncio.create_subprocess_exec(
            *(binary, "-machine", machine, "-nodefaults", "-no-user-config", "-display", "none", "-S"),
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
    version, results = "", {}
    for message in map(json.loads, output.splitlines()):
        if "QMP" in message:
            version = "{major}.{minor}.{micro}".format_map(message["QMP"]["version"]["qemu"])
        elif "return" in message:
            results[message["id"]] = message["return"]
    return Answers(version, results, errors.decode(errors="replace").strip())
