"""Withdraws this node's failed joins, and retries if necessary.

After a failed join, the admitting node (the peer) may still count this node as a voting member. A withdrawal
asks the peer to remove this node. If the peer is unreachable, this node saves the withdrawal on disk and
resends it for up to ``RETRY_FOR_S`` seconds.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Protocol

from kvorum.core import durable
from kvorum.core.errors import AuthenticationError, KvorumError
from kvorum.store.corosync import Configuration, DocumentError

RETRY_FOR_S = 86_400.0
"""For how many seconds this node keeps asking a cluster to undo this node's failed join.

Each request contains a secret from that join. The node that admitted this node keeps the secret at least this
long.
"""
MAX_QUEUED_S = 150.0
"""How many seconds a join request may wait in the admitting node's queue.

A queued join can't be withdrawn yet. So if a join got no answer, this node retries a rejected withdrawal for
this many seconds.
"""


class Withdraw(Protocol):
    """Sends one withdrawal. Raises the errors of ``RemoteNode``."""

    async def __call__(self, withdrawal: Withdrawal) -> None: ...


@dataclass(frozen=True, slots=True)
class Withdrawal:
    """A request to undo this node's failed join.

    It is sent to the peer: the cluster node that was asked to admit this node. ``since`` is when the request
    was created, in Unix seconds.
    """

    node: str
    host: str
    fingerprint: str
    secret: str
    cluster: str
    """The name of the peer's cluster, or "" if the peer never answered the join request."""
    since: float

    @classmethod
    def of(cls, node: str, notes: Mapping[str, str]) -> Withdrawal | None:
        """Returns the request that withdraws a failed join, built from the join's journal (``notes``).

        Returns ``None`` if a needed value is missing or invalid.
        """
        try:
            name = Configuration.read(notes["configuration"]).cluster_name if "configuration" in notes else ""
            return cls(node, notes["host"], notes["fingerprint"], notes["secret"], name, time.time())
        except (KeyError, DocumentError):
            return None


class Withdrawals:
    """The file that lists this node's pending withdrawals.

    A withdrawal asks a cluster node to undo this node's failed join. It is pending until it is delivered.
    """

    def __init__(self, path: Path) -> None:
        self._path = path

    def read(self) -> list[Withdrawal]:
        """Returns the pending withdrawals. A file that can't be read counts as empty."""
        try:
            return [Withdrawal(**row) for row in json.loads(self._path.read_text())]
        except (FileNotFoundError, ValueError, TypeError):
            return []

    def add(self, withdrawal: Withdrawal) -> None:
        """Add a withdrawal. It replaces any earlier withdrawal for the same host."""
        self._write([*(other for other in self.read() if other.host != withdrawal.host), withdrawal])

    def forget(self, cluster: str, hosts: Collection[str] = (), fingerprints: Collection[str] = ()) -> None:
        """Drop the withdrawals that are obsolete because this node has now joined ``cluster``.

        Pass the addresses of the cluster's members as ``hosts``, and their fingerprints in upper case as
        ``fingerprints``.
        """

        def obsolete(withdrawal: Withdrawal) -> bool:
            if withdrawal.cluster:
                return withdrawal.cluster == cluster
            # The peer never answered the join request, so its cluster's name is unknown.
            return withdrawal.host in hosts or withdrawal.fingerprint.upper() in fingerprints

        self._write([withdrawal for withdrawal in self.read() if not obsolete(withdrawal)])

    async def send_pending(self, withdraw: Withdraw, log: Callable[[str], None]) -> bool:
        """Try once to send each pending withdrawal. Returns whether any are still pending."""
        pending = []
        for withdrawal in self.read():
            age_s = time.time() - withdrawal.since
            try:
                await withdraw(withdrawal)
            except AuthenticationError as error:
                if age_s < MAX_QUEUED_S and not withdrawal.cluster:
                    pending.append(withdrawal)  # the join request may still be queued at the peer
                else:
                    log(f"{withdrawal.host} has no record of this node's failed join: {error}")
            except (KvorumError, OSError) as error:
                if age_s < RETRY_FOR_S:
                    pending.append(withdrawal)
                else:
                    log(
                        f"{withdrawal.host} may still list this node '{withdrawal.node}' and could not be "
                        f"told to remove it ({error}); run 'pvecm delnode {withdrawal.node}' on a node of "
                        "that cluster"
                    )
            else:
                log(f"{withdrawal.host} no longer lists this node")
        self._write(pending)
        return bool(pending)

    def _write(self, rows: list[Withdrawal]) -> None:
        if rows:
            durable.write(self._path, json.dumps([asdict(row) for row in rows]).encode(), 0o600)
        else:
            durable.remove(self._path)
