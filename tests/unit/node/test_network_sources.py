"""Tests that the API shows the files that /etc/network/interfaces includes, but does not change them."""

from __future__ import annotations

from pathlib import Path

import pytest
from node_world import context

from kvorum.core.errors import ParameterError
from kvorum.core.host_files import HostFiles
from kvorum.host_network.interfaces import Interfaces
from kvorum.host_network.sources import sourced
from kvorum.node.methods import network
from kvorum.node.methods.network import ChangedInterface, Interface, InterfacePath, NetworkFilter

MAIN = "source /etc/network/interfaces.d/*\nauto lo\niface lo inet loopback\n"


@pytest.fixture
def etc(tmp_path: Path) -> Path:
    folder = tmp_path / "network" / "interfaces.d"
    folder.mkdir(parents=True)
    (tmp_path / "network" / "interfaces").write_text(MAIN)
    (folder / "storage").write_text("iface eno7 inet static\n\taddress 192.0.2.7/24\n")
    return tmp_path


def paths(etc: Path, text: str) -> list[str]:
    return [source.path for source in sourced(HostFiles(etc), Interfaces.parse(text))]


def test_a_pattern_a_name_and_a_folder_are_followed(etc: Path) -> None:
    assert paths(etc, MAIN) == ["network/interfaces.d/storage"]
    assert paths(etc, "source interfaces.d/storage\n") == ["network/interfaces.d/storage"]
    (etc / "network" / "interfaces.d" / "old.bak").write_text("")
    assert paths(etc, "source-directory interfaces.d\n") == ["network/interfaces.d/storage"]


def test_recursive_and_outside_includes_do_no_harm(etc: Path) -> None:
    (etc / "network" / "interfaces.d" / "again").write_text(MAIN)
    assert paths(etc, MAIN) == ["network/interfaces.d/again", "network/interfaces.d/storage"]
    assert paths(etc, "source /root/secret\nsource ../../shadow\nsource\nsource nothing*\n") == []


async def test_an_included_interface_is_shown_and_changing_it_names_the_file(etc: Path) -> None:
    ctx = context(etc)
    rows = {row["iface"]: row for row in (await network.index(ctx, NetworkFilter(node="n1"))).rows}
    assert rows["eno7"]["cidr"] == "192.0.2.7/24"
    message = "'eno7' is configured in /etc/network/interfaces.d/storage, which can't be changed here"
    with pytest.raises(ParameterError, match=message):
        await network.update(ctx, ChangedInterface(node="n1", iface="eno7", type="eth", mtu=9000))
    with pytest.raises(ParameterError, match=message):
        await network.create(ctx, Interface(node="n1", iface="eno7", type="eth"))
    with pytest.raises(ParameterError, match=message):
        await network.delete(ctx, InterfacePath(node="n1", iface="eno7"))
    assert not (etc / "network" / "interfaces.new").exists()
    bridge = Interface(node="n1", iface="vmbr1", type="bridge", bridge_ports="eno7.4")  # type: ignore[arg-type]
    await network.create(ctx, bridge)
    assert "bridge-ports eno7.4" in (etc / "network" / "interfaces.new").read_text()
