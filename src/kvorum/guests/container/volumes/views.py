"""Mounts copies of a container's volumes for reading, such as a point in time or a backup's blocks::

    async with views.mounted(config, {"rootfs": Export(socket, "rootfs")}) as view:
        await inside.copy(view.tree, target, log)

The layers are: ext4 → loop device → NBD device or nbdfuse → qcow2 overlay → export. The overlay takes
the writes with which ext4 replays its journal, and is thrown away. The mounts exist only in the namespace of
a process (``views_main``), which ends with pvedaemon.

The kernel trusts what it mounts. So an export must have blocks that only a node's kernel has written.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import secrets
import socket
import tempfile
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import IO

from kvorum.core.guest_errors import GuestError
from kvorum.core.programs import PIPE, Ending, Process, worker
from kvorum.core.recovery import Finisher, Log, Pending, Urgency
from kvorum.core.sandbox import ENDING
from kvorum.guests.container import inside
from kvorum.guests.container.volumes import devices, kernel_nbd, model, programs
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.blocks.nbd import NbdClient
from kvorum.storage.host.guest_devices import BACKEND
from kvorum.storage.host.own_thread import in_own_thread

MOUNT_DEADLINE_S = 600.0
_END_S = 10.0


@dataclass(frozen=True, slots=True)
class Export:
    """A volume on an NBD server, which may be read-only."""

    socket: Path
    name: str


@dataclass(frozen=True, slots=True)
class View:
    """The mounted copies. Only the jail can reach them."""

    tree: inside.Tree
    used_bytes: int


class Views:
    """Mounts copies of volumes on this node. ``directory`` gets sockets, and ``scratch`` the overlays."""

    def __init__(self, directory: Path, scratch: Path) -> None:
        self._directory = directory
        self._scratch = scratch
        self._prefix = f"{BACKEND}-view:{directory}:"
        self._open: set[str] = set()
        self.finisher = Finisher(
            "mounted copies of containers", self._remove_stale, self._pending, asyncio.Event(),
            Urgency.BEFORE_REQUESTS, needs_quorum=False,
        )  # fmt: skip

    @contextlib.asynccontextmanager
    async def mounted(self, config: ContainerConfig, exports: Mapping[str, Export]) -> AsyncIterator[View]:
        """Mount the exports, whose keys are those of ``config.mounts``. Raises ``GuestError``."""
        self._open.add(name := secrets.token_hex(4))
        stack = contextlib.AsyncExitStack()
        try:
            try:
                async with asyncio.timeout(MOUNT_DEADLINE_S):
                    view = await self._mount(stack, name, config, exports)
            except OSError as error:  # includes the timeout
                reason = str(error) or f"they did not answer within {MOUNT_DEADLINE_S:g} s"
                raise GuestError(f"the container's volumes can't be read: {reason}") from error
            yield view
        finally:
            self._open.discard(name)
            stack.push_async_callback(self._remove_stale, None)  # first, so that no reader waits for a device
            await asyncio.shield(stack.aclose())

    async def _mount(
        self,
        stack: contextlib.AsyncExitStack,
        name: str,
        config: ContainerConfig,
        exports: Mapping[str, Export],
    ) -> View:
        folder, address = self._directory / "mounts", self._directory / f"{name}.nbd"
        for each in (self._directory, folder, self._scratch):
            each.mkdir(0o700, parents=True, exist_ok=True)
        output = stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
        await self._serve_overlays(stack, name, address, exports, output)
        targets = {key: config.mounts[key].path for key in exports}
        order = {"folder": str(folder), "address": str(address), "backend": self._prefix + name}
        main = worker(f"{__name__}_main", json.dumps({**order, "targets": targets}))
        command = ["unshare", "--mount", "--propagation=slave", *main]
        holder = Process(command, stdin=PIPE, stderr=output, ending=Ending(None, _END_S))
        await stack.enter_async_context(holder)
        if not (line := await holder.stdout.readline()):
            output.seek(0)
            said = output.read(1 << 16).decode(errors="replace").strip().splitlines()
            raise GuestError(f"the container's volumes can't be read: {' / '.join(said[-3:])}")
        for path in self._files():
            if path.name.startswith(name):
                path.unlink()
        found, shifted = json.loads(line), inside.Owners.shifted(config.id_map)
        volumes = {
            targets[key]: inside.Volume(
                folder / key, shifted if model.is_shifted(owner, config.id_map) else inside.UNSHIFTED
            )
            for key, owner in found["owners"].items()
        }
        return View(
            inside.Tree(volumes.pop("/"), volumes, holder.pid, is_privileged=not config.id_map),
            found["used_bytes"],
        )

    async def _serve_overlays(
        self,
        stack: contextlib.AsyncExitStack,
        name: str,
        address: Path,
        exports: Mapping[str, Export],
        output: IO[bytes],
    ) -> None:
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(str(address))
            listener.listen()
            nodes = {}
            for key, export in exports.items():
                overlay = str(self._scratch / f"{name}.{key}.qcow2")
                size_bytes = await in_own_thread(partial(_size_of, export))
                await programs.run("qemu-img", "create", "-qf", "qcow2", overlay, str(size_bytes))
                server = {"type": "unix", "path": str(export.socket)}
                nodes[key] = {
                    "driver": "qcow2",
                    "file": {"driver": "file", "filename": overlay, "cache": {"no-flush": True}},
                    "backing": {"driver": "nbd", "server": server, "export": export.name, "read-only": True},
                }
            options = [f"id={key},node-name={key},name={key},writable=on" for key in nodes]
            command = await storage_daemon.command(nodes, (), ("setpriv", "--pdeathsig", "KILL"))
            command += storage_daemon.arguments(listener.fileno(), nodes, options, (), "", "")
            await stack.enter_async_context(
                Process(command, stdout=output, stderr=output, pass_fds=[listener.fileno()], ending=ENDING)
            )

    def _files(self) -> list[Path]:
        return [*self._directory.glob("*.nbd"), *self._scratch.glob("*.qcow2")]

    def _stale(self) -> tuple[list[Path], list[str]]:
        """Returns the files and the backends of NBD devices that belong to no open view."""
        backends = (devices.attribute(path.name, "backend") for path in devices.SYS_BLOCK.glob("nbd*"))
        own = [each for each in backends if each.startswith(self._prefix)]
        return (
            [path for path in self._files() if path.name.partition(".")[0] not in self._open],
            [each for each in own if each.removeprefix(self._prefix).partition(".")[0] not in self._open],
        )

    async def _pending(self) -> Sequence[Pending]:
        return [Pending("a copy of a container's volume is still attached")] if any(self._stale()) else []

    async def _remove_stale(self, log: Log | None) -> None:
        files, backends = self._stale()
        for path in files:
            path.unlink(missing_ok=True)
        for backend in backends:
            with contextlib.suppress(OSError):  # its process has been quicker
                await in_own_thread(partial(kernel_nbd.disconnect, backend))


def _size_of(export: Export) -> int:
    with NbdClient(export.socket, export.name) as client:
        return client.size
