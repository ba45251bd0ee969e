"""Declares the files in /etc/pve that hold the options of the datacenter and of each node."""

from kvorum.core.options_file import OptionsFile
from kvorum.node import datacenter, node_config
from kvorum.store.cluster_files import ClusterFile

FILES = (
    ClusterFile(datacenter.FILE, check=datacenter.problems, report=datacenter.without_password),
    ClusterFile(node_config.path("{node}"), check=lambda text: OptionsFile.parse(text).problems),
)
