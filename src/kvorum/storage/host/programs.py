"""Runs programs that may hang if a file server does not answer, and kills them at their deadline."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence

from kvorum.core.error_codes import ErrorCode
from kvorum.storage.errors import StorageError

PACKAGES: Mapping[str, str] = {
    "lvm": "lvm2",
    "mount.nfs": "nfs-common",
    "showmount": "nfs-common",
    "mount.cifs": "cifs-utils",
    "smbclient": "smbclient",
    "iscsiadm": "open-iscsi",
    "udevadm": "udev",
}
"""Maps each program that may be missing on a node to the Debian package that provides it."""


class ProgramMissing(StorageError):
    """A program is not installed on this node."""


class ProgramFailed(StorageError):
    """A program failed. The message is the last meaningful line of its error output."""

    errors = ""
    """The program's whole error output."""


class ProgramTimedOut(StorageError):
    """A program did not end before its deadline. It was killed."""

    errors = ""
    """The program's error output up to the deadline."""


def require(program: str) -> None:
    """Raise ``ProgramMissing`` unless a program is installed."""
    if shutil.which(program) is None:
        raise _missing(program)


def _missing(program: str) -> ProgramMissing:
    package = PACKAGES.get(program, program)
    return ProgramMissing(
        f"the program '{program}' is not installed; run 'apt install {package}' on this node"
    ).because(ErrorCode.PACKAGE_MISSING, package=package)


def run(
    command: Sequence[str], deadline_s: float, stdin: str = "", environment: Mapping[str, str] | None = None
) -> str:
    """Run a program and return its standard output. This call blocks.

    ``stdin`` is sent to the program's standard input, and ``environment`` is added to its environment. At the
    deadline, the program and its children are killed. Raises ``ProgramMissing``, ``ProgramFailed`` and
    ``ProgramTimedOut``.
    """
    try:
        process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
            env={**os.environ, "LC_ALL": "C", **(environment or {})},
        )
    except FileNotFoundError:
        raise _missing(command[0]) from None
    with process:
        try:
            output, errors = process.communicate(stdin.encode("utf-8", "replace"), deadline_s)
        except subprocess.TimeoutExpired as timeout:
            timeout_error = ProgramTimedOut(f"'{command[0]}' did not end within {deadline_s:g} s")
            timeout_error.errors = (timeout.stderr or b"").decode(errors="replace")
            raise timeout_error from None
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    if process.returncode:
        error_lines = errors.decode(errors="replace").strip().splitlines()
        # mount.cifs ends its output with a pointer to its manual, which says nothing about the error.
        lines = [line for line in error_lines if not line.startswith("Refer to the ")]
        failure = ProgramFailed(lines[-1] if lines else f"'{command[0]}' ended with {process.returncode}")
        failure.errors = "\n".join(error_lines)
        raise failure
    return output.decode(errors="replace")
