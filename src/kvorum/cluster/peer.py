"""Sends a join request to a node of the cluster over its API, with root's password or a join token.

The other node answers in ``methods.admitting``, or in ``methods.tokens`` if the request has a token.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.cluster.remote import PORT, RemoteNode
from kvorum.core.errors import KvorumError

ADMIT = "/kvorum/cluster/join/admit"
INFORMATION = "/kvorum/cluster/join/information"
WITHDRAW = "/kvorum/cluster/join/withdraw"


class RemotePeer:
    """The admitting node, reached over an open connection. Its methods raise the errors of ``RemoteNode``."""

    def __init__(
        self, remote: RemoteNode, node: str, parameters: Mapping[str, str], secret: str | None = None
    ) -> None:
        """``secret`` is the secret of a join token. If it is ``None``, ``remote`` must be logged in."""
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
        noted = {"configuration": str(answer["corosync_conf"]), "key": str(answer["corosync_authkey"])}
        return noted | ({"secret": self._secret} if self._secret else {})

    async def withdraw(self) -> None:
        """Make the peer remove this node from its list again."""
        if self._secret:
            form = {"node": self._node, "secret": self._secret}
            await self._remote.call("POST", WITHDRAW, form)
        else:
            await self._remote.call("POST", f"/kvorum/cluster/nodes/{self._node}/withdraw")


class NotedPeer:
    """The admitting node of an interrupted join. Its address comes from the journal, and no login is used."""

    def __init__(self, node: str, notes: Mapping[str, str], port: int = PORT) -> None:
        self._node, self._notes, self._port = node, notes, port

    async def admit(self) -> dict[str, str]:
        """Always fails: a join that was interrupted before the peer's answer is undone."""
        raise KvorumError("the join was interrupted before the other node answered")

    async def withdraw(self) -> None:
        """Ask the peer to remove this node from its node list. The join's secret replaces a login."""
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


def peer_of_notes(node: str, notes: Mapping[str, str]) -> NotedPeer:
    """Returns the peer of an interrupted join."""
    return NotedPeer(node, notes)
