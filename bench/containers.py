"""Measures containers on a lab node, each beside its baseline: ``python bench/containers.py [--idle 100]``.

- ``start`` is the API's start, until its task has ended. The baseline is ``lxc-start`` with a plain
  configuration, on the same volume, which is already mounted.
- ``files`` unpacks the template and syncs it, inside the container. The baseline does the same on the node,
  on a plain mount of the same volume. A lab node has no NBD driver, so the figure includes nbdfuse.
- ``create`` is the API's creation from the Debian template. The baseline unpacks and syncs that template.
- ``idle`` is the share of one core that Kvorum's daemons use, with idle containers and without them.
- ``backup_freeze`` and ``replication_freeze`` are the longest write of a program that writes about 6 MiB/s to
  its volume. The baseline is ``fsfreeze``, with a thaw at once.
- ``migration`` is how long a migration to the replica keeps a container off. The baseline is a reboot inside.
- ``failover`` lasts from a power cut until the container's first process runs. The baseline is the start of a
  VM's QEMU in the same failover.

The storage must allow ``rootdir``.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
from pathlib import Path

import containers_protected
from figures import median, ratio, show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))

from lab_tools.vm import PYTHON

from kvorum.devtools.lab import Lab, templates
from kvorum.devtools.lab.demo import DemoCluster

SCRIPT = Path(__file__).with_name("containers_node") / "measure.py"
TIMEOUT_S = 3600.0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--node", default="n1")
    parser.add_argument("--storage", default="", help="default: a temporary one on the node's btrfs")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--idle", type=int, default=100, help="the number of idle containers")
    parser.add_argument("--seconds", type=float, default=30, help="how long to watch the daemons")
    parser.add_argument("--dir", type=Path, help="the lab's directory")
    parser.add_argument("--only", choices=("node", "cluster"), help="the cases up to idle, or the others")
    options = parser.parse_args()
    lab = Lab(options.dir) if options.dir else Lab()
    for template in (templates.busybox(), templates.debian()):
        shutil.copyfile(template, lab.places.shared / template.name)
        move = ["mv", f"/mnt/shared/{template.name}", "/var/lib/vz/template/cache/"]
        lab.exec(options.node, move, check=True)
    found, figures = {}, {}
    if options.only != "cluster":
        argv = [PYTHON, "-", *map(str, (options.storage, options.rounds, options.idle, options.seconds))]
        argv += [templates.BUSYBOX, templates.DEBIAN]
        done = lab.exec(options.node, argv, timeout_s=TIMEOUT_S, input=SCRIPT.read_text(), check=True)
        found = json.loads(done.stdout)
        figures["idle"] = {"containers": options.idle, **found.pop("idle")}
    if options.only != "node":
        found |= containers_protected.measure(DemoCluster(lab), options.node, options.rounds)
    for name in found:
        ours, plain = (median(times) for times in zip(*found[name], strict=True))
        more = round(ours - plain, 3)
        figures[name] = {"ours_s": ours, "plain_s": plain, "more_s": more, "ratio": ratio(ours, plain)}
    show("containers", **figures)


if __name__ == "__main__":
    main()
