"""Tests that every parameter of the API has a description."""

from __future__ import annotations

from generators.declarations import all_methods
from generators.openapi import document


def test_every_parameter_of_every_method_has_a_description() -> None:
    """This includes the methods that only nodes call, which the OpenAPI document leaves out."""
    missing = [
        f"{method.verb} {method.path}: {name}"
        for method in all_methods()
        for name, schema in method.parameters.model_json_schema().get("properties", {}).items()
        if not any(part.get("description") for part in (schema, *schema.get("anyOf", ())))
    ]
    assert missing == [], "give these parameters a Field(description=...), and run 'make generate'"


def test_every_parameter_in_a_url_has_a_description_in_the_openapi_document() -> None:
    """This includes the directories, which have no declared method."""
    missing = [
        f"{verb} {path}: {parameter['name']}"
        for path, operations in document(all_methods(), "1")["paths"].items()
        for verb, operation in operations.items()
        for parameter in operation["parameters"]
        if not parameter.get("description")
    ]
    assert missing == []
