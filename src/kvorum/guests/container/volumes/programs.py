"""Turns the failures of the programs that touch a container's file system into errors of the guest."""

from __future__ import annotations

from collections.abc import Collection

from kvorum.core import programs
from kvorum.core.guest_errors import GuestError
from kvorum.core.programs import STDOUT

_TAIL_BYTES = 1 << 16


class Failed(GuestError):
    """A program has failed. The message has the last lines of its output."""

    output = ""


async def run(*command: str, ok: Collection[int] = (0,)) -> str:
    """Run a program, and return the end of its output. It hangs with its storage. Raises ``GuestError``."""
    try:
        result = await programs.run(
            command, None, tail_bytes=_TAIL_BYTES, stderr=STDOUT, env=programs.in_english(), cwd="/",
            shares_group=True,
        )  # fmt: skip
    except FileNotFoundError:
        raise programs.not_installed(command[0], GuestError) from None
    text = result.output.strip()
    if result.status not in ok:
        last = " / ".join(line.strip() for line in text.splitlines()[-4:] if line.strip())
        failure = Failed(last or f"{command[0]} ended with status {result.status}")
        failure.output = text
        raise failure
    return text
