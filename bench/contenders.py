"""Runs a measurement on this checkout's package, on other releases and on Debian's Incus. Each has a lab."""

from __future__ import annotations

import argparse
import contextlib
import tempfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from kvorum.devtools.lab import Lab, plan
from kvorum.devtools.lab.commands import cached_roots, find_deb
from kvorum.devtools.lab.demo import DemoCluster
from kvorum.devtools.lab.rootfs import cached_root

PAGE_PORT = 8206


def compare(
    description: str, kvorum: Callable[[str, DemoCluster], None], incus: Callable[[Lab], None]
) -> None:
    """``kvorum`` gets a version and its cluster of three nodes. ``incus`` gets three lone servers."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--beside", nargs="*", default=[], metavar="DEB", help="packages of other releases")
    for choice in ("auto", *parser.parse_args().beside):
        if (deb := find_deb(choice)) is None:
            parser.error("there is no package in dist/; build it with 'make deb'")
        with _lab(plan.Plan(3), cached_roots(plan.Plan(3), deb)) as lab:
            cluster = DemoCluster(lab)
            cluster.form_cluster()
            kvorum(cluster.run("n1", "dpkg-query", "-Wf", "${Version}", "kvorum"), cluster)
    root = cached_root("incus", (*plan.PLAIN_PACKAGES, "python3", "incus-base"))
    with _lab(plan.Plan(0, plain=3), {"plain": root}) as lab:
        for machine in lab.states():
            lab.exec(machine, ["incus", "storage", "create", "local", "dir"], timeout_s=300, check=True)
        incus(lab)


@contextlib.contextmanager
def _lab(machines: plan.Plan, roots: Mapping[str, Path]) -> Iterator[Lab]:
    with tempfile.TemporaryDirectory(dir="/var/tmp", prefix="bench-") as folder:
        lab = Lab(Path(folder, "lab"))
        try:
            lab.up(machines, roots, PAGE_PORT if machines.nodes else None)
            yield lab
        finally:
            lab.down()
