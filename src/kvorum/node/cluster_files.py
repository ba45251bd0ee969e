"""Declares the files in /etc/pve that hold the options of the datacenter and of each node."""

from kvorum.api.declaration.file_entries import WHOLE_FILE
from kvorum.node import datacenter, node_config
from kvorum.node.sleep import ways
from kvorum.store import absences
from kvorum.store.cluster_files import ClusterFile, Listed

FILES = (
    ClusterFile(
        datacenter.FILE,
        check=lambda text, known: datacenter.problems(text),
        lists=(Listed("/cluster/options", WHOLE_FILE),),
        report=datacenter.without_password,
    ),
    ClusterFile(
        node_config.path("{node}"),
        check=lambda text, known: node_config.problems(text),
        lists=(Listed("/nodes/{node}/config", WHOLE_FILE),),
    ),
    ClusterFile(absences.path("{node}")),
    ClusterFile(ways.path("{node}")),
)
