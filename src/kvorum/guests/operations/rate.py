"""Computes the bandwidth limit for copying disks or memory, and keeps to it.

The result depends on the limit in the request, the limits of the storages, and the cluster's limit.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping

from kvorum.api.declaration import Context
from kvorum.core.errors import ParameterError
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.model.fit import target_storage
from kvorum.storage import StorageConfig, Storages
from kvorum.storage.bandwidth import UsedStorage
from kvorum.storage.bandwidth import rate_kib_s as rate_of
from kvorum.store import Store
from kvorum.store.options import cluster_option


class RateLimiter:
    """A rate limit in bytes per second that several threads share. 0 means no limit."""

    def __init__(self, bytes_s: float) -> None:
        self._bytes_s = bytes_s
        self._free_at = time.monotonic()

    def wait(self, size: int) -> None:
        """Block until ``size`` more bytes may be sent."""
        if self._bytes_s:
            now = time.monotonic()
            self._free_at = max(self._free_at, now) + size / self._bytes_s
            time.sleep(max(0.0, self._free_at - now))


def rate_kib_s(ctx: Context, operation: str, requested: int | None, storages: Iterable[str]) -> int:
    """Returns the bandwidth limit for a copy that uses these storages, in KiB/s; 0 for no limit.

    ``operation`` selects the entry of the ``bwlimit`` options, such as ``restore``. ``requested`` is the
    limit that the user has asked for, if any.

    If ``storages`` is empty, the cluster's limit applies, and a user needs ``Sys.Modify`` to exceed it.

    Raises ``StorageError`` for a storage that does not exist.
    """
    return limit_kib_s(ctx.store, ctx.service(Storages).config(), operation, requested, storages, ctx.allowed)


def limit_kib_s(
    store: Store,
    config: StorageConfig,
    operation: str,
    requested: int | None,
    storages: Iterable[str],
    allowed: Callable[[str, str], bool],
) -> int:
    """Like ``rate_kib_s``. ``allowed`` returns whether the user has a privilege on a path."""
    used = [
        UsedStorage(
            config.get(name).options.get("bwlimit", ""), allowed(f"/storage/{name}", "Datastore.Allocate")
        )
        for name in sorted(set(storages))
    ] or [UsedStorage("", allowed("/", "Sys.Modify"))]
    return rate_of(operation, requested, cluster_option(store, "bwlimit"), used)


def copied_storages(
    config: GuestConfig, storages: StorageConfig, targets: Mapping[str, str] | None = None
) -> list[str]:
    """Returns the storages that a migration reads or writes when it copies the guest's volumes.

    ``targets`` is the parsed parameter ``targetstorage``. A target storage that does not exist is left out,
    because the migration reports that error itself.
    """
    copied: set[str] = set()
    for source in {
        ref.volume.storage for ref in volume_references(config) if not ref.snapshot or ref.is_owned
    }:
        shared = storages.get(source).shared
        target = target_storage(targets or {}, source, shared=shared)
        if not shared or target != source:
            copied |= {source, target}
    return [entry.id for entry in storages.entries if entry.id in copied]


def _volume(key: str, source: str) -> VolumeId:
    try:
        return VolumeId.parse(source)
    except ValueError:
        text = f"import-from: '{source}' is neither an absolute path nor a volume (STORAGE:NAME)"
        raise ParameterError({key: text}) from None


def import_rates_kib_s(ctx: Context, settings: Mapping[str, str], requested: int | None) -> dict[str, int]:
    """Returns the bandwidth limit in KiB/s for each drive that has the option ``import-from``, by key.

    Imports use the limit that is configured for ``restore``, as in Proxmox VE's API schema. Raises
    ``ParameterError`` if ``import-from`` is neither an absolute path nor a volume.
    """
    rates = {}
    for key, value in settings.items():
        if not is_disk_key(key):
            continue
        disk = Disk.parse(value)
        source = disk.options.get("import-from", "")
        if source and disk.volume is not None:
            from_storage = [] if source.startswith("/") else [_volume(key, source).storage]
            rates[key] = rate_kib_s(ctx, "restore", requested, [disk.volume.storage, *from_storage])
    return rates
