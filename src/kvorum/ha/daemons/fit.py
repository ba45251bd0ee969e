"""Asks ``guests.fit`` on which nodes a guest under HA could run, with the facts that the store has."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from kvorum.core.memo import Memo, MemoEach
from kvorum.guests.config import GuestConfig
from kvorum.guests.fit import Code, Guest, Node, Offer, ReplicaDisk, Run, Verdict, Way, judge, offers
from kvorum.guests.qemu.cpu import follows_host
from kvorum.ha.daemons.replicas import STORAGES, ReplicaFacts
from kvorum.ha.model import Fit
from kvorum.replication import failover
from kvorum.storage import StorageEntry
from kvorum.store import File, Store

_ON_EVERY_NODE = frozenset({Code.SNAPSHOT, Code.DEVICE, Code.FOREIGN})
"""The obstacles to a migration that no choice of the target avoids."""


class Cluster(NamedTuple):
    """The facts that are the same for all guests."""

    nodes: tuple[str, ...]
    storages: Mapping[str, StorageEntry]
    offers: Mapping[str, Offer]


class _Inputs(NamedTuple):
    cluster: Cluster
    file: File
    replicas: Mapping[str, Mapping[str, ReplicaDisk]]
    origin: str
    """During an unfinished failover, the node that still has everything that the configuration names."""


class FitFacts:
    """Judges guests against the cluster's nodes. Caches the answers for HA's rounds."""

    def __init__(self, store: Store, replicas: ReplicaFacts) -> None:
        self._store, self._replicas = store, replicas
        self._cluster = Memo(_cluster)
        self._fits: MemoEach[int, _Inputs, Fit] = MemoEach(_fit)

    def cluster(self) -> Cluster:
        """Returns the nodes, the storages and the nodes' offers."""
        store, file = self._store, self._store.read(STORAGES)
        published = tuple(sorted(store.published(offers.KEY).items()))
        return self._cluster.of((tuple(store.membership.nodes), file.text if file else "", published))

    def fit(self, vmid: int, file: File, cluster: Cluster) -> Fit:
        """Returns the value for ``Resource.fit``. ``file`` is the guest's configuration."""
        record = failover.read(self._store, vmid)
        origin = record.source if record is not None and not record.settled else ""
        return self._fits.of(vmid, _Inputs(cluster, file, self._replicas.disks(vmid, file), origin))

    def failover(self, vmid: int, file: File, node: str, *, replicated: bool | None = None) -> Verdict:
        """Returns the verdict on a failover to ``node``.

        ``replicated`` replaces the node's present replica with the one that a replication job would give it,
        or with none.
        """
        cluster = self.cluster()
        guest = _guest(vmid, file, cluster)
        replica = self._replicas.disks(vmid, file).get(node, {})
        if replicated is not None:
            disks = guest.local_disks.items() if replicated else ()
            replica = {key: ReplicaDisk(disk.file) for key, disk in disks if disk.flag("replicate", True)}
        return judge(guest, Node(node, cluster.offers.get(node, Offer()), replica), Way.FAILOVER)


def remarks(verdict: Verdict, *, emulation: bool) -> list[str]:
    """Returns a sentence for each loss, warning and unknown fact. ``emulation`` includes a lack of KVM."""
    findings = (*verdict.lost, *verdict.warnings, *verdict.unknown)
    return [finding.sentence for finding in findings if emulation or finding.code is not Code.ACCELERATOR]


def _cluster(inputs: tuple[tuple[str, ...], str, Iterable[tuple[str, bytes]]]) -> Cluster:
    nodes, storages, published = inputs
    return Cluster(nodes, failover.storage_entries(storages), offers.decode(dict(published)))


def _guest(vmid: int, file: File, cluster: Cluster) -> Guest:
    """Returns the guest, as it would run after a boot on its own node.

    Only its QEMU knows what a running guest needs of a processor. With the CPU type ``host``, that is at most
    what its node offers.
    """
    config, owner = GuestConfig.parse(vmid, file.text, file.path), file.path.split("/")[1]
    offer = cluster.offers.get(owner, Offer())
    accelerator = offer.accelerator if config.flag("kvm", True) else "tcg"
    run = Run(accelerator, processor=offer.processor if follows_host(config.cpu.type) else None)
    return Guest(config, owner, cluster.storages, run)


def _fit(vmid: int, inputs: _Inputs) -> Fit:
    cluster, guest = inputs.cluster, _guest(vmid, inputs.file, inputs.cluster)
    any_kvm = any(offer.accelerator == "kvm" for offer in cluster.offers.values())
    obstacles, emulated, not_live, pinned = {}, set(), set(), ""
    for name in cluster.nodes:
        if name in (guest.node, inputs.origin):
            continue
        node = Node(name, cluster.offers.get(name, Offer()), inputs.replicas.get(name, {}))
        live = judge(guest, node, Way.LIVE).obstacles
        pinned = pinned or next((found.sentence for found in live if found.code in _ON_EVERY_NODE), "")
        if any(found.code not in _ON_EVERY_NODE for found in live):
            not_live.add(name)
        if guest.local_disks and not node.replica:
            continue  # ``Resource.copies`` rules this node out
        verdict = judge(guest, node, Way.FAILOVER)
        if verdict.obstacles:
            obstacles[name] = verdict.obstacles[0].sentence
        if any_kvm and any(found.code is Code.ACCELERATOR for found in verdict.warnings):
            emulated.add(name)
    return Fit(obstacles, frozenset(emulated), frozenset(not_live), pinned)
