"""Defines what the crossing walk (``crossing_walk.py``) needs from a cluster, and its client of the API."""

from __future__ import annotations

import asyncio
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any

from crossing_plan import GUESTS, Guest
from typical_hardware import DISK_OPTIONS

from kvorum.core.errors import KvorumError, Unreachable

Row = dict[str, Any]


class Site(ABC):
    """A cluster with HA, and with the storages ``local`` and ``shared``."""

    nodes: tuple[str, ...]
    guests: Sequence[Guest] = GUESTS
    faults: Collection[str]
    """The faults that this cluster can have (see ``crossing_plan.FAULTS``)."""
    incidents: Collection[str] = ()
    """The incidents that this cluster can have (see ``crossing_plan.INCIDENTS``)."""
    daemons: tuple[str, ...]
    """The daemons that ``kill_daemon`` takes."""
    disk_storages: Mapping[str, str] = {"local": "local", "shared": "shared"}
    """The storages that hold the guests' local and shared disks."""
    disk_options = DISK_OPTIONS
    has_qcow2 = True
    """Whether those storages offer qcow2. If not, all disks are raw."""
    quorum_device = ""
    """The QDevice's machine, if there is one."""
    shared: Path
    """The folder of the storage ``shared``, as the test sees it."""
    shared_on_nodes: Path
    schedule: str
    """The schedule of the replication jobs."""
    poll_s: float
    operation_s: float
    """Roughly how long a migration or a backup takes."""
    failover_s: float
    """Roughly how long a failover takes."""
    deadline_s: float
    """Whatever takes longer than this counts as stuck."""

    @abstractmethod
    async def call(self, node: str, verb: str, path: str, parameters: Mapping[str, object]) -> Any:
        """Call a node's API as root. Raises ``KvorumError``."""

    @abstractmethod
    def up(self) -> list[str]:
        """Returns the nodes that have booted."""

    def is_idle(self, node: str, vmid: int) -> bool:
        """Returns whether it is known that no operation works on a guest."""
        return False

    @abstractmethod
    def resets(self) -> dict[str, int]:
        """Returns how often a watchdog has reset each node."""

    @abstractmethod
    def monitors(self, node: str) -> list[Path]:
        """Returns the second monitor socket of each guest on a node, such as ``…/100.mon``."""

    @abstractmethod
    def local(self, node: str) -> Path:
        """Returns the folder of a node's storage ``local``, as the test sees it."""

    @abstractmethod
    def volumes(self) -> list[tuple[str, str]]:
        """Returns the node and the id of each file in the folders of disk images, without asking Kvorum."""

    @abstractmethod
    async def failovers(self, node: str) -> list[str]:
        """Returns the records of copies that list a failover."""

    @abstractmethod
    async def move(self, node: str, source: str, target: str) -> None:
        """Move a file in /etc/pve, as ``mv`` does."""

    @abstractmethod
    def logs(self) -> str:
        """Returns the end of the daemons' logs."""

    @abstractmethod
    def crashes(self) -> list[str]:
        """Returns the unexpected exceptions in the daemons' logs."""

    @abstractmethod
    async def cut(self, machine: str) -> None:
        """Cut a machine's power."""

    @abstractmethod
    async def kill_daemon(self, node: str, daemon: str) -> None:
        """End a daemon, which then starts again."""

    @abstractmethod
    async def kill_replica_server(self, node: str, job: str) -> None:
        """Kill the storage daemon of a synchronous job's session, if there is one."""

    @abstractmethod
    async def fail_writes(self, node: str, pid: int) -> None:
        """Let all further writes of a QEMU to its disks fail."""

    @abstractmethod
    async def recover(self) -> None:
        """End all faults: heal the network, switch the machines on, and free their storages."""

    def image(self, node: str, volume: str) -> Path:
        """Returns the file of a local volume, as the test sees it."""
        return self.local(node) / "images" / volume.partition(":")[2]

    async def until_ended(self, upid: str) -> None:
        """Wait for a task if that is possible without polling."""
        return

    def opened(self, node: str, volume: str) -> AbstractAsyncContextManager[Path]:
        """Yields the file or the device that has a volume's present content."""
        raise NotImplementedError

    def mounts(self, node: str, vmid: int) -> dict[str, Path]:
        """Returns where each volume of a running or mounted container is, as the test sees it."""
        raise NotImplementedError

    def root(self, node: str) -> Path | None:
        """Returns a node's root folder, as the test sees it, or ``None`` if the node is off."""
        raise NotImplementedError

    async def power(self, machine: str) -> None:
        """Switch one machine on."""
        raise NotImplementedError

    async def fail_system_disk(self, node: str) -> None:
        """Make a node's system disk read-only until its next boot. Its storages stay healthy."""
        raise NotImplementedError

    async def partition(self, node: str) -> None:
        """Cut a node off from all other machines."""
        raise NotImplementedError

    async def switch_off(self) -> None:
        """Cut all machines apart."""
        raise NotImplementedError

    async def switch_on(self, *, but: str) -> None:
        """Connect all machines again, except one."""
        raise NotImplementedError

    async def freeze(self, node: str) -> None:
        """Stop all processes of a node, but not its watchdog."""
        raise NotImplementedError

    async def fill(self, node: str) -> None:
        """Use up all space of a node's storage ``local``."""
        raise NotImplementedError

    async def shut_down(self, node: str, *, reboot: bool) -> None:
        """Begin an orderly shutdown or reboot, as ``systemctl`` does."""
        raise NotImplementedError


def files(folder: Path, pattern: str) -> list[Path]:
    """Returns the paths that match a pattern, or none if a folder vanishes meanwhile."""
    try:
        return list(folder.glob(pattern))
    except OSError:
        return []


def volumes_in(local: Mapping[str, Path], shared: Path) -> list[tuple[str, str]]:
    """Returns the result of ``Site.volumes``, given the folder of each node's storage ``local``."""
    places = [*((node, "local", folder) for node, folder in local.items()), ("", "shared", shared)]
    return [
        (node, f"{storage}:{path.parent.name}/{path.name}")
        for node, storage, folder in places
        for path in files(folder, "images/*/*")
    ]


class Stuck(Exception):
    """The walk can't go on."""


class TaskFailed(KvorumError):
    """A task has failed. The message is its last line."""

    upid = ""


class Client:
    """Uses a cluster's API as an administrator would. The methods raise ``KvorumError``."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.away: set[str] = set()
        """The nodes that have a fault. They get only the requests that name them."""

    def healthy_node(self) -> str:
        """Returns a node that can answer for the cluster."""
        if nodes := [node for node in self.site.up() if node not in self.away]:
            return nodes[0]
        raise Unreachable("no node is up")

    async def call(self, verb: str, path: str, parameters: Mapping[str, object] = {}) -> Any:
        """Call an API method on the node that its path names, or else on a healthy node."""
        node = next((part for part in path.split("/")[:4] if part in self.site.nodes), "")
        return await self.site.call(node or self.healthy_node(), verb, path, parameters)

    async def get(self, path: str, **parameters: object) -> Any:
        """Returns the answer to a GET request. It follows a guest, which HA may move back at any time."""
        try:
            return await self.call("GET", path, parameters)
        except KvorumError as error:
            if not (moved := re.search(r"'nodes/(\w+)/.*does not exist: .* is on node '(\w+)'", str(error))):
                raise
        return await self.call("GET", path.replace(f"/nodes/{moved[1]}/", f"/nodes/{moved[2]}/"), parameters)

    async def run(self, verb: str, path: str, parameters: Mapping[str, object] = {}) -> str:
        """Call a method, and wait for its task if it starts one. Returns the task's id, or ""."""
        upid = await self.call(verb, path, parameters)
        if not (isinstance(upid, str) and upid.startswith("UPID:")):
            return ""
        task, status = f"/nodes/{upid.split(':')[1]}/tasks/{upid}", {}

        async def running() -> list[str]:
            status.update(await self.get(f"{task}/status"))
            return [f"the task {upid} does not end"] if status["status"] == "running" else []

        await self.site.until_ended(upid)
        await self.until_none(running, patient=False)
        if not status["exitstatus"].startswith(("OK", "WARNINGS")):
            error = TaskFailed(status["exitstatus"])
            error.upid = upid
            raise error
        return upid

    async def explanation(self, error: KvorumError) -> str:
        """Returns all that the user of a failed command reads."""
        return await self.task_log(error.upid) if isinstance(error, TaskFailed) else str(error)

    async def task_log(self, upid: str) -> str:
        """Returns a task's id and the end of its log."""
        lines = await self.get(f"/nodes/{upid.split(':')[1]}/tasks/{upid}/log", limit=1000)
        return "\n    ".join([upid, *(line["t"] for line in lines[-12:])])

    async def until_none(
        self, obstacles: Callable[[], Awaitable[list[str]]], *, patient: bool = True, poll_s: float = 0.0
    ) -> None:
        """Wait until ``obstacles`` returns none. Raises ``Stuck`` with them after the site's deadline.

        If ``patient``, a failed request is only an obstacle.
        """
        deadline = time.monotonic() + self.site.deadline_s
        while True:
            try:
                remaining = await obstacles()
            except KvorumError as error:
                if not patient:
                    raise
                remaining = [f"a request fails: {error}"]
            if not remaining:
                return
            if time.monotonic() > deadline:
                raise Stuck(f"after {self.site.deadline_s:g} s, " + "; ".join(remaining))
            await asyncio.sleep(poll_s or self.site.poll_s)

    async def owners(self) -> dict[int, str]:
        """Returns the node of each guest."""
        return {row["vmid"]: row["node"] for row in await self.get("/cluster/resources", type="vm")}

    async def owner(self, vmid: int) -> str:
        """Returns a guest's node."""
        if node := (await self.owners()).get(vmid):
            return node
        raise KvorumError(f"VM {vmid} does not exist")

    async def vm(self, vmid: int) -> str:
        """Returns a guest's path in the API."""
        for row in await self.get("/cluster/resources", type="vm"):
            if row["vmid"] == vmid:
                return f"/nodes/{row['node']}/{row['type']}/{vmid}"
        raise KvorumError(f"VM {vmid} does not exist")

    async def services(self) -> dict[int, Row]:
        """Returns HA's status row for each guest under HA."""
        rows = await self.get("/cluster/ha/status/current")
        return {int(row["sid"].partition(":")[2]): row for row in rows if row["type"] == "service"}

    async def jobs(self) -> list[Row]:
        """Returns the status of the replication jobs on the healthy nodes."""
        nodes = [node for node in self.site.nodes if node not in self.away]
        return [row for node in nodes for row in await self.get(f"/nodes/{node}/replication")]
