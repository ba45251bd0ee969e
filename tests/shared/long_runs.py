"""Makes texts with long runs, and finds the readers whose time grows faster than such a text.

The steps of a regular expression can't be counted. So a reader's processor time for one long text is compared
with its own time for 16 short ones. Both are equal for a linear reader, whatever the machine's speed or load.
"""

from __future__ import annotations

import contextlib
import gc
import random
import re
import signal
import time
from collections.abc import Callable, Iterator
from re import _compiler, _parser
from typing import NamedTuple

from kvorum.core.memo import TextMemo

Reader = Callable[[str], object]
COUNTER = "\uf8ff"
"""In a run's unit, this becomes a number that counts up."""
UNITS = (*' \n0a.,;:=-/#%\\"[{', "a,", "1.", "a\n", f"{COUNTER},", f"a{COUNTER}=1,", f"a{COUNTER}: 1\n")


class Run(NamedTuple):
    before: str
    unit: str
    after: str

    def text(self, size: int) -> str:
        if COUNTER not in self.unit:
            return self.before + self.unit * (size // len(self.unit)) + self.after
        count = size // len(self.unit.replace(COUNTER, "1000"))
        return (
            self.before
            + "".join(self.unit.replace(COUNTER, str(1000 + n)) for n in range(count))
            + self.after
        )


class _TimeIsUp(BaseException):
    pass


def _give_up(*_: object) -> None:
    raise _TimeIsUp


@contextlib.contextmanager
def measuring() -> Iterator[None]:
    """Must be open around ``is_superlinear``."""
    before = signal.signal(signal.SIGVTALRM, _give_up)
    gc.disable()
    try:
        yield
    finally:
        gc.enable()
        signal.signal(signal.SIGVTALRM, before)


def is_superlinear(read: Reader, run: Run) -> bool:
    """Returns true only if the long text takes five times as long as the short ones, three times in a row."""

    def took(size: int, enough_s: float = 1.0) -> float:
        text = run.text(size)
        TextMemo.clear_all()
        began = time.thread_time()
        with contextlib.suppress(Exception, _TimeIsUp):  # other tests judge the refusals
            signal.setitimer(signal.ITIMER_VIRTUAL, 1.2 * enough_s)
            try:
                read(text)
            finally:
                signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        return time.thread_time() - began

    def exceeds(size: int) -> bool:
        limit_s = 0.05 + 5 * sum(took(size // 16) for _ in range(16))
        return took(size, limit_s) > limit_s

    if (first := took(2048)) > 1:  # exponential, unless the reader had to load its code
        return took(2048) > 1 and took(2048) > 1
    if first < 0.0015 or (first := took(2048)) < 16 * took(256):
        return False
    return all(exceeds(8192 if first > 0.01 else 32768) for _ in range(3))


def runs_in(sample: str, chance: random.Random) -> list[Run]:
    """Returns each unit at a place in a valid text, and repetitions of that text's own parts."""
    places = [0, len(sample), *(match.start() for match in re.finditer(r"\b", sample))]
    runs = [Run(sample[: (at := chance.choice(places))], unit, f"!{sample[at:]}") for unit in UNITS]
    for part in re.finditer(r"[^,;=\n]+[,;\n]", sample):
        for unit in dict.fromkeys((part[0], re.sub(r"\d{2,}", COUNTER, part[0]))):
            runs.append(Run(sample[: part.start()], unit, sample[part.start() :]))
    return runs


def runs_for(pattern: re.Pattern[str]) -> list[Run]:
    """Returns texts that lead up to each repetition in an expression, stay in it, and then fail."""
    runs = []

    def examples(items: _parser.SubPattern, before: str) -> Iterator[str]:
        text = ""
        for code, value in items:
            if code.name in ("LITERAL", "NOT_LITERAL", "IN", "ANY"):
                one = _compiler.compile(_parser.SubPattern(items.state, [(code, value)]))
                found = [chr(value)] if code.name == "LITERAL" else [*filter(one.match, "a1 \nA.-/,;\t")]
                yield from found[1:] if len(items) == 1 else ()
                text += "".join(found[:1])
            elif code.name == "BRANCH":
                text += [list(examples(each, before + text))[-1] for each in value[1]].pop()
            elif code.name == "SUBPATTERN":
                text += list(examples(value[-1], before + text))[-1]
            elif code.name.endswith("REPEAT"):
                units = list(examples(value[2], before + text))
                for unit in filter(None, units) if value[1] > 1000 else ():
                    runs.extend((Run(before + text, unit, "!\n\0"), Run("", before + text + unit, "!\n\0")))
                text += units[-1] * value[0]
        yield text

    list(examples(_parser.parse(pattern.pattern, pattern.flags), ""))
    return list(dict.fromkeys(runs))
