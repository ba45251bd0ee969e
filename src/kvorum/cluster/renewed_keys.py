"""Renews the CA's key, the nodes' keys, and the keys that sign login tickets.

Every node has a copy of these keys. So anyone with a retired node or a stolen disk can forge a login ticket
for root. Renewing the keys prevents that.

One transaction replaces all these keys. The daemons use the new keys for every new connection.

The module ``corosync_key`` renews Corosync's key.
"""

from __future__ import annotations

import datetime
import secrets

from kvorum.cluster import certificates
from kvorum.cluster.node_files import AUTHKEY, AUTHKEY_PUBLIC, CA, CA_KEY, WWW_KEY
from kvorum.store import Delete, Expect, Operation, Store, Write

_FORMER = "authkey.pub.old"


async def renew_keys(store: Store, who: str) -> list[str]:
    """Renew the keys that sign login tickets and CSRF tokens, the CA's key, and the nodes' keys.

    This logs out all users. Returns the nodes that have a new certificate. Raises ``NoQuorum`` without
    quorum, and ``Conflict`` if someone else changes a key or a certificate at the same time.
    """
    now = datetime.datetime.now(datetime.UTC)
    tickets, authority = certificates.make_rsa(), certificates.make_authority(now)
    new = {
        AUTHKEY: tickets.key,
        AUTHKEY_PUBLIC: tickets.certificate,
        WWW_KEY: secrets.token_urlsafe(48).encode() + b"\n",
        CA: authority.certificate,
        CA_KEY: authority.key,
    }
    nodes = []
    for node in sorted(store.names("nodes")):
        old_certificate = store.read(f"nodes/{node}/pve-ssl.pem")
        if old_certificate is not None:
            pair = certificates.renewed(authority, node, old_certificate.data, now)
            new |= {f"nodes/{node}/pve-ssl.pem": pair.certificate, f"nodes/{node}/pve-ssl.key": pair.key}
            nodes.append(node)
    operations: list[Operation] = [Write(path, data) for path, data in new.items()]
    if store.read(_FORMER) is not None:
        operations.append(Delete(_FORMER))
    expected = [Expect.as_read(path, store.read(path)) for path in new]
    await store.transact(operations, expected, who=who)
    return nodes
