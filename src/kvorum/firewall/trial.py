"""Describes a change on trial, which is undone unless somebody confirms it in time. No I/O."""

from __future__ import annotations

import difflib
from collections.abc import Mapping

import msgspec

from kvorum.core import lenient, plain_text
from kvorum.store import File

FILE = "firewall/trial.json"
TRIAL_S = 60.0
"""How long a change waits for its confirmation, in seconds."""


class Texts(msgspec.Struct, frozen=True):
    """A file before and after the change. A missing file is empty."""

    before: bytes
    after: bytes

    def undone(self, now: bytes) -> bytes:
        """Returns the file without the change. Later changes stay, also where they touch the same lines."""
        if now == self.after:
            return self.before
        bom, text = plain_text.split_bom(plain_text.decode(now))
        before, after = (_lines(plain_text.decode(data)) for data in (self.before, self.after))
        current = _lines(text)
        place = {
            a + n: b + n for a, b, size in _diff(after, current).get_matching_blocks() for n in range(size)
        }
        for kind, start, end, old_start, old_end in reversed(_diff(after, before).get_opcodes()):
            if kind == "equal" or not all(n in place for n in range(start, end)):
                continue
            at = next((place[n] + 1 for n in range(end - 1, -1, -1) if n in place), 0)
            current[at:at] = before[old_start:old_end]
            for n in reversed(range(start, end)):
                if kind == "replace" or not after[n].startswith("["):  # later lines may need a new header
                    del current[place[n]]
        ending = plain_text.line_ending(text)
        return plain_text.encode(bom + "".join(line + ending for line in current))


def _lines(text: str) -> list[str]:
    text = plain_text.with_newlines(plain_text.split_bom(text)[1])
    return [line.rstrip("\r\n") for line in plain_text.lines(text)]


def _diff(a: list[str], b: list[str]) -> difflib.SequenceMatcher[str]:
    return difflib.SequenceMatcher(None, a, b)


class Trial(msgspec.Struct, frozen=True):
    """The changes that wait for a confirmation. This is stored, so fields may only be added."""

    user: str
    changed: float
    """When the last change was made, in Unix seconds."""
    until: float
    files: dict[str, Texts]

    def encode(self) -> bytes:
        """Returns the content of ``FILE``."""
        return msgspec.json.encode(self) + b"\n"


def decode(file: File | None) -> Trial | None:
    """Returns the trial in ``FILE``, or ``None`` if the file is missing or damaged."""
    return None if file is None else lenient.from_json(file.data, Trial)


def extended(trial: Trial | None, user: str, now: float, changes: Mapping[str, Texts]) -> Trial:
    """Returns the trial with a further change. All of its changes are confirmed or undone together."""
    files = dict(trial.files if trial else {})
    for path, texts in changes.items():
        files[path] = Texts(files[path].undone(texts.before), texts.after) if path in files else texts
    return Trial(user, now, now + TRIAL_S, files)


def left_s(pending: Trial, now: float) -> float:
    """Returns the seconds until a change is undone. A clock that was set back does not prolong the trial."""
    left = pending.until - now
    return max(left, 0.0) if left < 2 * TRIAL_S else 0.0
