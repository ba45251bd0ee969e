"""Gives a package file of Kvorum to all nodes, so that the cluster's update installs it.

The node that has received the file asks every node whether it needs that version. Those nodes then fetch the
file from it, and check it themselves (``node.updates.package_file``).
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import os
import stat
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path
from typing import BinaryIO

import msgspec

from kvorum.api.declaration import Peers, TaskLog, Work
from kvorum.api.tasks.remote import ASK_TIMEOUT_S
from kvorum.core.errors import Conflict, KvorumError, NoQuorum
from kvorum.node.updates.package_file import Arrived, PackageFile
from kvorum.node.updates.service import Updates
from kvorum.store import Store
from kvorum.workflows.rolling_update import stored
from kvorum.workflows.rolling_update.record import State

TASK = "clusterpackage"
NODE_PATH = "/kvorum/nodes/{node}/update-package"
PART_PATH = "/kvorum/nodes/{node}/update-package-part"
PART_BYTES = 1 << 20
FETCH_S = 120.0
"""How long one node may take to fetch and check the file. pveproxy waits no longer for an answer."""
CLEAN_UP_EVERY_S = 3600.0


class Standing(msgspec.Struct, frozen=True):
    """How a version compares with a node's Kvorum. ``need`` is the result of ``PackageFiles.compare``."""

    installed: str
    need: int


def takers(version: str, standings: Mapping[str, Standing]) -> list[str]:
    """Returns the nodes that need a version. Raises ``KvorumError`` for a downgrade, or if none needs it."""
    for node, standing in standings.items():
        if standing.need < 0:
            raise KvorumError(
                f"The file has Kvorum {version}, but {node} has {standing.installed} already, and an update "
                "never downgrades; give a newer package."
            )
    if not (nodes := [node for node, standing in standings.items() if standing.need]):
        raise KvorumError(
            f"All online nodes have Kvorum {version} already; give a package with a higher version."
        )
    return nodes


async def file_chunks(path: Path) -> AsyncIterator[bytes]:
    """Yields the content of a file on this node. Raises ``KvorumError``."""
    try:
        with await asyncio.to_thread(_open_regular, path) as file:
            while chunk := await asyncio.to_thread(file.read, PART_BYTES):
                yield chunk
    except OSError as error:
        raise KvorumError(f"Can't read '{path}': {error.strerror}.") from None


def _open_regular(path: Path) -> BinaryIO:
    if not stat.S_ISREG(path.stat().st_mode):  # opening a pipe would wait for ever
        raise KvorumError(f"'{path}' is not a file; give the file kvorum_VERSION_amd64.deb.")
    return path.open("rb")


class Spreader:
    """Sends and fetches package files. The methods raise ``KvorumError``."""

    def __init__(self, store: Store, peers: Peers, updates: Updates) -> None:
        self._store, self._peers, self._updates, self._files = store, peers, updates, updates.package_files
        self._sending: Arrived | None = None

    async def offer(self, chunks: AsyncIterator[bytes], sha256: str | None) -> Work:
        """Receive and check a file. Returns the task that gives it to the nodes."""
        self._updates.require_own_host()
        self._check_cluster()
        arrived = await self._files.receive(chunks, sha256)
        version, online = arrived.package.version, self._store.membership.online
        try:
            nodes = takers(version, {node: await self._ask(node, version) for node in online})
        except BaseException:
            await self._files.discard(arrived)
            raise

        async def run(log: TaskLog) -> None:
            try:
                self._check_cluster()
                await self._send(arrived, nodes, log)
            finally:
                await self._files.discard(arrived)
            for node in sorted(set(self._store.membership.nodes) - set(online)):
                log.warn(f"{node} is offline, and lacks the file; give the file again when {node} is back")

        return Work(TASK, "", run)

    def _check_cluster(self) -> None:
        if not self._store.membership.quorate:
            raise NoQuorum("The cluster has no quorum, so its package file can't change; see 'pvecm status'.")
        if (record := stored.read_usable(self._store)) is not None and record.state is State.RUNNING:
            raise Conflict("An update of the cluster is running; let it finish, or pause it first.")
        if self._sending is not None:
            raise Conflict("A package file is being sent to the nodes; wait for that task.")

    async def _ask(self, node: str, version: str) -> Standing:
        path = NODE_PATH.format(node=node)
        try:
            answer = await self._peers.call(node, "GET", path, {"version": version}, timeout=ASK_TIMEOUT_S)
            return msgspec.json.decode(str(answer), type=Standing)
        except (KvorumError, msgspec.MsgspecError) as error:
            raise KvorumError(f"{node} can't take the file: {str(error).rstrip('.')}.") from None

    async def _send(self, arrived: Arrived, nodes: Sequence[str], log: TaskLog) -> None:
        package, self._sending = arrived.package, arrived
        request = {"source": self._store.node, **msgspec.structs.asdict(package)}
        log.line(f"The file has Kvorum {package.version}, and the SHA-256 checksum {package.sha256}")
        try:
            for count, node in enumerate(nodes):
                try:
                    await self._peers.call(node, "PUT", NODE_PATH.format(node=node), request, timeout=FETCH_S)
                except KvorumError as error:
                    with contextlib.suppress(KvorumError):  # the plan names a node that lacks the file
                        await self._remove_on(nodes[:count])
                    raise KvorumError(f"{node} can't take the file: {str(error).rstrip('.')}.") from None
                log.line(f"{node} has checked the file, and installs it with its next updates")
        finally:
            self._sending = None

    async def withdraw(self) -> None:
        """Delete the package file on all online nodes."""
        self._check_cluster()
        await self._remove_on(self._store.membership.online)

    async def _remove_on(self, nodes: Sequence[str]) -> None:
        failures = []
        for node in nodes:
            try:
                await self._peers.call(node, "DELETE", NODE_PATH.format(node=node), timeout=ASK_TIMEOUT_S)
            except KvorumError as error:
                failures.append(f"{node} still has the file: {str(error).rstrip('.')}.")
        if failures:
            raise KvorumError(" ".join(failures))

    # What other nodes ask of this node

    async def standing(self, version: str) -> Standing:
        """Returns how a version compares with this node's."""
        return Standing((await self._files.installed())[0], await self._files.compare(version))

    async def part(self, sha256: str, offset: int) -> str:
        """Returns a part of the file that this node is sending, in Base64."""
        if (sending := self._sending) is None or sending.package.sha256 != sha256:
            raise Conflict(f"{self._store.node} no longer sends this file")

        def read() -> bytes:
            with sending.path.open("rb") as file:
                return os.pread(file.fileno(), PART_BYTES, offset)

        try:
            return base64.b64encode(await asyncio.to_thread(read)).decode()
        except OSError as error:
            raise KvorumError(f"{self._store.node} can't read the file: {error.strerror}") from None

    async def fetch(self, source: str, package: PackageFile) -> None:
        """Fetch the file that another node is sending, check it, and keep it."""

        async def chunks() -> AsyncIterator[bytes]:
            for offset in range(0, package.size, PART_BYTES):
                path, request = PART_PATH.format(node=source), {"sha256": package.sha256, "offset": offset}
                yield base64.b64decode(
                    str(await self._peers.call(source, "GET", path, request, timeout=ASK_TIMEOUT_S))
                )

        self._updates.require_own_host()
        arrived = await self._files.receive(chunks(), package.sha256)
        try:
            found = arrived.package.version
            if found != package.version:
                raise KvorumError(f"The file has Kvorum {found}, not {package.version}.")
            takers(found, {self._store.node: await self.standing(found)})
            self._updates.installer.refuse_if_running()
            await self._files.keep(arrived)
        finally:
            await self._files.discard(arrived)

    async def remove(self) -> None:
        """Delete this node's package file."""
        self._updates.installer.refuse_if_running()
        await self._files.remove()

    async def clean_up(self) -> None:
        """Delete this node's file once it is installed or too old. An unfinished update keeps it."""
        record, last = stored.read_usable(self._store), await self._updates.installer.last()
        if last is None or last.status != "running":
            await self._files.clean_up(may_expire=record is None or record.is_over)
