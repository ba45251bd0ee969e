"""The API methods for a node's systemd services: list, start, stop, restart, reload and enable."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from kvorum.api.declaration import Context, TaskLog, Where, Work, method
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.node import services
from kvorum.node.methods.models import AUDIT, MODIFY, NodePath, Row
from kvorum.node.services import ServiceControl

Name = Literal[
    "chrony", "corosync", "cron", "ksmtuned", "lxcfs", "postfix", "proxmox-firewall", "pve-cluster",
    "pve-firewall", "pve-ha-crm", "pve-ha-lrm", "pve-lxc-syscalld", "pvedaemon", "pvefw-logger", "pveproxy",
    "pvescheduler", "pvestatd", "qmeventd", "spiceproxy", "sshd", "syslog", "systemd-journald",
    "systemd-timesyncd",
]  # fmt: skip


class ServicePath(NodePath):
    service: Name = Field(
        description="The name of a systemd service on the node. Some accepted names may not be installed."
    )


@method("GET", "/nodes/{node}/services", permission=AUDIT, where=Where.NODE, protected=True)
async def index(ctx: Context, p: NodePath) -> list[Row]:
    """List the installed system services that Kvorum can control on a node, with their state."""
    units = await ctx.service(ServiceControl).states(services.UNITS)
    return [
        services.row(name, units[name]) for name in sorted(services.UNITS) if units[name].load != "not-found"
    ]


@method("GET", "/nodes/{node}/services/{service}", permission=AUDIT)
async def directory(ctx: Context, p: ServicePath) -> list[Row]:
    """List the subpaths of a service."""
    return [{"subdir": name} for name in ("state", "start", "stop", "restart", "reload")]


@method("GET", "/nodes/{node}/services/{service}/state", permission=AUDIT, where=Where.NODE, protected=True)
async def state(ctx: Context, p: ServicePath) -> Row:
    """Get systemd's state of a service: whether it runs, and whether it is enabled."""
    return services.row(p.service, (await ctx.service(ServiceControl).states([p.service]))[p.service])


@method(
    "POST",
    "/nodes/{node}/services/{service}/start",
    permission=MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
)
async def start(ctx: Context, p: ServicePath) -> Work:
    """Start a service on a node through systemd."""
    return await _work(ctx, p, "start")


@method(
    "POST",
    "/nodes/{node}/services/{service}/stop",
    permission=MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
)
async def stop(ctx: Context, p: ServicePath) -> Work:
    """Stop a service on a node through systemd.

    This is refused for pve-cluster, pvedaemon and pveproxy, because the API needs them.
    """
    if p.service in services.ESSENTIAL:
        raise ParameterError(
            {
                "service": (
                    f"'{p.service}' can't be stopped here, because it could not be "
                    f"started here again; run 'systemctl stop {p.service}' on the node, "
                    "or restart the service"
                )
            }
        )
    return await _work(ctx, p, "stop")


@method(
    "POST",
    "/nodes/{node}/services/{service}/restart",
    permission=MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
)
async def restart(ctx: Context, p: ServicePath) -> Work:
    """Stop a service on a node and start it again.

    This call starts a task, which runs in pvedaemon. So pvedaemon itself is restarted only after that task
    has ended.
    """
    return await _work(ctx, p, "restart")


@method(
    "POST",
    "/nodes/{node}/services/{service}/reload",
    permission=MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
)
async def reload(ctx: Context, p: ServicePath) -> Work:
    """Make a service on a node reload its configuration.

    If the reload fails or is not supported, the service is restarted. pvedaemon is always restarted.
    """
    return await _work(ctx, p, "reload")


@method("POST", "/kvorum/nodes/{node}/ha/enable", permission=MODIFY, where=Where.NODE, protected=True)
async def enable_ha(ctx: Context, p: NodePath) -> None:
    """Start the HA services pve-ha-lrm and pve-ha-crm on a node, now and at every boot."""
    await ctx.service(ServiceControl).enable(services.HA)


async def _work(ctx: Context, p: ServicePath, verb: services.Verb) -> Work:
    control = ctx.service(ServiceControl)
    unit = (await control.states([p.service]))[p.service]
    if unit.load == "not-found":
        raise KvorumError(
            f"service '{p.service}' is not installed on node '{p.node}': unit {unit.name} does not exist"
        )

    async def run(log: TaskLog) -> None:
        log.line(f"{verb} {unit.name}")
        await control.act(verb, p.service, log.line)

    return Work(f"srv{verb}", p.service, run)
