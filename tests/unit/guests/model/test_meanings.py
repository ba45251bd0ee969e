"""Tests that the help texts and man pages explain each setting of a guest."""

from __future__ import annotations

from kvorum.guests.model.vm_config import options
from kvorum.guests.model.vm_config.meanings import MEANINGS, meaning


def test_exactly_the_existing_settings_have_a_description() -> None:
    names = options.SCHEMA.names()
    assert [name for name in names if not meaning(name)] == []
    assert MEANINGS.keys() <= {*names, *(name.rstrip("0123456789") for name in names)}
