"""Provides a node with published figures, and receivers for them on loopback."""

from __future__ import annotations

import asyncio
import base64
import json
import socket
import subprocess
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

import aiohttp
import msgspec
from aiohttp import web
from built import daemon_in
from memory_store import MemoryStore
from prometheus_client.parser import text_string_to_metric_families

from kvorum.api.declaration import Identity, plain, to_json
from kvorum.guests.model.status.statistics import KEY as GUESTS
from kvorum.guests.model.status.statistics import GuestRecord
from kvorum.monitoring.metrics.exporter import Exporter
from kvorum.monitoring.problems import report
from kvorum.node import record
from kvorum.node.record import NodeRecord
from kvorum.storage.statistics import KEY as STORAGES
from kvorum.storage.statistics import StorageRecord
from kvorum.store import Member, Membership

SERVERS = "/cluster/metrics/server"
ODD_NAMES = (
    "a b,c=d",
    'say "hi"',
    "back\\slash",
    "end\\",
    "a\\,b",
    "two\nlines x=1",
    "dot.ted",
    "Größe 日本",
)
"""The names of the guests from 101 on."""
NODE = NodeRecord(cpu=0.25, maxcpu=4, mem=1, maxmem=4, disk=3, maxdisk=4, uptime=5, version="0.7.0", wait=0.1)
WEB = GuestRecord(
    vmid=100,
    name="web",
    status="running",
    cpus=2,
    cpu=0.5,
    mem=512,
    maxmem=1024,
    diskread=7,
    pid=42,
    uptime=60,
)


class World:
    """The node n1 of three, without its background work. It has ``WEB`` and guests with odd names."""

    def __init__(self, root: Path) -> None:
        members = tuple(Member(f"n{n}", n, "", True) for n in (1, 2, 3))
        self.store = MemoryStore("n1", Membership("lab", members, quorate=True, version=1))
        self.daemon = daemon_in(root, self.store)
        self.exporter = self.daemon.services.get(Exporter)
        self.warnings: list[str] = []

    async def fill(self) -> World:
        odd = [GuestRecord(vmid=n, name=name, status="stopped") for n, name in enumerate(ODD_NAMES, 101)]
        for guest in (WEB, *odd):
            await self.store.write(f"nodes/n1/qemu-server/{guest.vmid}.conf", "memory: 64\n")
        storages = [
            StorageRecord(
                storage="nas.1", plugintype="nfs", shared=True, available=True, disk=30, maxdisk=40
            ),
            StorageRecord(storage="dead", plugintype="nfs"),
        ]
        for key, value in ((GUESTS, [WEB, *odd]), (STORAGES, storages), (record.KEY, NODE)):
            await self.store.publish(key, msgspec.msgpack.encode(value), 3600)
        await self.store.publish(report.KEY, report.encode("n1", []), 3600)
        return self

    async def call(
        self, verb: str, path: str, values: dict[str, Any] | None = None, user: str = "root@pam"
    ) -> Any:
        """Call an API method. ``warnings`` then has those of its answer."""
        match, pairs = self.daemon.router.match(verb, path), [(k, str(v)) for k, v in (values or {}).items()]
        self.daemon.caller.authorise(match, Identity(user), pairs)
        result, warnings = await self.daemon.caller.answer(match, Identity(user), pairs)
        self.warnings = list(warnings)
        return json.loads(to_json(plain(result)))

    async def add(self, id: str, type: str, port: int, **more: Any) -> None:
        """Add a server on loopback. An underscore in a setting's name stands for a hyphen."""
        values = {key.replace("_", "-"): value for key, value in more.items()}
        patient = {"otel-timeout": 10} if type == "opentelemetry" else {"timeout": 10}
        address = {"type": type, "server": "127.0.0.1", "port": port}
        await self.call("POST", f"{SERVERS}/{id}", address | patient | values)

    async def send(self) -> None:
        """Send one reading to all servers, and wait for the end of the deliveries."""
        await asyncio.gather(*await self.exporter.send())


def samples(exposition: str) -> dict[tuple[str, ...], float]:
    """Returns the values of /metrics, by the series' name and its labels in the order of their names."""
    return {
        (sample.name, *(value for _, value in sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(exposition)
        for sample in family.samples
    }


def encoded(value: object) -> str:
    """Returns a value as JSON in base64."""
    return base64.b64encode(json.dumps(value).encode()).decode()


def free_port(kind: int = socket.SOCK_STREAM) -> int:
    """Returns a port of 127.0.0.1 on which nobody listens."""
    with socket.socket(type=kind) as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


async def eventually(find: Callable[[], Awaitable[Any]]) -> Any:
    """Returns the first result of ``find`` that is true. A refused connection counts as false."""
    deadline = time.monotonic() + 60
    while True:
        try:
            if found := await find():
                return found
        except OSError:
            pass
        assert time.monotonic() < deadline, "the condition did not come true"
        await asyncio.sleep(0.1)


@asynccontextmanager
async def http_server(handle: Callable[[Any], Awaitable[web.Response]], **site: Any) -> AsyncIterator[int]:
    """Serves a free port of 127.0.0.1, and yields the port."""
    runner = web.ServerRunner(web.Server(handle, handler_cancellation=True), shutdown_timeout=0.1)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, **site).start()
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()


@contextmanager
def started(log: Path, *command: object) -> Iterator[None]:
    """Runs a server until the end of the block."""
    with (
        log.open("w") as output,
        subprocess.Popen(list(map(str, command)), stdout=output, stderr=output) as server,
    ):
        try:
            yield
        finally:
            server.kill()


async def ask(port: int, path: str, verb: str = "GET", **query: str) -> Any:
    """Returns the JSON that a server on loopback answers, or else whether the request succeeded."""
    async with aiohttp.request(verb, f"http://127.0.0.1:{port}{path}", params=query) as response:
        text = await response.text()
        return json.loads(text) if text.startswith("{") else response.ok
