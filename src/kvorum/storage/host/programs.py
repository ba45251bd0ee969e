"""Runs programs that may hang if a file server does not answer, and kills them at their deadline."""

from __future__ import annotations

import contextlib
import os
import selectors
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence

from kvorum.core.error_codes import ErrorCode
from kvorum.core.limited import Allowance, TooLarge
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
MAX_OUTPUT_BYTES = 64 << 20
_CHUNK_BYTES = 4096
"""A pipe that is ready takes this much without blocking."""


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
    deadline, or after ``MAX_OUTPUT_BYTES``, the program and its children are killed. Raises
    ``ProgramMissing``, ``ProgramFailed`` and ``ProgramTimedOut``.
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
    output, errors, allowance = bytearray(), bytearray(), Allowance.of(deadline_s, MAX_OUTPUT_BYTES)
    with process:
        try:
            _communicate(process, stdin.encode("utf-8", "replace"), output, errors, allowance)
            process.wait(allowance.rest_s)
        except TooLarge:
            failure = ProgramFailed(f"'{command[0]}' has written more than {MAX_OUTPUT_BYTES >> 20} MiB")
            failure.errors = str(failure)
            raise failure from None
        except (TimeoutError, subprocess.TimeoutExpired):
            timeout_error = ProgramTimedOut(f"'{command[0]}' did not end within {deadline_s:g} s")
            timeout_error.errors = errors.decode(errors="replace")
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


def _communicate(
    process: subprocess.Popen[bytes], stdin: bytes, output: bytearray, errors: bytearray, allowance: Allowance
) -> None:
    """Send ``stdin``, and add to ``output`` and ``errors`` until the program has closed both."""
    assert process.stdin is not None and process.stdout is not None and process.stderr is not None
    rest = memoryview(stdin)
    with selectors.PollSelector() as selector:
        selector.register(process.stdin, selectors.EVENT_WRITE)
        selector.register(process.stdout, selectors.EVENT_READ, output)
        selector.register(process.stderr, selectors.EVENT_READ, errors)
        while selector.get_map():
            for key, _ in selector.select(allowance.seconds_left()):
                if key.data is None:
                    try:
                        rest = rest[os.write(key.fd, rest[:_CHUNK_BYTES]) :]
                    except BrokenPipeError:
                        rest = rest[:0]
                    if not rest:
                        selector.unregister(process.stdin)
                        process.stdin.close()
                elif chunk := os.read(key.fd, 1 << 16):
                    allowance.use(len(chunk))
                    key.data.extend(chunk)
                else:
                    selector.unregister(key.fileobj)
