"""Works out what guests lack for a replica, HA and backups, and the steps that add it. Does no I/O.

The plan has only the steps that are missing now. So the same choices lead to the rest of the work after a
failure.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import msgspec

from kvorum.api.tasks.schedule import next_run
from kvorum.backup.options import AUTO
from kvorum.backup.places.choice import other_node
from kvorum.backup.restore_test.boot import LEAST_READ_BYTES
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.guest_types import GuestType
from kvorum.core.sections import Section
from kvorum.guests.model.config import Disk
from kvorum.guests.model.fit import Code
from kvorum.guests.placement.board import Board
from kvorum.guests.placement.model import Fit, Host, Tenant, Usage
from kvorum.ha.outlook import preconditions
from kvorum.monitoring.verdict.codes import Level
from kvorum.monitoring.verdict.verdict import worst
from kvorum.replication.records.config import SYNC, Job
from kvorum.storage import prune
from kvorum.workflows.protect.budget import (
    NEWEST,
    Budget,
    CopiedDisk,
    Grant,
    NewReplica,
    Place,
    Room,
    Wish,
    kept,
)
from kvorum.workflows.protect.facts import ClusterFacts, GuestFacts, Storage
from kvorum.workflows.protect.model import (
    CLOSED_BY_BACKUP,
    RETENTION,
    RETENTIONS,
    TEST_DAYS,
    Caution,
    Choices,
    GuestPlan,
    Obstacle,
    ObstacleCode,
    Part,
    PartPlan,
    Plan,
    Shortage,
    Step,
)
from kvorum.workflows.protect.storages import (
    adding,
    backup_storage,
    has_disks,
    incremental_in,
    offsite_for,
    ranked,
)

_BACKUP = {"mode": "snapshot", "compress": "zstd", "notes-template": "{{guestname}}"}
"""These outrank a node's vzdump.conf: the plan counts on compressed files, and announces no shutdown."""
_ALONE = Obstacle(code="alone", message="this needs a second node")
_TEMPLATE = Obstacle(code="template", message="a template never runs")


def plan(guests: Sequence[GuestFacts], cluster: ClusterFacts, choices: Choices) -> Plan:
    """Returns the plan for some guests. Their new replicas are spread over the nodes."""
    board, replicas, plans = _board(guests, cluster), Counter(cluster.replicas), []
    budget = Budget({**_new_rooms(guests, cluster, choices), **cluster.rooms})
    for guest in guests:
        plans.append(_guest_plan(guest, replace(cluster, replicas=replicas), board, budget, choices))
        if replica := _new_replica(guest, plans[-1], cluster):
            replicas[replica.target] += 1
            budget.add_replica(replica)
    plans = _with_fitting_backups(guests, plans, cluster, budget, choices)
    plans = [_with_history(*each, cluster, budget, choices) for each in zip(guests, plans, strict=True)]
    plans = [_with_onboot(*each, cluster) for each in zip(guests, plans, strict=True)]
    return Plan(guests=plans, space=list(budget.space()))


def _with_onboot(guest: GuestFacts, planned: GuestPlan, cluster: ClusterFacts) -> GuestPlan:
    """Lets a running guest start with its node, unless the user has chosen, or the task leaves it alone."""
    config = guest.config
    is_wanted = planned.steps() and guest.surveyed.is_running and "onboot" not in config.settings
    step = Step(kind="onboot", text=f"let the {config.type.noun} start with its node", nodes=[guest.node])
    if not is_wanted or _missing_right([step], guest, cluster):
        return planned
    return msgspec.structs.replace(planned, onboot=step)


def _part(
    name: Part,
    found: list[Step] | Obstacle,
    guest: GuestFacts,
    cluster: ClusterFacts,
    choices: Choices,
    by_default: bool = True,
) -> PartPlan:
    if found and name in guest.waived and not choices.wanted.get(name):
        return PartPlan(state="needless")
    if isinstance(found, Obstacle):
        return PartPlan(state="blocked", obstacle=found)
    if not found:
        return _without_steps(name, guest)
    if obstacle := guest.absence or _missing_right(found, guest, cluster):
        return PartPlan(state="blocked", obstacle=obstacle)
    is_chosen, warnings = choices.wanted.get(name, by_default), _cautions(name, guest, cluster, choices)
    return PartPlan(state="chosen" if is_chosen else "offered", steps=found, warnings=warnings)


def _guest_plan(
    guest: GuestFacts, cluster: ClusterFacts, board: Board, budget: Budget, choices: Choices
) -> GuestPlan:
    """Returns a guest's plan as if its backups had all the space that they want."""
    targets = _by_room(guest, cluster, _targets(guest, cluster, board), budget)
    active = [job for job in _active(guest) if job.target in cluster.memory]
    # A take-over disables a job that would overwrite a newer replica. So only the user enables a job.
    is_disabled = not active and any(job.disabled and not job.removing for job in guest.jobs)
    steps = _with_restart(_replica_steps(guest, cluster, targets, budget, choices), guest, cluster, choices)
    replica = _part("replica", steps, guest, cluster, choices, not is_disabled)
    holders = {job.target for job in active}
    holders |= {
        step.settings["target"] for step in replica.steps if replica.state == "chosen" and step.settings
    }
    # Without a majority, HA recovers nothing, and a node stops its HA guests when the other one fails.
    ha = _part("ha", _ha_steps(guest, cluster, holders), guest, cluster, choices, guest.leaves_majority)
    backup = _part("backup", _backup_steps(guest, cluster, choices), guest, cluster, choices)
    return GuestPlan(
        vmid=guest.config.vmid, label=guest.config.label, node=guest.node, replica=replica, ha=ha,
        backup=backup, targets=targets,
        storages=[storage.id for storage in ranked(guest, cluster, choices)],
    )  # fmt: skip


def _without_steps(part: Part, guest: GuestFacts) -> PartPlan:
    """Returns a part that lacks no step. Only the verdict knows whether that part protects the guest."""
    findings = [each for each in guest.findings.get(part, ()) if each.level not in (Level.FINE, Level.NOTE)]
    if worst(findings) is Level.BROKEN:
        return PartPlan(state="broken", findings=findings)
    is_needless = part == "replica" and not guest.local_disks
    return PartPlan(state="needless" if is_needless else "done", findings=findings)


def _obstacle(code: ObstacleCode, message: str, *names: str) -> Obstacle:
    """Returns an obstacle about some names. ``{}`` in the message stands for them."""
    value = ", ".join(names)
    return Obstacle(code=code, message=message.replace("{}", value), value=value)


# The replica


def _active(guest: GuestFacts) -> list[Job]:
    return [job for job in guest.jobs if not (job.disabled or job.removing)]


def _offline_targets(guest: GuestFacts, cluster: ClusterFacts) -> list[str]:
    return sorted({job.target for job in _active(guest)} - cluster.memory.keys())


def _copied(guest: GuestFacts) -> dict[str, str]:
    """Returns the storage of each disk that a replication job would copy, by the disk's key."""
    disks = guest.local_disks.items()
    return {key: disk.volume.storage for key, disk in disks if disk.volume and disk.flag("replicate", True)}


def _board(guests: Sequence[GuestFacts], cluster: ClusterFacts) -> Board:
    """Returns HA's board, as it would be if HA ran on all online nodes and each had the guests' replicas."""
    ha, tenants = cluster.ha, dict[str, Tenant](cluster.ha.resources)
    for guest in guests:
        verdicts, size = guest.failovers.items(), Usage(guest.config.cpus, guest.config.memory_mib << 20)
        fit = Fit(
            {node: verdict.obstacle for node, verdict in verdicts if verdict.obstacles},
            frozenset(node for node, verdict in verdicts if verdict.is_emulated),
        )
        tenants[guest.sid] = Tenant(guest.sid, size=size, fit=fit)
    hosts = (ha.nodes.get(name) or Host(name) for name in cluster.memory)
    board = Board(hosts, tenants, ha.constraints, ha.scheduler)
    for sid, resource in ha.resources.items():
        board.put(sid, (resource.node,) if resource.shall_run else ())
    return board


def _with_storages(guest: GuestFacts, cluster: ClusterFacts) -> set[str]:
    """Returns the online nodes that have the storages for a replica, and no job of the guest."""
    storages, taken = set(_copied(guest).values()), {job.target for job in guest.jobs}

    def has_storages(node: str) -> bool:
        obstacles = guest.failovers[node].obstacles
        return not any(found.code is Code.STORAGE and found.value in storages for found in obstacles)

    return set(filter(has_storages, (cluster.memory.keys() & guest.failovers.keys()) - taken))


def _targets(guest: GuestFacts, cluster: ClusterFacts, board: Board) -> list[str]:
    """Returns the nodes for a new replica in HA's order, and then those that can't start the guest now."""

    def cost(node: str) -> tuple[int, float, str]:
        load = (cluster.replicas.get(node, 0) + 1) / max(1, cluster.memory[node])
        return len(guest.failovers[node].obstacles), load, node

    able = {node for node in _with_storages(guest, cluster) if cluster.ha.constraints.allows(guest.sid, node)}
    best = list(board.targets(guest.sid, cost, able))
    return best + sorted(able.difference(best), key=cost)


def _by_room(guest: GuestFacts, cluster: ClusterFacts, targets: Sequence[str], budget: Budget) -> list[str]:
    """Moves the targets that lack room to the end, behind those where only backups would lack it."""

    def rank(node: str) -> tuple[bool, bool, bool]:
        replica = _replica_on(node, guest, cluster)
        is_full, is_unfit = (
            budget.replica_shortage(replica) is not None,
            bool(guest.failovers[node].obstacles),
        )
        return is_full, is_unfit, budget.crowds_backups(replica)

    return sorted(targets, key=rank)


def _replica_steps(
    guest: GuestFacts, cluster: ClusterFacts, targets: Sequence[str], budget: Budget, choices: Choices
) -> list[Step] | Obstacle:
    if guest.config.template or not guest.failovers:
        return _TEMPLATE if guest.config.template else _ALONE
    forbidden = [job for job in guest.jobs if not cluster.ha.constraints.allows(guest.sid, job.target)]
    is_useless = forbidden and all(job in forbidden for job in _active(guest))
    if (guest.has_replica and not is_useless) or not guest.local_disks:
        return []
    if not (copied := _copied(guest)):
        return _excluded(*guest.local_disks)
    jobs = (job for job in (*_active(guest), *guest.jobs) if not (job.removing or job in forbidden))
    if job := next((job for job in jobs if job.target in cluster.memory), None):
        text, settings = f"enable the replication job to {job.target}", {"target": job.target}
        enable = Step(kind="enable-job", text=text, nodes=[guest.node], job=job.id, settings=settings)
        return [*([enable] if job.disabled else []), _replicate(guest, job.id, job.target)]
    if unable := sorted(guest.without_snapshots & set(copied.values())):
        return _obstacle(
            "no-snapshots", "storage {} has no snapshots; move the disks to one that has", *unable
        )
    wanted = {node for node in _with_storages(guest, cluster) if choices.target in (node, "", guest.node)}
    allowed = [node for node in targets if node in wanted]
    if not targets and (offline := _offline_targets(guest, cluster)):
        return _obstacle(
            "offline", "its job's target {} is offline, and no other node can replace it", *offline
        )
    if wanted and not allowed:
        return _obstacle("ruled-out", "a strict HA rule keeps the guest off these nodes: {}", *sorted(wanted))
    if not allowed:
        which = f"node '{choices.target}' is offline or lacks" if targets else "no other online node has"
        return _obstacle("no-target", f"{which} these storages: {{}}", *sorted(set(copied.values())))
    ids = (f"{guest.config.vmid}-{number}" for number in itertools.count())
    id, target = next(id for id in ids if all(job.id != id for job in guest.jobs)), allowed[0]
    shortage = budget.replica_shortage(_replica_on(target, guest, cluster))
    if shortage and not (choices.is_settled or guest.absence):
        message = f"the replica does not fit: {shortage}; free some space there"
        return Obstacle(code="no-room-for-replica", message=message, value=target, shortage=shortage)
    settings = {**choices.replica_settings, "target": target}
    if guest.config.type is not GuestType.VM and settings.get("mode") == SYNC:
        del settings["mode"]
    text = f"add a replication job to {target}"
    add = Step(kind="add-job", text=text, nodes=[guest.node], job=id, settings=settings)
    return [add, _replicate(guest, id, target)]


def _with_restart(
    steps: list[Step] | Obstacle, guest: GuestFacts, cluster: ClusterFacts, choices: Choices
) -> list[Step] | Obstacle:
    """Adds the restart without which each run would compare all of a container's volumes with the replica."""
    volumes = {str(guest.local_disks[key].volume) for key in _copied(guest)}
    is_needed = guest.surveyed.is_running and not volumes.isdisjoint(guest.surveyed.untracked)
    text = "restart the container, so that replication can record its changes"
    restart = Step(kind="restart", text=text, nodes=[guest.node])
    if isinstance(steps, Obstacle) or not (is_needed and choices.restarts):
        return steps
    if _missing_right([restart], guest, cluster):  # a slow replica is better than none
        return steps
    return [*steps[:-1], restart, *steps[-1:]]


def _replica_on(node: str, guest: GuestFacts, cluster: ClusterFacts) -> NewReplica:
    return NewReplica(node, tuple(_copied_disks(guest, cluster)))


def _new_replica(guest: GuestFacts, planned: GuestPlan, cluster: ClusterFacts) -> NewReplica | None:
    step = _step(planned, "add-job")
    return None if step is None else _replica_on(step.settings["target"], guest, cluster)


def _step(planned: GuestPlan, kind: str) -> Step | None:
    return next((step for step in planned.steps() if step.kind == kind), None)


def _with_history(
    guest: GuestFacts, planned: GuestPlan, cluster: ClusterFacts, budget: Budget, choices: Choices
) -> GuestPlan:
    """Returns the plan in which a new replication job has its rules of retention."""
    if (replica := _new_replica(guest, planned, cluster)) is None:
        return planned
    if choices.prune_points:
        return _keeping(planned, choices.prune_points, [])
    return _keeping(planned, *budget.add_history(replica))


def _copied_disks(guest: GuestFacts, cluster: ClusterFacts) -> Iterator[CopiedDisk]:
    for key, storage in _copied(guest).items():
        disk = guest.local_disks[key]
        size = disk.size_bytes or 0
        data = guest.surveyed.disk_bytes.get(str(disk.volume), size)
        yield CopiedDisk(key, storage, size, data, storage in cluster.qcow2_storages)


def _keeping(guest: GuestPlan, rules: str, cautions: Sequence[Caution]) -> GuestPlan:
    add, *others = guest.replica.steps
    if rules != NEWEST:  # a job's default
        settings = {**add.settings, "prune-points": rules}
        add = msgspec.structs.replace(add, text=f"{add.text}, with {rules}", settings=settings)
    warnings = [*guest.replica.warnings, *cautions]
    replica = msgspec.structs.replace(guest.replica, steps=[add, *others], warnings=warnings)
    return msgspec.structs.replace(guest, replica=replica)


def _replicate(guest: GuestFacts, job: str, target: str) -> Step:
    text = f"copy the disks to {target}"
    return Step(kind="replicate", text=text, nodes=[guest.node], job=job, settings={"target": target})


def _excluded(*keys: str) -> Obstacle:
    message = "replication leaves out these local disks: {}; include them, or move them to a shared storage"
    return _obstacle("excluded", message, *keys)


# HA


def _ha_steps(guest: GuestFacts, cluster: ClusterFacts, holders: set[str]) -> list[Step] | Obstacle:
    """``holders`` are the nodes that have a replica or get one."""
    if guest.config.template or not guest.failovers:
        return _TEMPLATE if guest.config.template else _ALONE
    nodes, steps = list(cluster.without_ha), []
    enable = [Step(kind="enable-ha", text=f"enable HA on {', '.join(nodes)}", nodes=nodes)] if nodes else []
    if guest.ha_state not in (None, "ignored", "disabled"):
        return enable
    if obstacle := _ha_obstacle(guest, holders):
        return obstacle
    lost = (found for verdict in guest.failovers.values() for found in verdict.lost)
    if cds := {found.key: found.value for found in lost if found.code is Code.CD}:
        emptied = {key: _emptied(guest.config.disks[key]) for key in cds if key in guest.config.disks}
        text, volumes = f"eject {', '.join(cds.values())}, which other nodes lack", list(cds.values())
        steps.append(Step(kind="eject", text=text, nodes=[guest.node], settings=emptied, volumes=volumes))
    # Protection must not start a guest that is off.
    settings = {"state": "started" if guest.surveyed.is_running else "stopped"}
    text = f"put the {guest.config.type.noun} under HA"
    return [*steps, *enable, Step(kind="manage", text=text, nodes=[guest.node], settings=settings)]


def _emptied(drive: Disk) -> str:
    return str(Disk("none", {name: value for name, value in drive.options.items() if name != "size"}))


def _ha_obstacle(guest: GuestFacts, holders: set[str]) -> Obstacle | None:
    config, verdict = guest.config, next(iter(guest.failovers.values()))
    paths = [found for found in (*verdict.obstacles, *verdict.unknown) if found.code is Code.PATH]
    if paths and config.type is GuestType.CONTAINER:
        message = "these bind mounts keep the container on its node: {}; add shared=1 if all nodes have them"
        return _obstacle("bound", message, *(f"{found.key} ({found.value})" for found in paths))
    if excluded := sorted({*(found.key for found in paths), *(guest.local_disks.keys() - _copied(guest))}):
        return _excluded(*excluded)
    verdicts = {
        node: replace(verdict, lost=())  # a step ejects the CDs
        for node, verdict in guest.failovers.items()
        if node in holders or not guest.local_disks
    }
    if not verdicts:
        return _obstacle("needs-replica", "HA needs a replica, because the disks are on a local storage")
    if reasons := preconditions.obstacles(guest.sid, verdicts, guest.node):
        first = next((found.message for each in verdicts.values() for found in each.obstacles), "")
        return Obstacle(code="unfit", message=" ".join(reasons).removesuffix("."), value=first)
    return None


# Backups


def _backup_steps(guest: GuestFacts, cluster: ClusterFacts, choices: Choices) -> list[Step] | Obstacle:
    job, storage = guest.backup_job, backup_storage(guest, cluster, choices)
    if job is not None and guest.lacks_job_storage:
        message = f"its job writes to storage '{{}}', which takes no backups on node '{guest.node}'"
        return _obstacle("job-storage", f"{message}; change the storage or the job", job.options["storage"])
    if storage is None:
        if job is not None and guest.backup_failed:
            return _obstacle("job-failed", "the last backup of its job '{}' has failed; run that job", job.id)
        if job is not None:  # it writes to a folder, or to a storage that the caller can't see
            return []
        if nodes := cluster.unshared.get(choices.storage):
            message = f"storage '{choices.storage}' is called shared, but {{}} see different files in it"
            return _obstacle("no-storage", f"{message}; run 'pvesm set {choices.storage} --shared 0'", *nodes)
        which = f"storage '{choices.storage}' takes no" if choices.storage else "no storage takes"
        return _obstacle("no-storage", f"{which} backups on node '{guest.node}'")
    if error := guest.surveyed.error:
        return Obstacle(code="silent-storage", message=error, value=storage.id)
    settings = {"storage": storage.id, **_BACKUP}
    if choices.bwlimit_kib_s is not None:
        settings["bwlimit"] = str(choices.bwlimit_kib_s)
    holders = _holders(guest, cluster, choices, storage)
    settings |= {"second-node": choices.second_node or AUTO} if holders else {}
    if job is None:
        settings["settings"] = "1"
        if choices.has_offsite and isinstance(offsite := offsite_for(guest, cluster, storage), Storage):
            settings["offsite-storage"] = offsite.id
    steps = [adding(guest, storage)] if storage.is_new else []
    steps += [] if job is not None else _new_job(guest, cluster, choices, settings, holders)
    if job is not None:
        names = ("compress", "exclude-path", *(("bwlimit",) if cluster.may("/", "Sys.Modify") else ()))
        names += ("second-node", "second-storage", "offsite-storage", "notes-template")
        settings |= {name: ",".join(job.values(name)) for name in names if name in job.options}
    schedule = job.options.get("schedule", "") if job else choices.backup_schedule
    if (holders and job is None) or _is_incomplete(guest) or _lacks_backup(guest, schedule, cluster.now):
        # Only a job prunes. The caller has not asked to delete backups now.
        text, settings = f"back up {_place(storage.id, holders)}", {**settings, "remove": "0"}
        steps.append(Step(kind="back-up", text=text, nodes=[guest.node], settings=settings, holders=holders))
        # Empty disks have no system yet, so a failed boot would say nothing about the backup.
        if choices.tests and guest.surveyed.data_bytes >= LEAST_READ_BYTES:
            steps.append(
                Step(
                    kind="test", text="test the backup", nodes=[guest.node], settings={"storage": storage.id}
                )
            )
    return steps


def _holders(guest: GuestFacts, cluster: ClusterFacts, choices: Choices, storage: Storage) -> list[str]:
    """Returns the two nodes that keep each backup on ``storage``, or none."""
    if guest.backup_job is not None:
        options = guest.backup_job.options
        wanted = "" if "second-storage" in options else options.get("second-node", "")
    else:
        wanted = (choices.second_node or AUTO) if choices.has_twins else ""
    if not wanted or storage.is_shared:
        return []
    other = other_node(guest.node, wanted, _able_nodes(guest, cluster, storage), cluster.memory)
    return sorted((guest.node, other)) if other else []


def _able_nodes(guest: GuestFacts, cluster: ClusterFacts, storage: Storage) -> set[str]:
    """Returns the nodes that can keep copies of the backups on a local storage."""
    if not storage.deduplicates or guest.backup_job is not None:
        return set(storage.nodes)
    # The folder of a repository that the user has added may exist on one node only.
    lacking = cluster.memory.keys() & guest.surveyed.unlisted if not storage.base else set()
    return set(storage.nodes) - lacking


def _place(storage: str, holders: Sequence[str]) -> str:
    return f"on {' and '.join(holders)}" if holders else f"to {storage}"


def _new_job(
    guest: GuestFacts, cluster: ClusterFacts, choices: Choices, options: Mapping[str, str], holders: list[str]
) -> list[Step]:
    steps = []
    at_risk = [backup for backup in guest.surveyed.backups if not backup.protected]
    # A node with the previous release lets a job prune any backup of the guest.
    if at_risk and cluster.has_older_nodes and _kept(choices) is not None:
        nodes, volumes = sorted({each.node for each in at_risk}), sorted({each.volid for each in at_risk})
        text = "mark the existing backups as protected, so that the job keeps them"
        steps.append(Step(kind="keep", text=text, nodes=nodes, volumes=volumes))
    settings = {
        **options,
        "schedule": choices.backup_schedule,
        "repeat-missed": "1",
        "prune-backups": choices.retention or RETENTION,
    }
    if choices.tests:
        settings |= {"restore-test": "1", "restore-test-days": str(TEST_DAYS)}

    def does_the_same(job: Section) -> bool:
        others = {
            key: value for key, value in job.options.items() if key not in ("vmid", "comment", "enabled")
        }
        return "vmid" in job.options and others == settings

    # The guest joins a job that does the same, so that 50 guests don't start 50 backups at once.
    joined = next((job.id for job in cluster.backup_jobs if does_the_same(job)), None)
    place = _place(settings["storage"], holders)
    text = f"schedule backups {place} at '{choices.backup_schedule}', with {settings['prune-backups']}"
    text += f", copy them to {settings['offsite-storage']}" if "offsite-storage" in settings else ""
    text += f", and test them every {TEST_DAYS} days" if "restore-test" in settings else ""
    return [
        *steps,
        Step(kind="schedule", text=text, nodes=[], job=joined, settings=settings, holders=holders),
    ]


def _is_incomplete(guest: GuestFacts) -> bool:
    """Returns whether the newest backup lacks a disk, or one of the job's places has no recent backup."""
    own = (None, guest.backup_job.id if guest.backup_job else None)
    return any(each.code in CLOSED_BY_BACKUP and each.job in own for each in guest.findings.get("backup", ()))


def _lacks_backup(guest: GuestFacts, schedule: str, now: float) -> bool:
    """Returns whether the last backup has failed, or the schedule's last run has none that still exists."""
    if guest.backup_failed or not guest.surveyed.backups:
        return True
    due = next_run(CalendarEvent.parse(schedule), max(backup.ctime for backup in guest.surveyed.backups))
    return due is not None and due <= now


def _kept(choices: Choices) -> int | None:
    """Returns how many backups of a guest the retention keeps at most, or ``None`` for all."""
    return kept(prune.parse(choices.retention or RETENTION))


# What fits


def _new_rooms(guests: Sequence[GuestFacts], cluster: ClusterFacts, choices: Choices) -> dict[Place, Room]:
    """Returns the space of the storages that the plan may add. Each has it from its directory storage."""
    storages = (backup_storage(guest, cluster, choices) for guest in guests)
    bases = {storage.base: storage.id for storage in storages if storage is not None and storage.is_new}
    return {
        (node, bases[name]): Room(room.status, room.pool or f"{node} {name}", holds_disks=False)
        for (node, name), room in cluster.rooms.items()
        if name in bases
    }


def _wish(guest: GuestFacts, planned: GuestPlan, cluster: ClusterFacts, choices: Choices) -> Wish | None:
    storage, schedule = backup_storage(guest, cluster, choices), _step(planned, "schedule")
    if storage is None or schedule is None:
        return None
    seconds = [node for node in schedule.holders if node != guest.node]
    if seconds and not choices.is_settled:
        able = _able_nodes(guest, cluster, storage) & cluster.memory.keys()
        seconds += sorted(able.difference(schedule.holders))
    surveyed = guest.surveyed
    return Wish(
        storage.id, storage.is_shared, storage.deduplicates,
        surveyed.data_bytes if surveyed.compressed_bytes is None else surveyed.compressed_bytes,
        guest.node, seconds, [choices.retention] if choices.retention else RETENTIONS,
        insists=bool(choices.retention),
    )  # fmt: skip


def _with_fitting_backups(
    guests: Sequence[GuestFacts],
    plans: Sequence[GuestPlan],
    cluster: ClusterFacts,
    budget: Budget,
    choices: Choices,
) -> list[GuestPlan]:
    """Returns the plans in which each new job keeps what fits, and tests only where a restore fits."""
    wishes = [_wish(*each, cluster, choices) for each in zip(guests, plans, strict=True)]
    grants = iter(budget.add_backups([wish for wish in wishes if wish is not None]))
    restores = budget.add_restores([_restore_needs(guest) for guest in guests])
    named = {(shortage.node, shortage.storage) for shortage in restores if shortage is not None}
    result = []
    for guest, planned, wish, restore in zip(guests, plans, wishes, restores, strict=True):
        own, cautions, backup = choices, list[Caution](), planned.backup
        if wish is not None:
            grant = next(grants)
            if not grant.retention:
                backup = PartPlan(state="blocked", obstacle=_no_room(wish, grant, choices))
                result.append(msgspec.structs.replace(planned, backup=backup))
                continue
            second = grant.second if grant.second in wish.seconds[1:] else choices.second_node
            own = replace(own, retention=grant.retention, second_node=second)
            cautions += [_shorter(wish, grant, choices)] if grant.shortage else []
            lost = budget.lost_restores((node, wish.storage) for node in (guest.node, grant.second))
            cautions += [_takes_room(each) for each in lost if (each.node, each.storage) not in named]
        if restore is not None and not choices.is_settled:
            own, cautions = replace(own, tests=False), [*cautions, _no_restore(restore)]
        if backup.state == "chosen":
            backup = _part("backup", _backup_steps(guest, cluster, own), guest, cluster, own)
            backup = msgspec.structs.replace(backup, warnings=[*backup.warnings, *cautions])
        result.append(msgspec.structs.replace(planned, backup=backup))
    return result


def _remedy(wish: Wish, choices: Choices) -> str:
    if wish.deduplicates or choices.is_incremental:
        return "free some space there, or choose another storage"
    return "incremental backups ('--incremental 1') need far less"


def _no_room(wish: Wish, grant: Grant, choices: Choices) -> Obstacle:
    shortest = wish.retentions[-1]
    message = f"not even {shortest} fits: {grant.shortage}; {_remedy(wish, choices)}"
    return Obstacle(code="no-room-for-backups", message=message, value=shortest, shortage=grant.shortage)


def _shorter(wish: Wish, grant: Grant, choices: Choices) -> Caution:
    message = (
        f"the job has {grant.retention}, because {RETENTION} does not fit: {grant.shortage}; "
        f"{_remedy(wish, choices)}"
    )
    return Caution(code="shorter-retention", message=message, value=grant.retention, shortage=grant.shortage)


def _no_restore(shortage: Shortage) -> Caution:
    message = f"the backups are not tested, because a restore would not fit beside the disks: {shortage}"
    return Caution(code="no-room-for-restore", message=message, value=shortage.node, shortage=shortage)


def _takes_room(shortage: Shortage) -> Caution:
    message = f"the largest guest of {shortage.node} loses the room for a restore or its test: {shortage}"
    return Caution(code="takes-restore-room", message=message, value=shortage.node, shortage=shortage)


def _restore_needs(guest: GuestFacts) -> Counter[Place]:
    """Returns the space of a restore beside the guest's present disks."""
    needs, config = Counter[Place](), guest.config
    for key, disk in config.disks.items():
        if disk.volume is not None and not disk.is_cdrom and key not in config.left_out_of_backups:
            size = guest.surveyed.disk_bytes.get(str(disk.volume), disk.size_bytes or 0)
            needs[guest.node, disk.volume.storage] += size
    return needs


# What the caller should know, and needs


def _cautions(part: Part, guest: GuestFacts, cluster: ClusterFacts, choices: Choices) -> list[Caution]:
    node, cautions = guest.node, []
    if part == "replica" and (offline := ", ".join(_offline_targets(guest, cluster))):
        message = f"the present job copies to {offline}, which is offline; that job stays"
        cautions.append(Caution(code="target-offline", message=message, value=offline))
    if part == "ha" and not guest.leaves_majority:
        message = f"without {node}, the other nodes have no quorum, so HA could start nothing"
        cautions.append(
            Caution(code="no-majority", message=f"{message}; add a node or a QDevice", value=node)
        )
    if part == "backup" and (storage := backup_storage(guest, cluster, choices)):
        if choices.is_incremental and guest.backup_job is None:
            incremental = incremental_in(guest, cluster, storage)
            cautions += [incremental] if isinstance(incremental, Caution) else []
        is_copied = guest.backup_job is not None and "offsite-storage" in guest.backup_job.options
        if choices.has_offsite and guest.backup_job is None:
            offsite = offsite_for(guest, cluster, storage)
            cautions += [offsite] if isinstance(offsite, Caution) else []
            is_copied = isinstance(offsite, Storage)
        has_second_storage = guest.backup_job is not None and "second-storage" in guest.backup_job.options
        is_single = not (is_copied or has_second_storage or _holders(guest, cluster, choices, storage))
        if is_single and has_disks(guest, storage):
            name = storage.base or storage.id
            message = f"the backups lie beside the disks on '{name}', so one fault can destroy both"
            cautions.append(Caution(code="same-storage", message=message, value=name))
        elif is_single and not storage.is_shared:
            message = f"the backups are lost together with {node}; a file server is safer"
            cautions.append(Caution(code="same-node", message=message, value=node))
    return cautions


def _missing_right(steps: Sequence[Step], guest: GuestFacts, cluster: ClusterFacts) -> Obstacle | None:
    """Foresees a refusal. The methods that the steps call still check the rights themselves."""
    for path, privilege in (right for step in steps for right in _rights(step, f"/vms/{guest.config.vmid}")):
        if not cluster.may(path, privilege):
            return Obstacle(
                code="right", message=f"Permission check failed ({path}, {privilege})", value=privilege
            )
    return None


def _rights(step: Step, guest: str) -> list[tuple[str, str]]:
    match step.kind:
        case "add-job" | "enable-job" | "replicate":
            return [(guest, "VM.Replicate")]
        case "onboot":
            return [(guest, "VM.Config.Options")]
        case "restart":
            return [(guest, "VM.PowerMgmt")]
        case "eject":
            return [(guest, "VM.Config.CDROM")]
        case "enable-ha":
            return [(f"/nodes/{node}", "Sys.Modify") for node in step.nodes]
        case "manage":
            return [("/", "Sys.Console")]
        case "add-storage":
            return [("/storage", "Datastore.Allocate")]
        case "schedule":
            return [("/", "Sys.Modify")]
        case "keep" | "back-up" | "test":
            storage = step.settings.get("storage") or step.volumes[0].partition(":")[0]
            return [(guest, "VM.Backup"), (f"/storage/{storage}", "Datastore.AllocateSpace")]
