"""Tests the parameters and error messages of ``pvecm link add``, ``set`` and ``remove``."""

from __future__ import annotations

from collections.abc import Mapping

import pytest
from memory_store import MemoryStore

from kvorum.api.declaration import Context, Identity, Peers, Services
from kvorum.cluster.links.changer import ADDRESSES, CHECK, Relinker
from kvorum.cluster.methods.link_changes import Addition, LinkRemoval, Move, add_link, remove_link, set_link
from kvorum.cluster.methods.models import NoCluster
from kvorum.core.errors import Conflict, NoQuorum, ParameterError, Unreachable
from kvorum.store import Member, Membership
from kvorum.store.corosync import Configuration, ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

TWO = (
    new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "10.0.0.1", 1: "10.1.0.1"}))
    .with_node(ConfiguredNode("n2", 2, 1, {0: "10.0.0.2", 1: "10.1.0.2"}))
    .bumped()
)
HERE = (Member("n1", 1, "10.0.0.1", True), Member("n2", 2, "10.0.0.2", True))


class Log:
    def __init__(self) -> None:
        self.lines: list[str] = []

    def line(self, text: str) -> None:
        self.lines.append(text)

    warn = line

    def progress(self, fraction: float, text: str = "") -> None: ...


class Nodes(Peers):
    """Fakes all nodes, which are connected over the links in corosync.conf."""

    def __init__(self, store: MemoryStore) -> None:
        self.store = store
        self.addresses = {"n1": ["10.0.0.1", "10.2.0.1"], "n2": ["10.0.0.2", "10.2.0.2"]}
        self.offline: set[str] = set()

    async def call(
        self, node: str, verb: str, path: str, parameters: Mapping[str, object] | None = None, *,
        timeout: float = 10.0,
    ) -> object:  # fmt: skip
        if node in self.offline:
            raise Unreachable(f"can't reach node '{node}'")
        if path == ADDRESSES.format(node=node):
            return self.addresses[node]
        if path == CHECK.format(node=node):
            return []
        return {name: list(configured(self.store).links) for name in ("n1", "n2") if name != node}


def configured(store: MemoryStore) -> Configuration:
    file = store.read("corosync.conf")
    assert file is not None
    return Configuration.read(file.text)


class Anything:
    def allowed(self, identity: Identity, path: str, privilege: str) -> bool:
        return True


async def wait_for_version(version: int) -> list[str]:
    return []


@pytest.fixture
async def simulated() -> tuple[Context, Nodes]:
    store, services = MemoryStore("n1"), Services()
    await store.write("corosync.conf", TWO.text)
    store.set_membership(Membership("home", HERE, quorate=True, version=1, config_version=2))
    nodes = Nodes(store)
    services.add(Peers, nodes)
    services.add(Relinker, Relinker(store, nodes, wait_for_version))
    return Context(store, services, Identity("root@pam"), Anything()), nodes


async def test_a_link_is_added_by_its_network_moved_and_removed(simulated: tuple[Context, Nodes]) -> None:
    ctx, _ = simulated
    store, log = ctx.store, Log()
    assert isinstance(store, MemoryStore)
    work = await add_link(ctx, Addition(link=2, addresses="10.2.0.0/24", priority=5))
    await work.run(log)
    now = configured(store)
    assert {n.name: n.addresses[2] for n in now.nodes} == {"n1": "10.2.0.1", "n2": "10.2.0.2"}
    assert now.link_options(2) == {"knet_link_priority": "5"}
    work = await set_link(ctx, Move(node="n2", link2="10.2.0.9", link1="10.1.0.9,priority=7"))
    await work.run(log)
    now = configured(store)
    assert now.nodes[1].addresses == {0: "10.0.0.2", 1: "10.1.0.9", 2: "10.2.0.9"}
    assert now.link_options(1) == {"knet_link_priority": "7"} and now.links == (0, 1, 2)
    await (await set_link(ctx, Move(node="n2", link2="10.2.0.9"))).run(log)
    assert log.lines[-1] == "n2 already has 10.2.0.9 on link 2" and configured(store).text == now.text
    for link in (2, 1):
        await (await remove_link(ctx, LinkRemoval(link=link))).run(log)
    assert configured(store).links == (0,)
    assert "one link is left" in log.lines[-1]


@pytest.mark.parametrize(
    ("addresses", "message"),
    [
        ("10.2.0.0/33", "is neither NODE=ADDRESS"),
        ("10.9.0.0/24", "node 'n1' has none in 10.9.0.0/24"),
        ("10.0.0.0/8", "node 'n1' has 10.0.0.1, 10.2.0.1 in 10.0.0.0/8"),
        ("n1=10.2.0.1,n2=nonsense", "'nonsense' is not an IP address"),
        ("n1=10.2.0.1,n1=10.2.0.2", "node 'n1' is set twice"),
        ("n1=10.2.0.1,=10.2.0.2", "is not NODE=ADDRESS"),
    ],
)
async def test_wrong_addresses_are_named(
    simulated: tuple[Context, Nodes], addresses: str, message: str
) -> None:
    with pytest.raises(ParameterError) as refused:
        await add_link(simulated[0], Addition(link=2, addresses=addresses))
    assert message in refused.value.errors["addresses"]


async def test_an_impossible_change_is_refused_before_anything_changes(
    simulated: tuple[Context, Nodes],
) -> None:
    ctx, nodes = simulated
    with pytest.raises(ParameterError):
        await set_link(ctx, Move(node="n9", link1="10.1.0.9"))
    with pytest.raises(ParameterError):
        await set_link(ctx, Move(node="n2"))
    with pytest.raises(Conflict, match="the cluster has no link 5"):
        await remove_link(ctx, LinkRemoval(link=5))
    nodes.offline = {"n2"}
    with pytest.raises(Conflict, match="can't ask node 'n2'"):
        await add_link(ctx, Addition(link=2, addresses="n1=10.2.0.1,n2=10.2.0.2"))
    store = ctx.store
    assert isinstance(store, MemoryStore) and configured(store).text == TWO.text
    store.set_membership(Membership("home", HERE, quorate=False, version=2, reason="n2 is missing"))
    with pytest.raises(NoQuorum, match="n2 is missing"):
        await remove_link(ctx, LinkRemoval(link=1))


async def test_another_node_gives_a_node_its_address_on_link_0(simulated: tuple[Context, Nodes]) -> None:
    ctx, _ = simulated
    store, log = ctx.store, Log()
    assert isinstance(store, MemoryStore)
    with pytest.raises(Conflict, match=r"run 'pvecm link set n1 --link0 10.5.0.1' on n2"):
        await set_link(ctx, Move(node="n1", link0="10.5.0.1"))
    with pytest.raises(ParameterError) as refused:
        await set_link(ctx, Move(node="n2", link0="10.5.0.2,priority=7"))
    assert "the priority of link 0 can't change" in refused.value.errors["link0"]
    assert configured(store).text == TWO.text
    await (await set_link(ctx, Move(node="n2", link0="10.5.0.2"))).run(log)
    assert configured(store).nodes[1].addresses == {0: "10.5.0.2", 1: "10.1.0.2"}
    assert log.lines[:2] == [
        "n2 stops corosync while its address changes (version 3)",
        "n2 now has 10.5.0.2 and starts corosync again (version 4)",
    ]


async def test_a_node_alone_has_no_links() -> None:
    ctx = Context(MemoryStore("n1"), Services(), Identity("root@pam"), Anything())
    with pytest.raises(NoCluster):
        await remove_link(ctx, LinkRemoval(link=1))
