"""Declares the files in /etc/pve that a move writes, besides those of other packages."""

from kvorum.store.cluster_files import ClusterFile
from kvorum.workflows.pve_import import hold, provenance

KEPT = {
    "sdn/controllers.cfg": ("sdn/controllers.cfg", "controllers for EVPN, BGP or IS-IS"),
    "sdn/fabrics.cfg": ("priv/sdn/fabrics.cfg", "fabrics"),
    "sdn/ipams.cfg": ("priv/sdn/ipams.cfg", "outside IPAM"),
    "sdn/dns.cfg": ("priv/sdn/dns.cfg", "updates of outside DNS servers"),
}
"""SDN's files that stay without effect: their places here, and what Kvorum lacks. Some may hold keys."""
VNET_RULES = "sdn/firewall/{name}.fw"

FILES = (
    ClusterFile(
        hold.RECORD,
        refuses_join="guests that have moved in are on hold, which a join would end; run 'pvenode move-in "
        "confirm' or 'pvenode move-in cancel' first",
    ),
    ClusterFile(hold.ORIGINS),
    ClusterFile(provenance.FILE),
    *(ClusterFile(path) for path in (*(target for target, _ in KEPT.values()), VNET_RULES)),
)
