"""Follows the manual's recipe that starts the guests at a second place, from a chosen day."""

import asyncio
import shlex
import time
from pathlib import Path
from typing import Any

import pytest
from manual import ROOT, commands
from restic_repository import PASSWORD, create_repository, needs_restic
from system.together.test_lost_cluster import PATH, Fresh, fresh_after, next_second
from three_nodes import ThreeNodes

from kvorum.cli import arguments
from kvorum.cli.table import Table

pytestmark = [needs_restic, pytest.mark.timeout(900)]
GUESTS = {100: "n1", 101: "n2"}


async def follow(far: Fresh, line: str, values: dict[str, str]) -> Any:
    """Calls the method of a command line. ``values`` replaces its placeholders and its file."""
    program, *words = (values.get(word, word) for word in shlex.split(line))
    entry, rest = Table.load().find(program, words)
    given = arguments.parse(entry, rest, {"node": "n1"}).parameters
    path = entry.method.path.format(**given)
    request = {name: value for name, value in given.items() if f"{{{name}}}" not in entry.method.path}
    request |= {"yes": 1} if "restore" in words else {}
    return await (far.run if entry.method.task else far.call)(entry.method.verb, path, request)


async def test_the_guests_of_both_nodes_start_as_on_the_chosen_day(
    three_nodes: ThreeNodes, tmp_path: Path
) -> None:
    old = three_nodes
    create_repository(folder := tmp_path / "restic")
    storage = {"storage": "offsite", "type": "restic", "repository": folder, "password": PASSWORD}
    await old.call("POST", "/storage", storage | {"shared": 1, "append-only": 1})
    for vmid, node in GUESTS.items():
        await old.create(vmid, node, scsi0="local:0.004", start=1)
    job = {
        "all": 1,
        "settings": 1,
        "storage": "local",
        "offsite-storage": "offsite",
        "prune-backups": "keep-last=1",
    }
    for day in (1, 2, 3):
        began = time.monotonic()
        for vmid, node in GUESTS.items():
            await old.write(vmid, day)
            task = await old.run("POST", f"/nodes/{node}/vzdump", job)
            assert task.status == "OK", task.log
        await next_second(old)
        await asyncio.sleep(time.monotonic() - began)  # the nodes of one run are closer in time than two runs
    values = {"/root/cluster.key": await old.call("POST", f"{PATH}/key")}
    search, *rest = (each.text for each in commands(ROOT / "docs/lost-cluster.md") if each.node == "far")

    async with fresh_after(old, survives=False) as far:
        listed = [row["archive"] for row in await follow(far, search, values)]
        assert len(listed) == 6 and far.store.read("storage.cfg") is None
        values["ARCHIVE"] = [name for name in listed if "-n2-" in name][1]
        before = sorted(folder.glob("snapshots/*"))
        for line in rest:
            await follow(far, line, values)
        assert [far.read(vmid) for vmid in GUESTS] == [2, 2] and far.runs_on(100) == "n1"
        assert sorted(folder.glob("snapshots/*")) == before
