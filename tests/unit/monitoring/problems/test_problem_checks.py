"""Tests the node's own checks: host name, clock, ports, storages and packages."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Iterable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from driven_clock import hurry, settle
from guests_world import NodeView
from memory_store import MemoryStore

from kvorum.core.paths import Paths
from kvorum.core.problems import Problem
from kvorum.guests.model.registry import Registry
from kvorum.ha import closing
from kvorum.monitoring.problems import report
from kvorum.monitoring.problems.checks import (
    clock,
    host_name,
    packages,
    port_listener,
    ports,
    programs,
    storages,
)
from kvorum.monitoring.problems.checks.host_name import Names
from kvorum.storage import Storages, statistics
from kvorum.store import Member, Membership

FRESH = Names("n1", "n1", ["127.0.1.1"], ["192.0.2.1"], None)
"""The names of a server as Debian's installer leaves it."""
TWO = ["192.0.2.1", "198.51.100.1"]


def codes(problems: Iterable[Problem]) -> list[str]:
    return [problem.code for problem in problems]


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (FRESH, []),
        (replace(FRESH, local=TWO), ["host-name-ambiguous"]),
        (replace(FRESH, local=TWO, resolved=["192.0.2.1"]), []),
        (replace(FRESH, local=TWO, links={"192.0.2.1": ["192.0.2.1"]}), []),
        (replace(FRESH, local=["192.0.2.1", "2001:db8::1", "2001:db8::2"]), []),
        (replace(FRESH, local=["2001:db8::1"]), []),
        (replace(FRESH, local=["2001:db8::1", "2001:db8::2"]), ["host-name-ambiguous"]),
        (replace(FRESH, resolved=[]), ["host-name-unresolved"]),
        (replace(FRESH, host_name="web"), ["host-name-changed"]),
        (replace(FRESH, links={"n1": ["127.0.1.1", "::1"]}), ["link-name-unresolved"]),
        (replace(FRESH, links={"n1-ring": []}), ["link-name-unresolved"]),
    ],
)
def test_a_host_name_is_only_a_problem_where_kvorum_needs_it(names: Names, expected: list[str]) -> None:
    assert codes(host_name.judge(names)) == expected


@pytest.mark.parametrize(
    ("service", "uptime_s", "expected"),
    [(None, 10, ["no-time-service"]), ("chrony", 10, []), ("chrony", 900, ["clock-unsynchronised"])],
)
def test_a_time_service_gets_some_minutes_after_a_boot(
    service: str | None, uptime_s: float, expected: list[str]
) -> None:
    assert codes(clock.judge("n1", service, uptime_s)) == expected


def pair(local: str, *, n2_online: bool = True) -> MemoryStore:
    members = (Member("n1", 1, "127.0.0.1", True), Member("n2", 2, "127.0.0.1", n2_online))
    return MemoryStore(local, Membership("lab", members, True, 1))


async def started_pair() -> MemoryStore:
    """Returns the store of two nodes, after n2's daemons have started."""
    shared = pair("n1")
    await NodeView("n2", shared).publish(report.KEY, report.encode("n2", []))
    return shared


@pytest.fixture
async def api() -> AsyncIterator[socket.socket]:
    """A bound socket that stands for n2's API. It refuses connections until the test calls ``listen``."""
    hurry(50)
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        yield server


async def test_a_closed_api_port_is_a_problem_of_its_node(api: socket.socket) -> None:
    n1 = NodeView("n1", await started_pair())
    (problem,) = await ports.check(n1, api.getsockname()[1])
    assert (problem.code, problem.object.id) == ("api-port-closed", "n2")
    api.listen()
    assert await ports.check(n1, api.getsockname()[1]) == []


async def test_the_ports_of_a_node_that_is_still_starting_are_no_problem(api: socket.socket) -> None:
    shared = pair("n1")
    store, n2 = NodeView("n1", shared), NodeView("n2", shared)
    assert await ports.check(store, api.getsockname()[1]) == []
    await n2.publish(report.KEY, report.encode("n2", []))
    assert codes(await ports.check(store, api.getsockname()[1])) == ["api-port-closed"]


async def test_the_ports_of_a_node_that_shuts_down_are_no_problem(api: socket.socket) -> None:
    shared = await started_pair()
    await NodeView("n2", shared).publish(closing.NODE_KEY, closing.DONE)
    assert await ports.check(NodeView("n1", shared), api.getsockname()[1]) == []


async def test_a_node_that_has_booted_gets_time_to_open_its_api_port(api: socket.socket) -> None:
    shared, port = await started_pair(), api.getsockname()[1]
    n1, n2 = NodeView("n1", shared), NodeView("n2", shared)
    announcing = asyncio.create_task(ports.announce_start(n2, port))
    while not n1.published(ports.STARTING_KEY):
        await asyncio.sleep(0)
    assert await ports.check(n1, port) == []
    api.listen()
    await announcing
    api.close()
    assert codes(await ports.check(n1, port)) == ["api-port-closed"]


async def test_an_offline_node_whose_api_answers_points_to_corosync(api: socket.socket) -> None:
    store = pair("n1", n2_online=False)
    assert await ports.check(store, api.getsockname()[1]) == []
    api.listen()
    assert codes(await ports.check(store, api.getsockname()[1])) == ["corosync-unreachable"]


async def test_the_migration_ports_are_tested_at_the_other_nodes_test_port(
    api: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    api.listen()
    n1, n2 = pair("n1"), pair("n2")
    listener = port_listener.PortListener(n2)
    await listener.update()
    published = {port_listener.KEY: n2.published(port_listener.KEY), report.KEY: {"n2": b"a report"}}
    monkeypatch.setattr(n1, "published", lambda key: published.get(key, {}))
    (test,) = port_listener.endpoints(n1, "n2")
    assert test.first_port <= test.port <= test.last_port
    assert await ports.check(n1, api.getsockname()[1]) == []
    listener.close()
    assert port_listener.endpoints(n2, "n2") == []
    assert codes(await ports.check(n1, api.getsockname()[1])) == ["migration-ports-closed"]


async def test_a_standalone_node_opens_no_test_port() -> None:
    store = MemoryStore("n1")
    await port_listener.PortListener(store).update()
    assert not store.published(port_listener.KEY)


@pytest.mark.parametrize(("network", "expected"), [("127.0.0.1/32", 0), ("203.0.113.8/31", 1)])
async def test_a_node_needs_an_address_in_the_migration_network(network: str, expected: int) -> None:
    store = pair("n1")
    await store.write("datacenter.cfg", f"migration: secure,network={network}\n")
    assert codes(await ports.check_networks(store)) == ["migration-network-unusable"] * expected


async def test_programs_are_found_by_name_or_path(tmp_path: Path) -> None:
    assert await programs.missing(["sh", "/bin/sh", str(tmp_path / "x")]) == {str(tmp_path / "x")}


@pytest.fixture
def bare_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes every optional program look missing."""

    async def missing(wanted: Iterable[str]) -> frozenset[str]:
        return frozenset(wanted)

    monkeypatch.setattr(programs, "missing", missing)


@pytest.mark.usefixtures("bare_node")
@pytest.mark.parametrize(
    ("section", "needed"),
    [
        ("nfs: s\n\tserver 127.0.0.1\n\texport /e\n", "nfs-common"),
        ("cifs: s\n\tserver 127.0.0.1\n\tshare e\n", "cifs-utils"),
        ("zfspool: s\n\tpool tank\n", "zfsutils-linux"),
        ("restic: s\n\trepository /r\n", "restic"),
        ("restic: s\n\trepository sftp:u@127.0.0.1:/r\n", "restic openssh-client"),
        ("zfspool: s\n\tpool tank\n\tnodes n2\n", None),
        ("zfspool: s\n\tpool tank\n\tdisable 1\n", None),
    ],
)
async def test_a_storage_names_the_packages_that_it_lacks(
    section: str, needed: str | None, tmp_path: Path
) -> None:
    store = MemoryStore("n1")
    await store.write("storage.cfg", section)
    problems = await storages.check(Storages(store, Paths.under(tmp_path), ()), "n1")
    found = [(p.code, p.values["packages"]) for p in problems if p.object.id == "s"]
    assert found == ([("storage-package-missing", needed)] if needed else [])


async def test_a_storage_that_cannot_be_used_gives_its_reason(tmp_path: Path) -> None:
    store = MemoryStore("n1")
    await store.write("storage.cfg", f"dir: usb\n\tpath {tmp_path}\n\tis_mountpoint 1\n")
    service = Storages(store, Paths.under(tmp_path), ())
    async with asyncio.timeout(60):
        while not any("mount" in p.message for p in await storages.check(service, "n1")):
            await asyncio.sleep(0.1)  # a busy machine may first miss the deadline of the probe
        await store.write("storage.cfg", f"dir: usb\n\tpath {tmp_path}\n")
        while any(p.object.id == "usb" for p in await storages.check(service, "n1")):
            await asyncio.sleep(0.1)


PHONE = {"notifications.cfg": "gotify: phone\n\tserver https://example.com\n\nmatcher: m\n\ttarget phone\n"}
JOB = "vzdump: nightly\n\tall 1\n\tschedule 02:00\n"
GUEST = "nodes/n1/qemu-server/100.conf"
ROOT_WITH_MAIL = "user:root@pam:1:0:::admin@example.com:::\n"
QDEVICE = """totem {
  version: 2
  cluster_name: lab
  config_version: 1
}
nodelist {
  node {
    name: n1
    nodeid: 1
    ring0_addr: 192.0.2.1
  }
}
quorum {
  device {
    model: net
    net {
      host: 192.0.2.9
    }
  }
}
"""


@pytest.mark.usefixtures("bare_node")
@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({}, None),
        ({GUEST: "vga: std\n", "jobs.cfg": JOB, **PHONE}, None),
        ({"jobs.cfg": JOB}, "target"),
        ({GUEST: "vga: qxl\n"}, "spice"),
        ({GUEST: "vga: nonsense\ntpmstate0: ?\n"}, None),
        ({GUEST: "tpmstate0: local:100/vm-100-disk-0.raw,version=v2.0\n"}, "tpm"),
        ({"jobs.cfg": JOB + "\tcompress lzo\n", **PHONE}, "backup"),
        ({"jobs.cfg": JOB + "\tcompress lzo\n\tnode n2\n"}, None),
        ({"jobs.cfg": JOB + "\tcompress lzo\n\tenabled 0\n"}, None),
        ({"jobs.cfg": JOB + "\tmailto admin@example.com\n"}, "mail"),
        ({"user.cfg": ROOT_WITH_MAIL}, "mail"),
        ({"user.cfg": ROOT_WITH_MAIL, "notifications.cfg": "sendmail: mail-to-root\n\tdisable 1\n"}, None),
        ({"notifications.cfg": "sendmail: ops\n\tmailto a@example.com\n"}, None),
        (
            {"notifications.cfg": "sendmail: ops\n\tmailto a@example.com\n\nmatcher: m\n\ttarget ops\n"},
            "mail",
        ),
        ({"corosync.conf": QDEVICE}, "qdevice"),
    ],
)
async def test_a_package_is_only_missed_if_something_configured_needs_it(
    files: dict[str, str], expected: str | None
) -> None:
    store = MemoryStore("n1")
    for path, text in files.items():
        await store.write(path, text)
    starter = SimpleNamespace(facts=SimpleNamespace(has_spice=False))
    guests: Any = SimpleNamespace(starter=starter, registry=Registry(store))
    device: Any = SimpleNamespace(installed=lambda: False)
    found = codes(await packages.check(store, guests, device))
    code = "notification-target-missing" if expected == "target" else f"{expected}-package-missing"
    assert found == ([code] if expected else [])


async def test_a_failing_storage_is_an_event_but_its_usage_is_not() -> None:
    store = MemoryStore("n1")
    event = asyncio.ensure_future(anext(storages.failures(store)))
    for used, available in ((1, True), (2, True), (2, False)):
        record = statistics.StorageRecord(
            storage="nas", plugintype="nfs", shared=True, available=available, disk=used, maxdisk=9
        )
        store.keep_published(statistics.KEY, statistics.encode([record]))
        await settle()
        assert event.done() != available
