"""Makes the API calls from a joining node to its peer, the cluster node that admits it.

1. ``check_cluster`` asks whether this node can join, before anything is changed.
2. ``RemotePeer.admit`` asks the peer to add this node. The peer checks this node's name, addresses and
   version of the join protocol again, because the cluster may have changed since step 1.
3. ``RemotePeer.withdraw`` asks the peer to remove this node if the join has failed.

The calls are authenticated with root's password or a join token. The peer answers them in
``methods.admitting``, or in ``methods.tokens`` if they use a token.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping, Sequence
from ipaddress import IPv4Interface, IPv6Interface, ip_address

from kvorum.cluster.admission import (
    JOIN_API_VERSION,
    address_refusals,
    clock_refusals,
    format_refusals,
    link_mismatch_message,
    version_refusals,
)
from kvorum.cluster.join.reachability import Ring, reach_refusals, silent_links
from kvorum.cluster.join.remote import PORT, RemoteNode
from kvorum.cluster.link_options import Link
from kvorum.cluster.qdevice.local import LocalDevice
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.paths import Paths

ADMIT = "/kvorum/cluster/join/admit"
INFORMATION = "/kvorum/cluster/join/information"
WITHDRAW = "/kvorum/cluster/join/withdraw"
_ADDRESS = re.compile(r"ring([0-7])_addr")


async def check_cluster(
    remote: RemoteNode, node: str, addresses: Ring, secret: str | None, *, force: bool = False
) -> None:
    """Check that ``node`` can join with ``addresses``. If not, raise ``Conflict`` with all reasons.

    ``secret`` is the secret of a join token. If it is ``None``, ``remote`` must be logged in as root. With
    ``force``, the node is accepted even if the cluster already lists its name.
    """
    version, rows = await _information(remote, secret)
    refusals = clock_refusals(remote.host, remote.clock_ahead_s)
    seconds = round(abs(remote.clock_ahead_s or 0))
    cause = ErrorCode.JOIN_CLOCKS_DIFFER.cause(host=remote.host, seconds=seconds) if refusals else None
    refusals += version_refusals("this node", JOIN_API_VERSION, remote.host, version)
    device = secret is None and await remote.call("GET", "/cluster/config/qdevice")
    if device and not LocalDevice(Paths.system()).installed():
        refusals.append("the cluster has a QDevice; run 'apt install corosync-qdevice' on this node first")
    # If this node is listed but has no certificate, its earlier join was interrupted and may be repeated.
    if not force and any(row.get("name") == node and row.get("pve_fp") for row in rows):
        refusals.append(f"the cluster already has a node '{node}'; rename this node first")
        cause = ErrorCode.JOIN_NAME_TAKEN.cause(node=node)
    rings = {str(row.get("name")): _ring(row) for row in rows}
    others = {name: ring for name, ring in rings.items() if name != node}
    refusals += address_refusals(others, addresses)
    links = sorted({link for ring in rings.values() for link in ring})
    if links != sorted(addresses):
        refusals.append(link_mismatch_message(links))
    elif not refusals:
        refusals += reach_refusals(addresses, others, await silent_links(addresses, others))
    if refusals:
        raise Conflict(format_refusals(refusals)).with_cause(cause)


async def default_links(
    remote: RemoteNode, secret: str | None, own: Sequence[IPv4Interface | IPv6Interface]
) -> dict[int, Link]:
    """Returns, for each link of the cluster, the one address among ``own`` that is in the link's network.

    The result is empty if the choice is unclear for a link, or if the cluster has only link 0.
    """
    found: dict[int, set[str]] = {}
    for row in (await _information(remote, secret))[1]:
        for link, address in _ring(row).items():
            matches = found.setdefault(link, set())
            with contextlib.suppress(ValueError):  # corosync.conf may have a host name
                matches.update(str(each.ip) for each in own if ip_address(address) in each.network)
    links = {link: Link(min(matches)) for link, matches in sorted(found.items()) if len(matches) == 1}
    return links if len({*links.values()}) == len(found) and found.keys() != {0} else {}


async def cluster_guests(remote: RemoteNode, node: str, secret: str | None) -> dict[str, str]:
    """Returns {vmid: configuration path} for the cluster's guests. Guests on ``node`` are left out."""
    if secret is None:
        rows = await remote.call("GET", "/cluster/resources?type=vm")
        guest_nodes = (
            [(str(r.get("vmid")), str(r.get("node"))) for r in rows] if isinstance(rows, list) else []
        )
    else:
        information = await remote.call("POST", INFORMATION, {"secret": secret})
        guests = information.get("guests") if isinstance(information, dict) else None
        guest_nodes = list(guests.items()) if isinstance(guests, dict) else []
    return {vmid: f"nodes/{owner}/qemu-server/{vmid}.conf" for vmid, owner in guest_nodes if owner != node}


async def _information(remote: RemoteNode, secret: str | None) -> tuple[int, list[Mapping[str, object]]]:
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
    if not isinstance(version, int):
        raise KvorumError(f"{remote.host} did not send its version of the join protocol")
    return version, rows


def _ring(row: Mapping[str, object]) -> Ring:
    return {int(match[1]): str(text) for key, text in row.items() if (match := _ADDRESS.fullmatch(key))}


class RemotePeer:
    """The cluster node that admits this node during a join.

    The methods call that node over an open connection, and raise the same errors as ``RemoteNode``.
    """

    def __init__(
        self, remote: RemoteNode, node: str, parameters: Mapping[str, str], secret: str | None = None
    ) -> None:
        """``remote`` is the connection to the peer. ``node`` is the name of the joining node.

        ``secret`` is the secret of a join token. Without a secret, ``remote`` must be logged in.
        """
        self._remote, self._node, self._parameters = remote, node, parameters
        self._secret = secret

    async def admit(self) -> dict[str, str]:
        """Ask the peer to admit this node."""
        form = dict(self._parameters)
        if self._secret is None:
            answer = await self._remote.call("POST", f"/cluster/config/nodes/{self._node}", form)
        else:
            form |= {"node": self._node, "secret": self._secret}
            answer = await self._remote.call("POST", ADMIT, form)
        if not isinstance(answer, dict) or not {"corosync_conf", "corosync_authkey"} <= answer.keys():
            raise KvorumError(f"{self._remote.host} did not send the configuration of its cluster")
        self._secret = str(answer.get("withdrawal") or "") or self._secret
        notes = {"configuration": str(answer["corosync_conf"]), "key": str(answer["corosync_authkey"])}
        return notes | ({"secret": self._secret} if self._secret else {})

    async def withdraw(self) -> None:
        """Ask the peer to remove this node from its node list, because the join has failed."""
        if self._secret:
            form = {"node": self._node, "secret": self._secret}
            await self._remote.call("POST", WITHDRAW, form)
        else:
            await self._remote.call("POST", f"/kvorum/cluster/nodes/{self._node}/withdraw")


class JournaledPeer:
    """The peer of an interrupted join: the cluster node that was asked to admit this node.

    ``notes`` holds the peer's address, which was saved in the join's journal. Calls to the peer use no login.
    """

    def __init__(self, node: str, notes: Mapping[str, str], port: int = PORT) -> None:
        self._node, self._notes, self._port = node, notes, port

    async def admit(self) -> dict[str, str]:
        """Always raise ``KvorumError``, so that the join is undone.

        A join can't be resumed if it was interrupted before the peer answered.
        """
        raise KvorumError("the join was interrupted before the other node answered")

    async def withdraw(self) -> None:
        """Ask the peer to remove this node from the cluster. The join's secret authenticates the call."""
        try:
            host, fingerprint = self._notes["host"], self._notes["fingerprint"]
            form = {"node": self._node, "secret": self._notes["secret"]}
        except KeyError:
            raise KvorumError(
                "the other node has not answered yet; join again, or, if this node is listed there, run "
                "'pvecm delnode' for it on a node of the cluster"
            ) from None
        async with RemoteNode(host, None, fingerprint, port=self._port) as remote:
            await remote.call("POST", WITHDRAW, form)
