"""Takes a self-test's steps on this node. A step on a VM calls the API method that a user would call."""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from kvorum.api.declaration import Context
from kvorum.api.tasks import TaskRunner
from kvorum.backup.restore_test.isolation import is_test_vm
from kvorum.cluster.status.current import present_shape
from kvorum.core import durable, programs
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.core.reconciler import until
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.restoring import RestoreOptions, Restoring
from kvorum.guests.qemu.process import is_older_than
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.host_network import kernel
from kvorum.host_network.host import NetworkHost
from kvorum.host_network.steps import Running
from kvorum.host_network.vnets import stored
from kvorum.node.iptables import problems as iptables
from kvorum.node.services import ServiceControl
from kvorum.storage import Storages
from kvorum.workflows.protect.steps import Steps, Taken
from kvorum.workflows.rolling_update.local import Host
from kvorum.workflows.selftest import guest, hardware, obstacles, pulse, runs, wire
from kvorum.workflows.selftest import storages as chosen
from kvorum.workflows.selftest.outage import Outage
from kvorum.workflows.selftest.steps import Bridge, Facts, OnGuest, OnNode, Pulse, Step

THAW_S = 180
"""After this time, a node that no watchdog has reset continues. Its LRM then resets it."""
_FROZEN = ("pve-ha-lrm", "corosync", "corosync-qdevice")
_SETTINGS = {
    "name": runs.VM_NAME, "memory": 32, "vga": "none", "tablet": 0, "boot": "order=scsi0",
    "scsihw": "virtio-scsi-single", "description": "A VM of the self-test. Kvorum removes it.",
}  # fmt: skip
_WINDOWS = {
    "ostype": "win11", "bios": "ovmf", "machine": "q35", "agent": 1, "memory": 256, "vga": "std", "tablet": 1,
}  # fmt: skip
"""What the page proposes for Windows 11 (ui/src/create/model.ts), with only the memory that UEFI needs."""
_DISK_OPTIONS = "discard=on,werror=stop"
_Call = tuple[str, str, Mapping[str, object]]


class Agent:
    """This node's part in self-tests. ``ctx`` has root's rights."""

    def __init__(self, ctx: Context, paths: Paths) -> None:
        self._ctx, self._store, self._paths = ctx, ctx.store, paths
        self._manager, self._storages = ctx.service(GuestManager), ctx.service(Storages)
        self._listeners: dict[range, wire.Listener] = {}
        self._writers: dict[range, pulse.Writer] = {}
        self._outages: dict[range, Outage] = {}
        self._changing = asyncio.Lock()
        """Keeps a step from starting something after the clean-up has begun."""

    async def take(self, step: Step) -> object:
        """Take a step, and return its answer. Raises ``KvorumError``."""
        try:
            match step:
                case OnNode("survey"):
                    return await self._survey()
                case OnNode("obstacles"):
                    return await obstacles.on_this_node(self._ctx)
                case OnNode("backs-up"):
                    return any(each.upid.type == "vzdump" for each in self._ctx.service(TaskRunner).running())
                case OnNode("pulse"):
                    return await self._pulse(self._run())
            with contextlib.suppress(TimeoutError):  # the first step may be faster than its record
                await until(lambda: runs.running_on(self._store), on=[self._store.watch], within_s=2.0)
            async with self._changing:
                return await (self._on_guest(step) if isinstance(step, OnGuest) else self._on_node(step))
        except OSError as error:
            raise KvorumError(f"node '{self._store.node}' can't {step.action}: {error.strerror}") from error

    async def release(self, run: range) -> None:
        """Close and remove what the steps of a self-test that has ended have left outside of the storages."""
        async with self._changing:
            if listener := self._listeners.pop(run, None):
                listener.close()
            if writer := self._writers.pop(run, None):
                writer.stop()
            await self._outage(run).end()
            del self._outages[run]
            for file in (self._image(run), self._pulse_file(run)):
                for path in (file, file.with_name(file.name + durable.TEMP_SUFFIX)):
                    await durable.in_thread(durable.remove, path)

    async def remove_logs(self, vmids: list[int]) -> None:
        """Remove QEMU's logs of VMs that no longer exist."""
        for vmid in vmids:
            await durable.in_thread(durable.remove, RunFiles(self._paths.guests_run).path(vmid, "log"))

    def _run(self) -> range:
        for vmids, run in runs.read_all(self._store).items():
            if not run.has_ended and self._store.node in run.nodes:
                return vmids
        raise KvorumError(f"no self-test runs on node '{self._store.node}'")

    def _image(self, run: range) -> Path:
        return self._paths.run / f"selftest-{run[0]}.raw"

    def _pulse_file(self, run: range) -> Path:
        return self._paths.database.with_name(f"selftest-{run[0]}")

    def _outage(self, run: range) -> Outage:
        return self._outages.setdefault(run, Outage(self._paths.run / f"selftest-{run[0]}.outage"))

    async def _survey(self) -> Facts:
        facts = await self._manager.starter.check_kvm(load_module=False)
        no_kvm = "" if facts.accelerator == "kvm" else f"{facts.reason}; {facts.remedy}"
        used: dict[str, list[int]] = {}
        errors: dict[str, str] = {}

        async def look(storage: str) -> None:
            try:
                vmids = {volume.vmid or 0 for volume in await self._storages.content(storage)}
                used[storage] = [*filter(is_test_vm, vmids)]
            except KvorumError as error:
                errors[storage] = str(error)

        await asyncio.gather(*map(look, chosen.used(self._storages, self._store.node)))
        device = (await present_shape(self._store))[0].device
        bridges = await self._bridges()
        entries = chosen.holding(self._storages, self._store.node, "images")
        snapshots = [each.id for each in entries if chosen.format_with_snapshots(self._storages, each)]
        vote = device.present if device else None
        parts = await asyncio.to_thread(hardware.describe)
        return Facts(facts.version, no_kvm, bridges, used, errors, snapshots, vote, hardware=parts)

    async def _bridges(self) -> dict[str, Bridge]:
        links = await asyncio.to_thread(kernel.read)
        bridges = wire.bridges(links) | wire.vnets(links, stored.applied(self._store), self._store.node)
        tables = await self._ctx.service(NetworkHost).dropping_rules() if bridges else []
        running = Running({link.name: link for link in links})
        blocked = await iptables.blocked(self._store, running, tables) if tables else []
        return {name: replace(bridge, is_blocked=name in blocked) for name, bridge in bridges.items()}

    async def _on_node(self, step: OnNode) -> object:
        run = self._run()
        match step.action:
            case "listen" if run not in self._listeners:
                self._listeners[run] = wire.Listener(run[0], step.probes.values())
            case "send":
                return await wire.send(run[0], step.probes)
            case "heard" if run in self._listeners:
                with contextlib.closing(self._listeners.pop(run)) as listener:
                    return listener.heard()
            case "start-pulse" if run not in self._writers:
                await asyncio.to_thread(os.sync)  # the node's other files need not suffer
                self._writers[run] = await durable.in_thread(pulse.Writer, self._pulse_file(run))
            case "freeze":
                return await self._freeze()
            case "outage":
                if found := await obstacles.on_this_node(self._ctx):
                    raise KvorumError(" ".join(found))
                vmids = [each.vmid for each in self._manager.all_running()]
                await self._outage(run).begin(step.seconds, vmids)
            case "outage-notes":
                return self._outage(run).notes()
            case _:
                raise KvorumError(f"node '{self._store.node}' has lost track of the self-test; repeat it")
        return None

    async def _freeze(self) -> float:
        """Let this node fall silent while its VMs go on, so that only its watchdog can end them.

        Returns the time of that on the monotonic clock.
        """
        if found := await obstacles.on_this_node(self._ctx):
            raise KvorumError(" ".join(found))
        active = await Host(self._ctx.service(ServiceControl)).services()
        kill = ["systemctl", "kill", "--kill-whom=main", *(unit for unit in _FROZEN if unit in active)]
        timer = ["systemd-run", "--collect", f"--on-active={THAW_S}", "--timer-property=AccuracySec=1"]
        for command in ([*timer, *kill, "--signal=CONT"], [*kill, "--signal=STOP"]):
            if (await programs.run(command, 20.0)).status:
                raise KvorumError(f"'{' '.join(command)}' failed on node '{self._store.node}'")
        return time.monotonic()

    async def _pulse(self, run: range) -> Pulse:
        running = [each.vmid for each in self._manager.all_running()]
        counts = {}
        for vmid in (vmid for vmid in running if vmid in run):
            with contextlib.suppress(KvorumError, TimeoutError):
                async with asyncio.timeout(1.0):
                    if count := await self._count(vmid):
                        counts[vmid] = count.flushed
        writer = self._writers.get(run)
        last = writer.last if writer else await asyncio.to_thread(pulse.read, self._pulse_file(run))
        boot = Host(self._ctx.service(ServiceControl)).boot_id()
        return Pulse(boot, time.monotonic(), *last, counts, running)

    async def _count(self, vmid: int) -> guest.Count | None:
        qemu = self._manager.require_qemu(vmid)
        if qemu.io_error_message:
            raise KvorumError(qemu.io_error_message)
        dump = await qemu.monitor.execute("human-monitor-command", {"command-line": guest.DUMP})
        return guest.parse(str(dump))

    async def _measured_count(self, vmid: int) -> guest.Count | None:
        if (count := await self._count(vmid)) is None:
            return None
        monitor = self._manager.require_qemu(vmid).monitor
        kvm: Any = await monitor.execute("query-kvm")
        drives: Any = await monitor.execute("query-blockstats")
        stats = max((drive["stats"] for drive in drives), key=lambda each: each["wr_operations"])
        means_ns = (stats[f"{k}_total_time_ns"] / max(1, stats[f"{k}_operations"]) for k in ("wr", "flush"))
        return replace(count, write_ms=sum(means_ns) / 1e6, has_kvm=kvm["enabled"])

    async def _has_booted(self, vmid: int) -> bool:
        """Returns whether UEFI has looked for a system on the disk."""
        drives: Any = await self._manager.require_qemu(vmid).monitor.execute("query-blockstats")
        return any("scsi0" in drive.get("qdev", "") and drive["stats"]["rd_operations"] for drive in drives)

    async def _on_guest(self, step: OnGuest) -> guest.Count | Taken | bool | None:
        run, registry = self._run(), self._manager.registry
        is_new = step.action in ("create", "create-windows")
        if step.vmid not in run or (not is_new and registry.config(step.vmid).name != runs.VM_NAME):
            raise KvorumError(f"VM {step.vmid} does not belong to the self-test")
        match step.action:
            case "count":
                return await self._measured_count(step.vmid)
            case "has-booted":
                return await self._has_booted(step.vmid)
            case "create" | "create-windows":
                call = await self._creation(step, self._image(run))
            case "restore":
                return await self._restore(step)
            case _:
                call = _plain_call(self._store.node, step)
        return await self._ctx.service(Steps).call(self._ctx, *call)

    async def _creation(self, step: OnGuest, image: Path) -> _Call:
        await durable.in_thread(durable.write, image, guest.image())
        await durable.in_thread(os.truncate, image, guest.DISK_BYTES)
        entry = self._storages.config().get(step.target)
        format = chosen.format_with_snapshots(self._storages, entry)
        option = f",format={format}" if format else ""
        disk = f"{entry.id}:0,import-from={image},{_DISK_OPTIONS}{option}"
        if not is_older_than(self._manager.starter.facts.version, 9):  # an older QEMU can't back it up
            disk += ",iothread=1"
        settings = {**_SETTINGS, "vmid": step.vmid, "scsi0": disk}
        if step.action == "create-windows":
            settings |= _WINDOWS | {
                "efidisk0": f"{entry.id}:1,efitype=4m,pre-enrolled-keys=1{option}",
                "tpmstate0": f"{entry.id}:1,version=v2.0",
            }
        return "POST", f"/nodes/{self._store.node}/qemu", settings

    async def _restore(self, step: OnGuest) -> Taken:
        """Start a restore that keeps no former disk, which the later steps would have to copy."""
        if not (backups := await self._storages.content(step.target, step.vmid, ("backup",))):
            raise KvorumError(f"storage '{step.target}' does not list the new backup")
        archive = max(backup.volid for backup in backups)
        ctx, options = self._ctx, RestoreOptions(step.vmid, archive, force=True, is_planned=True)
        work = await ctx.service(Restoring).work(ctx, options)
        return Taken(upid=ctx.service(TaskRunner).start(work, ctx.identity.name))


def _plain_call(node: str, step: OnGuest) -> _Call:
    vm, job = f"/nodes/{node}/qemu/{step.vmid}", f"{step.vmid}-0"
    new_job = {"id": job, "type": "local", "target": step.target}
    backup = {"vmid": step.vmid, "storage": step.target, "mode": "snapshot", "remove": 0, "protected": 0}
    rule = {"type": "node-affinity", "rule": runs.rule_of(step.vmid), "strict": 1}
    calls: dict[str, _Call] = {
        "start": ("POST", f"{vm}/status/start", {}),
        "stop": ("POST", f"{vm}/status/stop", {}),
        "snapshot": ("POST", f"{vm}/snapshot", {"snapname": "test"}),
        "roll-back": ("POST", f"{vm}/snapshot/test/rollback", {}),
        "delete-snapshot": ("DELETE", f"{vm}/snapshot/test", {}),
        "back-up": ("POST", f"/nodes/{node}/vzdump", backup),
        "add-job": ("POST", "/cluster/replication", new_job),
        "add-sync-job": ("POST", "/cluster/replication", {**new_job, "mode": "sync"}),
        "replicate": ("POST", f"/kvorum/nodes/{node}/replication/{job}/run", {}),
        "migrate": ("POST", f"{vm}/migrate", {"target": step.target, "online": 1, "with-local-disks": 1}),
        "pin": ("POST", "/cluster/ha/rules", {**rule, "resources": f"vm:{step.vmid}", "nodes": node}),
        "unmanage": ("DELETE", f"/cluster/ha/resources/vm:{step.vmid}", {}),
        "manage": ("POST", "/cluster/ha/resources", {"sid": f"vm:{step.vmid}", "state": "started"}),
    }
    return calls[step.action]
