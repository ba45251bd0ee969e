"""Runs the HA simulation with many seeds and prints one JSON object: seeds, failures, event counts.

    .venv/bin/python bench/soak_ha.py --first 0 --seeds 100000

The seeds cycle through the cluster setups in ``SHAPES``, on all processors. The exit status is 1 if a seed
failed. To replay a seed, use ``--first SEED --seeds 1``.
``--log FILE`` appends a line to FILE for every hundred seeds.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import sys
import time
from collections import Counter
from functools import partial
from pathlib import Path

from kvorum.devtools.ha_simulator.faults import walk
from kvorum.devtools.ha_simulator.walk import Shape

SHAPES = (
    Shape(),
    Shape(nodes=2, device=True),
    Shape(agents=True),
    Shape(),
    Shape(replicas=True),
    Shape(fast=True),
    Shape(),
    Shape(nodes=5, guests=6),
    Shape(nodes=2, device=True, agents=True),
    Shape(),
    Shape(nodes=5, guests=6, replicas=True),
    Shape(nodes=4, device=True),
    Shape(watchdogs=True),
    Shape(nodes=2, device=True, watchdogs=True),
    Shape(fast=True, watchdogs=True),
    Shape(agents=True, virtual=True),
    Shape(obstacles=True),
    Shape(nodes=5, guests=6, replicas=True, obstacles=True),
    Shape(shutdowns=True),
    Shape(nodes=2, device=True, shutdowns=True),
    Shape(replicas=True, shutdowns=True),
    Shape(replicas=True, damage=True),
    Shape(nodes=5, guests=6, replicas=True, damage=True, shutdowns=True),
    Shape(pauses=True),
    Shape(pauses=True, replicas=True),
    Shape(pauses=True, nodes=2, device=True),
    Shape(pauses=True, nodes=2, device=True, replicas=True),
    Shape(pauses=True, fast=True),
    Shape(pauses=True, watchdogs=True),
    Shape(pauses=True, ports=True, nodes=5, guests=6),
    Shape(pauses=True, shutdowns=True),
    Shape(pauses=True, shutdowns=True, replicas=True),
    Shape(pauses=True, agents=True, replicas=True),
    Shape(pauses=True, nodes=4, device=True, replicas=True, damage=True),
)
PART = 100


def walk_all(batch: range, seconds: float) -> tuple[Counter[str], dict[int, str]]:
    """Returns the event counts of these seeds, and the error of each seed that failed."""
    counts, failures = Counter[str](), dict[int, str]()
    for seed in batch:
        shape = SHAPES[seed % len(SHAPES)]
        try:
            counts += walk(seed, seconds, shape).counts
        except Exception as error:
            failures[seed] = f"{type(error).__name__}: {error}"
            print(f"seed {seed}, {shape}: {failures[seed]}", file=sys.stderr, flush=True)
    return counts, failures


def main() -> int:
    """Runs the seeds and prints the summary."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--seeds", type=int, default=2000)
    parser.add_argument("--seconds", type=float, default=600, help="simulated time of a walk")
    parser.add_argument("--log", type=Path)
    options = parser.parse_args()
    began, counts, failures = time.monotonic(), Counter[str](), dict[int, str]()
    end = options.first + options.seeds
    batches = [range(first, min(first + PART, end)) for first in range(options.first, end, PART)]
    with multiprocessing.Pool() as pool:
        results = pool.imap(partial(walk_all, seconds=options.seconds), batches)
        for batch, (counted, failed) in zip(batches, results, strict=True):
            counts += counted
            failures |= failed
            if options.log is not None:
                with options.log.open("a") as file:
                    file.write(f"{batch.start}-{batch.stop - 1} failed: {list(failed)}\n")
    seconds = round(time.monotonic() - began, 1)
    summary = {"first": options.first, "seeds": options.seeds, "seconds": seconds, "failures": failures}
    print(json.dumps({**summary, "counts": dict(sorted(counts.items()))}, indent=1))
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
