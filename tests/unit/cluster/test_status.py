"""Tests the exact output of ``pvecm status`` and ``pvecm nodes``."""

import json
import os
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvorum import __version__
from kvorum.cluster.quorum import Device, Shape, StoreAccess, Voter
from kvorum.cluster.status import counted
from kvorum.cluster.status.links import LinkStats
from kvorum.cluster.status.reading import (
    ClusterView,
    StatusNode,
    _device,
    explain_view,
    nodes_block,
    quorum_block,
    read_store_status,
    refused_edits,
    status_block,
)
from kvorum.core.features import Advertised, render_version_file
from kvorum.store.corosync import Flag, RingId
from kvorum.store.corosync.votequorum import NodeState, VoteInfo


def view(flags: Flag = Flag.QUORATE, *, total: int = 2, device: str = "") -> ClusterView:
    local = VoteInfo(1, NodeState.MEMBER, 1, 3, 3, total, 2, flags, 1 if device else 0, device)
    members = tuple(StatusNode(n, 1, f"hp{n}", f"10.0.0.{n}", flags) for n in (1, 2)[: min(total, 2)])
    voters = [Voter("hp1", 1, True), Voter("hp2", 1, total > 1)]
    if not device:
        voters.append(Voter("hp3", 1, False))
    shape = Shape(tuple(voters), Device(1, True) if device else None)
    return ClusterView("home", "3", "knet", "on", RingId(1, 0x1A8), local, members, shape)


def test_status_reads_as_users_know_it() -> None:
    lines = status_block(view(), 0).split("\n")
    assert lines[:7] == [
        "Cluster information",
        "-------------------",
        "Name:             home",
        "Config Version:   3",
        "Transport:        knet",
        "Secure auth:      on",
        "",
    ]
    assert "Node ID:          0x00000001" in lines
    assert "Ring ID:          1.1a8" in lines
    assert "Quorum:           2  " in lines
    assert "Flags:            Quorate " in lines
    assert lines[-4:] == [
        "    Nodeid      Votes Name",
        "0x00000001          1 10.0.0.1 (local)",
        "0x00000002          1 10.0.0.2",
        "",
    ]


def test_without_quorum_activity_is_blocked_and_the_remedy_is_shown() -> None:
    single_node = view(Flag(0), total=1)
    assert "Quorum:           2 Activity blocked\n" in status_block(single_node, 0)
    assert "Quorate:          No\n" in status_block(single_node, 0)
    assert "Start hp2 or hp3 to restore quorum." in quorum_block(explain_view(single_node))


def test_a_device_has_its_row_and_column() -> None:
    flags = Flag.QUORATE | Flag.QDEVICE_REGISTERED | Flag.QDEVICE_ALIVE | Flag.QDEVICE_CAST_VOTE
    text = status_block(view(flags, total=3, device="Qdevice"), 0)
    assert "Flags:            Quorate Qdevice \n" in text
    assert "    Nodeid      Votes    Qdevice Name\n" in text
    assert "0x00000001          1    A,V,NMW 10.0.0.1 (local)\n" in text
    assert text.endswith("0x00000000          1            Qdevice\n")


def test_nodes_have_decimal_ids_and_names() -> None:
    assert nodes_block(view()) == (
        "\nMembership information\n----------------------\n    Nodeid      Votes Name\n"
        "         1          1 hp1 (local)\n         2          1 hp2\n"
    )


def test_the_status_shows_why_the_store_is_read_only(tmp_path: Path) -> None:
    members = {"cluster": {"quorate": 0, "reason": "waiting for hp1"}}
    (tmp_path / ".members").write_text(json.dumps(members))
    assert read_store_status(tmp_path) == (StoreAccess(False, "waiting for hp1"), False, {}, [])
    (tmp_path / "ha").mkdir()
    (tmp_path / "ha" / "resources.cfg").write_text("vm: 100\n")
    status = {"quorate": 1, "refused": {"hp2": "too old"}, "warnings": ["Link 0 is down."]}
    (tmp_path / ".members").write_text(json.dumps({"cluster": status}))
    assert read_store_status(tmp_path) == (StoreAccess(True), True, {"hp2": "too old"}, ["Link 0 is down."])
    edits = refused_edits({"hp2": "too old"})
    assert quorum_block(explain_view(view()), edits).endswith(
        "hp2: too old; the cluster keeps its present version.\n"
    )
    block = quorum_block(explain_view(view(), StoreAccess(False, "waiting for hp1")))
    assert "Corosync has quorum, but nothing can be changed here: waiting for hp1.\n" in block


def test_a_hanging_or_absent_store_is_reported_and_not_waited_for(tmp_path: Path) -> None:
    assert "does not answer" in read_store_status(tmp_path)[0].reason
    os.mkfifo(tmp_path / ".members")
    assert "does not answer" in read_store_status(tmp_path, wait_s=0.05)[0].reason


def test_the_command_imports_nothing_slow(tmp_path: Path) -> None:
    (tmp_path / "pve").mkdir()
    (tmp_path / "pve/corosync.conf").write_text("totem {\n  config_version: 3\n}\n")
    code = (
        "import sys, kvorum.cli.main; "
        "from kvorum.cluster.status.reading import Path, Paths, manual_edit_advice; "
        f"manual_edit_advice(Paths.under(Path('{tmp_path}')), 3); print(*sys.modules)"
    )
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=60
    )
    loaded = set(done.stdout.split())
    assert not loaded & {
        "asyncio",
        "cryptography",
        "aiohttp",
        "pydantic",
        "cffi",
        "kvorum.store.corosync.document",
    }
    assert not loaded & {"dataclasses", "msgspec", "kvorum.store.api"}


def test_links_are_listed_below_with_corosyncs_counters(monkeypatch: pytest.MonkeyPatch) -> None:
    counts = {(2, 0): LinkStats(True, 312, 9, 9, 0), (2, 1): LinkStats(False, 0, 9, 0, 1)}
    monkeypatch.setattr(counted, "read_link_stats", lambda keys: {key: counts[key] for key in keys})
    assert counted.link_lines([(2, "hp2")], [0, 1])[2:] == [
        "    Nodeid       Link      State    Latency Name",
        "0x00000002          0  connected    0.31 ms hp2",
        "0x00000002          1       down          - hp2",
    ]
    monkeypatch.setattr(counted, "read_link_stats", lambda keys: {})
    assert counted.link_lines([], [0]) == []


def test_different_versions_of_the_nodes_are_reported(tmp_path: Path) -> None:
    (tmp_path / ".members").write_text(
        json.dumps({"cluster": {"quorate": 1, "warnings": ["A link is down."]}})
    )
    for node, version in (("n1", "0.7.0"), ("n2", "0.6.0")):
        (tmp_path / "nodes" / node).mkdir(parents=True)
        (tmp_path / "nodes" / node / "version.json").write_text(render_version_file(Advertised(version, ())))
    (tmp_path / "nodes" / "n3").mkdir()
    _, _, _, warned = read_store_status(tmp_path)
    assert warned == [
        "A link is down.",
        "The nodes have different versions of Kvorum: n1 has 0.7.0, n2 has 0.6.0. Upgrade n2 to 0.7.0.",
    ]


def test_an_upgraded_node_knows_its_version_before_it_can_record_it(tmp_path: Path) -> None:
    (tmp_path / ".members").write_text(json.dumps({"nodename": "n2", "cluster": {"quorate": 0}}))
    for node, version in (("n1", __version__), ("n2", "0.6.0")):
        (tmp_path / "nodes" / node).mkdir(parents=True)
        (tmp_path / "nodes" / node / "version.json").write_text(render_version_file(Advertised(version, ())))
    assert read_store_status(tmp_path)[3] == []


def test_a_qdevice_that_is_neither_configured_nor_voting_is_not_missed() -> None:
    votes = Mock(info=lambda nodeid: Mock(qdevice_votes=1))
    left_behind = Mock(flags=Flag.QDEVICE_REGISTERED)
    voting = Mock(flags=Flag.QDEVICE_REGISTERED | Flag.QDEVICE_CAST_VOTE)
    assert _device({}, votes, left_behind) is None
    assert _device({}, votes, voting) == Device(1, True, "ffsplit", "")
    assert _device({"quorum.device.model": "net"}, votes, left_behind) == Device(1, False, "ffsplit", "")
