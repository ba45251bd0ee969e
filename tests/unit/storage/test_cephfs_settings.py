"""Tests the settings, the key and the mount commands of ``cephfs``, and Ceph's health, without Ceph."""

from unittest.mock import AsyncMock

import pytest
from storage_api import World

from kvorum.core.errors import KvorumError
from kvorum.storage.ceph_health import find_problems
from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.cephfs.storage import kernel_monitors
from kvorum.storage.kinds.rbd.client import Client
from kvorum.storage.kinds.rbd.settings import monitors

KEY = "AQAAAAAAAAAAABAAAQIDBAUGBwgJCgsMDQ4PEA=="
NEW = {"type": "cephfs", "storage": "aa", "monhost": "mon.invalid", "keyring": KEY, "disable": "1"}
CHECKS = {"OSD_DOWN": {"summary": {"message": "1 osds down"}}, "MUTED": {"muted": True}}
STATUS = {"fsid": "one", "health": {"status": "HEALTH_WARN", "checks": CHECKS}, "pgmap": {}}


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.setattr(Client, "call", AsyncMock(return_value=STATUS))
    return World(tmp_path)


@pytest.mark.parametrize(
    ("monhost", "mode", "expected"),
    [
        ("a 2001:db8::1", "", (["a:3300", "[2001:db8::1]:3300"], "prefer-crc")),
        ("a:6789;b:6789", "", (["a:6789", "b:6789"], "legacy")),
        ("a:6789", "secure", (["a:3300"], "secure")),
        ("[v2:a:3300/0,v1:a:6789/0]", "", (["a:3300"], "prefer-crc")),
        ("[v2:a:1/0,v1:a:2/0]", "legacy", (["a:2"], "legacy")),
    ],
)
def test_the_kernel_gets_the_ports_of_one_protocol(monhost, mode, expected):
    assert kernel_monitors(monitors(monhost), mode) == expected


@pytest.mark.parametrize(
    "wrong",
    [
        {"subdir": "a"},
        {"fs-name": "a,b"},
        {"options": "secretfile=/a"},
        {"content": "images"},
        {"monhost": "-"},
    ],
)
async def test_a_wrong_setting_is_refused(world, wrong):
    with pytest.raises(KvorumError, match=next(iter(wrong))):
        await world.call("POST", "/storage", NEW | wrong)


@pytest.mark.parametrize("fuse", ["0", "1"])
async def test_the_key_has_one_file_and_reaches_the_mount_only_by_stdin(world, fuse):
    await world.call("POST", "/storage", NEW | {"fuse": fuse})
    await world.store.write("priv/ceph/aa.keyring", "an older key")
    await world.call("PUT", "/storage/aa", {"keyring": KEY, "disable": "0"})
    assert (world.text("priv/ceph/aa.secret"), world.text("priv/ceph/aa.keyring")) == (f"{KEY}\n", None)
    invocation = world.storages.get("aa").mount.invocation()
    assert invocation.stdin == KEY and KEY not in f"{invocation.command}{invocation.environment}"


async def test_a_cluster_has_one_entry_for_its_health(world):
    assert await world.call("GET", "/cluster/ceph/status") == {}
    for name in ("aa", "bb"):
        await world.call("POST", "/storage", NEW | {"storage": name})
        await world.call("PUT", f"/storage/{name}", {"disable": "0"})
    assert await world.call("GET", "/nodes/n1/ceph/status") == STATUS
    [problem] = await find_problems(world.storages, "n1")
    assert problem.message == "The Ceph cluster of storage aa reports OSD_DOWN."
    with pytest.raises(KvorumError, match="not in Ceph"):
        await world.call("GET", "/nodes/n1/ceph/status", {"kvorum-storage": "local"})


async def test_monitoring_gets_an_answer_while_ceph_is_silent(world):
    await world.call("POST", "/storage", NEW)
    await world.call("PUT", "/storage/aa", {"disable": "0"})
    Client.call.side_effect = StorageError("no Ceph monitor answers")
    for path in ("/cluster/ceph/status", "/nodes/n1/ceph/status"):
        health = (await world.call("GET", path))["health"]
        assert health["status"] == "HEALTH_UNKNOWN" and "no Ceph monitor" in str(health["checks"])
    with pytest.raises(KvorumError, match="no Ceph monitor"):
        await world.call("GET", "/nodes/n1/ceph/status", {"kvorum-storage": "aa"})
