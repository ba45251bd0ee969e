"""Measures the restore of single files from a VM's archive, on a lab node with libguestfs.

The sample's disk of 20 GiB is mostly empty. So each part of the archive that is read counts with its full
size, as if the disk had only data that can't be compressed.
"""

from __future__ import annotations

import json
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))

import lab_file_reader
import lab_sample_disks
from lab_cluster import roots_of

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

GOAL_MIB = 200
_COUNT = """
import asyncio, pathlib, sys, tempfile, threading
from kvorum.backup.archive.windows import WINDOW_BYTES, ArchiveWindows
from kvorum.backup.restore.containers import CACHED_PIECES
from kvorum.backup.worker import jobs, serving
from kvorum.workflows.file_restore.reader.protocol import Begin, Read
from kvorum.workflows.file_restore.readers import Readers

read, unpack, ready, folder = [], ArchiveWindows._unpack, threading.Event(), pathlib.Path(tempfile.mkdtemp())
ArchiveWindows._unpack = lambda self, number: read.append(number) or unpack(self, number)
job = jobs.Serve(archive=sys.argv[1], socket=f"{folder}/nbd", cached_pieces=CACHED_PIECES)
threading.Thread(target=serving.serve, args=(job, job.archive, lambda _: ready.set()), daemon=True).start()
ready.wait()

async def main():
    readers = Readers(folder, folder, pathlib.Path("/var/lib/kvorum/guestfs"), None)
    async with readers.of_disks(folder / "nbd", ["scsi0", "scsi1"]) as reader:
        await reader.ask(Begin("id", b"/home/late", "zip"))
        assert (await reader.ask(Read("id"))).data == b"/home\\n"

asyncio.run(main())
print(len(read) * WINDOW_BYTES >> 20)
"""
_USE = """
for unit in pvedaemon pveproxy; do ps -o rss= $(systemctl show -P MainPID $unit); done
for name in 'file_restore.[r]eader' 'backup.[w]orker' '[a]ppliance/kernel'; do
    ps -o rss= $(pgrep -nf $name)
done
du -sk /var/lib/kvorum/scratch | cut -f1
"""
_USERS = ("pvedaemon", "pveproxy", "reader", "worker", "appliance", "scratch")


def small_file(lab: Lab, node: str, backup: str) -> dict[str, object]:
    """Returns how much of the disks is read for one small file, with the start of libguestfs."""
    file = lab.exec(node, ["pvesm", "path", backup], check=True).stdout.strip()
    done = lab.exec(node, ["/usr/lib/kvorum/bin/python", "-c", _COUNT, file], timeout_s=1800, check=True)
    return {"small_file_read_mib": int(done.stdout), "goal_mib": GOAL_MIB}


def downloads(lab: Lab, node: str, backup: str) -> dict[str, object]:
    """Returns the times of downloads, and the memory and scratch space before and during one of 5 GiB."""

    def seconds(path: str, size: int) -> float:
        begun = time.monotonic()
        assert lab_file_reader.downloaded(lab, node, backup, path)["size"] == size
        return round(time.monotonic() - begun, 1)

    def use() -> list[int]:
        return [int(kib) >> 10 for kib in lab.exec(node, ["sh", "-ec", _USE], check=True).stdout.split()]

    times = {"first_file_s": seconds("/home/late", 6), "next_file_s": seconds("/home/late", 6)}
    samples = [use()]
    with ThreadPoolExecutor(1) as pool:
        large = pool.submit(seconds, "/large", 5 << 30)
        while wait([large], 5).not_done:
            samples.append(use())
    peaks = {name: [mib[0], max(mib)] for name, *mib in zip(_USERS, *samples, strict=True)}
    return {**times, "5_gib_s": large.result(), "mib_before_and_at_most": peaks}


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="kvorum-bench-", dir="/var/tmp") as directory:
        lab = Lab(Path(directory))
        try:
            lab.up(Plan(1), roots_of(Plan(1)), page_port=None)
            lab_file_reader.offer(lab, "n1", *lab_sample_disks.TOOLS)
            backup = lab_sample_disks.create(lab, "n1", 500)
            print(json.dumps(small_file(lab, "n1", backup) | downloads(lab, "n1", backup)))
        finally:
            lab.down()


if __name__ == "__main__":
    main()
