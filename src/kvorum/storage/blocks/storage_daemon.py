"""Serves disk images over NBD when no guest's QEMU has them open.

Each call of ``serving`` starts a separate qemu-storage-daemon, in a sandbox.
"""

from __future__ import annotations

import contextlib
import re
import shutil
import socket
import tempfile
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from signal import SIGTERM
from types import MappingProxyType
from typing import Any

import msgspec

from kvorum.core import programs
from kvorum.core.guest_errors import GuestError
from kvorum.core.keep.permit import Permit, Thing
from kvorum.core.programs import Ending, Process
from kvorum.core.sandbox import Sandbox
from kvorum.storage import Source
from kvorum.storage.images import qemu_img
from kvorum.storage.images.protocol import has_file, protocol_options

PROGRAM = "qemu-storage-daemon"
_DIE_WITH_PARENT = ("setpriv", "--pdeathsig", "TERM")
"""A command prefix that terminates qemu-storage-daemon if our process dies.

Otherwise qemu-storage-daemon would keep its disk images locked.
"""
MEMORY_BYTES = 16 << 30
"""The limit for the address space of data. It counts the stacks of all threads and coroutines in full."""
INSTALLATION: tuple[Path, ...] = ()
"""The folders of a QEMU that is not installed below /usr."""
GRACE_S = 30.0
"""qemu-storage-daemon closes its images at SIGTERM. Nobody else may open them before its end."""
SNAPSHOT_S = 110.0
"""The deadline for a command of ``take_snapshot`` or ``delete_snapshot``."""
Command = tuple[str, Mapping[str, object]]
Nodes = Mapping[str, Mapping[str, Any]]
_KEYS = re.compile(r"^tls-creds-psk,.*\bdir=([^,]+)")
_ENVIRONMENT = {"LC_ALL": "C", **programs.reusing_memory(32, 64)}


async def command(nodes: Nodes, objects: Iterable[str], prefix: Sequence[str] = ()) -> list[str]:
    """Returns the words that run a qemu-storage-daemon in a sandbox that has only what its arguments name.

    ``prefix`` is a program that runs before it, in the sandbox. Raises ``KvorumError``.
    """
    if (program := shutil.which(PROGRAM)) is None:
        raise GuestError(f"'{PROGRAM}' is not installed; install the package qemu-system-common")
    reads: list[str | Path] = [program, *(found[1] for each in objects if (found := _KEYS.search(each)))]
    writes: list[str | Path] = []
    has_network = False
    for top in nodes.values():
        for part, is_written in _parts(top, not top.get("read-only")):
            has_network |= part.get("driver") in ("nbd", "rbd")
            reads += [part["conf"]] if "conf" in part else []
            reads += [part["path"]] if part.get("type") == "unix" else []
            (writes if is_written else reads).extend([part["filename"]] if "filename" in part else [])
            if part.get("driver") == "qcow2" and "filename" in part.get("file", ()):
                reads += await qemu_img.bases(Path(part["file"]["filename"]), "qcow2")
    box = Sandbox(
        memory_bytes=MEMORY_BYTES, reads=[*reads, *INSTALLATION], writes=writes, opens_any_owner=True,
        has_network=has_network, is_server=True,
    )  # fmt: skip
    return box.command([*prefix, "env", *(f"{key}={value}" for key, value in _ENVIRONMENT.items()), program])


def _parts(options: Mapping[str, Any], is_written: bool) -> Iterator[tuple[Mapping[str, Any], bool]]:
    """Yields a block node and all below it, each with whether QEMU may write to it."""
    yield options, is_written
    for role, child in options.items():
        if isinstance(child, Mapping):
            yield from _parts(child, is_written and role != "backing")


def node(
    source: Source, *, read_only: bool = True, direct: bool = False, active: bool = True
) -> dict[str, Any]:
    """Returns the ``--blockdev`` options that open an image as a block node, ``direct`` with O_DIRECT.

    A node that is not ``active`` needs QEMU 10. Another process may change its image until it is activated.
    """
    file: dict[str, object] = {**protocol_options(source.path), "read-only": read_only, "discard": "unmap"}
    if not has_file(source.path):
        file["cache"] = {"direct": True}  # nobody would learn that librbd's cache can't be written
    elif direct:
        file["cache"] = {"direct": True}
    if not source.locking:
        file["locking"] = "off"
    # The file must be inactive too. Otherwise QEMU keeps its old size, and reads zeroes beyond that.
    state = {} if active else {"active": False}
    return {
        "driver": source.format,
        "read-only": read_only,
        "discard": "unmap",
        "file": file | state,
        **state,
    }


def arguments(
    listener: int,
    nodes: Mapping[str, Mapping[str, object]],
    exports: Iterable[str],
    objects: Iterable[str],
    credentials: str,
    monitor: str,
) -> list[str]:
    """Returns the arguments of a qemu-storage-daemon that serves NBD on the descriptor ``listener``.

    ``exports`` has the options of each export, and ``monitor`` those of a socket for QMP, or "". The others
    are as in ``serving``.
    """
    line = [word for options in objects for word in ("--object", options)]
    for name, options in nodes.items():
        line += ["--blockdev", msgspec.json.encode({**options, "node-name": name}).decode()]
    tls = f",tls-creds={credentials}" if credentials else ""
    line += ["--nbd-server", f"addr.type=fd,addr.str={listener},max-connections=0{tls}"]
    line += [word for options in exports for word in ("--export", f"type=nbd,{options}")]
    if monitor:
        line += ["--chardev", f"socket,id=control,{monitor}", "--monitor", "chardev=control"]
    return line


def take_snapshot(nodes: Iterable[str], name: str) -> list[Command]:
    """Returns the QMP commands that take a snapshot inside some qcow2 images, at one instant."""
    data = [{"device": each, "name": name} for each in nodes]
    actions = [{"type": "blockdev-snapshot-internal-sync", "data": each} for each in data]
    return [("transaction", {"actions": actions})]


def delete_snapshot(nodes: Mapping[str, str], name: str, permit: Permit) -> list[Command]:
    """Returns the QMP commands that delete a snapshot inside some qcow2 images.

    ``nodes`` has each block node's volume id. Raises ``NotPermitted``.
    """
    permit.check(*(Thing.of_snapshot(volume, name) for volume in nodes.values()))
    return [("blockdev-snapshot-delete-internal-sync", {"device": each, "name": name}) for each in nodes]


@contextlib.contextmanager
def listening(path: Path) -> Iterator[socket.socket]:
    """Create a listening Unix socket at ``path``, replacing any old one.

    Only the current user can connect to the socket. Pass it to the function ``serving``.
    """
    _prepare_socket_path(path)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(path))
        try:
            path.chmod(0o600)
            server.listen()
            yield server
        finally:
            path.unlink(missing_ok=True)


def _prepare_socket_path(path: Path) -> None:
    """Create the socket's directory, and remove an old socket. This call blocks."""
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    path.unlink(missing_ok=True)


@contextlib.asynccontextmanager
async def serving(
    server: socket.socket,
    nodes: Mapping[str, Mapping[str, object]],
    *,
    objects: Sequence[str] = (),
    credentials: str = "",
    control: socket.socket | None = None,
    bitmaps: Mapping[str, tuple[str, str]] = MappingProxyType({}),
    grace_s: float = GRACE_S,
) -> AsyncIterator[None]:
    """Run a qemu-storage-daemon that exports block nodes over NBD until the ``with`` block ends.

    - ``server`` is the listening socket.
    - ``nodes`` maps each export's name to the options of its block node.
    - ``objects`` are additional QEMU objects, such as TLS keys.
    - ``credentials`` is the id of the TLS credentials that clients need.
    - ``control`` is one end of a socket pair for QMP commands.
    - ``bitmaps`` maps exports to the block node and the name of a dirty bitmap that goes with them.
    - ``grace_s`` is how long the daemon may take to end before it is killed.

    The qemu-storage-daemon may fail, for example because it can't open an image. If the ``with`` block then
    raises ``GuestError``, the program's output is added to that error.
    """
    exports = [
        f"id={name},node-name={name},name={name},writable={'off' if options.get('read-only') else 'on'}"
        + (",bitmaps.0.node={},bitmaps.0.name={}".format(*bitmaps[name]) if name in bitmaps else "")
        for name, options in nodes.items()
    ]
    # A listening socket for QMP is unreliable: QEMU 7.2 may break the handshake of a client that connects
    # while the daemon is starting.
    monitor = f"fd={control.fileno()}" if control is not None else ""
    line = arguments(server.fileno(), nodes, exports, objects, credentials, monitor)
    inherited = [server] if control is None else [server, control]
    start = await command(nodes, objects, _DIE_WITH_PARENT)
    ending = Ending(SIGTERM, grace_s, patience_s=None)
    with tempfile.TemporaryFile() as output:
        descriptors = [passed_socket.fileno() for passed_socket in inherited]
        try:
            process = Process(
                [*start, *line], pass_fds=descriptors, stdout=output, stderr=output, ending=ending
            )
        except OSError as error:
            raise GuestError(f"'{PROGRAM}' can't be run: {error.strerror}") from error
        for passed_socket in inherited:
            passed_socket.close()  # now only the daemon has the socket open, so clients notice if it dies
        try:
            yield
        except GuestError as error:
            if process.poll():
                output.seek(0)
                reason = output.read(4096).decode(errors="replace").strip().removeprefix(f"{PROGRAM}: ")
                raise GuestError(f"{error}: {reason}") from error
            raise
        finally:
            await process.end()
