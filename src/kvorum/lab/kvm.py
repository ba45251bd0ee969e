"""Remembers whether KVM works on this host. If KVM is known to fail, the lab's nodes get no /dev/kvm.

On some hosts, /dev/kvm can be opened but guests hang. Each node tests for this fault when it boots
(``guests/qemu/accelerator.py``), and a failing test takes three seconds. All nodes share the host's kernel,
so the lab caches the first node's result until the host reboots.
"""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

import msgspec

from kvorum.guests.qemu.accelerator import Accelerator, current_boot_id
from kvorum.lab import cache

DEVICE = "/dev/kvm"
_RESULT_FILE = Path("run/kvorum/accelerator.json")
"""The file with the result of a node's KVM test, relative to the node's root directory."""


class _NodeResult(msgspec.Struct, frozen=True):
    """The result of a node's KVM test, as read from ``_RESULT_FILE``.

    The file's boot id is ignored, because a node's boot id differs from the host's.
    """

    result: Accelerator


class _CachedResult(msgspec.Struct, frozen=True):
    boot: str
    result: Accelerator


def runs_guests() -> bool:
    """Returns whether KVM can run guests on this host.

    Each node of a test cluster checks KVM when it boots. The result is ``True`` unless such a check has
    failed since the host's last reboot.
    """
    try:
        cached = msgspec.json.decode(_cache_file().read_bytes(), type=_CachedResult)
    except (FileNotFoundError, msgspec.MsgspecError):
        return True
    return cached.boot != current_boot_id() or cached.result.name == "kvm"


def cache_result(root: Path) -> None:
    """Copy the result of a running node's KVM test to the lab's cache.

    ``root`` is the node's root directory, and the node must have /dev/kvm. Does nothing if the node has no
    result yet.
    """
    try:
        node_test = msgspec.json.decode((root / _RESULT_FILE).read_bytes(), type=_NodeResult)
    except (FileNotFoundError, ProcessLookupError, msgspec.MsgspecError):
        return
    cache_file = _cache_file()
    cache_file.parent.mkdir(parents=True, exist_ok=True)
    descriptor, temp_path = tempfile.mkstemp(prefix=".accelerator-", dir=cache_file.parent)
    with os.fdopen(descriptor, "wb") as file:
        file.write(msgspec.json.encode(_CachedResult(current_boot_id(), node_test.result)))
    Path(temp_path).replace(cache_file)


def _cache_file() -> Path:
    return cache.cache_dir() / "accelerator.json"
