"""Tests the order in which the setup's task makes a storage. No program runs, and no disk is opened."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from node_world import context

from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.core.recovery import DaemonLog
from kvorum.node.disks import guard
from kvorum.node.disks.changes import Changes
from kvorum.node.disks.tools import Tools
from kvorum.node.methods import setup
from kvorum.node.setup.facts import Facts, Group
from kvorum.node.setup.packages import Packages
from kvorum.node.setup.proposal import GIB
from kvorum.node.setup.survey import Survey, disks_of
from kvorum.node.updates.service import Updates
from kvorum.storage import Storages


class Server(Tools):
    """A node with an empty disk, a disk with data and a volume group, which records its changes."""

    def __init__(self, folder: Path) -> None:
        self.rows = [
            {"devpath": "/dev/empty", "size": 9 * GIB, "serial": "E"},
            {"devpath": "/dev/full", "size": 9 * GIB, "serial": "F", "used": "ntfs"},
        ]
        self.changes: list[str] = []
        self.fstab = "/dev/system1\n\nproc\n"
        self.ctx = context()
        self.survey = SimpleNamespace(owns_host=True, facts=self.facts)
        self.packages = SimpleNamespace(install=AsyncMock(), load_zfs=AsyncMock())
        add = self.ctx.services.add
        self.storages = add(Storages, Storages(self.ctx.store, Paths.under(folder), []))
        add(Changes, Changes(self, folder / "changes"))
        add(Survey, self.survey)
        add(Packages, self.packages)
        add(Updates, SimpleNamespace(proxy=str))

    async def facts(self) -> Facts:
        return replace(Facts("n1"), disks=disks_of(self.rows), groups=[Group("vg0", 100 * GIB)])

    async def run(self, *command: str, **options: object) -> str:
        if command[0] == "findmnt":
            return self.fstab
        if command[:2] == ("lvm", "vgs"):
            made = (
                [{"vg_name": "local-lvm", "vg_free": str(9 * GIB)}] if "vgcreate" in str(self.changes) else []
            )
            return json.dumps({"report": [{"vg": made}]})
        if {"--all", "vgcreate", "lvcreate", "create"} & set(command):
            self.changes.append(" ".join(command).partition(" --nohints")[0])
        if command == ("wipefs", "--all", "/dev/full"):
            self.rows[1].pop("used", None)
        return ""

    async def make(self, **values: object) -> None:
        work = await setup.make_storage(self.ctx, setup.FirstStorage.model_validate({"node": "n1", **values}))
        await work.run(DaemonLog())


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Server:
    server = Server(tmp_path)
    monkeypatch.setattr(guard, "listing", lambda guests: server.rows)
    monkeypatch.setattr(guard, "_open_exclusively", lambda path: None)
    return server


async def test_an_empty_disk_becomes_a_thin_pool_for_both_types_of_guest(server: Server) -> None:
    await server.make(on="empty", serials="E")
    assert [change.split()[1] for change in server.changes] == ["--all", "vgcreate", "lvcreate"]
    entry = server.storages.config().get("local-lvm")
    assert (entry.type, entry.nodes, set(entry.content)) == ("lvmthin", {"n1"}, {"images", "rootdir"})
    assert entry.new_disk_options == {"discard": "on"}


async def test_a_volume_group_only_gets_a_new_volume_and_keeps_a_tenth(server: Server) -> None:
    await server.make(on="vg0")
    (change,) = server.changes
    words = change.split()
    assert (words[1], words[-1]) == ("lvcreate", "vg0")
    assert 85 * GIB < int(words[words.index("--size") + 1][:-1]) < 90 * GIB
    assert server.storages.config().get("local-lvm").options["vgname"] == "vg0"


async def test_a_zfs_mirror_is_thin_and_may_take_a_disk_with_data(server: Server) -> None:
    await server.make(on="empty,full", serials="E,F", erase=True)
    assert server.changes[-1].endswith("local-zfs mirror /dev/empty /dev/full")
    assert server.storages.config().get("local-zfs").options["sparse"] == "1"


@pytest.mark.parametrize(
    ("values", "sentence"),
    [
        ({"on": "full"}, "holds data"),
        ({"on": "full,empty", "serials": "F,other", "erase": True}, "is not the disk 'other'"),
        ({"on": "full", "erase": True, "name": "vg0"}, "already exists"),
        ({"on": "full", "erase": True}, "no internet"),
    ],
)
async def test_a_refusal_or_a_failed_installation_touches_no_disk(server: Server, values, sentence) -> None:
    server.packages.install.side_effect = KvorumError("no internet")
    with pytest.raises(KvorumError, match=sentence):
        await server.make(**values)
    assert server.changes == []


async def test_a_disk_that_gets_data_during_the_installation_is_kept(server: Server) -> None:
    server.packages.install.side_effect = lambda *_: server.rows[0].update(used="ext4")
    with pytest.raises(KvorumError, match="holds data"):
        await server.make(on="empty", erase=True)
    assert server.changes == []


async def test_a_node_without_the_package_leaves_its_host_alone(server: Server) -> None:
    server.survey.owns_host = False
    assert "proposal" not in await setup.read(server.ctx, setup.NodePath(node="n1"))
    with pytest.raises(KvorumError, match="does not set up"):
        await server.make(on="empty")
    with pytest.raises(KvorumError, match="does not set up"):
        await setup.set_address(server.ctx, setup.OwnAddress(node="n1", address="192.0.2.1"))


@pytest.mark.parametrize("source", ["/dev/full", "/dev/full1"])
async def test_a_disk_that_the_next_boot_waits_for_is_kept(server: Server, source: str) -> None:
    server.rows.append({"devpath": "/dev/full1", "size": GIB, "parent": "/dev/full", "used": "ext4"})
    server.fstab += f"{source}\n"
    with pytest.raises(KvorumError, match=f"/etc/fstab mounts '{source}'"):
        await server.make(on="full", erase=True)
    assert server.changes == []
