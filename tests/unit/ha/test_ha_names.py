"""Tests the names that administrators give to HA's rules, groups and fence devices."""

from __future__ import annotations

import pytest
from pydantic import TypeAdapter, ValidationError

from kvorum.ha.methods.models import ConfigId


@pytest.mark.parametrize("name", ["a", "my bmc", "3bmc", "n3.bmc", "bmc\n", "b\u00fcro"])
def test_a_bad_name_is_refused_with_the_rule_in_words(name: str) -> None:
    with pytest.raises(ValidationError, match="use two or more characters, and start with a letter"):
        TypeAdapter(ConfigId).validate_python(name)


@pytest.mark.parametrize("name", ["ab", "n3-bmc", "Rack_1"])
def test_a_good_name_is_kept(name: str) -> None:
    assert TypeAdapter(ConfigId).validate_python(name) == name
