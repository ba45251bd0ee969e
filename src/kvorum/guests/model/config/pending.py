"""Handles pending changes, which wait for the guest's next start.

A change is pending if a running guest can't apply it. Pending changes are stored in the ``[PENDING]``
section of the configuration. Each new value has a line ``key: value``. All settings that are to be deleted
are listed in one line, such as ``delete: net1,!scsi2``. A ``!`` before a drive means that its volume is
destroyed too.

All functions in this module are pure.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Literal, NotRequired, TypedDict

from kvorum.guests.model.config.document import Document
from kvorum.guests.model.config.reading import read
from kvorum.guests.model.config.schema import Schema

SECTION = "PENDING"


class Row(TypedDict):
    """A setting with its value in effect, and its value after the next start."""

    key: str
    value: NotRequired[str | float]
    pending: NotRequired[str | float]
    delete: NotRequired[Literal[1, 2]]


@dataclass(frozen=True, slots=True)
class Pending:
    """The pending changes of one guest."""

    changes: Mapping[str, str] = field(default_factory=dict)
    delete: Mapping[str, bool] = field(default_factory=dict)
    """The settings to delete, by key. The value ``True`` means that the setting's volume is destroyed too."""
    ignored: Mapping[str, str] = field(default_factory=dict)
    """Pending changes that are invalid. They have no effect, and stay until they are replaced or reverted."""

    def __bool__(self) -> bool:
        return bool(self.changes or self.delete)

    @property
    def forced(self) -> frozenset[str]:
        """The settings that are to be deleted together with their volumes."""
        return frozenset(key for key, force in self.delete.items() if force)

    @classmethod
    def of(cls, schema: Schema, document: Document) -> Pending:
        """Returns the pending changes in a configuration."""
        reading = read(schema, document, SECTION)
        ignored = dict(reading.ignored)
        words = re.split(r"[\s,;]+", ignored.pop("delete", ""))
        delete = {word.lstrip("!"): word.startswith("!") for word in words if word.lstrip("!")}
        return cls(reading.settings, delete, ignored)

    def put(self, document: Document) -> Document:
        """Returns ``document`` with these changes as the content of its ``[PENDING]`` section."""
        settings = dict(sorted({**self.ignored, **self.changes}.items()))
        if self.delete:
            words = [f"!{key}" if force else key for key, force in sorted(self.delete.items())]
            settings = {"delete": ",".join(words), **settings}
        return document.with_section(SECTION, settings)

    def stage(self, changes: Mapping[str, str], delete: Iterable[str], *, force: bool = False) -> Pending:
        """Returns a copy with more pending changes. They replace earlier changes of the same settings.

        ``delete`` lists the settings to delete. With ``force``, their volumes are to be destroyed too.
        """
        deletions = dict.fromkeys(delete, force)
        touched = changes.keys() | deletions.keys()
        return Pending(
            {**self._without(touched).changes, **changes},
            {**self._without(touched).delete, **deletions},
            self._without(touched).ignored,
        )

    def only_invalid(self) -> Pending:
        """Returns only the invalid changes, which stay pending after the valid ones have been applied."""
        return Pending(ignored=self.ignored)

    def revert(self, keys: Iterable[str]) -> Pending:
        """Drop the changes of these settings."""
        return self._without(frozenset(keys))

    def _without(self, keys: frozenset[str] | set[str]) -> Pending:
        return Pending(
            {key: value for key, value in self.changes.items() if key not in keys},
            {key: force for key, force in self.delete.items() if key not in keys},
            {key: value for key, value in self.ignored.items() if key not in keys},
        )


def rows(schema: Schema, settings: Mapping[str, str], pending: Pending) -> list[Row]:
    """Returns a row for each setting: its value, its pending value, and whether it will be deleted.

    A row's ``delete`` is 1 for a pending deletion, and 2 if the drive's volume will be destroyed too.
    """
    result: list[Row] = []
    for key in sorted(settings.keys() | pending.changes.keys()):
        row: Row = {"key": key}
        if key in settings:
            row["value"] = schema.shown(key, settings[key])
        if key in pending.changes:
            row["pending"] = schema.shown(key, pending.changes[key])
        if key in pending.delete:
            row["delete"] = 2 if pending.delete[key] else 1
        result.append(row)
    return result
