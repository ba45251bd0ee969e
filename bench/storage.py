"""Measures the storages of a lab node: ``python bench/storage.py [--node n1] [--storage ID]``.

- ``io`` measures 4 KiB requests that are scattered over a disk, and sequential requests of 1 MiB. The guest's
  row is ``qemu-img bench`` with the very ``-blockdev`` options that the guest's QEMU has, so it leaves out
  the emulated controller. The baseline is the best AIO mode on the same volume. It bypasses the host's
  cache too, because a cached run would measure the host's memory. On Ceph, which has no AIO modes, the
  baseline is the better of librbd with and without its cache.
- ``listing`` counts the programs that one listing of many volumes runs.

Every active storage except iscsi is measured, so add the kinds that you want to compare first. The benchmark
removes everything that it creates. **It overwrites the LUN that ``--storage`` names** by its volume id.
"""

from __future__ import annotations

import argparse
import json
from pathlib import Path

from figures import median, ratio, show

from kvorum.devtools.lab import Lab

SCRIPT = Path(__file__).with_name("storage_node") / "measure.py"
STORE = Path(__file__).parents[1] / "tests/shared/memory_store.py"
PYTHON = "/usr/lib/kvorum/bin/python"
TIMEOUT_S = 3600.0


def summary(rates: dict[str, list[float]]) -> dict[str, object]:
    """Compares the guest's requests per second with those of the best plain mode."""
    plain = {aio: median(values) for aio, values in rates.items() if aio != "guest"}
    best, guest = max(plain, key=lambda aio: plain[aio]), median(rates["guest"])
    return {
        "guest_per_s": guest,
        "plain_per_s": plain[best],
        "best": best,
        "ratio": ratio(guest, plain[best]),
    }


def measure(lab: Lab, node: str, storages: list[str], volumes: int, rounds: int) -> dict[str, object]:
    """Returns the figures of these storages, or of all if the list is empty."""
    lab.exec(node, ["tee", f"/opt/{STORE.name}"], input=STORE.read_text(), check=True)
    argv = ["env", "PYTHONPATH=/opt", PYTHON, "-", str(volumes), str(rounds), *storages]
    done = lab.exec(node, argv, timeout_s=TIMEOUT_S, input=SCRIPT.read_text(), check=True)
    found = json.loads(done.stdout)
    for storage in found.values():
        storage["io"] = {load: summary(rates) for load, rates in storage["io"].items()}
    return dict(found)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--node", default="n1")
    parser.add_argument("--storage", action="append", help="measure only this storage")
    parser.add_argument("--volumes", type=int, default=500)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--dir", type=Path, help="the lab's directory")
    options = parser.parse_args()
    lab = Lab(options.dir) if options.dir else Lab()
    found = measure(lab, options.node, options.storage or [], options.volumes, options.rounds)
    show("storage", storages=found)


if __name__ == "__main__":
    main()
