"""Runs on a node for bench/storage.py: ``measure.py VOLUMES ROUNDS [STORAGE...]``. Prints JSON."""

from __future__ import annotations

import asyncio
import json
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from memory_store import MemoryStore

from kvorum.core.paths import Paths
from kvorum.storage import Storages

VMID = "9750"
FILL = ("-w", "--pattern", "90", "-s", "1M", "-c", "256", "-d", "4")
_SCATTERED = ("-s", "4k", "-S", str(40503 * 4096), "-c", "20000", "-d", "32")
"""qemu-img has no random order. This step is an odd number of blocks near the disk's golden section."""
LOADS = {
    "read_4k": _SCATTERED,
    "write_4k": ("-w", "--pattern", "90", *_SCATTERED),
    "read_1m": FILL[3:],
    "write_1m": FILL,
}
started: list[str] = []


def run(*argv: str) -> str:
    return subprocess.run(argv, check=True, stdout=subprocess.PIPE, text=True).stdout


def rate(blockdev: dict[str, Any], load: tuple[str, ...]) -> float:
    """Returns the requests per second. The guest has no system, so it never writes beside the benchmark."""
    cache = "none" if blockdev["cache"]["direct"] else "writeback"
    output = run("qemu-img", "bench", "-t", cache, *load, f"json:{json.dumps(blockdev)}")
    return int(load[load.index("-c") + 1]) / max(float(output.split()[-2]), 0.001)


def plain_modes(guest: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Returns the ways in which QEMU alone can open the guest's volume."""
    plain, file = {key: value for key, value in guest.items() if key != "detect-zeroes"}, guest["file"]
    if file["driver"] == "rbd":
        caches = {"uncached": {"direct": True}, "cached": {"direct": False}}
        return {
            name: {**plain, "cache": each, "file": {**file, "cache": each}} for name, each in caches.items()
        }
    modes = {}
    for aio in ("threads", "native", "io_uring"):
        with suppress(subprocess.CalledProcessError):  # the kernel or the file system does not offer it
            rate(mode := {**plain, "file": {**file, "aio": aio}}, LOADS["read_1m"])
            modes[aio] = mode
    return modes


def io(disk: str, rounds: int) -> dict[str, dict[str, list[float]]]:
    with ExitStack() as stack:
        run("qm", "create", VMID, "--memory", "64", "--scsi0", disk)
        stack.callback(run, "qm", "destroy", VMID)
        run("qm", "start", VMID)  # keeps the volume active
        stack.callback(run, "qm", "stop", VMID)
        words = Path(f"/proc/{Path(f'/run/qemu-server/{VMID}.pid').read_text().strip()}/cmdline").read_text()
        (guest,) = (json.loads(each.partition("\0")[0]) for each in words.split("-blockdev\0")[1:])
        if guest["file"]["driver"] != "rbd":
            volume = run("qm", "config", VMID).split("scsi0: ")[1].split(",")[0]
            guest["file"] |= {"filename": run("pvesm", "path", volume).strip(), "locking": "off"}
        rate(guest, FILL)
        modes = {"guest": guest, **plain_modes(guest)}
        rates: dict[str, dict[str, list[float]]] = {load: {mode: [] for mode in modes} for load in LOADS}
        for _ in range(rounds):
            for name, load in LOADS.items():
                for mode, blockdev in modes.items():
                    rates[name][mode].append(rate(blockdev, load))
        return rates


async def listing(storage: str, count: int) -> dict[str, float]:
    store = MemoryStore(socket.gethostname().partition(".")[0])
    for name in ("storage.cfg", f"priv/ceph/{storage}.keyring"):
        if (file := Path("/etc/pve", name)).exists():
            await store.write(name, await asyncio.to_thread(file.read_text))
    kind = Storages(store, Paths.system(), ()).get(storage)
    with ExitStack() as stack:
        for _ in range(count):
            stack.callback(run, "pvesm", "free", run("pvesm", "alloc", storage, VMID, "", "1M").split("'")[1])
        started.clear()
        began = time.monotonic()
        volumes = kind.list_blocking(content=("images",))
        return {"volumes": len(volumes), "programs": len(started), "s": round(time.monotonic() - began, 3)}


def main() -> None:
    sys.addaudithook(lambda event, details: started.append(event) if event == "subprocess.Popen" else None)
    count, rounds, *chosen = sys.argv[1:]
    node = socket.gethostname().partition(".")[0]
    rows = json.loads(
        run("pvesh", "get", f"/nodes/{node}/storage", "--content", "images", "--output-format", "json")
    )
    found = {
        row["storage"]: {
            "type": row["type"],
            "io": io(f"{row['storage']}:0.25", int(rounds)),
            "listing": asyncio.run(listing(row["storage"], int(count))),
        }
        for row in rows
        if row["active"] and row["type"] != "iscsi" and (not chosen or row["storage"] in chosen)
    }
    found |= {lun: {"type": "iscsi", "io": io(lun, int(rounds))} for lun in chosen if ":" in lun}
    print(json.dumps(found))


main()
