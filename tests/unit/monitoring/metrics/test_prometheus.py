"""Tests /metrics, the export, and the alert rules for Prometheus."""

from __future__ import annotations

import asyncio
import itertools
import re
import threading
import time
from pathlib import Path

import msgspec
import pytest
from memory_store import MemoryStore
from metrics_world import WEB, World, eventually, samples
from msgspec.structs import replace
from three_nodes import ThreeNodes

from kvorum.api.access import AccessAuthority, Authentication, Keys
from kvorum.api.declaration import Caller, Identity, NoAudit, NoTasks
from kvorum.backup.jobs import overdue
from kvorum.cluster.quorum import Device, Shape, Voter
from kvorum.cluster.status import current
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.core.problems import Object, Problem, Severity
from kvorum.guests.model.status.statistics import KEY as GUESTS
from kvorum.guests.model.status.statistics import GuestRecord
from kvorum.monitoring.metrics import collector, lines, rationed, states, tables
from kvorum.monitoring.problems import report
from kvorum.monitoring.verdict import backup_lists, verdict_reader
from kvorum.monitoring.verdict.backup_lists import BackupList, Entry
from kvorum.replication.records.freshness import Freshness
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.server.pveproxy import proxy_services
from kvorum.store.corosync import CorosyncGone

RULES = Path(__file__).parents[4] / "packaging/prometheus-alerts.yml"
FAILED = Problem("backup-failed", Severity.ERROR, Object.guest(100), "It failed.", "Try again.")


async def scrape(world: World, user: str = "root@pam") -> dict[tuple[str, ...], float]:
    return samples(await world.call("GET", "/kvorum/metrics", user=user))


async def test_an_unknown_value_is_absent(world: World) -> None:
    now, owner = int(time.time()), backup_lists.owner_of(None)
    entries = Entry(100, owner, now - 3600, now - 60, True), Entry(102, owner, now + 86400)
    await world.store.write("storage.cfg", "nfs: nas.1\n\tserver 192.0.2.1\n\texport /a\n\tcontent backup\n")
    await world.store.write(overdue.FILE, overdue.encode({101: overdue.BackupState(now, now)}))  # deleted
    await world.store.publish(backup_lists.KEYS[0], *backup_lists.encode([BackupList("nas.1", now, entries)]))
    values = await scrape(world)
    ages = {key[3]: value for key, value in values.items() if key[0] == "kvorum_guest_backup_age_seconds"}
    assert ages.keys() == {"100"} and ages["100"] >= 3600
    assert [key[3] for key in values if key[0] == "kvorum_guest_ha_restartable"] == ["100"], "only it runs"
    tested = {key[3]: value for key, value in values.items() if key[0] == "kvorum_guest_restore_test_passed"}
    assert tested == {"100": 1} and values["kvorum_guest_backup_level", "web", "n1", "100"] == 2, "no job"


@pytest.mark.parametrize("storage", ["asleep", ""], ids=["a disabled storage", "a dumpdir"])
async def test_a_backup_that_cannot_be_listed_keeps_its_age(world: World, storage: str) -> None:
    began = time.time() - 3600
    await world.store.write("storage.cfg", "dir: asleep\n\tpath /nas\n\tcontent backup\n\tdisable\n")
    record = overdue.BackupState(1, began, 0, began + 60, storage, "n1")
    await world.store.write(overdue.FILE, overdue.encode({100: record}))
    values = await scrape(world)
    assert 3600 <= values["kvorum_guest_backup_age_seconds", "web", "n1", "100"] < 7200
    assert values["kvorum_guest_backup_level", "web", "n1", "100"] == 1


async def test_only_prometheus_gets_sizes_of_a_dead_storage(world: World) -> None:
    values = await scrape(world)
    for name in ("up", "used_bytes", "size_bytes"):
        assert values[f"kvorum_storage_{name}", "n1", "dead"] == 0
    reading = await world.daemon.services.get(collector.Collector).read({})
    (line,) = (line for line in lines.influx(reading) if b"host=dead" in line)
    assert b" active=0,enabled=1,shared=0 " in line


async def test_pveproxy_answers_without_pvedaemon_and_without_asking_corosync(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, authority = world.store, AccessAuthority(world.store)
    await store.publish(states.KEY, states.encode({"db": states.State(sent=3)}))
    match = world.daemon.router.match("GET", "/kvorum/metrics")
    assert not match.target.method.protected
    in_daemon = await scrape(world)
    monkeypatch.setattr(current, "read_shape", lambda: pytest.fail("Corosync admits only root"))
    services = proxy_services(store, Authentication(Keys(store), authority), [])
    caller = Caller(store, services, authority, NoTasks(), NoAudit())
    assert samples(await caller.call(match, Identity("root@pam"), [])) == in_daemon
    assert in_daemon["kvorum_metric_server_sent_total", "n1", "db"] == 3


@pytest.mark.parametrize("source", ["present_shape", "Nodes", "configuration_of"])
async def test_a_failing_source_loses_only_its_own_figures(
    world: World, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, source: str
) -> None:
    def fail(*_: object) -> None:
        raise ValueError("broken")

    monkeypatch.setattr(verdict_reader if source == "Nodes" else collector, source, fail)
    for _ in range(2):
        values = await scrape(world)
        assert values["kvorum_quorate",] == values["kvorum_guest_up", "web", "n1", "100"] == 1
        assert (("kvorum_quorum_tolerated_failures",) in values) == (source == "Nodes")
    assert caplog.text.count("some figures are left out") == 1


async def test_a_hanging_corosync_takes_one_thread(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    released, asked = threading.Event(), []

    def hang() -> None:
        asked.append(True)
        released.wait()
        raise CorosyncGone("cmap_initialize", "CS_ERR_LIBRARY")

    async def is_asked() -> bool:
        return (await scrape(world))["kvorum_quorate",] == 1 and bool(asked)

    monkeypatch.setattr(current, "read_shape", hang)
    monkeypatch.setattr(current, "_COROSYNC_TIMEOUT_S", 0.02)
    try:
        await eventually(is_asked)
        await asyncio.sleep(0.02)
        for _ in range(3):
            await scrape(world)
        assert len(asked) == 1
    finally:
        released.set()


async def test_a_replica_stops_having_everything_when_its_guest_starts(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rationed, "SHARE", 1e-12)
    for status, is_complete in (("stopped", True), ("running", False)):
        replica = Freshness("100-0", 100, "n2", time.time() - 7200, is_marked=is_complete)
        monkeypatch.setattr(FreshnessReader, "of_each", lambda self, vmids, each=replica: {100: (each,)})
        await world.store.publish(GUESTS, msgspec.msgpack.encode([replace(WEB, status=status)]))
        age = (await scrape(world))["kvorum_guest_replica_age_seconds", "web", "n1", "100-0", "n2", "100"]
        assert (age == 0) == is_complete


async def test_a_node_that_has_published_nothing_exports_the_quorum_and_its_silence(tmp_path: Path) -> None:
    values = await scrape(World(tmp_path))
    assert values["kvorum_quorate",] == values["kvorum_problem", "node-silent", "n1", "warning", "node"] == 1
    assert not any(key[0].startswith("kvorum_node_") for key in values)


@pytest.mark.parametrize(("online", "has_vote", "tolerated"), [(4, True, 1), (4, False, 1), (3, False, 0)])
async def test_the_tolerated_failures_count_the_qdevice(
    world: World, monkeypatch: pytest.MonkeyPatch, online: int, has_vote: bool, tolerated: int
) -> None:
    async def shape(store: MemoryStore) -> tuple[Shape, bool]:
        return Shape(tuple(Voter(f"n{n + 1}", 1, n < online) for n in range(4)), Device(1, has_vote)), True

    monkeypatch.setattr(collector, "present_shape", shape)
    assert (await scrape(world))["kvorum_quorum_tolerated_failures",] == tolerated + has_vote


async def test_the_tolerated_failures_are_unknown_while_corosync_hides_its_qdevice(world: World) -> None:
    nodes = "".join(f"node {{\nname: n{n}\nnodeid: {n}\nring0_addr: 192.0.2.{n}\n}}\n" for n in (1, 2, 3))
    device = "device {\nmodel: net\nnet {\nhost: 192.0.2.9\nalgorithm: lms\n}\n}\n"
    totem = "totem {\nversion: 2\ncluster_name: lab\nconfig_version: 1\n}\n"
    assert (await scrape(world))["kvorum_quorum_tolerated_failures",] == 1
    await world.store.write("corosync.conf", f"{totem}nodelist {{\n{nodes}}}\nquorum {{\n{device}}}\n")
    names = {key[0] for key in await scrape(world)}
    assert "kvorum_quorate" in names
    assert not names & {"kvorum_quorum_tolerated_failures", "kvorum_guest_ha_restartable"}


async def test_the_protection_and_the_problems_of_a_guest_need_the_right_to_audit_it(world: World) -> None:
    users = "user:eva@pve:1:0::::::\nuser:max@pve:1:0::::::\nrole:Sys:Sys.Audit:\nacl:1:/:eva@pve:Sys:\n"
    await world.store.write("user.cfg", users)
    await world.store.publish(report.KEY, report.encode("n1", [FAILED]))
    private = {
        ("kvorum_problem", "backup-failed", "100", "error", "guest"),
        ("kvorum_guest_ha_managed", "web", "n1", "100"),
    }
    assert private <= (await scrape(world)).keys()
    values = await scrape(world, "eva@pve")
    assert not private & values.keys()
    assert values["kvorum_problems", "error"] == 1, "a total of 0 would be a false all-clear"
    exported = await world.call("GET", "/cluster/metrics/export", user="eva@pve")
    assert {point["id"] for point in exported["data"]} == {"node/n1"}
    with pytest.raises(PermissionDenied):
        await scrape(world, "max@pve")


async def test_the_export_has_the_present_values_of_the_chosen_nodes(world: World) -> None:
    async def export(**values: object) -> dict[tuple[str, str], tuple[str, float]]:
        parameters = {key.replace("_", "-"): value for key, value in values.items()}
        points = (await world.call("GET", "/cluster/metrics/export", parameters))["data"]
        return {(each["id"], each["metric"]): (each["type"], each["value"]) for each in points}

    values = await export(local_only=1)
    assert values["node/n1", "cpu_current"] == ("gauge", 0.25)
    assert values["qemu/100", "disk_read"] == ("derive", 7)
    assert values["storage/n1/nas.1", "disk_total"] == ("gauge", 40)
    assert not {("qemu/101", "cpu_current"), ("storage/n1/dead", "disk_used")} & values.keys()
    assert await export(node_list="n2,n3") == await export(start_time=int(time.time()) + 3600) == {}
    with pytest.raises(ParameterError, match="no node 'n9'"):
        await export(node_list="n9")


async def test_a_cluster_exports_its_protection_and_every_series_of_the_alert_rules(
    three_nodes: ThreeNodes,
) -> None:
    async def scrape_until(wanted: dict[tuple[str, ...], float]) -> dict[tuple[str, ...], float]:
        async def find() -> dict[tuple[str, ...], float]:
            values = samples(await three_nodes.call("GET", "/kvorum/metrics", on="n1"))
            return values if wanted.items() <= values.items() else {}

        return await eventually(find)

    guest = ("web", "n1", "100")
    replica = ("web", "n1", "100-0", "n2", "100")
    await three_nodes.create(100, name="web", scsi0="local:0.01,format=qcow2")
    await three_nodes.replicate(100, "n2")
    await scrape_until({("kvorum_guest_ha_managed", *guest): 0, ("kvorum_guest_replica_usable", *replica): 1})
    await three_nodes.manage(100)
    await three_nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local"})

    async def has_backup() -> bool:
        return "kvorum_guest_backup_age_seconds{" in await three_nodes.call("GET", "/kvorum/metrics", on="n1")

    await eventually(has_backup)
    good = await scrape_until(
        {("kvorum_guest_ha_restartable", *guest): 1, ("kvorum_quorum_tolerated_failures",): 1}
    )
    assert {("kvorum_guest_replica_age_seconds", *replica), ("kvorum_guest_backup_age_seconds", *guest)} <= {
        *good
    }
    await three_nodes["n2"].kill()
    bad = await scrape_until(
        {
            ("kvorum_guest_ha_restartable", *guest): 0,
            ("kvorum_guest_ha_managed", *guest): 1,
            ("kvorum_guest_replica_usable", *replica): 0,
            ("kvorum_quorum_tolerated_failures",): 0,
            ("kvorum_problem", "node-offline", "n2", "error", "node"): 1,
        }
    )
    assert ("kvorum_guest_replica_age_seconds", *replica) not in bad
    named = set(re.findall(r"kvorum_\w+", RULES.read_text()))
    assert len(named) > 10 and named <= {key[0] for key in (*good, *bad)}


def test_a_costly_result_is_kept_for_a_minute_at_most(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rationed, "SHARE", 1e-12)
    clock, results = [0.0], itertools.count()
    kept, seen = rationed.Rationed[int](lambda: clock[0]), []
    for clock[0], key in ((0, "a"), (59, "a"), (60, "a"), (61, "b")):
        seen.append(kept.get(key, lambda: next(results)))
    assert seen == [0, 0, 1, 2]


def test_a_containers_card_is_the_guests_and_not_the_nodes() -> None:
    container = GuestRecord(vmid=200, name="dns", status="running", type="lxc")
    _, cards, *_ = tables.of_guests("n1", [container], tables.Host(nics=(("veth200i0", 13, 14),)))
    assert list(cards.rows) == [(("n1", "200", "dns", "veth200i0"), (14, 13))]
