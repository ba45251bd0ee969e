"""Sorts the messages of GNU tar into harmless ones, warnings and errors. Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field

MAX_SHOWN = 20
_MAX_DEVICES = 10_000
_SUMMARY = (
    "Exiting with failure status",
    "Error is not recoverable",
    "Removing leading",
    "Ignoring unknown ext",
)
_DEVICE = ": Cannot mknod: Operation not permitted"
_HARD_LINK = re.compile(r": Cannot hard link to '(.*)': No such file or directory$")
_ATTRIBUTE = re.compile(
    r"Cannot set '(.{1,255}?)' extended attribute for file '(.*)': Operation not (permitted|supported)$"
)
_FULL = re.compile(r"(?:No space left on device|Disk quota exceeded|Wrote only \d+ of \d+ bytes?)$")


@dataclass(slots=True)
class Messages:
    """What tar has said so far."""

    shown: list[str] = field(default_factory=list)
    """The first messages that matter."""
    count: int = 0
    devices: set[str] = field(default_factory=set)
    """The device nodes that tar had no right to make."""
    is_full: bool = False
    attributes: dict[tuple[str, str], tuple[int, str]] = field(default_factory=dict)
    """The number of files that did not get an attribute, and the first one, by the name and the reason."""

    def add(self, line: str) -> None:
        """Take one line. tar has escaped the line breaks in file names."""
        text = line.strip().removeprefix("/usr/bin/").removeprefix("tar: ")
        if text.endswith(_DEVICE):
            if len(self.devices) < _MAX_DEVICES:
                self.devices.add(text.removesuffix(_DEVICE))
        elif lost := _ATTRIBUTE.search(text[:5000]):
            key = (lost[1], lost[3])
            key = key if key in self.attributes or len(self.attributes) < MAX_SHOWN else ("…", lost[3])
            count, first = self.attributes.get(key, (0, lost[2][:200]))
            self.attributes[key] = (count + 1, first)
        elif text and not text.startswith(_SUMMARY):
            if (link := _HARD_LINK.search(text[:10_000])) and link[1] in self.devices:
                return
            self.is_full = self.is_full or bool(_FULL.search(text[-100:]))
            self.count += 1
            if len(self.shown) < MAX_SHOWN:
                self.shown.append(text if len(text) <= 300 else f"{text[:150]}...{text[-150:]}")

    def lost_attributes(self) -> Iterator[str]:
        """Yields one warning for each extended attribute that tar could not set."""
        for (name, reason), (count, first) in self.attributes.items():
            more = f" and {count - 1} more" if count > 1 else ""
            why = (
                "only a restore as a privileged container sets it"
                if reason == "permitted"
                else "the file system lacks it"
            )
            yield f"The attribute {name!r} of {first!r}{more} is dropped, because {why}."

    def failure(self, status: int) -> str:
        """Returns why tar has failed with an exit status, or nothing if it has only skipped device nodes."""
        if status == 0 or (status == 2 and self.devices and not self.count):
            return ""
        if status < 0:
            return "tar was killed, or has used up its processor time"
        more = f" (and {self.count - 1} more messages)" if self.count > 1 else ""
        return f"{self.shown[0]}{more}" if self.shown else f"tar ended with status {status}"
