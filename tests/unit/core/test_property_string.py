"""Tests parsing and rendering property strings."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.core.plain_text import stripped
from kvorum.core.property_string import boolean, parse, render

keys = st.text("abcdefgh-_0123", min_size=1, max_size=8)
characters = st.characters(exclude_characters=",=", exclude_categories=("Cs",))
values = st.text(characters, max_size=12).map(stripped).filter(bool)


@given(st.dictionaries(keys, values, min_size=1))
def test_what_is_rendered_parses_back(properties: dict[str, str]) -> None:
    assert parse(render(properties)) == properties


def test_the_default_key_comes_first_without_its_name() -> None:
    properties = parse("local:100/a.qcow2,size=4G", "file")
    assert properties == {"file": "local:100/a.qcow2", "size": "4G"}
    assert render({"size": "4G", "file": "local:100/a.qcow2"}, "file") == "local:100/a.qcow2,size=4G"


@pytest.mark.parametrize("text", ["a", "a=1,a=2", "=x"])
def test_malformed_parts_are_named(text: str) -> None:
    with pytest.raises(ValueError):
        parse(text)


@pytest.mark.parametrize(
    "text",
    [
        "a=1,,b=2",
        "a=1,b=2,",
        ",a=1,b=2",
        "a=1,c=,b=2",
        "a=1, b=2",
        "a =1\t,\xa0b= 2\ufeff",
        "a=1,b=2\u200b, ,",
    ],
)
def test_empty_parts_and_invisible_characters_mean_nothing(text: str) -> None:
    assert parse(text) == {"a": "1", "b": "2"}


@pytest.mark.parametrize("text", ["1", "on", "YES", "true"])
def test_true_has_four_spellings(text: str) -> None:
    assert boolean(text) is True


@pytest.mark.parametrize("text", ["0", "off", "No", "false"])
def test_false_has_four_spellings(text: str) -> None:
    assert boolean(text) is False


def test_other_values_are_not_booleans() -> None:
    with pytest.raises(ValueError, match="'2' is neither true nor false"):
        boolean("2")
