"""Tests the published form of a node's problems."""

from __future__ import annotations

import random
import zlib
from typing import Any

import msgspec
import pytest

from kvorum.core.problems import Object, Problem, Severity
from kvorum.monitoring.problems import report
from kvorum.store.api import VALUE_BYTES


def of_guest(vmid: int, severity: Severity = Severity.WARNING, message: str = "It fails.") -> Problem:
    return Problem("some-fault", severity, Object.guest(vmid), message, "Mend it.", {"vmid": vmid})


def test_problems_survive_publishing_and_come_in_the_order_of_urgency() -> None:
    node = Problem(
        "no-bridge", Severity.WARNING, Object.node("n1"), "No bridge.", "Add one.", {"card": "eth0"}
    )
    ordered = (of_guest(5000, Severity.ERROR), node, of_guest(999), of_guest(1000))
    assert report.decode("n1", report.encode("n1", [*reversed(ordered), node])) == ordered


@pytest.mark.parametrize("message_bytes", [10, 400])
def test_thousands_of_problems_fit_and_the_least_urgent_are_counted(message_bytes: int) -> None:
    noise = random.Random(1)
    problems = [of_guest(vmid, message=noise.randbytes(message_bytes).hex()) for vmid in range(100, 2100)]
    data = report.encode("n1", [*problems, of_guest(9999, Severity.ERROR)])
    *kept, last = report.decode("n1", data) or ()
    assert len(data) <= VALUE_BYTES and len(kept) <= report.MAX_PROBLEMS
    assert kept[0] == of_guest(9999, Severity.ERROR)
    assert (last.code, last.values["count"]) == ("report-too-long", 2001 - len(kept))


def test_odd_texts_and_values_are_published_as_one_readable_line() -> None:
    values: dict[str, Any] = {"seconds": 1.5, "on": True, "huge": 2**70}
    odd = Problem("odd", Severity.NOTICE, Object.cluster(), "caf\udce9\nnext", "x" * 5000, values)
    (problem,) = report.decode("n1", report.encode("n1", [odd])) or ()
    assert (problem.message, len(problem.remedy)) == ("café next", report.MAX_TEXT)
    assert problem.values == {"seconds": "1.5", "on": 1, "huge": str(2**70)}


def test_an_entry_of_a_newer_version_is_shown_as_a_warning_about_its_node() -> None:
    entry = {"code": "new", "severity": "fatal", "type": "pool", "id": "p", "message": "m", "remedy": "r"}
    data = zlib.compress(
        msgspec.msgpack.encode({"problems": [entry | {"values": {}, "since": 1}], "more": 1})
    )
    assert report.decode("n2", data) == (Problem("new", Severity.WARNING, Object.node("n2"), "m", "r"),)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"junk",
        zlib.compress(b"\x90"),
        zlib.compress(bytes(8 << 20)),
        report.encode("n1", [of_guest(100)])[:40],
    ],
    ids=["empty", "junk", "other-type", "huge", "cut"],
)
def test_a_damaged_report_is_not_taken_for_an_empty_one(data: bytes) -> None:
    assert report.decode("n1", data) is None


@pytest.mark.parametrize(("code", "remedy"), [("No Bridge", "Add one."), ("no-bridge", "")])
def test_a_problem_needs_a_plain_code_and_a_remedy(code: str, remedy: str) -> None:
    with pytest.raises(ValueError, match=code):
        Problem(code, Severity.ERROR, Object.cluster(), "No bridge.", remedy)
