"""Asks a cluster whether this node can join it, before anything is changed.

The node that admits this one checks the version, the name and the addresses again (``admission.admit``),
because the cluster may change in between.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from kvorum.cluster.admission import (
    JOIN_API_VERSION,
    address_refusals,
    check_failed,
    clock_refusals,
    links_needed,
)
from kvorum.cluster.peer import INFORMATION
from kvorum.cluster.qdevice.local import LocalDevice
from kvorum.cluster.reachability import Ring, reach_refusals, silent_links
from kvorum.cluster.remote import RemoteNode
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.paths import Paths

_ADDRESS = re.compile(r"ring([0-7])_addr")


async def check_cluster(
    remote: RemoteNode, node: str, own: Ring, secret: str | None, *, force: bool = False
) -> None:
    """Raise ``Conflict`` with all reasons why ``node`` can't join with the addresses ``own``.

    ``secret`` is the secret of a join token. If it is ``None``, ``remote`` must be logged in as root. With
    ``force``, the cluster may already list a node with this name.
    """
    version, rows = await _information(remote, secret)
    refusals = clock_refusals(remote.host, remote.clock_ahead_s)
    if isinstance(version, int) and version != JOIN_API_VERSION:
        refusals.append(
            f"{remote.host} uses version {version} of the join protocol, this node uses version "
            f"{JOIN_API_VERSION}; upgrade the older one"
        )
    device = secret is None and await remote.call("GET", "/cluster/config/qdevice")
    if device and not LocalDevice(Paths.system()).installed():
        refusals.append("the cluster has a QDevice; run 'apt install corosync-qdevice' on this node first")
    # A listed node without a certificate is from an interrupted join of this node, which may be repeated.
    if not force and any(row.get("name") == node and row.get("pve_fp") for row in rows):
        refusals.append(f"the cluster already has a node '{node}'; rename this node first")
    rings = {str(row.get("name")): _ring(row) for row in rows}
    others = {name: ring for name, ring in rings.items() if name != node}
    refusals += address_refusals(others, own)
    links = sorted({link for ring in rings.values() for link in ring})
    if links != sorted(own):
        refusals.append(links_needed(links))
    elif not refusals:
        refusals += reach_refusals(own, others, await silent_links(own, others))
    if refusals:
        raise Conflict(check_failed(refusals))


async def cluster_guests(remote: RemoteNode, node: str, secret: str | None) -> dict[str, str]:
    """Returns the configuration path of each guest in the cluster by vmid, except for guests on ``node``."""
    if secret is None:
        rows = await remote.call("GET", "/cluster/resources?type=vm")
        found = [(str(r.get("vmid")), str(r.get("node"))) for r in rows] if isinstance(rows, list) else []
    else:
        told = await remote.call("POST", INFORMATION, {"secret": secret})
        guests = told.get("guests") if isinstance(told, dict) else None
        found = list(guests.items()) if isinstance(guests, dict) else []
    return {vmid: f"nodes/{where}/qemu-server/{vmid}.conf" for vmid, where in found if where != node}


async def _information(remote: RemoteNode, secret: str | None) -> tuple[object, list[Mapping[str, object]]]:
    """Returns the version of the cluster's join protocol, and the cluster's node list as the API sends it."""
    if secret is None:
        version = await remote.call("GET", "/cluster/config/apiversion")
        information = await remote.call("GET", "/cluster/config/join")
    else:
        information = await remote.call("POST", INFORMATION, {"secret": secret})
        version = information.get("apiversion") if isinstance(information, dict) else None
    rows = information.get("nodelist") if isinstance(information, dict) else None
    if not isinstance(rows, list):
        raise KvorumError(f"{remote.host} did not send the list of nodes of its cluster")
    return version, rows


def _ring(row: Mapping[str, object]) -> Ring:
    return {int(match[1]): str(text) for key, text in row.items() if (match := _ADDRESS.fullmatch(key))}
