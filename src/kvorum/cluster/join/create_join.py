"""Creates or joins a cluster, step by step. Finishes or undoes an interrupted creation or join.

When a node creates a cluster, the store keeps its database and switches from local mode to cluster mode. When
a node joins, its database is moved to a backup and replaced by a copy of the cluster's database.

The steps run in pvedaemon. The store runs in a separate daemon, pve-cluster. So when a step restarts
pve-cluster, pvedaemon keeps running and reconnects to the store. The module ``saga`` carries out the steps,
and the module ``peer`` calls the cluster member that admits the joining node.
"""

from __future__ import annotations

import asyncio
import base64
import binascii
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Protocol

from kvorum.cluster.host import Host
from kvorum.cluster.join import jobs_and_pools
from kvorum.cluster.join.containers import containers, keep_containers
from kvorum.cluster.join.storage_secrets import keep_storage_secrets, storage_secrets
from kvorum.cluster.join.vmid_remap import Renumbering
from kvorum.cluster.join.vmid_remap import carry_out as move_guests
from kvorum.cluster.join.withdrawal import Withdrawal, Withdrawals
from kvorum.cluster.keys.certificates import CertificateError
from kvorum.cluster.keys.node_files import ensure_node_files, node_fingerprint
from kvorum.cluster.keys.page_certificate import keep_page_certificate, page_certificate
from kvorum.cluster.saga import Journal, Plan, State, Step, carry_out, interrupted
from kvorum.cluster.votes.quorum_wait import wait_quorate
from kvorum.core.errors import AuthenticationError, Conflict, KvorumError, Unreachable
from kvorum.core.paths import Paths
from kvorum.storage import Storages
from kvorum.store import Delete, Expect, Store, Write, edit_files
from kvorum.store.cluster_files import ClusterFiles
from kvorum.store.corosync import Configuration

QUORUM_WAIT_S = 60.0
CONFIGURATION = "corosync.conf"
Log = Callable[[str], None]

RENUMBER = "give guests free ids"
"""The name of a join's optional first step, which renumbers guests if their ids are already taken."""
_WRITE_CREATED, _WRITE_JOINED = "write corosync configuration to /etc/corosync", "write corosync files"
_STOP_STORE = "stop pve-cluster service"


class Peer(Protocol):
    """The node that admits this one."""

    async def admit(self) -> Mapping[str, str]:
        """Ask the cluster to admit this node. Returns the values to record in the join's journal.

        The values are ``configuration`` (corosync.conf), ``key`` (Corosync's key in base64), and any secret
        that ``withdraw`` needs.
        """
        ...

    async def withdraw(self) -> None:
        """Undo ``admit`` after a failed join: ask the cluster to remove this node from the list of nodes."""
        ...


@dataclass(frozen=True, slots=True)
class Cluster:
    """The store, host, journal and locks with which this node creates, joins or leaves a cluster."""

    store: Store
    paths: Paths
    files: ClusterFiles
    host: Host
    journal: Journal
    withdrawals: Withdrawals
    on_database_replaced: Callable[[], None]
    """Called just before a join or a leave replaces the store's database."""
    change_lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held while this node runs or recovers a cluster change.

    The cluster changes are: creating, joining or leaving a cluster, and renaming this node.
    """
    change_started: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when a cluster change begins on this node."""
    change_ended: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when a cluster change has ended, successfully or not.

    The event wakes a background task, which finishes any remaining work (``service.finish``).
    """

    def set_database_aside(self, backup: str) -> None:
        """Move the store's database to the directory ``backup``. The caller must first stop the store."""
        self.on_database_replaced()
        self.host.set_database_aside(backup)


def cluster_on(
    store: Store,
    paths: Paths,
    files: ClusterFiles,
    on_database_replaced: Callable[[], None],
    host: Host | None = None,
) -> Cluster:
    """Returns this node's ``Cluster``, which keeps its records in the state directory."""
    withdrawals = Withdrawals(paths.state / "cluster-withdrawals.json")
    return Cluster(
        store, paths, files, host or Host(store, paths), _journal(paths), withdrawals, on_database_replaced
    )


def _journal(paths: Paths) -> Journal:
    return Journal(paths.state / "cluster-change.json")


async def node_files_at_start(store: Store, paths: Paths) -> None:
    """Create this node's keys and certificates, unless a join is unfinished. Raises like ``edit_files``.

    A certificate tells the cluster that a node has joined. So it would keep a node whose join is undone.
    """
    with suppress(KvorumError):  # the recovery reports an unreadable journal
        if (unfinished := _journal(paths).load()) and unfinished[0] == JOIN.kind:
            return
    await ensure_node_files(store, paths)


def check_no_cluster_change(cluster: Cluster) -> None:
    """Raise ``Conflict`` if this node has an unfinished cluster change, such as a join."""
    unfinished = cluster.journal.load()
    if unfinished is not None:
        raise Conflict(
            f"a {unfinished[0]} of this node is still running or being undone; try again when it has ended "
            "('journalctl -u pvedaemon' shows the progress)"
        )
    if cluster.change_lock.locked():
        raise Conflict("another cluster change is running on this node; try again when it has ended")


@asynccontextmanager
async def changing(cluster: Cluster) -> AsyncIterator[None]:
    """Hold the lock for a cluster change. Raises ``Conflict`` if another change is unfinished."""
    check_no_cluster_change(cluster)
    async with cluster.change_lock:
        cluster.change_started.set()
        try:
            yield
        finally:
            cluster.change_ended.set()


@dataclass(frozen=True, slots=True)
class Creation:
    """The actions of the steps in ``CREATE``."""

    cluster: Cluster
    notes: dict[str, str]

    async def make_key(self) -> None:
        self.cluster.host.make_authkey()

    async def remove_key(self) -> None:
        if self.notes.get("authkey") == "made":
            self.cluster.host.remove_authkey()

    async def write_store(self) -> None:
        await self.cluster.store.transact(
            [Write(CONFIGURATION, self.notes["configuration"].encode())],
            [Expect(CONFIGURATION, None)],
            who="pvecm create",
        )

    async def remove_from_store(self) -> None:
        store = self.cluster.store
        file = store.read(CONFIGURATION)
        if file is not None and file.text == self.notes["configuration"]:
            await store.transact([Delete(CONFIGURATION)], [Expect(CONFIGURATION, file.version)])

    async def write_local(self) -> None:
        self.cluster.host.write_configuration(self.notes["configuration"])

    async def remove_local(self) -> None:
        self.cluster.host.remove_configuration()
        await self.cluster.host.restart_store()
        await wait_quorate(self.cluster.store, QUORUM_WAIT_S, cluster=False)

    async def node_files(self) -> None:
        await ensure_node_files(self.cluster.store, self.cluster.paths)


CREATE: Plan[Creation] = Plan(
    "create",
    (
        Step("generate corosync authentication key", Creation.make_key, Creation.remove_key),
        Step("write corosync configuration to the store", Creation.write_store, Creation.remove_from_store),
        Step(_WRITE_CREATED, Creation.write_local, Creation.remove_local),
        Step(
            "start corosync",
            lambda steps: steps.cluster.host.start_corosync(),
            lambda steps: steps.cluster.host.stop_corosync(),
        ),
        Step("restart pve-cluster", lambda steps: steps.cluster.host.restart_store()),
        Step("wait for quorum", lambda steps: wait_quorate(steps.cluster.store, QUORUM_WAIT_S, cluster=True)),
        Step("generate node files", Creation.node_files),
    ),
    commit="generate node files",
)


@dataclass(frozen=True, slots=True)
class Joining:
    """The actions of the steps in ``JOIN``."""

    cluster: Cluster
    peer: Peer
    notes: dict[str, str]
    log: Log

    async def request(self) -> None:
        try:
            self.notes.update(await self.peer.admit())
        except Unreachable:
            raise
        except KvorumError:
            self.notes["refused"] = "1"
            raise

    async def withdraw(self) -> None:
        node = self.cluster.store.node
        try:
            await self.peer.withdraw()
        except (KvorumError, OSError) as error:
            if self.notes.get("refused") and isinstance(error, AuthenticationError):
                return  # the peer never listed this node, so there is nothing to undo
            withdrawal = Withdrawal.of(node, self.notes)
            if withdrawal is None:
                raise
            self.cluster.withdrawals.add(withdrawal)
            raise KvorumError(
                f"{withdrawal.host} may still list this node '{node}' and can't be told to remove it "
                f"({error}); this node tells it as soon as it answers, and joining again removes the "
                "entry too"
            ) from error

    async def set_aside(self) -> None:
        self.cluster.set_database_aside(self.notes["backup"])

    async def bring_back(self) -> None:
        self.cluster.host.bring_database_back(self.notes["backup"])

    async def write_files(self) -> None:
        self.cluster.host.write_authkey(_decode_key(self.notes["key"]))
        self.cluster.host.write_configuration(self.notes["configuration"])

    async def remove_files(self) -> None:
        self.cluster.host.remove_configuration()
        self.cluster.host.remove_authkey()

    async def node_files(self) -> None:
        cluster = self.cluster
        self._forget_withdrawals()
        await keep_page_certificate(cluster.store, self.notes)
        await keep_storage_secrets(cluster.store, self.notes)
        await edit_files(cluster.store, lambda edit: cluster.files.unpack(edit, self.notes), who="pvecm add")
        for vmid, new in (await keep_containers(cluster.store, self.notes)).items():
            self.log(f"container {vmid} becomes {new}, because the cluster already has a guest {vmid}")
        await edit_files(cluster.store, lambda edit: jobs_and_pools.unpack(edit, self.notes), who="pvecm add")
        await ensure_node_files(cluster.store, cluster.paths)

    def _forget_withdrawals(self) -> None:
        joined = Configuration.read(self.notes["configuration"])
        hosts = {self.notes.get("host", "")}
        hosts |= {host for node in joined.nodes for host in (node.name, *node.addresses.values())}
        fingerprints = set()
        for node in joined.nodes:
            with suppress(CertificateError):  # another node's damaged certificate must not stop the join
                fingerprints.add(node_fingerprint(self.cluster.store, node.name))
        self.cluster.withdrawals.forget(joined.cluster_name, hosts, fingerprints)

    async def renumber(self) -> None:
        await self._renumber(Renumbering.read(self.notes["renumbering"]))

    async def renumber_back(self) -> None:
        await wait_quorate(self.cluster.store, QUORUM_WAIT_S, cluster=False)
        await self._renumber(Renumbering.read(self.notes["renumbering"]).inverse)

    async def _renumber(self, renumbering: Renumbering) -> None:
        store = self.cluster.store
        await move_guests(renumbering, store, Storages(store, self.cluster.paths, claimants=()))


JOIN: Plan[Joining] = Plan(
    "join",
    (
        Step("request addition of this node", Joining.request, Joining.withdraw),
        Step(
            _STOP_STORE,
            lambda steps: steps.cluster.host.stop_store(),
            lambda steps: steps.cluster.host.restart_store(),
        ),
        Step("backup old database", Joining.set_aside, Joining.bring_back, undo_required=True),
        Step(_WRITE_JOINED, Joining.write_files, Joining.remove_files),
        Step(
            "start corosync",
            lambda steps: steps.cluster.host.start_corosync(),
            lambda steps: steps.cluster.host.stop_corosync(),
        ),
        Step(
            "start pve-cluster service",
            lambda steps: steps.cluster.host.restart_store(),
            lambda steps: steps.cluster.host.stop_store(),
            undo_required=True,
        ),
        Step("wait for quorum", lambda steps: wait_quorate(steps.cluster.store, QUORUM_WAIT_S, cluster=True)),
        Step("(re)generate node files", Joining.node_files),
        Step("restart pveproxy", lambda steps: steps.cluster.host.restart_proxy()),
    ),
    commit="(re)generate node files",
)


async def create(cluster: Cluster, configuration: str, log: Log) -> None:
    """Create the cluster. If that fails, undo all steps and raise ``SequenceFailed``."""
    notes = {"configuration": configuration}
    notes["authkey"] = "" if cluster.host.authkey.exists() else "made"
    async with changing(cluster):
        await carry_out(CREATE, Creation(cluster, notes), cluster.journal, notes, log)


async def join(
    cluster: Cluster,
    peer: Peer,
    log: Log,
    peer_notes: Mapping[str, str] | None = None,
    renumbering: Renumbering | None = None,
    *,
    keeps_former: bool = False,
) -> None:
    """Join the cluster. If that fails, undo all steps and raise ``SequenceFailed``.

    ``peer`` is the cluster node that admits this node. ``peer_notes`` contains the peer's host, the peer's
    fingerprint, and the secret with which this node can withdraw its join. These values are saved in the
    join's journal file, so that the daemon can reach the peer again after a restart. ``keeps_former`` keeps
    the page's default certificate, for a caller whose connection depends on it.
    """
    notes = {"backup": cluster.host.new_backup(), **(peer_notes or {})}
    notes |= page_certificate(cluster.store, with_default=keeps_former)
    notes |= storage_secrets(cluster.store) | containers(cluster.store, renumbering or Renumbering())
    notes |= cluster.files.pack(cluster.store)
    notes |= jobs_and_pools.pack(cluster.store, renumbering.vmids if renumbering else {})
    if renumbering is not None and renumbering.vmids:
        notes["renumbering"] = renumbering.text()
    async with changing(cluster):
        await carry_out(_join_plan(notes), Joining(cluster, peer, notes, log), cluster.journal, notes, log)


async def recover(cluster: Cluster, log: Log) -> None:
    """If the daemon was interrupted while creating or joining a cluster, finish or undo that change."""
    unfinished = cluster.journal.load()
    if unfinished is None:
        return
    kind, state, notes = unfinished
    if kind == CREATE.kind:
        await _resume(CREATE, Creation(cluster, notes), cluster, notes, log, state)
    elif kind == JOIN.kind:
        from kvorum.cluster.join.peer import JournaledPeer  # loads aiohttp, which is rarely needed

        joining = Joining(cluster, JournaledPeer(cluster.store.node, notes), notes, log)
        await _resume(_join_plan(notes), joining, cluster, notes, log, state)


async def _resume[C](
    plan: Plan[C], steps: C, cluster: Cluster, notes: dict[str, str], log: Log, state: State
) -> None:
    state = interrupted(plan, state, f"the {plan.kind} was interrupted, because pvedaemon ended")
    log(f"found an unfinished {plan.kind}; {'undoing it' if state.failure else 'continuing it'}")
    # A boot has started the units again. If one can't be stopped, the journal stays for the next attempt.
    if {_WRITE_CREATED, _WRITE_JOINED} & {*state.to_undo}:
        await cluster.host.stop_corosync()
    if _STOP_STORE in state.to_undo:
        await cluster.host.stop_store()
    await carry_out(plan, steps, cluster.journal, notes, log, state)


def _join_plan(notes: Mapping[str, str]) -> Plan[Joining]:
    if "renumbering" not in notes:
        return JOIN
    renumber = Step(RENUMBER, Joining.renumber, Joining.renumber_back)
    return replace(JOIN, actions=(renumber, *JOIN.actions))


def _decode_key(encoded: str) -> bytes:
    try:
        return base64.b64decode(encoded, validate=True)
    except binascii.Error:
        raise Conflict(
            "can't read the corosync key of the other node; install the same version of Kvorum on both nodes"
        ) from None
