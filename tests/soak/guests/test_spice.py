"""Tests SPICE on real nodes. One node issues the connection file and proxies to a guest on another node."""

from __future__ import annotations

import asyncio
import contextlib
import json
import ssl
import time
from typing import TYPE_CHECKING

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from lab_cluster import address
from soak.guests.test_consoles import Browser
from spice_client import DISPLAY, OK, PERMISSION_DENIED, SpiceChannel

from kvorum.api.access import SpiceTicket
from kvorum.api.access.tickets import spice_ticket

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(240)
File = dict[str, str]
NO_SESSION = "the ticket belongs to no SPICE session; request a new connection file"


class Channel(SpiceChannel):
    """A channel opened from a connection file as virt-viewer does, with CONNECT and TLS."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        super().__init__()
        self._reader, self._writer = reader, writer

    async def exactly(self, size: int) -> bytes:
        return await self._reader.readexactly(size)

    async def put(self, data: bytes) -> None:
        self._writer.write(data)
        await self._writer.drain()

    async def ended(self) -> None:
        async with asyncio.timeout(60):
            while await self._reader.read(1 << 16):
                pass
        await close_connection(self._writer)


async def close_connection(writer: asyncio.StreamWriter) -> None:
    """Closes the connection and waits until it is closed."""
    writer.close()
    with contextlib.suppress(OSError):
        await writer.wait_closed()


async def send_connect(
    cluster: Cluster, node: str, ticket: str
) -> tuple[str, asyncio.StreamReader, asyncio.StreamWriter]:
    """Sends CONNECT to a node's proxy. Returns the status line and the connection."""
    sock = cluster.lab.socket()
    sock.setblocking(False)
    async with asyncio.timeout(30):
        await asyncio.get_running_loop().sock_connect(sock, (address(cluster.lab, node, 0), 3128))
        reader, writer = await asyncio.open_connection(sock=sock)
        writer.write(f"CONNECT {ticket}:61000 HTTP/1.0\r\nHost: x\r\n\r\n".encode())
        head = await reader.readuntil(b"\r\n\r\n")
    return head.split(b"\r\n")[0].decode(), reader, writer


async def refusal(cluster: Cluster, node: str, ticket: str) -> str:
    """Returns the reason why a node's proxy refuses the ticket."""
    line, reader, writer = await send_connect(cluster, node, ticket)
    assert line == "HTTP/1.0 403 Forbidden"
    async with asyncio.timeout(30):
        reason = await reader.read()
    await close_connection(writer)
    return reason.decode().strip()


async def open_channel(cluster: Cluster, node: str, file: File) -> Channel:
    line, reader, writer = await send_connect(cluster, node, file["host"])
    assert line == "HTTP/1.0 200 Connection established"
    context = ssl.create_default_context(cadata=file["ca"].replace("\\n", "\n"))
    context.check_hostname = False
    await writer.start_tls(context)
    subject = ",".join(value for part in writer.get_extra_info("peercert")["subject"] for _, value in part)
    assert subject == ",".join(part.partition("=")[2] for part in file["host-subject"].split(","))
    return Channel(reader, writer)


async def request_file(browser: Browser, path: str) -> File:
    """Requests a connection file and returns its settings."""
    base, headers = browser._base, browser._headers
    async with browser.client.post(f"{base}/spiceconfig{path}/spiceproxy", headers=headers) as response:
        assert (response.status, response.content_type) == (200, "application/x-virt-viewer"), (
            await response.text()
        )
        group, *lines = (await response.text()).splitlines()
    assert group == "[virt-viewer]"
    return {key: value for key, _, value in (line.partition("=") for line in lines)}


async def open_main_channel(cluster: Cluster, browser: Browser, node: str, path: str) -> tuple[File, Channel]:
    """Requests a new connection file, and opens its main channel through a node's proxy."""
    file = await request_file(browser, path)
    main = await open_channel(cluster, node, file)
    assert await main.link(file["password"]) == OK
    return file, main


def start_spice_guest(cluster: Cluster, guest: GuestFactory) -> int:
    """Starts a guest on n2 with all SPICE features."""
    vmid = guest("n2", "--memory", "64")
    cluster.run_ok("n2", "qm", "set", str(vmid), "--vga", "qxl", "--audio0", "device=AC97", "--usb0", "spice",
                   "--spice_enhancements", "foldersharing=1")  # fmt: skip
    cluster.run_ok("n2", "qm", "start", str(vmid))
    return vmid


def test_a_spice_display_is_seen_through_another_node(cluster: Cluster, guest: GuestFactory) -> None:
    vmid = start_spice_guest(cluster, guest)
    asyncio.run(_check_display(cluster, vmid))


async def _check_display(cluster: Cluster, vmid: int) -> None:
    path = f"/nodes/n2/qemu/{vmid}"
    listening = f"ss -Htlnp | grep -c pid={cluster.pid('n2', vmid)}, || true"
    async with Browser(cluster, "n1") as root:
        file, main = await open_main_channel(cluster, root, "n1", path)
        assert file["proxy"] == f"http://{address(cluster.lab, 'n2', 0)}:3128"
        assert "CN=n2" in file["host-subject"] and file["type"] == "spice"
        number = await main.session_number()
        display = await open_channel(cluster, "n1", file)
        assert await display.link(file["password"], DISPLAY, number) == OK
        picture = await display.picture()
        assert (picture.width, picture.height) in ((640, 480), (720, 400)) and picture.colours > 1
        assert cluster.run_ok("n2", "sh", "-c", listening) == "0\n", "QEMU listens nowhere"

        direct = await open_channel(cluster, "n2", file)
        assert await direct.link("guessed") == PERMISSION_DENIED
        await direct.ended()
        for ticket in (file["host"].replace(f":{vmid}:", ":9999:"), _expired_ticket(cluster, file["host"])):
            for node in ("n1", "n2"):
                assert await refusal(cluster, node, ticket) == (
                    "the ticket is invalid or has expired; request a new connection file"
                )
        assert "only connects to guests of this cluster" in await refusal(cluster, "n1", "www.example")

        await root.post(f"{path}/status/stop")
        for channel in (main, display):
            await channel.ended()
        for node in ("n1", "n2"):
            assert await refusal(cluster, node, file["host"]) == NO_SESSION, "a ticket is for one session"
        status, reason = await root.refused(f"{path}/spiceproxy")
        assert status == 500 and "not running" in reason


def _expired_ticket(cluster: Cluster, ticket: str) -> str:
    """Returns the same ticket, dated an hour ago."""
    key = load_pem_private_key(cluster.run_ok("n1", "cat", "/etc/pve/priv/authkey.key").encode(), None)
    assert isinstance(key, rsa.RSAPrivateKey)
    _, _, vmid, node, session, _ = ticket.split(":")
    return spice_ticket(key, SpiceTicket(int(vmid), node, session), time.time() - 3600)


def test_a_spice_client_needs_a_new_file_after_a_restart_or_a_migration(
    cluster: Cluster, guest: GuestFactory
) -> None:
    vmid = start_spice_guest(cluster, guest)
    pid = cluster.pid("n2", vmid)
    asyncio.run(_check_restarts(cluster, vmid))
    assert cluster.pid("n2", vmid) == pid, "the guest runs on"
    asyncio.run(_check_migration(cluster, vmid))


async def _check_restarts(cluster: Cluster, vmid: int) -> None:
    """Check that a restart of spiceproxy or pvedaemon closes the channels and voids the connection file."""
    for unit in ("spiceproxy", "pvedaemon"):
        async with Browser(cluster, "n1") as root:
            file, main = await open_main_channel(cluster, root, "n1", f"/nodes/n2/qemu/{vmid}")
            await asyncio.to_thread(cluster.run_ok, "n2", "systemctl", "restart", unit)
            await main.ended()
            await asyncio.to_thread(cluster.settled)
            assert await refusal(cluster, "n1", file["host"]) == NO_SESSION


async def _check_migration(cluster: Cluster, vmid: int) -> None:
    """Check that a migration closes the client's channels, and voids even an unused connection file."""
    async with Browser(cluster, "n1") as root:
        _, main = await open_main_channel(cluster, root, "n1", f"/nodes/n2/qemu/{vmid}")
        unused = await request_file(root, f"/nodes/n2/qemu/{vmid}")
        await asyncio.to_thread(cluster.run_ok, "n2", "qm", "migrate", str(vmid), "n1", "--online", "1")
        await main.ended()
        assert await refusal(cluster, "n1", unused["host"]) == NO_SESSION
        output = cluster.run_ok("n2", "pvesh", "get", "/nodes/n2/tasks", "--vmid", str(vmid), "--typefilter",
                            "spiceproxy", "--limit", "2", "--output-format", "json")  # fmt: skip
        tasks = json.loads(output)
        assert len(tasks) == 2
        logs = [str(cluster.get("n2", f"/nodes/n2/tasks/{task['upid']}/log")) for task in tasks]
        assert all(f"VM {vmid} has moved to node 'n1'; open the console again" in log for log in logs), logs
        _, main = await open_main_channel(cluster, root, "n2", f"/nodes/n1/qemu/{vmid}")
        await root.post(f"/nodes/n1/qemu/{vmid}/status/stop")
        await main.ended()


def test_the_proxy_starts_on_demand_and_runs_without_privileges(cluster: Cluster) -> None:
    """Check that a client's connection starts the proxy.

    tests/unit/server/test_spiceproxy.py tests that an idle proxy exits.
    """
    cluster.run_ok("n3", "systemctl", "stop", "spiceproxy.service")
    cluster.until("n3", "systemctl is-active -q spiceproxy.socket")
    assert cluster.run_ok("n3", "sh", "-c", "pgrep -fc '[k]vorum.server.spiceproxy' || true") == "0\n"
    assert "request a new connection file" in asyncio.run(refusal(cluster, "n3", "pvespiceproxy:none"))
    pid = cluster.run_ok("n3", "systemctl", "show", "-P", "MainPID", "spiceproxy.service").strip()
    status = dict(
        line.split(":\t", 1) for line in cluster.run_ok("n3", "cat", f"/proc/{pid}/status").splitlines()
    )
    user = cluster.run_ok("n3", "id", "-u", "www-data").strip()
    assert set(status["Uid"].split()) == {user}
    assert int(status["CapEff"], 16) == int(status["CapBnd"], 16) == 0
    assert (status["NoNewPrivs"], status["Seccomp"]) == ("1", "2")
