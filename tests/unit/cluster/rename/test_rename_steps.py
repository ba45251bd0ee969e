"""Tests in a simulation that a node has either its new or its old name after a power cut at any step."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from built import Nobody, substitute
from failover_records import with_failover
from memory_store import MemoryStore
from msgspec.structs import replace

from kvorum.api.declaration import Context, Peers
from kvorum.api.tasks import TaskRunner
from kvorum.cluster.fencing import Fencing
from kvorum.cluster.host import Host
from kvorum.cluster.join.create_join import Cluster, cluster_on
from kvorum.cluster.keys.node_files import ensure_node_files
from kvorum.cluster.methods import renaming
from kvorum.cluster.rename.local import LocalName
from kvorum.cluster.rename.names import FORMER, present_name
from kvorum.cluster.rename.steps import RENAME, Renaming, recover_rename, rename_node
from kvorum.cluster.saga import SequenceFailed
from kvorum.core.errors import Conflict, OutcomeUnknown
from kvorum.core.paths import Paths
from kvorum.ha.daemons.followers import Followers
from kvorum.ha.manager.status_file import FILE, render_status
from kvorum.ha.model import Disarm, ManagerStatus
from kvorum.ha.requests.managed import ManagedGuests
from kvorum.ha.settings.changes import COMMANDS
from kvorum.replication.records import failover
from kvorum.replication.records.record import Failover
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.store import Expect, File, Member, Membership, Operation
from kvorum.store.corosync import Configuration, ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster
from kvorum.store.rename_marker import RENAMING, listed_name

BEFORE = (
    new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "10.0.0.1"}))
    .with_node(ConfiguredNode("n3", 3, 1, {0: "10.0.0.3"}))
    .with_version(4)
    .text
)
GUEST = "nodes/{}/qemu-server/100.conf"


class PowerCut(BaseException):
    """Simulates a power cut at the point where it is raised."""


class Disk(MemoryStore):
    """This node's copy of the store. While the node has no quorum, it returns the old corosync.conf."""

    def __init__(self, world: World) -> None:
        super().__init__("n3")
        self.world = world

    def read(self, path: str) -> File | None:
        file = super().read(path)
        if path == "corosync.conf" and file is not None and not self.membership.quorate:
            return File(path, BEFORE.encode(), 1, 0.0)
        return file

    async def transact(
        self,
        operations: Sequence[Operation],
        expect: Sequence[Expect] = (),
        *,
        who: str = "",
        timeout: float = 20.0,
    ) -> int:
        self.world.moment()
        done = await super().transact(operations, expect, who=who)
        self.world.moment()
        if operations and self.world.lose_answers:
            self.world.lose_answers -= 1
            raise OutcomeUnknown("no answer")
        return done


class FakeHost(Host):
    """A host with real files and simulated systemd units."""

    world: World

    async def restart_store(self) -> None:
        self.world.moment()
        self.world.start_store()
        self.world.moment()

    async def restart_proxy(self) -> None:
        self.world.moment()

    async def restart_ha(self) -> None:
        self.world.moment()
        self.world.name_in_ha = self.world.store.node


class FakeLocalName(LocalName):
    """A ``LocalName`` that stores the kernel's host name in ``world`` instead of setting it."""

    world: World

    def kernel_name(self) -> str:
        return self.world.hostname

    def full_name(self, new: str) -> str:
        return new

    def set_hostname(self, name: str) -> None:
        self.world.moment()
        self.world.hostname = name
        self.world.moment()

    async def follow_corosync(self) -> None:
        self.world.moment()
        self.world.start_store()


class World(Peers):
    """Node n3 and its peer n1."""

    def __init__(self, root: Path) -> None:
        self.paths = Paths.under(root)
        self.etc = root / "etc"
        self.etc.mkdir(parents=True, exist_ok=True)
        (self.etc / "hosts").write_text("10.0.0.3 n3.example.org n3\n")
        (self.etc / "hostname").write_text("n3\n")
        self.hostname, self.moments, self.cut_at, self.lose_answers = "n3", 0, -1, 0
        self.store = Disk(self)
        self.name_in_ha = "n3"
        self.log: list[str] = []

    def moment(self) -> None:
        if self.moments == self.cut_at:
            raise PowerCut
        self.moments += 1

    async def set_up(self) -> None:
        host = self.renaming().cluster.host
        host.write_configuration(BEFORE)
        await self.store.write("corosync.conf", BEFORE)
        await self.store.write("storage.cfg", "dir: b\n\tpath /b\n\tnodes n3\n")
        await self.store.write(GUEST.format("n3"), "memory: 64\n")
        await self.store.write("nodes/n3/config", "description: mine\n")
        self.start_store()
        await ensure_node_files(self.store, self.paths, addresses=["10.0.0.3"])
        self.moments = 0

    def renaming(self) -> Renaming:
        """Returns a new ``Renaming``, like the one that a daemon creates after a power cut."""
        host = FakeHost(self.store, self.paths)
        host.world = self
        local = FakeLocalName(self.paths, host, self.etc)
        local.world = self
        return Renaming(cluster_on(self.store, self.paths, CLUSTER_FILES, lambda: None, host), local, self)

    def start_store(self) -> None:
        """Starts the store under the node name that the local corosync.conf lists.

        The store has quorum only if the local file has the same version as the cluster's file.
        """
        local_config = Configuration.read((self.paths.corosync / "corosync.conf").read_text())
        file = MemoryStore.read(self.store, "corosync.conf")
        assert file is not None
        marker = self.paths.database.with_name(RENAMING)
        name = listed_name(self.hostname, [node.name for node in local_config.nodes], marker)
        assert local_config.node(name) is not None, f"the store does not start: {name} is not listed"
        self.store._node = name
        members = tuple(Member(n.name, n.nodeid, n.addresses[0], True) for n in local_config.nodes)
        in_step = local_config.config_version == Configuration.read(file.text).config_version
        self.store.set_membership(Membership("home", members, quorate=in_step, version=1))

    def reboot(self) -> None:
        self.cut_at = -1
        self.hostname = (self.etc / "hostname").read_text().strip()
        self.start_store()

    async def call(
        self, node: str, verb: str, path: str, parameters: Mapping[str, object] | None = None, *,
        timeout: float = 10.0,
    ) -> object:  # fmt: skip
        assert (node, path) == ("n1", "/kvorum/cluster/configuration")
        file = MemoryStore.read(self.store, "corosync.conf")
        assert file is not None
        return file.text


@pytest.fixture
async def world(tmp_path: Path) -> World:
    world = World(tmp_path)
    await world.set_up()
    return world


def is_called(world: World, name: str) -> bool:
    """Checks that the node has this name everywhere, and the other name nowhere."""
    store = world.store
    other = {"n3": "hp", "hp": "n3"}[name]
    file = store.read("corosync.conf")
    assert file is not None and file.text == (world.paths.corosync / "corosync.conf").read_text()
    assert [node.name for node in Configuration.read(file.text).nodes] == ["n1", name]
    assert world.name_in_ha == name
    assert store.node == name and store.membership.quorate
    assert store.read(GUEST.format(name)) is not None and store.read(GUEST.format(other)) is None
    assert other not in store.names("nodes")
    storages = store.read("storage.cfg")
    assert storages is not None and storages.text == f"dir: b\n\tpath /b\n\tnodes {name}\n"
    assert (world.etc / "hostname").read_text() == f"{name}\n" and world.hostname == name
    assert (world.etc / "hosts").read_text() == f"10.0.0.3 {name}.example.org {name}\n"
    assert not world.paths.database.with_name(RENAMING).exists()
    assert world.renaming().cluster.journal.load() is None
    return True


@pytest.mark.parametrize("role", ["source", "target"])
async def test_the_record_of_a_failover_gets_the_new_name(world: World, role: str) -> None:
    record = Failover(vmid=100, job="100-0", source="n1", target="n1", at=1.5, lost_s=2.0)
    await world.store.transact([with_failover(replace(record, **{role: "n3"}))])
    await rename_node(world.renaming(), "hp", "root@pam", world.log.append)
    assert failover.read(world.store, 100) == replace(record, **{role: "hp"})


async def test_the_fencing_record_gets_the_new_name(world: World) -> None:
    await world.store.write("ha/fence/n3", '{"boot":1}')
    await rename_node(world.renaming(), "hp", "root@pam", world.log.append)
    assert world.store.names("ha/fence") == ("hp",)


@pytest.mark.parametrize(
    ("resources", "disarm", "orders", "refused"),
    [
        ("vm: 100\n", None, "", True),
        ("vm: 100\n", Disarm(freeze=True, complete=False), "", True),
        ("vm: 100\n", Disarm(freeze=True, complete=True), "arm-ha\n", True),
        ("vm: 100\n", Disarm(freeze=True, complete=True), "", False),
        ("# none\n", None, "", False),
    ],
)
async def test_a_node_is_not_renamed_while_ha_is_armed(
    ctx: Context, resources: str, disarm: Disarm | None, orders: str, refused: bool
) -> None:
    assert isinstance(ctx.store, MemoryStore)
    await ctx.store.write("ha/resources.cfg", resources)
    await ctx.store.write(FILE, render_status(ManagerStatus(disarm=disarm), "n1", 0))
    await ctx.store.write(COMMANDS, orders)
    substitute(
        ctx.services,
        Renaming,
        Renaming(ctx.service(Cluster), Mock(LocalName, hostname=lambda: "n1"), Nobody()),
    )
    substitute(ctx.services, Fencing, ManagedGuests(ctx.store, Followers(), lambda vmid: False))
    substitute(ctx.services, TaskRunner, Mock(TaskRunner, running=list))
    request = renaming.rename(ctx, renaming.NewName(node="n1", name="hp", force=True))
    if refused:
        with pytest.raises(Conflict, match="ha-manager crm-command disarm-ha freeze"):
            await request
    else:
        await request


async def test_a_node_is_renamed_with_all_its_files(world: World) -> None:
    certificate = world.store.read("nodes/n3/pve-ssl.pem")
    await rename_node(world.renaming(), "hp", "root@pam", world.log.append)
    assert world.log == list(RENAME.steps)
    assert is_called(world, "hp")
    description, new_certificate = (
        world.store.read("nodes/hp/config"),
        world.store.read("nodes/hp/pve-ssl.pem"),
    )
    assert description is not None and description.text == "description: mine\n"
    assert (
        certificate is not None and new_certificate is not None and new_certificate.data != certificate.data
    )
    former = world.store.read(FORMER)
    assert former is not None and present_name(former.text, "n3") == "hp"
    await rename_node(world.renaming(), "n3", "root@pam", world.log.append)
    assert is_called(world, "n3")


async def test_power_cut_at_any_moment_the_node_has_one_name_afterwards(tmp_path: Path) -> None:
    cut, renamed_count = 0, 0
    while True:
        world = World(tmp_path / str(cut))
        await world.set_up()
        world.cut_at = cut
        try:
            await rename_node(world.renaming(), "hp", "root@pam", world.log.append)
            break
        except PowerCut:
            world.reboot()
        try:
            finished = await recover_rename(world.renaming(), world.log.append)
        except SequenceFailed:
            assert is_called(world, "n3")
            renamed_count += 1
            await rename_node(world.renaming(), "hp", "root@pam", world.log.append)  # a second try works
        else:
            assert finished
        assert is_called(world, "hp"), f"cut at moment {cut}"
        assert not await recover_rename(world.renaming(), world.log.append)
        cut += 1
    assert cut >= 8 and renamed_count == 1, "only a cut after the transaction renames"


async def test_an_answer_that_is_lost_is_looked_for(world: World) -> None:
    world.lose_answers = 1
    await rename_node(world.renaming(), "hp", "root@pam", world.log.append)
    assert is_called(world, "hp")


async def test_a_node_that_was_removed_meanwhile_keeps_its_name(world: World) -> None:
    await world.store.write("corosync.conf", Configuration.read(BEFORE).without_node("n3").bumped().text)
    with pytest.raises(SequenceFailed, match="no longer has a node 'n3'"):
        await rename_node(world.renaming(), "hp", "root@pam", world.log.append)
    assert world.hostname == "n3"


async def test_a_file_that_comes_meanwhile_is_not_left_behind(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    transact = world.store.transact

    async def overtaken(*arguments: Any, **options: Any) -> int:
        monkeypatch.setattr(world.store, "transact", transact)
        await world.store.write("nodes/n3/qemu-server/101.conf", "memory: 64\n")
        return await transact(*arguments, **options)

    monkeypatch.setattr(world.store, "transact", overtaken)
    await rename_node(world.renaming(), "hp", "root@pam", world.log.append)
    assert world.store.read("nodes/hp/qemu-server/101.conf") is not None
