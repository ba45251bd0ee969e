"""Tests the checker for the store's history after a random sequence of faults (a fault walk).

The checker must find each violated guarantee, and accept correct histories.
"""

from __future__ import annotations

import json

import pytest
from store_judge import Contents, Operation, disagreements, judge, operations


def own_write(outcome: str = "done", version: int = 0, path: str = "chaos/own/a") -> Operation:
    return Operation("a", "own", path, "sha", 1.0, end=2.0, outcome=outcome, version=version)


def renamed(outcome: str) -> Operation:
    return Operation("r", "rename", "chaos/own/a", "sha", 3.0, source="chaos/own/a.tmp", outcome=outcome)


def holding(*paths: str, sha: str = "sha", version: int = 7, **texts: str) -> Contents:
    return Contents(
        {}, dict.fromkeys(paths, (sha, version)), {f"chaos/{k}": text for k, text in texts.items()}
    )


HERE = holding("chaos/own/a")


@pytest.mark.parametrize(
    ("operations", "held", "expected"),
    [
        ([own_write()], HERE, None),
        ([own_write("unknown")], HERE, None),
        ([own_write("unknown")], holding(), None),
        ([own_write("refused")], holding(), None),
        ([own_write(version=7)], HERE, None),
        ([own_write()], holding(), "is lost"),
        ([own_write("refused")], HERE, "and is there"),
        ([own_write("conflict")], HERE, "and is there"),
        ([own_write("unknown")], holding("chaos/own/a", sha="torn"), "is not what a wrote"),
        ([own_write(version=9)], HERE, None),
        ([own_write(version=5)], HERE, "acknowledged at version 5 and written again at 7"),
        ([], HERE, "nobody wrote it"),
    ],
)  # fmt: skip
def test_a_private_file_matches_the_answer_to_its_writer(operations, held, expected) -> None:
    assert_found(judge(operations, held).findings, expected)


@pytest.mark.parametrize(
    ("outcome", "paths", "expected"),
    [
        ("done", ("chaos/own/a",), None),
        ("refused", ("chaos/own/a.tmp",), None),
        ("unknown", ("chaos/own/a",), None),
        ("unknown", ("chaos/own/a.tmp",), None),
        ("unknown", (), "is lost"),
        ("done", ("chaos/own/a.tmp",), "was answered 'done'"),
        ("refused", ("chaos/own/a",), "was answered 'refused'"),
        ("done", ("chaos/own/a", "chaos/own/a.tmp"), "under both its names"),
    ],
)  # fmt: skip
def test_a_renamed_file_is_at_the_acknowledged_place(outcome, paths, expected) -> None:
    operations = [own_write(path="chaos/own/a.tmp"), renamed(outcome)]
    assert_found(judge(operations, holding(*paths)).findings, expected)


def line(name: str, start: float, end: float | None, outcome: str = "done") -> Operation:
    return Operation(name, "append", "chaos/lines", "", start, value=name, end=end, outcome=outcome)


@pytest.mark.parametrize(
    ("operations", "text", "expected"),
    [
        ([line("a", 1, 2), line("b", 3, 4)], "a\nb\n", None),
        ([line("a", 1, 4), line("b", 2, 3)], "b\na\n", None),
        ([line("a", 1, None, "unknown")], "", None),
        ([line("a", 1, 2, "conflict")], "", None),
        ([line("a", 1, 2)], "", "a 0 times"),
        ([line("a", 1, 2)], "a\na\n", "a 2 times"),
        ([line("a", 1, None, "unknown")], "a\na\n", "a 2 times"),
        ([line("a", 1, 2, "refused")], "a\n", "a 1 times"),
        ([line("a", 1, 2), line("b", 3, 4)], "b\na\n", "a after b"),
        ([line("a", 1, 2)], "a\nz\n", "nobody wrote"),
    ],
)
def test_appended_lines_are_there_once_and_in_their_order(operations, text, expected) -> None:
    assert_found(judge(operations, holding(lines=text)).findings, expected)


def test_a_shared_file_must_be_linearizable() -> None:
    def swap(name: str, start: float, expected: str | None, outcome: str = "done") -> Operation:
        return Operation(
            name, "swap", "chaos/shared", "", start, name, expected, end=start + 1, outcome=outcome
        )

    operations = [swap("a", 1, None), swap("b", 3, "a"), swap("c", 5, "a", "conflict")]
    assert judge(operations, holding(shared="b")).findings == ()
    assert_found(judge(operations, holding(shared="a")).findings, "not linearizable")
    assert_found(judge([*operations, swap("d", 7, "a")], holding(shared="d")).findings, "not linearizable")
    assert_found(judge(operations, holding(shared="c")).findings, "not linearizable")


def test_all_nodes_and_both_interfaces_of_each_must_agree() -> None:
    intact = Contents({"chaos/own/a": "sha"}, {"chaos/own/a": ("sha", 7), "user.cfg": ("x", 1)})
    assert disagreements({"n1": intact, "n2": intact}) == []
    stale = Contents({"chaos/own/a": "old"}, intact.stored)
    assert_found(disagreements({"n1": intact, "n2": stale}), "in its /etc/pve")
    behind = Contents(intact.mounted, {**intact.stored, "user.cfg": ("x", 2)})
    assert_found(disagreements({"n1": intact, "n2": behind}), "'user.cfg' is ('x', 1) on n1, ('x', 2) on n2")


def test_writers_lines_become_operations_and_a_second_answer_is_reported() -> None:
    request_line = json.dumps({"id": "a", "kind": "own", "path": "p", "sha": "s", "start": 1.0})
    answer = json.dumps({"id": "a", "end": 2.0, "outcome": "done", "version": 3, "text": ""})
    assert operations([request_line]) == ([Operation("a", "own", "p", "s", 1.0)], [])
    done = Operation("a", "own", "p", "s", 1.0, end=2.0, outcome="done", version=3)
    assert operations([request_line, answer]) == ([done], [])
    assert_found(operations([request_line, answer, answer])[1], "answered twice")


def assert_found(findings, expected) -> None:
    if expected is None:
        assert not findings
    else:
        [finding] = findings
        assert expected in finding
