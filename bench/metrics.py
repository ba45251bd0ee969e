"""Measures what the figures of 500 guests cost a node, and whether a broken server slows it. Needs no lab.

The guests exist only as published records. All are under HA, and have a replica and a backup. The receivers
run in another process, on loopback.

- ``percent_of_core``: the process's processor time for one reading and its delivery, per 10 s. The store
  changes before each reading, so that nothing is cached. ``baseline`` is HA's check for the list of problems,
  which a node runs as often, with or without a metric server.
- ``call_ms``: the time of a small job that needs the event loop and a thread, while deliveries are under way.
"""

from __future__ import annotations

import asyncio
import logging
import multiprocessing
import socket
import sys
import time
from collections.abc import Awaitable, Callable
from multiprocessing.connection import Connection
from pathlib import Path

import msgspec
from aiohttp import web
from figures import show, spread

import kvorum

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared"))

from memory_store import MemoryStore

from kvorum.backup.jobs import overdue
from kvorum.core import features
from kvorum.guests.model.status import statistics
from kvorum.guests.model.status.statistics import GuestRecord
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.placement.model import Usage
from kvorum.ha.manager import status_file
from kvorum.ha.model import ManagerStatus, Mode, State, Status
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.outlook.protection import Gaps
from kvorum.ha.settings.config import RESOURCES
from kvorum.ha.status import reports
from kvorum.monitoring.metrics import catalog, exporter, host, prometheus
from kvorum.monitoring.metrics.collector import Collector
from kvorum.monitoring.verdict.verdict_reader import Verdicts
from kvorum.node import record
from kvorum.node.facts import Sampler
from kvorum.replication.records import announcement, contents
from kvorum.store import Member, Membership

VMIDS, ROUNDS, NODES = range(100, 600), 12, ("n1", "n2", "n3")


class ClusterStore(MemoryStore):
    """The store of n1, with the values that the other nodes would publish."""

    def __init__(self) -> None:
        members = tuple(Member(name, n, "", True) for n, name in enumerate(NODES, 1))
        super().__init__("n1", Membership("bench", members, True, 1))
        self.values: dict[str, dict[str, bytes]] = {}

    def published(self, key: str) -> dict[str, bytes]:
        return self.values.get(key, {})


async def cluster() -> ClusterStore:
    """Returns the store of a cluster whose first node runs all guests."""
    store, now, copies, guests = ClusterStore(), time.time(), [], []
    for vmid in VMIDS:
        disk = f"local:{vmid}/vm-{vmid}-disk-0.qcow2"
        text = f"memory: 64\nscsi0: {disk},size=1G\n"
        await store.write(f"nodes/n1/qemu-server/{vmid}.conf", text)
        identity = contents.identity(VmConfig.parse(vmid, text))
        copies.append(
            contents.Announced(job=f"{vmid}-0", vmid=vmid, guest=identity, at=now, disks={"scsi0": disk})
        )
        counters = dict.fromkeys(("mem", "diskread", "diskwrite", "netin", "netout"), vmid * 7_654_321)
        guests.append(
            GuestRecord(vmid=vmid, name=f"guest-{vmid}", status="running", cpu=1 / vmid, **counters)
        )
    await store.write(RESOURCES, "".join(f"vm: {vmid}\n\tstate started\n\n" for vmid in VMIDS))
    await store.write("replication.cfg", "".join(f"local: {vmid}-0\n\ttarget n2\n\n" for vmid in VMIDS))
    await store.write(overdue.FILE, overdue.encode(dict.fromkeys(VMIDS, overdue.BackupState(now, now))))
    statuses = {f"vm:{vmid}": Status(State.STARTED, "n1", seen=True) for vmid in VMIDS}
    await store.write(status_file.FILE, status_file.render_status(ManagerStatus(statuses), "n1", int(now)))
    for node in NODES:
        version = features.render_version_file(features.own_advertised(kvorum.__version__))
        await store.write(features.version_file_path(node), version)
    lrm = reports.LrmReport("active", Mode.ACTIVE, int(now), capacity=Usage(64, 1 << 40))
    store.values = {
        statistics.KEY: {"n1": msgspec.msgpack.encode(guests)},
        record.KEY: dict.fromkeys(NODES, record.encode(Sampler(lambda: "kvm").record)),
        reports.LRM: dict.fromkeys(NODES, reports.encode(lrm)),
        announcement.KEYS[0]: {"n2": announcement.encode(copies)},
    }
    return store


def receive(pipe: Connection) -> None:
    """Run the receivers, and send their ports through ``pipe``."""

    async def take(request: web.BaseRequest) -> web.Response:
        await request.release()
        is_refused = request.path == "/protobuf" and request.content_type == "application/json"
        return web.Response(status=415 if is_refused else 204)

    async def read(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()

    async def serve() -> None:
        loop = asyncio.get_running_loop()
        http = await loop.create_server(web.Server(take), "127.0.0.1", 0)
        tcp = await asyncio.start_server(read, "127.0.0.1", 0)
        udp, _ = await loop.create_datagram_endpoint(asyncio.DatagramProtocol, ("127.0.0.1", 0))
        pipe.send(
            [each.getsockname()[1] for each in (*http.sockets, *tcp.sockets, udp.get_extra_info("socket"))]
        )
        await asyncio.Future()

    asyncio.run(serve())


def entry(type: str, port: int, *options: str) -> str:
    """Returns status.cfg with one server."""
    return "\n\t".join((f"{type}: bench", "server 127.0.0.1", f"port {port}", "timeout 10", *options)) + "\n"


async def measure(http: int, tcp: int, udp: int) -> None:
    """Measure and print."""
    store = await cluster()
    prospects = Prospects(store)
    clock = [0.0]
    collector = Collector(store, Verdicts(store, prospects), lambda: clock[0])
    sender = exporter.Exporter(store, collector, lambda: None)
    taps = tuple((f"tap{vmid}i0", vmid << 20, vmid << 21) for vmid in VMIDS)
    host.measure = lambda real=host.measure: real()._replace(nics=taps)
    rows = {table.group: table.rows for table in (await collector.read({})).tables}
    assert sum(values[1] is not None for _, values in rows[catalog.REPLICAS]) == len(VMIDS)
    assert sum(values[2] is not None for _, values in rows[catalog.PROTECTION]) == len(VMIDS)

    async def send() -> None:
        await asyncio.gather(*await sender.send())

    async def scrape() -> None:
        prometheus.text(await collector.read({}))

    async def check() -> None:
        Gaps(store, prospects).find()

    async def percent(servers: str, work: Callable[[], Awaitable[None]] = send) -> float:
        used_s = 0.0
        for _ in range(ROUNDS):
            await store.write("status.cfg", servers)
            clock[0] += exporter.INTERVAL_S
            start = time.process_time()
            await work()
            used_s += time.process_time() - start
        assert work is not send or all(state.sent == ROUNDS for state in sender.states.values()), (
            sender.states
        )
        return round(used_s / ROUNDS / exporter.INTERVAL_S * 100, 3)

    async def calls(servers: str) -> dict[str, float]:
        await store.write("status.cfg", servers)
        times = []
        for _ in range(3):
            await sender.send()
            for _ in range(200):
                start = time.perf_counter()
                await asyncio.to_thread(store.read, "status.cfg")
                times.append((time.perf_counter() - start) * 1000)
                await asyncio.sleep(0.005)
        return spread(times)

    shares = {"baseline": await percent("", check), "no_server": await percent("")}
    for name, servers in {
        "influxdb_udp": entry("influxdb", udp),
        "influxdb_http": entry("influxdb", http, "influxdbproto http"),
        "graphite_udp": entry("graphite", udp),
        "graphite_tcp": entry("graphite", tcp, "proto tcp"),
        "otlp_json": entry("opentelemetry", http, "otel-protocol http"),
        "otlp_protobuf": entry("opentelemetry", http, "otel-protocol http", "otel-path /protobuf"),
    }.items():
        shares[name] = await percent(servers)
    shares["scrape"] = await percent("", scrape)
    with socket.create_server(("127.0.0.1", 0)) as hanging, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        ports = {"working": http, "refusing": closed.getsockname()[1], "hanging": hanging.getsockname()[1]}
        call_ms = {"no_server": await calls("")}
        for name, port in ports.items():
            call_ms[name] = await calls(entry("influxdb", port, "influxdbproto http"))
    show("metrics", guests=len(VMIDS), percent_of_core=shares, call_ms=call_ms)


def main() -> None:
    """Start the receivers, and measure."""
    logging.disable(logging.WARNING)
    ours, theirs = multiprocessing.Pipe()
    multiprocessing.Process(target=receive, args=(theirs,), daemon=True).start()
    asyncio.run(measure(*ours.recv()))


if __name__ == "__main__":
    main()
