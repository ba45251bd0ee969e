"""Runs a parser on foreign bytes in a child process, under a cap on processor time and memory.

    def test_a_vmx_file_of_the_largest_size_is_read_quickly() -> None:
        check(vmx.parse, stretched(SAMPLE, vmx.MAX_BYTES), refusals=(StorageError,))

The caps are generous: a linear parser stays far below them on a loaded machine, and a quadratic one
exceeds them by orders of magnitude. Waiting for the processor doesn't count.
"""

from __future__ import annotations

import faulthandler
import os
import random
import resource
import signal
import tempfile
import traceback
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import IO

MIB = 1 << 20
SEED = int(os.environ.get("KVORUM_BOUNDED_SEED", "1"))
RUNS = tuple(bytes([byte]) for byte in b" \t\n\r\0\xffa09.,:=-/\\\"'#|%&<>[{(")
"""Characters that parsers give a meaning to."""


def run[Input](
    parse: Callable[[Input], object],
    data: Input,
    *,
    refusals: tuple[type[BaseException], ...] = (),
    seconds: int = 20,
    memory: int = 512 * MIB,
    label: str = "the input",
) -> None:
    """Calls ``parse(data)`` in a forked child. The child may return, or raise one of ``refusals``.

    Fails the test with the child's stack if the child raises anything else, computes for more than
    ``seconds``, or maps more than ``memory`` additional bytes.
    """
    with tempfile.TemporaryFile("w+") as report:
        child = os.fork()
        if child == 0:
            status = 1
            try:
                _cap(seconds, memory, report)
                status = _attempt(parse, data, refusals, report)
            finally:
                os._exit(status)
        try:
            status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        except BaseException:
            os.kill(child, signal.SIGKILL)
            os.waitpid(child, 0)
            raise
        report.seek(0)
        what = f"took over {seconds} s of processor time" if status == -signal.SIGXCPU else "failed"
        assert status == 0, f"The parser {what} on {label} (status {status}):\n{report.read()[-4000:]}"


def check(
    parse: Callable[[bytes], object],
    inputs: Iterable[tuple[str, bytes]],
    *,
    refusals: tuple[type[BaseException], ...] = (),
    seconds: int = 20,
    memory: int = 512 * MIB,
) -> None:
    """Calls ``run`` for each pair of a label and an input."""
    for label, data in inputs:
        run(parse, data, refusals=refusals, seconds=seconds, memory=memory, label=label)


def filled(size: int, unit: bytes, before: bytes = b"", after: bytes = b"") -> bytes:
    """Returns at most ``size`` bytes: ``before``, as many copies of ``unit`` as fit, and ``after``."""
    return before + unit * ((size - len(before) - len(after)) // len(unit)) + after


def stretched(
    sample: bytes, size: int, *, runs: Sequence[bytes] = RUNS, places: int = 3, seed: int = SEED
) -> Iterator[tuple[str, bytes]]:
    """Yields labelled inputs of ``size`` bytes, each with one long run.

    Each of ``runs`` comes alone, and at ``places`` seeded places inside the valid ``sample``.
    Seeded pieces of the sample are repeated in place, too.
    """
    chance = random.Random(seed)
    for unit in runs:
        yield f"only {unit!r}", filled(size, unit)
        for _ in range(places):
            at = chance.randrange(len(sample) + 1)
            yield f"seed {seed}: {unit!r} at {at}", filled(size, unit, sample[:at], sample[at:])
    for _ in range(4 * places):
        at = chance.randrange(len(sample))
        piece = sample[at : at + chance.choice((2, 8, 64))]
        yield f"seed {seed}: {piece!r} at {at}", filled(size, piece, sample[:at], sample[at:])


def _cap(seconds: int, memory: int, report: IO[str]) -> None:
    mapped = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
    resource.setrlimit(resource.RLIMIT_AS, (mapped + memory, mapped + memory))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    resource.setrlimit(resource.RLIMIT_CPU, (seconds, seconds + 5))
    faulthandler.register(signal.SIGXCPU, report, all_threads=False, chain=True)


def _attempt[Input](
    parse: Callable[[Input], object],
    data: Input,
    refusals: tuple[type[BaseException], ...],
    report: IO[str],
) -> int:
    try:
        parse(data)
    except refusals:
        pass
    except BaseException:
        traceback.print_exc(limit=-12, file=report)
        report.flush()
        return 1
    return 0
