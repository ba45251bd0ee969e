"""Measures the processor time that reading the memory figures of 500 guests costs a node. Needs no lab.

500 QEMUs don't fit on a small machine. So the daemon's own heartbeat asks 25 paused QEMUs twenty times as
often as usual, one after the other. The work of the guests' drivers is not included.

The figures are percent of one core. The baseline is the heartbeat of guests without a balloon, which only
asks for QEMU's status.
"""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from figures import median, show

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu import heartbeat
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.process import Process
from kvorum.guests.qemu.qmp import Monitor

GUESTS, QEMUS, ROUNDS, ROUND_S = 500, 25, 7, 7.5


class LivingProcess:
    """A process that never ends."""

    wait = Process.wait

    def __init__(self) -> None:
        self.ended = asyncio.Event()

    def detach(self) -> None:
        return


def start_qemu(socket: Path) -> subprocess.Popen[bytes]:
    machine = ["-S", "-m", "32", "-nodefaults", "-display", "none"]
    machine += ["-device", "virtio-balloon-pci,id=balloon0"]
    return subprocess.Popen(["qemu-system-x86_64", *machine, "-qmp", f"unix:{socket},server=on,wait=off"])


def processor_s(pids: Sequence[int]) -> float:
    """Returns the processor time of all threads of these processes, to the nanosecond."""
    files = [file for pid in pids for file in Path(f"/proc/{pid}/task").glob("*/schedstat")]
    return sum(int(file.read_text().split()[0]) for file in files) / 1e9


async def one_round(pids: Sequence[int]) -> dict[str, float]:
    """Returns the percent of a core that the daemon and the QEMUs use during one round."""
    start, own, qemu = time.monotonic(), time.process_time(), processor_s(pids)
    await asyncio.sleep(ROUND_S)
    own, qemu = time.process_time() - own, processor_s(pids) - qemu
    percent = 100 / (time.monotonic() - start)
    return {"daemon": own * percent, "qemu": qemu * percent, "both": (own + qemu) * percent}


async def measure(sockets: Sequence[Path], pids: Sequence[int]) -> dict[str, dict[str, float]]:
    while not all(path.exists() for path in sockets):
        await asyncio.sleep(0.1)
    heartbeat.ASK_EVERY_S *= QEMUS / GUESTS
    guests = []
    for vmid, path in enumerate(sockets, 100):
        monitor = await Monitor.connect(f"VM {vmid}", str(path), 60)
        record: Any = SimpleNamespace(vmid=vmid)
        process: Any = LivingProcess()
        guests.append(RunningGuest(VmConfig.parse(vmid, ""), record, process, monitor))
        await asyncio.sleep(heartbeat.ASK_EVERY_S / len(sockets))
        guests[-1].memory.share_with(GUESTS)
    assert all(guest.memory.has_balloon for guest in guests)
    rounds: dict[str, list[dict[str, float]]] = {"figures": [], "baseline": []}
    for _ in range(ROUNDS):
        for name, results in rounds.items():
            for guest in guests:
                guest.memory.has_balloon = name == "figures"
            results.append(await one_round(pids))
    await asyncio.gather(*(guest.detach() for guest in guests))
    return {
        name: {key: median([each[key] for each in got]) for key in got[0]} for name, got in rounds.items()
    }


def main() -> None:
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        sockets, pids = [Path(folder, str(number)) for number in range(QEMUS)], []
        for socket in sockets:
            qemu = stack.enter_context(start_qemu(socket))
            stack.callback(qemu.kill)
            pids.append(qemu.pid)
        show("guest_memory", guests=GUESTS, **asyncio.run(measure(sockets, pids)))


if __name__ == "__main__":
    main()
