"""Passes a caller's identity on to another node, which then checks that caller's rights.

await peers.call(node, "POST", path, {"archive": archive, **on_behalf_of(ctx.identity)})

@method("POST", path, permission=NodeOnly(), where=Where.NODE, protected=True)
async def examine(ctx: Context, p: ArchiveParameters) -> Examined:  # a subclass of OnBehalf
    await require_backup(p.context(ctx), p.archive)
"""

from __future__ import annotations

from dataclasses import replace

from pydantic import Field

from kvorum.api.declaration.declare import Context, Identity, NodeName, Parameters


class OnBehalf(Parameters):
    """The parameters of a node's request for a user. Use them only in methods that require ``NodeOnly``."""

    node: NodeName
    user: str = Field(description="The user whose rights apply.")
    tokenid: str | None = Field(None, description="The name of that user's API token, if its rights apply.")
    client: str = Field("", description="The address of the user's client, for the audit log.")

    def context(self, ctx: Context) -> Context:
        """Returns the context of the call, with the user as its caller."""
        assert ctx.identity.node is not None, "only a node may speak for a user"
        return replace(ctx, identity=Identity(self.user, self.tokenid, address=self.client))


def on_behalf_of(identity: Identity) -> dict[str, object]:
    """Returns the values for the parameters of ``OnBehalf``."""
    return {"user": identity.user, "tokenid": identity.token, "client": identity.address or None}
