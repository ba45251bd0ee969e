"""Runs a counting guest with a synchronous job on lab nodes."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from pathlib import Path

from counting_guest import DISK_BYTES, write_image
from lab_cluster import Cluster
from write_witness import Witness

from kvorum.devtools.lab import Lab, LabError
from kvorum.devtools.lab.demo import SHARED_MOUNT

DISKS = 2
DEADLINE_S = 180


def settings(lab: Lab) -> list[str]:
    """Returns the options for a counting guest with a qcow2 and a raw disk."""
    write_image(lab.places.shared / "counting.raw", DISKS)
    options = "cache=writethrough,discard=on,iothread=1"
    return [
        *("--memory", "32", "--scsihw", "virtio-scsi-single", "--boot", "order=scsi0;scsi1"),
        *("--scsi0", f"local:0,import-from={SHARED_MOUNT}/counting.raw,format=qcow2,{options}"),
        *("--scsi1", f"local:{DISK_BYTES / (1 << 30)},format=raw,{options}"),
    ]


class Pair:
    """A guest with a synchronous job between n1 and n2."""

    def __init__(self, cluster: Cluster, vmid: int) -> None:
        self.cluster, self.lab, self.vmid, self.job = cluster, cluster.lab, vmid, f"{vmid}-0"
        self.witness = Witness(vmid, DISKS, self._monitors)

    def _monitors(self) -> dict[str, Path]:
        monitors = {}
        for node in ("n1", "n2"):
            with contextlib.suppress(LabError):
                monitors[node] = self.lab.root_of(node) / f"run/qemu-server/{self.vmid}.mon"
        return monitors

    @contextlib.asynccontextmanager
    async def started(self) -> AsyncIterator[None]:
        await self.run("n1", "pvesr", "create-local-job", self.job, "n2", "--mode", "sync")
        await self.run("n1", "qm", "start", str(self.vmid))
        async with self.witness.watching():
            await self.in_sync("n1")
            yield

    async def run(self, node: str, *argv: str) -> str:
        return await asyncio.to_thread(self.cluster.run_ok, node, *argv)

    async def until(self, node: str, script: str) -> None:
        await asyncio.to_thread(self.cluster.until, node, f"{script} || ! sleep 0.5", DEADLINE_S)

    async def in_sync(self, node: str) -> None:
        await self.until(node, f"pvesr status --verbose | grep -q '^{self.job} .*is in sync'")
        await self.witness.sees_writes(node)

    async def alone(self, node: str, fault: str) -> None:
        """Wait until the guest writes without its replica, and print how long its writes have waited."""
        await self.until(node, f"grep -q until /etc/pve/copies/{self.vmid}")
        await self.witness.sees_writes(node)
        print(f"{fault}: at most {self.witness.longest_stall_s:.1f} s between two writes")
        self.witness.longest_stall_s = 0.0

    async def session(self, node: str) -> str:
        copies = json.loads(await self.run(node, "cat", f"/etc/pve/copies/{self.vmid}"))["copies"]
        return str(next(copy["sync"]["session"] for copy in copies if "sync" in copy))

    async def rejoins(self, node: str, session: str) -> None:
        await self.until(node, f"""! grep -q '"session":"{session}"' /etc/pve/copies/{self.vmid}""")
        await self.in_sync(node)

    async def power(self, node: str) -> None:
        async with asyncio.timeout(DEADLINE_S):
            while (state := self.lab.states()[node]) != "running":  # the lab has no event for it
                if state in ("cut", "off"):
                    with contextlib.suppress(LabError):  # a reset may be faster
                        await asyncio.to_thread(self.lab.power, node)
                await asyncio.sleep(0.5)
