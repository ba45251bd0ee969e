"""Decides which backups to keep, by rules such as ``keep-last=3,keep-daily=7``. Does no I/O.

``keep-last=3`` keeps the three newest backups of each guest. ``keep-daily=7`` keeps the newest backup of each
day, for the last seven days that have a backup. The rules for hours, weeks, months and years work the same
way.

The rules apply in the order of ``RULES``, and each rule skips the periods that earlier rules have covered.
For example, if ``keep-last`` has kept a backup from today, ``keep-daily=7`` keeps backups from seven earlier
days.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Callable, Mapping, Sequence

from kvorum.core import property_string

_PERIODS: Mapping[str, Callable[[datetime.datetime], tuple[int, ...]]] = {
    "keep-hourly": lambda at: (at.year, at.month, at.day, at.hour),
    "keep-daily": lambda at: (at.year, at.month, at.day),
    "keep-weekly": lambda at: tuple(at.isocalendar()[:2]),
    "keep-monthly": lambda at: (at.year, at.month),
    "keep-yearly": lambda at: (at.year,),
}
RULES = ("keep-all", "keep-last", *_PERIODS)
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


def indexes_to_keep(times: Sequence[datetime.datetime], rules: Mapping[str, int]) -> set[int]:
    """Returns the indexes of the backups to keep. ``times`` has the backups' times, newest first."""
    counts = {name: count for name, count in rules.items() if name != "keep-all" and count}
    if not counts:
        return set(range(len(times)))
    keep_indexes = set(range(min(counts.get("keep-last", 0), len(times))))
    for name, period in _PERIODS.items():
        covered = {period(times[index]) for index in keep_indexes}
        remaining = counts.get(name, 0)
        for index, backup_time in enumerate(times):
            if remaining == 0:
                break
            if index not in keep_indexes and period(backup_time) not in covered:
                covered.add(period(backup_time))
                keep_indexes.add(index)
                remaining -= 1
    return keep_indexes


def parse_backup_name(volid: str) -> tuple[str, int, datetime.datetime] | None:
    """Returns the guest type, guest id and time from a backup's name; ``None`` for a non-standard name."""
    name = volid.partition(":")[2]
    try:
        if match := _NAME.fullmatch(name):
            at = datetime.datetime.strptime(match["at"], "%Y_%m_%d-%H_%M_%S")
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
