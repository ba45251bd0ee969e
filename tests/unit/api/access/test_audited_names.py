"""Tests which parameters of a request reach the audit log."""

import json

import pytest
from access_world import World
from memory_store import MemoryStore

from kvorum.core.errors import ParameterError


@pytest.mark.parametrize("name", ["source", "manifest"])
async def test_a_parameter_is_logged_under_each_of_its_names_and_an_unknown_one_is_not(tmp_path, name):
    world = World(MemoryStore("n1"), tmp_path / "audit.log")
    with pytest.raises(ParameterError):
        await world.call("POST", "/kvorum/nodes/n1/qemu/100/import", **{name: "web.ova", "typo": "hidden"})
    assert list(json.loads((tmp_path / "audit.log").read_text())["parameters"]) == [name]
