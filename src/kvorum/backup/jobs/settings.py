"""Converts the structured settings of a backup job to the types that the API's clients read. Does no I/O."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping

from kvorum.core import ids, property_string
from kvorum.core.sections import Section

_DEFAULT_KEYS = {"fleecing": "enabled", "performance": None, "prune-backups": None}
"""The settings that are property strings, each with the key of a value that is written without a key."""
_FLAGS = frozenset({"enabled", "keep-all"})


def _count(text: str) -> None:
    if not (text.isascii() and text.isdigit() and text.strip("0")):
        raise ValueError(f"'{text}' is not a whole number above 0")


TUNING: Mapping[str, Mapping[str, Callable[[str], object]]] = {
    "fleecing": {"enabled": property_string.boolean, "storage": ids.storage_name},
    "performance": {"max-workers": _count, "pbs-entries-max": _count},
}
"""The settings that only tune a run, with their properties. A job runs even if such a value is invalid."""


def check(name: str, text: str) -> None:
    """Raise ``ValueError`` if the value of a setting in ``TUNING`` is invalid."""
    for key, value in property_string.parse(text, _DEFAULT_KEYS[name]).items():
        if key not in TUNING[name]:
            raise ValueError(f"'{key}' is not one of its properties; known: {', '.join(TUNING[name])}")
        TUNING[name][key](value)


def structured(job: Section) -> dict[str, object]:
    """Returns a job's property strings as objects, and ``exclude-path`` as a list.

    A value that is no valid property string is not included.
    """
    result: dict[str, object] = {}
    for name in _DEFAULT_KEYS.keys() & job.options.keys():
        with contextlib.suppress(ValueError):
            properties = property_string.parse(job.options[name], _DEFAULT_KEYS[name])
            result[name] = {key: _typed(key, text) for key, text in properties.items()}
    if paths := [path for line in job.values("exclude-path") for path in line.split(",") if path]:
        result["exclude-path"] = paths
    return result


def _typed(key: str, text: str) -> bool | int | str:
    if key in _FLAGS:
        return property_string.boolean(text)
    return int(text) if key != "storage" and text.isascii() and text.isdigit() else text
