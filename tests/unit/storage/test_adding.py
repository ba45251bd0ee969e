"""Tests the description of the kinds for clients, and the test of a new storage before it is saved."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from patient_loop import fast_forward
from storage_api import ROUTER, World

from kvorum.api.declaration import Identity
from kvorum.cli.table import Table
from kvorum.cli.usage import command_help
from kvorum.core.errors import ParameterError
from kvorum.storage import StorageError
from kvorum.storage.descriptions import describe
from kvorum.storage.kinds.cifs.storage import CifsStorage
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.kinds.registry import KINDS, entry_of
from kvorum.storage.model import Secret


@pytest.fixture
def world(tmp_path: Path) -> World:
    return World(tmp_path)


@pytest.fixture
def share(tmp_path: Path) -> dict[str, str]:
    place = {"server": "nas.invalid", "share": "vms", "path": str(tmp_path / "win"), "mkdir": "0"}
    return {"type": "cifs", "storage": "win", "username": "anna", "password": "cat", **place}


async def add(world: World, settings: dict[str, str]) -> list[str]:
    """Adds a storage, and returns the warnings."""
    match, root = ROUTER.match("POST", "/storage"), Identity("root@pam")
    return list((await world.caller.answer(match, root, list(settings.items()))).warnings)


async def test_the_test_uses_the_password_of_the_request(world: World, share: dict[str, str]) -> None:
    assert await add(world, share) == []
    assert (world.server.passwords, world.server.mounted) == (["cat"], [share["path"]])


@pytest.mark.parametrize("kind", ["cifs", "dir", "btrfs"])
async def test_a_storage_that_fails_its_test_is_added_only_disabled(
    world: World, share: dict[str, str], kind: str
) -> None:
    world.server.answers = False
    settings = (
        share if kind == "cifs" else {"type": kind} | {k: share[k] for k in ("storage", "path", "mkdir")}
    )
    with pytest.raises(StorageError, match=r"'win' was not added, .* give '--disable 1'"):
        await add(world, settings)
    assert world.text("storage.cfg") is None
    await add(world, settings | {"disable": "1"})
    assert f"{kind}: win" in world.text("storage.cfg")


async def test_a_refused_storage_leaves_no_mount_and_no_password(world: World, share: dict[str, str]) -> None:
    world.server.stat_error = "Host is down"
    with pytest.raises(StorageError, match="'win' was not added, because its test on node 'n1' failed"):
        await add(world, share)
    assert world.server.count("mount.cifs") == 1 and world.server.mounted == []
    assert world.text("storage.cfg") is None and world.text("priv/storage/win.pw") is None
    world.server.stat_error = ""
    assert await add(world, share) == []


async def test_a_storage_stays_mounted_during_its_test(world: World, share: dict[str, str]) -> None:
    password = {"password": share.pop("password")}
    async with world.storages.testing(entry_of("cifs", "win", share), password):
        await world.storages.release_mounts()
        assert world.server.mounted == [share["path"]]


@pytest.mark.parametrize(
    ("more", "why"),
    [({"disable": "1"}, "it is disabled"), ({"nodes": "n2"}, "node 'n1' is not one of its nodes")],
)
async def test_a_storage_that_this_node_does_not_use_is_not_tested(
    world: World, share: dict[str, str], more: dict[str, str], why: str
) -> None:
    assert await add(world, share | more) == [f"storage 'win' was not tested, because {why}"]
    assert world.server.calls == []


async def test_a_kind_that_hangs_is_refused_and_undone(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    undone = []

    class Hanging(DirectoryStorage):
        type = "hanging"

        async def prepare_test(self):
            return lambda: undone.append(self.id)

        async def activate(self):
            await asyncio.Event().wait()

    monkeypatch.setitem(KINDS, "hanging", Hanging)
    fast_forward()
    with pytest.raises(StorageError, match=r"was not added.*did not answer within 40 s"):
        await add(world, {"type": "hanging", "storage": "slow", "path": str(tmp_path)})
    assert undone == ["slow"] and world.text("storage.cfg") is None


async def test_only_a_secret_that_is_a_files_text_may_have_several_lines(
    world: World, share: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = share | {"password": "[client]\n\tkey = cat\n", "disable": "1"}
    with pytest.raises(ParameterError, match="control character"):
        await add(world, settings)
    monkeypatch.setattr(CifsStorage, "secrets", (Secret("password", multiline=True),))
    await add(world, settings)
    assert "secret-text" in [each["type"] for each in describe(CifsStorage)["settings"]]


@pytest.mark.parametrize("name", sorted(KINDS))
async def test_the_api_and_the_help_describe_a_kind(world: World, name: str) -> None:
    (kind,) = (each for each in await world.call("GET", "/kvorum/storage-kinds") if each["type"] == name)
    help_text = command_help(Table.load().entry("pvesm", "add"))
    section = help_text.partition(f"Settings of the type {name}:")[2].partition("Settings of the type")[0]
    keys = {setting["key"] for setting in kind["settings"]}
    for setting in kind["settings"]:
        assert setting["description"] and f"--{setting['key']} " in section
        if scan := setting["scan"]:
            method = Table.load().entry("pvesm", f"scan {scan['method']}").method
            assert scan["field"] in method.columns and set(scan["parameters"].values()) <= keys
            assert scan["parameters"].keys() <= method.parameters.keys()
    assert kind["place"].format_map(dict.fromkeys(keys, "x"))
    examples = {each["key"]: each["example"] for each in kind["settings"] if each["example"]}
    assert KINDS[name].find_invalid_setting(entry_of(name, "example", examples)) is None
