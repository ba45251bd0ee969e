"""Controls systemd over its D-Bus interface (man page org.freedesktop.systemd1)."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal, Self

from kvorum.core.errors import KvorumError

if TYPE_CHECKING:  # loaded by ``connect``, because pveproxy imports this module and never connects
    from dbus_fast import Message, Variant
    from dbus_fast.aio import MessageBus

_SERVICE = "org.freedesktop.systemd1"
_PATH = "/org/freedesktop/systemd1"
_MANAGER = "org.freedesktop.systemd1.Manager"
_BUS_SERVICE = "org.freedesktop.DBus"
_BUS_PATH = "/org/freedesktop/DBus"
_JOB_REMOVED_RULE = f"type='signal',sender='{_SERVICE}',interface='{_MANAGER}',member='JobRemoved'"
_REPLY_TIMEOUT_S = 30.0


class SystemdError(KvorumError):
    """systemd refused a request or did not answer it, or a job failed. The message says what failed."""


class ConnectionLost(SystemdError):
    """The connection to D-Bus ended during a request. The request may have taken effect."""

    def __init__(self, member: str) -> None:
        super().__init__(f"systemd: {member}: the connection to D-Bus is lost; see 'journalctl -u dbus'")


JobMode = Literal["replace", "fail"]
"""Whether a job cancels a waiting stop of its unit or of one that it requires, or is refused."""


@dataclass(frozen=True, slots=True)
class Unit:
    """The state of a unit, as systemd reports it."""

    name: str
    description: str
    load: str
    """The load state, such as ``loaded``, ``not-found`` or ``masked``."""
    active: str
    """The active state, such as ``active``, ``inactive``, ``failed`` or ``activating``."""
    sub: str
    """The sub-state, such as ``running``, ``dead`` or ``exited``."""
    file: str
    """The unit file state, such as ``enabled``, ``disabled`` or ``masked``.

    It is ``not-found`` if the unit does not exist.
    """


class Systemd:
    """A connection to systemd. Use it as an async context manager, or call ``connect`` and ``close``.

    If the connection is lost, the running calls raise ``ConnectionLost``. They may already have taken effect,
    so they are not retried. The next call reconnects.
    """

    def __init__(self) -> None:
        self._bus: MessageBus | None = None
        self._bus_lock = asyncio.Lock()
        self._disconnect_watcher: asyncio.Task[None] | None = None
        self._jobs: dict[str, asyncio.Future[str | None]] = {}
        """The awaited result of each job, by the job's path. ``None`` means that the connection ended."""
        self._unclaimed_results: dict[str, str] = {}

    async def __aenter__(self) -> Self:
        await self.connect()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def connect(self) -> None:
        """Connect to the system bus. Raises ``SystemdError`` if systemd can't be reached."""
        from dbus_fast import AuthError, BusType
        from dbus_fast.aio import MessageBus

        async with AsyncExitStack() as stack:
            try:
                bus = await MessageBus(bus_type=BusType.SYSTEM, auth_timeout=_REPLY_TIMEOUT_S).connect()
            except (OSError, EOFError, AuthError) as error:
                raise SystemdError(f"can't connect to systemd over D-Bus: {error}") from error
            stack.callback(bus.disconnect)
            bus.add_message_handler(self._on_signal)
            await _send(bus, _BUS_SERVICE, _BUS_PATH, _BUS_SERVICE, "AddMatch", "s", [_JOB_REMOVED_RULE])
            await _send(bus, _SERVICE, _PATH, _MANAGER, "Subscribe")
            stack.pop_all()
        self._bus = bus
        self._disconnect_watcher = asyncio.create_task(self._end_waits_on_disconnect(bus))

    async def close(self) -> None:
        """Close the connection. Jobs that still run are not stopped."""
        async with self._bus_lock:
            if self._bus is not None:
                self._bus.disconnect()
                self._bus = None
            if self._disconnect_watcher is not None:
                await asyncio.wait([self._disconnect_watcher], timeout=_REPLY_TIMEOUT_S)

    async def start(self, unit: str, *, timeout: float = 90.0, mode: JobMode = "replace") -> None:
        """Start a unit and wait until it has started. Raises ``SystemdError`` if that fails."""
        await self._run_unit_job("StartUnit", unit, timeout, mode)

    async def stop(self, unit: str, *, timeout: float = 90.0) -> None:
        """Stop a unit and wait until it has stopped."""
        await self._run_unit_job("StopUnit", unit, timeout)

    async def restart(self, unit: str, *, timeout: float = 90.0, mode: JobMode = "replace") -> None:
        """Restart a unit, or start it if it does not run, and wait until it has started."""
        await self._run_unit_job("RestartUnit", unit, timeout, mode)

    async def reload(self, unit: str, *, timeout: float = 90.0) -> None:
        """Make a unit reload its configuration. Raises ``SystemdError`` if that fails."""
        await self._run_unit_job("ReloadUnit", unit, timeout)

    async def enqueue_restart(self, unit: str) -> None:
        """Queue a unit's restart without waiting for it, so that a process can restart its own unit."""
        await self._call_manager("RestartUnit", "ss", [unit, "replace"])

    async def power(self, target: str) -> None:
        """Reboot or power off the host cleanly, as systemctl does.

        ``target`` is ``reboot.target`` or ``poweroff.target``.
        """
        await self._call_manager("StartUnit", "ss", [target, "replace-irreversibly"])

    async def units(self, names: Sequence[str]) -> list[Unit]:
        """Returns the state of each unit, in the order of ``names``.

        For a unit that does not exist, the field ``load`` is ``not-found``.
        """
        (rows,) = await self._call_manager("ListUnitsByNames", "as", [list(names)])
        rows_by_name = {row[0]: row for row in rows}
        units = []
        for name in names:
            row = rows_by_name.get(name, (name, "", "not-found", "inactive", "dead"))
            file_state = "not-found"
            if row[2] != "not-found":
                try:
                    (file_state,) = await self._call_manager("GetUnitFileState", "s", [name])
                except SystemdError:
                    file_state = "unknown"  # a transient unit has no file
            units.append(Unit(name, row[1], row[2], row[3], row[4], file_state or "unknown"))
        return units

    async def reset_failed(self, unit: str) -> None:
        """Forget earlier failures of a unit, so that its start limit does not prevent the next start."""
        try:
            await self._call_manager("ResetFailedUnit", "s", [unit])
        except SystemdError:
            return  # a unit that is not loaded has no failure to forget

    async def active_state(self, unit: str) -> str:
        """Returns a unit's state, such as ``active``, ``inactive``, ``failed`` or ``activating``."""
        (path,) = await self._call_manager("LoadUnit", "s", [unit])
        (value,) = await _send(
            await self._connected_bus(),
            _SERVICE,
            str(path),
            "org.freedesktop.DBus.Properties",
            "Get",
            "ss",
            [f"{_SERVICE}.Unit", "ActiveState"],
        )
        return str(value.value)

    async def is_running(self, unit: str) -> bool:
        """Returns whether a unit runs or is starting."""
        return await self.active_state(unit) in ("active", "activating", "reloading")

    async def enable(self, units: Sequence[str]) -> None:
        """Make units start at boot."""
        await self._call_manager("EnableUnitFiles", "asbb", [list(units), False, True])
        await self._call_manager("Reload")

    async def disable(self, units: Sequence[str]) -> None:
        """Disable units, so that they no longer start at boot."""
        await self._call_manager("DisableUnitFiles", "asb", [list(units), False])
        await self._call_manager("Reload")

    async def start_scope(
        self,
        name: str,
        pids: Sequence[int],
        *,
        description: str = "",
        properties: Mapping[str, Variant] | None = None,
        timeout: float = 30.0,
    ) -> None:
        """Move running processes into a new scope.

        ``name`` must end in ``.scope``. ``properties`` contains settings from systemd.resource-control(5).
        Its keys are the D-Bus names of the settings, as in ``{"CPUWeight": Variant("t", 100)}``.
        """
        from dbus_fast import Variant

        own = {"PIDs": Variant("au", list(pids)), "Description": Variant("s", description)}
        await self.start_transient(name, {**own, **(properties or {})}, timeout=timeout)

    async def start_transient(self, name: str, properties: Mapping[str, Variant], *, timeout: float) -> None:
        """Start a unit that has no file, and wait until it has started. Raises ``SystemdError``."""
        values = [[key, value] for key, value in properties.items()]
        await self._run_job(
            name, "StartTransientUnit", "ssa(sv)a(sa(sv))", [name, "fail", values, []], timeout
        )

    async def set_properties(self, unit: str, properties: Mapping[str, Variant]) -> None:
        """Change a running unit's properties without saving them. Raises ``SystemdError`` if that fails."""
        values = [[key, value] for key, value in properties.items()]
        await self._call_manager("SetUnitProperties", "sba(sv)", [unit, True, values])

    async def _run_unit_job(self, member: str, unit: str, timeout: float, mode: JobMode = "replace") -> None:
        await self._run_job(unit, member, "ss", [unit, mode], timeout)

    async def _run_job(
        self, unit: str, member: str, signature: str, body: Sequence[object], timeout: float
    ) -> None:
        (job,) = await self._call_manager(member, signature, body)
        future: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()
        if job in self._unclaimed_results:
            future.set_result(self._unclaimed_results.pop(job))
        self._jobs[str(job)] = future
        try:
            async with asyncio.timeout(timeout):
                result = await future
        except TimeoutError:
            raise SystemdError(f"{unit}: systemd did not finish the job within {timeout:g} s") from None
        finally:
            self._jobs.pop(str(job), None)
        if result is None:
            raise ConnectionLost(member)
        if result not in ("done", "skipped"):
            raise SystemdError(f"{unit}: {member} ended as '{result}'; see 'journalctl -u {unit}'")

    async def _call_manager(self, member: str, signature: str = "", body: Sequence[object] = ()) -> list[Any]:
        return await _send(await self._connected_bus(), _SERVICE, _PATH, _MANAGER, member, signature, body)

    async def _connected_bus(self) -> MessageBus:
        """Returns the connection to the bus. Reconnects first if needed."""
        async with self._bus_lock:
            if self._bus is None:
                raise SystemdError("not connected to systemd")
            if not self._bus.connected:
                await self.connect()
            return self._bus

    async def _end_waits_on_disconnect(self, bus: MessageBus) -> None:
        """Stop waiting for jobs when the connection ends, because the results may never arrive."""
        with suppress(Exception):  # dbus-fast raises whichever error ended the connection
            await bus.wait_for_disconnect()  # type: ignore[no-untyped-call]
        for future in self._jobs.values():
            if not future.done():
                future.set_result(None)

    def _on_signal(self, message: Message) -> None:
        from dbus_fast import MessageType

        if message.member != "JobRemoved" or message.message_type is not MessageType.SIGNAL:
            return
        _, job, _, result = message.body
        future = self._jobs.get(job)
        if future is None:
            self._unclaimed_results[job] = result
            while len(self._unclaimed_results) > 256:
                self._unclaimed_results.pop(next(iter(self._unclaimed_results)))
        elif not future.done():
            future.set_result(result)


async def _send(
    bus: MessageBus,
    destination: str,
    path: str,
    interface: str,
    member: str,
    signature: str = "",
    body: Sequence[object] = (),
) -> list[Any]:
    """Call a D-Bus method once, and return the body of its reply. Raises ``SystemdError``."""
    from dbus_fast import Message, MessageType

    message = Message(
        destination=destination,
        path=path,
        interface=interface,
        member=member,
        signature=signature,
        body=list(body),
    )
    try:
        async with asyncio.timeout(_REPLY_TIMEOUT_S):
            reply = await bus.call(message)
    except TimeoutError:
        raise SystemdError(
            f"systemd did not answer {member} within {_REPLY_TIMEOUT_S:g} s; see 'journalctl _PID=1'"
        ) from None
    except (OSError, EOFError) as error:
        raise ConnectionLost(member) from error
    if reply is None or reply.message_type is not MessageType.METHOD_RETURN:
        text = reply.body[0] if reply is not None and reply.body else "no answer"
        raise SystemdError(f"systemd: {member}: {text}")
    return list(reply.body)
