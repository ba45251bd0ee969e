"""Tests on a fake host that creating or joining a cluster is completed or undone, whichever step fails."""

import asyncio
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from built import Nobody
from memory_store import MemoryStore

from kvorum.cluster import service
from kvorum.cluster.host import Host
from kvorum.cluster.join.create_join import (
    CREATE,
    JOIN,
    Cluster,
    changing,
    cluster_on,
    create,
    join,
    node_files_at_start,
    recover,
)
from kvorum.cluster.join.withdrawal import Withdrawal
from kvorum.cluster.keys.node_files import ensure_node_files, node_fingerprint
from kvorum.cluster.rename.local import LocalName
from kvorum.cluster.rename.steps import Renaming
from kvorum.cluster.saga import SequenceFailed, Unfinished
from kvorum.core.errors import Conflict, Unreachable
from kvorum.core.paths import Paths
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.storage.kinds.pbs import keyring
from kvorum.storage.passwords import password_of, put_password
from kvorum.store import Delete, Edit, Member, Membership
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

TEXT = new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "10.0.0.1"})).text
HERE = (Member(name="n1", nodeid=1, address="10.0.0.1", online=True),)
KEY = "a2V5"


class DaemonDied(BaseException):
    """Simulates the death of pvedaemon at the point where it is raised."""


class FakeHost(Host):
    """A host with real files and simulated systemd units.

    Its store starts as a cluster member if /etc/corosync/corosync.conf exists.
    """

    def __init__(self, store: MemoryStore, paths: Paths) -> None:
        super().__init__(store, paths)
        self.memory = store
        self.corosync_runs = False
        self.store_runs = True
        self.fail = self.die = ""
        self.database = paths.database

    async def _reached(self, step: str) -> None:
        if self.die == step:
            raise DaemonDied
        if self.fail == step:
            raise RuntimeError(f"{step} failed")

    async def boot(self) -> None:
        """Start the units, as systemd does. Debian enables Corosync's unit when it installs it."""
        self.corosync_runs = self.configuration.exists()
        await self.restart_store()

    def bring_database_back(self, backup: str) -> None:
        assert not self.store_runs
        super().bring_database_back(backup)

    async def start_corosync(self) -> None:
        self.corosync_runs = True
        await self._reached("start_corosync")

    async def stop_corosync(self) -> None:
        self.corosync_runs = False

    async def stop_store(self) -> None:
        self.store_runs = False
        await self._reached("stop_store")

    async def restart_store(self) -> None:
        self.store_runs = True
        if not self.database.exists():
            self.database.write_text("new")
        cluster = "home" if self.configuration.exists() else None
        self.memory.set_membership(Membership(cluster=cluster, members=HERE, quorate=True, version=2))
        await self._reached("restart_store")

    async def restart_proxy(self) -> None:
        await self._reached("restart_proxy")


class FakePeer:
    def __init__(self) -> None:
        self.listed = False
        self.refuses = False
        self.silent = self.misses_withdrawal = False
        """With ``silent``, the peer adds the joining node, but its answer is lost.

        With ``misses_withdrawal``, the node's withdrawal does not reach the peer.
        """

    async def admit(self) -> dict[str, str]:
        if self.silent:
            self.listed = True
            raise Unreachable("10.0.0.9: no answer in time")
        if self.refuses:
            raise RuntimeError("can't add existing node 'n1'")
        self.listed = True
        return {"configuration": TEXT, "key": KEY}

    async def withdraw(self) -> None:
        if self.misses_withdrawal:
            raise Unreachable("10.0.0.9: no answer in time")
        self.listed = False


@pytest.fixture
def node(tmp_path: Path) -> tuple[Cluster, FakeHost, MemoryStore]:
    paths, store = Paths.under(tmp_path), MemoryStore("n1")
    paths.database.write_text("old")
    paths.database.with_name("config.db-wal").write_text("wal")
    host = FakeHost(store, paths)
    return cluster_on(store, paths, CLUSTER_FILES, lambda: None, host), host, store


def alone_as_before(host: FakeHost, store: MemoryStore) -> bool:
    assert host.database.read_text() == "old"
    assert host.database.with_name("config.db-wal").read_text() == "wal"
    assert not host.corosync_runs and host.store_runs
    assert not host.configuration.exists() and not host.authkey.exists()
    assert store.read("corosync.conf") is None
    assert store.membership.cluster is None
    return True


async def test_create_makes_a_cluster_of_one(node: tuple[Cluster, FakeHost, MemoryStore]) -> None:
    cluster, host, store = node
    log: list[str] = []
    await create(cluster, TEXT, log.append)
    assert log == list(CREATE.steps)
    file = store.read("corosync.conf")
    assert file is not None and file.text == TEXT == host.configuration.read_text()
    assert len(host.authkey.read_bytes()) == 256
    assert host.authkey.stat().st_mode & 0o777 == 0o400
    assert host.database.read_text() == "old"
    assert store.read("nodes/n1/pve-ssl.pem") is not None
    assert cluster.journal.load() is None


@pytest.mark.parametrize("fail", ["start_corosync"])
async def test_a_create_that_fails_leaves_the_node_as_it_was(
    node: tuple[Cluster, FakeHost, MemoryStore], fail: str
) -> None:
    cluster, host, store = node
    host.fail = fail
    with pytest.raises(SequenceFailed, match="start corosync: start_corosync failed"):
        await create(cluster, TEXT, lambda _line: None)
    assert alone_as_before(host, store)


async def test_an_admins_own_authkey_survives_a_failed_create(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    cluster, host, _ = node
    host.write_authkey(b"mine")
    host.fail = "start_corosync"
    with pytest.raises(SequenceFailed):
        await create(cluster, TEXT, lambda _line: None)
    assert host.authkey.read_bytes() == b"mine"


async def test_join_takes_the_clusters_configuration_and_sets_its_own_database_aside(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    cluster, host, _ = node
    peer, log = FakePeer(), list[str]()
    await join(cluster, peer, log.append)
    assert log == list(JOIN.steps)
    assert host.authkey.read_bytes() == b"key"
    assert host.configuration.read_text() == TEXT
    assert host.database.read_text() == "new"
    (backup,) = host.backups.iterdir()
    assert (backup / "config.db").read_text() == "old"
    assert host.corosync_runs and host.store_runs and peer.listed


async def test_a_storage_that_comes_with_a_joining_node_keeps_its_secrets(
    node: tuple[Cluster, FakeHost, MemoryStore], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, host, store = node
    own_storage, both = (f"cifs: {id}\n\tserver nas\n\tshare {id}\n\tusername me\n" for id in ("own", "both"))
    await store.write("storage.cfg", f"{own_storage}\n{both}\npbs: lost\n\tserver a\n")
    await store.transact(put_password("lost", "secret"))
    await store.write(lost_key := "priv/storage/lost.enc", "the key for 'pvesm add'")
    await store.transact([*put_password("own", "secret"), *put_password("both", "mine")])
    await store.write(key := "priv/storage/own.enc", "the key")

    async def the_clusters_files_arrive() -> None:
        await store.write("storage.cfg", f"{both}\n{own_storage}\tnodes n1\n")
        await store.transact([Delete("priv/storage/own.pw"), *put_password("both", "theirs")])
        await store.transact([Delete(key)])

    monkeypatch.setattr(host, "start_corosync", the_clusters_files_arrive)
    await join(cluster, FakePeer(), lambda _line: None)
    assert (password_of(store, "own"), password_of(store, "both")) == ("secret", "theirs")
    assert keyring.saved(store) == {key: "the key", lost_key: "the key for 'pvesm add'"}


async def test_a_joining_node_keeps_what_renews_its_certificate(
    node: tuple[Cluster, FakeHost, MemoryStore], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, host, store = node
    own = {"nodes/n1/config": "acme: domains=n1.example.com\n", "priv/acme/default": "the account"}
    for path, text in own.items():
        await store.write(path, text)
    monkeypatch.setattr(host, "start_corosync", lambda: store.transact([Delete(path) for path in own]))
    await join(replace(cluster, files=CLUSTER_FILES), FakePeer(), lambda _line: None)
    assert {path: Edit(store).text(path) for path in own} == own


@pytest.mark.parametrize("fail", ["stop_store", "start_corosync", "restart_store"])
async def test_a_join_that_fails_leaves_nothing_half_joined(
    node: tuple[Cluster, FakeHost, MemoryStore], fail: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, host, store = node
    peer = FakePeer()
    host.fail = fail

    async def recovers(restart=host.restart_store) -> None:  # type: ignore[no-untyped-def]
        try:
            await restart()
        finally:
            host.fail = ""

    monkeypatch.setattr(host, "restart_store", recovers)
    with pytest.raises(SequenceFailed, match=f"{fail} failed"):
        await join(cluster, peer, lambda _line: None)
    assert alone_as_before(host, store)
    assert not peer.listed


async def test_a_peer_that_refuses_changes_nothing(node: tuple[Cluster, FakeHost, MemoryStore]) -> None:
    cluster, host, store = node
    peer = FakePeer()
    peer.refuses = True
    with pytest.raises(SequenceFailed, match="can't add existing node"):
        await join(cluster, peer, lambda _line: None)
    assert alone_as_before(host, store)


@pytest.mark.parametrize("die", ["stop_store", "start_corosync", "restart_store"])
async def test_a_join_broken_off_by_the_daemons_end_is_undone_at_its_next_start(
    node: tuple[Cluster, FakeHost, MemoryStore], die: str
) -> None:
    cluster, host, store = node
    host.die = die
    with pytest.raises(DaemonDied):
        await join(cluster, FakePeer(), lambda _line: None)
    host.die = ""
    log: list[str] = []
    with pytest.raises(SequenceFailed, match="interrupted, because pvedaemon ended"):
        await recover(cluster, log.append)
    assert alone_as_before(host, store)
    assert any("pvecm delnode" in line for line in log)
    await recover(cluster, log.append)


@pytest.mark.parametrize(
    ("kind", "step"),
    [(plan.kind, step) for plan in (CREATE, JOIN) for step in plan.steps[: plan.steps.index(plan.commit)]],
)
async def test_a_change_is_undone_although_a_boot_has_started_the_units(
    node: tuple[Cluster, FakeHost, MemoryStore], monkeypatch: pytest.MonkeyPatch, kind: str, step: str
) -> None:
    cluster, host, store = node
    log, save = list[str](), cluster.journal.save

    def cut_after_the_step(*record: object) -> None:
        if step in log:
            raise DaemonDied
        save(*record)

    with monkeypatch.context() as patch, pytest.raises(DaemonDied):
        patch.setattr(cluster.journal, "save", cut_after_the_step)
        await (
            create(cluster, TEXT, log.append) if kind == "create" else join(cluster, FakePeer(), log.append)
        )
    await host.boot()
    if host.corosync_runs:
        with monkeypatch.context() as patch, pytest.raises(OSError, match="no bus"):
            patch.setattr(host, "stop_corosync", AsyncMock(side_effect=OSError("no bus")))
            await recover(cluster, log.append)
        assert host.store_runs
    await node_files_at_start(store, cluster.paths)
    assert bool(node_fingerprint(store, "n1")) == (kind == "create"), "a certificate prevents the withdrawal"
    with pytest.raises(SequenceFailed, match="interrupted"):
        await recover(cluster, log.append)
    assert alone_as_before(host, store)


@pytest.mark.parametrize("kind", ["create", "join"])
async def test_the_files_come_back_although_systemd_refuses_everything(
    node: tuple[Cluster, FakeHost, MemoryStore], monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    cluster, host, _ = node

    def log(line: str) -> None:
        if line == "start corosync":
            for name in ("start_corosync", "stop_corosync", "stop_store", "restart_store"):
                monkeypatch.setattr(host, name, AsyncMock(side_effect=OSError("no bus")))

    with pytest.raises(SequenceFailed, match="not all changes were reverted: no bus"):
        await (create(cluster, TEXT, log) if kind == "create" else join(cluster, FakePeer(), log))
    assert not host.configuration.exists() and not host.authkey.exists()
    assert host.database.read_text() == "old"


@pytest.mark.parametrize("failing", ["stop_store", "bring_database_back"])
async def test_a_failed_join_keeps_its_journal_until_the_old_database_is_back(
    node: tuple[Cluster, FakeHost, MemoryStore], monkeypatch: pytest.MonkeyPatch, failing: str
) -> None:
    cluster, host, store = node

    def log(line: str) -> None:
        if line == "start pve-cluster service":
            monkeypatch.setattr(host, "fail", "restart_store")
            monkeypatch.setattr(host, failing, Mock(side_effect=OSError("it hangs")))

    with pytest.raises(Unfinished, match=r"restart_store failed; .*it hangs.* keeps trying"):
        await join(cluster, FakePeer(), log)
    monkeypatch.undo()
    with pytest.raises(SequenceFailed, match="restart_store failed"):
        await recover(cluster, lambda _line: None)
    assert alone_as_before(host, store)


NOTES = {"host": "10.0.0.9", "fingerprint": ":".join(["AB"] * 32), "secret": "00" * 16}


@pytest.mark.parametrize("silent", [False, True])
async def test_a_peer_that_misses_the_withdrawal_gets_it_later(
    node: tuple[Cluster, FakeHost, MemoryStore], monkeypatch: pytest.MonkeyPatch, silent: bool
) -> None:
    cluster, host, store = node
    peer, withdrawals = FakePeer(), list[Withdrawal]()
    peer.silent, peer.misses_withdrawal, host.fail = silent, True, "stop_store"
    with pytest.raises(
        SequenceFailed, match="not all changes were reverted: 10\\.0\\.0\\.9 may still list this node 'n1'"
    ):
        await join(cluster, peer, lambda _line: None, NOTES)
    assert alone_as_before(host, store) and peer.listed

    async def withdraw(withdrawal: Withdrawal) -> None:
        withdrawals.append(withdrawal)

    monkeypatch.setattr(service, "_send_withdrawal", withdraw)
    assert not await service.finish(
        cluster, Renaming(cluster, LocalName(cluster.paths, cluster.host), Nobody())
    )
    (received,) = withdrawals
    assert (received.node, received.secret, received.cluster) == ("n1", "00" * 16, "" if silent else "home")


async def test_an_earlier_joins_withdrawal_does_not_remove_a_new_join(
    node: tuple[Cluster, FakeHost, MemoryStore], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, _host, _store = node
    stored = Withdrawal.of("n1", NOTES)
    assert stored is not None
    cluster.withdrawals.add(stored)
    withdrawing, stopped = asyncio.Event(), asyncio.Event()

    async def withdraw(withdrawal: Withdrawal) -> None:
        withdrawing.set()
        try:
            await asyncio.Event().wait()
        finally:
            stopped.set()

    monkeypatch.setattr(service, "_send_withdrawal", withdraw)
    finishing = asyncio.create_task(
        service.finish(cluster, Renaming(cluster, LocalName(cluster.paths, cluster.host), Nobody()))
    )
    await withdrawing.wait()
    await join(cluster, FakePeer(), lambda _line: None, NOTES)
    assert await finishing and stopped.is_set()


async def test_a_step_that_failed_after_the_commit_is_retried_without_a_restart(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    cluster, host, _store = node
    host.fail = "restart_proxy"
    with pytest.raises(Unfinished, match="restart pveproxy: restart_proxy failed; this step can't be undone"):
        await join(cluster, FakePeer(), lambda _line: None)
    with pytest.raises(Conflict, match="a join of this node is still running"):
        await create(cluster, TEXT, lambda _line: None)
    assert await service.finish(
        cluster, Renaming(cluster, LocalName(cluster.paths, cluster.host), Nobody())
    ), "it fails again, and is not given up"
    host.fail = ""
    assert not await service.finish(
        cluster, Renaming(cluster, LocalName(cluster.paths, cluster.host), Nobody())
    )
    assert cluster.journal.load() is None


async def test_two_changes_of_one_node_are_not_made_at_once(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    cluster, _host, _store = node
    async with changing(cluster):
        with pytest.raises(Conflict, match="another cluster change is running on this node"):
            await create(cluster, TEXT, lambda _line: None)


async def test_a_join_broken_off_after_its_commit_is_finished(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    cluster, host, store = node
    host.die = "restart_proxy"
    with pytest.raises(DaemonDied):
        await join(cluster, FakePeer(), lambda _line: None)
    host.die = ""
    await recover(cluster, lambda _line: None)
    assert host.database.read_text() == "new" and host.corosync_runs
    assert cluster.journal.load() is None
    assert store.read("nodes/n1/pve-ssl.pem") is not None


async def test_a_join_cancels_only_the_unanswered_withdrawals_for_its_own_cluster(
    node: tuple[Cluster, FakeHost, MemoryStore],
) -> None:
    cluster, _, store = node
    await ensure_node_files(store, cluster.paths, addresses=["10.0.0.1"], fqdn="n1")
    peers = {
        "10.0.0.1": "AA",  # an address in corosync.conf
        "peer.example.org": "BB",  # the peer of the successful join
        "alias.example.org": node_fingerprint(store, "n1").lower(),
        "other.example.org": "CC",
    }
    for host, fingerprint in peers.items():
        cluster.withdrawals.add(Withdrawal("n1", host, fingerprint, "secret", "", 0.0))
    await join(cluster, FakePeer(), lambda _line: None, {"host": "peer.example.org", "fingerprint": "DD"})
    assert [withdrawal.host for withdrawal in cluster.withdrawals.read()] == ["other.example.org"]
