"""Tests the displays and serial ports of real QEMUs: clients share them, and they close with the guest."""

from __future__ import annotations

import asyncio
import os
import signal
import struct
import zlib
from collections.abc import AsyncIterator
from pathlib import Path

import guests_world
import pytest
from guests_world import MemoryStore, Node
from skips import needs_qemu
from websocket_ends import Ends

from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.guests.lifecycle.vm.console import SerialPorts, display, preview, rfb
from kvorum.guests.vm.machine import commandline
from kvorum.store import Rename

pytestmark = needs_qemu
ECHO = bytes.fromhex("baf803 b03e ee bafd03 ec a801 74f8 baf803 ec ee ebf1")
"""A boot sector that writes ``>`` to the serial port (0x3f8), and then echoes the port's input.

It polls the line status register (0x3fd) for input.
"""
DISPLAY_CONFIG = "memory: 32\nserial0: socket\nboot: order=net0\n"


class Client(Ends):
    """A client of a display or a serial port."""

    async def until(self, text: bytes) -> None:
        received = b""
        async with asyncio.timeout(30):
            while text not in received:
                received += await self.shown.get()

    async def size(self, password: str) -> tuple[int, int]:
        """Logs in as a VNC client does, and returns the display's width and height."""
        async with asyncio.timeout(30):
            assert await self.stream.exactly(12) == rfb.VERSION
            await self.put(rfb.VERSION)
            offered = await self.stream.exactly((await self.stream.exactly(1))[0])
            assert rfb.PASSWORD in offered
            await self.put(bytes([rfb.PASSWORD]))
            await self.put(rfb.response(await self.stream.exactly(16), password))
            assert await self.stream.exactly(4) == bytes(4)
            await self.put(b"\0")  # asks for exclusive access, but gets shared access
            width, height = struct.unpack(">HH", await self.stream.exactly(4))
        return width, height


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    node = Node("n1", tmp_path, MemoryStore("n1"), await guests_world.qemu_facts())
    yield node
    await node.close()


async def start(node: Node, text: str = DISPLAY_CONFIG) -> None:
    await node.store.write("nodes/n1/qemu-server/100.conf", text)
    await node.manager.start(100)


def is_firmware_size(size: tuple[int, int]) -> bool:
    """Returns whether this is one of the display sizes that the firmware uses during boot."""
    return size in ((640, 480), (720, 400))


def start_relay(node: Node, client: Client, password: str = "12345678") -> asyncio.Task[str]:
    guest = node.manager.require_running(100)
    return asyncio.create_task(
        display.relay_vnc(client, node.manager, guest, password, password_required=True)
    )


async def test_two_clients_share_a_display_and_both_close_with_the_guest(node: Node) -> None:
    await start(node)
    clients = Client(), Client()
    relays = [start_relay(node, client) for client in clients]
    sizes = [await client.size("12345678") for client in clients]
    assert all(is_firmware_size(size) for size in sizes)
    await node.manager.stop(100)
    async with asyncio.timeout(30):
        assert [await relay for relay in relays] == ["VM 100 is off (stopped by request)"] * 2


async def test_a_client_that_disconnects_does_not_affect_the_other(node: Node) -> None:
    await start(node)
    first, second = Client(), Client()
    relays = start_relay(node, first), start_relay(node, second)
    for client in (first, second):
        await client.size("12345678")
    await first.close()
    assert await relays[0] == ""
    await second.put(struct.pack(">BBHHHH", 3, 0, 0, 0, 16, 16))  # FramebufferUpdateRequest
    async with asyncio.timeout(30):
        await second.stream.exactly(24)  # the rest of ServerInit: pixel format and name
        assert not relays[1].done()
    await second.close()
    assert await relays[1] == ""


async def test_a_wrong_password_shows_nothing(node: Node) -> None:
    await start(node)
    client = Client()
    relay = start_relay(node, client, "right123")
    with pytest.raises(AssertionError):
        await client.size("wrong123")
    with pytest.raises(KvorumError, match="password is wrong"):
        await relay


async def test_a_killed_qemu_is_reported(node: Node) -> None:
    await start(node)
    client = Client()
    relay = start_relay(node, client)
    await client.size("12345678")
    node.manager.require_running(100).process.signal(signal.SIGKILL)
    assert await relay == "VM 100: QEMU crashed; see its last output in the journal of node 'n1'"


async def test_the_console_of_a_migrated_guest_names_the_new_node(node: Node) -> None:
    await start(node)
    client, guest = Client(), node.manager.require_running(100)
    relay = start_relay(node, client)
    await client.size("12345678")
    await node.store.write("nodes/n2/qemu-server/101.conf", "memory: 32\n")  # creates n2's folder
    await node.store.transact([Rename("nodes/n1/qemu-server/100.conf", "nodes/n2/qemu-server/100.conf")])
    await guest.stop("migrated to 'n2'")
    assert await relay == "VM 100 has moved to node 'n2'; open the console again"


async def test_a_guest_of_an_earlier_version_is_named(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    real_command_line = commandline.command_line
    monkeypatch.setattr(
        "kvorum.guests.vm.machine.starter.command_line",
        lambda *a, **k: [w for w in real_command_line(*a, **k) if w not in ("-vnc", commandline.VNC_OPTIONS)],
    )
    await start(node)
    client = Client()
    relay = start_relay(node, client)
    login = asyncio.create_task(client.size("12345678"))
    with pytest.raises(GuestError, match="start it again"):
        await relay
    login.cancel()
    await asyncio.gather(login, return_exceptions=True)


async def test_many_consoles_are_opened_at_once(node: Node) -> None:
    """Each console passes a file descriptor to QEMU, and QEMU keeps only the last one that it received.

    Each console's command must still get its own descriptor.
    """
    await start(node)
    clients = [Client() for _ in range(12)]
    relays = [start_relay(node, client) for client in clients]
    sizes = await asyncio.gather(*(client.size("12345678") for client in clients))
    assert all(is_firmware_size(size) for size in sizes)
    for client in clients:
        await client.close()
    assert await asyncio.gather(*relays) == [""] * 12


async def test_a_screenshot_is_a_png_that_only_root_can_read(node: Node) -> None:
    await start(node)
    guest, path = node.manager.require_running(100), node.paths.guests_run / "100.png"
    await asyncio.gather(*(display.write_screenshot(guest, path) for _ in range(3)))
    assert path.read_bytes()[:8] == b"\x89PNG\r\n\x1a\n" and path.stat().st_mode & 0o777 == 0o600
    await node.manager.stop(100)
    assert [p.name for p in node.paths.guests_run.iterdir()] == ["100.log"]


async def test_a_preview_is_shared_while_it_is_fresh_and_goes_with_the_guest(node: Node) -> None:
    await start(node)
    guest, path = node.manager.require_running(100), node.paths.guests_run / "100.preview.png"
    await asyncio.gather(*(preview.write_preview(guest, path) for _ in range(3)))
    assert is_firmware_size(struct.unpack(">II", path.read_bytes()[16:24]))
    assert path.stat().st_mode & 0o777 == 0o600
    path.write_bytes(b"fresh")
    await preview.write_preview(guest, path)
    assert path.read_bytes() == b"fresh"
    os.utime(path, (0, 0))
    await preview.write_preview(guest, path)
    assert path.read_bytes()[:4] == b"\x89PNG"
    assert await guest.monitor.execute("query-fdsets") == []
    await node.manager.stop(100)
    assert [p.name for p in node.paths.guests_run.iterdir()] == ["100.log"]


async def test_a_huge_display_gets_no_preview(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    await start(node)
    monkeypatch.setattr(preview, "MAX_DUMP_BYTES", 1000)
    with pytest.raises(GuestError, match="too large for a picture"):
        await preview.write_preview(node.manager.require_running(100), node.paths.guests_run / "picture")


async def test_previews_of_a_paused_guest_dont_pile_up_in_qemu(node: Node) -> None:
    await start(node)
    guest, path = node.manager.require_running(100), node.paths.guests_run / "100.preview.png"

    async def look(after_s: float) -> None:
        os.utime(path, (earlier := path.stat().st_mtime - after_s, earlier))
        await preview.write_preview(guest, path)

    def dumps() -> list[int]:
        descriptors = Path(f"/proc/{guest.process.pid}/fd").iterdir()
        return [each.stat().st_size for each in descriptors if "memfd:screen" in str(each.readlink())]

    await preview.write_preview(guest, path)
    await guest.monitor.execute("stop")
    for _ in range(40):
        await look(after_s=5)
    assert len(dumps()) <= 7 and not any(dumps())
    await guest.monitor.execute("cont")
    path.write_bytes(b"old")
    await look(after_s=5)
    assert path.read_bytes()[:4] == b"\x89PNG" and dumps() == []


def test_a_large_display_is_shrunk_by_whole_steps() -> None:
    width, height = 1921, 7
    pixels = bytes(value for y in range(height) for x in range(width) for value in (x % 256, y, 9))
    ppm = b"P6\n1921 7\n255\n" + pixels
    png = preview.shrink(ppm)
    assert struct.unpack(">II", png[16:24]) == (641, 3)
    lines = [[0, *(value for x in range(0, width, 3) for value in (x % 256, y, 9))] for y in (0, 3, 6)]
    assert zlib.decompress(png[41:-16]) == b"".join(map(bytes, lines))
    for damaged in (ppm[:-1], b"", b"P6\n0 0\n255\n"):
        with pytest.raises(ValueError, match="incomplete"):
            preview.shrink(damaged)


async def test_a_guest_without_display_has_no_picture(node: Node) -> None:
    await start(node, "memory: 32\nvga: none\n")
    with pytest.raises(GuestError, match="no display for a screenshot"):
        await display.write_screenshot(node.manager.require_running(100), node.paths.guests_run / "100.png")
    assert not list(node.paths.guests_run.glob("*.png*"))


async def start_echo_guest(node: Node) -> None:
    """Starts a guest that writes ``>`` to its serial port and then echoes its input."""
    volume = await node.storages.get("local").allocate(100, 1 << 20, "raw")
    node.storages.of(volume).path(volume).write_bytes(ECHO.ljust(510, b"\0") + b"\x55\xaa" + bytes(1 << 19))
    await start(node, f"memory: 32\nvga: none\nserial0: socket\nide0: {volume}\nboot: order=ide0\n")


async def connect_serial(node: Node, ports: SerialPorts) -> tuple[Client, asyncio.Task[str]]:
    """Connects a client to the port and waits until the guest echoes."""
    client, guest = Client(), node.manager.require_running(100)
    relay = asyncio.create_task(ports.relay(client, guest, "serial0"))
    answered = asyncio.create_task(client.until(b"x"))
    async with asyncio.timeout(30):
        while not answered.done():  # the firmware discards input until the guest has booted
            await client.put(b"0:1:x")
            await asyncio.wait({answered}, timeout=0.1)
    return client, relay


async def test_a_serial_port_is_shared_and_ends_with_its_guest(node: Node) -> None:
    await start_echo_guest(node)
    ports = SerialPorts(node.manager)
    (first, first_relay), (second, second_relay) = (
        await connect_serial(node, ports),
        await connect_serial(node, ports),
    )
    await first.put(b"0:5:hello1:80:24:2")
    await asyncio.gather(first.until(b"hello"), second.until(b"hello"))
    await first.close()
    assert await first_relay == ""
    await second.put(b"0:5:still")
    await second.until(b"still")
    await node.manager.stop(100)
    assert await second_relay == "VM 100 is off (stopped by request)"


async def test_a_port_without_clients_is_free_for_other_tools(node: Node) -> None:
    await start_echo_guest(node)
    client, relay = await connect_serial(node, SerialPorts(node.manager))
    await client.close()
    assert await relay == ""
    reader, writer = await asyncio.open_unix_connection(str(node.paths.guests_run / "100.serial0"))
    writer.write(b"another tool")
    async with asyncio.timeout(30):
        assert b"another tool" in await reader.readuntil(b"tool")
    writer.close()
    await writer.wait_closed()


async def test_a_client_of_another_protocol_gets_an_error(node: Node) -> None:
    await start(node, "memory: 32\nvga: none\nserial0: socket\n")
    ports, client = SerialPorts(node.manager), Client()
    await client.put(b"GET / HTTP/1.1")
    with pytest.raises(KvorumError, match="does not use the terminal's protocol"):
        await ports.relay(client, node.manager.require_running(100), "serial0")
