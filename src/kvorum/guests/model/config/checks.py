"""Finds the errors in a guest's hand-edited configuration. Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator

from kvorum.core import comments
from kvorum.core.entry_checks import Known, Named, missing
from kvorum.core.sections import Problem
from kvorum.guests.model.config.model import GuestConfig


def problems(format: type[GuestConfig], text: str, known: Known) -> Iterator[Problem]:
    """Yields the faults of the current and the pending settings, and the volumes on unknown storages."""
    config = format.parse(0, text)
    for fault in config.faults:
        yield Problem(int(fault.location.rpartition(" ")[2]), _without_secret(fault.cause))
    settings = config.document.settings()
    for key, disk in config.disks.items():
        if disk.volume is not None:
            yield from missing(settings[key].line, key, Named.STORAGE, [disk.volume.storage], known)
    if script := config.settings.get("hookscript"):
        storage = script.partition(":")[0]
        yield from missing(settings["hookscript"].line, "hookscript", Named.STORAGE, [storage], known)
    for key, setting in settings.items():
        if cause := comments.doubt(key, setting.value):
            yield Problem(setting.line, cause)


def _without_secret(cause: str) -> str:
    """Leaves out the rest of a quoted line that may hold the password for cloud-init."""
    return re.sub(r"(?i)^'((?>ci\w*pas\w*)).*' is not a setting", r"'\1' is not a setting", cause)
