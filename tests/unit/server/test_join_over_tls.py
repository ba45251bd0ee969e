"""Tests a join by password and by token, over TLS through pveproxy and pvedaemon."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from built import substitute

from kvorum.cluster.config.sync import VERSION_KEY
from kvorum.cluster.join.create_join import Cluster as ClusterService
from kvorum.cluster.join.create_join import cluster_on
from kvorum.cluster.join.join_token import FILE, Tokens
from kvorum.cluster.join.peer import INFORMATION, JournaledPeer, RemotePeer
from kvorum.cluster.join.remote import RemoteNode
from kvorum.cluster.keys.node_files import node_fingerprint
from kvorum.core.errors import AuthenticationError, KvorumError
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.store.corosync import Configuration, ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

if TYPE_CHECKING:
    from server_fixtures import Cluster

FORM = {"new_node_ip": "10.0.0.9", "apiversion": "3", "force": "0"}


@pytest.fixture
async def peer(cluster: Cluster) -> Cluster:
    """n1 and n2 as a cluster that accepts joins."""
    store = cluster.n1.store
    config = new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "127.0.0.1"}))
    config = config.with_node(ConfiguredNode("n2", 2, 1, {0: "127.0.0.2"}))
    await store.write("corosync.conf", config.text)
    store._published[VERSION_KEY] = dict.fromkeys(("n1", "n2"), (b"99", 1e12))
    service = cluster_on(store, cluster.n1.paths, CLUSTER_FILES, lambda: None)
    service.host.write_authkey(b"key")
    substitute(cluster.n1.services, ClusterService, service)
    return cluster


def listed(cluster: Cluster) -> list[str]:
    file = cluster.n1.store.read("corosync.conf")
    assert file is not None
    return [node.name for node in Configuration.read(file.text).nodes]


async def secret(cluster: Cluster) -> str:
    file = cluster.n1.store.read(FILE)
    tokens, _, token_secret = Tokens.read(file.text if file else "[]").with_new_token("root@pam", 10, 4e9)
    await cluster.n1.store.write(FILE, tokens.text())
    return token_secret


@pytest.mark.parametrize("credential", ["password", "token"])
async def test_a_node_is_taken_in_and_off_again(peer: Cluster, credential: str) -> None:
    fingerprint = node_fingerprint(peer.n1.store, "n1")
    token_secret = await secret(peer) if credential == "token" else None
    password = None if token_secret else "the-password"
    async with RemoteNode("127.0.0.1", password, fingerprint, port=peer.port) as remote:
        if token_secret:
            info = await remote.call("POST", INFORMATION, {"secret": token_secret})
            assert isinstance(info, dict) and [row["name"] for row in info["nodelist"]] == ["n1", "n2"]
        admitted = await RemotePeer(remote, "n9", FORM, token_secret).admit()
        assert remote.clock_ahead_s is not None and abs(remote.clock_ahead_s) < 5
    assert listed(peer) == ["n1", "n2", "n9"]
    assert Configuration.read(admitted["configuration"]).node("n9") is not None and admitted["key"] == "a2V5"
    notes = {**admitted, "host": "127.0.0.1", "fingerprint": fingerprint}
    await JournaledPeer("n9", notes, port=peer.port).withdraw()
    assert listed(peer) == ["n1", "n2"], "without any login, as after a power cut"


async def test_a_wrong_token_opens_nothing(peer: Cluster) -> None:
    fingerprint = node_fingerprint(peer.n1.store, "n1")
    async with RemoteNode("127.0.0.1", None, fingerprint, port=peer.port) as remote:
        with pytest.raises(AuthenticationError, match="not valid for this cluster") as refusal:
            await RemotePeer(remote, "n9", FORM, "00" * 16).admit()
        assert refusal.value.cause == {"code": "join-token-invalid", "values": {}}
        with pytest.raises(KvorumError):
            await RemotePeer(remote, "n9", FORM).admit()
        with pytest.raises(AuthenticationError, match="did not use this join token"):
            await RemotePeer(remote, "n2", FORM, await secret(peer)).withdraw()
    assert listed(peer) == ["n1", "n2"]
