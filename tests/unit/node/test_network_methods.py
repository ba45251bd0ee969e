"""Tests that network changes are staged in interfaces.new, shown as pending, and can be reverted."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from node_world import context
from stand_ins import Lines

from kvorum.api.declaration import Context, Identity, Page
from kvorum.core.errors import Conflict, ParameterError
from kvorum.host_network.apply import NetworkChange
from kvorum.node.methods import network
from kvorum.node.methods.models import NodePath
from kvorum.node.methods.network import (
    Apply,
    ChangedInterface,
    Interface,
    InterfacePath,
    NetworkFilter,
)

TEXT = """\
auto lo
iface lo inet loopback

iface eno1 inet manual

auto vmbr0
iface vmbr0 inet static
\taddress 198.51.100.5/25
\tgateway 198.51.100.1
\tbridge-ports eno1
\tbridge-stp off
\tpost-up echo kept
"""


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (tmp_path / "network").mkdir()
    file = tmp_path / "network" / "interfaces"
    file.write_text(TEXT)
    return file


@pytest.fixture
def ctx(tmp_path: Path, file: Path) -> Context:
    return context(tmp_path)


def pending(file: Path) -> str:
    return file.with_name("interfaces.new").read_text()


async def listing(ctx: Context) -> tuple[dict[str, Any], Page[dict[str, object]]]:
    page = await network.index(ctx, NetworkFilter(node="n1"))
    return {str(row["iface"]): row for row in page.rows}, page


async def test_interfaces_are_shown_with_their_unknown_options(ctx: Context) -> None:
    rows, page = await listing(ctx)
    bridge = rows["vmbr0"]
    assert (bridge["type"], bridge["bridge_ports"], bridge["autostart"]) == ("bridge", "eno1", True)
    assert (bridge["cidr"], bridge["netmask"], bridge["gateway"]) == (
        "198.51.100.5/25",
        "25",
        "198.51.100.1",
    )
    assert bridge["options"] == ["bridge-stp off", "post-up echo kept"]
    assert rows["eno1"]["type"] == "eth" and "lo" not in rows
    assert page.extra == {}


async def test_keys_and_commands_are_shown_only_to_those_who_may_change_them(file: Path) -> None:
    text = "iface wlan0 inet dhcp\n\twpa-psk hidden\n\tpost-up login hidden\n\twpa-ssid home\n"
    auditor = context(file.parents[1], "/nodes/n1 Sys.Audit")
    file.write_text(text)
    file.with_name("interfaces.new").write_text(text.replace("hidden", "hidden2"))
    rows, page = await listing(auditor)
    shown = repr((rows, page.extra, await network.read(auditor, InterfacePath(node="n1", iface="wlan0"))))
    assert "hidden" not in shown and "wpa-psk" in page.extra["changes"] and "wpa-ssid home" in shown


async def test_a_new_bridge_waits_and_the_difference_is_shown(ctx: Context, file: Path) -> None:
    await network.create(
        ctx,
        Interface(
            node="n1", iface="vmbr1", type="bridge", cidr="192.0.2.1/24", autostart=True, comments="lab\n"
        ),
    )
    assert file.read_text() == TEXT, "the running configuration is untouched"
    assert pending(file) == TEXT + (
        "\nauto vmbr1\niface vmbr1 inet static\n\tbridge-ports none\n\tbridge-stp off\n\tbridge-fd 0\n"
        "\tbridge-ports-condone-regex ^(tap|veth)[0-9]+i[0-9]+\n\taddress 192.0.2.1/24\n#lab\n"
    )
    rows, page = await listing(ctx)
    assert rows["vmbr1"]["cidr"] == "192.0.2.1/24" and rows["vmbr1"]["comments"] == "lab\n"
    assert "+iface vmbr1 inet static\n" in str(page.extra["changes"])
    with pytest.raises(ParameterError, match="'vmbr1' is already configured"):
        await network.create(ctx, Interface(node="n1", iface="vmbr1", type="bridge"))


async def test_simultaneous_changes_are_all_kept(ctx: Context, file: Path) -> None:
    await network.create(ctx, Interface(node="n1", iface="vmbr1", type="bridge"))
    await asyncio.gather(
        network.create(ctx, Interface(node="n1", iface="vmbr2", type="bridge")),
        network.update(ctx, ChangedInterface(node="n1", iface="vmbr0", type="bridge", mtu=9000)),
        network.delete(ctx, InterfacePath(node="n1", iface="vmbr1")),
    )
    assert "vmbr2" in pending(file) and "mtu 9000" in pending(file) and "vmbr1" not in pending(file)


async def test_a_change_keeps_unrelated_settings(ctx: Context, file: Path) -> None:
    change = ChangedInterface(node="n1", iface="vmbr0", type="bridge", mtu=9000, bridge_vlan_aware=True)
    await network.update(ctx, change)
    expected = [*TEXT.splitlines(), "\tbridge-vlan-aware yes", "\tmtu 9000"]
    assert sorted(pending(file).splitlines()) == sorted(expected)
    await network.update(ctx, ChangedInterface(node="n1", iface="vmbr0", type="bridge", delete="mtu cidr"))
    rows, _ = await listing(ctx)
    assert rows["vmbr0"]["method"] == "manual" and "gateway" not in rows["vmbr0"]
    assert rows["vmbr0"]["bridge_vlan_aware"] is True
    assert "\tpost-up echo kept\n" in pending(file)


async def test_ipv6_has_a_stanza_of_its_own_and_goes_with_its_address(ctx: Context, file: Path) -> None:
    await network.update(
        ctx,
        ChangedInterface(
            node="n1", iface="vmbr0", type="bridge", cidr6="2001:db8::5/64", gateway6="2001:db8::1"
        ),
    )
    assert "iface vmbr0 inet6 static\n\tgateway 2001:db8::1\n\taddress 2001:db8::5/64\n" in pending(file)
    rows, _ = await listing(ctx)
    assert rows["vmbr0"]["families"] == ["inet", "inet6"] and rows["vmbr0"]["netmask6"] == "64"
    await network.update(
        ctx, ChangedInterface(node="n1", iface="vmbr0", type="bridge", delete="cidr6,gateway6")
    )
    assert "inet6" not in pending(file)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"cidr": "198.51.100.5/24"}, "interface 'vmbr0' already has address '198.51.100.5/25'"),
        ({"cidr": "192.0.2.1/24", "gateway": "192.0.2.9"}, "'vmbr0' already has the default gateway"),
        ({"gateway": "192.0.2.9"}, "needs an address"),
        ({"cidr": "192.0.2.1"}, "is not an IPv4 address with a prefix length"),
        ({"cidr": "2001:db8::1/64"}, "is not an IPv4 address"),
        ({"address": "192.0.2.1"}, "needs netmask"),
        ({"bridge_ports": "eno1;reboot"}, "'eno1' is already part of 'vmbr0'"),
        ({"bridge_ports": "$(reboot)"}, "is not the name of an interface"),
    ],
)
async def test_an_invalid_change_is_refused_and_nothing_is_written(
    ctx: Context, file: Path, settings: dict[str, str], message: str
) -> None:
    interface = Interface(node="n1", iface="vmbr1", type="bridge", **settings)  # type: ignore[arg-type]
    with pytest.raises(ParameterError, match=message.replace("(", r"\(")):
        await network.create(ctx, interface)
    assert not file.with_name("interfaces.new").exists()


async def test_pending_changes_are_reverted(ctx: Context, file: Path) -> None:
    await network.delete(ctx, InterfacePath(node="n1", iface="vmbr0"))
    assert "vmbr0" not in (await listing(ctx))[0]
    await network.revert(ctx, NodePath(node="n1"))
    rows, page = await listing(ctx)
    assert "vmbr0" in rows and page.extra == {}
    await network.revert(ctx, NodePath(node="n1"))
    with pytest.raises(ParameterError, match="is not configured"):
        await network.delete(ctx, InterfacePath(node="n1", iface="vmbr7"))


async def test_a_change_between_the_click_and_the_task_is_noticed(ctx: Context, file: Path) -> None:
    work = await network.reload(ctx, Apply(node="n1"))
    file.write_text(TEXT + "# by hand\n")
    with pytest.raises(Conflict, match="changed in the meantime"):
        await work.run(Lines())


async def test_a_remote_caller_confirms_by_polling_the_task_or_explicitly(
    ctx: Context, monkeypatch: pytest.MonkeyPatch
) -> None:
    received: list[str] = []
    change = ctx.service(NetworkChange)
    monkeypatch.setattr(change, "record_confirmation", lambda: received.append("heard") or True)
    work = await network.reload(ctx, Apply(node="n1"))
    assert work.on_polled is not None
    work.on_polled(Identity("root@pam", address="local"))
    assert received == [], "a command on the node itself proves nothing"
    work.on_polled(Identity("root@pam", address="192.0.2.9"))
    await network.confirm(ctx, NodePath(node="n1"))
    assert len(received) == 2
    monkeypatch.setattr(change, "record_confirmation", lambda: False)
    with pytest.raises(Conflict, match="no network configuration is waiting for confirmation"):
        await network.confirm(ctx, NodePath(node="n1"))
