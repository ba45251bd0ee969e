"""Fakes "Protect". The real planner plans for the fake world, and the task changes that world."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Mapping

import fake_rights
import fake_verdicts
from aiohttp import web
from fake_world import GIB, WORLD, World, data

from kvorum.api.declaration import plain
from kvorum.core.findings import Finding
from kvorum.core.guest_types import GuestType
from kvorum.core.sections import parse
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import Code, Findings, Node, Verdict, Way, local_disks
from kvorum.guests.placement.guest import needs_of
from kvorum.replication.records.config import Job
from kvorum.storage.model import StorageStatus
from kvorum.workflows.protect.budget import Room
from kvorum.workflows.protect.facts import ClusterFacts, GuestFacts, Storage, Surveyed
from kvorum.workflows.protect.model import PARTS, Backup, Choices, Plan, Step
from kvorum.workflows.protect.plan import plan
from kvorum.workflows.protect.planning import findings_of

FREE_GIB = 60


def _type(world: World, vmid: int) -> GuestType:
    return GuestType.CONTAINER if world.guests[vmid].get("type") == "lxc" else GuestType.VM


def _guest(world: World, vmid: int, cluster: ClusterFacts, choices: Choices) -> GuestFacts:
    guest, type = world.guests[vmid], _type(world, vmid)
    node, settings = guest["node"], world.details_of(vmid, guest).settings
    text = "".join(f"{key}: {value}\n" for key, value in settings.items() if key != "lxc")
    config, found = parse_config(vmid, text, type.config_path(node, vmid)), Findings(Node(""))
    needs_of(config).check_leaving(found, node, Way.FAILOVER)
    drives = config.disks.items()
    cds = [Finding(Code.CD, "", "", key, cd.file) for key, cd in drives if cd.file.startswith("local:iso/")]
    others = set(world.votes) - {node} if world.clustered else set()
    rows = [row for row in world.replication if row["id"].startswith(f"{vmid}-")]
    backups = [
        Backup(
            node=node, volid=row["volid"], vmid=vmid, ctime=row["ctime"], protected=bool(row.get("protected"))
        )
        for row in world.volumes
        if (row["content"], row.get("vmid")) == ("backup", vmid)
        if not choices.is_incremental
        or any(job.options.get("vmid") == str(vmid) for job in cluster.backup_jobs)
    ]
    disk_bytes = {str(disk.volume): 8 * GIB for _, disk in drives}
    return GuestFacts(
        config, node, local_disks(config, {"shared"}),
        jobs=[Job(row["id"], vmid, row["target"], node, None, bool(row.get("disable"))) for row in rows],
        has_replica=any(
            row.get("last_sync") and not row.get("disable") and row["target"] in world.online for row in rows
        ),
        failovers=dict.fromkeys(others, Verdict(config, tuple(found.obstacles), tuple(cds))),
        ha_state=world.ha.resources.get(f"{type.prefix}:{vmid}", {}).get("state"),
        leaves_majority=2 * len(world.online - {node}) > len(world.votes),
        backup_job=next((job for job in cluster.backup_jobs if job.options.get("vmid") == str(vmid)), None),
        storages=[Storage("local", is_shared=False, nodes=(node, *others), repository="/vz/dump/restic")] + [
            Storage(job["offsite-storage"], is_shared=True, deduplicates=True, is_offsite=True)
            for job in world.backup_jobs.values() if "offsite-storage" in job
        ],
        surveyed=Surveyed(guest["status"] == "running", 8 * GIB, 4 * GIB, "", backups, disk_bytes=disk_bytes),
        findings=findings_of(fake_verdicts.rows(world, [vmid])[0]),
    )  # fmt: skip


def _plan(world: World, form: Mapping[str, str]) -> Plan:
    text = "".join(
        f"vzdump: {id}\n" + "".join(f"\t{key} {value}\n" for key, value in job.items()) + "\n"
        for id, job in world.backup_jobs.items()
    )
    room = Room(StorageStatus(total=100 * GIB, used=(100 - FREE_GIB) * GIB, avail=FREE_GIB * GIB))
    cluster = ClusterFacts(
        {node: 64 + (node == "pve3") for node in world.online},
        Counter(row["target"] for row in world.replication), sorted(world.online - world.ha.agents),
        parse(text), lambda path, privilege: fake_rights.may(world.granted, path, privilege), time.time(),
        qcow2_storages=frozenset({"local"}), rooms={(node, "local"): room for node in world.online},
    )  # fmt: skip
    choices = Choices(
        {part: form[part] == "1" for part in PARTS if part in form}, form.get("target", ""),
        {"schedule": form.get("replica-schedule", "*/5"), "mode": form.get("mode", "async")},
        prune_points=form.get("prune-points", ""), retention=form.get("prune-backups", ""),
        is_incremental=form.get("incremental", "1") == "1", has_offsite=form.get("offsite") != "0",
    )  # fmt: skip
    guests = [_guest(world, int(vmid), cluster, choices) for vmid in form["vms"].split(",")]
    return plan(guests, cluster, choices)


def _take(world: World, vmid: int, step: Step) -> None:
    now = int(time.time())
    match step.kind:
        case "add-job":
            world.replication.append({"id": step.job, **step.settings})
        case "replicate":
            (row,) = (row for row in world.replication if row["id"] == step.job)
            row |= {"last_sync": now, "replica_state": "behind", "replica_behind": 0}
            if row.get("mode") == "sync":
                row |= {"sync_state": "alone", "sync_reason": "the VM needs a restart"}
        case "eject":
            world.details[vmid].settings |= step.settings
        case "enable-ha":
            world.ha.agents |= set(step.nodes)
        case "manage":
            world.ha.resources[f"{_type(world, vmid).prefix}:{vmid}"] = dict(step.settings)
        case "schedule":
            world.backup_jobs[f"backup-{vmid}"] = {"vmid": str(vmid), "schedule": "02:00", "storage": "local"}
        case "back-up":
            volid = f"local:backup/vzdump-qemu-{vmid}-2026_03_13-21_00_04.vma.zst"
            world.volumes.append(
                {"volid": volid, "content": "backup", "size": GIB, "vmid": vmid, "ctime": now}
            )


async def read(request: web.Request) -> web.Response:
    return data(plain(_plan(request.app[WORLD], request.query)))


async def protect(request: web.Request) -> web.Response:
    """With ``world.ha.refuse``, the task fails when it adds a guest to HA."""
    world = request.app[WORLD]
    guests = _plan(world, {key: str(value) for key, value in (await request.post()).items()}).guests
    steps = [(guest.vmid, step) for guest in guests for step in guest.steps()]

    def on_done() -> None:
        for vmid, step in steps:
            if step.kind == "manage" and world.ha.refuse:
                return world.tasks[-1].end(f"VM {vmid}: can't {step.text}: {world.ha.refuse}")
            _take(world, vmid, step)
        return None

    id = guests[0].vmid if len(guests) == 1 else ""
    return data(world.begin("pve", "protect", id, [step.text for _, step in steps], on_done))


def add_routes(app: web.Application, api: str) -> None:
    """Add all paths of this module."""
    app.router.add_get(f"{api}/kvorum/cluster/protect", read)
    app.router.add_post(f"{api}/kvorum/cluster/protect", protect)
