"""Runs an administrator's hook script for a guest, as root and with the arguments ``VMID PHASE``.

The phases are ``pre-start``, ``post-start``, ``pre-stop`` and ``post-stop``. If the script fails in
``pre-start``, the guest is not started. ``pre-stop`` is skipped if the guest shuts itself down. The script's
output goes to the callback ``log_line``, which usually writes it to the task's log.
"""

from __future__ import annotations

import itertools
import logging
from enum import Enum

from kvorum.core import scripts
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.running import LogLine
from kvorum.storage import Storages
from kvorum.storage.names import content

log = logging.getLogger(__name__)

DEADLINE_S = 600.0
_MAX_LINES = 1000
_RUNS = itertools.count()
_running: dict[int, int] = {}
"""The guest's id for each script that runs as a child of this process, by the number of the run."""


class Phase(Enum):
    """The phases of a guest's start and stop in which its hook script runs."""

    PRE_START = "pre-start"
    POST_START = "post-start"
    PRE_STOP = "pre-stop"
    POST_STOP = "post-stop"


async def run(storages: Storages, config: GuestConfig, phase: Phase, log_line: LogLine) -> None:
    """Run the guest's hook script, if it has one. Raises ``GuestError`` if the script is missing or fails."""
    if "hookscript" not in config.settings:
        return
    volume = VolumeId.parse(config.settings["hookscript"])
    if content(volume) != "snippets":
        raise GuestError(f"hookscript: '{volume}' is not a snippet; write STORAGE:snippets/NAME")
    kind = storages.of(volume)
    path = kind.file(volume)
    await kind.activate()  # without this, a server that does not answer would block the daemon
    line_count = itertools.count()

    def log_limited(line: str) -> None:
        if next(line_count) < _MAX_LINES:
            log_line(line)

    _running[number := next(_RUNS)] = config.vmid
    try:
        await scripts.run(
            str(path), str(config.vmid), phase.value, on_output=log_limited, deadline_s=DEADLINE_S
        )
    except scripts.ScriptFailed as error:
        raise GuestError(f"hookscript '{volume}', phase {phase.value}: {error}") from error
    finally:
        del _running[number]


def running(vmid: int) -> frozenset[int]:
    """Returns a number for each run of a guest's hook script that has not ended. No number is used twice."""
    return frozenset(number for number, guest in _running.items() if guest == vmid)


async def run_or_warn(storages: Storages, config: GuestConfig, phase: Phase, log_line: LogLine) -> None:
    """Like ``run``, but report a failure as a warning."""
    try:
        await run(storages, config, phase, log_line)
    except KvorumError as error:
        log.warning("%s: %s", config.label, error)
        log_line(f"WARNING: {error}")
