"""The API methods that list a node's TLS certificates, and install or remove a custom certificate."""

from __future__ import annotations

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, LoggedIn, Where, method
from kvorum.core.errors import Conflict
from kvorum.node import certificates
from kvorum.node.methods.models import MODIFY, NodePath
from kvorum.store import Edit, edit_files


class Upload(NodePath):
    certificates: str = Field(
        max_length=1 << 18,
        description=(
            "The certificate for the web page in PEM form, followed by any intermediate certificates."
        ),
    )
    key: str | None = Field(
        None,
        max_length=1 << 16,
        description=(
            "The private key of the first certificate, in PEM form and without a passphrase. Default: the "
            "key of the current custom certificate."
        ),
    )
    force: Boolean = Field(
        False,
        description="Replace the node's custom certificate. Without this, the call fails if there is one.",
    )
    restart: Boolean = Field(
        False, description="Has no effect: the web page uses the new certificate at once."
    )


class Removal(NodePath):
    restart: Boolean = Field(
        False, description="Has no effect: the web page uses the node's own certificate at once."
    )


@method(
    "GET",
    "/nodes/{node}/certificates/info",
    permission=LoggedIn(),
    where=Where.NODE,
    commands=(Command("pvenode cert info"),),
)
async def info(ctx: Context, p: NodePath) -> list[certificates.Row]:
    """List the cluster's CA certificate, the node's own certificate and its custom one, if any.

    A node that has joined a cluster may still have its certificate from before the join, former-ssl.pem. That
    certificate is listed last. The web page uses it unless the node has a custom certificate.
    """
    rows = []
    for path, name in (
        ("pve-root-ca.pem", "pve-root-ca.pem"),
        (f"nodes/{p.node}/pve-ssl.pem", "pve-ssl.pem"),
        (f"nodes/{p.node}/pveproxy-ssl.pem", "pveproxy-ssl.pem"),
        (f"nodes/{p.node}/former-ssl.pem", "former-ssl.pem"),
    ):
        file = ctx.store.read(path)
        if file is not None:
            rows.append(certificates.row(name, file.data))
    return rows


@method(
    "POST",
    "/nodes/{node}/certificates/custom",
    permission=MODIFY,
    where=Where.NODE,
    protected=True,
    commands=(Command("pvenode cert set", "certificates", "key"),),
)
async def upload(ctx: Context, p: Upload) -> certificates.Row:
    """Install a custom certificate and its private key for a node's web page and API."""
    path, chain = f"nodes/{p.node}/pveproxy-ssl", p.certificates.encode()

    def change(edit: Edit) -> None:
        if edit.exists(f"{path}.pem") and not p.force:
            raise Conflict("this node already has a custom certificate; use --force (force=1) to replace it")
        old_key = edit.original(f"{path}.key")
        key = p.key.encode() if p.key else old_key.data if old_key else b""
        certificates.check_pair(chain, key)
        edit.write(f"{path}.key", key)
        edit.write(f"{path}.pem", chain)

    await edit_files(ctx.store, change, who=ctx.identity.name)
    return certificates.row("pveproxy-ssl.pem", chain)


@method(
    "DELETE",
    "/nodes/{node}/certificates/custom",
    permission=MODIFY,
    where=Where.NODE,
    protected=True,
    commands=(Command("pvenode cert delete"),),
)
async def remove(ctx: Context, p: Removal) -> None:
    """Remove a node's custom certificate and its key. The node then uses a generated certificate again."""

    def change(edit: Edit) -> None:
        for extension in ("pem", "key"):
            edit.delete(f"nodes/{p.node}/pveproxy-ssl.{extension}")

    await edit_files(ctx.store, change, who=ctx.identity.name)
