"""Takes an application from its image's name to a running container.

The container exists only after the pull. If a later step fails, the container is destroyed again. It stays
only if its own program has failed, because its log then says why.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from kvorum.api.declaration import Context, TaskLog, Work
from kvorum.api.declaration.caller import Caller
from kvorum.api.declaration.router import Router
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.core.reconciler import until
from kvorum.core.task_lines import result
from kvorum.guests.container import image_roots, inside
from kvorum.guests.container.from_template import FromTemplate, may_imply
from kvorum.guests.container.lxc.ports import listening_ports
from kvorum.guests.container.running import RunningContainer
from kvorum.guests.container.templates import application, oci
from kvorum.guests.container.templates.application import Folder, Port
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import addresses
from kvorum.guests.model.container_config import ROOT, ContainerConfig
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.container import image_change
from kvorum.guests.operations.container.creation import Creation, Plan
from kvorum.guests.operations.container.pulling import Pull, Source
from kvorum.guests.operations.destroy import destroy_work
from kvorum.guests.operations.volumes.settling import run_to_completion
from kvorum.host_network.vnets import stored
from kvorum.host_network.vnets.forwards import Forward
from kvorum.store import Store

_FORWARDS = "/kvorum/cluster/forwards"
_LOOK_S = 0.2


@dataclass(frozen=True, slots=True, kw_only=True)
class Application:
    """A request. ``config`` has no mount points, because their real paths are known only after unpacking."""

    config: ContainerConfig
    source: Source
    pull: Pull | None
    storage: str
    folders: Sequence[Folder]
    with_declared: bool
    ports: Sequence[Port]
    arguments: Sequence[str] | None
    pool: str
    start: bool


def port_refusal(store: Store, port: Port) -> str:
    """Says why a port of the nodes can't be forwarded, as far as the store knows; or returns ""."""
    new = Forward(port.protocol, port.outside, 0, port.inside)
    return new.clash(stored.forwards(store)) or new.refusal(stored.applied(store))


def _mounts(folders: Sequence[Folder], storage: str) -> dict[str, str]:
    return {f"mp{index}": folder.setting(storage) for index, folder in enumerate(folders)}


class Applications:
    """Runs this node's launches of applications."""

    def __init__(self, router: Router, caller: Caller, free_id: Callable[[Collection[int]], int]) -> None:
        """``free_id`` returns the next free guest id that is not among its argument."""
        self._router, self._caller, self._free_id = router, caller, free_id
        self._taken: list[int] = []

    def next_id(self) -> int:
        """Returns an id that no guest and no launch has. Call ``work`` before the next ``await``."""
        return self._free_id(self._taken)

    async def call(self, ctx: Context, verb: str, path: str, parameters: Mapping[str, object]) -> Any:
        """Call a method of a higher package, with the rights of the caller in ``ctx``."""
        match, pairs = self._router.match(verb, path), [(key, str(each)) for key, each in parameters.items()]
        await match.load()
        self._caller.authorise(match, ctx.identity, pairs)
        return await self._caller.call(match, ctx.identity, pairs)

    async def work(self, ctx: Context, app: Application) -> Work:
        """Check all that needs no pull, and return the task. Raises ``KvorumError``."""
        vmid = app.config.vmid
        self._taken.append(vmid)
        try:
            whole = app.config.edit(_mounts(app.folders, app.storage))
            await Creation(ctx).work(Plan(whole, FromTemplate(Path()).fill, pool=app.pool, start=app.start))
            if app.pull is None:
                await app.source.read(ctx)
        except BaseException:
            self._taken.remove(vmid)
            raise

        async def run(log: TaskLog) -> None:
            try:
                if app.pull is not None:
                    await app.pull(log)
                elif app.source.reference and "@" not in app.source.reference:
                    log.line(f"using the earlier pull of {app.source.reference}; --refresh 1 pulls it anew")
                image = await _create(ctx, app, log)
            finally:
                self._taken.remove(vmid)
            await self._bring_up(ctx, app, image, log)

        return Work("vzcreate", str(vmid), run, on_skipped=lambda: self._taken.remove(vmid))

    async def _bring_up(self, ctx: Context, app: Application, image: oci.Image, log: TaskLog) -> None:
        manager, vmid, label = ctx.service(GuestManager), app.config.vmid, app.config.label
        try:
            forwards = [await self._forward(ctx, vmid, port) for port in app.ports]
            if app.start:
                await power.start(manager, vmid, ctx.identity.name, log)
        except KvorumError:
            if not manager.crashes.current(vmid):
                await run_to_completion(_remove(ctx, vmid, log))
                raise
        if not app.start:
            log.line(result(f"{label} is created; 'pct start {vmid}' starts it"))
            return
        ports = application.ports_in(image.process.ports)
        await _watch(manager, vmid, ports, log)
        if crashed := manager.crashes.current(vmid):
            raise GuestError(
                f"{label} is created, but {crashed.crash.reason}; 'pct logs {vmid}' shows its output, and "
                f"'pct set {vmid} --set-env NAME=VALUE' gives it a variable"
            ).because(ErrorCode.APPLICATION_FAILED, vmid=vmid)
        if manager.running(vmid) is None:
            log.warn(f"{label} has ended at once; 'pct logs {vmid}' shows its output")
        else:
            await _report(manager, vmid, ports, forwards, log)

    async def _forward(self, ctx: Context, vmid: int, port: Port) -> str:
        """Returns a line for the log."""
        parameters = {"vmid": vmid, "port": port.outside, "to-port": port.inside, "protocol": port.protocol}
        try:
            row = await self.call(ctx, "POST", _FORWARDS, parameters)
        except ParameterError as error:
            raise GuestError("; ".join(error.errors.values())) from None
        place = f"{row['reach']}:{port.outside}" if "reach" in row else f"the nodes' port {port.outside}"
        return f"{place} leads to its {port.protocol.upper()} port {port.inside}"


async def _create(ctx: Context, app: Application, log: TaskLog) -> oci.Image:
    archive, size_bytes, image = await app.source.read(ctx)
    template = FromTemplate(archive, reference=app.source.reference, has_volumes=True, implies=may_imply(ctx))
    declared = application.declared_folders(image.process) if app.with_declared else []
    arguments = (image.process.cmd or ()) if app.arguments is None else app.arguments
    command = oci.command_of(image.process, arguments, "give the program to run as its arguments")
    is_usual = [*arguments] == [*(image.process.cmd or ())]  # the page sends what it has proposed
    config = app.config if is_usual else app.config.edit({"entrypoint": command})

    async def fill(tree: inside.Tree, config: ContainerConfig, log: TaskLog) -> Mapping[str, str]:
        settings = await template.fill(tree, config, log)
        real = await image_roots.real_folders(tree, [each.path for each in (*declared, *app.folders)])
        folders = {
            path: replace(each, path=path)
            for each in declared
            if (path := real.get(each.path)) and application.is_lasting(path)
        }
        for each in app.folders:
            if each.path not in real:
                raise GuestError(f"'{each.path}' is a file in the image; give its folder a volume")
            folders[real[each.path]] = replace(each, path=real[each.path])
        try:  # the image chooses where its links lead
            checked = [replace(each, path=Folder.parse(f"1:{path}").path) for path, each in folders.items()]
        except ValueError as error:
            raise GuestError(f"a link in the image leads to no folder for a volume: {error}") from None
        return {**settings, **_mounts(checked, app.storage)}

    keys = frozenset({ROOT, *(f"mp{index}" for index in range(len(declared) + len(app.folders)))})
    plan = Plan(config, fill, app.source.template, size_bytes, pool=app.pool, qcow2=keys)
    await (await Creation(ctx).work(plan)).run(log)
    return image


async def _remove(ctx: Context, vmid: int, log: TaskLog) -> None:
    log.line(f"removing CT {vmid} again")
    try:
        operation = Operation(Kind.DESTROY, vmid, Origin.USER, purge=True)
        await (await destroy_work(ctx, operation, unreferenced=False, stop=True)).run(log)
    except KvorumError as error:
        log.warn(f"CT {vmid} stays: {error}; remove it with 'pct destroy {vmid}'")


async def _watch(manager: GuestManager, vmid: int, ports: Sequence[Port], log: TaskLog) -> None:
    """Wait a few seconds, in case the program fails. It counts as up once a declared port listens."""
    address, wanted = "", {port.inside for port in ports if port.protocol == "tcp"}

    async def is_decided() -> bool:
        nonlocal address
        if manager.running(vmid) is not None and not address and (address := await _address(manager, vmid)):
            log.line(f"CT {vmid} has the address {address}")
        if not isinstance(guest := manager.running(vmid), RunningContainer):
            return guest is None
        return bool(address and wanted and wanted & await asyncio.to_thread(listening_ports, guest.pid))

    with contextlib.suppress(TimeoutError):
        await until(is_decided, on=[manager.changes], every_s=_LOOK_S, within_s=image_change.WATCH_S)


async def _address(manager: GuestManager, vmid: int) -> str:
    """Returns a running container's IPv4 address, or ""."""
    if leased := next(addresses.leases_of(manager.store, manager.registry.container_config(vmid)), None):
        return str(leased[2].address)
    if isinstance(guest := manager.running(vmid), RunningContainer):
        with contextlib.suppress(KvorumError, TimeoutError):
            async with asyncio.timeout(10):
                cards = [each for each in await guest.cards.interfaces() if each["name"] != "lo"]
            return next((each["inet"].partition("/")[0] for each in cards if "inet" in each), "")
    return ""


async def _report(
    manager: GuestManager, vmid: int, ports: Sequence[Port], forwards: Sequence[str], log: TaskLog
) -> None:
    config, address = manager.registry.container_config(vmid), await _address(manager, vmid)
    leased = next(addresses.leases_of(manager.store, config), None)
    if leased and leased[1].is_private and ports and not forwards:
        log.line(
            f"Only the gateway's node and the guests of network '{leased[1].name}' reach that address. "
            f"For other machines, run 'pvecm forward add PORT {vmid} --to-port {ports[0].inside}'."
        )
    places = ", ".join(f"{address}:{each.inside}" + "/udp" * (each.protocol == "udp") for each in ports)
    where = f" at {places or address}" if address else ""
    log.line(result("; ".join([f"{config.label} ({config.hostname}) runs{where}", *forwards])))
