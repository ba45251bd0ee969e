"""Reads the descriptions of installation media in Debian's optional package osinfo-db.

The format is that of /usr/share/osinfo/schema/osinfo.rng: one XML file for each release of a system.
"""

from __future__ import annotations

import contextlib
import functools
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

from kvorum.guests.operations.vm.images.iso_header import Header

FOLDER = Path("/usr/share/osinfo/os")
_FIELDS = {
    "volume-id": "label", "system-id": "system", "publisher-id": "publisher", "application-id": "application",
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Medium:
    """An installation medium of one release. Its needs are 0 if they are unknown."""

    short_id: str
    name: str
    family: str
    released: str
    memory_bytes: int
    disk_bytes: int
    patterns: tuple[tuple[str, re.Pattern[str]], ...]
    """A pattern for some of the fields of ``Header``."""
    size_bytes: int

    def matches(self, header: Header) -> bool:
        """Returns whether an image is this medium."""
        return self.size_bytes in (0, header.size_bytes) and all(
            pattern.search(getattr(header, field)) for field, pattern in self.patterns
        )


def media() -> tuple[Medium, ...]:
    """Returns the media for PCs, or none without the package. Blocks."""
    try:
        # dpkg renames each new file into its place, so an upgrade changes the time of these folders.
        return _load(FOLDER, max((each.stat().st_mtime_ns for each in FOLDER.iterdir()), default=0))
    except OSError:
        return ()


@functools.lru_cache(maxsize=1)
def _load(folder: Path, _changed_ns: int) -> tuple[Medium, ...]:
    found: list[Medium] = []
    for path in sorted(folder.glob("*/*.xml")):
        with contextlib.suppress(OSError, ValueError, ElementTree.ParseError, re.error):
            for system in ElementTree.parse(path).iterfind("os"):  # noqa: S314 - only root writes there
                found += _media_of(system)
    return tuple(dict.fromkeys(found))


def _media_of(system: ElementTree.Element) -> Iterator[Medium]:
    def need(resource: str) -> int:
        entries = (each for each in system.iterfind("resources") if each.get("arch") in ("all", "x86_64"))
        paths = (f"minimum/{resource}", f"recommended/{resource}")
        return max((int(each.findtext(path) or 0) for each in entries for path in paths), default=0)

    short_id, family, released = (system.findtext(tag, "") for tag in ("short-id", "family", "release-date"))
    name = next((each.text or "" for each in system.iterfind("name") if not each.attrib), short_id)
    for medium in system.iterfind("media"):
        if medium.get("arch") not in ("all", "x86_64", "i686", "i386") or (iso := medium.find("iso")) is None:
            continue
        texts = ((field, iso.findtext(tag)) for tag, field in _FIELDS.items())
        if patterns := tuple((field, re.compile(text)) for field, text in texts if text):
            size_bytes = int(iso.findtext("volume-size") or 0)
            yield Medium(short_id, name, family, released, need("ram"), need("storage"), patterns, size_bytes)
