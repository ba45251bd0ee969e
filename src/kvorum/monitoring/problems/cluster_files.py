"""Declares the files in /etc/pve that hold the acknowledgements of problems, and the openings."""

from functools import partial

from kvorum.monitoring.problems.acknowledgements import FILE, without
from kvorum.store import openings
from kvorum.store.cluster_files import ClusterFile, rename_in_json

FILES = (
    ClusterFile(
        FILE,
        rename_node=partial(rename_in_json, fields=("node", "about")),
        remove_node=lambda text, node: without(text, nodes=[node.name]),
        remove_guest=lambda text, guest: without(text, vmids=[guest.vmid]),
    ),
    openings.DECLARED,
)
