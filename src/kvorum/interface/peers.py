"""Calls the API of other nodes."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping


class Peers(ABC):
    """A client for the API of the cluster's other nodes. It uses mTLS and this node's ticket."""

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

        ``timeout`` is in seconds. ``node`` may also be the local node. Raises the ``KvorumError`` that the
        other node returned (with its message and code), ``Unreachable``, or ``DeadlineExceeded``.
        """
