"""Measures ``qm launch`` from a cached image on a lab node: ``python bench/launch.py [--rounds 5]``.

The image is the lab's Debian with cloud-init, compressed as the publishers' images are. Each launch lasts
from the command's start until the VM runs.

- ``linked`` is a launch that makes a linked clone. It should take at most 3 s.
- ``copied`` is a launch with ``--full 1``. The baseline is ``qemu-img convert`` of the cached file to the
  same storage, and a sync of the copy. The ratio should be at most 1.1.
"""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import json
import shutil
import subprocess
import sys
from pathlib import Path

from figures import median, ratio, show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))

from lab_tools import cloud_image
from lab_tools.vm import PYTHON

from kvorum.devtools.lab import Lab

TIMEOUT_S = 3600.0
ON_NODE = """
import functools, glob, http.server, json, os, subprocess, sys, threading, time

def timed(*commands):
    start = time.monotonic()
    for command in commands:
        subprocess.run(command.split(), check=True, stdout=subprocess.DEVNULL)
    return time.monotonic() - start

def launch(full):
    seconds = timed(f"qm launch bench --vmid 8700 --storage local --memory 256 --wait 0 --full {full}")
    timed("qm stop 8700", "qm destroy 8700", "sync")
    return seconds

def convert():
    (cached,), copy = glob.glob("/var/lib/kvorum/vm-images/bench/*.image"), "/var/lib/vz/bench.qcow2"
    seconds = timed(f"qemu-img convert -f qcow2 -O qcow2 {cached} {copy}", f"sync {copy}")
    timed(f"rm {copy}", "sync")
    return seconds

files = functools.partial(http.server.SimpleHTTPRequestHandler, directory="/mnt/shared")
server = http.server.HTTPServer(("127.0.0.1", 0), files)
threading.Thread(target=server.serve_forever, daemon=True).start()
with open("/etc/pve/vm-images.cfg", "x") as catalogue:
    url = f"http://127.0.0.1:{server.server_port}/bench.qcow2"
    catalogue.write(f"image: bench\\n\\turl {url}\\n\\tchecksum {sys.argv[1]}\\n")
try:
    first = launch(0)
    rounds = [(launch(0), launch(1), convert()) for _ in range(int(sys.argv[2]))]
    print(json.dumps([first, rounds]))
finally:
    timed("qm images remove bench")
    os.remove("/etc/pve/vm-images.cfg")
"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--node", default="n1")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--dir", type=Path, help="the lab's directory")
    options = parser.parse_args()
    lab, image = Lab(options.dir) if options.dir else Lab(), compressed(cloud_image.build().disk)
    with image.open("rb") as file:
        checksum = hashlib.file_digest(file, "sha256").hexdigest()
    with contextlib.ExitStack() as undo:
        undo.callback(Path(shutil.copyfile(image, lab.places.shared / "bench.qcow2")).unlink)
        argv = [PYTHON, "-", checksum, str(options.rounds)]
        done = lab.exec(options.node, argv, timeout_s=TIMEOUT_S, input=ON_NODE, check=True)
    first, rounds = json.loads(done.stdout)
    linked, copied, plain = (median(times) for times in zip(*rounds, strict=True))
    show(
        "launch",
        image_mib=image.stat().st_size >> 20,
        with_download_s=round(first, 3),
        linked={"ours_s": linked},
        copied={"ours_s": copied, "plain_s": plain, "ratio": ratio(copied, plain)},
    )


def compressed(disk: Path) -> Path:
    """Returns a compressed copy of an image, which is kept beside it."""
    copy, partial = disk.with_name("compressed.qcow2"), disk.with_name("compressed.partial")
    if not copy.exists():
        subprocess.run(["qemu-img", "convert", "-c", "-O", "qcow2", str(disk), str(partial)], check=True)
        partial.rename(copy)
    return copy


if __name__ == "__main__":
    main()
