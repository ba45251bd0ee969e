"""Runs the programs that touch a container's file system. They hang while its storage does."""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
from collections.abc import Collection

from kvorum.core.error_codes import ErrorCode
from kvorum.core.guest_errors import GuestError

_TAIL_BYTES = 1 << 16
_PACKAGES = {"mount": "mount", "umount": "mount", "fstrim": "util-linux", "sync": "coreutils"}


class Failed(GuestError):
    """A program has failed. The message has the last lines of its output."""

    output = ""


async def run(*command: str, ok: Collection[int] = (0,)) -> str:
    """Run a program, and return the end of its output. A cancellation kills it. Raises ``GuestError``."""
    try:
        process = await asyncio.create_subprocess_exec(
            *command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            env={**os.environ, "LC_ALL": "C"}, cwd="/",
        )  # fmt: skip
    except FileNotFoundError:
        raise not_installed(command[0], _PACKAGES.get(command[0], "e2fsprogs")) from None
    assert process.stdout is not None
    output = b""
    try:
        while data := await process.stdout.read(_TAIL_BYTES):
            output = (output + data)[-_TAIL_BYTES:]
        status = await process.wait()
    except BaseException:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        raise
    text = output.decode(errors="replace").strip()
    if status not in ok:
        last = " / ".join(line.strip() for line in text.splitlines()[-4:] if line.strip())
        failure = Failed(last or f"{command[0]} ended with status {status}")
        failure.output = text
        raise failure
    return text


def not_installed(program: str, package: str) -> GuestError:
    """Returns the error for a missing program."""
    error = GuestError(f"the program '{program}' is not installed; run 'apt install {package}' on this node")
    return error.because(ErrorCode.PACKAGE_MISSING, package=package)
