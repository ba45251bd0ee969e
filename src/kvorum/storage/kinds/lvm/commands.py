"""Runs LVM's commands. All functions block."""

from __future__ import annotations

import re
import threading
from collections.abc import Sequence

from kvorum.core import programs
from kvorum.storage.errors import NoSpace, StorageError
from kvorum.storage.host import guest_devices
from kvorum.storage.host.programs import ProgramMissing

SIGNATURE = "log/report_command_log=0"
"""A setting of each command, which shows in LVM's archive. Without it, LVM would put errors into reports."""
_READING = 'report/time_format="%s" backup/backup=0 backup/archive=0'
REPORT = ("--reportformat", "json", "--units", "b", "--nosuffix", "--config", _READING)
"""The options for a JSON report. It must not replace a group's backup with a guest's group of that name."""
METADATA_AREA = 16 << 20
"""The bytes for a new group's metadata. LVM fills half of them, which is what it can read by default."""
NEW_GROUP = ("vgcreate", "--metadatasize", f"{METADATA_AREA}b")
_FILTER = "devices/global_filter"
_LOST = "this node has lost the cluster's lock of the volume group; try again with quorum"


class LvmError(StorageError):
    """A command failed. The message is LVM's reason."""


class NameTaken(LvmError):
    """A command did nothing, because several groups have the name."""


class NameUnknown(LvmError):
    """A command did nothing, because it saw no group of the name."""


class Killed(StorageError):
    """A command was aborted while it ran. It may have left devices suspended."""


def completed(arguments: Sequence[str], *, archive: bool = False) -> list[str]:
    """Returns a command with the options that each of Kvorum's commands needs.

    LVM's hints would hide a group that another node has made. With ``archive``, LVM keeps a copy of the
    group's former metadata, which ``vgcfgrestore`` can bring back.
    """
    words, settings, rest = (
        list[str](),
        [SIGNATURE, *([] if archive else ["backup/archive=0"])],
        iter(arguments),
    )
    for word in rest:
        if word == "--config":  # LVM takes this option only once
            settings += next(rest).split()
        else:
            words.append(word)
    return [*words, "--nohints", "--config", " ".join(dict.fromkeys(settings))]


def run(arguments: Sequence[str], abort: threading.Event | None = None, *, archive: bool = False) -> str:
    """Run ``lvm`` and return its output. Raises ``StorageError``.

    There is no deadline, because a command that is killed can leave a guest's disk suspended. Callers stop
    waiting instead. Only ``abort`` kills the command.
    """
    if abort is not None and abort.is_set():
        raise StorageError(_LOST)
    status, output, errors = execute(completed(arguments, archive=archive), abort)
    if status == 0:
        return output
    if abort is not None and abort.is_set():
        raise Killed(_LOST)
    raise failure(arguments[0], status, errors)


def failure(command: str, status: int, errors: str) -> StorageError:
    """Returns the exception for a command's exit status and error output."""
    lines = [line.strip().rstrip(".") for line in errors.splitlines() if line.strip()]
    reasons = [line for line in lines if not line.startswith(("WARNING", "Run `", "Cannot process"))] or lines
    reason = "; ".join(reasons[-2:]) or f"'{command}' ended with {status}"
    if "Multiple VGs found" in errors:
        return NameTaken(reason)
    if re.search(r'Volume group "[^"]+" not found', errors):
        return NameUnknown(reason)
    if "exceeds maximum metadata size" in errors or "too large for circular buffer" in errors:
        return NoSpace("the volume group's metadata area is full; 'pvenode problems' shows how to get room")
    return NoSpace(reason) if "insufficient free" in reason.lower() else LvmError(reason)


def execute(arguments: Sequence[str], abort: threading.Event | None) -> tuple[int, str, str]:
    """Returns the exit status, the output and the error output of a ``completed`` command.

    LVM reads every block device, and a container's device waits while its QEMU or its storage is away. That
    would stop all groups of the node, so these devices are rejected before the administrator's filter.
    """
    if served := guest_devices.served():
        setting = _lvm(("config", _FILTER), abort)[1].strip()  # prints nothing if it is not set
        own = setting.partition("=")[2].removeprefix("[").removesuffix("]")
        patterns = ",".join(filter(None, (f'"r#^/dev/({"|".join(served)})$#"', own)))
        arguments = (*arguments[:-1], f"{arguments[-1]} {_FILTER}=[{patterns}]")
    return _lvm(arguments, abort)


def _lvm(arguments: Sequence[str], abort: threading.Event | None) -> tuple[int, str, str]:
    env = programs.in_english(LVM_SUPPRESS_FD_WARNINGS="1")
    try:
        done = programs.run_blocking(
            ["lvm", *arguments], None, abort=abort.is_set if abort else None, env=env
        )
    except FileNotFoundError:
        raise programs.not_installed("lvm", ProgramMissing) from None
    return done.status, done.output, done.errors
