"""The API methods that switch the forwarding of root's local mail on and off."""

from __future__ import annotations

from typing import TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Command,
    Context,
    NodeName,
    Parameters,
    Privilege,
    RootOnly,
    Where,
    Work,
    method,
)
from kvorum.notifications.root_mail.spool import RootMail

_PATH = "/kvorum/nodes/{node}/root-mail"


class NodePath(Parameters):
    node: NodeName = Field(description="The node's name.")


class Forwarding(TypedDict):
    """Whether root's mail is forwarded."""

    enabled: bool


@method(
    "GET", _PATH, permission=Privilege("/nodes/{node}", "Sys.Audit"), where=Where.NODE, protected=True,
    commands=(Command("pvenode mail status", output="key value"),),
)  # fmt: skip
async def status(ctx: Context, p: NodePath) -> Forwarding:
    """Get whether a node forwards root's local mail to the notification targets."""
    return {"enabled": await ctx.service(RootMail).is_enabled()}


@method(
    "POST", _PATH, permission=RootOnly(), where=Where.NODE, protected=True, task=True,
    commands=(Command("pvenode mail enable"),),
)  # fmt: skip
async def enable(ctx: Context, p: NodePath) -> Work:
    """Forward root's local mail on a node to the notification targets, and test that with a mail.

    This adds a recipient to root's entry in /etc/aliases. The other recipients keep getting the mail.
    """
    return Work("rootmail", "", ctx.service(RootMail).enable)


@method(
    "DELETE", _PATH, permission=RootOnly(), where=Where.NODE, protected=True,
    commands=(Command("pvenode mail disable"),),
)  # fmt: skip
async def disable(ctx: Context, p: NodePath) -> None:
    """Stop forwarding root's local mail on a node to the notification targets."""
    await ctx.service(RootMail).disable()
