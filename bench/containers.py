"""Measures containers on a lab node, each beside its baseline: ``python bench/containers.py [--idle 100]``.

- ``start`` is the API's start, until its task has ended. The baseline is ``lxc-start`` with a plain
  configuration, on the same volume, which is already mounted.
- ``files`` unpacks the template and syncs it, inside the container. The baseline does the same on the node,
  on a plain mount of the same volume.
- ``served_files`` is ``files`` on a raw file on a directory storage, which a QEMU serves. A lab node has no
  NBD driver, so the figure includes nbdfuse.
- ``create`` is the API's creation from the Debian template. The baseline unpacks and syncs that template.
- ``idle`` is the share of one core that Kvorum's daemons use, with idle containers and without them.

The storage must allow ``rootdir``. The default, on btrfs, has its volumes mounted directly.
"""

from __future__ import annotations

import argparse
import json
import shutil
from pathlib import Path

from figures import median, ratio, show

from kvorum.lab import Lab, templates
from kvorum.lab.vm import PYTHON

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
    options = parser.parse_args()
    lab = Lab(options.dir) if options.dir else Lab()
    for template in (templates.busybox(), templates.debian()):
        shutil.copyfile(template, lab.places.shared / template.name)
        move = ["mv", f"/mnt/shared/{template.name}", "/var/lib/vz/template/cache/"]
        lab.exec(options.node, move, check=True)
    words = (options.storage, options.rounds, options.idle, options.seconds)
    argv = [PYTHON, "-", *map(str, words)]
    found = json.loads(
        lab.exec(options.node, argv, timeout_s=TIMEOUT_S, input=SCRIPT.read_text(), check=True).stdout
    )
    figures = {}
    for name in ("start", "files", "served_files", "create"):
        ours, plain = (median(times) for times in zip(*found[name], strict=True))
        more = round(ours - plain, 3)
        figures[name] = {"ours_s": ours, "plain_s": plain, "more_s": more, "ratio": ratio(ours, plain)}
    show("containers", **figures, idle={"containers": options.idle, **found["idle"]})


if __name__ == "__main__":
    main()
