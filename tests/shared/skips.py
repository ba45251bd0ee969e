"""Reports skipped tests with one line for each reason. In CI, a skipped test fails.

The exception is a test that needs files from ../shared, which is not part of the repository.
"""

from __future__ import annotations

import os
import shutil
from collections import Counter
from collections.abc import Generator

import pytest
from depth import SOAK

OUTSIDE = "../shared"
NO_QEMU = "QEMU is missing; install it (on Debian: apt install qemu-system-x86 qemu-utils)"
_HAS_QEMU = all(map(shutil.which, ("qemu-system-x86_64", "qemu-img", "qemu-io", "qemu-storage-daemon")))
needs_qemu = pytest.mark.skipif(not _HAS_QEMU, reason=NO_QEMU)
Report = pytest.TestReport | pytest.CollectReport


def require_qemu() -> None:
    """Like ``needs_qemu``, for a fixture."""
    if not _HAS_QEMU:
        pytest.skip(NO_QEMU)


def _reason(report: Report) -> str:
    return report.longrepr[2].removeprefix("Skipped: ")


def _judged(report: Report) -> Report:
    is_skipped = report.skipped and not hasattr(report, "wasxfail")
    if is_skipped and os.environ.get("CI") and not SOAK and OUTSIDE not in _reason(report):
        report.outcome, report.longrepr = "failed", f"CI skips no test: {_reason(report)}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, Report, Report]:
    return _judged((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report() -> Generator[None, Report, Report]:
    return _judged((yield))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for reason, count in Counter(map(_reason, terminalreporter.stats.get("skipped", ()))).items():
        terminalreporter.write_line(f"Skipped {count} test{'s' * (count > 1)}: {reason}.", yellow=True)
