"""Kills real QEMUs, and follows the crash to the API, the list of problems and a webhook."""

from __future__ import annotations

import os
import signal

from chat_services import chat_services
from three_nodes import ThreeNodes, until

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.status.statistics import read_records


async def kill(cluster: ThreeNodes, vmid: int) -> None:
    manager = cluster[cluster.node_of(vmid)].service(GuestManager)
    guest = manager.require_qemu(vmid)
    os.kill(guest.process.pid, signal.SIGKILL)
    await until(lambda: manager.running(vmid) is not guest)


async def test_a_killed_qemu_is_crashed_until_it_is_started_or_stopped(three_nodes: ThreeNodes) -> None:
    cluster, call = three_nodes, three_nodes.call

    async def shows(vmid: int, *, crashed: bool) -> None:
        def published() -> list[bool]:
            records = read_records(cluster["n1"].store).get("n2", ())
            return [bool(each.crashed) for each in records if each.vmid == vmid]

        await until(lambda: published() == [crashed])
        rows = [await call("GET", f"{cluster.vm(vmid)}/status/current")]
        rows += [*await call("GET", "/cluster/resources"), *await call("GET", "/nodes/n2/qemu")]
        assert ["kvorum-crashed" in row for row in rows if row.get("vmid") == vmid] == [crashed] * 3
        assert not crashed or {row["status"] for row in rows if row.get("vmid") == vmid} == {"stopped"}
        entries = await call("POST", "/cluster/problems", on="n2")
        listed = [row["values"] for row in entries if row["code"] == "guest-crashed"]
        assert [each["cause"] for each in listed if each["vmid"] == vmid] == ["killed"] * crashed

    async with chat_services() as services:
        hook = {"name": "hook", "method": "post", "url": f"{services.url}/hook"}
        await call("POST", "/cluster/notifications/endpoints/webhook", hook)
        await call("POST", "/kvorum/cluster/notifications/targets/hook/problems")

        def titles() -> list[str]:
            return [each["title"] for each in services.hooked if each["fields"]["type"] == "guest-crashed"]

        await cluster.create(100, "n2", name="web")
        await cluster.create(101, "n2")
        for action in ("start", "stop", "start"):
            await cluster.run("POST", f"{cluster.vm(100)}/status/{action}")
            await shows(100, crashed=False)
        await kill(cluster, 100)
        await shows(100, crashed=True)
        await until(lambda: titles() and not list((cluster["n2"].paths.state / "notifications").iterdir()))
        assert any("memory was short" in each["message"] for each in services.hooked)

        await cluster["n2"].restart_daemon()
        await shows(100, crashed=True)
        await cluster.run("POST", f"{cluster.vm(100)}/status/start")
        await shows(100, crashed=False)
        await kill(cluster, 100)
        await shows(100, crashed=True)
        await cluster.run("POST", f"{cluster.vm(100)}/status/stop")
        await cluster["n2"].restart_daemon()
        await shows(100, crashed=False)

        await cluster.manage(101)
        await kill(cluster, 101)
        await until(lambda: cluster.runs_on(101) and len(titles()) > 1)
        await shows(101, crashed=False)
        status = await call("GET", f"{cluster.vm(101)}/status/current")
        assert status["kvorum-last-crash"]["cause"] == "killed"
        assert titles() == ["VM 100 (web) has crashed", "VM 101 has crashed"]
        entries = await call("POST", "/cluster/problems", on="n2")
        assert "notification-undelivered" not in [row["code"] for row in entries]  # there is no sendmail
