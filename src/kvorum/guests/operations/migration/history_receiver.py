"""Rebuilds a volume's snapshots on a migration's target. ``history_sender`` is the other side.

This happens before the guest's QEMU starts here. A qemu-storage-daemon serves the volume for each state.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from kvorum.core import durable, transfer_ports
from kvorum.core.guest_errors import GuestError
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.guests.operations.migration.request import Answer, Change
from kvorum.guests.operations.migration.session import Session
from kvorum.guests.qemu import secret
from kvorum.guests.qemu.disks import node_name
from kvorum.guests.qemu.host_resources import PlainHostResources
from kvorum.storage import Source, Storages
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.roles.disks import GuestDisks
from kvorum.storage.roles.snapshots import Snapshots


async def change(storages: Storages, session: Session, wanted: Change, address: str, run_dir: Path) -> Answer:
    """Close the volume that is served, and carry out ``wanted``. Raises ``KvorumError``."""
    request, stack = session.request, session.serving
    if wanted.key not in (disk.key for disk in request.disks if disk.history):
        raise GuestError(f"{request.label}: {wanted.key} is not migrated with snapshots")
    await stack.aclose()
    kind = storages.of(volume := session.volumes[wanted.key])
    permit = rules.scratch([Thing.of_volume(volume)])  # the migration has made the volume
    if wanted.take:
        await Snapshots.of(kind).snapshot(volume, wanted.take)
    if wanted.roll_back:
        await Snapshots.of(kind).rollback(volume, wanted.roll_back, permit)
    if wanted.delete:
        await Snapshots.of(kind).delete_snapshot(volume, wanted.delete, permit)
    if wanted.size > await kind.size(volume):
        await GuestDisks.of(kind).grow(volume, wanted.size)
    if not wanted.serve:
        return Answer(address=address)
    return Answer(address=address, disk_port=await serve(storages, session, [wanted.key], address, run_dir))


async def serve(
    storages: Storages, session: Session, keys: Sequence[str], address: str, run_dir: Path
) -> int:
    """Let the source write to these new volumes, until ``session.serving`` is closed. Returns the port."""
    request, stack, nodes = session.request, session.serving, {}
    for key in keys:
        opened = await stack.enter_async_context(
            storages.volumes.writing(session.volumes[key], "a migration")
        )
        nodes[node_name(key)] = storage_daemon.node(Source(opened.path, opened.format), read_only=False)
    stack.callback(secret.remove, folder := secret.helpers_folder(run_dir, request.vmid))
    await durable.in_thread(secret.write, folder, PlainHostResources(), 0, request.key)
    server = stack.enter_context(transfer_ports.listen(address))
    port = int(server.getsockname()[1])
    serving = storage_daemon.serving(
        server, nodes, objects=[secret.option(folder, "server")], credentials="tls"
    )
    await stack.enter_async_context(serving)
    return port
