"""Runs the tests for ``make test`` in four parallel pytest processes, called lanes.

This saves time, because most tests wait for nodes and need little CPU. The lanes are:

- tests that need no nodes (unit, sim, and the page on a test server);
- tests of a cluster in one process (``tests/unit/together``);
- tests that share one lab of three nodes;
- tests with their own lab, a Corosync ring, or guests without a node.

A marker from tests/conftest.py splits ``tests/lab`` between the last two lanes, so no test is left out.

The first lane's report is shown live. The report of a later lane is shown once all lanes before it have
ended. Until then, you can read it in build/LANE.log. Failed lab and page tests run once more at the end,
alone and on a fresh lab (``second_chance.py``). The report ends with the failed tests of all lanes, and a
summary in pytest's format. Each run leaves the duration of every test in a new file in build/durations.

The exit status is 0 only if all lanes passed, or if every failure was a lab or page test that passed the
second time. SIGTERM is forwarded to the lanes, which take their labs down before they exit.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from types import FrameType
from typing import IO
from xml.etree import ElementTree

import second_chance

NODES = "tests/lab"
"""The folder of the tests that need nodes."""
UNIT = "tests/unit"
TOGETHER = "tests/unit/together"
LANES = ("no-nodes", "together", "shared-lab", "own-labs")


def main(folders: Sequence[str], build: Path) -> int:
    """Runs the tests below ``folders`` and returns the exit status. Writes the reports to ``build``."""
    started = time.monotonic()
    running: list[subprocess.Popen[bytes]] = []
    terminated = False

    def terminate(number: int, frame: FrameType | None) -> None:
        nonlocal terminated
        terminated = True
        for lane in running:
            lane.send_signal(signal.SIGTERM)

    signal.signal(signal.SIGTERM, terminate)
    signal.signal(signal.SIGINT, lambda number, frame: None)  # a terminal sends it to the lanes too
    build.mkdir(exist_ok=True)
    runs = [second_chance.Run(build, name) for name in LANES if _selection(name, folders)]
    rerun = second_chance.Run(build, "again")
    for run in (*runs, rerun):
        run.clear()
    statuses: list[int] = []
    with ExitStack() as files:
        reports = [None, *(files.enter_context((build / f"{run.name}.log").open("w+b")) for run in runs[1:])]
        for run, report in zip(runs, reports, strict=True):
            running.append(_start([*run.options, *_selection(run.name, folders)], report))
            if terminated:  # the signal arrived while this lane was starting
                terminate(signal.SIGTERM, None)
        for run, lane, report in zip(runs, running, reports, strict=True):
            if report:
                print(f"\n--- lane {run.name}:\n", flush=True)
            statuses.append(_show(report, lane) if report else lane.wait())
    _keep_durations(runs, build / "durations")
    failed = [] if terminated else second_chance.tests_to_repeat(runs, statuses)
    if failed:
        print(f"\n--- {len(failed)} failed; once more, alone:\n", flush=True)
        process = _start([*rerun.options, *failed], None)
        running.append(process)
        if process.wait() == 0 and _counts(rerun.result)["passed"] == len(failed):
            print(second_chance.report(runs, failed), flush=True)
        else:
            failed = []
    took_s = time.monotonic() - started
    endings = ", ".join(f"{run.name} with {status}" for run, status in zip(runs, statuses, strict=True))
    if not failed:  # the lanes' reports are long, and a reader may have only the end
        for run in runs:
            for test in run.failed():
                print(f"FAILED {test} - {run.cause(test)}", flush=True)
    print(f"--- the lanes ended: {endings}; together:", flush=True)
    print(_summary([_counts(run.result) for run in runs], took_s, len(failed)), flush=True)
    return 0 if failed else next((status for status in statuses if status), 0)


def _selection(lane: str, folders: Sequence[str]) -> list[str]:
    """Returns the pytest arguments that select a lane's tests in ``folders``, or an empty list."""
    if lane == "no-nodes":
        others = [folder for folder in folders if folder != NODES]
        return [f"--ignore={TOGETHER}", *others] if others else []
    if lane == "together":
        return [TOGETHER] if UNIT in folders else []
    marker = "shared_lab" if lane == "shared-lab" else "not shared_lab"
    return [f"-m={marker}", NODES] if NODES in folders else []


def _keep_durations(runs: Sequence[second_chance.Run], folder: Path) -> None:
    """Writes a table of all tests with their seconds, slowest first, to a new file in ``folder``."""
    rows = []
    for run in runs:
        with suppress(OSError, ElementTree.ParseError):  # the lane did not finish
            for case in ElementTree.parse(run.result).iter("testcase"):
                rows.append((float(case.get("time", "0")), run.name, case.get("classname"), case.get("name")))
    lines = ["\t".join(map(str, row)) + "\n" for row in sorted(rows, reverse=True)]
    folder.mkdir(exist_ok=True)
    (folder / time.strftime("%Y-%m-%dT%H%M%SZ.tsv", time.gmtime())).write_text("".join(lines))


def _counts(result: Path) -> Counter[str]:
    """Counts a lane's tests by outcome. The result is empty if the lane did not finish."""
    try:
        suites = list(ElementTree.parse(result).iter("testsuite"))
    except (OSError, ElementTree.ParseError):
        return Counter()
    attributes = {"failed": "failures", "error": "errors", "skipped": "skipped", "tests": "tests"}
    counts = Counter(
        {outcome: sum(int(s.get(name, "0")) for s in suites) for outcome, name in attributes.items()}
    )
    counts["passed"] = counts["tests"] - counts["failed"] - counts["error"] - counts["skipped"]
    return counts


def _summary(lanes: Sequence[Counter[str]], took_s: float, unstable: int) -> str:
    """Returns the total counts of all lanes, formatted like pytest's last line.

    ``unstable`` is the number of tests that failed first and passed the second time.
    """
    counts = sum(lanes, Counter())
    if unstable:
        counts.update(passed=counts["failed"] + counts["error"], rerun=unstable)
        del counts["failed"], counts["error"]
    kinds = ("failed", "passed", "skipped", "error", "rerun")
    parts = [f"{counts[kind]} {kind}" for kind in kinds if counts[kind]]
    parts += ["a lane did not come to its end"] if not all(lanes) else []
    minutes, seconds = divmod(int(took_s), 60)
    clock = f"{minutes // 60}:{minutes % 60:02}:{seconds:02}"
    return f" {', '.join(parts) or 'no tests ran'} in {took_s:.2f}s ({clock}) ".center(80, "=")


def _start(arguments: Sequence[str], report: IO[bytes] | None) -> subprocess.Popen[bytes]:
    """Start pytest with bytecode caching enabled, because the tests start Python hundreds of times."""
    pytest = str(Path(sys.executable).with_name("pytest"))
    argv = [pytest, "--durations=40", "--durations-min=8", *arguments]
    stderr = subprocess.STDOUT if report else None
    env = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    return subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=report, stderr=stderr, env=env)


def _show(report: IO[bytes], lane: subprocess.Popen[bytes]) -> int:
    """Prints a lane's report until the lane ends, and returns its exit status."""
    offset = 0
    while True:
        status = lane.poll()
        if chunk := os.pread(report.fileno(), 1 << 20, offset):
            offset += len(chunk)
            sys.stdout.buffer.write(chunk)
            sys.stdout.buffer.flush()
        elif status is not None:
            return status
        else:
            time.sleep(0.2)  # poll: there is no event for a growing file


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:], Path(__file__).parents[1] / "build"))
