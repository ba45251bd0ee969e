"""Keeps the web interface's certificate when a node joins a cluster, so that browsers show no new warning.

A custom certificate keeps its name, ``pveproxy-ssl``. A join by command drops a default certificate. A join
through the page saves it as ``former-ssl``, which stays in use until the administrator runs
``pvecm takecert`` or ``pvecm keys renew``, or until 30 days before it expires.

Connections between nodes always use ``pve-ssl``, which the cluster's CA has signed.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.store import Edit, File, Store, edit_files

OWN = "pveproxy-ssl"
FORMER = "former-ssl"
NODE = "pve-ssl"

FORMER_CERTIFICATE = ProblemType(
    "former-certificate",
    Severity.NOTICE,
    values="node",
    message="Node {node} still shows its certificate from before the join, so programs that trust the "
    "cluster's CA refuse it.",
    remedy="Run 'pvecm takecert {node}'. Browsers then ask once whether you trust the new certificate.",
    page_remedy="Open that node's own page, and switch to the cluster's certificate in the view Cluster.",
    view=View(datacenter="cluster"),
    manual="certificates.md",
)


def active_certificate_name(store: Store, node: str) -> str:
    """Returns the file name, without its suffix, of the certificate that a node's web interface uses.

    The first choice is a certificate that an admin has installed (``OWN``). The second is the node's
    certificate from before its join (``FORMER``). The last is the one from the cluster's CA (``NODE``).
    """
    names = store.names(f"nodes/{node}")
    for name in (OWN, FORMER):
        if {f"{name}.pem", f"{name}.key"} <= set(names):
            return name
    return NODE


def page_certificate(store: Store, *, with_default: bool = True) -> dict[str, str]:
    """Returns the web interface's certificate and key, as ``notes`` for ``keep_page_certificate``.

    Without ``with_default``, only a custom certificate is returned.
    """
    name = active_certificate_name(store, store.node)
    files = [store.read(f"nodes/{store.node}/{name}.{suffix}") for suffix in ("pem", "key")]
    if files[0] is None or files[1] is None or not (name == OWN or with_default):
        return {}
    saved_name = OWN if name == OWN else FORMER
    return {"page": saved_name, "page_pem": files[0].text, "page_key": files[1].text}


async def keep_page_certificate(store: Store, notes: Mapping[str, str]) -> None:
    """Restore the web interface's certificate after this node has joined a cluster.

    ``notes`` holds the certificate and its key, as ``page_certificate`` returned them before the join. Raises
    the errors of ``Store.transact``.
    """
    if "page" not in notes:
        return
    path = f"nodes/{store.node}/{notes['page']}"

    def change(edit: Edit) -> None:
        if not edit.exists(f"{path}.pem"):
            edit.write(f"{path}.key", notes["page_key"])
            edit.write(f"{path}.pem", notes["page_pem"])

    await edit_files(store, change, who="kvorum: the page's certificate")


async def find_problems(store: Store) -> list[Problem]:
    """Returns a notice while this node's web interface uses its certificate from before the join."""
    is_former = active_certificate_name(store, store.node) == FORMER
    return [FORMER_CERTIFICATE.at(Object.node(store.node), node=store.node)] if is_former else []


def former_files(store: Store, node: str) -> list[File]:
    """Returns the existing files of ``former-ssl``, the certificate that a node used before it joined."""
    files = [store.read(f"nodes/{node}/{FORMER}.{suffix}") for suffix in ("pem", "key")]
    return [file for file in files if file is not None]


async def delete_former(store: Store, node: str, who: str) -> bool:
    """Delete ``former-ssl``, the certificate that a node used before it joined the cluster.

    The node's web interface then uses the certificate that the cluster's CA has signed. Returns whether there
    was a certificate to delete. Raises the errors of ``Store.transact``.
    """

    def change(edit: Edit) -> bool:
        for file in former_files(store, node):
            edit.delete(file.path)
        return bool(edit.operations)

    return await edit_files(store, change, who=who)
