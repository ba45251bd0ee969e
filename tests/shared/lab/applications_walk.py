"""Takes PostgreSQL and nginx through a container's life, with real LXC and the cluster in one process.

    applications_walk.py IMAGES [apparmor]

Runs as root in a machine with systemd. A client commits rows all the time, and notes each confirmed one.
"""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import itertools
import struct
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

import built
import three_nodes
from three_nodes import ThreeNodes, running_cluster

from kvorum.core.background import cancelled_on_exit
from kvorum.core.systemd import Systemd
from kvorum.guests.lifecycle.manager import GuestManager

IMAGES, BRIDGE, NETWORK = sys.argv[1], "vmbr9", "198.51.100"
DATABASE, WEB, PASSWORD = 201, 202, "only-for-this-test"
DEADLINE_S = 900.0


def say(*words):
    print(f"{time.monotonic():.0f} s:", *words, flush=True)


async def answer(reader):
    """Returns the rows that PostgreSQL sends before it is ready again. Each has one column."""
    rows = []
    while True:
        kind, size = struct.unpack("!cI", await reader.readexactly(5))
        body = await reader.readexactly(size - 4)
        if kind == b"E":
            raise ConnectionError(body)
        if kind == b"D":
            rows.append(body[6:].decode())
        if kind == b"Z" or (kind == b"R" and any(body)):  # the latter asks for the password
            return rows


@contextlib.asynccontextmanager
async def connected():
    """Yields a function that runs SQL."""

    async def send(kind, text):
        writer.write(kind + struct.pack("!I", len(text) + 5) + text.encode() + b"\0")
        return await answer(reader)

    reader, writer = await asyncio.open_connection(f"{NETWORK}.{DATABASE}", 5432)
    with contextlib.closing(writer):
        await send(b"", "\0\3\0\0user\0postgres\0")
        await send(b"p", PASSWORD)
        yield partial(send, b"Q")


async def commit_rows(committed):
    numbers = itertools.count()
    while True:
        with contextlib.suppress(OSError, EOFError):
            async with connected() as sql:
                await sql("create table if not exists rows (id int primary key, sum text)")
                for number in numbers:
                    await asyncio.wait_for(sql(f"insert into rows values ({number}, md5('{number}'))"), 60)
                    committed.add(number)
                    await asyncio.sleep(0.2)
        await asyncio.sleep(2)


async def check_rows(committed, release):
    count = len(committed)
    await three_nodes.until(lambda: len(committed) > count + 3)
    expected = set(committed)
    async with connected() as sql:
        found = set(map(int, await sql("select id from rows where sum = md5(id::text)")))
        assert not expected - found, f"lost: {sorted(expected - found)}"
        await sql("create extension if not exists amcheck; select bt_index_check('rows_pkey', true)")
        assert await sql("select pg_read_file('/etc/release')") == [str(release)]
        assert await sql("show dynamic_shared_memory_type") == ["posix"]  # initdb has found /dev/shm
    say(f"all {len(expected)} rows are there")


def check_process(cluster, vmid, *variables):
    process = Path(f"/proc/{cluster[cluster.node_of(vmid)].service(GuestManager).running(vmid).pid}")
    assert "Uid:\t100999\t" in (process / "status").read_text()
    if "apparmor" in sys.argv:
        profile = (process / "attr/current").read_text()
        assert profile.startswith(f"lxc-{vmid}_") and "(enforce)" in profile, profile
    text = cluster.store.read(f"nodes/{cluster.node_of(vmid)}/lxc/{vmid}.conf").text
    assert all(each in text for each in variables), text


async def run(cluster, path, **parameters):
    say(path)
    say((await cluster.run("POST", path, parameters)).log)


async def create(cluster, vmid, name, **settings):
    card = f"name=eth0,bridge={BRIDGE},ip={NETWORK}.{vmid}/24"
    image = f"{IMAGES}/{name}_1.tar"
    await run(cluster, "/nodes/n1/lxc", vmid=vmid, ostemplate=image, net0=card, start=1, **settings)


async def postgres(cluster: ThreeNodes):
    committed, secret, patiently = set(), f"POSTGRES_PASSWORD={PASSWORD}", {"timeout": int(DEADLINE_S)}
    first, second = (f"/nodes/{node}/lxc/{DATABASE}" for node in ("n1", "n2"))
    data = "local:0.25,mp=/var/lib/postgresql/data,backup=1"
    await create(cluster, DATABASE, "postgres", rootfs="local:0.25", mp0=data, env=secret)

    async def check(release):
        await check_rows(committed, release)
        check_process(cluster, DATABASE, secret, f"RELEASE={release}")

    async with cancelled_on_exit(asyncio.create_task(commit_rows(committed))):
        await check(1)
        await run(cluster, f"{first}/status/reboot", **patiently)
        await check(1)
        await run(cluster, f"/kvorum{first}/update-image", ostemplate=f"{IMAGES}/postgres_2.tar", **patiently)
        await check(2)
        await run(cluster, f"{first}/migrate", target="n2", restart=1, **patiently)
        await check(2)
        await run(cluster, f"/kvorum{second}/revert-image", **patiently)
        await check(1)
        before_backup = set(committed)
        await run(cluster, "/nodes/n2/vzdump", vmid=DATABASE, storage="shared", mode="snapshot")
        await check(1)
        await cluster.run("DELETE", second, {"force": 1})
        committed &= before_backup
        (backup,) = await cluster.call("GET", "/nodes/n3/storage/shared/content", {"content": "backup"})
        await run(cluster, "/nodes/n3/lxc", vmid=DATABASE, ostemplate=backup["volid"], restore=1, start=1)
        await check(1)


def ask_nginx(verb, path, body=None):
    with contextlib.closing(http.client.HTTPConnection(f"{NETWORK}.{WEB}", 80, DEADLINE_S)) as connection:
        connection.request(verb, path, body)
        response = connection.getresponse()
        return response.status, response.read()


async def request(*arguments):
    async with asyncio.timeout(DEADLINE_S):
        while True:
            with contextlib.suppress(OSError):
                return await asyncio.to_thread(ask_nginx, *arguments)
            await asyncio.sleep(1)


async def nginx(cluster: ThreeNodes):
    """The site begins on the root volume."""
    await create(cluster, WEB, "nginx", rootfs="local:0.0625")
    assert await request("PUT", "/index.html", b"first") == (201, b"")
    await run(cluster, f"/kvorum/nodes/n1/lxc/{WEB}/update-image", ostemplate=f"{IMAGES}/nginx_2.tar")
    assert [await request("GET", path) for path in ("/", "/release")] == [(200, b"first"), (200, b"2")]
    assert await request("PUT", "/more.html", b"second") == (201, b"")
    check_process(cluster, WEB, "RELEASE=2", "mp=/srv/www")
    await run(cluster, f"/nodes/n1/lxc/{WEB}/status/shutdown", timeout=int(DEADLINE_S))


async def main():
    three_nodes.DEADLINE_S = DEADLINE_S
    subprocess.run(["ip", "link", "add", BRIDGE, "up", "type", "bridge"], check=True)
    subprocess.run(["ip", "address", "add", f"{NETWORK}.1/24", "dev", BRIDGE], check=True)
    Path(folder := tempfile.mkdtemp()).chmod(0o755)
    async with Systemd() as systemd:
        built.Machine = partial(built.Machine, systemd=systemd)
        async with running_cluster(Path(folder), built.FACTS) as cluster:
            for node in cluster.nodes.values():
                await node.stop_ha()  # its fast heartbeats would keep an emulated processor busy
            await cluster.call("PUT", "/storage/local", {"content": "rootdir"})
            try:
                await nginx(cluster)
                await postgres(cluster)
            finally:
                for vmid in filter(cluster.runs_on, (DATABASE, WEB)):
                    await run(cluster, f"/nodes/{cluster.node_of(vmid)}/lxc/{vmid}/status/stop")
    say("done")


asyncio.run(main())
