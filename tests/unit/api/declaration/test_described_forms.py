"""Tests that the API accepts the text parameters that its OpenAPI description allows."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

import pytest
from generators.declarations import all_methods
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st

from kvorum.api.declaration.decode import Decoder
from kvorum.core.errors import ParameterError

ASCII = st.characters(min_codepoint=32, max_codepoint=126)
MOST = 0.5
"""The fraction of generated texts that the API may refuse.

Some refusals are unavoidable, because a pattern can't express that a range must end after its start.
"""
WITHOUT_FORM = {
    "body", "header", "match-calendar", "match-field", "match-severity", "next-id", "secret", "since",
    "until", "otel-headers", "otel-resource-attributes", "range", "allow", "kvorum-allow",
}  # fmt: skip
"""The parameters that are not tested.

Some have a format that no short pattern can describe. The others are dates, whose format clients know.
"""
TYPICAL = ("a1", "Some text", "100", "x-y_z.w")
"""The values to try for a text without a described pattern."""


def text_schema(schema: dict[str, Any]) -> dict[str, Any] | None:
    """Returns the schema of a text parameter, or of the texts in a list parameter."""
    for part in schema.get("anyOf", [schema]):
        item_schema = part.get("items", part)
        if item_schema.get("type") == "string" and "enum" not in item_schema and "const" not in item_schema:
            return dict(item_schema)
    return None


def texts() -> Iterator[Any]:
    """Yields each kind of text once, with a method that uses it. Guest settings have their own tests."""
    seen = set()
    for method in all_methods():
        if "/qemu" in method.path:
            continue
        described = method.parameters.model_json_schema(by_alias=True)["properties"]
        for name, field in method.parameters.model_fields.items():
            parameter = field.alias or name
            schema = text_schema(described[parameter])
            key = json.dumps([schema, str(field.annotation), str(field.metadata)], default=str)
            if schema is not None and key not in seen and parameter not in WITHOUT_FORM:
                seen.add(key)
                yield pytest.param(method.parameters, parameter, schema, id=f"{method.path}:{parameter}")


def generated(schema: dict[str, Any]) -> list[str]:
    """Returns some texts that the schema allows."""
    shortest, longest = schema.get("minLength", 1), schema.get("maxLength", 4096)
    if "pattern" not in schema:
        return [text for text in TYPICAL if shortest <= len(text) <= longest]
    samples = set()

    @seed(1)
    @settings(
        max_examples=5, database=None, deadline=None, phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )  # fmt: skip
    @given(st.from_regex(re.compile(schema["pattern"]), fullmatch=True, alphabet=ASCII))
    def collect(text: str) -> None:
        if shortest <= len(text) <= longest:
            samples.add(text)

    collect()
    return sorted(samples)


@pytest.mark.parametrize(("model", "parameter", "schema"), tuple(texts()))
def test_a_text_of_the_described_form_is_accepted(model: Any, parameter: str, schema: dict[str, Any]) -> None:
    decoder, refused, tried = Decoder(model), dict[str, str](), generated(schema)
    for text in tried:
        try:
            decoder.decode({}, [(parameter, text)])
        except ParameterError as error:
            if "is set twice" not in error.errors.get(parameter, "is set twice"):
                refused[text] = error.errors[parameter]
    assert len(refused) <= len(tried) * MOST, refused
