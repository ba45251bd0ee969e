"""Gives a lab of three nodes a real Ceph cluster, which runs on the lab's switch."""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Iterator
from pathlib import Path

from ceph_cluster import Ceph, running_ceph
from lab_cluster import NODES, Cluster

from kvorum.devtools.lab import plan, rootfs
from kvorum.devtools.lab.commands import find_deb
from kvorum.storage.kinds.rbd.client import PACKAGES

STORAGE = "ceph"
_SIOCGSKNS = 0x894C
"""The ioctl that opens a socket's network namespace."""


def roots_with_ceph() -> dict[str, Path]:
    """Returns the root file system of nodes that have Ceph's libraries."""
    deb = find_deb(os.environ.get("KVORUM_LAB_DEB", "auto"))
    return {"node": rootfs.cached_root("rbdnode", (*plan.PACKAGES, *PACKAGES.split()), deb)}


def start_ha(cluster: Cluster) -> None:
    """Start HA's services, which are off in the lab."""
    for node in NODES:
        cluster.run_ok(node, "systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")


@contextlib.contextmanager
def connected_ceph(cluster: Cluster) -> Iterator[Ceph]:
    """Start Ceph, and add a pool as the storage ``STORAGE`` with the manual's command."""
    with contextlib.ExitStack() as stack:
        network = fcntl.ioctl(stack.enter_context(cluster.lab.socket()), _SIOCGSKNS)
        stack.callback(os.close, network)
        enter = ("nsenter", f"--net=/proc/{os.getpid()}/fd/{network}")
        ceph = stack.enter_context(running_ceph(plan.address(0, plan.LAB_HOST), enter))
        cluster.run_ok("n1", "tee", "/root/ceph.keyring", input=ceph.keyring)
        place = ("--monhost", ceph.address, "--pool", ceph.new_pool(), "--keyring", "/root/ceph.keyring")
        cluster.run_ok("n1", "pvesm", "add", "rbd", STORAGE, *place)
        yield ceph
