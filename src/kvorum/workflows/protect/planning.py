"""Collects the facts for a plan, from the store and from the guests' nodes."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import PurePosixPath

import msgspec

from kvorum.api.declaration import Context, Peers, on_behalf_of
from kvorum.api.tasks import scheduler
from kvorum.api.tasks.schedule import enabled
from kvorum.backup.jobs import backup_jobs, coverage
from kvorum.backup.jobs.watch import last_backups
from kvorum.backup.vzdump.defaults import DEFAULT_STORAGE, DefaultsFile
from kvorum.cluster.status.current import present_shape
from kvorum.core import clock
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.features import NODE_RECORD_KEY, TODAYS_FORMS
from kvorum.core.sections import Section
from kvorum.guests.model import waivers
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import Verdict, local_disks
from kvorum.guests.model.registry import config_file, owners
from kvorum.guests.placement.rehearsal import rehearse
from kvorum.ha.daemons.fit import FitFacts
from kvorum.ha.daemons.replicas import ReplicaFacts
from kvorum.ha.outlook.node_loss import has_majority
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.settings.changes import read_file
from kvorum.ha.settings.config import RESOURCES
from kvorum.ha.status import reports
from kvorum.monitoring.verdict.rows import VerdictRow, row_of
from kvorum.monitoring.verdict.verdict import Statement
from kvorum.monitoring.verdict.verdict_reader import Verdicts
from kvorum.node import record
from kvorum.replication.records import config as replication
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.transfer.storages import snapshot_format
from kvorum.storage import StorageEntry, Storages, statistics
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.model import APPEND_ONLY, StorageStatus
from kvorum.store import File, Store
from kvorum.store.file_checks import FileChecks
from kvorum.store.node_versions import node_versions
from kvorum.workflows.protect.budget import Place, Room
from kvorum.workflows.protect.facts import ClusterFacts, GuestFacts, Storage, Surveyed
from kvorum.workflows.protect.model import RESTIC_FOLDER, Choices, Obstacle, Part, Plan
from kvorum.workflows.protect.plan import plan
from kvorum.workflows.protect.storages import backup_storage
from kvorum.workflows.protect.survey import RoomSurvey, StorageSurvey, Survey, is_visible

NODE_PATH = "/kvorum/nodes/{node}/protect"
SURVEY_S = 60.0
_FEW = 50
"""For more guests, the plan shares the verdicts of the whole cluster, which don't block the event loop."""


async def plan_for(ctx: Context, vmids: Sequence[int], choices: Choices) -> Plan:
    """Returns what "Protect" would do now for the caller. Raises ``KvorumError`` for an unknown guest."""
    reader, guests = _Reader(ctx, await _default_storage(ctx)), []
    for vmid in vmids:
        guests.append(reader.guest(vmid))
        await clock.pass_turn()  # judging many guests against many nodes takes a while
    cluster, needs_storage = reader.cluster, choices.wanted.get("backup", True)
    # Any node may get a replica or a second copy, so all tell their space.
    asked: dict[str, set[str]] = {node: set() for node in (*cluster.memory, *(each.node for each in guests))}
    for guest in guests if needs_storage else ():
        for storage in _possible_storages(guest, cluster, choices):
            for node in _nodes_to_list(guest, storage, cluster):
                asked[node].add(storage.listed_as)
    answers = await asyncio.gather(*(_survey(ctx, node, vmids, names) for node, names in asked.items()))
    surveys = dict(zip(asked, answers, strict=True))
    cluster = reader.with_rooms({node: each for node, each in surveys.items() if isinstance(each, Survey)})
    storages = [backup_storage(guest, cluster, choices) if needs_storage else None for guest in guests]
    surveyed = [_with_surveys(*each, surveys) for each in zip(guests, storages, strict=True)]
    found = {row["vmid"]: findings_of(row) for row in await verdicts_of(ctx, vmids)}
    judged = [replace(guest, findings=found.get(guest.config.vmid, {})) for guest in surveyed]
    return plan(judged, cluster, choices)


async def _default_storage(ctx: Context) -> str:
    """Returns the storage to which this node writes a job that names no place, or "" for a folder."""
    try:
        options = await asyncio.to_thread(ctx.service(DefaultsFile).read)
    except KvorumError:
        return ""
    return "" if options.get("dumpdir") else str(options.get("storage", DEFAULT_STORAGE))


def findings_of(row: VerdictRow) -> dict[Part, list[Statement]]:
    """Returns a verdict's findings by part. The restore test belongs to the backup."""
    test = [row["test"]] if "test" in row else []
    return {"replica": row["replica"], "ha": row["ha"], "backup": [*row["backup"], *test]}


def nodes_without_ha(store: Store) -> list[str]:
    """Returns the online nodes whose HA services don't run. Without any manager, that is all of them."""
    running = reports.lrm_reports(store) if reports.crm_reports(store) else {}
    return sorted(node for node in store.membership.online if node not in running)


async def verdicts_of(ctx: Context, vmids: Sequence[int]) -> list[VerdictRow]:
    """Returns the verdicts of those guests that exist, as far as the caller may see them."""
    reader, (voters, _), may = ctx.service(Verdicts), await present_shape(ctx.store), ctx.rights()
    found = reader.of(vmids, voters) if len(vmids) <= _FEW else await reader.of_all(voters)
    return [row_of(found[vmid], may) for vmid in vmids if vmid in found]


def _possible_storages(guest: GuestFacts, cluster: ClusterFacts, choices: Choices) -> list[Storage]:
    """Only the survey tells whether a directory can get a restic storage, and so which one is the best."""
    if choices.is_incremental and not choices.storage and guest.backup_job is None:
        local = [storage for storage in guest.storages if not storage.is_shared]
    else:
        local = [storage for storage in guest.storages if storage.id == choices.storage]
    best = backup_storage(guest, cluster, choices)
    return [] if best is None else [best] if best.is_shared else [best, *local]


def _nodes_to_list(guest: GuestFacts, storage: Storage, cluster: ClusterFacts) -> list[str]:
    """A new job follows its guest, and may have its second place on another node's local storage."""
    return [guest.node] if storage.is_shared or guest.backup_job else [guest.node, *cluster.memory]


async def _survey(ctx: Context, node: str, vmids: Sequence[int], storages: set[str]) -> Survey | Obstacle:
    offline = Obstacle(code="offline", message=f"node '{node}' does not answer", value=node)
    if not ctx.store.membership.is_online(node):
        return offline
    request = {
        "vms": ",".join(map(str, vmids)),
        "storages": ",".join(sorted(storages)) or None,
        **on_behalf_of(ctx.identity),
    }
    try:
        answer = await ctx.service(Peers).call(
            node, "GET", NODE_PATH.format(node=node), request, timeout=SURVEY_S
        )
    except KvorumError as error:
        return msgspec.structs.replace(offline, message=str(error))
    return msgspec.convert(answer, Survey, strict=False)


def _with_surveys(
    guest: GuestFacts, storage: Storage | None, surveys: Mapping[str, Survey | Obstacle]
) -> GuestFacts:
    own, vmid, name = surveys[guest.node], guest.config.vmid, storage.listed_as if storage else ""
    if isinstance(own, Obstacle):
        return replace(guest, absence=own)
    found = own.storages.get(name, StorageSurvey())
    answers = [own] if storage is None or storage.is_shared else surveys.values()
    listed = [each.storages[name] for each in answers if isinstance(each, Survey) and name in each.storages]
    backups = [backup for each in listed for backup in each.backups if backup.vmid == vmid]
    if storage is not None and storage.is_new:  # those are the backups of its directory
        backups = []
    data_bytes = own.data_bytes.get(str(vmid), 0)
    holders = storage.nodes if storage is not None and not storage.is_shared else ()
    unlisted = [node for node in holders if not _has_listed(surveys.get(node), name)]
    surveyed = Surveyed(
        vmid in own.running, data_bytes, own.compressed_bytes.get(str(vmid)), found.error, backups, unlisted,
        own.disk_bytes, own.untracked,
    )  # fmt: skip
    return replace(guest, surveyed=surveyed)


def _has_listed(answer: Survey | Obstacle | None, storage: str) -> bool:
    return isinstance(answer, Survey) and storage in answer.storages and not answer.storages[storage].error


class _Reader:
    """Reads the facts that the store has. It parses each file once for all guests."""

    def __init__(self, ctx: Context, default_storage: str) -> None:
        self._ctx, store = ctx, ctx.store
        self._default_storage = default_storage
        self._storages = ctx.service(Storages)
        self._entries = self._storages.config().entries
        self._owners, self._shape = owners(store.guests()), ctx.service(Prospects).shape()
        self._fits, self._freshness = FitFacts(store, ReplicaFacts(store)), FreshnessReader(store)
        self._resources = {section.id: section for section in read_file(store, RESOURCES).file.sections}
        self._last_backups, self._published = last_backups(store), statistics.read_records(store)
        broken, users = ctx.service(FileChecks).without_effect(scheduler.FILE), store.read("user.cfg")
        working = [job for job in backup_jobs(store).values() if enabled(job) and job.id not in broken]
        self._covering = [
            (job, coverage.actually_backed_up([job], self._owners, users.text if users else ""))
            for job in working
        ]
        loads = {node: record.decode(data) for node, data in store.published(NODE_RECORD_KEY).items()}
        # The size of the memory, unlike its use, keeps the order of the targets still.
        sizes = {node: round(load.maxmem / (1 << 30)) for node, load in loads.items() if load is not None}
        self.cluster = ClusterFacts(
            memory={node: sizes.get(node, 0) for node in store.membership.online},
            replicas=Counter(job.target for job in replication.jobs(store).values()),
            without_ha=nodes_without_ha(store), backup_jobs=working, may=ctx.rights(), now=time.time(),
            qcow2_storages=frozenset(
                entry.id for entry in self._entries if self._replica_format(entry.id) == "qcow2"
            ),
            storage_ids=frozenset(entry.id for entry in self._entries),
            unshared=statistics.unshared(self._published),
            has_older_nodes=not node_versions(store).all_have(TODAYS_FORMS),
        )  # fmt: skip
        with contextlib.suppress(KvorumError):  # HA's record is unreadable, which the verdict reports
            self.cluster = replace(self.cluster, ha=ctx.service(Prospects).facts())

    def with_rooms(self, surveys: Mapping[str, Survey]) -> ClusterFacts:
        """Returns the cluster's facts with the nodes' space. What a survey lacks is as last published."""
        found = {
            (node, each.storage): RoomSurvey(
                status=StorageStatus(total=each.maxdisk, used=each.disk, avail=each.free)
            )
            for node, records in self._published.items()
            for each in records
        }
        for node, survey in surveys.items():
            listed = survey.storages.items()
            found |= {(node, name): RoomSurvey(status=each.status) for name, each in listed if each.status}
            found |= {(node, name): room for name, room in survey.rooms.items()}
        entries, rooms = {entry.id: entry for entry in self._entries}, dict[Place, Room]()
        for (node, name), room in found.items():
            if (entry := entries.get(name)) is not None:
                pool = name if entry.shared else f"{node} {room.file_system or name}"
                rooms[node, name] = Room(
                    room.status, pool, entry.holds_disks, room.growth_bytes, room.largest_bytes
                )
        return replace(
            self.cluster,
            rooms=rooms,
            without_restic=frozenset(node for node, survey in surveys.items() if not survey.has_restic),
            without_dump=frozenset(
                name
                for survey in surveys.values()
                for name, room in survey.rooms.items()
                if room.file_system and not room.has_dump
            ),
        )

    def guest(self, vmid: int) -> GuestFacts:
        """Returns a guest's facts, except those that only its node knows."""
        store, node = self._ctx.store, self._owners.get(vmid, "")
        if not node or (file := config_file(store, node, vmid)) is None:
            raise ParameterError({"vms": f"VM {vmid} does not exist"})
        config = parse_config(vmid, file.text, file.path)
        disks = local_disks(config, {entry.id for entry in self._entries if entry.shared})
        jobs, resource = replication.jobs_of(store, vmid), self._resources.get(str(vmid))
        replicas = (self._freshness.of_job(job) for job in jobs if not (job.disabled or job.removing))
        others = (other for other in store.membership.nodes if other != node)
        last = self._last_backups.get(vmid)
        covering = (self._with_storage(job, node) for job, covered in self._covering if vmid in covered)
        backup_job = min(covering, key=lambda job: self._lacks_storage(job, node), default=None)
        return GuestFacts(
            config, node, disks,
            without_snapshots=frozenset(
                disk.volume.storage
                for disk in disks.values()
                if disk.volume is not None and not self._replica_format(disk.volume.storage)
            ),
            jobs=jobs,
            has_replica=any(replica is not None and replica.usable for replica in replicas),
            failovers={other: self._failover(vmid, file, other) for other in others},
            ha_state=resource.options.get("state", "started") if resource is not None else None,
            leaves_majority=has_majority(self._shape, without={node}),
            backup_job=backup_job,
            lacks_job_storage=backup_job is not None and self._lacks_storage(backup_job, node),
            backup_failed=last is not None and bool(last.last_failure),
            waived=waivers.read(store, vmid),
            storages=self._backup_storages(node),
        )  # fmt: skip

    def _failover(self, vmid: int, file: File, node: str) -> Verdict:
        verdict = self._fits.failover(vmid, file, node, replicated=True)
        refusals = rehearse(verdict.config, self._fits.cluster().offer(node))
        return replace(verdict, obstacles=verdict.obstacles or tuple(refusals))

    def _replica_format(self, storage: str) -> str:
        """Returns "" for a storage without snapshots."""
        try:
            return snapshot_format(self._storages.open(self._storages.config().get(storage)))
        except KvorumError:
            return ""

    def _with_storage(self, job: Section, node: str) -> Section:
        """Names the default storage in a job without a place. If ``node`` lacks it, that node has another."""
        is_there = any(entry.id == self._default_storage for entry in self._taking_backups(node))
        has_place = job.options.keys() & {"storage", "dumpdir"}
        return job.changed({"storage": self._default_storage}) if is_there and not has_place else job

    def _lacks_storage(self, job: Section, node: str) -> bool:
        if "storage" not in job.options or "script" in job.options:  # a script may enable the storage
            return False
        return all(entry.id != job.options["storage"] for entry in self._taking_backups(node))

    def _taking_backups(self, node: str) -> list[StorageEntry]:
        return [entry for entry in self._entries if "backup" in entry.content and entry.available_on(node)]

    def _backup_storages(self, node: str) -> list[Storage]:
        silent = {each.storage for each in self._published.get(node, ()) if not each.available}
        nodes = sorted(self._ctx.store.membership.nodes)
        offsite = {job.options.get("offsite-storage") for job in backup_jobs(self._ctx.store).values()}
        return [
            Storage(
                entry.id, entry.shared, issubclass(entry.kind, BackupStorage), entry.id not in silent,
                tuple(filter(entry.available_on, nodes)), base=self._base_of(entry),
                repository=_repository_in(entry), only_nodes=",".join(sorted(entry.nodes)),
                is_offsite=entry.id in offsite or (entry.type == "restic" and entry.flag(APPEND_ONLY)),
            )
            for entry in self._taking_backups(node)
            if is_visible(self._ctx, entry.id) and entry.id not in self.cluster.unshared
        ]  # fmt: skip

    def _base_of(self, entry: StorageEntry) -> str:
        """Returns the directory storage in which a restic storage lies, or ""."""
        repository = entry.options.get("repository") if entry.type == "restic" else None
        bases = (each.id for each in self._entries if repository and _repository_in(each) == repository)
        return next(bases, "")


def _repository_in(entry: StorageEntry) -> str:
    """Returns the folder for a restic repository in a local directory storage, or "" for other storages."""
    is_local_directory = entry.type in ("dir", "btrfs") and not entry.shared
    return str(PurePosixPath(entry.path, RESTIC_FOLDER)) if is_local_directory else ""
