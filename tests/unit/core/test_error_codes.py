"""Tests that the source code sends each code of an error with exactly its declared values."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

import kvorum
from kvorum.core.error_codes import ErrorCode, read_cause
from kvorum.core.errors import AuthenticationError, KvorumError, NoQuorum, ParameterError, PermissionDenied


def uses() -> Iterator[tuple[str, ErrorCode, set[str | None]]]:
    """Yields each place that names a code, the code, and the names of the values that the place passes."""
    for path in Path(kvorum.__file__).parent.rglob("*.py"):
        if "ErrorCode." not in (source := path.read_text()):
            continue
        nodes, passed = list(ast.walk(ast.parse(source))), {}
        for call in nodes:
            match call:
                case ast.Call(ast.Attribute(_, "because"), [code]) | ast.Call(ast.Attribute(code, "cause")):
                    passed[code] = {word.arg for word in call.keywords}
        for node in nodes:
            if isinstance(node, ast.Attribute) and getattr(node.value, "id", "") == "ErrorCode":
                yield f"{path.name}:{node.lineno}", ErrorCode[node.attr], passed.get(node, set())


def test_every_code_is_used_and_always_with_its_declared_values() -> None:
    found = list(uses())
    assert [place for place, code, names in found if names != set(code.value_names)] == []
    assert {code for _, code, _ in found} == set(ErrorCode)


@pytest.mark.parametrize(
    ("error", "code", "values"),
    [
        (NoQuorum("no quorum"), "no-quorum", {}),
        (AuthenticationError("authentication failure"), "login-failed", {}),
        (KvorumError("qemu-img: No space left on device"), "no-space", {}),
        (
            PermissionDenied("Permission check failed (/vms/100, VM.Backup|VM.Audit): 'scsi0'"),
            "privilege-missing",
            {"path": "/vms/100", "privileges": "VM.Backup|VM.Audit"},
        ),
    ],
)
def test_some_errors_have_a_code_wherever_they_are_raised(
    error: KvorumError, code: str, values: dict[str, str]
) -> None:
    assert error.cause == {"code": code, "values": values}


def test_an_error_with_more_to_say_than_a_code_has_none() -> None:
    assert PermissionDenied("Permission check failed (/vms: your permissions do not propagate)").cause is None
    assert ParameterError({}, "the body is not UTF-8 text").cause is None


@pytest.mark.parametrize("data", [None, "x", [], {"code": 1, "values": {}}, {"code": "x", "values": []}])
def test_anything_but_a_cause_is_read_as_none(data: object) -> None:
    assert read_cause(data) is None


def test_a_cause_of_a_later_version_keeps_what_this_version_knows() -> None:
    later = {"code": "new", "values": {"vmid": 1, "list": [1]}, "more": 1}
    assert read_cause(later) == {"code": "new", "values": {"vmid": 1}}
