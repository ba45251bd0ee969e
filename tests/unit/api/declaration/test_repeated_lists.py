"""Tests the forms in which Ansible and Terraform send lists and deletions, for all methods."""

from __future__ import annotations

from generators.declarations import all_methods
from known_api import known_methods, needs_schema

from kvorum.api.declaration import Parameters, TextList
from kvorum.api.declaration.decode import Decoder
from kvorum.core.errors import ParameterError


class Change(Parameters):
    comment: str | None = None
    cores: int | None = None
    tags: str | None = None
    delete: TextList = ()


@needs_schema
def test_every_list_may_be_repeated() -> None:
    refused = set()
    for method in all_methods():
        for name, facts in known_methods().get((method.verb, method.path), {}).get("parameters", {}).items():
            if str(facts.get("format")).endswith("-list"):
                try:
                    Decoder(method.parameters).decode({}, [(name, "100"), (name, "101")])
                except ParameterError as error:
                    refused |= {name} if "set twice" in error.errors.get(name, "") else set()
    assert not refused, " ".join(sorted(refused))


def test_a_repeated_list_keeps_the_order_of_its_values() -> None:
    assert Decoder(Change).decode({}, [("tags", text) for text in ("b", "", "a", "b")]) == Change(tags="b,a")


def test_only_an_empty_value_agrees_with_its_deletion() -> None:
    deleted = [("delete", "comment,cores"), ("delete", "tags")]
    decoded = Decoder(Change).decode({}, [("comment", ""), ("cores", ""), ("tags", "a"), *deleted])
    assert decoded == Change(tags="a", delete=("comment", "cores", "tags"))
