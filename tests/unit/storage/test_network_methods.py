"""Tests the API of storages on file servers: their passwords, and the scan of a server."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import fake_zfs
import pytest
from storage_api import World

from kvorum.core.errors import KvorumError, ParameterError

CIFS = {"type": "cifs", "storage": "win", "server": "192.0.2.11", "share": "Data", "username": "anna"}
CIFS["disable"] = "1"  # the test of a new storage would create its mount point in /mnt


@pytest.fixture
def world(tmp_path: Path) -> World:
    return World(tmp_path)


async def test_a_password_is_in_its_own_file_alone_and_goes_with_the_storage(world: World) -> None:
    await world.call("POST", "/storage", {**CIFS, "password": "to,my=cat"})
    await world.call("PUT", "/storage/win", {"content": "backup"})
    assert world.text("priv/storage/win.pw") == "password=to,my=cat\n"
    config = world.text("storage.cfg")
    assert config and "cat" not in config and "path /mnt/pve/win" in config
    assert "password" not in str(await world.call("GET", "/storage/win"))
    await world.call("PUT", "/storage/win", {"password": "new"})
    assert world.text("priv/storage/win.pw") == "password=new\n"
    await world.call("PUT", "/storage/win", {"delete": "password"})
    assert world.text("priv/storage/win.pw") is None
    await world.call("PUT", "/storage/win", {"password": "new"})
    await world.call("DELETE", "/storage/win")
    assert world.text("priv/storage/win.pw") is None


async def test_the_mount_point_can_not_be_deleted(world: World) -> None:
    await world.call("POST", "/storage", {**CIFS, "path": "/mnt/own"})
    with pytest.raises(ParameterError, match="can only be set when the storage is added"):
        await world.call("PUT", "/storage/win", {"delete": "path"})


async def test_a_password_without_a_user_is_refused(world: World) -> None:
    nfs = {"type": "nfs", "storage": "nas", "server": "nas", "export": "/x", "password": "x"}
    for params in ({**CIFS, "username": "", "password": "x"}, nfs):
        with pytest.raises(ParameterError, match="only a cifs storage with a 'username'"):
            await world.call("POST", "/storage", params)
    assert world.text("storage.cfg") is None


async def test_a_silent_server_is_a_grey_line_and_the_others_answer(world: World, tmp_path: Path) -> None:
    server = world.server
    path = str(tmp_path / "pve/nas")
    await world.call("POST", "/storage", {
        "type": "nfs", "storage": "nas", "server": "192.0.2.10", "export": "/x", "path": path,
    })  # fmt: skip
    await world.call("POST", "/storage", {"type": "dir", "storage": "disk", "path": str(tmp_path / "d")})

    async def active() -> dict[object, object]:
        rows = await world.call("GET", "/nodes/n1/storage")
        assert isinstance(rows, list)
        return {row["storage"]: row["active"] and row["shared"] for row in rows if row["type"] == "nfs"} | {
            row["storage"]: row["active"] for row in rows if row["storage"] == "disk"
        }

    assert (await active()) == {"nas": True, "disk": True}
    server.answers = False
    assert (await active()) == {"nas": False, "disk": True}
    with pytest.raises(KvorumError, match=r"'nas' does not answer; check the server '192.0.2.10'"):
        await world.call("GET", "/nodes/n1/storage/nas/content")
    server.answers = True
    assert (await active()) == {"nas": True, "disk": True}
    await world.call("DELETE", "/storage/nas")
    await world.storages.release_mounts()
    assert server.mounted == []


async def test_a_server_is_scanned_for_its_exports(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, output in (("showmount", "/x *"), ("smbclient", "Disk|Data|files")):
        program = tmp_path / name
        program.write_text(f"#!/bin/sh\necho '{output}'\n")
        program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    exports = await world.call("GET", "/nodes/n1/scan/nfs", {"server": "nas"})
    assert exports == [{"path": "/x", "options": "*"}]
    with pytest.raises(ParameterError, match="'--version' is not a server"):
        await world.call("GET", "/nodes/n1/scan/nfs", {"server": "--version"})
    shares = await world.call(
        "GET", "/nodes/n1/scan/cifs", {"server": "[::1]", "username": "a", "password": "b"}
    )
    assert shares == [{"share": "Data", "description": "files"}]


async def test_the_node_s_zfs_pools_and_file_systems_are_listed(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake_zfs.install(tmp_path / "zfs", monkeypatch, "tank", "rpool")
    subprocess.run(["zfs", "create", "tank/vms"], check=True)
    result = await world.call("GET", "/nodes/n1/scan/zfs")
    assert result == [{"pool": "tank"}, {"pool": "tank/vms"}, {"pool": "rpool"}]


async def test_settings_of_every_kind_have_the_types_of_the_schema(world: World) -> None:
    flags = ("krbd", "saferemove", "snapshot-as-volume-chain", "tagged_only", "disable")
    numbers = ("max-protected-backups", "port", "saferemove-stepsize")
    lines = "".join(f"\t{name} yes\n" for name in flags) + "".join(f"\t{name} 4\n" for name in numbers)
    await world.store.write("storage.cfg", f"rbd: ceph\n\tpool vms\n\tcontent images\n{lines}")
    result = await world.call("GET", "/storage/ceph")
    assert isinstance(result, dict)
    assert result.items() >= (dict.fromkeys(flags, True) | dict.fromkeys(numbers, 4)).items()


async def test_an_appliance_is_read_only_from_a_server_that_answers(world: World, tmp_path: Path) -> None:
    await world.call("POST", "/storage", {
        "type": "nfs", "storage": "nas", "server": "192.0.2.10", "export": "/x", "content": "import",
        "path": str(tmp_path / "pve/nas"),
    })  # fmt: skip
    world.server.answers = False
    with pytest.raises(KvorumError, match="storage 'nas'"):
        await world.call("GET", "/nodes/n1/storage/nas/import-metadata", {"volume": "nas:import/a.ova"})
