"""Queries and controls the node's services through systemd, and maps their API names to units."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Literal

from kvorum.core.errors import DeadlineExceeded

if TYPE_CHECKING:
    from kvorum.core.systemd import Systemd, Unit

Verb = Literal["start", "stop", "restart", "reload"]

UNITS = {
    "chrony": "chrony.service",
    "corosync": "corosync.service",
    "cron": "cron.service",
    "ksmtuned": "ksmtuned.service",
    "postfix": "postfix.service",
    "pve-cluster": "pve-cluster.service",
    "pve-firewall": "pve-firewall.service",
    "pve-ha-crm": "pve-ha-crm.service",
    "pve-ha-lrm": "pve-ha-lrm.service",
    "pvedaemon": "pvedaemon.service",
    "pveproxy": "pveproxy.service",
    "spiceproxy": "spiceproxy.service",
    "sshd": "ssh.service",
    "syslog": "rsyslog.service",
    "systemd-journald": "systemd-journald.service",
    "systemd-timesyncd": "systemd-timesyncd.service",
}
"""Maps the API's service names to Debian's units. The API lists only installed services."""
ESSENTIAL = frozenset({"pve-cluster", "pvedaemon", "pveproxy"})
"""The API needs these services. It refuses to stop them, because it could not start them again."""
HA = ("pve-ha-lrm", "pve-ha-crm")
"""The services of high availability. They are disabled after the installation."""
STATE_DEADLINE_S = 5.0


def row(name: str, unit: Unit) -> dict[str, object]:
    """Returns a service's row for the API."""
    return {
        "service": name,
        "name": unit.name.removesuffix(".service"),
        "desc": unit.description or unit.name,
        "state": unit.sub,
        "active-state": unit.active,
        "unit-state": unit.file,
    }


class ServiceControl:
    """Queries and controls services through systemd. The first call opens the connection."""

    def __init__(self) -> None:
        self._systemd: Systemd | None = None
        self._connect_lock = asyncio.Lock()

    async def close(self) -> None:
        """Disconnect from systemd."""
        if self._systemd is not None:
            await self._systemd.close()
            self._systemd = None

    async def states(self, names: Iterable[str]) -> dict[str, Unit]:
        """Maps each service name to its unit's state. Raises ``SystemdError`` or ``DeadlineExceeded``."""
        service_names = list(names)
        systemd = await self._connected()
        try:
            async with asyncio.timeout(STATE_DEADLINE_S):
                units = await systemd.units([_unit(name) for name in service_names])
        except TimeoutError:
            raise DeadlineExceeded(f"systemd did not answer within {STATE_DEADLINE_S:g} s") from None
        return dict(zip(service_names, units, strict=True))

    async def act(self, verb: Verb, name: str, log: Callable[[str], None]) -> None:
        """Start, stop, restart or reload a service and wait for it. Raises ``SystemdError``."""
        systemd, unit = await self._connected(), _unit(name)
        if name == "pvedaemon" and verb in ("restart", "reload"):
            log("pvedaemon runs this task itself, so it restarts after the task has ended")
            asyncio.get_running_loop().call_later(0.5, self._restart_self, systemd, unit)
            return
        match verb:
            case "start":
                await systemd.start(unit)
            case "stop":
                await systemd.stop(unit)
            case "restart":
                await systemd.restart(unit)
            case "reload":
                await self._reload(systemd, unit, log)

    async def enable(self, names: Iterable[str]) -> None:
        """Start services now and at every boot. Raises ``SystemdError``."""
        systemd, units = await self._connected(), [_unit(name) for name in names]
        await systemd.enable(units)
        for unit in units:
            await systemd.start(unit)

    async def power(self, target: str) -> None:
        """Start a clean reboot or shutdown. ``target`` is ``reboot.target`` or ``poweroff.target``."""
        await (await self._connected()).power(target)

    async def _reload(self, systemd: Systemd, unit: str, log: Callable[[str], None]) -> None:
        from kvorum.core.systemd import ConnectionLost, SystemdError

        try:
            await systemd.reload(unit)
        except ConnectionLost:
            raise  # the reload may have succeeded, so a restart could needlessly interrupt the service
        except SystemdError as error:
            log(f"{error}; restarting it instead")
            await systemd.restart(unit)

    def _restart_self(self, systemd: Systemd, unit: str) -> None:
        self._restart_task = asyncio.ensure_future(systemd.enqueue_restart(unit))

    async def _connected(self) -> Systemd:
        from kvorum.core.systemd import Systemd

        async with self._connect_lock:
            if self._systemd is None:
                systemd = Systemd()
                await systemd.connect()
                self._systemd = systemd
            return self._systemd


def _unit(name: str) -> str:
    return UNITS.get(name, f"{name}.service")
