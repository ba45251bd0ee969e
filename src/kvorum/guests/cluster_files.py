"""Declares the files in /etc/pve that belong to one guest."""

from kvorum.store.cluster_files import ClusterFile

FIREWALL_FILE = "firewall/{vmid}.fw"
"""A guest's firewall rules. Kvorum only backs them up and restores them."""

FILES = (
    ClusterFile("nodes/{node}/qemu-server/{vmid}.conf"),
    ClusterFile("nodes/{node}/fenced-guests/{vmid}"),
    ClusterFile(FIREWALL_FILE),
)
