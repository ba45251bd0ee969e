"""Takes raw samples of the store on one node. Runs inside the node, with the package's Python.

    python store_node ready NODES                 waits for a quorum with NODES nodes online
                      floor COUNT                 measures only the two floors
                      files COUNT ADDRESS:PORT    measures single files; the address is elsewhere.py's
                      guests NODE COUNT           creates 2,000 guests and reads their lists
                      fresh                       rejoins with an empty database and fetches all guests
                      idle SECONDS                measures disk writes and memory while idle
                      clean NODE                  removes what the other commands created in the store

Each command prints one JSON object. Times are in milliseconds. A row holds the samples of one operation, and
the CPU time that pve-cluster and corosync used per sample. It also holds samples of the two floors (the lower
bounds in ``baseline.py``), which are taken right before the operation.
"""

from __future__ import annotations

import asyncio
import json
import sys
import time
from pathlib import Path

import files
import guests
from rows import PATHS, main_pid, measuring, pss_mib

from kvorum.store import Delete, StoreClient

READY_S = 90.0
AT_ONCE = 100
SETTLE_S = 3.0
"""The time that the database gets to checkpoint the latest changes."""


async def ready(nodes: int) -> dict[str, object]:
    """Waits for a quorum with this many nodes online."""
    reason = ""
    try:
        async with StoreClient(PATHS.store_socket) as store, asyncio.timeout(READY_S):
            async for membership in store.watch_membership():
                online = sum(member.online for member in membership.members)
                if membership.quorate and online == nodes:
                    return {"pss_mib": pss_mib()}
                reason = membership.reason or f"{online} are online"
    except TimeoutError:
        pass
    sys.exit(f"{nodes} nodes did not become writable together within {READY_S:g} s: {reason}")


def floor(count: int) -> dict[str, object]:
    """Measures only the two floors: an fdatasync and a Corosync message."""
    with measuring(count) as rows:
        rows.measure("nothing", lambda _: None)
    return rows.rows["nothing"]


def idle(seconds: float) -> dict[str, object]:
    """Measures the bytes that an idle pve-cluster writes to disk (proc_pid_io: write_bytes)."""
    io = Path(f"/proc/{main_pid('pve-cluster')}/io")

    def written() -> int:
        return int(dict(line.split(": ") for line in io.read_text().splitlines())["write_bytes"])

    time.sleep(SETTLE_S)
    before = written()
    time.sleep(seconds)  # the idle period being measured
    return {"written_bytes": written() - before, "seconds": seconds, "pss_mib": pss_mib()}


async def clean(node: str) -> dict[str, object]:
    """Delete what the bench has made in the store."""
    async with StoreClient(PATHS.store_socket) as store:
        paths = [f"{files.FOLDER}/{name}" for name in store.names(files.FOLDER)]
        paths += [path for vmid in guests.IDS if store.read(path := guests.config_path(node, vmid))]
        paths += [path for path in (files.FOLDER, files.LOCK) if store.is_directory(path)]
        for start in range(0, len(paths), AT_ONCE):
            await store.transact([Delete(path) for path in paths[start : start + AT_ONCE]])
    return {"deleted": len(paths)}


def main(*words: str) -> None:
    """Runs one command and prints its result."""
    match words:
        case "ready", nodes:
            result = asyncio.run(ready(int(nodes)))
        case "floor", count:
            result = floor(int(count))
        case "files", count, address:
            result = files.measure(int(count), address)
        case "guests", node, count:
            result = guests.measure(node, int(count))
        case ("fresh",):
            result = guests.fresh()
        case "idle", seconds:
            result = idle(float(seconds))
        case "clean", node:
            result = asyncio.run(clean(node))
        case _:
            sys.exit(__doc__)
    print(json.dumps(result))


if __name__ == "__main__":
    main(*sys.argv[1:])
