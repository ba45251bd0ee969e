"""Measures how long a guest is paused for a point-in-time view of its two disks. Needs QEMU, but no lab.

- ``pause``: the time between QEMU's STOP and RESUME events while the view is created.
- ``baseline``: the time between these events for plain ``stop`` and ``cont`` commands.
- ``take``: the total time until the view can be read.
- ``end``: the time to release the view.

The view and the baseline are measured alternately. The guest writes 1 MiB to each disk before every
measurement.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
import time
from pathlib import Path

from figures import show, spread

sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "shared"))

from guests_world import Lines, World, qemu_facts

from kvorum.guests.qemu.qmp import Monitor, Subscription

ROUNDS, SIZE_MIB = 50, 1024
KEYS = ("scsi0", "scsi1")


async def paused_ms(events: Subscription) -> float:
    """Returns how many milliseconds the guest was paused."""
    stop, resume = await events.next(10), await events.next(10)
    assert (stop.name, resume.name) == ("STOP", "RESUME")
    return (resume.at - stop.at) * 1000


async def write(monitor: Monitor, number: int) -> None:
    """Have the guest write to both disks."""
    for key in KEYS:
        command = f'qemu-io -d {key} "write -P {number % 256} {number}M 1M"'
        await monitor.execute("human-monitor-command", {"command-line": command})


async def measure(root: Path) -> None:
    """Repeatedly create a point-in-time view of one guest, and print the times."""
    world = World(root, await qemu_facts())
    await world.setup()
    node = world.nodes["n1"]
    volumes = [await node.storages.get("local").allocate(100, SIZE_MIB << 20, "qcow2") for _ in KEYS]
    disks = "".join(f"{key}: {volume}\n" for key, volume in zip(KEYS, volumes, strict=True))
    await world.shared.write("nodes/n1/qemu-server/100.conf", f"memory: 64\nvga: none\n{disks}")
    points = node.points
    await node.manager.start(100)
    monitor = node.manager.require_running(100).monitor
    figures: dict[str, list[float]] = {"pause": [], "baseline": [], "take": [], "end": []}
    try:
        for number in range(ROUNDS):
            await write(monitor, number)
            async with monitor.listen("STOP", "RESUME") as events:
                await asyncio.gather(monitor.execute("stop"), monitor.execute("cont"))
                figures["baseline"].append(await paused_ms(events))
            await write(monitor, number)
            async with monitor.listen("STOP", "RESUME") as events:
                started = time.monotonic()
                async with points.take(100, "bench", Lines(), tracker="bench"):
                    taken = time.monotonic()
                ended = time.monotonic()
                figures["pause"].append(await paused_ms(events))
            figures["take"].append((taken - started) * 1000)
            figures["end"].append((ended - taken) * 1000)
    finally:
        await world.close()
    show("points", unit="ms", rounds=ROUNDS, **{name: spread(values) for name, values in figures.items()})


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        asyncio.run(measure(Path(folder)))
