"""Applies retention rules to the volumes of one place, for tests."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from kvorum.backup.place import Place, copies_of
from kvorum.core.keep.backups import of_command
from kvorum.storage import Volume


def kept(volumes: Iterable[Volume], rules: Mapping[str, int]) -> list[str]:
    """Returns the ids of the volumes that stay, sorted from the last to the first."""
    volumes = list(volumes)
    gone = {each.name for each in of_command(copies_of(Place("local", "n1"), volumes), rules)}
    return sorted({each.volid for each in volumes} - gone, reverse=True)
