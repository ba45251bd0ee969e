"""Parses rules such as ``keep-last=3,keep-daily=7``, and the names of backups. Does no I/O.

``keep.periods`` applies the rules.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Mapping

from kvorum.core import property_string
from kvorum.core.errors import ParameterError
from kvorum.core.keep.periods import PERIODS

RULES = ("keep-all", "keep-last", *PERIODS)
FORM = rf"keep-all=[01]|(?:{'|'.join(RULES[1:])})=[0-9]{{1,4}}(?:,(?:{'|'.join(RULES[1:])})=[0-9]{{1,4}})*"
"""A regular expression that matches a valid ``prune-backups`` setting."""
_NAME = re.compile(
    r"backup/vzdump-(?P<type>qemu|lxc)-(?P<vmid>\d+)-(?P<at>\d{4}_\d\d_\d\d-\d\d_\d\d_\d\d)\."
    r"(?:(?:vma|tar|tgz)(?:\.(?:gz|lzo|zst|bz2))?|restic(?:-[0-9a-f]{8})?)"
)
_SERVER_NAME = re.compile(r"backup/(?P<type>vm|ct)/(?P<vmid>[0-9]+)/(?P<at>[0-9-]{10}T[0-9:]{8}Z)")
"""Matches the name of a backup on a Proxmox Backup Server. Its time is in UTC."""
_MAX_KEEP = 10_000
YEARS = range(1900, 9000)
"""The years that a backup can have. Near the calendar's ends, times can't be converted."""


def parse(text: str) -> dict[str, int]:
    """Parse a text such as ``keep-last=3,keep-daily=7`` into a mapping from rule to count.

    ``keep-all=1`` can't be combined with other rules. Without rules, all backups are kept. Raises a
    ``ValueError`` that names the invalid part.
    """
    rules: dict[str, int] = {}
    for name, value in property_string.parse(text).items() if text else ():
        if name not in RULES:
            raise ValueError(f"'{name}' is not a rule; known: {', '.join(RULES)}")
        if name == "keep-all":
            rules[name] = int(property_string.boolean(value))
        elif value.isascii() and value.isdigit() and int(value) <= _MAX_KEEP:
            rules[name] = int(value)
        else:
            raise ValueError(f"{name}={value}: write a whole number from 0 to {_MAX_KEEP}")
    if rules.get("keep-all") and len(rules) > 1:
        raise ValueError("keep-all=1 keeps all backups; remove the other rules, or remove keep-all")
    return rules


def parse_limited(text: str, most: int, plural: str) -> dict[str, int]:
    """Like ``parse``, for rules that must keep 1 to ``most`` things, such as "snapshots"."""
    rules = parse(text)
    if rules.pop("keep-all", 0) or not 0 < sum(rules.values()) <= most:
        raise ValueError(
            f"'{text[:80]}' must keep 1 to {most} {plural}; write rules such as keep-last=3,keep-hourly=24"
        )
    return rules


def parse_backup_name(volid: str) -> tuple[str, int, datetime.datetime] | None:
    """Returns the guest type, guest id and time from a backup's name; ``None`` for a non-standard name."""
    name = volid.partition(":")[2]
    try:
        if match := _NAME.fullmatch(name):
            # strptime takes ten times as long, and a listing parses thousands of names.
            year, month, day, hour, minute, second = map(int, match["at"].replace("-", "_").split("_"))
            at = datetime.datetime(year, month, day, hour, minute, second)
            return (match["type"], int(match["vmid"]), at) if at.year in YEARS else None
        if match := _SERVER_NAME.fullmatch(name):
            at = datetime.datetime.fromtimestamp(datetime.datetime.fromisoformat(match["at"]).timestamp())
            return "qemu" if match["type"] == "vm" else "lxc", int(match["vmid"]), at
    except (ValueError, OverflowError):
        return None
    return None


def is_of_container(volid: str) -> bool:
    """Returns whether a backup has the standard name of a container's."""
    parsed = parse_backup_name(volid)
    return parsed is not None and parsed[0] == "lxc"


def without_maxfiles[T](request: Mapping[str, T]) -> dict[str, T | str]:
    """Returns a request's options with ``prune-backups`` for ``maxfiles``. Raises ``ParameterError``."""
    options = dict[str, T | str](request)
    if not (count := str(options.pop("maxfiles", ""))):
        return options
    if options.get("prune-backups"):
        raise ParameterError({"maxfiles": "means 'prune-backups keep-last=N'; give only one of the two"})
    if not re.fullmatch(r"[0-9]{1,9}", count):
        raise ParameterError({"maxfiles": f"'{count[:20]}' is not a number of backups; use 0 to keep all"})
    return options | {"prune-backups": f"keep-last={int(count)}" if int(count) else "keep-all=1"}
