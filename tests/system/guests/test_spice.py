"""Tests SPICE with a real QEMU: channels and session passwords, the agents' ports, and refusals."""

from __future__ import annotations

import asyncio
import dataclasses
import struct
from collections.abc import AsyncIterator
from pathlib import Path

import psutil
import pytest
from command_lines import FACTS, build
from guests_world import MemoryStore, Node, spice_facts
from spice_client import AUTH_SELECTION, DISPLAY, MAIN, USUAL, Client
from stand_ins import Lines

from kvorum.api.declaration import Identity
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestConfigError, GuestError
from kvorum.guests.lifecycle.vm.console import spice_link
from kvorum.guests.lifecycle.vm.console.rfb import BadClient
from kvorum.guests.lifecycle.vm.console.spice import MAX_SESSIONS, SpiceSession, SpiceSessions, relay_channel
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.machine.commandline import Wiring, command_line, socket_names

ANNA = Identity(user="anna@pve", address="")
SPICE_CONFIG = "memory: 32\nvga: qxl\naudio0: device=AC97,driver=spice\nusb0: spice\n"


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    node = Node("n1", tmp_path, MemoryStore("n1"), await spice_facts())
    yield node
    await node.close()


async def start(node: Node, text: str = SPICE_CONFIG) -> None:
    await node.store.write("nodes/n1/qemu-server/100.conf", text)
    await node.manager.start(100)


def start_relay(node: Node, client: Client, session: SpiceSession) -> asyncio.Task[str]:
    return asyncio.create_task(
        relay_channel(client, node.manager, node.manager.require_running(100), session)
    )


async def test_one_password_opens_all_channels_and_qemu_listens_nowhere(node: Node) -> None:
    await start(node)
    pid = node.manager.require_running(100).process.pid
    assert not psutil.Process(pid).net_connections("inet")
    session = SpiceSession(100, ANNA)
    main, display = Client(), Client()
    relays = [start_relay(node, main, session)]
    assert await main.link(session.password) == spice_link.OK
    number = await main.session_number()
    relays.append(start_relay(node, display, session))
    assert await display.link(session.password, DISPLAY, number) == spice_link.OK
    assert len(session.channels) == 2
    picture = await display.picture()  # QEMU may block until the display's client has sent data
    channels = (await node.manager.require_running(100).monitor.execute("query-spice"))["channels"]
    assert {channel_info["channel-type"] for channel_info in channels} == {MAIN, DISPLAY}
    assert picture.width >= 640 and picture.height >= 400 and picture.colours > 1
    for client in (display, main):
        await client.close()
    async with asyncio.timeout(30):
        assert [await relay for relay in relays] == ["", ""]
    assert session.disconnected.is_set()


async def test_a_wrong_password_opens_nothing_and_counts_as_no_client(node: Node) -> None:
    await start(node)
    session, client = SpiceSession(100, ANNA), Client()
    relay = start_relay(node, client, session)
    assert await client.link("wrong") == spice_link.PERMISSION_DENIED
    with pytest.raises(BadClient, match="SPICE password is wrong"):
        await relay
    assert not session.client_connected.is_set() and not session.channels


@pytest.mark.parametrize(
    "data", [b"GET / HTTP/1.1\r\n\r\n", b"REDQ" + struct.pack("<III", 1, 0, 18) + bytes(18)]
)
async def test_other_protocols_than_spice_are_detected(node: Node, data: bytes) -> None:
    await start(node)
    client = Client()
    relay = start_relay(node, client, SpiceSession(100, ANNA))
    await client.typed.put(data)
    with pytest.raises(BadClient, match="does not speak SPICE 2"):
        await relay


@pytest.mark.parametrize(("caps", "header"), [(USUAL, "<HI"), (AUTH_SELECTION, "<8xHI4x")])
async def test_each_qemu_message_is_one_websocket_message(node: Node, caps: int, header: str) -> None:
    """Each websocket message becomes one TLS record.

    If a record held two SPICE messages, spice-gtk would miss the second.
    """
    await start(node)
    session, client = SpiceSession(100, ANNA), Client()
    relay = start_relay(node, client, session)
    assert await client.link(session.password, caps=caps) == spice_link.OK
    assert client.stream.rest() == b"", "the word that it is linked goes alone"
    async with asyncio.timeout(30):
        first = await client.shown.get()
    kind, size = struct.unpack_from(header, first)
    assert (kind, len(first)) == (103, struct.calcsize(header) + size)
    await client.close()
    await relay


async def test_a_message_too_long_is_not_waited_for(node: Node) -> None:
    await start(node)
    client = Client()
    relay = start_relay(node, client, SpiceSession(100, ANNA))
    await client.typed.put(b"REDQ" + struct.pack("<III", 2, 2, 1 << 30))
    with pytest.raises(BadClient, match="at most 4096 are allowed"):
        await relay


async def test_the_guests_end_ends_its_channels_with_its_reason(node: Node) -> None:
    await start(node)
    session, client = SpiceSession(100, ANNA), Client()
    relay = start_relay(node, client, session)
    await client.link(session.password)
    await node.manager.stop(100)
    assert await relay == "VM 100 is off (stopped by request)"


async def test_a_guest_without_spice_is_reported(node: Node) -> None:
    await start(node, "memory: 32\n")
    with pytest.raises(GuestError, match="VM 100 runs without SPICE"):
        await start_relay(node, Client(), SpiceSession(100, ANNA))


async def test_a_guest_of_several_screens_folders_and_an_agent_starts(node: Node) -> None:
    await start(
        node, "memory: 32\nvga: qxl3\nagent: 1\nspice_enhancements: foldersharing=1,videostreaming=all\n"
    )
    await node.manager.stop(100)
    cards = "".join(f"net{number}: virtio=BC:24:11:00:00:0{number}\n" for number in range(8))
    crowded = "machine: q35\naudio0: device=AC97\nusb3: spice\nwatchdog: model=i6300esb\n" + cards
    await start(node, f"memory: 32\nvga: qxl4,memory=32\nostype: win10\n{crowded}")
    await node.manager.stop(100)


async def test_a_session_is_a_task_from_its_first_channel_to_its_last(node: Node) -> None:
    await start(node)
    sessions, log = SpiceSessions(), Lines()
    session = sessions.begin(100, ANNA)
    task = asyncio.create_task(sessions.serve(session, node.manager, node.manager.require_running(100), log))
    client = Client()
    relay = start_relay(node, client, sessions.find(session.id, 100))
    await client.link(session.password)
    await client.close()
    assert await relay == ""
    async with asyncio.timeout(30):
        await task
    assert log.lines == ["waiting for a client", "channel main 0", "the client has disconnected"]
    with pytest.raises(KvorumError, match="request a new connection file"):
        sessions.find(session.id, 100)


async def test_a_stopped_task_ends_the_channels(node: Node) -> None:
    await start(node)
    sessions = SpiceSessions()
    session = sessions.begin(100, ANNA)
    serve_task = sessions.serve(session, node.manager, node.manager.require_running(100), Lines())
    task = asyncio.create_task(serve_task)
    client = Client()
    relay = start_relay(node, client, session)
    await client.link(session.password)
    task.cancel()
    with pytest.raises(KvorumError, match="session was ended"):
        await relay


async def test_a_ticket_opens_only_a_few_channels_at_once(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kvorum.guests.lifecycle.vm.console.spice.MAX_UNAUTHENTICATED", 1)
    await start(node)
    session, silent, second = SpiceSession(100, ANNA), Client(), Client()
    first = start_relay(node, silent, session)
    while not session.unauthenticated:
        await asyncio.sleep(0)
    with pytest.raises(KvorumError, match="being opened; try again"):
        await start_relay(node, second, session)
    assert await silent.link(session.password) == spice_link.OK
    await silent.close()
    assert await first == ""


async def test_a_second_client_takes_the_display_from_the_first(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """QEMU has one SPICE client at a time."""
    monkeypatch.setattr("kvorum.guests.lifecycle.vm.console.ending.END_DEADLINE_S", 0.1)
    await start(node)
    first_session, second_session = SpiceSession(100, ANNA), SpiceSession(100, ANNA)
    first, second = Client(), Client()
    relays = [start_relay(node, first, first_session)]
    assert await first.link(first_session.password) == spice_link.OK
    await first.session_number()
    relays.append(start_relay(node, second, second_session))
    assert await second.link(second_session.password) == spice_link.OK
    async with asyncio.timeout(30):
        assert await relays[0] == "VM 100 closed this console; open the console again"
    await second.close()
    assert await relays[1] == ""


async def test_a_session_without_a_client_ends(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvorum.guests.lifecycle.vm.console.spice.CONNECT_TIMEOUT_S", 0.01)
    await start(node)
    sessions = SpiceSessions()
    session = sessions.begin(100, ANNA)
    with pytest.raises(KvorumError, match=r"no client connected within 0\.01 s"):
        await sessions.serve(session, node.manager, node.manager.require_running(100), Lines())
    with pytest.raises(KvorumError, match="request a new connection file"), session.channel("main 0"):
        pass


async def test_a_guest_that_ends_before_its_client_comes_ends_the_session_with_its_reason(node: Node) -> None:
    await start(node)
    sessions = SpiceSessions()
    session = sessions.begin(100, ANNA)
    serve_task = sessions.serve(session, node.manager, node.manager.require_running(100), Lines())
    task = asyncio.create_task(serve_task)
    await node.manager.stop(100)
    async with asyncio.timeout(30):
        with pytest.raises(KvorumError, match=r"VM 100 is off \(stopped by request\)"):
            await task
    with pytest.raises(KvorumError, match="request a new connection file"):
        sessions.find(session.id, 100)


def test_sessions_belong_to_one_guest_and_their_number_is_limited() -> None:
    sessions = SpiceSessions()
    session = sessions.begin(100, ANNA)
    with pytest.raises(KvorumError, match="request a new connection file"):
        sessions.find(session.id, 101)
    for _ in range(MAX_SESSIONS - 1):
        sessions.begin(100, ANNA)
    with pytest.raises(KvorumError, match="100 SPICE sessions are open"):
        sessions.begin(100, ANNA)


def test_a_qxl_display_adds_the_spice_server_and_the_agents_port() -> None:
    line = " ".join(build("vga: qxl\nagent: 1\n"))
    assert "-spice port=0,disable-ticketing=on " in line
    assert "-device qxl-vga,id=vga,bus=pci.0,addr=0x2 " in line
    assert line.count("virtio-serial-pci,id=vserial0") == 1
    assert (
        "-chardev spicevmc,id=vdagent,name=vdagent -device virtserialport,bus=vserial0.0,chardev=vdagent"
        in line
    )
    assert "spice" not in " ".join(build("vga: std\n"))


def test_vncs_clipboard_keeps_the_agents_port_for_itself() -> None:
    line = " ".join(build("vga: qxl,clipboard=vnc\n"))
    assert "qemu-vdagent" in line and "spicevmc" not in line


def test_screens_are_one_device_for_linux_and_several_for_windows() -> None:
    linux = " ".join(build("vga: qxl2\nostype: l26\n"))
    assert (
        "qxl-vga,id=vga,max_outputs=2,bus=pci.0,addr=0x2,vgamem_mb=32,ram_size_mb=128,vram_size_mb=128"
        in linux
    )
    windows = " ".join(build("vga: qxl3,memory=32\nostype: win11\n"))
    assert "qxl-vga,id=vga,bus=pci.0,addr=0x2,vgamem_mb=32" in windows
    assert "qxl,id=vga1,bus=pci.0,addr=0x18,vgamem_mb=32" in windows
    assert "qxl,id=vga2,bus=pci.0,addr=0x19,vgamem_mb=32" in windows
    assert "id=vga3" not in windows


def test_sound_folders_video_and_usb_are_passed_to_the_client() -> None:
    line = " ".join(
        build(
            "vga: qxl\naudio0: device=AC97\nusb2: spice,usb3=1\n"
            "spice_enhancements: foldersharing=1,videostreaming=filter\n"
        )
    )
    assert "-audiodev spice,id=audio0-backend" in line
    assert "disable-ticketing=on,streaming-video=filter" in line
    assert "-chardev spiceport,id=folder,name=org.spice-space.webdav.0" in line
    assert "-device qemu-xhci,id=xhci" in line
    assert (
        "-chardev spicevmc,id=usb2-redir,name=usbredir "
        "-device usb-redir,id=usb2,chardev=usb2-redir,bus=xhci.0,port=3" in line
    )


def test_client_features_need_no_spice_without_a_spice_display() -> None:
    assert "spice" not in " ".join(build("audio0: device=AC97\nusb1: spice\n"))


def test_a_node_whose_qemu_has_no_spice_refuses_the_display() -> None:
    config = VmConfig.parse(100, "vga: qxl2\n")
    wiring = Wiring({name: 10 + index for index, name in enumerate(socket_names(config))})
    with pytest.raises(GuestConfigError, match="no SPICE; install qemu-system-modules-spice"):
        command_line(config, dataclasses.replace(FACTS, has_spice=False), wiring)
