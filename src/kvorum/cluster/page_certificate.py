"""Keeps the web interface's certificate when a node joins, so that browsers still trust it.

An admin's own certificate (``pveproxy-ssl``) moves with the node. Otherwise, the certificate from before the
join is kept as ``former-ssl`` in the node's folder, until ``take`` removes it. Connections from other nodes
always see ``pve-ssl``, which the cluster's CA has signed.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.store import Delete, Expect, Operation, Store, Write

OWN = "pveproxy-ssl"
FORMER = "former-ssl"
NODE = "pve-ssl"


def shown(store: Store, node: str) -> str:
    """Returns which certificate the web interface of a node uses: ``OWN``, ``FORMER`` or ``NODE``."""
    names = store.names(f"nodes/{node}")
    for name in (OWN, FORMER):
        if {f"{name}.pem", f"{name}.key"} <= set(names):
            return name
    return NODE


def page_certificate(store: Store) -> dict[str, str]:
    """Returns the web interface's certificate and key as entries for the join's journal."""
    name = shown(store, store.node)
    files = [store.read(f"nodes/{store.node}/{name}.{end}") for end in ("pem", "key")]
    if files[0] is None or files[1] is None:
        return {}
    kept = OWN if name == OWN else FORMER
    return {"page": kept, "page_pem": files[0].text, "page_key": files[1].text}


async def keep_page_certificate(store: Store, notes: Mapping[str, str]) -> None:
    """Write the certificate from the join's journal to this node's folder.

    Raises the errors of ``Store.transact``.
    """
    if "page" not in notes:
        return
    path = f"nodes/{store.node}/{notes['page']}"
    if store.read(f"{path}.pem") is None:
        await store.transact(
            [
                Write.of(f"{path}.key", notes["page_key"]),
                Write.of(f"{path}.pem", notes["page_pem"]),
            ],
            who="kvorum: the page's certificate",
        )


async def take(store: Store, node: str, who: str) -> bool:
    """Delete a node's certificate from before its join, so that its web interface uses the cluster's.

    Returns whether there was such a certificate. Raises the errors of ``Store.transact``.
    """
    files = [store.read(f"nodes/{node}/{FORMER}.{end}") for end in ("pem", "key")]
    found = [file for file in files if file is not None]
    operations: list[Operation] = [Delete(file.path) for file in found]
    if operations:
        await store.transact(operations, [Expect.of(file) for file in found], who=who)
    return bool(operations)
