"""Declares the files in /etc/pve that hold the options of the datacenter and of each node."""

from kvorum.node import datacenter, node_config
from kvorum.store.cluster_files import ClusterFile

FILES = (
    ClusterFile(
        datacenter.FILE,
        check=lambda text, known: datacenter.problems(text),
        report=datacenter.without_password,
    ),
    ClusterFile(node_config.path("{node}"), check=lambda text, known: node_config.problems(text)),
)
