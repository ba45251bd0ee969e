"""Measures the processor time of a request to a container's volume: ``python bench/container_requests.py``.

``qemu-img bench`` stands in for the kernel, and ``qemu-nbd`` serves a raw file with direct I/O. Each figure
is in microseconds for each request: the relay's, and as the baseline QEMU's in the same run. ``own_mib`` is
the memory that the relay shares with no other process. This needs no lab and no root.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from figures import median, ratio, show

from kvorum.core import programs
from kvorum.guests.container.volumes import relay_main

SIZE_MIB = 64
CASES = {
    "read_4k": ("-s", "4k", "-d", "1", "-c", "5000"),
    "read_4k_32_at_once": ("-s", "4k", "-d", "32", "-c", "10000"),
    "write_4k": ("-w", "-s", "4k", "-d", "1", "-c", "5000"),
    "write_4k_32_at_once": ("-w", "-s", "4k", "-d", "32", "-c", "10000"),
    "read_1m": ("-s", "1M", "-d", "8", "-c", "300"),
    "write_1m": ("-w", "-s", "1M", "-d", "8", "-c", "300"),
}


@contextlib.contextmanager
def serving(folder: Path, name: str, command: list[str], listener: int | None = None) -> Iterator[int]:
    """Yields the pid of a server, once its socket exists."""
    with subprocess.Popen(command, pass_fds=() if listener is None else [listener]) as process:
        try:
            while not (folder / name).exists() and process.poll() is None:
                time.sleep(0.02)
            yield process.pid
        finally:
            process.kill()


def used_us(pid: int) -> float:
    """Reads the processor clock of another process, as clock_getcpuclockid(3) names it."""
    return time.clock_gettime((~pid << 3) | 2) * 1e6


def measure(folder: Path, case: tuple[str, ...], pids: tuple[int, int]) -> list[float]:
    before = [*map(used_us, pids)]
    command = ["qemu-img", "bench", "-f", "raw", *case, f"nbd+unix:///disk?socket={folder}/relay"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return [(used_us(pid) - used) / int(case[-1]) for pid, used in zip(pids, before, strict=True)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--dir", default="/var/tmp", help="a folder on a disk that allows direct I/O")
    options, figures = parser.parse_args(), {}
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir)))
        (folder / "disk").write_bytes(os.urandom(SIZE_MIB << 20))
        serve = ["qemu-nbd", "-t", "-f", "raw", "-x", "disk", "-n", "--aio=io_uring", "-k", f"{folder}/qemu"]
        qemu = stack.enter_context(serving(folder, "qemu", [*serve, f"{folder}/disk"]))
        listener = stack.enter_context(
            socket.create_server(f"{folder}/relay", family=socket.AF_UNIX)
        ).fileno()
        command = programs.script(relay_main.__file__, str(listener), f"{folder}/qemu", f"{folder}/1")
        relay = stack.enter_context(serving(folder, "relay", command, listener))
        for name, case in CASES.items():
            rounds = [measure(folder, case, (relay, qemu)) for _ in range(options.rounds)]
            ours, plain = (round(median(each), 1) for each in zip(*rounds, strict=True))
            figures[name] = {"relay_us": ours, "qemu_us": plain, "ratio": ratio(ours, plain)}
        own_kib = Path(f"/proc/{relay}/status").read_text().partition("RssAnon:")[2].split()[0]
    show("container_requests", **figures, own_mib=round(int(own_kib) / 1024, 1))


if __name__ == "__main__":
    main()
