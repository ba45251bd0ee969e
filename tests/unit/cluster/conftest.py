"""A one-node cluster on an in-memory store."""

from pathlib import Path

import pytest
from built import services_in
from memory_store import MemoryStore
from stand_ins import Everything

from kvorum.api.declaration import Context, Identity
from kvorum.cluster.config.sync import VERSION_KEY
from kvorum.cluster.join.create_join import Cluster
from kvorum.cluster.keys.node_files import ensure_node_files
from kvorum.core.paths import Paths
from kvorum.store import Member, Membership
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

N1 = Member(name="n1", nodeid=1, address="10.0.0.1", online=True)


@pytest.fixture
async def ctx(tmp_path: Path) -> Context:
    """Returns the context of a one-node cluster."""
    paths, store = Paths.under(tmp_path), MemoryStore("n1")
    services = services_in(tmp_path, store)
    text = new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "10.0.0.1"})).text
    await store.write("corosync.conf", text)
    await ensure_node_files(store, paths, addresses=["10.0.0.1"])
    store.set_membership(Membership("home", (N1,), quorate=True, version=1, config_version=1))
    await store.publish(VERSION_KEY, b"99")
    cluster = services.get(Cluster)
    cluster.host.write_authkey(b"secret")
    cluster.host.write_configuration(text)
    return Context(store, services, Identity("root@pam"), Everything())
