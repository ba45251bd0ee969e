"""Measures how long one request holds the event loop: ``python bench/event_loop.py [CASE…]``.

Each figure is the processor time of the longest callback in milliseconds, as the median of three rounds. It
includes the background work that the request causes, and the longest wait for a thread that holds the
interpreter. The cluster is the tests' three nodes in one process.
The baseline is the same request for an object of the usual size.

A case is a function in ``CASES``. It sets up the largest or the usual object, and returns its steps by name.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import itertools
import logging
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import firewall_files
from figures import median, show

from kvorum.core.background import cancelled_on_exit
from kvorum.core.guest_types import GuestType
from kvorum.core.memo import TextMemo
from kvorum.guests.model.config.document import Document
from kvorum.guests.operations.snapshots.undo import MAX_LINES, MAX_SNAPSHOTS
from kvorum.store.tree import MAX_FILE_BYTES

sys.path[:0] = [str(Path(__file__).parents[1] / folder) for folder in ("tests/shared", "packaging")]

ROUNDS = 3
USER = "bench@pve"
BACKGROUND_S = 0.3
Steps = Mapping[str, Callable[[], Awaitable[object]]]
_numbers = itertools.count(100)


@contextlib.contextmanager
def timed_callbacks() -> Iterator[list[float]]:
    """Yields a list that gets each callback's processor time, in milliseconds."""
    took, run = [0.0], asyncio.Handle._run

    def timed(handle: asyncio.Handle) -> None:
        began = time.thread_time()
        run(handle)
        took.append((time.thread_time() - began) * 1000)

    with patch.object(asyncio.Handle, "_run", timed):
        yield took


async def note_waits(took: list[float]) -> None:
    """Add the processor time that other threads take between two turns of the event loop."""
    while True:
        began = time.process_time() - time.thread_time()
        await asyncio.sleep(0.002)
        took.append((time.process_time() - time.thread_time() - began) * 1000)


async def longest_ms(step: Callable[[], Awaitable[object]]) -> float:
    """Returns the longest callback of a step and of the background work after it."""
    TextMemo.clear_all()
    with timed_callbacks() as took:
        async with cancelled_on_exit(asyncio.create_task(note_waits(took))):
            await asyncio.ensure_future(step())
            await asyncio.sleep(BACKGROUND_S)
    return max(took)


def container_settings(vmid: int, largest: bool) -> dict[str, str]:
    """Returns all mount points, devices and cards. Id maps fill the rest of the limit."""
    settings = {"rootfs": f"shared:{vmid}/vm-{vmid}-disk-256.raw,size=1G", "unprivileged": "1"}
    for n in range(256 if largest else 1):
        ranges = "".join(f"u:{i}:{i + n}:1;" for i in range(340 if largest and n < 9 else 1))
        settings[f"mp{n}"] = f"shared:{vmid}/vm-{vmid}-disk-{n}.raw,mp=/m{n},size=1G,idmap={ranges}"
        settings[f"dev{n}"] = f"/dev/ttyS{n}"
        settings[f"net{n % 32}"] = f"name=eth{n % 32},hwaddr=BC:24:11:00:00:{n:02X},ip=10.0.{n}.2/24"
    return settings


def vm_settings(vmid: int, largest: bool) -> dict[str, str]:
    """Returns all disks and cards, and many SSH keys."""
    settings = {"sshkeys": f"ssh-ed25519%20{'A' * 68}%0A" * (750 if largest else 1)}
    for bus, count in {"scsi": 31, "virtio": 16, "sata": 6, "ide": 4}.items():
        for n in range(count if largest else 1):
            settings[f"{bus}{n}"] = f"shared:{vmid}/vm-{vmid}-disk-{len(settings)}.raw,discard=on,size=1G"
    for n in range(32 if largest else 1):
        trunks = ";".join(map(str, range(2 + n, 440 + n if largest else 3)))
        settings[f"net{n}"] = f"virtio=BC:24:11:00:00:{n:02X},bridge=vmbr0,trunks={trunks}"
    return settings


async def guest(type: GuestType, cluster: Any, largest: bool) -> Steps:
    """Sets up a stopped guest under HA. The largest one has snapshots up to the store's limit for a file."""
    vmid = next(_numbers)
    settings_of = vm_settings if type is GuestType.VM else container_settings
    settings = settings_of(vmid, largest)
    part = "#a line of notes\n" * (500 if largest else 1)
    part += "".join(f"{key}: {value}\n" for key, value in sorted(settings.items()))
    snapshots = range(MAX_FILE_BYTES // (len(part) + 100) - 1 if largest else 1)
    text = part + "".join(f"\n[s{n}]\n{part}snaptime: {n}\n" for n in snapshots)
    return await steps_for(type, cluster, vmid, text, settings)


async def short_lines(cluster: Any, largest: bool) -> Steps:
    """Sets up a container whose file is full of empty lines of notes, as a restore writes them."""
    vmid = next(_numbers)
    settings = container_settings(vmid, largest=False)
    notes = {"description": "\n" * (MAX_FILE_BYTES // 3 - 6000 if largest else 1)}
    text = Document.parse("lxc.init.uid: 1\n" * (1000 if largest else 1)).edit(settings | notes).render()
    return await steps_for(GuestType.CONTAINER, cluster, vmid, text, settings)


async def many_snapshots(cluster: Any, largest: bool) -> Steps:
    """Sets up a container at both limits for snapshots. All of these have the same parent."""
    vmid, count = next(_numbers), MAX_SNAPSHOTS if largest else ROUNDS + 1
    settings = container_settings(vmid, largest=False)
    settings |= {f"dev{n}": f"/dev/ttyS{n}" for n in range(MAX_LINES // MAX_SNAPSHOTS - 8)}
    part = "".join(f"{key}: {value}\n" for key, value in sorted(settings.items()))
    parents = ["", *(f"parent: s{min(n, ROUNDS - 1)}\n" for n in range(count))]
    text = part + "".join(f"\n[s{n}]\n{part}{parents[n]}snaptime: {n}\n" for n in range(count))
    path, doomed = f"/nodes/n1/lxc/{vmid}/snapshot", reversed(range(ROUNDS))

    async def delete() -> None:
        await cluster.wait(await cluster.call("DELETE", f"{path}/s{next(doomed)}", {"force": 1}))
        assert "snapstate" not in cluster.store.read(f"nodes/n1/lxc/{vmid}.conf").text

    return {
        **await steps_for(GuestType.CONTAINER, cluster, vmid, text, settings),
        "describe": lambda: cluster.call("PUT", f"{path}/s1/config", {"description": next(_numbers)}),
        "delete": delete,
    }


async def steps_for(
    type: GuestType, cluster: Any, vmid: int, text: str, settings: Mapping[str, str]
) -> Steps:
    """Stores a guest's file, and returns the requests that read or change it."""
    file, path = type.config_path("n1", vmid), f"/nodes/n1/{type.api}/{vmid}"
    await cluster.store.write(file, text)
    await cluster.store.write(
        "ha/resources.cfg", f"{cluster.sid(vmid).replace(':', ': ')}\n\tstate stopped\n"
    )
    await cluster.store.write("user.cfg", f"user:{USER}:1:0::::::\nacl:1:/:{USER}:Administrator:\n")
    get, put = (
        partial(cluster.call, "GET", user=USER),
        partial(cluster.call, "PUT", f"{path}/config", user=USER),
    )
    sent = {
        key: value for key, value in settings.items() if type is not GuestType.VM or "shared:" not in value
    }
    return {
        "read": partial(get, f"{path}/config"),
        "pending": partial(get, f"{path}/pending"),
        "snapshots": partial(get, f"{path}/snapshot"),
        "list": partial(get, f"/nodes/n1/{type.api}"),
        "resources": partial(get, "/cluster/resources"),
        "change one": lambda: put({"memory": next(_numbers)}),
        "send all": lambda: put(sent | {"memory": next(_numbers)}),
        "background": lambda: cluster.store.write(file, text.replace("-disk-", f"-d{next(_numbers)}-")),
    }


CASES: dict[str, Callable[[Any, bool], Awaitable[Steps]]] = {
    "container": partial(guest, GuestType.CONTAINER),
    "short-lines": short_lines,
    "snapshots": many_snapshots,
    "vm": partial(guest, GuestType.VM),
    "blocklist": firewall_files.blocklist,
    "firewall-rules": firewall_files.guest_rules,
}


async def measure(name: str) -> None:
    from three_nodes import running_cluster

    figures: dict[bool, dict[str, float]] = {False: {}, True: {}}
    with tempfile.TemporaryDirectory() as folder:
        async with running_cluster(Path(folder)) as cluster:
            for largest, found in figures.items():
                gc.freeze()  # as the daemons do after their start
                for label, step in (await CASES[name](cluster, largest)).items():
                    found[label] = round(median([await longest_ms(step) for _ in range(ROUNDS)]), 1)
    show(f"event_loop: {name}", unit="ms", ours=figures[True], baseline=figures[False], goal="< 100")


if __name__ == "__main__":
    logging.disable(logging.WARNING)
    for case in sys.argv[1:] or CASES:
        asyncio.run(measure(case))
