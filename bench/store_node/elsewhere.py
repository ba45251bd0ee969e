"""Writes or watches files on a second node, at the request of the measuring node.

    python elsewhere.py ADDRESS      prints its port; ends when its standard input closes

This script runs inside the second node. Requests and answers are lines of JSON:

- ``{"write": PATH, "hex": CONTENT}`` writes a file through /etc/pve. The answer is sent when the file is
  closed.
- ``{"watch": PREFIX, "count": N}`` is answered at once. After N changes, a second answer gives the age of
  each change on arrival, in milliseconds.

The age is computed from a CLOCK_MONOTONIC timestamp in the file's content. All nodes of a lab share that
clock with their host.
"""

from __future__ import annotations

import asyncio
import json
import sys
import time
from pathlib import Path

from kvorum.core.paths import Paths
from kvorum.store import StoreClient

WATCH_S = 300.0


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Serves one connection until it ends.

    Connects to the store only during a watch, because a connected client would take CPU time from the other
    measurements.
    """

    def answer(value: object) -> None:
        writer.write(json.dumps(value).encode() + b"\n")

    try:
        while line := await reader.readline():
            request = json.loads(line)
            if "write" in request:
                Path(request["write"]).write_bytes(bytes.fromhex(request["hex"]))
                answer("written")
                continue
            async with StoreClient(Paths.system().store_socket) as store:
                ages = asyncio.create_task(watch(store, request["watch"], request["count"]))
                await asyncio.sleep(0)  # let the task subscribe
                answer("watching")
                answer(await asyncio.wait_for(ages, WATCH_S))
    finally:
        writer.close()


async def watch(store: StoreClient, prefix: str, count: int) -> list[float]:
    """Returns the age in ms of the next ``count`` changes, from the timestamps in their content."""
    ages: list[float] = []
    async for change in store.watch(prefix):
        now = time.monotonic_ns()
        if change.file is not None:
            ages.append((now - int(change.file.data.split()[0])) / 1e6)
        if len(ages) == count:
            break
    return ages


async def main(address: str) -> None:
    """Serve until our standard input ends."""
    loop = asyncio.get_running_loop()
    async with await asyncio.start_server(serve, address, 0) as server:
        print(server.sockets[0].getsockname()[1], flush=True)
        await loop.run_in_executor(None, sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
