"""Prints a guest's p99 write latency in ms, from QEMU's histogram. Arguments: VMID SECONDS."""

import itertools
import json
import socket
import sys
import time
from typing import Any

LIMITS_NS = [round(10_000 * 1.05**step) for step in range(300)]
monitor = socket.socket(socket.AF_UNIX)
monitor.connect(f"/run/qemu-server/{sys.argv[1]}.mon")
stream = monitor.makefile("rw")


def run(command: str, **arguments: object) -> Any:
    print(json.dumps({"execute": command, "arguments": arguments}), file=stream, flush=True)
    return next(each["return"] for each in map(json.loads, stream) if each.keys() & {"return", "error"})


run("qmp_capabilities")
run("block-latency-histogram-set", id="/machine/peripheral/virtio0/virtio-backend", boundaries=LIMITS_NS)
time.sleep(float(sys.argv[2]))
counts = next(
    row["stats"]["wr_latency_histogram"]["bins"] for row in run("query-blockstats") if row.get("qdev")
)
below = zip(LIMITS_NS, itertools.accumulate(counts), strict=False)
print(next(limit for limit, count in below if count / sum(counts) >= 0.99) / 1e6)
