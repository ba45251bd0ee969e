"""Asks a QEMU without a guest what it supports."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from kvorum.core import programs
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
    command = [binary, "-machine", machine, "-nodefaults", "-no-user-config", "-display", "none", "-S"]
    try:
        done = await programs.run([*command, "-qmp", "stdio"], _DEADLINE_S, script.encode())
    except TimeoutError:
        raise StartFailed(f"'{binary}' did not answer within {_DEADLINE_S:g} s") from None
    except OSError as error:
        raise StartFailed(f"'{binary}' can't be run: {error.strerror}; install qemu-system-x86") from error
    version, results = "", {}
    for message in map(json.loads, done.stdout.splitlines()):
        if "QMP" in message:
            version = "{major}.{minor}.{micro}".format_map(message["QMP"]["version"]["qemu"])
        elif "return" in message:
            results[message["id"]] = message["return"]
    return Answers(version, results, done.errors)
