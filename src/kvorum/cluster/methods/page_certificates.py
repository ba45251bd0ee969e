"""API methods that renew a node's certificates, and select the certificate for the node's web interface."""

from __future__ import annotations

from typing import TypedDict

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, Privilege, RootOnly, Where, method
from kvorum.cluster.join.create_join import Cluster
from kvorum.cluster.keys.certificates import fingerprint
from kvorum.cluster.keys.node_files import ensure_node_files
from kvorum.cluster.keys.page_certificate import FORMER, NODE, OWN, active_certificate_name, delete_former
from kvorum.cluster.methods.models import OneNode

_API_NAMES = {OWN: "custom", FORMER: "former", NODE: "cluster"}


class PageCertificate(TypedDict):
    """Describes the certificate that a node's web interface uses.

    ``cluster_fingerprint`` identifies the certificate that the cluster's CA has issued to the node. After a
    join, ``pvecm takecert`` switches the web interface to the certificate from the CA.
    """

    shows: str
    """Which certificate is in use: ``custom``, ``former`` (from before the join) or ``cluster``."""
    fingerprint: str
    cluster_fingerprint: str


class Renewal(OneNode):
    force: Boolean = Field(False, description="Create a new certificate even if the current one is valid.")
    silent: Boolean = Field(False, description="Has no effect: errors are always shown.")
    unmerge_known_hosts: Boolean = Field(
        False, alias="unmerge-known-hosts", description="Has no effect: nodes don't use SSH between them."
    )


class Renewed(TypedDict):
    """The result of renewing a node's certificate."""

    renewed: bool
    fingerprint: str
    """The certificate's SHA-256 fingerprint."""
    page: str
    """The web interface's certificate: ``custom``, ``former`` (from before a join) or ``cluster``."""


@method(
    "POST",
    "/kvorum/nodes/{node}/certificates",
    permission=RootOnly(),
    where=Where.NODE,
    protected=True,
    commands=(Command("pvecm updatecerts"),),
)
async def update_certificates(ctx: Context, p: Renewal) -> Renewed:
    """Renew a node's certificate if the node's name or addresses have changed. This also creates any keys and
    default files that are missing in /etc/pve. Nothing has to be restarted.
    """
    path = f"nodes/{p.node}/{NODE}.pem"
    before = ctx.store.read(path)
    await ensure_node_files(ctx.store, ctx.service(Cluster).paths, new_certificate=p.force)
    after = ctx.store.read(path)
    assert after is not None, "it was just made"
    renewed = before is None or before.data != after.data
    return Renewed(
        renewed=renewed,
        fingerprint=fingerprint(after.data),
        page=_API_NAMES[active_certificate_name(ctx.store, p.node)],
    )


@method(
    "GET", "/kvorum/cluster/nodes/{node}/page-certificate", permission=Privilege("/nodes/{node}", "Sys.Audit")
)
async def page_certificate(ctx: Context, p: OneNode) -> PageCertificate:
    """Show which certificate a node's web interface uses.

    The result also contains the fingerprint of the certificate that the cluster's CA has issued to the node.
    """
    name = active_certificate_name(ctx.store, p.node)
    files = [ctx.store.read(f"nodes/{p.node}/{stem}.pem") for stem in (name, NODE)]
    fingerprints = [fingerprint(file.data) if file is not None else "" for file in files]
    return PageCertificate(
        shows=_API_NAMES[name], fingerprint=fingerprints[0], cluster_fingerprint=fingerprints[1]
    )


@method(
    "DELETE",
    "/kvorum/cluster/nodes/{node}/page-certificate",
    permission=Privilege("/nodes/{node}", "Sys.Modify"),
    protected=True,
    commands=(Command("pvecm takecert", "node"),),
)
async def use_cluster_certificate(ctx: Context, p: OneNode) -> bool:
    """Switch a node's web interface to the certificate from the cluster's CA.

    Until this call, the web interface uses the certificate that the node had before it joined.
    """
    return await delete_former(ctx.store, p.node, ctx.identity.name)
