"""Tests listing, starting and stopping services through systemd, and protecting the essential ones."""

from __future__ import annotations

import pytest
from node_world import context
from stand_ins import Lines

from kvorum.api.declaration import Context
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.systemd import SystemdError, Unit
from kvorum.node.methods import services as methods
from kvorum.node.methods.models import NodePath
from kvorum.node.methods.services import ServicePath
from kvorum.node.services import ServiceControl


class FakeSystemd:
    """A fake systemd with the units cron, ssh and pvedaemon. It records its requests."""

    def __init__(self) -> None:
        self.requests: list[str] = []

    async def units(self, names: list[str]) -> list[Unit]:
        units = {"cron.service", "ssh.service", "pvedaemon.service"}
        return [
            Unit(name, f"The {name}", "loaded", "active", "running", "enabled")
            if name in units
            else Unit(name, "", "not-found", "inactive", "dead", "not-found")
            for name in names
        ]

    async def start(self, unit: str) -> None:
        self.requests.append(f"start {unit}")

    async def enable(self, units: list[str]) -> None:
        self.requests.append(f"enable {' '.join(units)}")

    async def stop(self, unit: str) -> None:
        self.requests.append(f"stop {unit}")

    async def restart(self, unit: str) -> None:
        self.requests.append(f"restart {unit}")

    async def reload(self, unit: str) -> None:
        self.requests.append(f"reload {unit}")
        raise SystemdError(f"{unit} can't reload")

    async def enqueue_restart(self, unit: str) -> None:
        self.requests.append(f"enqueue {unit}")

    async def power(self, target: str) -> None:
        self.requests.append(target)

    async def close(self) -> None:
        self.requests.append("close")


@pytest.fixture
def systemd() -> FakeSystemd:
    return FakeSystemd()


@pytest.fixture
def ctx(systemd: FakeSystemd) -> Context:
    ctx, control = context(), ServiceControl()
    control._systemd = systemd  # type: ignore[assignment]  # a stand-in
    ctx.services.add(ServiceControl, control)
    return ctx


async def test_installed_services_are_listed_under_the_names_users_know(ctx: Context) -> None:
    rows = await methods.index(ctx, NodePath(node="n1"))
    assert [row["service"] for row in rows] == ["cron", "pvedaemon", "sshd"]
    assert rows[2] == {
        "service": "sshd",
        "name": "ssh",
        "desc": "The ssh.service",
        "state": "running",
        "active-state": "active",
        "unit-state": "enabled",
    }


async def test_a_service_that_is_not_installed_is_reported(ctx: Context) -> None:
    state = await methods.state(ctx, ServicePath(node="n1", service="postfix"))
    assert (state["state"], state["unit-state"]) == ("dead", "not-found")
    with pytest.raises(KvorumError, match="'postfix' is not installed on node 'n1'"):
        await methods.start(ctx, ServicePath(node="n1", service="postfix"))


async def test_a_task_starts_and_stops_a_service(ctx: Context, systemd: FakeSystemd) -> None:
    for method in (methods.start, methods.stop, methods.restart):
        work = await method(ctx, ServicePath(node="n1", service="sshd"))
        await work.run(Lines())
    assert systemd.requests == ["start ssh.service", "stop ssh.service", "restart ssh.service"]
    assert (work.type, work.id) == ("srvrestart", "sshd")


async def test_ha_is_enabled_for_every_boot_and_started(ctx: Context, systemd: FakeSystemd) -> None:
    await methods.enable_ha(ctx, NodePath(node="n1"))
    lrm, crm = "pve-ha-lrm.service", "pve-ha-crm.service"
    assert systemd.requests == [f"enable {lrm} {crm}", f"start {lrm}", f"start {crm}"]


async def test_a_service_that_cannot_reload_is_restarted(ctx: Context, systemd: FakeSystemd) -> None:
    log = Lines()
    await (await methods.reload(ctx, ServicePath(node="n1", service="cron"))).run(log)
    assert systemd.requests == ["reload cron.service", "restart cron.service"]
    assert "restarting it instead" in log.lines[-1]


@pytest.mark.parametrize("service", ["pve-cluster", "pvedaemon", "pveproxy"])
async def test_services_that_the_api_needs_cannot_be_stopped_through_it(ctx: Context, service: str) -> None:
    with pytest.raises(ParameterError, match=f"'systemctl stop {service}'"):
        await methods.stop(ctx, ServicePath(node="n1", service=service))  # type: ignore[arg-type]


async def test_the_daemon_restarts_itself_after_its_task_has_ended(
    ctx: Context, systemd: FakeSystemd, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = Lines()
    await (await methods.restart(ctx, ServicePath(node="n1", service="pvedaemon"))).run(log)
    assert systemd.requests == [] and "after the task has ended" in log.lines[-1]
