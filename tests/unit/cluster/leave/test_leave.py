"""Tests how a node is removed from the store, leaves step by step, and learns of its removal."""

import asyncio
from pathlib import Path

import pytest
from driven_clock import elapse
from memory_store import MemoryStore

from kvorum.api.access import read_users
from kvorum.api.declaration import Context
from kvorum.cluster.host import Host
from kvorum.cluster.join import join_token
from kvorum.cluster.join.create_join import Cluster, cluster_on
from kvorum.cluster.join.join_token import Tokens
from kvorum.cluster.keys.node_files import ensure_node_files
from kvorum.cluster.leave import removed, returned, steps
from kvorum.cluster.leave.removal import own_fingerprint, remove
from kvorum.cluster.leave.removed import Removed
from kvorum.cluster.leave.steps import LEAVE, leave, recover_leave
from kvorum.cluster.methods import leaving
from kvorum.cluster.qdevice.device import Device, with_device
from kvorum.cluster.saga import SequenceFailed
from kvorum.core.errors import Conflict, OutcomeUnknown
from kvorum.core.paths import Paths
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.storage import old_keys
from kvorum.store import Delete, Member, Membership
from kvorum.store.corosync import Configuration, ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

N1 = ConfiguredNode("n1", 1, 1, {0: "10.0.0.1"})
N3 = ConfiguredNode("n3", 3, 1, {0: "10.0.0.3"})
MEMBERS = tuple(Member(n.name, n.nodeid, n.addresses[0], True) for n in (N1, N3))


class DaemonDied(BaseException):
    """Simulates the death of pvedaemon at the point where it is raised."""


class FakeHost(Host):
    """A host with real files and simulated systemd units."""

    def __init__(self, store: MemoryStore, paths: Paths) -> None:
        super().__init__(store, paths)
        self.memory, self.database = store, paths.database
        self.corosync_runs = self.store_runs = True
        self.die = ""

    def _reached(self, step: str) -> None:
        if self.die == step:
            raise DaemonDied

    async def stop_corosync(self) -> None:
        self.corosync_runs = False
        self._reached("stop_corosync")

    async def stop_store(self) -> None:
        self.store_runs = False
        self._reached("stop_store")

    def set_database_aside(self, backup: str) -> None:
        self._reached("set_aside")
        assert not self.store_runs
        super().set_database_aside(backup)

    async def restart_store(self) -> None:
        if not self.database.exists():
            self.database.write_text("fresh")
        self.memory.set_membership(Membership(None, (MEMBERS[1],), True, 9))
        self._reached("restart_store")

    async def restart_proxy(self) -> None:
        self._reached("restart_proxy")


@pytest.fixture
async def node(tmp_path: Path) -> tuple[Cluster, FakeHost, MemoryStore]:
    """Returns node n3 of a cluster of n1 and n3."""
    paths, store = Paths.under(tmp_path), MemoryStore("n3")
    text = new_cluster("home", N1).with_node(N3).text
    await store.write("corosync.conf", text)
    await ensure_node_files(store, paths, addresses=["10.0.0.3"])
    store.set_membership(Membership("home", MEMBERS, True, 2))
    host = FakeHost(store, paths)
    host.write_configuration(text)
    host.write_authkey(b"key")
    paths.database.write_text("the cluster's")
    paths.database.with_name("config.db-wal").write_text("wal")
    return cluster_on(store, paths, CLUSTER_FILES, lambda: None, host), host, store


def nobody_was_asked(*_: object) -> object:
    raise AssertionError("no node had to be asked")


def is_standalone(host: FakeHost) -> bool:
    assert host.database.read_text() == "fresh" and not host.corosync_runs
    assert not host.configuration.exists() and not host.authkey.exists() and not host.removed.exists()
    (backup,) = host.backups.iterdir()
    assert (backup / "config.db").read_text() == "the cluster's"
    assert (backup / "config.db-wal").read_text() == "wal"
    return True


async def test_a_qdevice_that_does_not_suit_the_remaining_nodes_is_reported() -> None:
    store = MemoryStore("n1")
    text = new_cluster("home", N1).with_node(N3)
    await store.write("corosync.conf", with_device(text, Device("10.0.0.9", "ffsplit", 1)).text)
    done = await remove(store, CLUSTER_FILES, "n3", "root@pam")
    assert done is not None
    assert any("ffsplit with 1 vote, which does not fit 1 node; set it up" in note for note in done.notes)


async def test_only_the_name_of_a_removed_node_remains_in_the_list_of_former_nodes(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    _, _, store = node
    await store.write("nodes/n3/priv/secret", b"x")
    await store.write("storage.cfg", "dir: a\n\tpath /a\n\tnodes n3\n")
    fingerprint = own_fingerprint(store, "n3")
    done = await remove(store, CLUSTER_FILES, "n3", "root@pam")
    assert done is not None and "storage 'a' existed only on node 'n3'" in done.notes[0]
    assert store.names("nodes") == () and store.read("storage.cfg").text == ""  # type: ignore[union-attr]
    file = store.read("corosync.conf")
    assert file is not None and [n.name for n in Configuration.read(file.text).nodes] == ["n1"]
    notice = store.read(removed.FILE)
    assert notice is not None and removed.find(notice.text, fingerprint.lower()) is not None
    assert await remove(store, CLUSTER_FILES, "n3", "root@pam") is None


async def test_guests_that_are_removed_with_their_node_lose_their_permissions_and_pool(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    _, _, store = node
    await store.write("nodes/n3/qemu-server/100.conf", "memory: 64\n")
    acl = "".join(f"acl:1:{path}:joe@pve:PVEVMUser:\n" for path in ("/nodes/n3", "/vms/100", "/vms/101"))
    await store.write("user.cfg", f"user:joe@pve:1:0::::::\npool:web::100,101::\n{acl}")
    await remove(store, CLUSTER_FILES, "n3", "root@pam", ("100",))
    users = read_users(store)
    assert [grant.path for grant in users.grants] == ["/vms/101"] and users.pools["web"].vms == {101}


async def test_guests_that_are_removed_with_their_node_leave_ha_and_the_backup_jobs(ctx: Context) -> None:
    store = ctx.store
    assert isinstance(store, MemoryStore)
    files = {
        "ha/resources.cfg": ("vm: 100\n\nvm: 101\n", "vm: 101\n"),
        "ha/rules.cfg": tuple(
            f"node-affinity: a\n\tnodes n1\n\tresources {sids}\n" for sids in ("vm:100,vm:101", "vm:101")
        ),
        "jobs.cfg": ("vzdump: a\n\tvmid 100,101\n", "vzdump: a\n\tvmid 101\n"),
        # With 'remove_job', the target would remove the last copy of VM 100.
        "replication.cfg": ("local: 100-0\n\ttarget n1\n\nlocal: 101-0\n\ttarget n3\n", ""),
    }
    for path, (before, _) in files.items():
        await store.write(path, before)
    await store.write("corosync.conf", new_cluster("home", N1).with_node(N3).text)
    await store.write("nodes/n3/qemu-server/100.conf", "memory: 64\n")
    certificate = store.read("nodes/n1/pve-ssl.pem")
    assert certificate is not None
    await store.write("nodes/n3/pve-ssl.pem", certificate.data)
    with pytest.raises(Conflict, match="VM 100 has no usable replica; 'qm timeline 100'"):
        await leaving.delnode(ctx, leaving.Removal(node="n3"))
    losses = str(await leaving.delnode(ctx, leaving.Removal(node="n3", force=True)))
    assert "replication job '101-0' was" in losses and "configuration of VM 100 was deleted" in losses
    for path, (_, after) in files.items():
        file = store.read(path)
        assert file is not None and file.text == after


async def test_the_records_of_a_removed_node_and_its_guests_go_with_it(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    _, _, store = node
    for path in ("ha/fence/n1", "ha/fence/n3", "copies/100", "copies/101"):
        await store.write(path, "{}")
    await store.write("nodes/n3/qemu-server/100.conf", "memory: 64\n")
    await remove(store, CLUSTER_FILES, "n3", "root@pam", ("100",))
    assert store.names("ha/fence") == ("n1",) and store.names("copies") == ("101",)


async def test_the_password_of_a_removed_storage_is_deleted_unless_it_decrypts_backups(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    _, _, store = node
    await store.write(
        "storage.cfg",
        "cifs: own\n\tserver a\n\tshare b\n\tnodes n3\n\n"
        "cifs: both\n\tserver a\n\tshare c\n\tnodes n1,n3\n\n"
        "restic: vault\n\trepository /r\n\tnodes n3\n",
    )
    for name in ("own.pw", "both.pw", "vault.pw", "vault.login"):
        await store.write(f"priv/storage/{name}", "password=x\n")
    done = await remove(store, CLUSTER_FILES, "n3", "root@pam")
    assert sorted(store.names("priv/storage")) == ["both.pw", "old-keys"]
    assert old_keys.newest(store, "restic:/r").password == "x"
    assert done is not None and any("the password of storage 'vault' stays" in note for note in done.notes)


async def test_a_nodes_join_token_is_removed_with_the_node(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    _, _, store = node
    tokens, used_token, _ = Tokens().with_new_token("root@pam", 10, 1.0)
    tokens, other, _ = tokens.bind_to_node(used_token, "n3", 2.0).with_new_token("root@pam", 10, 3.0)
    await store.write(join_token.FILE, tokens.text())
    await remove(store, CLUSTER_FILES, "n3", "root@pam")
    file = store.read(join_token.FILE)
    assert file is not None and Tokens.read(file.text).rows == (other,)


async def test_a_node_whose_join_never_ended_keeps_its_token(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    _, _, store = node
    await store.transact([Delete("nodes/n3/pve-ssl.pem")])
    tokens, used_token, _ = Tokens().with_new_token("root@pam", 10, 1.0)
    text = tokens.bind_to_node(used_token, "n3", 2.0).text()
    await store.write(join_token.FILE, text)
    await remove(store, CLUSTER_FILES, "n3", "root@pam")
    file = store.read(join_token.FILE)
    assert file is not None and file.text == text


async def test_a_guest_that_arrives_at_the_last_moment_prevents_its_nodes_removal(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    _, _, store = node
    await store.write("nodes/n3/qemu-server/100.conf", "memory: 64\n")
    with pytest.raises(Conflict, match="VM 100 moved to node 'n3' in the meantime"):
        await remove(store, CLUSTER_FILES, "n3", "root@pam")
    assert await remove(store, CLUSTER_FILES, "n3", "root@pam", ("100",)) is not None
    assert store.read("nodes/n3/qemu-server/100.conf") is None


async def test_a_node_leaves_and_becomes_standalone(node: tuple[Cluster, FakeHost, MemoryStore]) -> None:
    cluster, host, _ = node
    log: list[str] = []
    await leave(cluster, "root@pam", log.append, removed=False, last=False)
    assert log == list(LEAVE.steps) and is_standalone(host) and cluster.journal.load() is None


async def test_the_last_node_keeps_its_files(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    cluster, host, store = node
    await remove(store, CLUSTER_FILES, "n1", "root@pam")
    await store.write("nodes/n3/qemu-server/100.conf", "memory: 64\n")
    await leave(cluster, "root@pam", lambda _: None, removed=False, last=True)
    assert host.database.read_text() == "the cluster's"
    assert store.read("corosync.conf") is None
    assert store.read("nodes/n3/qemu-server/100.conf") is not None


@pytest.mark.parametrize(
    "die", ["stop_corosync", "stop_store", "set_aside", "restart_store", "restart_proxy"]
)
async def test_a_leave_broken_off_after_the_list_is_finished_at_the_next_start(
    node: tuple[Cluster, FakeHost, MemoryStore], die: str
) -> None:
    cluster, host, _ = node
    host.die = die
    with pytest.raises(DaemonDied):
        await leave(cluster, "root@pam", lambda _: None, removed=False, last=False)
    if die == "restart_store":
        host.database.write_text("fresh")
    host.die, host.store_runs = "", True  # a boot starts the store
    await recover_leave(cluster, lambda _: None)
    assert is_standalone(host) and cluster.journal.load() is None


async def test_a_resumed_leave_stops_the_store_again_although_corosyncs_file_was_deleted_by_hand(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    cluster, host, _ = node
    host.die = "set_aside"
    with pytest.raises(DaemonDied):
        await leave(cluster, "root@pam", lambda _: None, removed=False, last=False)
    host.remove_configuration()
    host.die, host.store_runs, log = "", True, list[str]()
    await recover_leave(cluster, log.append)
    assert "stop pve-cluster service" in log and is_standalone(host)


@pytest.mark.parametrize("die", ["restart_store", "restart_proxy"])
async def test_a_resumed_leave_keeps_the_new_database(
    node: tuple[Cluster, FakeHost, MemoryStore], die: str
) -> None:
    cluster, host, _ = node
    host.die = die
    with pytest.raises(DaemonDied):
        await leave(cluster, "root@pam", lambda _: None, removed=False, last=False)
    host.die = ""
    host.database.write_text("has the new certificate")
    await recover_leave(cluster, lambda _: None)
    assert host.database.read_text() == "has the new certificate"


@pytest.mark.parametrize("committed", [True, False])
async def test_an_answer_that_was_lost_is_asked_for(
    node: tuple[Cluster, FakeHost, MemoryStore], committed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, host, _ = node

    async def lost(*_: object) -> None:
        raise OutcomeUnknown("the cluster changed")

    async def ask(_: object) -> Removed | None:
        return Removed("n3", "AA", 1, "root@pam") if committed else None

    monkeypatch.setattr(steps, "remove", lost)
    monkeypatch.setattr(steps, "ask_if_removed", ask)
    work = leave(cluster, "root@pam", lambda _: None, removed=False, last=False)
    if committed:
        await work
        assert is_standalone(host)
    else:
        with pytest.raises(SequenceFailed, match="this node is still in it; try again"):
            await work
        assert host.corosync_runs and host.configuration.exists()
        assert cluster.journal.load() is None


async def test_the_watch_for_a_removal_outlasts_an_unreadable_journal(
    node: tuple[Cluster, FakeHost, MemoryStore], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, _, store = node
    requested = asyncio.Event()

    async def ask(_: object) -> None:
        requested.set()

    monkeypatch.setattr(returned, "ask_if_removed", ask)
    cluster.paths.state.mkdir(parents=True, exist_ok=True)
    (cluster.paths.state / "cluster-change.json").write_text("garbage")
    store.set_membership(Membership("home", MEMBERS, False, 3, "no quorum"))
    watching = asyncio.create_task(returned.watch_for_removal(cluster))
    try:
        for _turn in range(20):
            await asyncio.sleep(0)
        assert not watching.done() and not requested.is_set()
        cluster.journal.clear()
        await elapse(returned.RETRY_S)
        await asyncio.wait_for(requested.wait(), 5)
    finally:
        watching.cancel()


async def test_a_removed_node_stops_its_corosync_and_reports_why(
    node: tuple[Cluster, FakeHost, MemoryStore], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, host, store = node
    requested = asyncio.Event()

    async def ask(_: object) -> Removed | None:
        requested.set()
        return Removed("n3", "AA", 1_790_000_000, "root@pam")

    monkeypatch.setattr(returned, "ask_if_removed", ask)
    stopped = asyncio.Event()
    stop = host.stop_corosync

    async def stop_and_signal() -> None:
        await stop()
        stopped.set()

    monkeypatch.setattr(host, "stop_corosync", stop_and_signal)
    watching = asyncio.create_task(returned.watch_for_removal(cluster))
    try:
        await asyncio.sleep(0)
        assert not requested.is_set()
        store.set_membership(Membership("home", MEMBERS, False, 3, "no quorum"))
        await asyncio.wait_for(stopped.wait(), 5)
    finally:
        watching.cancel()
    assert not host.corosync_runs
    assert "was removed from cluster 'home' by root@pam" in host.removed.read_text()


def test_the_list_of_former_nodes_is_bounded_and_ignores_garbage() -> None:
    text = "garbage"
    for n in range(removed.MAX_ENTRIES + 5):
        text = removed.added(text, Removed(f"n{n}", f"{n:02X}", n, "root@pam"))
    rows = removed.read(text)
    assert len(rows) == removed.MAX_ENTRIES and rows[-1].node == "n104" and rows[0].node == "n5"
    assert removed.read("[1]") == ()
