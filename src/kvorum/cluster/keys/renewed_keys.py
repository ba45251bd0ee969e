"""Renews the CA's key, the nodes' keys, and the keys that sign login tickets.

Every node has a copy of these keys. So anyone with a retired node or a stolen disk can forge a login ticket
for root. Renewing the keys prevents that.

One transaction replaces all these keys. The daemons use the new keys for every new connection. The
transaction also deletes the certificates that the nodes have kept from before their join (``former-ssl``).

The module ``corosync_key`` renews Corosync's key, and ``heartbeat_key`` renews the key of HA's heartbeats.
"""

from __future__ import annotations

import datetime
import secrets

from kvorum.cluster.keys import certificates
from kvorum.cluster.keys.node_files import AUTHKEY, AUTHKEY_PUBLIC, CA, CA_KEY, WWW_KEY
from kvorum.cluster.keys.page_certificate import OWN, former_files
from kvorum.store import Delete, Expect, File, Operation, Store, Write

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
    retired: list[File] = []
    for node in sorted(store.names("nodes")):
        retired += former_files(store, node)
        old_certificate = store.read(f"nodes/{node}/pve-ssl.pem")
        if old_certificate is not None:
            pair = certificates.renewed(authority, node, old_certificate.data, now)
            new |= {f"nodes/{node}/pve-ssl.pem": pair.certificate, f"nodes/{node}/pve-ssl.key": pair.key}
            nodes.append(node)
    operations: list[Operation] = [Write(path, data) for path, data in new.items()]
    operations += [Delete(file.path) for file in retired]
    if store.read(_FORMER) is not None:
        operations.append(Delete(_FORMER))
    expected = [Expect.as_read(path, store.read(path)) for path in new]
    expected += [Expect.of(file) for file in retired]
    await store.transact(operations, expected, who=who)
    return nodes


def custom_certificate_warnings(store: Store) -> list[str]:
    """Returns a warning for each node with a custom certificate. Only an administrator can replace those."""
    return [
        f"The custom certificate of node '{node}' was not replaced, and its key is on every node's disk. "
        f"Revoke the certificate. Then run 'pvenode cert set --force 1' on '{node}' with a new certificate "
        "and a new key."
        for node in sorted(store.names("nodes"))
        if store.read(f"nodes/{node}/{OWN}.key") is not None
    ]


def acme_warnings(store: Store) -> list[str]:
    """Returns a warning if the cluster has ACME's secrets. With those, anybody can get new certificates."""
    warning = (
        "The ACME accounts and plugins were not replaced, and their secrets are on every node's disk. Run "
        "'pvenode acme cert revoke' on each node that uses them. Then deactivate the accounts, register new "
        "ones, change the DNS providers' credentials, and run 'pvenode acme cert order'."
    )
    return [warning] if store.names("priv/acme") else []
