"""Limits the modules that pveproxy loads. It runs in a process of its own, in front of a fake pvedaemon."""

from __future__ import annotations

import asyncio
import json
import pickle
import subprocess
import sys
from pathlib import Path

import pytest
from memory_store import MemoryStore
from server_fixtures import free_port

from kvorum.cluster.keys.node_files import ensure_node_files
from kvorum.core.paths import Paths

PROBE = r"""
import asyncio, json, pickle, re, sys
from kvorum.server import pveproxy
from aiohttp import ClientSession, web
from kvorum.api.declaration import Router, Trait
from kvorum.server.listen import on_unix_socket
from memory_store import MemoryStore

async def pvedaemon(request):
    return web.Response(status=202)

async def main(paths, port, files, reads):
    store, loaded = MemoryStore("n1"), {}
    for path, data in files.items():
        await store.write(path, data)
    async with (
        on_unix_socket(pvedaemon, paths.daemon_socket),
        pveproxy.running(store, paths, port=port, address="127.0.0.1") as services,
        ClientSession(f"https://127.0.0.1:{port}") as client,
    ):
        ticket, csrf = services.get(pveproxy.Authentication).issue("root@pam")
        login = {"Authorization": f"PVEAuthCookie={ticket}", "CSRFPreventionToken": csrf}

        async def ask(verb, path, status, headers=login):
            async with client.request(verb, f"/api2/{path}", headers=headers, ssl=False) as answer:
                assert answer.status == status, (path, await answer.text())

        for route in {r.module: r for r in Router.generated().routes if Trait.PROTECTED in r.traits}.values():
            if Trait.NEW_CONNECTION not in route.traits:
                await ask(route.verb, "json" + re.sub(r"\{.*?\}", "n1", route.path), 202)
        await ask("GET", "json/cluster/resources", 401, {})
        loaded["forwarding"] = list(sys.modules)
        await ask("GET", "json/kvorum/cluster/clock", 200)
        loaded["idle"] = list(sys.modules)
        for path in ("events", *(f"json{read}" for read in reads)):
            await ask("GET", path, 200)
        loaded["visited"] = list(sys.modules)
    print(json.dumps(loaded))

asyncio.run(main(*pickle.load(sys.stdin.buffer)))
"""
READS = (
    "/access/domains", "/access/permissions", "/version", "/cluster/options", "/cluster/resources",
    "/cluster/tasks", "/cluster/problems", "/cluster/config/nodes", "/cluster/replication",
    "/cluster/ha/resources", "/cluster/ha/rules", "/cluster/ha/status/current", "/kvorum/cluster/failures",
    "/kvorum/cluster/update", "/kvorum/firewall/trial", "/kvorum/links", "/kvorum/orphaned-copies",
    "/nodes/n1/status", "/nodes/n1/qemu/100/config", "/nodes/n1/qemu/100/pending",
)  # fmt: skip
"""What pveproxy answers itself for the page's summaries of the cluster, a node and a VM."""
FILES = {
    "storage.cfg": b"dir: local\n\tpath /var/lib/vz\n\tcontent images\n",
    "nodes/n1/qemu-server/100.conf": b"scsi0: local:100/vm-100-disk-0.qcow2,size=1G\n",
    "ha/resources.cfg": b"vm: 100\n\tstate started\n",
    "replication.cfg": b"local: 100-0\n\ttarget n2\n",
}


async def keys(root: Path) -> dict[str, bytes]:
    store = MemoryStore("n1")
    await ensure_node_files(store, Paths.under(root), addresses=["127.0.0.1"])
    names = ("authkey.pub", "priv/authkey.key", "pve-www.key", "pve-root-ca.pem")
    paths = (*names, "nodes/n1/pve-ssl.pem", "nodes/n1/pve-ssl.key")
    return {path: file.data for path in paths if (file := store.read(path))}


@pytest.fixture(scope="module")
def loaded(tmp_path_factory: pytest.TempPathFactory) -> dict[str, list[str]]:
    root = tmp_path_factory.mktemp("proxy")
    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        order = pickle.dumps((Paths.under(root), free_port(), FILES | runner.run(keys(root)), READS))
    shared = Path(__file__).parents[2] / "shared"
    return json.loads(subprocess.check_output([sys.executable, "-c", PROBE], input=order, cwd=shared))


def test_neither_forwarding_nor_a_refusal_loads_a_method(loaded: dict[str, list[str]]) -> None:
    assert [name for name in loaded["forwarding"] if ".methods" in name] == []


@pytest.mark.parametrize(("state", "limit"), [("idle", 180), ("visited", 536)])
def test_pveproxy_loads_few_modules(loaded: dict[str, list[str]], state: str, limit: int) -> None:
    assert sum(name.startswith("kvorum.") for name in loaded[state]) <= limit


def test_the_page_loads_nothing_that_only_pvedaemon_needs(loaded: dict[str, list[str]]) -> None:
    libraries = {"dbus_fast", "rrdtool", "markdown_it", "prometheus_client", "qemu.qmp", "cryptography.x509"}
    own = {"kvorum.guests.lifecycle.manager", "kvorum.store.protocol"}
    assert not (libraries | own) & set(loaded["visited"])
