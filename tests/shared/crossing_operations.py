"""Carries out the administrator's part of the crossing walk (``crossing_walk.py``), through the API."""

from __future__ import annotations

import asyncio
import random
import subprocess
from collections.abc import Awaitable, Callable
from pathlib import Path

import counting_container
from counting_guest import DISK_BYTES, read_ring, write_image
from crossing_judge import Judge, judge_backup
from crossing_plan import HOMEBOUND, Guest, Step
from crossing_site import Client, Row

from kvorum.core.errors import KvorumError

SPARE = 779
"""The id under which backups are restored."""
SNAPSHOT = "walk"
HOURLY = ("hourly0", "hourly1", "hourly2")
"""The names of the snapshots that each round rotates, as a user's script would."""


class Administrator:
    """Creates the walk's guests, and runs operations on them. The methods raise ``KvorumError``."""

    def __init__(self, client: Client, judge: Judge) -> None:
        self._api, self._site, self._judge = client, client.site, judge
        self.knows_counts = True
        """False while a guest may have lost writes that the judge doesn't know of yet."""
        self.deleted_jobs: set[str] = set()
        """The jobs whose replicas the walk has deleted since it last compared the copies."""
        self._rebooted: set[int] = set()
        """The boots of containers that the walk has ended after an error."""

    async def create_guests(self) -> None:
        """Create the guests with their replication jobs, and put them under HA."""
        await asyncio.gather(*map(self._create, self._site.guests))
        rule = {"rule": "home", "type": "node-affinity", "nodes": self._site.nodes[HOMEBOUND.node]}
        await self._api.call("POST", "/cluster/ha/rules", {**rule, "resources": f"vm:{HOMEBOUND.vmid}"})

    async def _create_container(self, guest: Guest, node: str) -> None:
        site, template = self._site, f"counting-{guest.vmid}.tar"
        counting_container.write_template(site.shared / template)
        program = " ".join(["/count", "/", *(f"/{key}" for key in guest.keys[1:])])
        settings = {
            "ostemplate": str(site.shared_on_nodes / template), "ostype": "unmanaged", "entrypoint": program,
            "memory": 32, "startup": "down=20", **{key: self._new_volume(guest, key) for key in guest.keys},
        }  # fmt: skip
        await self._api.run("POST", f"/nodes/{node}/lxc", {"vmid": guest.vmid, **settings})
        for key, format in zip(guest.keys, guest.formats, strict=True):
            if format != "raw":
                path, storage = f"/nodes/{node}/lxc/{guest.vmid}", site.disk_storages[guest.storage]
                await self.move(path, key, storage=storage, format=format, delete=True)

    def _new_volume(self, guest: Guest, key: str) -> str:
        options = "" if key == "rootfs" else f",mp=/{key},backup=1"
        return f"{self._site.disk_storages[guest.storage]}:{counting_container.VOLUME_GIB}{options}"

    async def move(self, path: str, key: str, **options: object) -> None:
        """Move a disk of the guest that has this path in the API."""
        word = "volume" if "/lxc/" in path else "disk"
        await self._api.run("POST", f"{path}/move_{word}", {word: key, **options})

    async def _create_vm(self, guest: Guest, node: str) -> None:
        site, image = self._site, f"counting-{guest.vmid}.raw"
        write_image(site.shared / image, len(guest.formats))
        contents = (f"0,import-from={site.shared_on_nodes / image}", f"{DISK_BYTES / (1 << 30)}")
        storage = site.disk_storages[guest.storage]
        disks = {
            key: f"{storage}:{content},format={self._format(format)},cache=writethrough,{site.disk_options}"
            for key, content, format in zip(guest.keys, contents, guest.formats, strict=False)
        }
        settings = {
            "memory": 32,
            "vga": "none",
            "scsihw": "virtio-scsi-single",
            "startup": "down=20",
            **disks,
        }
        boot = f"order={';'.join(guest.keys)}"
        await self._api.run("POST", f"/nodes/{node}/qemu", {"vmid": guest.vmid, "boot": boot, **settings})

    async def _create(self, guest: Guest) -> None:
        node = self._site.nodes[guest.node]
        await (self._create_container if guest.is_container else self._create_vm)(guest, node)
        for id, target in self._first_targets(guest).items():
            await self._create_job(guest, id, target)
            await self._api.run("POST", f"/kvorum/nodes/{node}/replication/{id}/run")
        if guest.managed:
            # The walk creates jobs anew, and a job without this limit accepts a loss until its first sync.
            limit = {"max_replica_age": 0} if guest.is_sync else {}
            await self._api.call("POST", "/cluster/ha/resources", {"sid": guest.sid, **limit})

    def _format(self, wanted: str) -> str:
        return wanted if self._site.has_qcow2 else "raw"

    def _first_targets(self, guest: Guest) -> dict[str, str]:
        targets = dict.fromkeys(self._site.nodes[index] for index in guest.targets)
        return {f"{guest.vmid}-{number}": target for number, target in enumerate(targets)}

    async def _create_job(self, guest: Guest, id: str, target: str) -> None:
        job = {"id": id, "type": "local", "schedule": self._site.schedule, "points": guest.points}
        job |= {"mode": "sync"} if guest.is_sync else {}
        await self._api.call("POST", "/cluster/replication", {**job, "target": target})

    async def operate(self, step: Step) -> None:
        """Run an operation. Some leave a state behind, such as a stopped guest, which ``revert`` ends."""
        operation: Callable[[Guest, random.Random], Awaitable[None]]
        operation = getattr(self, f"_{step.name.replace('-', '_')}")
        await operation(step.guest, random.Random(step.dice))

    async def snapshots(self, vmid: int) -> list[str]:
        """Returns a guest's snapshots of the rotation, oldest first."""
        rows = await self._api.get(f"{await self._api.vm(vmid)}/snapshot")
        return [row["name"] for row in rows if row["name"] in HOURLY]

    async def rotate_snapshots(self, guest: Guest) -> None:
        """Take a snapshot. If all names are in use, it replaces the oldest one."""
        vm, names = await self._api.vm(guest.vmid), await self.snapshots(guest.vmid)
        if len(names) == len(HOURLY):
            await self._api.run("DELETE", f"{vm}/snapshot/{names.pop(0)}")
        await self._api.run("POST", f"{vm}/snapshot", {"snapname": min({*HOURLY} - {*names})})

    async def revert(self, *, resume: bool) -> list[str]:
        """Take back what the operations have ordered, and return what that was. This repairs nothing.

        With ``resume``, guests that a full storage has paused are resumed, as the manual says. A container
        has had an error instead, and is rebooted.
        """
        api, reverted = self._api, []
        record = (await api.get("/cluster/ha/status/manager_status"))["manager_status"]
        for node in record.get("node_request", {}):
            reverted.append(f"{node} is in maintenance")
            await api.call("POST", "/kvorum/cluster/ha/maintenance", {"node": node, "enable": False})
        owners, services = await api.owners(), await api.services()
        if SPARE in owners:
            reverted.append(f"VM {SPARE} exists")
            await api.run("DELETE", await api.vm(SPARE))
        for guest in self._site.guests:
            vmid, vm = guest.vmid, await api.vm(guest.vmid)
            reverted += await self._revert_jobs(guest, owners[vmid])
            status = await api.get(f"{vm}/status/current")
            if guest.managed and services[vmid]["request_state"] != "started":
                reverted.append(f"VM {vmid} shall be stopped")
                await api.call("PUT", f"/cluster/ha/resources/{guest.sid}", {"state": "started"})
            elif not guest.managed and status["status"] == "stopped":
                reverted.append(f"VM {vmid} is stopped")
                await api.run("POST", f"{vm}/status/start")
            elif resume and status.get("qmpstatus") == "io-error":
                reverted.append(f"VM {vmid} is paused")
                await api.run("POST", f"{vm}/status/resume")
            elif resume and (boot := self._failed_boot(vmid)):
                reverted.append(f"CT {vmid} has had an error")
                if boot not in self._rebooted:
                    await api.run("POST", f"{vm}/status/reboot")
                    self._rebooted.add(boot)
            elif any(row["name"] == SNAPSHOT for row in await api.get(f"{vm}/snapshot")):
                reverted.append(f"VM {vmid} has the snapshot")
                await api.run("DELETE", f"{vm}/snapshot/{SNAPSHOT}")
        return reverted

    def _failed_boot(self, vmid: int) -> int:
        report = self._judge.latest[vmid].report if vmid in self._judge.may_get_errors else None
        return report.boot if report and report.errors else 0

    async def _revert_jobs(self, guest: Guest, owner: str) -> list[str]:
        reverted = []
        for id in self._first_targets(guest):
            jobs = await self._jobs_of(guest)
            if id not in jobs:
                reverted.append(f"job {id} is missing")
                used = {owner, *(job["target"] for job in jobs.values())}
                await self._create_job(guest, id, min(set(self._site.nodes) - used))
            elif jobs[id].get("remove_job"):
                reverted.append(f"job {id} is being removed")
            elif jobs[id].get("disable"):
                reverted.append(f"job {id} is disabled")
                await self._api.call("PUT", f"/cluster/replication/{id}", {"disable": False})
        return reverted

    async def _jobs_of(self, guest: Guest) -> dict[str, Row]:
        return {
            job["id"]: job
            for job in await self._api.get("/cluster/replication")
            if job["guest"] == guest.vmid
        }

    async def copies(self, guest: Guest) -> list[Row]:
        """Returns a guest's copies without its primary. All nodes must answer."""
        rows = await self._api.get(f"/kvorum/copies/{guest.vmid}")
        if silent := [row["node"] for row in rows if row["kind"] == "unknown"]:
            raise KvorumError(f"the copies of VM {guest.vmid} on {silent} are unknown")
        return [row for row in rows if not row.get("primary")]

    async def backups(self, guest: Guest) -> list[Row]:
        """Returns a guest's backups, the oldest first."""
        path = f"/nodes/{self._api.healthy_node()}/storage/shared/content"
        return sorted(
            await self._api.get(path, content="backup", vmid=guest.vmid), key=lambda row: row["volid"]
        )

    async def back_up(self, guest: Guest, **options: object) -> None:
        """Make a backup, whose notes say which number it must contain."""
        node = await self._api.owner(guest.vmid)
        flushed = self._judge.flushed(guest.vmid) if self.knows_counts else 0
        options |= {"storage": "shared", "prune-backups": "keep-last=2", "notes-template": f"has {flushed}"}
        await self._api.run("POST", f"/nodes/{node}/vzdump", {"vmid": guest.vmid, **options})

    async def check_backup(self, guest: Guest, backup: Row, node: str) -> None:
        """Restore a backup as a new guest, and let the judge look at its disks."""
        restore = {"vmid": SPARE, **_source(guest, backup), "storage": "shared", "unique": True}
        await self._api.run("POST", f"/nodes/{node}/{guest.type}", restore)
        await self.check_spare(guest, backup["volid"], node, int(backup.get("notes", "has 0").split()[1]))

    async def check_spare(self, guest: Guest, name: str, node: str, at_least: int) -> None:
        """Let the judge look at the disks of the guest ``SPARE`` on the shared storage, and destroy it."""
        path = f"/nodes/{node}/{guest.type}/{SPARE}"
        await self._check_disks(guest, name, path, self._site.shared, at_least)
        await self._api.run("DELETE", path)

    async def check_stopped(self, guest: Guest, node: str) -> None:
        """Let the judge look at the volumes of a stopped container."""
        vmid, folder = guest.vmid, self._site.local(node) if guest.storage == "local" else self._site.shared
        path = f"/nodes/{node}/lxc/{vmid}"
        await self._check_disks(guest, f"CT {vmid}", path, folder, self._judge.flushed(vmid))

    async def _check_disks(self, guest: Guest, name: str, path: str, folder: Path, at_least: int) -> None:
        config, rings = await self._api.get(f"{path}/config"), []
        for key in guest.keys:
            image = folder / "images" / volume_of(config, key).partition(":")[2]
            raw = self._site.shared / f"checked-{config['digest']}.raw"
            await asyncio.to_thread(subprocess.run, ["qemu-img", "convert", image, raw], check=True)
            rings.append(counting_container.read_ring(raw) if guest.is_container else read_ring(raw))
            if guest.is_container and (damage := counting_container.damage_of(raw)):
                self._judge.find(f"{key} of {name} does not pass e2fsck: {damage}")
            raw.unlink()
        self._judge.find(*judge_backup(name, rings, at_least))

    async def _other_node(self, guest: Guest, rng: random.Random) -> str:
        owner = await self._api.owner(guest.vmid)
        return rng.choice([node for node in self._site.nodes if node != owner])

    # The operations of ``crossing_plan.OPERATIONS``

    async def _migrate(self, guest: Guest, rng: random.Random) -> None:
        how = {"restart": True} if guest.is_container else {"online": True, "with-local-disks": True}
        move = {"target": await self._other_node(guest, rng), **how}
        await self._api.run("POST", f"{await self._api.vm(guest.vmid)}/migrate", move)

    async def _relocate(self, guest: Guest, rng: random.Random) -> None:
        move = {"node": await self._other_node(guest, rng)}
        await self._api.run("POST", f"/cluster/ha/resources/{guest.sid}/relocate", move)

    async def _stop(self, guest: Guest, rng: random.Random) -> None:
        verb = rng.choice(("stop", "shutdown"))
        await self._api.run("POST", f"{await self._api.vm(guest.vmid)}/status/{verb}")

    async def _restart(self, guest: Guest, rng: random.Random) -> None:
        await self._stop(guest, rng)
        await self._api.run("POST", f"{await self._api.vm(guest.vmid)}/status/start")

    async def _snapshot(self, guest: Guest, rng: random.Random) -> None:
        snapshot = {"snapname": SNAPSHOT} | ({} if guest.is_container else {"vmstate": rng.random() < 0.3})
        await self._api.run("POST", f"{await self._api.vm(guest.vmid)}/snapshot", snapshot)

    async def _backup(self, guest: Guest, rng: random.Random) -> None:
        await self.back_up(
            guest, mode=rng.choice(("snapshot", "snapshot", "stop")), bwlimit=rng.choice((0, 4000))
        )

    async def _restore(self, guest: Guest, rng: random.Random) -> None:
        if not await self.backups(guest):
            await self.back_up(guest)
        for backup in (await self.backups(guest))[-1:]:
            await self.check_backup(guest, backup, await self._api.owner(guest.vmid))

    async def _restore_over(self, guest: Guest, rng: random.Random) -> None:
        """Replace the guest's disks by new ones with the same content."""
        await self._stop(guest, rng)
        await self.back_up(guest)
        for backup in (await self.backups(guest))[-1:]:
            restore = {"vmid": guest.vmid, **_source(guest, backup), "force": True}
            await self._api.run("POST", f"/nodes/{await self._api.owner(guest.vmid)}/{guest.type}", restore)

    async def _resize(self, guest: Guest, rng: random.Random) -> None:
        if guest.is_container:  # the lab's nodes can't enlarge a mounted file system
            await self._stop(guest, rng)
        resize = {"disk": rng.choice(guest.keys), "size": "+1M"}
        await self._api.run("PUT", f"{await self._api.vm(guest.vmid)}/resize", resize)

    async def _move_disk(self, guest: Guest, rng: random.Random) -> None:
        vm, key = await self._api.vm(guest.vmid), rng.choice(guest.keys)
        volume, storage = (
            volume_of(await self._api.get(f"{vm}/config"), key),
            self._site.disk_storages[guest.storage],
        )
        format = "qcow2" if volume.endswith("raw") else "raw"
        if not self._site.has_qcow2:  # go to the directory, or back
            storage, format = (storage if volume.startswith(f"{guest.storage}:") else guest.storage), "raw"
        for name in await self.snapshots(guest.vmid):  # they would need the old volume
            await self._api.run("DELETE", f"{vm}/snapshot/{name}")
        if guest.is_container:
            await self._stop(guest, rng)
        await self.move(vm, key, storage=storage, format=format, delete=True)

    async def _extra_disk(self, guest: Guest, rng: random.Random) -> None:
        """Add or remove a disk. A SCSI disk is plugged in at once, and any other stays pending."""
        vm, key = await self._api.vm(guest.vmid), rng.choice(("scsi5", "scsi5", "ide1"))
        config = await self._api.get(f"{vm}/config")
        if guest.is_container:
            extra = ",".join(config.keys() & {"mp5", "unused0"})
            change = {"delete": extra} if extra else {"mp5": self._new_volume(guest, "mp5")}
            await self._api.run("PUT", f"{vm}/config", change)
        elif key in config:
            await self._api.run("PUT", f"{vm}/unlink", {"idlist": key, "force": True})
        else:
            disk = f"{self._site.disk_storages[guest.storage]}:0.001,format={self._format('qcow2')}"
            options = self._site.disk_options if key.startswith("scsi") else "discard=on"
            await self._api.run("POST", f"{vm}/config", {key: f"{disk},{options}"})

    async def _replicate(self, guest: Guest, rng: random.Random) -> None:
        node, id = await self._api.owner(guest.vmid), rng.choice(list(self._first_targets(guest)))
        await self._api.run("POST", f"/kvorum/nodes/{node}/replication/{id}/run")

    async def _disable_job(self, guest: Guest, rng: random.Random) -> None:
        id = rng.choice(list(self._first_targets(guest)))
        await self._api.call("PUT", f"/cluster/replication/{id}", {"disable": True})

    async def _replace_job(self, guest: Guest, rng: random.Random) -> None:
        """Delete a job. ``revert`` creates it again, perhaps with another target."""
        id = rng.choice(list(self._first_targets(guest)))
        self.deleted_jobs.add(id)
        await self._api.call("DELETE", f"/cluster/replication/{id}")

    async def _maintenance(self, guest: Guest, rng: random.Random) -> None:
        node = await self._api.owner(guest.vmid)
        await self._api.call("POST", "/kvorum/cluster/ha/maintenance", {"node": node, "enable": True})

    async def _policy(self, guest: Guest, rng: random.Random) -> None:
        policy = rng.choice(("conditional", "freeze", "failover", "migrate"))
        await self._api.call("PUT", "/cluster/options", {"ha": f"shutdown_policy={policy}"})


def _source(guest: Guest, backup: Row) -> Row:
    volume = backup["volid"]
    return {"ostemplate": volume, "restore": True} if guest.is_container else {"archive": volume}


def volume_of(config: Row, key: str) -> str:
    """Returns the id of a disk's volume, or "" if the configuration lacks the disk."""
    return str(config.get(key, "")).partition(",")[0]
