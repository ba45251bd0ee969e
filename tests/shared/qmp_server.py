"""Provides a fake QEMU behind a QMP socket, with devices, their backends, disk mirrors and migration.

The real ``Monitor`` connects to it. For each command, a test can make this QEMU refuse it, answer late, or
exit. Commands run one after the other, as in QEMU's main loop. Out-of-band commands run at once.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import signal
from collections.abc import AsyncIterator, Callable, Mapping
from pathlib import Path
from typing import Any

from stream_server import unix_server

LATE_S = 0.4


class Refused(Exception):
    """A QMP error; ``kind`` is its error class."""

    def __init__(self, text: str, kind: str = "GenericError") -> None:
        super().__init__(text)
        self.kind = kind


class Process:
    """The process interface that ``RunningGuest`` uses."""

    pid = 1
    status: int | None = 0

    def __init__(self) -> None:
        self.ended = asyncio.Event()

    async def wait(self, deadline_s: float) -> bool:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.ended.wait(), deadline_s)
        return self.ended.is_set()

    async def kill(self, deadline_s: float = 10.0) -> bool:
        self.ended.set()
        return True

    def signal(self, number: signal.Signals) -> None:
        self.ended.set()

    def last_output(self) -> str:
        return ""

    def detach(self) -> None:
        return


class QmpServer:
    """One fake QEMU.

    A test can set ``fate`` to a function that decides what happens to each command. The function gets the
    command's number and name. It returns ``""`` (answer normally), ``refused``, ``late`` or ``gone`` (QEMU
    exits).
    """

    def __init__(self) -> None:
        self.process = Process()
        self.fate: Callable[[int, str], str] = lambda number, command: ""
        self.commands: list[str] = []
        self.status = "running"
        self.migration = "none"
        self.devices: dict[str, dict[str, Any]] = {}
        self.netdevs: set[str] = set()
        self.nodes: dict[str, str] = {}
        self.fd_sets: set[int] = set()
        self.objects: set[str] = set()
        self.jobs: dict[str, dict[str, Any]] = {}
        self._writers: set[asyncio.StreamWriter] = set()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._server = contextlib.AsyncExitStack()

    async def listen(self, path: Path) -> None:
        await self._server.enter_async_context(unix_server(self._serve, path))

    async def close(self) -> None:
        self._exit()
        await self._server.aclose()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def emit(self, event: str, **data: object) -> None:
        for writer in self._writers:
            _send(writer, {"event": event, "data": data, "timestamp": {"seconds": 1, "microseconds": 0}})

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.add(writer)
        version = {"qemu": {"major": 10, "minor": 0, "micro": 2}, "package": ""}
        _send(writer, {"QMP": {"version": version, "capabilities": ["oob"]}})
        queue: asyncio.Queue[dict[str, Any]] = asyncio.Queue()
        main_loop = asyncio.create_task(self._main_loop(queue, writer))
        self._tasks.add(main_loop)
        with contextlib.suppress(ConnectionError):
            async for request in _requests(reader):
                if "exec-oob" in request:
                    self._answer(writer, request, request["exec-oob"])
                else:
                    queue.put_nowait(request)
        main_loop.cancel()
        writer.close()

    async def _main_loop(self, queue: asyncio.Queue[dict[str, Any]], writer: asyncio.StreamWriter) -> None:
        while True:
            request = await queue.get()
            command = request["execute"]
            fate = ""
            if command != "qmp_capabilities":
                fate = self.fate(len(self.commands), command)
                self.commands.append(command)
            if fate == "late":
                await asyncio.sleep(LATE_S)
            if fate == "gone":
                self._exit()
                return
            self._answer(writer, request, command, refused=fate == "refused")

    def _answer(
        self, writer: asyncio.StreamWriter, request: Mapping[str, Any], command: str, *, refused: bool = False
    ) -> None:
        id_field = {"id": request["id"]} if "id" in request else {}
        try:
            if refused:
                raise Refused("not now")
            name = "do_" + command.replace("-", "_")
            if not hasattr(self, name):
                raise Refused(f"The command {command} has not been found", "CommandNotFound")
            answer = getattr(self, name)(**_arguments(request.get("arguments", {})))
            _send(writer, {"return": {} if answer is None else answer, **id_field})
        except Refused as error:
            _send(writer, {"error": {"class": error.kind, "desc": str(error)}, **id_field})

    def _exit(self) -> None:
        self.status = "gone"
        for writer in self._writers:
            writer.close()
        self.process.ended.set()

    # Commands, following QEMU's QMP reference

    def do_qmp_capabilities(self, **_: object) -> None:
        return

    do_set_link = do_block_set_io_throttle = do_block_resize = do_balloon = do_qmp_capabilities
    do_migrate_set_capabilities = do_migrate_set_parameters = do_block_job_change = do_qmp_capabilities
    do_yank = do_system_reset = do_qmp_capabilities
    do_blockdev_open_tray = do_blockdev_close_tray = do_qmp_capabilities

    def do_query_yank(self) -> list[object]:
        return []

    def do_query_balloon(self) -> dict[str, int]:
        return {"actual": 16 << 20}

    def do_query_block_exports(self) -> list[object]:
        return []

    def do_query_status(self) -> dict[str, object]:
        return {"status": self.status, "running": self.status == "running"}

    def do_stop(self) -> None:
        self.status = "paused"

    def do_cont(self) -> None:
        assert self.migration not in ("active", "pre-switchover"), "the guest was resumed during a migration"
        self.status = "running"

    def do_quit(self) -> None:
        self._exit()

    def do_qom_list(self, path: str) -> list[dict[str, str]]:
        return [{"name": "type", "type": "string"}, *({"name": n, "type": "child<x>"} for n in self.devices)]

    def do_device_add(self, **properties: Any) -> None:
        name = properties["id"]
        bus = str(properties.get("bus", "pci.0")).partition(".")[0]
        if name in self.devices or (bus != "pci" and bus not in self.devices):
            raise Refused(f"Duplicate device ID '{name}', or no bus '{bus}'")
        for key, backends in (("drive", self.nodes), ("netdev", self.netdevs), ("iothread", self.objects)):
            if key in properties and properties[key] not in backends:
                raise Refused(f"Property '{key}' can't find value '{properties[key]}'")
        self.devices[name] = properties

    def do_device_del(self, id: str) -> None:
        if id not in self.devices:
            raise Refused(f"Device '{id}' not found", "DeviceNotFound")
        children = [
            name
            for name, properties in self.devices.items()
            if str(properties.get("bus", "")).startswith(f"{id}.")
        ]
        for name in (*children, id):
            del self.devices[name]
            self.emit("DEVICE_DELETED", device=name, path=f"/machine/peripheral/{name}")

    def do_netdev_add(self, id: str, **_: object) -> None:
        if id in self.netdevs:
            raise Refused(f"Duplicate ID '{id}'")
        self.netdevs.add(id)

    def do_netdev_del(self, id: str) -> None:
        if id not in self.netdevs:
            raise Refused(f"Device '{id}' not found", "DeviceNotFound")
        self.netdevs.discard(id)

    def do_object_add(self, id: str, **_: object) -> None:
        if id in self.objects:
            raise Refused(f"attempt to add duplicate property '{id}'")
        self.objects.add(id)

    def do_object_del(self, id: str) -> None:
        if id not in self.objects:
            raise Refused(f"object '{id}' not found")
        if any(properties.get("iothread") == id for properties in self.devices.values()):
            raise Refused(f"object '{id}' is in use, can not be deleted")
        self.objects.discard(id)

    def do_query_iothreads(self) -> list[dict[str, str]]:
        return [{"id": name} for name in self.objects if name.startswith("iothread")]

    def do_add_fd(self, fdset_id: int, opaque: str = "") -> dict[str, int]:
        self.fd_sets.add(fdset_id)
        return {"fdset-id": fdset_id, "fd": 50}

    def do_query_fdsets(self) -> list[dict[str, Any]]:
        return [{"fdset-id": number, "fds": [{"fd": 50}]} for number in self.fd_sets]

    def do_remove_fd(self, fdset_id: int) -> None:
        if fdset_id not in self.fd_sets:
            raise Refused(f"File descriptor named 'fdset-id:{fdset_id}' not found")
        self.fd_sets.discard(fdset_id)

    def do_blockdev_add(self, node_name: str, **node: Any) -> None:
        if node_name in self.nodes:
            raise Refused(f"Duplicate nodes with node-name='{node_name}'")
        name = str(node.get("file", {}).get("filename", ""))
        if name.startswith("/dev/fdset/") and int(name.rpartition("/")[2]) not in self.fd_sets:
            raise Refused(f"Could not open '{name}': No such file or directory")
        self.nodes[node_name] = name

    def do_blockdev_del(self, node_name: str) -> None:
        if node_name not in self.nodes:
            raise Refused(f"Failed to find node with node-name='{node_name}'")
        used = {entry.get("drive") for entry in self.devices.values()}
        if node_name in used | {entry["target"] for entry in self.jobs.values()}:
            raise Refused(f"Node {node_name} is in use")
        del self.nodes[node_name]

    def do_query_named_block_nodes(self, flat: bool) -> list[dict[str, Any]]:
        return [{"node-name": name, "file": file} for name, file in self.nodes.items()]

    def do_query_block(self) -> list[dict[str, Any]]:
        return [
            {"qdev": name, "inserted": {"node-name": node, **_file(self.nodes[node])}}
            if node
            else {"qdev": name}
            for name, properties in self.devices.items()
            if (node := properties.get("drive")) or "cd" in properties["driver"]
        ]

    def do_blockdev_insert_medium(self, id: str, node_name: str) -> None:
        self.devices[id]["drive"] = node_name

    def do_blockdev_remove_medium(self, id: str) -> None:
        self.devices[id].pop("drive", None)

    def do_query_commands(self) -> list[dict[str, str]]:
        return [{"name": "block-job-change"}]

    def do_blockdev_mirror(self, job_id: str, device: str, target: str, **_: object) -> None:
        if job_id in self.jobs or device not in self.nodes or target not in self.nodes:
            raise Refused(f"Job ID '{job_id}' already in use, or no such node")
        self.jobs[job_id] = {"source": device, "target": target}
        self.emit("BLOCK_JOB_READY", device=job_id)

    def do_query_block_jobs(self) -> list[dict[str, Any]]:
        state = {
            "len": 1,
            "offset": 1,
            "ready": True,
            "status": "ready",
            "busy": False,
            "actively-synced": True,
        }
        return [{"device": name, **state} for name in self.jobs]

    def do_block_job_complete(self, device: str) -> None:
        job = self._pop_job(device)
        for properties in self.devices.values():
            if properties.get("drive") == job["source"]:
                properties["drive"] = job["target"]
        self.emit("BLOCK_JOB_COMPLETED", device=device)

    def do_block_job_cancel(self, device: str, force: bool = False) -> None:
        self._pop_job(device)
        self.emit("BLOCK_JOB_CANCELLED" if force else "BLOCK_JOB_COMPLETED", device=device)

    def _pop_job(self, job: str) -> dict[str, Any]:
        if job not in self.jobs:
            raise Refused(f"Job '{job}' not found", "DeviceNotActive")
        return self.jobs.pop(job)

    def do_migrate(self, uri: str) -> None:
        self._set_migration("active")
        self.status = "paused"
        self.emit("STOP")
        self._set_migration("pre-switchover")

    def do_migrate_continue(self, state: str) -> None:
        self._set_migration("completed")
        self.status = "postmigrate"

    def do_migrate_cancel(self) -> None:
        self._set_migration("cancelled")
        self.status = "running"

    def do_query_migrate(self) -> dict[str, str]:
        return {"status": self.migration}

    def _set_migration(self, status: str) -> None:
        self.migration = status
        self.emit("MIGRATION", status=status)


def _file(path: str) -> dict[str, object]:
    size = Path(path).stat().st_size if Path(path).is_file() else 1 << 20
    return {"file": path, "image": {"virtual-size": size}}


async def _requests(reader: asyncio.StreamReader) -> AsyncIterator[dict[str, Any]]:
    """Yields the client's requests, which are JSON objects without separators."""
    text = ""
    while part := await reader.read(1 << 16):
        text += part.decode()
        while text := text.lstrip():
            try:
                request, end = json.JSONDecoder().raw_decode(text)
            except json.JSONDecodeError:
                break
            text = text[end:]
            yield request


def _arguments(arguments: Mapping[str, Any]) -> dict[str, Any]:
    return {key.replace("-", "_"): value for key, value in arguments.items()}


def _send(writer: asyncio.StreamWriter, message: Mapping[str, object]) -> None:
    if not writer.is_closing():
        writer.write(json.dumps(message).encode() + b"\r\n")
