"""Tests the renewal of Corosync's key.

At every step, each node must have the key file that its corosync.conf names.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import pytest
from memory_store import MemoryStore

from kvorum.api.declaration import Peers
from kvorum.cluster.corosync_key import KEY, copy_key, renew_corosync_key
from kvorum.cluster.host import Host
from kvorum.core.errors import KvorumError, Unreachable
from kvorum.core.paths import Paths
from kvorum.store import Store
from kvorum.store.corosync import Configuration, ConfiguredNode, judge
from kvorum.store.corosync.configuration import new_cluster


class Nodes(Peers):
    """Three nodes with their own files. Records the key that each Corosync reads at a reload."""

    def __init__(self, store: MemoryStore, folder: Path) -> None:
        self.store = store
        self.hosts = {name: Host(store, Paths(*7 * [folder / name])) for name in ("n1", "n2", "n3")}
        for host in self.hosts.values():
            host.authkey.parent.mkdir(parents=True)
            host.write_authkey(b"old")
        self.silent_at: dict[str, str] = {}
        """Maps a node's name to the step at which the node does not answer."""
        self.keys = [b"old"]

    async def call(
        self, node: str, verb: str, path: str, parameters: Mapping[str, object] | None = None, *,
        timeout: float = 10.0,
    ) -> object:  # fmt: skip
        step = str((parameters or {})["step"])
        if self.silent_at.get(node) == step:
            raise Unreachable(f"{node} does not answer")
        copy_key(self.store, self.hosts[node], step)
        return None

    async def reload(self, store: Store, version: int) -> list[str]:
        file = store.read("corosync.conf")
        assert file is not None
        named = Configuration.read(file.text).totem.get("keyfile")
        assert named in (None, str(self.hosts["n1"].next_authkey))
        read = {(h.next_authkey if named else h.authkey).read_bytes() for h in self.hosts.values()}
        assert len(read) == 1, "the nodes can't hear each other"
        self.keys += read
        return []

    async def renew(self) -> None:
        host = self.hosts["n1"]
        await renew_corosync_key(self.store, host, self, self.reload, "root@pam", lambda line: None)


@pytest.fixture
async def nodes(tmp_path: Path) -> Nodes:
    store = MemoryStore("n1")
    config = new_cluster("lab", ConfiguredNode("n1", 1, 1, {0: "192.0.2.1"}))
    for number in (2, 3):
        config = config.with_node(ConfiguredNode(f"n{number}", number, 1, {0: f"192.0.2.{number}"}))
    await store.write("corosync.conf", config.text)
    return Nodes(store, tmp_path)


async def test_all_nodes_change_to_a_new_key_at_once(nodes: Nodes) -> None:
    await nodes.renew()
    old, new, settled = nodes.keys
    assert old != new == settled and len(new) == 256
    file = nodes.store.read("corosync.conf")
    assert file is not None and "keyfile" not in file.text
    assert nodes.store.read(KEY) is None


@pytest.mark.parametrize("step", ["stage", "adopt"])
async def test_a_missing_node_stops_it_and_the_next_attempt_ends_it(nodes: Nodes, step: str) -> None:
    nodes.silent_at = {"n3": step}
    with pytest.raises(KvorumError, match="but 'n3' does not:"):
        await nodes.renew()
    assert nodes.store.read(KEY) is None
    nodes.silent_at = {}
    await nodes.renew()
    assert len({host.authkey.read_bytes() for host in nodes.hosts.values()}) == 1
    assert nodes.keys[-1] != b"old"


async def test_a_key_file_of_the_admins_own_stays(nodes: Nodes) -> None:
    file = nodes.store.read("corosync.conf")
    assert file is not None
    text = Configuration.read(file.text).with_keyfile("/root/key").text
    assert not judge(Configuration.read(file.text), Configuration.read(text).bumped().text).errors
    await nodes.store.write("corosync.conf", text)
    with pytest.raises(KvorumError, match="uses its own key file '/root/key'"):
        await nodes.renew()


async def test_a_node_alone_has_no_such_key(tmp_path: Path) -> None:
    with pytest.raises(KvorumError, match="not in a cluster"):
        await Nodes(MemoryStore("n1"), tmp_path).renew()
