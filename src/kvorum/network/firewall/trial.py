"""Describes a change on trial, which is undone unless somebody confirms it in time. No I/O."""

from __future__ import annotations

import difflib
import itertools
import re
from collections.abc import Mapping

import msgspec

from kvorum.core import lenient, plain_text
from kvorum.store import File

FILE = "firewall/trial.json"
TRIAL_S = 60.0
"""How long a change waits for its confirmation, in seconds."""
_LARGE_BYTES = 1 << 18
_ADDRESS = re.compile(r"[\s!]*[0-9a-fA-F]+[.:]")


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

    def shortened(self) -> Texts:
        """Returns the change without the untouched addresses of a large file, so that it fits the store.

        ``undone`` takes those lines for later changes, which stay.
        """
        if len(self.before) + len(self.after) < _LARGE_BYTES:
            return self
        before, after = (_lines(plain_text.decode(data)) for data in (self.before, self.after))
        untouched = {line for line in before if _ADDRESS.match(line)}.intersection(after)
        pairs = (pair for lines in (before, after) for pair in itertools.pairwise(lines))
        untouched -= {line for pair in pairs if not untouched.issuperset(pair) for line in pair}
        texts = ("".join(f"{line}\n" for line in each if line not in untouched) for each in (before, after))
        short = Texts(*map(plain_text.encode, texts))
        is_enough = (
            short.after != self.after and _lines(plain_text.decode(short.undone(self.after))) == before
        )
        return short if is_enough else self


def _lines(text: str) -> list[str]:
    text = plain_text.with_newlines(plain_text.split_bom(text)[1])
    return [line.rstrip("\r\n") for line in plain_text.lines(text)]


def _diff(a: list[str], b: list[str]) -> difflib.SequenceMatcher[str]:
    known = set(a)  # the matcher makes a list for each different line of ``b``
    return difflib.SequenceMatcher(None, a, [line if line in known else "\n" for line in b])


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
        before = files[path].undone(texts.before) if path in files else texts.before
        files[path] = Texts(before, texts.after).shortened()
    return Trial(user, now, now + TRIAL_S, files)


def left_s(pending: Trial, now: float) -> float:
    """Returns the seconds until a change is undone. A clock that was set back does not prolong the trial."""
    left = pending.until - now
    return max(left, 0.0) if left < 2 * TRIAL_S else 0.0
