"""Cuts a node's power, and follows its guests until each runs again or is named."""

from __future__ import annotations

from three_nodes import ThreeNodes, until

from kvorum.guests.lifecycle import left_off
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.monitoring.problems import report, returns
from kvorum.monitoring.problems.causes import Cause, by_cause
from kvorum.monitoring.problems.findings import listed, surroundings
from kvorum.notifications import wording


def causes(cluster: ThreeNodes) -> list[Cause]:
    store = cluster["n1"].store
    return by_cause(listed(store, store.published(report.KEY), lambda *_: True), surroundings(store))


async def shows(cluster: ThreeNodes, code: str, *vmids: int) -> None:
    def named() -> tuple[int, ...]:
        entries = (each.problem for cause in causes(cluster) for each in cause.entries + cause.consequences)
        return tuple(sorted(int(problem.object.id) for problem in entries if problem.code == code))

    await until(lambda: named() == vmids)


def all_clear(cluster: ThreeNodes) -> str | None:
    """Returns the text of the notification about n2's return, or ``None`` if it still has to wait."""
    decider = returns.Returns()
    decider.step(["n2"], causes(cluster), 0)
    if decider.step(["n2"], causes(cluster), returns.CALM_S):
        return None
    event = decider.event("n2", has_protection=False)
    return wording.notification(event, 0, lambda name: None, {})[0].message


async def start(cluster: ThreeNodes, *vmids: int) -> None:
    for vmid in vmids:
        await cluster.run("POST", f"{cluster.vm(vmid)}/status/start")
    file = cluster["n2"].paths.state / left_off.FILE
    await until(lambda: file.exists() and all(f'"{vmid}"' in file.read_text() for vmid in vmids))


async def boot(cluster: ThreeNodes) -> None:
    await cluster["n2"].kill()
    await cluster["n2"].boot()


async def test_after_a_power_cut_each_guest_runs_again_or_is_named(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, "n2", onboot=1)
    for vmid in (101, 102, 103):
        await cluster.create(vmid, "n2")
    await start(cluster, 100, 101, 102)
    await boot(cluster)
    await shows(cluster, "guest-left-off", 101, 102)
    await shows(cluster, "guest-catching-up", 100)
    assert sum(cause.id.startswith("guest-left-off") for cause in causes(cluster)) == 1
    assert all_clear(cluster) is None

    await cluster.run("POST", "/kvorum/nodes/n2/host/up")
    await shows(cluster, "guest-catching-up")
    assert cluster.runs_on(100) == "n2"
    await until(lambda: all_clear(cluster))
    message = all_clear(cluster) or ""
    assert "VM 101 was running when node n2 failed" in message and "is over" not in message
    assert not cluster["n2"].service(GuestManager).crashes.due(float("inf"))  # one notification names all

    await cluster["n2"].restart_daemon()
    status = await cluster.call("GET", f"{cluster.vm(101)}/status/current")
    assert status["kvorum-crashed"] and status["kvorum-last-crash"]["with_node"]
    await start(cluster, 101)
    await cluster.run("POST", f"{cluster.vm(102)}/status/stop")
    await shows(cluster, "guest-left-off")


async def test_a_guest_whose_start_at_boot_fails_is_one_problem(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, "n2", onboot=1, scsi0="local:0.01")
    await start(cluster, 100)
    await cluster["n2"].kill()
    volume = cluster.config(100).disks["scsi0"].volume
    assert volume is not None
    cluster.image("n2", volume).unlink()
    await cluster["n2"].boot()
    await cluster.wait(await cluster.call("POST", "/kvorum/nodes/n2/host/up"))
    await shows(cluster, "guest-left-off", 100)
    await shows(cluster, "guest-cannot-start", 100)
    assert [cause.id.partition(":")[0] for cause in causes(cluster) if "guest" in cause.id] == [
        "guest-cannot-start"
    ]
    await until(lambda: "VM 100 can't start" in (all_clear(cluster) or ""))


async def test_an_orderly_reboot_and_a_guest_under_ha_leave_nothing_off(three_nodes: ThreeNodes) -> None:
    cluster, file = three_nodes, three_nodes["n2"].paths.state / left_off.FILE
    await cluster.create(100, "n2", startup="down=1")
    await start(cluster, 100)
    await cluster.run("POST", "/kvorum/nodes/n2/host/down")
    await until(lambda: not file.exists())
    await boot(cluster)
    await cluster.create(101, "n2")
    await start(cluster, 101)
    await cluster.manage(101)
    await boot(cluster)
    await until(lambda: cluster.runs_on(101) and file.exists() and '"lost":{}' in file.read_text())
    crashes = cluster["n2"].service(GuestManager).crashes
    assert crashes.describe(100) == crashes.describe(101) == {}
