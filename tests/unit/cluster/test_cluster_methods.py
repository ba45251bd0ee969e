"""Tests the cluster's API methods on an in-memory store."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from built import Nobody, daemon_in
from memory_store import MemoryStore
from stand_ins import Everything

import kvorum
from kvorum.api.declaration import Context, Identity, NoParameters, Services
from kvorum.cluster.config.local_corosync import LocalCorosync
from kvorum.cluster.config.sync import CorosyncConfiguration
from kvorum.cluster.join.create_join import Cluster
from kvorum.cluster.methods import admitting, corosync_conf, information, withdrawing
from kvorum.cluster.methods.models import AddNode, JoinInfoOf, NoCluster, OneNode
from kvorum.core.errors import Conflict, KvorumError, NoQuorum, OutcomeUnknown, ParameterError
from kvorum.core.paths import Paths
from kvorum.store import Member, Membership
from kvorum.store.corosync import Configuration, ConfiguredNode, Running

N1 = Member(name="n1", nodeid=1, address="10.0.0.1", online=True)


class Corosync(LocalCorosync):
    """A fake Corosync that runs the store's corosync.conf under the given version number.

    A reload only calls ``on_reload``.
    """

    def __init__(self, ctx: Context, version: int, on_reload: Callable[[], object]) -> None:
        self._runs = Running.of(configuration(ctx).with_version(version))
        self._on_reload = on_reload

    def version(self) -> int:
        return self._runs.version

    def running(self) -> Running:
        return self._runs

    def reload(self) -> None:
        self._on_reload()


def memory(ctx: Context) -> MemoryStore:
    assert isinstance(ctx.store, MemoryStore)
    return ctx.store


def configuration(ctx: Context) -> Configuration:
    file = ctx.store.read("corosync.conf")
    assert file is not None
    return Configuration.read(file.text)


async def test_a_node_is_added_and_gets_the_clusters_files(ctx: Context) -> None:
    answer = await admitting.add_node(ctx, AddNode(node="n2", new_node_ip="10.0.0.2", apiversion=3))
    assert answer["corosync_authkey"] == "c2VjcmV0" and answer["warnings"] == []
    assert answer["corosync_conf"] == configuration(ctx).text
    assert configuration(ctx).config_version == 2
    assert "n2" in ctx.store.names("nodes")


async def test_an_addition_with_unknown_outcome_is_checked_before_it_is_retried(
    ctx: Context, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The write that adds a node can have an unknown outcome.

    The write changes the number of votes needed for quorum, and its acknowledgement needs quorum.
    """
    transact, fates = MemoryStore.transact, ["lost", "done"]

    async def unknown(store: MemoryStore, *args: object, **kwargs: object) -> int:
        fate = fates.pop(0) if fates else ""
        version = 0 if fate == "lost" else await transact(store, *args, **kwargs)  # type: ignore[arg-type]
        if fate:
            raise OutcomeUnknown("the cluster changed")
        return version

    monkeypatch.setattr(MemoryStore, "transact", unknown)
    answer = await admitting.add_node(ctx, AddNode(node="n2", new_node_ip="10.0.0.2", apiversion=3))
    assert not fates and answer["corosync_conf"] == configuration(ctx).text
    assert configuration(ctx).config_version == 2


async def test_two_nodes_at_once_get_different_ids(ctx: Context) -> None:
    async def finishes_each() -> None:
        """Writes each node's certificate a moment after the node was added."""
        async for change in ctx.store.watch("corosync.conf"):
            assert change.file is not None
            newest = Configuration.read(change.file.text).nodes[-1].name
            certificate = ctx.store.read("nodes/n1/pve-ssl.pem")
            assert certificate is not None
            joining.append(newest)
            await asyncio.sleep(0.05)
            assert configuration(ctx).nodes[-1].name == newest, "no other node is added in between"
            await ctx.store.write(f"nodes/{newest}/pve-ssl.pem", certificate.data)

    joining: list[str] = []
    joined = asyncio.create_task(finishes_each())
    await asyncio.sleep(0)
    await asyncio.gather(
        *(admitting.add_node(ctx, AddNode(node=f"n{n}", new_node_ip=f"10.0.0.{n}")) for n in (2, 3, 4))
    )
    joined.cancel()
    assert sorted(joining) == ["n2", "n3", "n4"]
    assert sorted(node.nodeid for node in configuration(ctx).nodes) == [1, 2, 3, 4]
    assert configuration(ctx).config_version == 4


async def test_without_quorum_nobody_is_added(ctx: Context) -> None:
    memory(ctx).set_membership(Membership("home", (N1,), quorate=False, version=2, reason="n2 is off"))
    with pytest.raises(NoQuorum, match="n2 is off"):
        await admitting.add_node(ctx, AddNode(node="n2", new_node_ip="10.0.0.2"))
    assert configuration(ctx).config_version == 1


async def test_a_known_node_is_refused_and_wrong_links_are_named(ctx: Context) -> None:
    with pytest.raises(Conflict, match="can't add existing node 'n1'"):
        await admitting.add_node(ctx, AddNode(node="n1", new_node_ip="10.0.0.9"))
    with pytest.raises(ParameterError, match="link0: 'x' is not an IP address"):
        await admitting.add_node(ctx, AddNode(node="n2", link0="x"))


async def test_a_node_whose_join_failed_is_taken_off_the_list(ctx: Context) -> None:
    await admitting.add_node(ctx, AddNode(node="n2", new_node_ip="10.0.0.2"))
    await withdrawing.withdraw(ctx, OneNode(node="n2"))
    assert [node.name for node in configuration(ctx).nodes] == ["n1"]
    assert configuration(ctx).config_version == 3
    await withdrawing.withdraw(ctx, OneNode(node="n2"))
    with pytest.raises(Conflict, match="is online"):
        await withdrawing.withdraw(ctx, OneNode(node="n1"))


async def test_a_withdrawal_leaves_a_node_that_has_joined_and_its_guests(ctx: Context) -> None:
    """A new node tries to join under the name of a member that is powered off, and is refused.

    The new node then withdraws its join. The withdrawal must not remove the member or its guests.
    """
    await admitting.add_node(ctx, AddNode(node="n2", new_node_ip="10.0.0.2"))
    certificate = ctx.store.read("nodes/n1/pve-ssl.pem")
    assert certificate is not None
    await ctx.store.write("nodes/n2/pve-ssl.pem", certificate.data)
    await ctx.store.write("nodes/n2/qemu-server/100.conf", "memory: 64\n")
    await withdrawing.withdraw(ctx, OneNode(node="n2"))
    assert ctx.store.names("nodes/n2/qemu-server") == ("100.conf",)
    assert configuration(ctx).node("n2") is not None


async def test_join_information_has_the_fields_that_the_dialog_copies(ctx: Context) -> None:
    info = await information.join_information(ctx, JoinInfoOf())
    assert isinstance(info, dict)
    (row,) = info["nodelist"]
    assert row["name"] == "n1" and row["pve_addr"] == row["ring0_addr"] == "10.0.0.1"
    assert len(row["pve_fp"]) == 95
    assert info["preferred_node"] == "n1"
    assert info["totem"]["cluster_name"] == "home"
    assert info["totem"]["interface"] == {"0": {"linknumber": "0"}}
    with pytest.raises(ParameterError):
        await information.join_information(ctx, JoinInfoOf(node="n9"))


async def test_a_standalone_node_reports_that_it_has_no_cluster(tmp_path: Path) -> None:
    ctx = Context(MemoryStore("n1"), Services(), Identity("root@pam"), Everything())
    with pytest.raises(NoCluster, match="no join info available!") as caught:
        await information.join_information(ctx, JoinInfoOf())
    assert caught.value.code == 424
    assert await corosync_conf.totem(ctx, NoParameters()) is None
    assert await corosync_conf.nodes(ctx, NoParameters()) == []
    (row,) = await information.status(ctx, NoParameters())
    assert row["type"] == "node" and row["nodeid"] == 0


async def test_status_has_the_cluster_first_then_its_nodes(ctx: Context) -> None:
    rows = await information.status(ctx, NoParameters())
    assert [row["type"] for row in rows] == ["cluster", "node"]
    assert rows[0]["quorate"] is True and rows[0]["nodes"] == 1
    assert rows[1]["local"] is True and rows[1]["ip"] == "10.0.0.1"
    assert rows[1]["pveversion"] == f"kvorum/{kvorum.__version__}"
    info = await information.quorum(ctx, NoParameters())
    assert info["quorate"] and info["needed"] == 1


async def test_a_newer_configuration_is_written_to_the_node(ctx: Context) -> None:
    host = ctx.service(Cluster).host
    reloads: list[str] = []
    corosync = Corosync(ctx, 1, lambda: reloads.append(host.configuration.read_text()))
    follower = CorosyncConfiguration.of(replace(ctx.service(Cluster), host=host), Nobody(), print, corosync)
    assert follower.apply() is False
    newer = configuration(ctx).with_node(ConfiguredNode("n2", 2, 1, {0: "10.0.0.2"})).bumped()
    await ctx.store.write("corosync.conf", newer.text)
    assert follower.apply() is True
    assert reloads == [newer.text]
    corosync._runs = Running.of(newer)
    await ctx.store.write("corosync.conf", newer.with_version(1).text)
    assert follower.apply() is False
    await ctx.store.write("corosync.conf", "totem {\n")
    with pytest.raises(KvorumError, match="line 1"):
        follower.apply()
    assert host.configuration.read_text() == newer.text and len(reloads) == 1


async def test_corosync_reloads_only_when_the_change_is_acknowledged(
    ctx: Context, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Corosync must not reload before the write of corosync.conf is acknowledged.

    The reload can cost the cluster its quorum. The write would then get no acknowledgement, and the joining
    node would have to retry.
    """
    store, reloaded, loop = ctx.store, asyncio.Event(), asyncio.get_running_loop()
    checked, requested, on_every_disk = asyncio.Event(), asyncio.Event(), asyncio.Event()

    monkeypatch.setattr(store, "keep_published", lambda *_: checked.set())
    corosync = Corosync(ctx, 1, lambda: loop.call_soon_threadsafe(reloaded.set))
    follower = CorosyncConfiguration.of(ctx.service(Cluster), Nobody(), print, corosync)
    follow_task = asyncio.create_task(follower.follow())
    await asyncio.wait_for(checked.wait(), 10)
    newer = configuration(ctx).with_node(ConfiguredNode("n2", 2, 1, {0: "10.0.0.2"})).bumped()

    async def answer_late(*_: object, **__: object) -> int:
        requested.set()
        await on_every_disk.wait()
        return 1

    await store.write("corosync.conf", newer.text)
    monkeypatch.setattr(store, "transact", answer_late)
    try:
        await asyncio.wait_for(requested.wait(), 10)
        assert not reloaded.is_set()
        on_every_disk.set()
        await asyncio.wait_for(reloaded.wait(), 10)
    finally:
        follow_task.cancel()


async def test_a_configuration_that_was_written_but_not_reloaded_is_reloaded(ctx: Context) -> None:
    reloads: list[int] = []
    corosync = Corosync(ctx, 0, lambda: reloads.append(1))
    assert CorosyncConfiguration.of(ctx.service(Cluster), Nobody(), print, corosync).apply() is True
    assert reloads == [1]


async def test_the_service_follows_the_store(
    ctx: Context, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    paths, reloaded, loop = Paths.under(tmp_path), asyncio.Event(), asyncio.get_running_loop()
    corosync = Corosync(ctx, 1, lambda: loop.call_soon_threadsafe(reloaded.set))
    monkeypatch.setattr("kvorum.cluster.config.sync.LocalCorosync", lambda: corosync)
    daemon = daemon_in(paths.run.parent, ctx.store)
    services = daemon.services
    async with daemon.parts["cluster"]:
        newer = configuration(ctx).with_node(ConfiguredNode("n2", 2, 1, {0: "10.0.0.2"})).bumped()
        await ctx.store.write("corosync.conf", newer.text)
        await asyncio.wait_for(reloaded.wait(), 10)
    assert services.get(Cluster).host.configuration.read_text() == newer.text
