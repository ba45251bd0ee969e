"""Tests that no parameter value causes an internal error: the caller gets a result or an error message.

Each parameter of each guest method gets texts that are hard to parse.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from generators.declarations import all_methods
from guests_world import World
from stand_ins import Everything

from kvorum.api.declaration import Context, Identity, Method
from kvorum.api.declaration.decode import Decoder
from kvorum.core.errors import KvorumError
from kvorum.guests.vm.machine.commandline import NodeFacts

TEXTS = (
    "foo.img", "local:0,import-from=foo.img", "local:", ":x", "a=b", "a=b,a=b", "=", ",", ";", "\0", "\n",
    "ä", "%", "%zz", "-1", "1e999", "9" * 40, "../x", "/", "none", "x" * 5000, "1,2", "local:iso/../x",
    "²",
)  # fmt: skip
FACTS = NodeFacts("qemu", "10.0.2", "tcg", {"pc": "pc-i440fx-10.0"})
CONF = "nodes/n1/qemu-server/100.conf"
PATH = {"node": "n1", "vmid": "100"}
OUTSIDE = (
    "kvorum.guests.operations.methods.host",
    "kvorum.guests.operations.vm.methods.console",
    "kvorum.guests.operations.vm.methods.spice",
    "kvorum.guests.operations.container.methods.templates",
)
METHODS = [
    method
    for method in all_methods()
    if method.handler.__module__.startswith("kvorum.guests.operations")
    and method.handler.__module__ not in OUTSIDE
]


@pytest.fixture
async def ctx(tmp_path: Path) -> AsyncIterator[Context]:
    world = World(tmp_path, FACTS)
    await world.setup()
    await world.shared.write(CONF, "name: web\nmemory: 32\nide2: none,media=cdrom\n")
    node = world.nodes["n1"]
    yield Context(node.store, node.services, Identity("root@pam"), Everything())


def required_values(method: Method) -> dict[str, str]:
    """Returns values for a method's required parameters."""
    fields = {field.alias or name: field for name, field in method.parameters.model_fields.items()}
    needed = {name for name, field in fields.items() if field.is_required()}
    plausible = {
        "newid": "200", "target": "n2", "snapname": "s1", "disk": "scsi0", "size": "1G", "storage": "local",
        "source": "/x", "idlist": "scsi0", "command": "ping", "type": "user", "feature": "copy",
    }  # fmt: skip
    return {name: PATH.get(name) or plausible.get(name, "x") for name in needed}


@pytest.mark.parametrize("method", METHODS, ids=lambda method: f"{method.verb} {method.path}")
async def test_every_wrong_text_gives_an_error_message(method: Method, ctx: Context) -> None:
    decoder = Decoder(method.parameters)
    families = set()
    for name in (field.alias or key for key, field in method.parameters.model_fields.items()):
        family = re.sub(r"\d+$", "", name)
        if name in PATH or family in families:
            continue
        families.add(family)
        for text in TEXTS:
            params = {**required_values(method), name: text}
            try:
                await method.handler(ctx, decoder.decode({}, list(params.items())))
            except KvorumError as error:
                assert str(error), (name, text)
