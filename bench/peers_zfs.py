"""Measures a replication run on real ZFS beside ``zfs send -i``: ``python bench/peers_zfs.py``.

Both run between two pools of one emulated machine with Debian's kernel (``peers_node/send_beside.py``).
The machine's clock counts instructions, so ``cpu_s`` is billions of them, whatever the host's load. ``idle``
is what the measuring itself adds to both figures.
"""

from __future__ import annotations

import argparse
import base64
import io
import json
import sys
import tarfile
import tempfile
from pathlib import Path

from figures import median, ratio, show

BENCH = Path(__file__).parent
sys.path.insert(0, str(BENCH.parent / "tests/shared/lab"))

from lab_tools.vm import PYTHON, Vm, add_test_helpers, image_of  # noqa: E402

from kvorum.devtools.lab.commands import cached_roots, find_deb  # noqa: E402
from kvorum.devtools.lab.plan import Plan  # noqa: E402

TIMEOUT_S = 7200.0
COUNTING = ("-icount", "shift=0")


def measure(machine: Vm, mib: int, rounds: int) -> None:
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w:gz", compresslevel=1) as tar:
        add_test_helpers(tar)
        tar.add(BENCH / "peers_data.py", "peers_data.py")
    encoded = base64.b64encode(archive.getvalue()).decode()
    machine.shell(
        "mkdir -p /opt/tests; base64 -d | tar -xz -C /opt/tests", input=encoded, timeout_s=TIMEOUT_S
    )
    machine.run("modprobe", "-a", "loop", "zfs", timeout_s=TIMEOUT_S)
    machine.start_udev()
    command = ("env", "PYTHONPATH=/opt/tests", PYTHON, "-", str(mib), str(rounds))
    done = machine.run(*command, input=(BENCH / "peers_node/send_beside.py").read_text(), timeout_s=TIMEOUT_S)
    for job, products in json.loads(done.stdout).items():
        figures = {
            product: {unit: median([each[unit] for each in costs]) for unit in costs[0]}
            for product, costs in products.items()
        }
        show(
            "peers_zfs", job=job, **figures, ratio=ratio(figures["kvorum"]["cpu_s"], figures["zfs"]["cpu_s"])
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=82, help="the changes of a round, on a disk of 8 GiB")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    image = image_of(cached_roots(Plan(1), find_deb("auto"))["node"], zfs=True)
    with (
        tempfile.TemporaryDirectory() as folder,
        Vm(image, Path(folder), 4096, COUNTING, TIMEOUT_S) as machine,
    ):
        measure(machine, options.mib, options.rounds)


if __name__ == "__main__":
    main()
