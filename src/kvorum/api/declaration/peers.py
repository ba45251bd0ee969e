"""Calls the API of other nodes."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping


class Peers(ABC):
    """A client for the API of the cluster's other nodes.

    It verifies the other node's TLS certificate, and authenticates with a ticket that this node has signed.
    """

    @abstractmethod
    async def call(
        self,
        node: str,
        verb: str,
        path: str,
        parameters: Mapping[str, object] | None = None,
        *,
        timeout: float = 10.0,
    ) -> object:
        """Call ``verb path`` (without ``/api2/json``) on a node and return the ``data`` of the answer.

        ``timeout`` is in seconds. ``node`` may also be the local node. If the method fails, its error is
        raised here as a ``KvorumError`` with the same message and code. Raises ``Unreachable`` or
        ``DeadlineExceeded`` if the node does not answer.
        """
