"""Copies a stopped guest's disks, or a running guest's unused volumes, to the target of a migration.

No QEMU on this node has these volumes open, so qemu-img copies them. It writes to the target's NBD exports,
and encrypts the data with the migration's TLS key.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path

from kvorum.api.declaration import TaskLog
from kvorum.core.ids import VolumeId
from kvorum.core.task_lines import detail
from kvorum.guests.operations.migration.request import Answer, Request
from kvorum.guests.qemu import secret
from kvorum.guests.qemu.disks import node_name
from kvorum.storage import Storages
from kvorum.storage.images.operations import convert


async def copy_disks(
    request: Request,
    keys: Sequence[str],
    answer: Answer,
    storages: Storages,
    key_folder: Path,
    log: TaskLog,
    rate_kib_s: int,
) -> None:
    """Copy the disks in ``keys`` to the target. Raises ``StorageError``. A cancellation ends the copy."""
    credentials = secret.option(key_folder, "client")
    disks = [disk for disk in request.disks if disk.key in keys]

    def report(number: int, fraction: float) -> None:
        done = sum(each.size for each in disks[:number]) + fraction * disks[number].size
        log.progress(done / (sum(each.size for each in disks) or 1))

    for number, disk in enumerate(disks):
        volume = VolumeId.parse(disk.volid)
        kind = storages.of(volume)
        target = (
            f"driver=nbd,server.type=inet,server.host={answer.address},server.port={answer.disk_port},"
            f"export={node_name(disk.key)},tls-creds=tls"
        )
        log.line(detail(f"copying {disk.key} '{volume}'"))
        is_zero = ["--target-is-zero"] if storages.of_any_node(disk.storage).is_sparse else []
        volume_size = await kind.size(volume)
        async with storages.volumes.reading(volume, "a migration") as source:
            await convert(
                source.path,
                source.format,
                ("-n", *is_zero, "--target-image-opts", target),
                size_bytes=disk.size if disk.size < volume_size else 0,
                objects=(credentials,),
                reads=(key_folder,),
                rate_bytes_s=rate_kib_s * 1024,
                progress=partial(report, number),
            )
