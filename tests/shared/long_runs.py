"""Makes texts with long runs, and finds the readers whose time grows faster than such a text.

The steps of a regular expression can't be counted. So a reader's processor time for one long text is compared
with its own time for as many characters in short texts. A linear reader needs the same time for both, and a
quadratic one up to 512 times as long. Noise can only make a reader pass, unless it slows the long text down
a hundredfold and by seconds, three times in a row.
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
SHORT, MEDIUM, LONG = 256, 2048, 128 << 10
FACTOR, SLACK_S = 100, 3.0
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


def _took_s(read: Reader, text: str, enough_s: float = SLACK_S) -> float:
    TextMemo.clear_all()
    began = time.thread_time()
    with contextlib.suppress(Exception, _TimeIsUp):  # other tests judge the refusals
        signal.setitimer(signal.ITIMER_VIRTUAL, 1.2 * enough_s)
        try:
            read(text)
        finally:
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
    return time.thread_time() - began


def _share_of_limit(read: Reader, run: Run) -> float:
    short, count, began = run.text(SHORT), 0, time.thread_time()
    while (spent_s := time.thread_time() - began) < 0.03 or not count:  # several ticks of a coarse clock
        _took_s(read, short)
        count += 1
    limit_s = SLACK_S + FACTOR * spent_s / count * LONG / SHORT
    return _took_s(read, run.text(LONG), limit_s) / limit_s


def is_superlinear(read: Reader, run: Run) -> bool:
    """Returns whether a reader exceeds its limit. A quick look at a medium text lets most readers pass."""
    medium = run.text(MEDIUM)
    for _ in range(3):
        if (took_s := _took_s(read, medium)) < 0.0015:
            return False
        if took_s < SLACK_S and took_s < 2 * MEDIUM / SHORT * _took_s(read, run.text(SHORT)):
            return False
    if all(_took_s(read, medium) > SLACK_S for _ in range(3)):  # exponential, so the short text is no measure
        return True
    return all(_share_of_limit(read, run) > 1 for _ in range(3))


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
