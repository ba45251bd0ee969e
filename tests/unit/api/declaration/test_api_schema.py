"""Tests the check with which other tests compare requests and answers with openapi.json."""

from __future__ import annotations

import pytest
from api_schema import answer_faults, request_faults, template_of

GRANT = {"path": "/", "type": "user", "ugid": "max@pve", "roleid": "NoAccess", "propagate": 1}


def test_a_path_finds_its_method() -> None:
    content = "/nodes/{node}/storage/{storage}/content/{volume}"
    assert template_of("DELETE", "/nodes/n1/storage/local/content/local:iso/a.iso") == content
    assert template_of("GET", "/cluster/config/nodes") == "/cluster/config/nodes"
    assert template_of("PUT", "/version") is None


@pytest.mark.parametrize("change", [{"propagate": True}, {"ugid": None}, {"roleid": 5}, {"colour": "red"}])
def test_an_answer_with_a_wrong_or_undeclared_field_is_a_fault(change: dict[str, object]) -> None:
    assert answer_faults("GET", "/access/acl", {"data": [GRANT]}) == []
    assert next(iter(change)) in answer_faults("GET", "/access/acl", {"data": [GRANT | change]})[0]


def test_a_refusal_has_a_schema_of_its_own() -> None:
    assert answer_faults("GET", "/access/acl", {"data": None, "message": "no"}, 403) == []
    assert answer_faults("GET", "/access/acl", {"data": None}, 403)
    assert answer_faults("GET", "/nothing", {"data": None})


def test_a_request_needs_known_and_valid_parameters() -> None:
    path = "/nodes/n1/qemu/100/migrate"
    assert request_faults("POST", path, [("target", "n2"), ("online", "1"), ("bwlimit", "5")]) == []
    faults = request_faults("POST", path, [("online", "perhaps"), ("colour", "red")])
    assert [fault.partition(": ")[2] for fault in faults] == [
        "'perhaps' is not a valid value of 'online'",
        "'colour' is not a parameter",
        "'target' is missing",
    ]
