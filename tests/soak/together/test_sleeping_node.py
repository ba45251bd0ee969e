"""Tests a node that is off on purpose, or sleeps on a schedule, with real daemons on a driven clock."""

from __future__ import annotations

import fcntl
import time
from typing import Any
from unittest.mock import AsyncMock

import pytest
from metrics_world import eventually
from sleeping_nodes import MAC, Home
from three_nodes import ThreeNodes, until

from kvorum.backup.restore.remote import Exports
from kvorum.core.errors import Conflict, KvorumError, ParameterError, PermissionDenied
from kvorum.ha.status import failures
from kvorum.monitoring.verdict.wording import sentence
from kvorum.node import node_config
from kvorum.node.services import ServiceControl
from kvorum.node.sleep.alarms import Alarms, Armed
from kvorum.node.sleep.own_absence import CHECKS_S, OwnAbsence
from kvorum.replication.jobs.verifier import Verifier
from kvorum.replication.records import verified
from kvorum.replication.records.config import jobs
from kvorum.store import absences
from kvorum.store.absences import LATE_S

SLEEP = "/kvorum/nodes/{}/sleep".format
QUIET = {"wake": "03:00", "test": 0}


@pytest.fixture
async def home(three_nodes: ThreeNodes) -> Home:
    home = Home(three_nodes)
    await home.jump_to_noon()
    return home


async def verdict(home: Home) -> dict[str, Any]:
    (row,) = await home.cluster.call("GET", "/kvorum/cluster/protection")
    return dict(row)


async def replicated_guest(home: Home, target: str) -> None:
    cluster = home.cluster
    await cluster.create(100, scsi0="local:0.01")
    await cluster.run("POST", f"{cluster.vm(100)}/status/start")
    await cluster.call("POST", "/cluster/replication", {"id": "100-0", "type": "local", "target": target})
    await cluster.run_replication(100)


async def assert_nothing_is_red(home: Home, message: str) -> None:
    rows = await home.problems()
    assert {row["severity"] for row in rows} == {"notice"}, rows
    (cause,) = (row for row in rows if not row.get("consequence"))
    assert cause["code"] == "node-away" and message in cause["message"]


@pytest.mark.timeout(900)
async def test_seven_nights_send_no_notification_and_a_missed_waking_sends_one(home: Home) -> None:
    cluster = home.cluster
    await home.keep_two_nodes(votes_of_n1=2)
    await replicated_guest(home, "n2")
    job = {"vmid": 100, "storage": "local", "second-node": "n2"}
    await cluster.call("POST", "/cluster/backup", {**job, "schedule": "02-29 03:00"})
    await home.live(120)  # the test machine's own problems are reported now
    await cluster.run("POST", SLEEP("n2"), QUIET)
    home.events.clear()
    for night in range(1, 8):
        assert await home.obey("n2") == "poweroff.target"
        left = time.time()
        await cluster.write(100, night)
        await cluster.run("POST", "/nodes/n1/vzdump", job)
        await home.live(LATE_S + 300 if night == 1 else 60)
        await assert_nothing_is_red(home, "sleeps until")
        row = await verdict(home)
        (replica,) = row["replica"]
        assert (replica["code"], replica["level"]) == ("replica-away", "note") and replica["time"] <= left
        assert "on n2, which sleeps, as of 20" in sentence(replica) and row["level"] != "broken"
        (second,) = (each for each in row["backup"] if each["code"] == "backup-second-away")
        assert (second["level"], "time" in second) == (("gap", False) if night == 1 else ("note", True))
        (status,) = await cluster.call("GET", "/nodes/n1/replication")
        assert status["replica_text"].startswith("the replica is waiting, because node n2 sleeps until")
        assert status["fail_count"] == 0
        await home.until_due("n2")
        woke = time.time()
        await home.wake("n2")
        await home.live_until(lambda: "n2" in home.orders)
        record = absences.read(home.store, "n2")
        assert record is not None and record.replicas["100-0"] >= int(woke)
        tasks = await cluster.call("GET", "/cluster/tasks")
        assert record.since - max(task["endtime"] for task in tasks) <= 60
        assert len([*(cluster["n2"].paths.state / "vz/dump").glob("*.vma.zst")]) == night
        assert 100 in record.backups["local"]
        log = await cluster.call("GET", "/nodes/n1/replication/100-0/log")
        assert "compar" not in str(log), "a waking sends only the changes"
    assert [event for event in home.events if event.type != "vzdump"] == []
    assert home.store.read(failures.FILE) is None or "n2" not in home.store.read(failures.FILE).text

    await home.obey("n2")
    await home.until_due("n2")
    home.events.clear()
    await home.live(LATE_S - 60)
    assert home.events == []
    await home.live(900)
    assert home.news() == ["node-lost"]
    assert (await home.problems())[0]["code"] == "node-offline"
    assert (await verdict(home))["replica"][0]["code"] == "replica-offline"

    await home.wake("n2")
    await home.live_until(lambda: absences.read(home.store, "n2") is None)
    assert home.orders == {}, "somebody has switched it on by hand"


async def test_the_command_first_brings_the_replicas_up_to_date(home: Home) -> None:
    cluster = home.cluster
    await replicated_guest(home, "n3")
    await cluster.write(100, 7)
    await cluster.run("POST", SLEEP("n3"), QUIET)
    await home.obey("n3")
    await cluster["n1"].kill()
    await home.wake("n3")
    await cluster.take_over("n3")
    assert cluster.read(100) == 7


async def test_a_sleeper_that_finds_the_other_node_dead_stays_on_and_notifies(home: Home) -> None:
    await home.keep_two_nodes(votes_of_n1=2)
    await home.cluster.run("POST", SLEEP("n2"), QUIET)
    await home.obey("n2")
    await home.cluster["n1"].kill()
    await home.jump(home.alarms[-1] or 0)
    await home.wake("n2")
    await home.live(400)
    assert home.news() == ["quorum-lost"] and home.orders == {}
    rows = await home.cluster.call("GET", "/cluster/resources", {"type": "node"}, on="n2")
    assert [row.get("kvorum-away") for row in rows] == [None, None], "it knows that it is awake"


async def test_the_test_of_the_waking_tells_its_result(home: Home) -> None:
    cluster = home.cluster
    upid = await cluster.call("POST", SLEEP("n3"), {"wake": "03:00"})
    await home.obey("n3")
    assert home.alarms == [120] and node_config.option(home.store, "n3", "wakeonlan") == MAC
    await home.live(130)
    assert home.packets == [], "the clock is tested alone"
    await home.wake("n3")
    await home.live_until(lambda: "n3" in home.orders)
    await home.obey("n3")
    assert home.alarms == [120, 600], "the clock is only the packet's fallback"
    await home.until_due("n3")
    await home.wake("n3")
    task = await cluster.wait(upid)
    assert task.status == "OK" and "n3 has woken by its clock and by wake-on-LAN" in task.log
    assert "no quorum until n3 has booted" in task.log
    await home.live_until(lambda: "n3" in home.orders)
    assert absences.moment(absences.planned(home.store)["n3"].until).endswith("03:00")
    await home.obey("n3")

    await home.wake("n3")  # too early, so a person has done it
    await home.live_until(lambda: absences.read(home.store, "n3") is None)
    upid = await cluster.call("POST", SLEEP("n3"), {"test": 1})
    await home.obey("n3")
    await home.jump(LATE_S + 130 + 480)
    assert "n3 has not woken" in (await cluster.wait(upid)).status


@pytest.mark.parametrize(
    ("failing", "working"), [("clock", "wake-on-LAN"), ("packet", "its clock"), ("no card", "its clock")]
)
async def test_a_way_that_does_not_wake_the_node_is_named(home: Home, failing: str, working: str) -> None:
    cluster = home.cluster
    if failing == "no card":
        home.armed = home.armed._replace(wakeonlan="")
    upid = await cluster.call("POST", SLEEP("n3"), {"wake": "03:00"})
    await home.obey("n3")
    await (home.until_due("n3") if failing == "clock" else home.jump(130))
    await home.wake("n3")
    if failing == "packet":
        await home.live_until(lambda: "n3" in home.orders)
        await home.obey("n3")
        await home.jump(610)
        await home.wake("n3")
    task = await cluster.wait(upid)
    assert task.status.startswith("WARNINGS") and f"n3 has woken by {working}. " in task.log
    codes = [note["code"] for note in (await cluster.call("GET", SLEEP("n3")))["notes"]]
    assert [code for code in codes if "fails" in code] == [
        "clock-fails" if failing == "clock" else "packet-fails"
    ]
    await home.live_until(lambda: "n3" in home.orders)
    assert absences.planned(home.store)["n3"].testing is None


async def test_a_failure_wakes_the_sleeper_and_ha_uses_its_replica_only_within_a_limit(home: Home) -> None:
    cluster = home.cluster
    await replicated_guest(home, "n3")
    await cluster.manage(100)
    await cluster.run("POST", SLEEP("n3"), QUIET)
    await home.obey("n3")
    await home.live(30)
    await assert_nothing_is_red(home, "sleeps until")
    assert (await verdict(home))["level"] == "gap" and home.packets == []

    await cluster["n1"].kill()
    await until(lambda: home.packets)
    await home.wake("n3")

    async def waits() -> bool:
        return any("n3 has been off on purpose" in row["remedy"] for row in await home.problems())

    await until(lambda: cluster.ha_state(100) == "recovery")
    await home.live(20)
    await eventually(waits)
    assert not cluster.runs_on(100)
    await cluster.call("PUT", "/cluster/ha/resources/vm:100", {"max_replica_age": 86400})
    await until(lambda: cluster.runs_on(100) == "n3")


async def test_a_refresh_of_the_packages_wakes_the_sleeper_and_keeps_it_on(home: Home) -> None:
    cluster = home.cluster
    await cluster.run("POST", SLEEP("n3"), QUIET)
    await home.obey("n3")
    upid = await cluster.call("POST", "/kvorum/cluster/update/refresh")
    await until(lambda: home.packets)
    await home.wake("n3")
    assert "waking n3" in (await cluster.wait(upid)).log
    await home.live(300)
    assert home.orders == {}
    await home.jump(3600)
    await home.live_until(lambda: "n3" in home.orders)


async def test_a_reboot_and_a_shutdown_look_planned(home: Home) -> None:
    cluster = home.cluster
    await replicated_guest(home, "n2")
    await cluster.call("POST", "/nodes/n2/status", {"command": "reboot"})
    assert await home.obey("n2") == "reboot.target"
    await assert_nothing_is_red(home, "Node n2 is rebooting.")
    rows = await cluster.call("GET", "/cluster/resources", {"type": "node"})
    assert [row.get("kvorum-away") for row in rows] == [None, "reboot", None]
    await home.wake("n2")
    await until(lambda: absences.read(home.store, "n2") is None)

    await cluster.call("POST", "/nodes/n2/status", {"command": "shutdown"})
    await home.obey("n2")
    await home.live(400)
    await home.jump(9 * 86400)
    await home.live(30)
    await assert_nothing_is_red(home, "Node n2 is off on purpose.")
    assert (await verdict(home))["replica"][0]["level"] == "gap" and "node-lost" not in home.news()

    await home.wake("n2")
    await until(lambda: "n2" not in absences.planned(home.store))
    await cluster["n2"].kill()
    assert (await home.problems())[0]["code"] == "node-offline", "the record excuses only one absence"
    await cluster.run("POST", SLEEP("n2"), {"wake": "never"})
    await assert_nothing_is_red(home, "Node n2 is off on purpose.")


async def test_a_node_that_does_not_go_off_withdraws_its_record(home: Home) -> None:
    cluster = home.cluster
    await cluster.call("POST", "/nodes/n2/status", {"command": "shutdown"})
    await cluster["n2"].restart_daemon()
    await home.live(20)
    assert "n2" in absences.planned(home.store), "a new daemon is no new boot"
    await home.jump(LATE_S)
    await until(lambda: absences.read(home.store, "n2") is None)

    async def refuse(control: ServiceControl, target: str) -> None:
        raise KvorumError("systemd refuses")

    cluster.patch.setattr(ServiceControl, "power", refuse)
    with pytest.raises(KvorumError, match="systemd refuses"):
        await cluster.call("POST", "/nodes/n2/status", {"command": "reboot"})
    assert absences.read(home.store, "n2") is None


async def test_a_node_that_is_needed_or_cannot_wake_stays_on(home: Home) -> None:
    cluster, ann = home.cluster, "ann@pve"
    for node, bad in (
        ("n9", {}),
        ("n2", {"wake": "soon"}),
        ("n2", {"wake": "3"}),
        ("n2", {"wake": "2001-1-1"}),
    ):
        with pytest.raises(ParameterError):
            await cluster.call("POST", SLEEP(node), bad)
    await home.store.write("user.cfg", f"user:{ann}:1:0::::::\nacl:1:/:{ann}:PVEAuditor:\n")
    with pytest.raises(PermissionDenied):
        await cluster.call("POST", SLEEP("n2"), QUIET, user=ann)
    home.armed = Armed(False, "")
    with pytest.raises(Conflict, match="Neither the clock nor a network card of n2 can wake it"):
        await cluster.run("POST", SLEEP("n2"), QUIET)
    await home.keep_two_nodes(votes_of_n1=1)
    with pytest.raises(Conflict, match="Add '--second-vote 1' to give n1 a second vote"):
        await cluster.call("POST", SLEEP("n2"), QUIET)
    plan = await cluster.call("GET", SLEEP("n2"))
    assert [each["code"] for each in plan["obstacles"] + plan["notes"]] == ["second-vote", "no-failover"]
    assert home.orders == {} and absences.read_all(home.store) == {}


async def test_the_second_vote_comes_before_the_sleep(home: Home) -> None:
    await home.keep_two_nodes(votes_of_n1=1)
    home.cluster.patch.setattr("kvorum.cluster.methods.votes.wait_until_applied", home.apply_votes)
    task = await home.cluster.run("POST", SLEEP("n2"), {**QUIET, "second-vote": 1})
    assert "n1 has two votes now" in task.log and "There is no automatic failover" in task.log
    assert await home.obey("n2") == "poweroff.target" and home.store.membership.quorate


async def next_waking(home: Home, node: str) -> None:
    await home.obey(node)
    await home.until_due(node)
    await home.wake(node)
    await until(lambda: node not in absences.planned(home.store))


async def test_a_verification_gets_half_an_hour_of_each_waking(home: Home) -> None:
    home.cluster.patch.setattr(Verifier, "run_due", AsyncMock())  # so the verification never ends
    await replicated_guest(home, "n3")
    await verified.update(home.store, jobs(home.store)["100-0"], positions={"scsi0": 0}, is_routine=True)
    await home.cluster.run("POST", SLEEP("n3"), QUIET)
    await next_waking(home, "n3")
    woke = time.time()
    await until(lambda: not home.cluster["n1"].service(OwnAbsence).work_for("n3"))
    await home.jump(woke + CHECKS_S - 200 - time.time())
    await home.live(100)
    assert home.orders == {}
    await home.jump(100)
    await home.live_until(lambda: "n3" in home.orders)
    assert absences.planned(home.store)["n3"].since < woke + CHECKS_S + 120
    assert verified.read(home.store, jobs(home.store)["100-0"]).positions == {"scsi0": 0}


async def test_no_job_to_a_sleeper_becomes_synchronous(home: Home) -> None:
    cluster, path = home.cluster, "/cluster/replication"
    for vmid in (100, 101, 102):
        await cluster.create(vmid, scsi0="local:0.01")
    job = {"type": "local", "target": "n3", "disable": 1}
    await cluster.call("POST", path, {**job, "id": "100-0"})
    with pytest.MonkeyPatch.context() as patch:  # this machine's QEMU may be too old
        patch.setattr("kvorum.replication.methods.jobs._check_sync", AsyncMock())
        await cluster.call("POST", path, {**job, "id": "101-0", "mode": "sync"})
    await cluster.run("POST", SLEEP("n3"), QUIET)
    await home.obey("n3")
    for request in (
        ("POST", path, {"id": "102-0", "type": "local", "target": "n3", "mode": "sync"}),
        ("PUT", f"{path}/100-0", {"mode": "sync"}),
        ("PUT", f"{path}/101-0", {"disable": 0}),
        ("PUT", f"{path}/101-0", {"delete": "disable"}),
    ):
        with pytest.raises(ParameterError, match="node 'n3' sleeps"):
            await cluster.call(*request)
    await cluster.call("PUT", f"{path}/101-0", {"disable": 0, "mode": "async"})


async def test_a_guest_with_onboot_starts_only_if_a_person_has_woken_its_node(home: Home) -> None:
    cluster = home.cluster
    await cluster.create(100, "n3", onboot=1)
    await cluster.call("POST", SLEEP("n3"), {"wake": "01-01 03:00"})
    await home.obey("n3")
    assert home.longest_s > 300 * 86400, "the clock has to prove that it can ring so far ahead"
    await home.until_due("n3")
    await home.wake("n3")
    await cluster.run("POST", "/kvorum/nodes/n3/host/up")
    assert not cluster.runs_on(100)
    await home.live_until(lambda: "n3" in home.orders)
    await home.obey("n3")
    await home.wake("n3")
    await cluster.run("POST", "/kvorum/nodes/n3/host/up")
    assert cluster.runs_on(100) == "n3"


async def test_a_node_stays_on_while_dpkg_works_or_another_node_reads_its_backup(home: Home) -> None:
    cluster, node = home.cluster, home.cluster["n3"]
    (lock := node.root / "host/var/lib/dpkg/lock-frontend").parent.mkdir(parents=True)
    with lock.open("w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        with pytest.raises(Conflict, match="installs packages"):
            await cluster.run("POST", SLEEP("n3"), QUIET)
    (backup := node.root / "backup.vma").write_bytes(bytes(4096))
    await node.service(Exports).open("0" * 16, backup)
    with pytest.raises(Conflict, match="another node reads one of its backups"):
        await cluster.run("POST", SLEEP("n3"), QUIET)
    await node.service(Exports).close("0" * 16)
    await cluster.run("POST", SLEEP("n3"), QUIET)


async def test_a_sleeper_that_has_died_while_awake_gets_the_packet(home: Home) -> None:
    cluster = home.cluster
    await cluster.run("POST", SLEEP("n3"), QUIET)
    await home.obey("n3")
    upid = await cluster.call("POST", "/kvorum/cluster/update/refresh")
    await until(lambda: home.packets)
    await home.wake("n3")
    await cluster.wait(upid)
    await cluster["n3"].kill()
    assert await cluster.call("POST", "/nodes/n3/wakeonlan") == MAC and home.packets == [MAC]


async def test_a_node_that_is_off_on_purpose_has_no_schedule_but_an_armed_card(home: Home) -> None:
    cluster, cards = home.cluster, []
    cluster.patch.setattr(Alarms, "arm_cards", lambda _, address, mac: cards.append(mac))
    await cluster.run("POST", SLEEP("n3"), QUIET)
    await home.obey("n3")
    task = await cluster.run("POST", SLEEP("n3"), {"wake": "never"})
    assert "may still switch it on" in task.log
    assert node_config.option(home.store, "n3", node_config.WAKE_SCHEDULE) == ""
    await home.wake("n3")
    await cluster.call("POST", "/nodes/n3/status", {"command": "shutdown"})
    assert cards == [MAC]
