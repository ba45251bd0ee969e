"""Declares the files in /etc/pve that belong to one guest."""

from kvorum.store.cluster_files import ClusterFile

FIREWALL_FILE = "firewall/{vmid}.fw"
"""A guest's firewall rules. Kvorum only backs them up and restores them."""

FILES = (
    ClusterFile("nodes/{node}/qemu-server/{vmid}.conf"),
    # The text is the name of the fenced node, for the start's log. It is empty if that node is unknown.
    ClusterFile(
        "nodes/{node}/fenced-guests/{vmid}",
        rename_node=lambda text, old, new: f"{new}\n" if text.strip() == old else text,
        remove_node=lambda text, node: "\n" if text.strip() == node.name else text,
    ),
    ClusterFile(FIREWALL_FILE),
    ClusterFile("disk-ids/{vmid}"),
)
