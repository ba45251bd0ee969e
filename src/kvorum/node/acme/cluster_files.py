"""Declares the files in /etc/pve that hold ACME's accounts and plugins."""

from kvorum.node.acme import accounts, plugins, transfer
from kvorum.store.cluster_files import Carried, ClusterFile, Listed, NodeOptions

_NODES = NodeOptions(
    ("nodes",),
    "the ACME plugin '{id}' was limited to node '{node}', and is now disabled",
    plugins.parse,
    orphan=lambda section: section.changed({"disable": "1"}, ["nodes"]),
)
FILES = (
    ClusterFile(
        plugins.FILE,
        check=plugins.problems,
        lists=(Listed("/cluster/acme/plugins", "plugin"), Listed("/cluster/acme/plugins/{id}", "plugin")),
        rename_node=_NODES.rename,
        remove_node=_NODES.remove,
    ),
    ClusterFile(accounts.FILE, carried=Carried(transfer.pack, transfer.unpack)),
    ClusterFile(plugins.KEY_FILE),
)
