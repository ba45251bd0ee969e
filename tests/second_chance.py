"""Decides which failed tests run once more. A test that then passes is reported as unstable.

Only lab and page tests are repeated, because they may fail on a busy machine. Nothing is repeated if a unit
test or a simulation has failed. Nothing is repeated after many failures either, because they probably have a
common cause.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

MAX_FAILURES = 5
"""The most failures that are still repeated. Failures with the same message in one file count as one."""
REPEATED = ("tests/lab/", "tests/ui/")
"""The folders whose tests may run once more."""
TESTS_FAILED = 1
"""The status with which pytest ends when all tests ran and some failed."""
_CAUSE_CHARACTERS = 400


@dataclass(frozen=True)
class Run:
    """One run of pytest and the files it leaves in ``folder``."""

    folder: Path
    name: str

    @property
    def result(self) -> Path:
        """The counts and failures, as JUnit XML."""
        return self.folder / f"{self.name}.xml"

    @property
    def _failed(self) -> Path:
        """Pytest's own list of the tests that failed."""
        return self.folder / f"{self.name}-cache" / "v" / "cache" / "lastfailed"

    @property
    def options(self) -> list[str]:
        """The options that make pytest write these files."""
        return [f"--junitxml={self.result}", "-o", f"cache_dir={self.folder / f'{self.name}-cache'}"]

    def clear(self) -> None:
        """Remove what an earlier run left."""
        self.result.unlink(missing_ok=True)
        self._failed.unlink(missing_ok=True)

    def failed(self) -> list[str]:
        """Returns the pytest node ids of the failed tests."""
        try:
            return list(json.loads(self._failed.read_text()))
        except (OSError, ValueError):
            return []

    def cause(self, test: str) -> str:
        """Returns the message of a test's first failure as one line."""
        base, bracket, parameters = test.partition("[")
        path, *classes, name = base.split("::")
        module = ".".join([path.removesuffix(".py").replace("/", "."), *classes])
        try:
            cases = list(ElementTree.parse(self.result).iter("testcase"))
        except (OSError, ElementTree.ParseError):
            return ""
        for case in cases:
            if (case.get("classname"), case.get("name")) == (module, name + bracket + parameters):
                for failure in (*case.iter("failure"), *case.iter("error")):
                    return " ".join(failure.get("message", "").split())[:_CAUSE_CHARACTERS]
        return ""


def tests_to_repeat(lanes: Sequence[Run], statuses: Sequence[int]) -> list[str]:
    """Returns the failed tests to run again.

    The list is empty if the run must fail anyway, for example because a unit test has failed.
    """
    if any(status not in (0, TESTS_FAILED) for status in statuses):
        return []
    failed = [test for lane in lanes for test in lane.failed()]
    for lane, status in zip(lanes, statuses, strict=True):
        if status and not lane.failed():  # the lane failed outside any test
            return []
    if not all(test.startswith(REPEATED) and "::" in test for test in failed):
        return []
    causes = {(test.partition("::")[0], _cause(lanes, test)) for test in failed}
    return failed if len(causes) <= MAX_FAILURES else []


def _cause(lanes: Sequence[Run], test: str) -> str:
    return next((message for lane in lanes if (message := lane.cause(test))), "no message")


def report(lanes: Sequence[Run], unstable: Sequence[str]) -> str:
    """Formats the list of unstable tests, each with the cause of its first failure."""
    lines = ["", f"--- unstable: {len(unstable)} failed first and passed alone. Mend them next:"]
    for test in unstable:
        lines.append(f"UNSTABLE {test} - {_cause(lanes, test)}")
    return "\n".join(lines)
