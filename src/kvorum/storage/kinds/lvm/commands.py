"""Runs LVM's commands. All functions block."""

from __future__ import annotations

import os
import subprocess
import threading
from collections.abc import Sequence

from kvorum.core.error_codes import ErrorCode
from kvorum.storage.errors import NoSpace, StorageError
from kvorum.storage.host.programs import ProgramMissing

_SETTINGS = 'report/time_format="%s" log/report_command_log=0'
REPORT = ("--reportformat", "json", "--units", "b", "--nosuffix", "--config", _SETTINGS)
"""The options for a JSON report. Without the second setting, LVM would put its errors into the report."""
_POLL_S = 0.5
_LOST = "this node has lost the cluster's lock of the volume group; try again with quorum"


class LvmError(StorageError):
    """A command failed. The message is LVM's reason."""


class Killed(StorageError):
    """A command was aborted while it ran. It may have left devices suspended."""


def run(arguments: Sequence[str], abort: threading.Event | None = None) -> str:
    """Run ``lvm`` and return its output. Raises ``StorageError``.

    There is no deadline, because a command that is killed can leave a guest's disk suspended. Callers stop
    waiting instead. Only ``abort`` kills the command.
    """
    if abort is not None and abort.is_set():
        raise StorageError(_LOST)
    status, output, errors = execute(arguments, abort)
    if status == 0:
        return output
    if abort is not None and abort.is_set():
        raise Killed(_LOST)
    lines = [line.strip().rstrip(".") for line in errors.splitlines() if line.strip()]
    reasons = [line for line in lines if not line.startswith(("WARNING", "Run `", "Cannot process"))] or lines
    reason = "; ".join(reasons[-2:]) or f"'{arguments[0]}' ended with {status}"
    raise NoSpace(reason) if "insufficient free" in reason.lower() else LvmError(reason)


def execute(arguments: Sequence[str], abort: threading.Event | None) -> tuple[int, str, str]:
    """Returns the exit status, the output and the error output of ``lvm``."""
    try:
        process = subprocess.Popen(
            ["lvm", *arguments],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
            text=True,
            errors="replace",
            env={**os.environ, "LC_ALL": "C", "LVM_SUPPRESS_FD_WARNINGS": "1"},
        )
    except FileNotFoundError:
        raise ProgramMissing(
            "the program 'lvm' is not installed; run 'apt install lvm2' on this node"
        ).because(ErrorCode.PACKAGE_MISSING, package="lvm2") from None
    with process:
        while True:
            try:
                output, errors = process.communicate(timeout=_POLL_S)
            except subprocess.TimeoutExpired:
                if abort is not None and abort.is_set():
                    process.kill()
            else:
                return process.returncode, output, errors
