"""Tests what a node does with a QDevice that other tools set up, when Kvorum's setup replaces it."""

import contextlib
import shutil
from pathlib import Path

import pytest
from memory_store import MemoryStore

from kvorum.cluster.qdevice.certificate import AUTHORITY_FILE, BUNDLE_FILE, Bundle
from kvorum.cluster.qdevice.device import Device, with_device
from kvorum.cluster.qdevice.follower import DeviceFollower
from kvorum.cluster.qdevice.local import LocalDevice
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.store import Delete
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

WITHOUT = new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "10.0.0.1"}))
WITH = with_device(WITHOUT, Device("10.0.0.9", "ffsplit", 1))


class Node(LocalDevice):
    """A node with real files and a simulated daemon. The step that ``fails`` names raises an error."""

    def __init__(self, root: Path) -> None:
        super().__init__(Paths.under(root))
        self.store, self.fails = MemoryStore("n1"), ""
        self.runs_with: str | None = None
        """The key that the daemon has read at its start, or ``None`` if it is stopped."""

    def make(self, key: str) -> None:
        self.database.mkdir(parents=True)
        for name in ("cert9.db", "key4.db"):
            (self.database / name).write_text(key)

    def key(self) -> str:
        return (self.database / "key4.db").read_text() if self.database.exists() else ""

    def installed(self) -> bool:
        return True

    async def _make_database(self, bundle: Bundle) -> None:
        self.make("ours")
        if self.fails == "import":
            raise KvorumError("import failed")
        (self.database / "kvorum.digest").write_text(bundle.digest)

    async def active(self) -> bool:
        return self.runs_with is not None

    async def start(self, *, restart: bool) -> None:
        if self.fails == "start":
            raise KvorumError("start failed")
        if restart or self.runs_with is None:
            self.runs_with = self.key()

    async def stop(self) -> None:
        self.runs_with = None

    def running_device(self) -> str:
        return "model net"

    async def follow(self) -> None:
        """Applies the store with a new follower, as after a restart of pvedaemon."""
        with contextlib.suppress(KvorumError):
            await DeviceFollower(self.store, self, lambda: 99).apply_now()

    async def set_up(self) -> None:
        await self.store.write(AUTHORITY_FILE, "authority")
        await self.store.write(BUNDLE_FILE, "pair")
        await self.follow()

    async def remove_certificates(self) -> None:
        await self.store.transact([Delete(AUTHORITY_FILE), Delete(BUNDLE_FILE)])
        await self.follow()


@pytest.fixture
async def node(tmp_path: Path) -> Node:
    node = Node(tmp_path)
    await node.store.write("corosync.conf", WITH.text)
    node.make("theirs")
    await node.start(restart=False)
    return node


@pytest.mark.parametrize("fails", ["", "import", "start"])
async def test_an_undone_setup_restores_the_former_qdevice(node: Node, fails: str) -> None:
    node.database.with_name("nssdb.before").mkdir()  # from an earlier setup
    await node.set_up()
    node.fails = fails
    (node.database / "cert9.db").unlink()  # causes a second import
    await node.follow()
    await node.remove_certificates()
    node.fails = ""
    await node.follow()
    assert node.runs_with == node.key() == "theirs"
    assert sorted(path.name for path in node.database.parent.iterdir()) == ["nssdb", "nssdb.before"]


async def test_an_undone_setup_keeps_a_qdevice_without_certificates_running(node: Node) -> None:
    shutil.rmtree(node.database)
    await node.set_up()
    await node.remove_certificates()
    assert await node.active() and not node.database.exists()


async def test_a_removal_does_not_restore_the_former_qdevice(node: Node) -> None:
    await node.set_up()
    assert node.runs_with == "ours"
    await node.store.write("corosync.conf", WITHOUT.text)
    await node.remove_certificates()
    assert not await node.active()
    assert [path.name for path in node.database.parent.iterdir()] == ["nssdb.before"]
