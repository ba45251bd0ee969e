"""Asks ``placement`` on which nodes a guest under HA could run, with the facts that the store has.

The HA manager needs the answer for every guest and node in each round, and a failover waits for that round.
So a guest is judged once for all nodes with the same profile (``Demands.profile``), and the answer is kept
until the guest or that profile changes.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Hashable, Iterable, Mapping
from dataclasses import replace
from typing import NamedTuple

from kvorum.core.findings import Finding
from kvorum.core.memo import Memo, MemoEach
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import ON_EVERY_NODE, Code, Node, Offer, ReplicaDisk, Verdict, Way
from kvorum.guests.placement import offers
from kvorum.guests.placement.guest import Demands, Guest, needs_of
from kvorum.guests.placement.model import Fit
from kvorum.guests.placement.rules import judge
from kvorum.ha.daemons.replicas import STORAGES, ReplicaFacts
from kvorum.replication.records import announcement, carried, contents
from kvorum.store import File, Store

_NO_OFFER = Offer()
_GUESSED = frozenset({Code.ACCELERATOR, Code.PROCESSOR})
"""Only a running guest's QEMU knows whether these obstacles to a live migration are real."""


class Cluster:
    """The facts that are the same for all guests. ``FitFacts`` returns the same object until they change."""

    def __init__(self, online: Iterable[str], storages: str, offered: Mapping[str, Offer]) -> None:
        self.targets = tuple(sorted({*online, *offered}))
        """The nodes that are judged. Nothing is known about the others, and they can't take a guest."""
        self.storages = contents.storage_entries(storages)
        self.has_kvm = any(offer.accelerator == "kvm" for offer in offered.values())
        self._offers = offered
        self._profiles: dict[Demands, dict[str, Hashable]] = {}

    def offer(self, node: str) -> Offer:
        """Returns what a node has published."""
        return self._offers.get(node, _NO_OFFER)

    def profiles(self, demands: Demands) -> Mapping[str, Hashable]:
        """Returns the profile of each target."""
        if demands not in self._profiles:
            self._profiles[demands] = {
                name: demands.profile(name, self.offer(name), self.storages) for name in self.targets
            }
        return self._profiles[demands]


class _Inputs(NamedTuple):
    cluster: Cluster
    file: File
    replicas: Mapping[str, Mapping[str, ReplicaDisk]]
    origin: str
    """During an unfinished failover, the node that still has everything that the configuration names."""


class _Answer(NamedTuple):
    """The part of a ``Fit`` that is about one node. Only ``obstacle`` and ``refusal`` may name it."""

    node: str
    obstacle: str
    emulated: bool
    live: bool
    pinned: str
    refusal: str
    other_vendor: bool


class FitFacts:
    """Judges guests against the cluster's nodes. Caches the answers for HA's rounds."""

    def __init__(self, store: Store, replicas: ReplicaFacts) -> None:
        self._store, self._replicas = store, replicas
        self._offers: MemoEach[str, bytes, Offer | None] = MemoEach(
            lambda node, data: offers.decode({node: data}).get(node)
        )
        self._published: dict[str, bytes] = {}
        self._cluster = Memo(self._new_cluster)
        self._guest = Memo(_guest)  # only the last one, because parsed configurations are large
        self._demands: dict[int, tuple[File, Demands]] = {}
        self._answers: MemoEach[int, object, dict[Hashable, _Answer]] = MemoEach(lambda vmid, basis: {})
        self._fits: MemoEach[int, _Inputs, Fit] = MemoEach(self._new_fit)

    def keep_only(self, vmids: Container[int]) -> None:
        """Drop what is cached about other guests."""
        self._demands = {vmid: each for vmid, each in self._demands.items() if vmid in vmids}
        self._answers.keep_only(vmids)
        self._fits.keep_only(vmids)

    def cluster(self) -> Cluster:
        """Returns the nodes, the storages and the nodes' offers.

        An offline node keeps its last offer. Otherwise, its failure would have all guests judged again, just
        when the failover is waiting.
        """
        store, file = self._store, self._store.read(STORAGES)
        online = store.membership.online
        offline = {*store.membership.nodes} - {*online}
        kept = {node: data for node, data in self._published.items() if node in offline}
        self._published = {**kept, **store.published(offers.KEY)}
        nodes, published = sorted({*online, *self._published}), sorted(self._published.items())
        return self._cluster.of((tuple(nodes), file.text if file else "", tuple(published)))

    def fit(self, vmid: int, file: File, cluster: Cluster) -> Fit:
        """Returns the value for ``Resource.fit``. ``file`` is the guest's configuration."""
        origin = self._replicas.origin(vmid, file)
        fit = self._fits.of(vmid, _Inputs(cluster, file, self._replicas.disks(vmid, file), origin))
        refusals = announcement.refusals(self._store, vmid).items()
        refused = {node: f"{text[0].upper()}{text[1:]}." for (node, _), text in refusals}
        return replace(fit, obstacles={**fit.obstacles, **refused}) if refused else fit

    def failover(self, vmid: int, file: File, node: str, *, replicated: bool | None = None) -> Verdict:
        """Returns the verdict on a failover to ``node``.

        ``replicated`` replaces the node's present replica with the one that a replication job would give it,
        or with none.
        """
        cluster = self.cluster()
        guest = self._guest.of((vmid, file, cluster))
        replica = self._replicas.disks(vmid, file).get(node, {})
        snapshots = self._replicas.snapshots(guest.config, file, node)
        if replicated is not None:
            shared = {id for id in cluster.storages if guest.is_shared(id)}
            snapshots = carried.sendable(guest.config, shared) if replicated else frozenset()
            disks = guest.local_disks.items() if replicated else ()
            replica = {key: ReplicaDisk(disk.file) for key, disk in disks if disk.flag("replicate", True)}
        target = Node(node, cluster.offer(node), replica, snapshots)
        return judge(guest, target, Way.FAILOVER)

    def move_obstacle(
        self, vmid: int, file: File, node: str, storages: Mapping[str, str], *, live: bool
    ) -> str:
        """Returns a sentence that says why a migration to ``node`` would certainly be refused, or ""."""
        verdict = self._migration(vmid, file, node, Way.LIVE if live else Way.OFFLINE, storages)
        return next((found.sentence for found in verdict.obstacles if found.code not in _GUESSED), "")

    def start_obstacle(self, vmid: int, file: File, node: str) -> str:
        """Returns a sentence that says why the guest could not start on ``node`` with its disks, or ""."""
        verdict = self._migration(vmid, file, node, Way.OFFLINE)
        findings = (*verdict.obstacles, *verdict.warnings)
        harmless = ON_EVERY_NODE | {Code.ACCELERATOR, Code.CLONE}
        return next((found.sentence for found in findings if found.code not in harmless), "")

    def quoted(self, vmid: int, file: File, text: str) -> Finding:
        """Returns the obstacle or loss whose sentence is in ``text``, or an empty finding.

        HA's rounds keep only the sentences.
        """
        for node in (each for each in self.cluster().targets if each != _owner(file)):
            failover, live = self.failover(vmid, file, node), self._migration(vmid, file, node, Way.LIVE)
            for found in (*failover.obstacles, *failover.lost, *live.obstacles):
                if found.sentence in text:
                    return found
        return Finding()

    def _migration(
        self, vmid: int, file: File, node: str, way: Way, storages: Mapping[str, str] | None = None
    ) -> Verdict:
        cluster = self.cluster()
        target = Node(node, cluster.offer(node), storages=storages or {})
        return judge(self._guest.of((vmid, file, cluster)), target, way)

    def _new_cluster(self, inputs: tuple[tuple[str, ...], str, Iterable[tuple[str, bytes]]]) -> Cluster:
        online, storages, published = inputs
        decoded = {node: self._offers.of(node, data) for node, data in published}
        offered = {node: offer for node, offer in decoded.items() if offer is not None}
        return Cluster(online, storages, offered)

    def _new_fit(self, vmid: int, inputs: _Inputs) -> Fit:
        cluster, file = inputs.cluster, inputs.file

        def guest() -> Guest:
            return self._guest.of((vmid, file, cluster))

        if vmid not in self._demands or self._demands[vmid][0] != file:
            self._demands[vmid] = file, Demands.of(guest())
        demands, own = self._demands[vmid][1], cluster.offer(_owner(file))
        storages = [cluster.storages.get(id) for id in sorted(demands.storages)]
        known = self._answers.of(vmid, (file, storages, own.accelerator, own.processor))
        answers = _answers(inputs, demands, guest, known)
        return Fit(
            {name: answer.obstacle for name, answer in answers.items() if answer.obstacle},
            frozenset(name for name, answer in answers.items() if answer.emulated and cluster.has_kvm),
            frozenset(name for name, answer in answers.items() if not answer.live),
            next((answer.pinned for answer in answers.values() if answer.pinned), ""),
            {
                name: answer.refusal.replace(f"node '{answer.node}'", f"node '{name}'")
                for name, answer in answers.items()
                if answer.refusal
            },
            frozenset(name for name, answer in answers.items() if answer.other_vendor),
        )


def remarks(verdict: Verdict, *, emulation: bool) -> list[str]:
    """Returns a sentence for each loss, warning and unknown fact. ``emulation`` includes a lack of KVM."""
    findings = (*verdict.lost, *verdict.warnings, *verdict.unknown)
    return [finding.sentence for finding in findings if emulation or finding.code is not Code.ACCELERATOR]


def _owner(file: File) -> str:
    return file.path.split("/")[1]


def _guest(inputs: tuple[int, File, Cluster]) -> Guest:
    """Returns the guest, as it would run after a boot on its own node."""
    vmid, file, cluster = inputs
    config, offer = parse_config(vmid, file.text, file.path), cluster.offer(_owner(file))
    return Guest(config, _owner(file), cluster.storages, needs_of(config).run_on(offer))


def _answers(
    inputs: _Inputs, demands: Demands, guest: Callable[[], Guest], known: dict[Hashable, _Answer]
) -> dict[str, _Answer]:
    """Returns the answer for each target. Reuses the answers in ``known``, and drops the unused ones."""
    earlier, answers, home = dict(known), {}, (_owner(inputs.file), inputs.origin)
    known.clear()

    def answer(key: Hashable, name: str) -> _Answer:
        if (found := known.get(key)) is None:
            cluster, replica = inputs.cluster, inputs.replicas.get(name, {})
            node = Node(name, cluster.offer(name), replica)
            found = known[key] = earlier.get(key) or _judge(guest(), node)
        return found

    for name, profile in inputs.cluster.profiles(demands).items():
        if name not in home:
            key = profile, *inputs.replicas.get(name, {}).items()
            found = answer(key, name)
            answers[name] = answer((name, key), name) if found.obstacle and found.node != name else found
    return answers


def _judge(guest: Guest, node: Node) -> _Answer:
    migration = judge(guest, node, Way.LIVE)
    refusals, other_vendor = migration.obstacles, migration.changes_vendor
    pinned = next((found.sentence for found in refusals if found.code in ON_EVERY_NODE), "")
    live = all(found.code in ON_EVERY_NODE for found in refusals)
    uncertain = ON_EVERY_NODE | _GUESSED
    refusal = next((found.sentence for found in refusals if found.code not in uncertain), "")
    if guest.local_disks and not node.replica:  # ``Resource.copies`` rules this node out
        return _Answer(node.name, "", False, live, pinned, refusal, other_vendor)
    verdict = judge(guest, node, Way.FAILOVER)
    return _Answer(node.name, verdict.obstacle, verdict.is_emulated, live, pinned, refusal, other_vendor)
