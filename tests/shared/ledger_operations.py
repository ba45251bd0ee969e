"""Carries out the steps of the ledger's walk (``ledger_walk.py``), and tells the ledger what each gives up.

Every call names its method as the list of routes does, and ``test_ledger_methods.py`` reads these names. An
operation releases only what its user has deleted or was told about, and only after it has succeeded.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
import subprocess
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping
from typing import Any, TypeVar
from urllib.parse import quote

from crossing_plan import Step
from crossing_site import Client, Row, Stuck
from ledger import Ledger
from ledger_plan import CLONE, MAIN
from ledger_reader import Reader, Seen, archive_of, disks_in, state_name, write_commands, write_file

from kvorum.core.errors import KvorumError

T = TypeVar("T")
_NEVER = "2099-1-1"
_HA_MOVE_S = 30.0
_CONTAINER_GIB = 1 / 64
_KEYS = {"qemu": ("scsi0", "scsi1", "scsi2"), "lxc": ("rootfs", "mp0", "mp1")}


class NotNow(Exception):
    """The step has nothing to work on."""


class User:
    """Has the means that the operations share. Each step sets the guest and the dice."""

    def __init__(
        self, client: Client, ledger: Ledger, reader: Reader, template: str, note: Callable[[str], None]
    ) -> None:
        """``template`` is the OCI image for containers."""
        self._api, self._site, self._ledger, self._reader = client, client.site, ledger, reader
        self._template, self._note = template, note
        self._numbers = itertools.count(1)
        self.retention: dict[str, int] = {}
        """How many restore points each job keeps."""

    async def operate(self, step: Step) -> None:
        """Run a step. Raises ``NotNow``, or ``KvorumError`` if Kvorum refuses it."""
        self._vmid, self._type, self._rng = step.guest.vmid, step.guest.type, random.Random(step.dice)
        await getattr(self, f"_{step.name.replace('-', '_')}")()

    @property
    def _seen(self) -> Seen:
        return self._reader.guests[self._vmid]

    @property
    def _node(self) -> str:
        """The guest's node."""
        if not self._seen.node or self._seen.node in self._api.away:
            raise NotNow
        return self._seen.node

    async def _do(self, route: str, options: Mapping[str, object] = {}, **values: object) -> None:
        """Call a method, and wait for its task. The path gets ``values``, or else those of the guest."""
        verb, pattern = route.split()
        values = {"type": self._type, "vmid": self._vmid, **values}
        path = (
            pattern.format(node=self._node, **values)
            if _lacks_node(pattern, values)
            else pattern.format(**values)
        )
        self._note(f"  {verb} {path} {' '.join(f'{key}={value}' for key, value in options.items())}")
        if upid := await self._api.run(verb, path, options):
            await self._note_warnings(upid)

    async def _note_warnings(self, upid: str) -> None:
        lines = await self._api.get(f"/nodes/{upid.split(':')[1]}/tasks/{upid}/log", limit=1000)
        for warning in (line["t"] for line in lines if line["t"].startswith("WARN")):
            self._note(f"    {warning}")

    def _choose(self, candidates: Iterable[T]) -> T:
        if not (found := list(candidates)):
            raise NotNow
        return self._rng.choice(found)

    def _maybe(self, chance: float = 0.5) -> bool:
        return self._rng.random() < chance

    def _nodes(self) -> list[str]:
        return [node for node in self._site.nodes if node not in self._api.away]

    def _entries(self, source: str) -> list[Row]:
        """Returns the guest's reachable entries that have the field ``source``, or that are of this kind."""
        reachable = (each for each in self._seen.entries if each["places"][0]["node"] not in self._api.away)
        return [each for each in reachable if source in each or source == each["kind"]]

    def _disks(self, *, unused: bool = False) -> dict[str, str]:
        found = disks_in(self._seen.config)
        return {key: volume for key, volume in found.items() if key.startswith("unused") == unused}

    def _storage(self) -> str:
        return self._rng.choice([self._site.disk_storages["local"]] * 4 + ["second", "shared"])

    def _format(self, storage: str) -> str:
        has_qcow2 = self._site.has_qcow2 or storage != self._site.disk_storages["local"]
        return "qcow2" if has_qcow2 and self._maybe(0.85) else "raw"

    def _drive(self, key: str, volume: str = "") -> str:
        """Returns the setting of a disk. Without ``volume``, the disk is new."""
        storage = self._storage() if self._maybe(0.3) else self._site.disk_storages["local"]
        if self._type == "lxc":
            return (volume or f"{storage}:{_CONTAINER_GIB}") + f",mp=/{key},backup=1" * (key != "rootfs")
        return f"{volume or f'{storage}:0.001,format={self._format(storage)}'},discard=on"

    def _free_key(self, vmid: int) -> str:
        return self._choose(key for key in _KEYS[self._type] if key not in self._reader.guests[vmid].config)

    async def _jobs(self) -> list[Row]:
        return [job for job in await self._api.get("/cluster/replication") if job["guest"] == self._vmid]

    async def _runs(self) -> bool:
        status = await self._api.get(f"/nodes/{self._node}/{self._type}/{self._vmid}/status/current")
        return bool(status["status"] != "stopped")

    async def _stop(self) -> None:
        if await self._runs():
            await self._do("POST /nodes/{node}/{type}/{vmid}/status/stop")

    async def _set(self, options: Mapping[str, object]) -> None:
        if self._type == "lxc":
            await self._stop()  # the change would be pending
        if self._type == "lxc" or self._maybe():
            await self._do("PUT /nodes/{node}/{type}/{vmid}/config", options)
        else:
            await self._do("POST /nodes/{node}/qemu/{vmid}/config", options)

    def _release_volumes(self, volumes: Iterable[str], node: str) -> None:
        meant = {(self._reader.place(volume, node), volume) for volume in volumes}
        self._ledger.release(lambda each: each.kind in ("disk", "volume") and (each.node, each.name) in meant)

    def _release_states(self, entries: Iterable[Row]) -> None:
        meant = {(state_name(entry), node) for entry in entries for node in ("", entry["places"][0]["node"])}
        self._ledger.release(lambda each: each.vmid == self._vmid and (each.name, each.node) in meant)

    def _release_replica(self, job: str, node: str) -> None:
        points = (each for each in self._seen.entries if each["kind"] == "restore-point" and "copy" in each)
        self._release_states(e for e in points if (e["copy"].get("job"), e["copy"]["node"]) == (job, node))
        self._ledger.release_late_points(job, node)


class Operations(User):
    """Has a method for each of ``ledger_plan.OPERATIONS``."""

    # Guests

    async def _create(self) -> None:
        if self._seen.node:
            raise NotNow
        node = self._rng.choice(self._nodes()[:2])
        keys = _KEYS[self._type][: 2 if self._vmid == MAIN else 1]
        settings: dict[str, Any] = {key: self._drive(key) for key in keys}
        if self._type == "lxc":
            settings |= {"ostemplate": self._template}
        else:
            settings |= {"vga": "none", "scsihw": "virtio-scsi-pci"}
        await self._do("POST /nodes/{node}/{type}", {"vmid": self._vmid, "memory": 32, **settings}, node=node)
        self._seen.node = node
        for key in keys if self._type == "lxc" and self._site.has_qcow2 else ():
            move = {
                "volume": key,
                "storage": self._site.disk_storages["local"],
                "format": "qcow2",
                "delete": 1,
            }
            await self._do("POST /nodes/{node}/lxc/{vmid}/move_volume", move)

    async def _write(self) -> None:
        """Give new marks to the guest's disks that have none, and to most whose mark is elsewhere too."""
        places = Counter(each.mark for each in self._ledger.holdings)
        own = (each for each in self._ledger.holdings if (each.kind, each.vmid) == ("disk", self._vmid))
        is_shared = {each.name: places[each.mark] > 1 for each in own}
        disks = {
            key: volume
            for key, volume in self._disks().items()
            if volume not in is_shared or (is_shared[volume] and self._maybe(0.85))
        }
        if not disks or self._seen.config.get("template"):
            raise NotNow
        marks, runs = {key: next(self._numbers) for key in disks}, await self._runs()
        self._note(f"  marks {marks}")
        if self._type == "lxc":
            await self._write_files(marks, runs=runs)
        elif runs or not await self._write_as_tool({disks[key]: mark for key, mark in marks.items()}):
            await self._write_as_guest(marks, runs=runs)
        self._release_volumes(disks.values(), self._node)

    async def _write_files(self, marks: Mapping[str, int], *, runs: bool) -> None:
        if not runs:
            await self._do("POST /kvorum/nodes/{node}/lxc/{vmid}/mount")
        for key, mark in marks.items():
            write_file(self._site.mounts(self._node, self._vmid)[key], mark)
        if not runs:
            await self._do("POST /kvorum/nodes/{node}/lxc/{vmid}/unmount")

    async def _write_as_tool(self, marks: Mapping[str, int]) -> bool:
        """Mostly saves the start of a VM. Returns ``False`` if not, as when a run has locked an image."""
        if not self._site.has_qcow2 or self._maybe(0.1):  # Kvorum may not notice a tool's write to a device
            return False
        for volume, mark in marks.items():
            async with self._site.opened(self._node, volume) as path:
                command = [
                    "qemu-io",
                    "-f",
                    path.suffix[1:],
                    *(f"--cmd={c}" for c in write_commands(mark)),
                    path,
                ]
                # An operation vouches for all writes during it. Blocking keeps the daemons from starting one.
                if not self._site.is_idle(self._node, self._vmid):
                    return False
                if subprocess.run(command, capture_output=True).returncode:
                    return False
        return True

    async def _write_as_guest(self, marks: Mapping[str, int], *, runs: bool) -> None:
        if not runs:
            await self._do("POST /nodes/{node}/{type}/{vmid}/status/start")
        for key, mark in marks.items():
            for command in write_commands(mark):
                line = {"command": f'qemu-io -d {key} "{command}"'}
                said = await self._api.call("POST", f"/nodes/{self._node}/qemu/{self._vmid}/monitor", line)
                assert not said.strip(), said
        if not runs:
            await self._stop()

    async def _power(self) -> None:
        if await self._runs():
            await self._stop()
        else:
            await self._do("POST /nodes/{node}/{type}/{vmid}/status/start")

    async def _clone(self) -> None:
        if self._reader.guests[CLONE].node:
            raise NotNow
        await self._stop()
        await self._do("POST /nodes/{node}/{type}/{vmid}/clone", {"newid": CLONE})

    async def _make_template(self) -> None:
        await self._stop()
        await self._do("POST /nodes/{node}/{type}/{vmid}/template")

    async def _destroy(self) -> None:
        await self._stop()
        jobs, options = await self._jobs(), {"purge": True, "destroy-unreferenced-disks": self._maybe(0.3)}
        await self._do("DELETE /nodes/{node}/{type}/{vmid}", options)
        self._release_volumes(disks_in(self._seen.config).values(), self._node)
        self._release_states(self._entries("snapshot"))
        for job in jobs:
            self._release_replica(job["id"], job["target"])
        if options["destroy-unreferenced-disks"]:
            own = ("volume", self._vmid)
            self._ledger.release(lambda each: (each.kind, each.vmid) == own and each.node in ("", self._node))

    async def _update_image(self) -> None:
        if self._type != "lxc":
            raise NotNow
        previous = [
            v for key, v in self._disks(unused=True).items() if "previous=1" in self._seen.config[key]
        ]
        if previous and self._maybe():
            await self._do("POST /kvorum/nodes/{node}/lxc/{vmid}/revert-image")
            return
        options = {"ostemplate": self._template, "prune": self._maybe()}
        await self._do("POST /kvorum/nodes/{node}/lxc/{vmid}/update-image", options)
        self._release_volumes(previous if options["prune"] else (), self._node)

    # Disks

    async def _add_disk(self) -> None:
        """Add a new disk. If its key is in use, the former disk becomes an unused one."""
        key = self._rng.choice(_KEYS[self._type][1:])
        await self._stop()
        await self._set({key: self._drive(key)})

    async def _detach(self) -> None:
        key = self._choose(key for key in self._disks() if key != _KEYS[self._type][0])
        if self._type == "qemu" and self._maybe():
            await self._do("PUT /nodes/{node}/qemu/{vmid}/unlink", {"idlist": key})
        else:
            await self._set({"delete": key})

    async def _attach(self) -> None:
        key, volume = self._free_key(self._vmid), self._choose(self._disks(unused=True).values())
        await self._set({key: self._drive(key, volume)})

    async def _delete_disk(self) -> None:
        disks = self._disks(unused=True) if self._type == "lxc" else disks_in(self._seen.config)
        key = self._choose(key for key in disks if key != "scsi0")
        if self._type == "qemu":
            await self._do("PUT /nodes/{node}/qemu/{vmid}/unlink", {"idlist": key, "force": True})
        else:
            await self._set({"delete": key})
        self._release_volumes([disks[key]], self._node)

    async def _move(self, key: str, options: Mapping[str, object], target_key: str = "") -> None:
        if self._type == "lxc":
            await self._stop()
            options = {"volume": key, **options, **({"target-volume": target_key} if target_key else {})}
            await self._do("POST /nodes/{node}/lxc/{vmid}/move_volume", options)
        else:
            options = {"disk": key, **options, **({"target-disk": target_key} if target_key else {})}
            await self._do("POST /nodes/{node}/qemu/{vmid}/move_disk", options)

    async def _move_disk(self) -> None:
        key, volume = self._choose(disks_in(self._seen.config).items())
        storage = self._storage()
        format = self._format(storage)
        if volume.startswith(f"{storage}:") and volume.endswith(".qcow2") == (format == "qcow2"):
            storage = "second" if storage != "second" else self._site.disk_storages["local"]
            format = self._format(storage)
        await self._move(key, {"storage": storage, "format": format, "delete": self._maybe()})

    async def _give_disk(self) -> None:
        """Give a disk to another guest, which first comes to this guest's node."""
        key = self._choose(key for key in disks_in(self._seen.config) if key != _KEYS[self._type][0])
        guests, node = self._reader.guests, self._node
        other = self._choose(
            v for v, seen in guests.items() if v != self._vmid and seen.node in self._nodes()
        )
        await self._stop()
        if guests[other].node != node:
            move = {"target": node, **_moving(self._type)}
            await self._do(
                "POST /nodes/{node}/{type}/{vmid}/migrate", move, node=guests[other].node, vmid=other
            )
        taken = guests[other].config
        unused = next(f"unused{n}" for n in itertools.count() if f"unused{n}" not in taken)
        await self._move(key, {"target-vmid": other}, unused if key in taken else key)

    async def _resize(self) -> None:
        key = self._choose(self._disks())
        await self._do("PUT /nodes/{node}/{type}/{vmid}/resize", {"disk": key, "size": "+1M"})

    async def _rescan(self) -> None:
        await self._do("POST /kvorum/nodes/{node}/rescan", node=self._rng.choice(self._nodes()))

    async def _free(self) -> None:
        """Try to free any volume. Kvorum must refuse that if an earlier state lies in it."""
        place = self._rng.choice(["", *self._nodes() * 3])
        volumes = self._reader.volumes[place]
        volume, node = self._choose(sorted(volumes)), place or self._nodes()[0]
        route = "DELETE /nodes/{node}/storage/{storage}/content/{volume}"
        await self._do(route, node=node, storage=volume.partition(":")[0], volume=volume)
        self._release_volumes([volume], node)

    async def _clean_up(self) -> None:
        node = self._rng.choice(self._nodes())
        rows = await self._api.get(f"/kvorum/nodes/{node}/leftovers")
        await self._do("POST /kvorum/nodes/{node}/leftovers", {"orphans": True}, node=node)
        self._release_volumes((row["volume"] for row in rows if row["kind"] == "orphan"), node)

    async def _replace_storage(self) -> None:
        """Remove a storage, and add it again. Its volumes must survive that."""
        entry = await self._api.get("/storage/second")
        await self._do("DELETE /storage/{storage}", storage="second")
        await self._do("POST /storage", {key: entry[key] for key in ("storage", "type", "path", "content")})

    # Snapshots and backups

    async def _snapshot(self) -> None:
        await self._do("POST /nodes/{node}/{type}/{vmid}/snapshot", {"snapname": f"s{next(self._numbers)}"})

    async def _delete_snapshot(self) -> None:
        entry = self._choose(self._entries("snapshot"))
        await self._do("DELETE /nodes/{node}/{type}/{vmid}/snapshot/{snapname}", snapname=entry["snapshot"])
        self._release_states([entry])

    async def _keep_point(self) -> None:
        """Make an ordinary snapshot of a restore point in the guest's disks."""
        name = self._choose(e for e in self._entries("snapshot") if e["kind"] == "restore-point")["snapshot"]
        route = "PUT /nodes/{node}/{type}/{vmid}/snapshot/{snapname}/config"
        await self._do(route, {"description": "keep"}, snapname=name)

    async def _roll_back(self) -> None:
        name = self._choose(self._entries("snapshot"))["snapshot"]
        then = await self._api.get(f"/nodes/{self._node}/{self._type}/{self._vmid}/snapshot/{name}/config")
        await self._do("POST /nodes/{node}/{type}/{vmid}/snapshot/{snapname}/rollback", snapname=name)
        self._release_volumes(disks_in(then).values(), self._node)

    async def _snapshot_job(self) -> None:
        """Run a job that keeps two snapshots, or delete all that it has taken."""
        id = f"auto{self._vmid}"
        own = [each for each in self._entries("snapshot") if each["snapshot"].startswith(id)]
        if own and self._maybe(0.3):
            await self._do("DELETE /kvorum/nodes/{node}/snapshot-jobs/{id}/snapshots", id=id)
            self._release_states(own)
            return
        if all(job["id"] != id for job in await self._api.get("/kvorum/snapshot-jobs")):
            job = {"id": id, "vmid": self._vmid, "schedule": _NEVER, "prune-snapshots": "keep-last=2"}
            await self._do("POST /kvorum/snapshot-jobs", job)
        await self._do("POST /kvorum/nodes/{node}/snapshot-jobs/{id}/run", id=id)
        self._release_states(own[1:])

    async def _go_back(self) -> None:
        """Go back to any entry of the timeline. Only what the plan names may be lost."""
        entry = self._choose(each for each in self._entries("id") if "go-back" in each["actions"])
        wishes = {"state": entry["id"], "keep": self._maybe(0.8), "start": False, "source-is-off": True}
        if self._seen.node in self._nodes():
            await self._stop()  # these VMs would not shut down
        plan = await self._api.get(f"/kvorum/guests/{self._vmid}/go-back", **wishes)
        self._note(f"  the plan loses: {[each['text'] for each in plan['loses']]}")
        await self._do("POST /kvorum/guests/{vmid}/go-back", {**wishes, "digest": plan["digest"]})
        for loss in plan["loses"]:
            if loss["text"].startswith("All later changes are lost"):
                self._release_volumes(self._disks().values(), self._seen.node)
            elif loss["code"] == "overwritten":
                self._release_volumes(map(self._disks(unused=True).get, loss["names"]), self._seen.node)
            elif loss["code"] == "snapshots":
                self._release_states(e for e in self._seen.entries if e.get("snapshot") in loss["names"])
        if plan["way"] == "switch" and entry["copy"]["kind"] == "replica":
            self._release_lacking(entry["copy"])

    async def _back_up(self) -> None:
        await self._stop()
        places = {"storage": "shared"} if self._maybe(0.4) else {"storage": "local", "second-node": "auto"}
        options = {"vmid": self._vmid, "prune-backups": "keep-last=2", **places}
        async with self._pruning(lambda place: place["storage"] == places["storage"]):
            await self._do("POST /nodes/{node}/vzdump", options)

    async def _prune_backups(self) -> None:
        """Prune one place, often after pinning a backup in one place."""
        here = [p for each in self._entries("backup") for p in each["places"] if p["node"] in self._nodes()]
        place = self._choose(here)
        if self._maybe():
            pin = self._choose(here)
            route, volume = (
                "PUT /nodes/{node}/storage/{storage}/content/{volume}",
                quote(pin["volid"], safe=""),
            )
            await self._do(route, {"protected": True}, volume=volume, **_where(pin))
        rule = {"vmid": self._vmid, "prune-backups": "keep-last=1"}
        async with self._pruning(lambda each: each["storage"] == place["storage"], place):
            await self._do("DELETE /nodes/{node}/storage/{storage}/prunebackups", rule, **_where(place))

    @contextlib.asynccontextmanager
    async def _pruning(
        self, is_pruned: Callable[[Row], bool], only: Row | None = None
    ) -> AsyncIterator[None]:
        """Release the older backups that have no other place. A pinned one must keep all its places."""

        async def backups() -> list[Row]:
            timeline = await self._api.get(f"/kvorum/guests/{self._vmid}/timeline")
            return [each for each in timeline["entries"] if each["kind"] == "backup"]

        def is_hit(place: Row) -> bool:
            return is_pruned(place) and (only is None or place.get("shared") or place["node"] == only["node"])

        before = await backups()
        yield
        pinned = [each for each in before if any(place.get("protected") for place in each["places"])]
        left = {(p["volid"], p["node"]) for each in await backups() for p in each["places"]}
        if lost := [p for each in pinned for p in each["places"] if (p["volid"], p["node"]) not in left]:
            raise Stuck(f"a pinned backup has lost {lost}")
        older = [each for each in before if each not in pinned and any(map(is_hit, each["places"]))][1:]
        self._release_states(each for each in older if all(map(is_hit, each["places"])))

    async def _restore(self) -> None:
        """Restore a backup over the guest, or create the guest again."""
        entry = self._choose(self._entries("backup"))
        node = self._node if self._seen.node else self._nodes()[0]
        options = {
            **archive_of(self._type, entry),
            "archive-node": entry["places"][0]["node"],
            "force": True,
            "storage": self._site.disk_storages["local"],
        }
        if self._seen.node:
            await self._stop()
        if self._type == "qemu" and self._maybe():
            await self._do("POST /kvorum/nodes/{node}/qemu/{vmid}/restore", options, node=node)
        else:
            await self._do("POST /nodes/{node}/{type}", {"vmid": self._vmid, **options}, node=node)
        self._release_volumes(self._disks().values(), node)
        self._release_states(self._entries("snapshot"))

    # Replication

    async def _replicate(self) -> None:
        """Run one of the guest's jobs, after creating one if it has none."""
        if not await self._jobs():
            await self._add_job()
        id = self._choose(job for job in await self._jobs() if job["target"] in self._nodes())["id"]
        await self._do("POST /kvorum/nodes/{node}/replication/{id}/run", id=id)

    def _new_retention(self, id: str) -> dict[str, object]:
        self.retention[id] = count = self._rng.choice((1, 1, 2, 3))
        return {"prune-points": f"keep-last={count}"} if count == 3 else {"points": count}

    async def _add_job(self) -> None:
        jobs = {job["id"]: job["target"] for job in await self._jobs()}
        id = self._choose([id for number in (0, 1) if (id := f"{self._vmid}-{number}") not in jobs][:1])
        targets = [node for node in self._nodes() if node not in (self._node, *jobs.values())]
        job = {"id": id, "type": "local", "target": self._choose(targets[:1]), "schedule": _NEVER}
        await self._do("POST /cluster/replication", {**job, **self._new_retention(id)})

    async def _change_job(self) -> None:
        job = self._choose(await self._jobs())
        retention = self._new_retention(job["id"])
        if former := job.keys() & {"points", "prune-points"} - retention.keys():
            retention["delete"] = ",".join(former)
        await self._do("PUT /cluster/replication/{id}", retention, id=job["id"])

    async def _delete_job(self) -> None:
        job, keeps = self._choose(await self._jobs()), self._maybe()
        await self._do("DELETE /cluster/replication/{id}", {"keep": keeps}, id=job["id"])
        if not keeps:
            self._release_replica(job["id"], job["target"])

    async def _verify(self) -> None:
        await self._do(
            "POST /kvorum/nodes/{node}/replication/{id}/verify", id=self._choose(await self._jobs())["id"]
        )

    async def _roll_back_to_point(self) -> None:
        copy = self._choose(each for each in self._entries("copy") if each.get("in_place"))["copy"]
        await self._stop()
        route = "POST /kvorum/nodes/{node}/replication/{id}/rollback"
        await self._do(route, {"point": copy["copy"]}, id=copy["job"])

    async def _recover(self) -> None:
        """Switch the guest to any of its copies, or create it again from one."""
        entry = self._choose(each for each in self._entries("copy") if "go-back" in each["actions"])
        if self._seen.node in self._nodes():
            await self._stop()
        copy = entry["copy"]
        options = {"copy": copy["copy"], "start": False, "source-is-off": True}
        if self._maybe():
            await self._do("POST /kvorum/copies/{vmid}/recover", {**options, "node": copy["node"]})
        else:
            await self._do("POST /kvorum/nodes/{node}/copies/{vmid}/recover", options, node=copy["node"])
        self._release_lacking(copy)

    def _release_lacking(self, copy: Row) -> None:
        """Release what a switch to a copy gives up: the snapshots, if the copy is said to lack some.

        A promoted replica also drops the disks that its guest no longer has locally, as the next run would.
        The restore points in the old disks are out of reach until these disks are a replica again. A template
        has no snapshots, so its replica's earlier points end.
        """
        if self._seen.config.get("template"):
            own = (e for e in self._entries("copy") if e["kind"] == "restore-point")
            self._release_states(e for e in own if e["copy"]["node"] == copy["node"])
        self._release_states(
            e for e in self._seen.entries if e["kind"] == "restore-point" and "snapshot" in e
        )
        if copy["kind"] == "replica":
            local = {key for key, volume in self._disks().items() if not volume.startswith("shared:")}
            self._ledger.release(lambda each: each.name == copy["copy"] and each.key not in local)
        if "snapshots" in copy.get("lacks", "").split():
            self._release_states(each for each in self._seen.entries if each["kind"] == "snapshot")

    async def _delete_copy(self) -> None:
        entry = self._choose(each for each in self._entries("copy") if "delete" in each["actions"])
        copy, force = entry["copy"], {"force": self._maybe(0.3)}
        if copy["kind"] == "last-state" and self._maybe(0.2):
            options = {"last-state": self._vmid, **force}
            await self._do("POST /kvorum/nodes/{node}/leftovers", options, node=copy["node"])
            self._release_states(e for e in self._entries("last-state") if e["copy"]["node"] == copy["node"])
        elif copy["origin"] in ("former-job", "set-aside") and copy["kind"] == "replica" and self._maybe():
            await self._do(
                "DELETE /kvorum/copies/{vmid}", {"copy": copy["job"], "node": copy["node"], **force}
            )
            self._release_replica(copy["job"], copy["node"])
        else:
            await self._do(
                "DELETE /kvorum/copies/{vmid}", {"copy": copy["copy"], "node": copy["node"], **force}
            )
            self._release_states([entry])
            if copy["kind"] == "disks":
                self._release_volumes(map(self._disks().get, copy["disks"].split()), copy["node"])

    # Moves

    async def _target(self) -> str:
        """Returns a node for a move, mostly one that has a replica."""
        others = [node for node in self._nodes() if node != self._node]
        return self._choose(
            [*others, *(job["target"] for job in await self._jobs() * 4 if job["target"] in others)]
        )

    async def _migrate(self) -> None:
        target, way = await self._target(), self._rng.random()
        if way < 0.8:
            storage = {"targetstorage" if self._type == "qemu" else "target-storage": self._storage()}
            options = {"target": target, **_moving(self._type), **(storage if way < 0.1 else {})}
            await self._do("POST /nodes/{node}/{type}/{vmid}/migrate", options)
            return
        options = {"target": target, "vms": self._vmid, "with-local-disks": True}
        if way < 0.9:
            await self._do("POST /nodes/{node}/migrateall", options | {"maxworkers": 1})
        else:
            await self._do("POST /cluster/bulk-action/guest/migrate", options | {"online": True})

    async def _cut(self) -> Row:
        """Cut the guest's node, and return the guest's replica on another node."""
        replicas = (each["copy"] for each in self._entries("copy") if each["copy"]["kind"] == "replica")
        usable = [each for each in replicas if each["origin"] == "job" and each["node"] != self._node]
        has_local_disk = any(not volume.startswith("shared:") for volume in self._disks().values())
        replica = self._choose(usable if has_local_disk and not self._api.away else ())
        self._note(f"  FAULT cut {self._node}")
        self._api.away.add(self._node)
        await self._site.cut(self._seen.node)
        return replica

    async def _fail_over(self) -> None:
        """Cut the guest's node, and switch to a replica in one of the manual's ways."""
        lost, replica = self._node, await self._cut()
        node, way = replica["node"], self._rng.random()
        options = {"copy": replica["copy"], "node": node, "source-is-off": True, "start": False}
        if way < 0.45:
            await self._do("POST /kvorum/copies/{vmid}/recover", options | {"copy": replica["job"]})
        elif way < 0.9 or self._seen.config.get("template"):
            await self._do("POST /kvorum/copies/{vmid}/recover", options)
        else:
            folder = "lxc" if self._type == "lxc" else "qemu-server"
            await self._site.move(
                node, *(f"nodes/{name}/{folder}/{self._vmid}.conf" for name in (lost, node))
            )
            await self._do("POST /kvorum/cluster/ha/fence-confirm", {"node": lost})
            try:
                await self._do("POST /nodes/{node}/{type}/{vmid}/status/start", node=node)
            except KvorumError as error:  # a start takes only the newest replica, if that is complete
                assert "without its present" in str(error), error
                await self._do("POST /kvorum/copies/{vmid}/recover", options)
        self._release_lacking(replica)

    @contextlib.asynccontextmanager
    async def _under_ha(self) -> AsyncIterator[str]:
        """Yields the guest's resource id, once HA runs the guest."""
        sid = f"{'ct' if self._type == 'lxc' else 'vm'}:{self._vmid}"
        if self._api.away or self._seen.config.get("template") or not self._seen.node:
            raise NotNow
        await self._do("POST /cluster/ha/resources", {"sid": sid})
        try:
            await self._until_ha_rests(self._site.nodes)
            yield sid
        finally:
            await self._do("DELETE /cluster/ha/resources/{sid}", sid=sid)

    async def _until_ha_rests(self, nodes: Collection[str]) -> None:
        """Wait until HA runs the guest on one of these nodes. Raises ``KvorumError`` if HA says why not."""

        async def unrest() -> list[str]:
            row = (await self._api.services()).get(self._vmid, {})
            if row.get("state") in ("error", "recovery") and (trouble := row.get("kvorum-trouble")):
                raise KvorumError(trouble)
            if row.get("state") == "started" and row["node"] in nodes:
                status = await self._api.get(f"{await self._api.vm(self._vmid)}/status/current")
                return [f"HA does not start the guest: {row}"] * (status["status"] != "running")
            return [f"HA says {row}"]

        await self._api.until_none(unrest, patient=False)

    async def _ha_move(self) -> None:
        target = self._choose(job["target"] for job in await self._jobs())
        async with self._under_ha() as sid:
            if self._maybe():
                await self._do("POST /cluster/ha/resources/{sid}/migrate", {"node": target}, sid=sid)
            else:
                await self._do("POST /cluster/ha/resources/{sid}/relocate", {"node": target}, sid=sid)
            with contextlib.suppress(TimeoutError):  # HA may find the move impossible, and stay
                await asyncio.wait_for(self._until_ha_rests([target]), _HA_MOVE_S)
            await self._until_ha_rests(self._site.nodes)

    async def _ha_fail_over(self) -> None:
        replicas = [each["copy"] for each in self._entries("copy") if each["copy"]["kind"] == "replica"]
        self._choose(each for each in replicas if each["origin"] == "job")
        async with self._under_ha():
            await self._cut()
            await self._until_ha_rests(self._nodes())
        node = await self._api.owner(self._vmid)
        for replica in (each for each in replicas if each["node"] == node):
            self._release_lacking(replica)


def _where(place: Row) -> dict[str, object]:
    return {"node": place["node"], "storage": place["storage"]}


def _moving(type: str) -> dict[str, object]:
    return {"restart": True} if type == "lxc" else {"online": True, "with-local-disks": True}


def _lacks_node(pattern: str, values: Mapping[str, object]) -> bool:
    return "{node}" in pattern and "node" not in values
